//! Commands that wait at a central broker for a name that the gateway had before.

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};

fn config(addresses: &str) -> String {
    format!(
        "[[bridge]]\nname = \"dc\"\nclient_id = \"gateway\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n{addresses}\
         [[bridge.out]]\nfilter = \"plant/#\"\n[[bridge.in]]\nfilter = \"commands/#\"\n"
    )
}

fn listed(name: &str, broker: &Gateway) -> String {
    format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{}\"\n", broker.address())
}

#[test]
fn commands_arrive_although_the_list_of_central_brokers_changed_while_the_gateway_was_off() {
    for link in ["dc", "dc/a"] {
        let [a, b] = [(); 2].map(|()| Gateway::start());
        let plain = config(&format!("url = \"mqtt://{}\"\n", a.address()));
        let list = config(&[listed("a", &a), listed("b", &b)].concat());
        let (before, after) = if link == "dc" { (&plain, &list) } else { (&list, &plain) };
        let mut gateway = GatewayOptions::new().config(before).start();
        let device = Login::persistent(Version::V5, "door");
        let mut door = device.open(gateway.address()).unwrap();
        door.subscribe("commands/#", 1).unwrap();
        gateway.await_status("the link", |status| {
            let links = status["links"].as_array()?;
            links.iter().any(|one| one["name"] == *link && one["state"] == "up").then_some(())
        });

        gateway.stop();
        let mut sender = Login::fresh(Version::V5, "sender").open(a.address()).unwrap();
        sender.publish(&Message::new("commands/door", "open", 1)).unwrap();
        gateway.use_config(after);
        gateway.restart();
        let mut door = device.clean(false).open(gateway.address()).unwrap();
        assert_eq!(door.message().unwrap().text(), "open", "{link}");
    }
}
