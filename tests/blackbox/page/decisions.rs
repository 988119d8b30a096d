//! What the web UI and the commands say of a decision is what the gateway does.

use crate::broker::access::Place;
use crate::harness::{GatewayOptions, Login, Message, Random, Version, free_port};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{DEFAULTS, go, open_with_key, shows, sign_in, submit, text, with_operators, with_web_ui};
use crate::stomp::client::Stomp;

#[test]
fn a_rule_that_only_sets_a_priority_shows_the_remote_topics_of_the_wider_one() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(&format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\n\
         out = [{{ filter = '#', remote_prefix = 'site-7/' }}, {{ filter = 'alarms/#', priority = 'high' }}]\n\
         in = [{{ filter = 'set/#', remote_prefix = 'to/', local_prefix = 'cmd/' }}]\n",
        free_port()
    ));
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "bridge/dc");
    shows(&mut browser, "high priority");
    let rows = "[...document.querySelectorAll('.rules tbody tr')]
        .map((row) => [row.querySelector('b').innerText, row.cells[2].innerText])";
    let expected = [["#", "site-7/#"], ["alarms/#", "site-7/alarms/#"], ["cmd/set/#", "to/set/#"]];
    assert_eq!(browser.value(rows), serde_json::json!(expected));
    assert!(gateway.run(&["bridge", "where", "alarms/fire"]).output.contains(" as site-7/alarms/fire\n"));
}

#[test]
fn an_exceeded_budget_holds_normal_priority_back_also_before_its_pack_is_due() {
    let Some(program) = chromium() else { return };
    let central = GatewayOptions::new().config("unpack = [{ filter = '+/pack' }]").start();
    let mut reader = Login::fresh(Version::V5, "reader").keep_alive(0).open(central.address()).unwrap();
    reader.subscribe("site/alarm", 1).unwrap();
    let gateway = with_web_ui(&format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'site'\nbudget = {{ bytes = '200kB' }}\n\
         pack = {{ topic = 'site/pack' }}\nout = [{{ filter = '#', remote_prefix = 'site/' }}, \
         {{ filter = 'alarm', priority = 'high' }}, {{ filter = 'picture', priority = 'low' }}]\n",
        central.address()
    ));
    let mut device = Login::fresh(Version::V5, "device").keep_alive(0).open(gateway.address()).unwrap();
    for seed in 1..=8 {
        device.publish(&Message::new("alarm", Random(seed).bytes(40_000), 1)).unwrap();
        reader.message().unwrap();
    }
    device.publish(&Message::new("level", "21.5", 1)).unwrap();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "bridge/dc");
    shows(&mut browser, "Held back\nNormal and low priority");
    device.publish_all(vec![Message::new("picture", Random(9).bytes(100_000), 1); 2], 2).unwrap();
    shows(&mut browser, "Held back\nNormal and low priority, for ");
    assert!(gateway.run(&["status"]).output.contains("Only high priority is sent."));
}

#[test]
fn the_check_of_the_acl_says_that_a_user_cannot_log_in() {
    let Some(program) = chromium() else { return };
    let (gateway, url) = with_operators("allow all %u/# user *\n", "viewers = ['pump']\n");
    let login = Login::fresh(Version::V5, "pump").user("pump", "pump");
    assert_ne!(login.ask(gateway.address()).unwrap().connack.reason, 0);
    let mut browser = Browser::start(program);
    browser.open(&format!("{url}#access"));
    sign_in(&mut browser, "ann");
    shows(&mut browser, "Check the ACL");

    for (user, warning) in
        [("pump", Some("only a viewer")), ("boiler", Some("does not exist")), ("olga", None)]
    {
        let topic = format!("{user}/level");
        submit(
            &mut browser,
            "document.querySelector('.check-acl form')",
            &[("user", user), ("topic", &topic)],
        );
        browser.until(&format!("document.querySelector('.check-acl h3')?.innerText === '{topic}'"));
        let shown = browser.value("document.querySelector('.check-acl').innerText").to_string();
        let printed = gateway.run(&["acl", "explain", user, "c", "write", &topic]).output;
        for said in [shown, printed] {
            let found = ["only a viewer", "does not exist"].into_iter().find(|part| said.contains(part));
            assert_eq!(found, warning, "{said}");
        }
    }

    shows(&mut browser, "For the user olga, by the ACL at ");
    browser.value("document.querySelector('.check-acl input').focus()");
    browser.call("Input.insertText", serde_json::json!({ "text": "x" }));
    assert!(!text(&mut browser).contains("For the user"), "an answer stays below other inputs");
}

#[test]
fn a_stomp_worker_that_has_left_is_found_once_by_its_client_id() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    for worker in ["worker-1", "worker-1", "worker-2"] {
        let login = format!("CONNECT\naccept-version:1.2\nhost:x\nclient-id:{worker}\n\n\0");
        Stomp::with(gateway.stomp_address(), &login).disconnect();
        gateway.await_status("no client", |status| (status["sessions"]["connected"] == 0).then_some(()));
    }
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "devices?find=worker-1");
    shows(&mut browser, "1 found");
    shows(&mut browser, "(worker-1) offline");
    let why = gateway.run(&["why", "worker-1"]).output;
    assert!(why.starts_with("worker-1 has been offline for "), "{why}");
}

#[test]
fn a_viewer_is_told_what_was_not_checked_and_not_the_mistake_in_a_file() {
    let Some(program) = chromium() else { return };
    let (options, folder) = Place::new()
        .users_stored_with(&["pump"], &[])
        .rules("allow all %u/# user *\n")
        .config("[admin]\nviewers = ['pump']\n")
        .options();
    let address = format!("127.0.0.1:{}", free_port());
    let gateway =
        options.set(&format!("admin.http={address}")).expect_error("reload_failed").start_in(folder);
    std::fs::write(gateway.folder().join("tidegate.toml"), "[queue]\nmesages_max = 5\n").unwrap();
    assert!(!gateway.run(&["reload"]).status.success());
    let mut browser = Browser::start(program);
    browser.open(&format!("http://{address}/"));
    sign_in(&mut browser, "pump");

    shows(&mut browser, "A file of the configuration is refused");
    assert_eq!(
        browser
            .value("fetch('api/v1/overview').then((it) => it.text()).then((it) => it.includes('mesages'))"),
        false
    );

    go(&mut browser, "access");
    shows(&mut browser, "Check the ACL");
    submit(
        &mut browser,
        "document.querySelector('.check-acl form')",
        &[("user", "boiler"), ("topic", "boiler/level")],
    );
    shows(&mut browser, "Whether this user exists is checked only for operators.");
}
