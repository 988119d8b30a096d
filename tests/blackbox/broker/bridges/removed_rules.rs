//! A rule is removed while messages wait for it, and commands that take a bridge's name.

use serde_json::Value;

use super::{link, nowhere};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Proxy, Version};

fn publish(gateway: &Gateway, topics: &[&str], count: usize) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let messages = (0..count).map(|n| Message::new(topics[n % topics.len()], n.to_string(), 1));
    device.publish_all(messages, 100).unwrap();
}

fn run(gateway: &Gateway, arguments: &[&str]) -> String {
    let done = gateway.run(arguments);
    assert!(done.status.success(), "{arguments:?}: {}", done.output);
    done.output
}

fn reload(gateway: &mut Gateway, config: &str) -> String {
    gateway.use_config(config);
    std::fs::write(gateway.folder().join("tidegate.toml"), config).unwrap();
    run(gateway, &["reload"])
}

#[test]
fn a_slip_in_a_filter_loses_nothing_and_reload_and_status_say_what_waits() {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("#", 1).unwrap();
    let uplink = Proxy::to(central.address()).unwrap();
    uplink.cut();
    let rules = |filters: &[&str]| link(uplink.address(), filters);
    let mut gateway = GatewayOptions::new().config(&rules(&["a/#", "b/#", "c/#"])).start();
    publish(&gateway, &["a/x", "b/x", "c/x"], 600);
    let mut receive = |topic: usize| {
        let got: Vec<String> = (0..200).map(|_| reader.message().unwrap().text().to_owned()).collect();
        assert_eq!(got, (topic..600).step_by(3).map(|n| n.to_string()).collect::<Vec<_>>());
    };

    let command = "tidegate queue purge '$bridge/central:unmatched'";
    let said = reload(&mut gateway, &rules(&["a/#", "B/#"]));
    assert!(["400 messages", "b/#, c/#", command].iter().all(|part| said.contains(part)), "{said}");
    gateway.kill();
    gateway.restart();
    uplink.mend();
    receive(0);
    let said = run(&gateway, &["status"]);
    assert!(said.contains(command), "{said}");

    let said = reload(&mut gateway, &rules(&["a/#", "b/#"]));
    assert!(said.contains("200 messages") && !said.contains("b/#"), "{said}");
    receive(1);
    assert_eq!(
        gateway.get("/api/v1/queues/$bridge%2Fcentral:unmatched").0,
        404,
        "no totals of other messages"
    );
    assert_eq!(run(&gateway, &["queue", "purge", "$bridge/central:unmatched"]), "200 messages\n");
    assert!(!reload(&mut gateway, &rules(&["a/#", "b/#"])).contains(command));
    gateway.await_status("an empty queue", |status| (super::waiting(status) == 0).then_some(()));
}

#[test]
fn peek_the_page_and_export_see_the_same_in_all_queues_of_a_ring_with_priorities() {
    let broker =
        |name: &str| format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{}\"\n", nowhere());
    let rules =
        "[[bridge.out]]\nfilter = \"alarm/#\"\npriority = \"high\"\n[[bridge.out]]\nfilter = \"plant/#\"\n";
    let config =
        format!("[[bridge]]\nname = \"dc\"\nclient_id = \"gateway\"\n{}{}{rules}", broker("a"), broker("b"));
    let mut gateway = GatewayOptions::new().config(&config).start();
    let topics = ["alarm/1", "alarm/2", "alarm/3", "plant/1", "plant/2", "plant/3", "plant/4", "plant/5"];
    publish(&gateway, &topics, 40);
    gateway.kill();
    gateway.restart();
    publish(&gateway, &topics, 40);

    let json = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let texts = |list: &Value| -> Vec<Value> {
        list.as_array().unwrap().iter().map(|one| one["text"].clone()).collect()
    };
    for name in ["dc", "$bridge/dc"] {
        let exported: Vec<Value> = run(&gateway, &["queue", "export", name])
            .lines()
            .map(|line| json(line)["payload"].clone())
            .collect();
        let peeked = json(&run(&gateway, &["queue", "peek", name, "--count", "100", "--json"]));
        let page = json(&gateway.get(&format!("/api/v1/queues/{}/messages", name.replace('/', "%2F"))).1);
        assert_eq!((exported.len(), &peeked["messages"][1], &page["waiting"]), (80, &80.into(), &80.into()));
        assert_eq!((texts(&peeked["messages"][0]), texts(&page["messages"])), (exported.clone(), exported));
        assert_eq!(run(&gateway, &["queue", "show", name]).matches("$bridge/dc/").count(), 4);
    }
    assert_eq!(
        run(&gateway, &["queue", "move", "dc", "--to", "aside"]),
        "80 messages\nCreated the queue \"aside\".\n"
    );
    assert_eq!(run(&gateway, &["queue", "move", "aside", "--to", "dc"]), "80 messages\n");
    assert_eq!(run(&gateway, &["queue", "purge", "$bridge/dc:high"]), "30 messages\n");
    reload(&mut gateway, "# no bridge\n");
    assert_eq!(run(&gateway, &["queue", "delete", "dc"]), "50 messages\n");
}
