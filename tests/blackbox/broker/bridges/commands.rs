//! Commands from central brokers while their list changes: each arrives once, and none that is out of date.

use std::time::Duration;

use super::reload::reload;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Proxy, Version};

/// Nothing else comes.
const QUIET: Duration = Duration::from_millis(300);

fn config(protocol: u8, addresses: &str) -> String {
    format!(
        "[[bridge]]\nname = \"dc\"\nclient_id = \"gateway\"\nprotocol = {protocol}\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\nback_after = \"1s\"\n{addresses}\
         [[bridge.out]]\nfilter = \"plant/#\"\n[[bridge.in]]\nfilter = \"commands/#\"\n"
    )
}

fn listed(name: &str, way: &Proxy) -> String {
    format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{}\"\n", way.address())
}

/// Waits until these links are up, and there are no others.
fn await_links(gateway: &Gateway, names: &[&str]) {
    gateway.await_status("the links of the list", |status| {
        let links = status["links"].as_array()?;
        let is_up = |name: &&str| links.iter().any(|link| link["name"] == **name && link["state"] == "up");
        (links.len() == names.len() && names.iter().all(is_up)).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn commands_arrive_once_when_a_bridge_gets_a_list_of_brokers_loses_one_and_becomes_plain_again() {
    for protocol in [5, 4] {
        let brokers = [(); 2].map(|()| Gateway::start());
        let [a, b] = [0, 1].map(|at: usize| Proxy::to(brokers[at].address()).unwrap());
        let plain = config(protocol, &format!("url = \"mqtt://{}\"\n", a.address()));
        let one = listed("a", &a);
        let both = [listed("a", &a), listed("b", &b)].concat();
        let gateway = GatewayOptions::new().config(&plain).start();
        let mut door = Login::fresh(Version::V5, "door").open(gateway.address()).unwrap();
        door.subscribe("commands/#", 1).unwrap();
        await_links(&gateway, &["dc"]);
        let command = |at: usize, text: &str| {
            let mut sender = Login::fresh(Version::V5, "sender").open(brokers[at].address()).unwrap();
            sender.publish(&Message::new("commands/door", text, 1)).unwrap();
            sender.disconnect().unwrap();
        };

        a.cut();
        command(0, "while the uplink is away");
        reload(&gateway, &config(protocol, &both), 0);
        a.mend();
        assert_eq!(door.message().unwrap().text(), "while the uplink is away");
        await_links(&gateway, &["dc/a", "dc/b"]);
        command(0, "to the list");
        assert_eq!(door.message().unwrap().text(), "to the list");

        reload(&gateway, &config(protocol, &one), 0);
        await_links(&gateway, &["dc/a"]);
        command(1, "to a broker that is out");
        reload(&gateway, &config(protocol, &both), 0);
        await_links(&gateway, &["dc/a", "dc/b"]);
        command(1, "to a broker that is back");
        assert_eq!(door.message().unwrap().text(), "to a broker that is back");

        reload(&gateway, &plain, 0);
        await_links(&gateway, &["dc"]);
        command(0, "to the only one");
        assert_eq!(door.message().unwrap().text(), "to the only one");
        assert_eq!(door.message_within(QUIET).unwrap(), None);
    }
}
