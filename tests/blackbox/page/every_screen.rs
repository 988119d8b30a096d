//! Every screen is asked about one site, and each figure is compared with what the test has sent.

use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::devtools::Browser;
use super::{click, open_with_key, shows};
use crate::commands::screen::on_terminal;
use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port, needs,
};
use crate::interop::tools::chromium;
use crate::stomp::client::Stomp;

/// Messages that the central broker of the bridge `up` takes, and that it rejects.
const FORWARDED: u64 = 20;
const REJECTED: u64 = 7;
/// Messages for the offline bridge `down`, by priority.
const HIGH: u64 = 2;
const NORMAL: u64 = 12;
const LOW: u64 = 17;
const DOWN: u64 = HIGH + NORMAL + LOW;
/// Jobs in `orders`, and those of them that a worker holds.
const ORDERS: u64 = 37;
const HELD: u64 = 4;
/// The limit of the queue `small`, and what it is sent beyond that.
const SMALL: u64 = 5;
const OVERFLOW: u64 = 9;
/// Messages for the offline shared subscription, durable subscription and session.
const SHARED: u64 = 43;
const DURABLE: u64 = 13;
const DASH: u64 = 6;
/// Messages that expire in the session of `stale`.
const EXPIRED: u64 = 11;
const LOCAL: u64 = ORDERS + SMALL + SHARED + DURABLE + DASH + REJECTED;
const PUBLISHED: u64 = FORWARDED + DOWN + LOCAL + OVERFLOW + EXPIRED;

/// What differs between the first run of the gateway and the second.
struct Run {
    /// The clients that are connected.
    connected: u64,
    /// The sessions and durable subscriptions without a connection.
    offline: u64,
    /// 1 in the run in which everything was sent, and else 0: counters begin anew at a start.
    sent: u64,
}

struct Site {
    gateway: Gateway,
    central: Gateway,
    _files: TempDir,
}

impl Site {
    fn start() -> Self {
        let files = tempfile::tempdir().unwrap();
        let acl = files.path().join("acl");
        std::fs::write(&acl, "deny write plant/secret\nallow all #\n").unwrap();
        let central =
            GatewayOptions::new().config(&format!("[access]\nacl_file = '{}'\n", acl.display())).start();
        leave_session(&central, "reader", "plant/#");

        let config = format!(
            "[fleet]\nbridge = 'up'\nremote = 'see'\n\
             [[queue_def]]\nname = 'small'\nmessages_max = {SMALL}\noverflow = 'drop-head'\n\
             [[bridge]]\nname = 'up'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\nprotocol = 5\n\
             out = [{{ filter = 'plant/#' }}]\n\
             [[bridge]]\nname = 'down'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'gateway'\n\
             out = [{{ filter = 'alarms/#', priority = 'high' }}, {{ filter = 'meters/#' }}, \
                    {{ filter = 'logs/#', priority = 'low' }}]\n",
            central.address(),
            free_port(),
        );
        let http = format!("admin.http=127.0.0.1:{}", free_port());
        Self { gateway: GatewayOptions::new().config(&config).set(&http).start(), central, _files: files }
    }

    /// Sends everything. Returns the clients that stay connected.
    fn fill(&self) -> (Client, Stomp) {
        let gateway = &self.gateway;
        leave_session(gateway, "dash", "alerts/#");
        leave_session(gateway, "stale", "offers/#");
        leave_session(gateway, "crew-1", "$share/crew/jobs/#");
        let mut auditor = Stomp::open(gateway.stomp_address());
        auditor.subscribe_to("audit", "/topic/audit", "durable:true\nack:client\n");
        auditor.disconnect();

        let mut office = self.office();
        office
            .publish_all(vec![Message::new("offers/a", "x", 1).with_expiry(1); EXPIRED as usize], 20)
            .unwrap();
        for (topic, count) in [
            ("plant/level", FORWARDED),
            ("plant/secret", REJECTED),
            ("alarms/door", HIGH),
            ("meters/a", NORMAL),
            ("logs/a", LOW),
            ("$queue/orders", ORDERS),
            ("$queue/small", SMALL + OVERFLOW),
            ("jobs/new", SHARED),
            ("audit", DURABLE),
            ("alerts/door", DASH),
        ] {
            office.publish_all(vec![Message::new(topic, "x", 1); count as usize], 20).unwrap();
        }

        // An expired message is found at the latest when its client returns, and stays until it is read from disk.
        std::thread::sleep(Duration::from_millis(2100));
        let stale = Login::persistent(Version::V5, "stale").open(gateway.address()).unwrap();
        gateway.await_status("the end of the messages that do not stay", |status| {
            let up = status["bridges"].as_array()?.iter().find(|bridge| bridge["name"] == "up")?;
            let has_expired = status["traffic"]["undelivered"]["expired"] == EXPIRED;
            (up["ledger"]["waiting"] == 0 && has_expired).then_some(())
        });
        stale.disconnect().unwrap();

        (office, self.worker())
    }

