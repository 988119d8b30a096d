//! Topics that a bridge leaves out, on each way into its queue and in the commands.

use std::time::Duration;

use super::{link, nowhere, waiting};
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually};

fn excluding(config: &str, filters: &str) -> String {
    config.replacen("[[bridge.out]]", &format!("exclude = [{filters}]\n[[bridge.out]]"), 1)
}

#[test]
fn an_excluded_message_is_not_stored_and_neither_a_full_queue_nor_a_move_concerns_it() {
    const LINGER: Duration = Duration::from_millis(100);
    let store = format!("[store]\nlinger = '{}ms'\n", LINGER.as_millis());
    let config = excluding(&link(nowhere(), &["#"]), "'debug/#', 'debug/#'") + "keep_qos0 = true\n";
    let queues = "[[queue_rule]]\nclient = '$bridge/central'\nmessages_max = 1\noverflow = 'reject'\n";
    let gateway = GatewayOptions::new().config(&(config + queues + &store)).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("level", "7", 1)).unwrap();
    let commits = || gateway.status()["store"]["commits"].as_u64().unwrap();
    // What the bridge notes at its start is written later, and may fall into a round.
    eventually("a round without a write", PATIENCE, || {
        let before = commits();
        for _ in 0..50 {
            device.publish(&Message::new("debug/a", "x", 0)).unwrap();
            assert_eq!(device.publish(&Message::new("debug/a", "x", 1)).unwrap(), 0x10);
        }
        std::thread::sleep(2 * LINGER);
        if commits() == before { Ok(()) } else { Err(format!("{} commits", commits() - before)) }
    });

    assert!(gateway.run(&["queue", "purge", "central"]).status.success());
    let file = gateway.folder().join("messages");
    std::fs::write(&file, r#"{"topic":"debug/a","payload":"x"}"#).unwrap();
    let said = gateway.run(&["queue", "import", "central", file.to_str().unwrap()]).output;
    assert!(said.contains("`exclude`") && waiting(&gateway.status()) == 0, "{said}");
}

#[test]
fn commands_come_down_on_an_excluded_topic_and_a_rule_without_retain_forwards_its_values_when_it_is_lifted() {
    let central = Gateway::start();
    let mut operator = Login::fresh(Version::V5, "operator").open(central.address()).unwrap();
    operator.publish(&Message::retained("a/valve", "open", 1)).unwrap();
    operator.subscribe("+/state", 1).unwrap();
    let mut gateway = Gateway::start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for name in ["a", "b", "c"] {
        device.publish(&Message::retained(&format!("{name}/state"), name, 1)).unwrap();
    }
    let config = link(central.address(), &["#"]) + "retain = false\n[[bridge.in]]\nfilter = 'a/valve'\n";
    for (filters, forwarded) in [("'a/#', 'b/#'", "c"), ("'a/#'", "b")] {
        gateway.stop();
        gateway.use_config(&excluding(&config, filters));
        gateway.restart();
        assert_eq!(operator.message().unwrap().text(), forwarded);
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device.subscribe("a/valve", 1).unwrap();
        assert_eq!(device.message().unwrap().text(), "open");
        device.publish(&Message::new("z/state", "last", 1)).unwrap();
        assert_eq!(operator.message().unwrap().text(), "last");
        gateway.await_status("an empty queue", |status| (waiting(status) == 0).then_some(()));
    }
}

