//! Messages for which room never comes: what still arrives, and what the gateway says.

use std::time::Duration;

use super::early_warnings::await_problems;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version, free_port};

/// A central broker with a program, and a site with `config` whose bridge has subscribed to `down/#`.
fn fetching(config: &str) -> (Gateway, Client, Gateway) {
    let central = Gateway::start();
    let bridge = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\n[[bridge.in]]\nfilter = 'down/#'\n",
        central.address()
    );
    let site = GatewayOptions::new().config(&format!("{config}\n{bridge}")).start();
    central.await_status("the subscription", |status| (status["subscriptions"] == 1).then_some(()));
    site.await_status("the bridge", |status| {
        status["links"].as_array()?.iter().any(|link| link["state"] == "up").then_some(())
    });

    let program = Login::fresh(Version::V5, "program").open(central.address()).unwrap();
    (central, program, site)
}

fn device(site: &Gateway, name: &str) -> Client {
    let mut device = Login::fresh(Version::V5, name).open(site.address()).unwrap();
    device.subscribe("down/#", 1).unwrap();
    device
}

fn next_topic(device: &mut Client) -> String {
    device.message().unwrap().topic
}

fn status_text(gateway: &Gateway) -> String {
    gateway.run(&["status", "--all"]).output.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn commands_arrive_behind_a_retained_message_for_which_the_limit_has_no_room() {
    let (_central, mut program, mut site) = fetching("[limits]\nretained_memory_max = '4KiB'");
    let mut valve = device(&site, "valve");
    // A first command shows that the replay of retained messages is over.
    program.publish(&Message::new("down/first", "open", 1)).unwrap();
    assert_eq!(next_topic(&mut valve), "down/first");

    program.publish(&Message::retained("down/image", vec![0; 10_000], 1)).unwrap();
    program.publish(&Message::new("down/valve", "open", 1)).unwrap();
    assert_eq!([next_topic(&mut valve), next_topic(&mut valve)], ["down/image", "down/valve"]);
    assert_eq!(await_problems(&site, &["too_many"])["headline"], "This gateway cannot retain some messages");
    assert!(status_text(&site).contains("limits.retained_memory_max"));

    site.stop();
    site.restart();
    let mut valve = device(&site, "valve");
    site.await_status("the replay", |status| {
        (status["traffic"]["dropped"]["retained_full"] == 1).then_some(())
    });
    program.publish(&Message::new("down/valve", "close", 1)).unwrap();
    assert_eq!(next_topic(&mut valve), "down/valve");
}

#[test]
fn an_empty_queue_that_drops_a_large_command_is_not_called_full() {
    let (_central, mut program, site) = fetching("[[queue_rule]]\nclient = 'small'\nbytes_max = '10KiB'");
    let [mut small, mut logger] = ["small", "logger"].map(|name| device(&site, name));

    program.publish(&Message::new("down/file", vec![0; 50_000], 1)).unwrap();
    program.publish(&Message::new("down/valve", "open", 1)).unwrap();
    assert_eq!(next_topic(&mut small), "down/valve");
    assert_eq!([next_topic(&mut logger), next_topic(&mut logger)], ["down/file", "down/valve"]);

    site.await_line(&["down/file", "exceeds the bytes_max of", "small"]);
    await_problems(&site, &["dropping"]);
    let status = status_text(&site);
    assert!(status.contains("larger than its limit") && status.contains("raise bytes_max in"), "{status}");
    assert!(!status.contains("full") && !status.contains("reject"), "{status}");
}

#[test]
fn a_second_bridge_that_drops_a_large_command_is_not_advised_to_reject_it() {
    let other = format!(
        "[[bridge_queue]]\nbridge = 'other'\nbytes_max = '10KiB'\n\
         [[bridge]]\nname = 'other'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'gateway'\n\
         [[bridge.out]]\nfilter = 'down/#'",
        free_port()
    );
    let (_central, mut program, site) = fetching(&other);

    program.publish(&Message::new("down/file", vec![0; 50_000], 1)).unwrap();
    await_problems(&site, &["dropping", "link_away"]);
    let status = status_text(&site);
    assert!(status.contains("larger than the limit of its queue"), "{status}");
    assert!(!status.contains("is full") && !status.contains("reject"), "{status}");
}

fn retain_states(gateway: &Gateway, numbers: std::ops::Range<u32>) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device
        .publish_all(numbers.map(|number| Message::retained(&format!("state/{number}"), "on", 1)), 10)
        .unwrap();
}

#[test]
fn retained_messages_are_announced_from_half_of_their_limit() {
    let gateway = Gateway::with(&["limits.retained_messages_max=20"]);
    retain_states(&gateway, 0..9);
    await_problems(&gateway, &[]);

    retain_states(&gateway, 9..10);
    await_problems(&gateway, &["many_retained"]);
    assert!(status_text(&gateway).contains("50 % of limits.retained_messages_max"));
    assert!(!gateway.get("/health").1.contains("degraded"));
}

#[test]
fn retained_messages_that_a_start_leaves_unloaded_are_reported_until_the_limit_is_raised() {
    let mut gateway = GatewayOptions::new().config("# defaults").start();
    retain_states(&gateway, 0..20);

    gateway.stop();
    gateway.use_config("[limits]\nretained_messages_max = 15");
    gateway.restart();
    gateway.await_line(&["5 stored retained messages are not loaded"]);
    await_problems(&gateway, &["retained_unloaded", "many_retained"]);

    gateway.stop();
    gateway.use_config("[limits]\nretained_messages_max = 50");
    gateway.restart();
    await_problems(&gateway, &[]);
    assert_eq!(gateway.status()["retained"]["messages"], 20);
}

#[test]
#[ignore = "slow"]
fn named_queues_that_pause_for_memory_are_reported_until_they_go_on() {
    let gateway = Gateway::start();
    let open = |name: &str| Login::fresh(Version::V5, name).open(gateway.address()).unwrap();
    let mut workers = Vec::new();
    for number in 0..16 {
        let queue = format!("$queue/pictures-{number}");
        let mut worker = open(&format!("worker-{number}"));
        worker.publish(&Message::new(&queue, vec![0; 1_000_000], 1)).unwrap();
        worker.subscribe(&queue, 1).unwrap();
        workers.push(worker);
    }

    // Workers at long jobs are no problem, so the notice takes its time.
    await_problems(&gateway, &[]);
    std::thread::sleep(Duration::from_secs(30));
    await_problems(&gateway, &["queues_paused"]);
    assert!(status_text(&gateway).contains("limits.queue_memory_max"));

    drop(workers);
    await_problems(&gateway, &[]);
}