    fn office(&self) -> Client {
        Login::fresh(Version::V5, "office").keep_alive(0).open(self.gateway.address()).unwrap()
    }

    /// One client, although its durable subscription has a session of its own.
    fn worker(&self) -> Stomp {
        let mut worker = Stomp::open(self.gateway.stomp_address());
        worker.subscribe_to("news", "/topic/news", "durable:true\nack:client\n");
        worker.subscribe_to(
            "jobs",
            "/queue/orders",
            &format!("ack:client-individual\nprefetch-count:{HELD}\n"),
        );
        worker.messages(HELD as usize);
        worker
    }

    fn await_bridges(&self) {
        self.gateway.await_failed_link("down");
        self.gateway.await_status("the bridge up", |status| {
            status["links"].as_array()?.iter().any(|link| link["state"] == "up").then_some(())
        });
    }

    /// What a command shows on a terminal.
    fn ask(&self, command: &str) -> Screen {
        let lines = on_terminal(&format!("{command} --data-dir {}/data", self.gateway.folder().display()));
        println!("$ tidegate {command}\n{}\n", lines.join("\n"));
        Screen::new(lines)
    }

    fn ask_from_afar(&self, command: &str) -> Screen {
        let line = format!("{command} --gateway gateway --via mqtt://{}", self.central.address());
        eventually("an answer", PATIENCE, || match Screen::new(on_terminal(&line)) {
            screen if screen.0.starts_with("\ntidegate:") => Err(screen.0),
            screen => Ok(screen),
        })
    }
}

fn leave_session(gateway: &Gateway, id: &str, filter: &str) {
    let mut client = Login::persistent(Version::V5, id).open(gateway.address()).unwrap();
    client.subscribe(filter, 1).unwrap();
    client.disconnect().unwrap();
}

/// Lines with single blanks between their words, each behind a line end.
struct Screen(String);

impl Screen {
    fn new(lines: Vec<String>) -> Self {
        let words = |line: &String| line.split_whitespace().collect::<Vec<_>>().join(" ");
        Self(lines.iter().map(|line| format!("\n{}", words(line))).collect())
    }

    /// Each part stands there as whole words, even if it is wrapped.
    #[track_caller]
    fn has(&self, parts: &[String]) -> &Self {
        let text = self.0.replace('\n', " ") + " ";
        for part in parts {
            let is_there = [" ", ",", "."].iter().any(|end| text.contains(&format!(" {part}{end}")));
            assert!(is_there, "{part:?} is missing in{}", self.0);
        }
        self
    }

    /// The words of the row that begins with `start`, without that.
    #[track_caller]
    fn row(&self, start: &str) -> Vec<&str> {
        let row = self.0.lines().find_map(|line| line.strip_prefix(start)?.strip_prefix(' '));
        row.unwrap_or_else(|| panic!("no row {start:?} in{}", self.0)).split(' ').collect()
    }
}

/// A queue as the lists show it.
struct Queue {
    name: &'static str,
    kind: &'static str,
    queued: u64,
    in_flight: u64,
    consumers: &'static str,
}

fn queues() -> [Queue; 7] {
    let queue = |name, kind, queued, consumers| Queue { name, kind, queued, in_flight: 0, consumers };
    [
        queue("crew/jobs/#", "shared", SHARED, "offline"),
        Queue { in_flight: HELD, ..queue("orders", "queue", ORDERS, "1") },
        queue("down", "bridge", DOWN, "offline"),
        queue("dsub/audit", "session", DURABLE, "offline"),
        queue("dead-letters", "dead letters", REJECTED, "0"),
        queue("dash", "session", DASH, "offline"),
        queue("small", "queue", SMALL, "0"),
    ]
}