#[test]
fn where_and_the_api_name_the_filter_and_a_test_message_avoids_it() {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("#", 1).unwrap();
    let config = excluding(&link(central.address(), &["a/#", "b/#"]), "'a/+'");
    let gateway = GatewayOptions::new().config(&config).start();
    let file = gateway.folder().join("tidegate.toml").display().to_string();
    let bridge = |words: &[&str]| {
        crate::harness::run_program(&[&["bridge"], words, &["--config", &file]].concat(), gateway.folder())
    };
    assert_eq!(bridge(&["where", "a/1"]).output, "central: not forwarded, because exclude has \"a/+\"\n");
    assert!(bridge(&["where", "a/1/2"]).output.contains("goes to"));
    assert!(gateway.get("/api/v1/bridges/central").1.contains(r#""exclude":["a/+"]"#));
    let refused = bridge(&["test", "--topic", "a/1"]);
    assert!(!refused.status.success() && refused.output.contains("exclude"), "{refused:?}");
    assert!(bridge(&["test"]).status.success());
    assert!(reader.message().unwrap().topic.starts_with("b/"));
}

#[test]
fn a_move_gets_past_more_excluded_messages_than_memory_holds() {
    let gateway = GatewayOptions::new().config(&excluding(&link(nowhere(), &["#"]), "'debug/#'")).start();
    let line = |topic: &str| format!("{{\"topic\":\"{topic}\",\"payload\":\"{}\"}}\n", "x".repeat(1000));
    let file = gateway.folder().join("messages");
    std::fs::write(&file, (line("debug/a").repeat(1500) + &line("level").repeat(10)).repeat(2)).unwrap();
    assert!(gateway.run(&["queue", "import", "aside", file.to_str().unwrap()]).status.success());
    let moved = gateway.run(&["queue", "move", "aside", "--to", "central"]);
    assert!(!moved.status.success() && moved.output.contains("3,000 messages remain"), "{moved:?}");
    assert!(moved.output.contains("20 messages"), "{moved:?}");
    gateway.await_status("the moved messages", |status| (waiting(status) == 20).then_some(()));

    // The route of the web UI, which has no cursor, does the same, and then fails with the reason.
    std::fs::write(&file, line("level").repeat(10)).unwrap();
    assert!(gateway.run(&["queue", "import", "aside", file.to_str().unwrap()]).status.success());
    eventually("the error of the route", PATIENCE, || {
        let socket = gateway.folder().join("data/admin.sock");
        match tidegate_admin::client::post_text(&socket, "/api/v1/queues/aside/move", r#"{"to":"central"}"#) {
            Err(error) if error.to_string().contains("3,000 messages remain: no `out` rule") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    gateway.await_status("the further messages", |status| (waiting(status) == 30).then_some(()));
}

#[test]
fn a_move_makes_the_bridge_retry_at_once() {
    let address = nowhere();
    let config = link(address, &["#"]).replace("500ms", "10m").replace("50ms", "10m");
    let gateway = GatewayOptions::new().config(&config).start();
    gateway.await_status("a failed attempt", |status| status["links"][0]["last_error"].as_str().map(drop));
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("$queue/a", "x", 1)).unwrap();
    let central = std::net::TcpListener::bind(address).unwrap();
    central.set_nonblocking(true).unwrap();
    assert!(gateway.run(&["queue", "move", "a", "--to", "b"]).status.success());
    eventually("the next attempt", PATIENCE, || central.accept().map_err(|error| error.to_string()));
}

#[test]
fn a_later_list_adds_its_filters_to_those_of_the_main_file() {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("+/door", 1).unwrap();
    let gateway =
        GatewayOptions::new().config(&excluding(&link(central.address(), &["#"]), "'camera/#'")).start();
    let mut door = Login::fresh(Version::V5, "door").open(gateway.address()).unwrap();
    door.publish(&Message::retained("camera/door", "an earlier picture", 1)).unwrap();

    std::fs::create_dir(gateway.folder().join("conf.d")).unwrap();
    let later = "[[bridge]]\nname = 'central'\nexclude = ['debug/#']\n";
    std::fs::write(gateway.folder().join("conf.d/later.toml"), later).unwrap();
    crate::broker::access::reload(&gateway);
    for topic in ["camera/door", "debug/door", "state/door"] {
        door.publish(&Message::new(topic, "x", 1)).unwrap();
    }
    assert_eq!(reader.message().unwrap().topic, "state/door");
}
