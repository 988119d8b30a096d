//! The web UI in a headless Chromium: what it shows in each state of a gateway, on a phone and on a desk,
//! light and dark.
//!
//! Pictures are left in `target/page/`. Without a Chromium the tests say so and do not run; in `tests/run rest` they fail.

mod accessibility;
mod actions;
mod decisions;
mod details;
mod devtools;
mod every_screen;
mod lost_logins;
mod marks;
mod messages;
mod moves;
mod navigation;
mod problems;
mod queues;
mod remedies;
mod secrets;
mod states;
mod stomp;
mod web_logins;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use devtools::Browser;
use serde_json::json;
use states::HOSTILE;
use tidegate_admin::request::{Request, StatusRequest};
use tidegate_admin::{AdminOptions, Overview};
use tokio::sync::watch;

use crate::broker::access::Place;
use crate::harness::{
    Gateway, GatewayOptions, Login, Message, PATIENCE, Version, admin, eventually, free_port,
};
use crate::interop::tools::chromium;

const DEFAULTS: &str = "# defaults\n";

/// The admin interface with an overview of the test's own.
struct Site {
    address: SocketAddr,
    shown: Arc<Mutex<Overview>>,
    stop: watch::Sender<bool>,
    thread: Option<std::thread::JoinHandle<()>>,
    folder: tempfile::TempDir,
}

impl Site {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let address: SocketAddr = ([127, 0, 0, 1], free_port()).into();
        let socket = folder.path().join("admin.sock");
        let options = AdminOptions { socket, http: Some(address), ..AdminOptions::default() };
        let (stop, stopping) = watch::channel(false);
        let shown = Arc::new(Mutex::new(Overview::default()));
        let answers = Arc::clone(&shown);
        let thread = std::thread::spawn(move || serve(options, stopping, answers));
        Self { address, shown, stop, thread: Some(thread), folder }
    }

    fn log_in(&self, browser: &mut Browser) {
        let (_, opened) = eventually("a key", PATIENCE, || {
            let socket = self.folder.path().join("admin.sock");
            admin::send(&socket, "POST /api/v1/open", "").map_err(|error| error.to_string())
        });
        let opened: serde_json::Value = serde_json::from_str(&opened).unwrap();
        browser.open(&format!("http://{}/#key={}", self.address, opened["key"].as_str().unwrap()));
        browser.until("document.querySelector('.view') !== null");
    }

    fn end(&mut self) {
        self.stop.send_replace(true);
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

fn serve(options: AdminOptions, stopping: watch::Receiver<bool>, shown: Arc<Mutex<Overview>>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (source, mut requests) = tidegate_admin::request::request_channel();
        tokio::spawn(async move {
            while let Some((request, _)) = requests.recv().await {
                if let Request::Status(StatusRequest::Overview(asker)) = request {
                    drop(asker.send(Arc::new(shown.lock().unwrap().clone())));
                }
            }
        });
        tidegate_admin::serve(options, source, None, stopping).await.unwrap();
    });
}

/// Opens the address that `tidegate open` prints, and makes parts of the web UI's modules global for the
/// test.
fn open_with_key(browser: &mut Browser, gateway: &Gateway) {
    let opened = gateway.run(&["open"]).output;
    let url = opened.lines().find_map(|line| line.trim().strip_prefix("http://")).expect(&opened).to_owned();
    browser.open(&format!("http://{url}"));
    browser.value(
        "Promise.all(['app', 'api', 'state', 'views/live', 'views/log'].map((name) => import(`/${name}.js`)))
           .then(([{ draw, load, poll }, { drain }, { state }, { live }, { log }]) =>
             void Object.assign(window, { draw, load, poll, drain, state, live, log }))",
    );
    browser.until("state.login.rights === 'operator' && state.overview !== null && location.hash === ''");
}

/// Clicks the last button with this label, so one of a dialog comes before those behind it.
fn click(browser: &mut Browser, label: &str) {
    let button = format!(
        "[...document.querySelectorAll('button')].findLast((one) => one.innerText === {})",
        json!(label)
    );
    browser.until(&format!("{button} !== undefined"));
    browser.value(&format!("{button}.click()"));
}

/// Types into the fields of a form and sends it, as a keyboard does.
fn submit(browser: &mut Browser, form: &str, fields: &[(&str, &str)]) {
    for (name, value) in fields {
        browser.value(&format!("{form}.elements[{}].value = {}", json!(name), json!(value)));
    }
    browser.value(&format!("{form}.requestSubmit()"));
}

/// Types the name that a dialog asks for, and confirms.
fn confirm(browser: &mut Browser, name: &str, action: &str) {
    browser.until("document.getElementById('name') !== null");
    browser.value("document.getElementById('name').focus()");
    browser.call("Input.insertText", json!({ "text": name }));
    click(browser, action);
}

/// Signs in with the user's name as the password.
fn sign_in(browser: &mut Browser, user: &str) {
    sign_in_with(browser, user, user);
}

fn sign_in_with(browser: &mut Browser, user: &str, password: &str) {
    let form = "document.querySelector('input[autocomplete=username]')?.form";
    browser.until(&format!("{form} !== undefined"));
    submit(browser, &format!("({form})"), &[("user", user), ("password", password)]);
    browser.until(&format!("{form} === undefined"));
}