fn losses(run: &Run) -> Vec<String> {
    let all = [
        format!("{OVERFLOW} dropped at the limits of local queues"),
        format!("{EXPIRED} expired in local queues"),
    ];
    all.into_iter().filter(|_| run.sent > 0).collect()
}

fn check_status(site: &Site, run: &Run) {
    let main = [
        format!("0 forwarded, {DOWN} queued, 0 dropped"),
        format!("{} forwarded, 0 queued, 0 dropped", FORWARDED * run.sent),
        format!("clients {} connected, {} offline with a session", run.connected, run.offline),
        format!("crew/jobs/# (shared subscription): {SHARED} queued, 1 offline consumer"),
        "down: offline for".to_owned(),
        "up: connected for".to_owned(),
    ];
    let brief = site.ask("status");
    brief.has(&main).has(&losses(run));
    assert_eq!(brief.0.contains("\nlosses "), run.sent > 0, "{}", brief.0);
    assert_eq!(brief.0.contains(&format!(" {REJECTED} moved to dead letters")), run.sent > 0, "{}", brief.0);
    // While the full queue makes the headline, the backlog of the bridge is not told as if it were that queue's.
    assert_eq!(
        brief.0.replace('\n', " ").contains(&format!("{DOWN} messages wait")),
        run.sent == 0,
        "{}",
        brief.0
    );

    let more = [
        format!("orders: {ORDERS} queued ({HELD} of them in flight), 1 consumer"),
        format!("dsub/audit (session): {DURABLE} queued, offline"),
        format!("dash (session): {DASH} queued, offline"),
        format!("dead-letters: {REJECTED} queued"),
        format!("small: {SMALL} queued, no consumer"),
        format!("local total {LOCAL}"),
        format!("accepted {DOWN} for forwarding"),
        format!("accepted {} for forwarding", (FORWARDED + REJECTED) * run.sent),
        format!("received {} messages", PUBLISHED * run.sent),
        format!("delivered {HELD} messages"),
        "subscriptions 6".to_owned(),
        "retained 0 messages".to_owned(),
    ];
    for all in [site.ask("status --all"), site.ask_from_afar("status --all")] {
        all.has(&main).has(&more).has(&losses(run));
        assert_eq!(all.0.matches("in flight").count(), 1, "{}", all.0);
    }

    let alert =
        |count: u64| site.gateway.run(&["status", "--alert", &format!("waiting={count}")]).status.code();
    assert_eq!([alert(DOWN), alert(DOWN + 1)], [Some(2), Some(0)]);
}

fn check_queue_lists(site: &Site) {
    let top = site.ask("top --once --view queues");
    for list in [site.ask("queue list"), site.ask_from_afar("queue list")] {
        for Queue { name, kind, queued, in_flight, consumers } in queues() {
            let row = list.row(&format!("{name} {kind}"));
            let expected = [queued.to_string(), in_flight.to_string(), consumers.to_owned()];
            assert_eq!([row[0], row[3], row[row.len() - 1]], expected, "{name} in{}", list.0);
        }
        assert_eq!(list.row("up bridge"), ["0", "0", "B", "0", "-", "connected"]);
    }

    for Queue { name, queued, in_flight, .. } in queues() {
        assert_eq!(top.row(name)[1], queued.to_string(), "{name} in{}", top.0);
        let shown = site.ask(&format!("queue show '{name}'"));
        shown.has(&[format!("queued {queued}"), format!("in flight {in_flight}")]);
    }
    let priorities =
        [format!("down:high {HIGH}"), format!("down:normal {NORMAL}"), format!("down:low {LOW}")];
    site.ask("queue show down").has(&priorities);
}

fn check_client_lists(site: &Site, run: &Run) {
    let listed = site.gateway.run(&["clients", "--json"]).output;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let clients = listed["clients"].as_array().unwrap();
    let count = |is_so: fn(&Value) -> bool| clients.iter().filter(|client| is_so(client)).count() as u64;
    assert_eq!(count(|client| client["connected"] == true), run.connected, "{listed}");
    assert_eq!(
        count(|client| client["connected"] == false && client["kept"] == true),
        run.offline,
        "{listed}"
    );

    let top = site.ask("top --once");
    top.has(&[format!("{} clients", run.connected), format!("{DOWN} for bridges, {LOCAL} local")])
        .has(&losses(run));
    for list in [site.ask("clients"), site.ask_from_afar("clients"), site.ask("session list")] {
        list.has(&[format!("offline {DASH}"), format!("offline {DURABLE}")]);
        assert!(!list.0.contains("bridge"), "{}", list.0);
    }
    assert!(top.row("dash").contains(&DASH.to_string().as_str()), "{}", top.0);
    assert_eq!(site.ask("top --once --view links").row("down offline").last().unwrap(), &DOWN.to_string());

    let asked = site.gateway.run(&["session", "end", "crew-1"]).output;
    assert!(asked.contains(&format!(" {SHARED} messages are queued")), "{asked}");
}

