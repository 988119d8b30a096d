//! The figures of a queue on a terminal and in the API.

use serde_json::{Value, json};

use crate::commands::screen::on_terminal;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port, needs};
use crate::stomp::client::Stomp;
use crate::stomp::delays::{LONG_DELAY, pause_queues};

/// What `command` shows on a terminal, with one blank between words. The shell gets `tail` behind it.
fn screen(gateway: &Gateway, command: &str, tail: &str) -> String {
    let folder = gateway.folder().display();
    let place = format!("--data-dir '{folder}/data'");
    let shown = on_terminal(&format!("{command} {place} {tail}")).join(" ");
    shown.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_shows(gateway: &Gateway, command: &str, parts: &[&str]) {
    let shown = screen(gateway, command, "");
    assert!(parts.iter().all(|part| shown.contains(part)), "{command}: {shown}");
}

#[test]
fn each_screen_counts_the_delayed_messages_of_a_paused_queue() {
    let Some(()) = needs::terminal() else { return };
    let gateway = GatewayOptions::new().config(LONG_DELAY).start();
    let _worker = pause_queues(&gateway);

    for name in ["jobs", "dsub/billing"] {
        assert_shows(&gateway, &format!("queue show {name}"), &["in flight 0", "delayed 2", "paused until"]);
        assert_shows(&gateway, &format!("why {name}"), &["2 messages are delayed", "is paused"]);
        let of_api = gateway.get(&format!("/api/v1/queues?name={name}")).1;
        for body in [of_api, gateway.run(&["queue", "show", name, "--json"]).output] {
            let queue = &serde_json::from_str::<Value>(&body).unwrap()["queues"][0];
            assert_eq!(json!([queue["messages"], queue["delayed"], queue["paused"]]), json!([2, 2, true]));
        }
    }
}

#[test]
fn a_backlog_from_before_a_restart_is_not_shown_as_added_since() {
    let Some(()) = needs::terminal() else { return };
    let mut gateway = Gateway::start();
    for job in ["old", "old"] {
        Stomp::open(gateway.stomp_address()).put("jobs", job);
    }
    gateway.kill();
    gateway.restart();
    Stomp::open(gateway.stomp_address()).put("jobs", "new");
    assert_shows(&gateway, "queue show jobs", &["kept 2 from before", "added 1 since the gateway started"]);
}

#[test]
fn each_kind_of_queue_shows_what_has_expired_in_it() {
    let Some(()) = needs::terminal() else { return };
    let config = format!(
        "[queue]\nage_max = '1s'\n[[queue_def]]\nname = 'jobs'\nbind = ['level']\n\
         [[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\nout = [{{ filter = 'level' }}]\n",
        free_port()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    queue_levels_for_dash(&gateway);
    gateway.await_status("empty queues", |status| (status["queues_total"]["messages"] == 0).then_some(()));
    for name in ["jobs", "dc", "dash", "g/level"] {
        assert_shows(&gateway, &format!("queue show {name}"), &["expired 3"]);
    }
}

#[test]
fn a_piped_list_tells_only_a_terminal_what_it_omits() {
    let Some(()) = needs::terminal() else { return };
    let gateway = Gateway::start();
    assert!(!screen(&gateway, "queue list", ">/dev/null").contains("omits"));

    queue_levels_for_dash(&gateway);
    assert!(screen(&gateway, "queue list", ">/dev/null").contains("subscriptions, which hold 6 messages."));
    assert!(!screen(&gateway, "queue list --json", ">/dev/null").contains("omits"));
    assert_eq!(gateway.run(&["queue", "list"]).output.lines().count(), 1);
}

/// Queues three messages for the offline client `dash`, and for its shared subscription.
fn queue_levels_for_dash(gateway: &Gateway) {
    let mut dash = Login::persistent(Version::V5, "dash").open(gateway.address()).unwrap();
    dash.subscribe("level", 1).unwrap();
    dash.subscribe("$share/g/level", 1).unwrap();
    dash.disconnect().unwrap();
    let mut sensor = Login::fresh(Version::V5, "sensor").open(gateway.address()).unwrap();
    sensor.publish_all(vec![Message::new("level", "7", 1); 3], 3).unwrap();
}

#[test]
fn why_names_the_workers_that_hold_the_jobs_of_a_queue() {
    let Some(()) = needs::terminal() else { return };
    let gateway = Gateway::start();
    let mut office = Stomp::open(gateway.stomp_address());
    for _ in 0..9 {
        office.put("jobs", "job");
    }
    let _workers = [("packer", 2), ("printer", 3)].map(|(name, window)| {
        let mut worker = Login::fresh(Version::V5, name).receive_max(window).open(gateway.address()).unwrap();
        worker.subscribe("$queue/jobs", 1).unwrap();
        worker.take().unwrap();
        worker
    });
    assert_shows(&gateway, "why jobs", &["Consumers hold 5", "printer holds 3, packer holds 2."]);
}

#[test]
fn the_screens_tell_of_rejected_messages_that_wait_for_a_subscribe() {
    let Some(()) = needs::terminal() else { return };
    let gateway = Gateway::with(&["limits.queue_memory_max=1MiB"]);
    let mut billing = Stomp::open(gateway.stomp_address());
    billing.subscribe_to("billing", "/topic/t", "durable:true\nack:client-individual\n");
    let mut camera = Login::fresh(Version::V5, "camera").open(gateway.address()).unwrap();
    camera.publish(&Message::new("t", vec![b'x'; 600_000], 1)).unwrap();
    let too_large_to_keep = billing.message();
    billing.answer("NACK", &too_large_to_keep, "");

    assert_shows(&gateway, "why dsub/billing", &["1 rejected message waits for its next SUBSCRIBE"]);
    assert_shows(&gateway, "queue show dsub/billing", &["postponed 1 of these", "next SUBSCRIBE"]);
}
