//! Many topics that go to one at the upstream.

use super::*;

#[test]
fn many_topics_go_to_one_in_order_and_each_message_tells_its_own() {
    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("devices/#", 1).unwrap();
    let rules = "filter = \"plant/#\"\nremote_topic = \"devices/%g/events/topic=%t\"\ntopic_property = \"topic\"\n\
                 [[bridge.out]]\nfilter = \"alarms/#\"\nremote_topic = \"devices/%g/alarms\"\n";
    let config = link(upstream.address(), &["plant/#"])
        .replace("filter = \"plant/#\"\n", rules)
        .replace("client_id", "gateway_id = \"gw 7\"\nclient_id");
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let local = ["plant/a", "plant/hall 1/ö", "alarms/x", "alarms/y"];
    for round in 0..5 {
        for topic in local {
            device.publish(&Message::retained(topic, format!("{round} {topic}"), 1)).unwrap();
        }
    }
    for round in 0..5 {
        for (topic, remote) in local.into_iter().zip([
            "devices/gw 7/events/topic=plant%2Fa",
            "devices/gw 7/events/topic=plant%2Fhall%201%2F%C3%B6",
            "devices/gw 7/alarms",
            "devices/gw 7/alarms",
        ]) {
            let message = central.message().unwrap();
            assert_eq!((&*message.topic, message.text()), (remote, format!("{round} {topic}")));
            let told = message.user.iter().find(|(name, _)| name == "topic").map(|(_, topic)| &**topic);
            assert_eq!(told, topic.starts_with("plant").then_some(topic));
        }
    }
    // Of the topic that many share, no last value stays.
    let mut late = Login::fresh(Version::V5, "late").open(upstream.address()).unwrap();
    late.subscribe("devices/#", 1).unwrap();
    let mut kept = [late.message().unwrap().topic, late.message().unwrap().topic];
    kept.sort();
    assert!(kept.iter().all(|topic| topic.starts_with("devices/gw 7/events/topic=")), "{kept:?}");
    device.publish(&Message::new("alarms/x", "last", 1)).unwrap();
    assert_eq!(late.message().unwrap().text(), "last");
}