fn check_why(site: &Site) {
    for Queue { name, queued, in_flight, .. } in queues() {
        let told = site.ask(&format!("why '{name}'"));
        told.has(&[format!("{queued} messages are queued")]);
        assert_eq!(told.0.replace('\n', " ").contains("in flight"), in_flight > 0, "{}", told.0);
    }
    site.ask("why orders").has(&[format!("hold {HELD} of them")]);
    site.ask("why crew-1").has(&[format!("{SHARED} messages are queued")]);
}

/// Waits until the page has a row of a table whose cells begin with these texts.
fn shows_row(browser: &mut Browser, cells: &[&str]) {
    let has_cells = "(row) => cells.every((text, at) => (row.cells[at]?.innerText + ' ').startsWith(text))";
    let rows = "[...document.querySelectorAll('tr')]";
    browser.until(&format!("((cells) => {rows}.some({has_cells}))({})", json!(cells)));
}

fn check_web_ui(browser: &mut Browser, site: &Site, run: &Run) {
    browser.open("about:blank");
    open_with_key(browser, &site.gateway);
    for text in losses(run) {
        shows(browser, &text);
    }
    shows(browser, &format!("messages from {} clients", run.connected));
    shows(browser, &format!("{} in named queues, {} for sessions", ORDERS + SMALL, DASH + DURABLE));
    shows_row(browser, &["Queued ", &format!("{DOWN} ")]);
    shows_row(browser, &["Forwarded ", &format!("{} ", FORWARDED * run.sent)]);

    browser.value("location.hash = '#queues'");
    shows(browser, "7 queues with messages");
    for Queue { name, queued, in_flight, consumers, .. } in queues() {
        let [name, queued, in_flight] =
            [name.to_owned(), queued.to_string(), in_flight.to_string()].map(|it| it + " ");
        shows_row(browser, &[&name, &queued, "", "", &in_flight, consumers]);
    }

    browser.value("location.hash = '#queue/%24bridge%2Fdown'");
    shows(browser, &format!("{DOWN} messages"));
    for (name, count) in [("down:high", HIGH), ("down:normal", NORMAL), ("down:low", LOW)] {
        shows_row(browser, &[name, &format!("{count} ")]);
    }

    browser.value("location.hash = '#devices'");
    shows(browser, &format!(" clients, {} connected", run.connected));
    shows_row(browser, &["dash ", "", "", "", "", "", &format!("{DASH} ")]);

    browser.value("location.hash = '#device/crew-1'");
    click(browser, "Delete session…");
    shows(browser, &format!("This permanently deletes {SHARED} queued messages"));
}

fn check_all(browser: &mut Browser, site: &Site, run: &Run) {
    site.await_bridges();
    check_status(site, run);
    check_queue_lists(site);
    check_client_lists(site, run);
    check_why(site);
    check_web_ui(browser, site, run);
}

#[test]
#[ignore = "slow"]
fn every_screen_gives_the_same_true_account_before_and_after_a_restart() {
    let Some(()) = needs::terminal() else { return };
    let Some(program) = chromium() else { return };
    let mut browser = Browser::start(program);
    browser.look(1180, 844, "light");
    let mut site = Site::start();

    let clients = site.fill();
    check_all(&mut browser, &site, &Run { connected: 2, offline: 4, sent: 1 });
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);

    site.gateway.stop();
    drop(clients);
    site.gateway.restart();
    let _worker = site.worker();
    let _clients = [
        site.office(),
        Login::fresh(Version::V311, "pump").keep_alive(0).open(site.gateway.address()).unwrap(),
    ];
    check_all(&mut browser, &site, &Run { connected: 3, offline: 4, sent: 0 });
}