/// A gateway with a web UI for the operators `ann` and `olga`, and the address of that. `config` follows `[admin]`.
fn with_operators(rules: &str, config: &str) -> (Gateway, String) {
    let place = Place::new().users_stored_with(&["ann", "olga", "pump"], &[]).rules(rules);
    let (options, folder) =
        place.config(&format!("[admin]\noperators = ['ann', 'olga']\n{config}")).options();
    let address = format!("127.0.0.1:{}", free_port());
    (options.set(&format!("admin.http={address}")).start_in(folder), format!("http://{address}/"))
}

/// A gateway with a web UI and without users.
fn with_web_ui(config: &str) -> Gateway {
    GatewayOptions::new().config(config).set(&format!("admin.http=127.0.0.1:{}", free_port())).start()
}

fn go(browser: &mut Browser, view: &str) {
    browser.value(&format!("location.hash = {}", json!(view)));
}

fn text(browser: &mut Browser) -> String {
    browser.value("document.body.innerText").as_str().unwrap().to_owned()
}

/// Waits for a text.
fn shows(browser: &mut Browser, text: &str) {
    browser.until(&format!("document.body.innerText.includes({})", json!(text)));
}

fn pictures() -> PathBuf {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("target/page");
    std::fs::create_dir_all(&folder).unwrap();
    folder
}

/// Takes pictures of the whole page in both sizes and colours, and looks whether everything fits.
fn show(browser: &mut Browser, name: &str) {
    for (width, scheme) in [(390, "light"), (390, "dark"), (1180, "light"), (1180, "dark")] {
        browser.look(width, 844, scheme);
        // The page may grow with the window.
        for _ in 0..2 {
            let height = browser.value("document.documentElement.scrollHeight").as_u64().unwrap();
            browser.look(width, u32::try_from(height).unwrap(), scheme);
        }
        assert_eq!(
            browser.value("document.documentElement.scrollWidth"),
            width,
            "{name} is wider than the window"
        );
        browser.picture(&pictures().join(format!("{name}-{width}-{scheme}.png")));
    }
}

#[test]
fn the_page_shows_each_state_on_a_phone_and_on_a_desk_and_takes_names_for_text() {
    let Some(program) = chromium() else { return };
    let mut site = Site::start();
    let mut browser = Browser::start(program);
    site.log_in(&mut browser);
    for state in states::ALL {
        let overview = states::overview(state);
        *site.shown.lock().unwrap() = overview.clone();
        browser.open(&format!("http://{}/?{state}", site.address));
        browser.until("document.querySelector('h1') !== null");
        assert_eq!(
            browser.value("document.querySelector('h1').innerText"),
            overview.health.headline,
            "{state}"
        );
        let text = browser.value("document.body.innerText").to_string();
        assert!(text.contains(HOSTILE), "{state}: {text}");
        assert!(text.contains("Accepted for forwarding") && text.contains("Forwarded"), "{state}: {text}");
        assert_eq!(text.contains("Dropped: QoS 0, offline"), state == "outage", "{state}: {text}");
        let charts = "[...document.querySelectorAll('figcaption')].map((one) => one.innerText)";
        let captions =
            ["Queued for bridges messages, 10\u{a0}min peak", "Message rate per second, 10\u{a0}min average"];
        assert_eq!(browser.value(charts), json!(captions), "{state}");
        let scale =
            browser.value("[...document.querySelectorAll('.level')].slice(0, 3).map((one) => one.innerText)");
        assert!(state != "outage" || scale == json!(["0", "30K", "60K"]), "{scale}");
        assert_eq!(browser.value("document.images.length"), 0, "{state}: a name became markup");
        show(&mut browser, state);
    }
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);

    site.end();
    browser.until("document.querySelector('.alert') !== null");
    assert!(
        browser
            .value("document.querySelector('.alert').innerText")
            .as_str()
            .unwrap()
            .starts_with("No response from the gateway since ")
    );
    show(&mut browser, "no-answer");
}

#[test]
fn an_operator_gets_in_with_a_key_and_sees_devices_and_messages() {
    let Some(program) = chromium() else { return };
    let port = free_port();
    let config = "[[queue_def]]\nname = 'orders'\nbind = ['orders']\n";
    let gateway = GatewayOptions::new().config(config).set(&format!("admin.http=127.0.0.1:{port}")).start();
    let mut device = Login::fresh(Version::V5, HOSTILE).open(gateway.address()).unwrap();
    device.publish(&Message::new("orders", "order 4711", 1)).unwrap();
    let moved = gateway.run(&["queue", "move", "orders", "--to", "dead-letters"]);
    assert!(moved.status.success(), "{}", moved.output);

    let mut browser = Browser::start(program);
    browser.look(390, 844, "light");
    open_with_key(&mut browser, &gateway);
    assert_eq!(browser.value("location.hash"), "", "the key stays in no history");

    browser.value("location.hash = '#devices'");
    browser.until(&format!("document.querySelector('td a')?.innerText === {}", json!(HOSTILE)));
    show(&mut browser, "devices");
    browser.value("location.hash = '#queue/dead-letters'");
    browser.until("document.querySelector('.groups td a')?.innerText === 'orders'");
    browser.value("document.querySelector('.groups td a').click()");
    browser.until("document.querySelector('pre')?.innerText === 'order 4711'");
    show(&mut browser, "queue");
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
    assert_eq!(browser.value("document.images.length"), 0, "a name became markup");
}
