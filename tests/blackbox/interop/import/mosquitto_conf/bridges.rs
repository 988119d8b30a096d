//! Lines whose plain meaning would leave a bridge worse off than Mosquitto's.

use super::*;
use crate::harness::Message;
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

#[test]
fn with_mqttv311_a_live_change_or_deletion_of_a_setpoint_is_retained() {
    let Some(tools) = Tools::find() else { return };
    let central = Upstream::with(&tools, "");
    let mut office = Login::fresh(Version::V311, "office").open(central.address()).unwrap();
    office.publish(&Message::retained("set/pump", "on", 1)).unwrap();
    let site = Site::new(&format!(
        "{OPEN}connection dc\naddress {}\nbridge_protocol_version mqttv311\ntopic set/# in 1\n",
        central.address()
    ));
    let _gateway = site.run();
    site.await_text("stderr", "mosquitto.conf:6: bridge_protocol_version: MQTT 5.0 is tried first");
    let mut panel = site.client("panel");
    panel.subscribe("set/#", 1).unwrap();
    panel.messages_until("on").unwrap();
    office.publish(&Message::retained("set/pump", "", 1)).unwrap();
    office.publish(&Message::retained("set/speed", "40", 1)).unwrap();
    panel.messages_until("40").unwrap();
    let mut device = site.client("device");
    device.subscribe("set/pump", 1).unwrap();
    device.subscribe("set/speed", 1).unwrap();
    assert_eq!(device.messages_until("40").unwrap(), []);
}

#[test]
fn rejected_messages_leave_the_queue_of_a_bridge_whatever_limits_other_queues() {
    let central = Site::new(&format!("{OPEN}acl_file acl\n"));
    central.write("acl", "topic readwrite plant/#\n");
    let _central = central.run();
    let site = Site::new(&format!(
        "{OPEN}max_queued_messages 5\nmax_queued_bytes 2000\n\
         connection dc\naddress {}\nnotifications false\ntopic # out 1\n",
        central.address
    ));
    let _gateway = site.run();
    let mut reader = central.client("reader");
    reader.subscribe("plant/#", 1).unwrap();
    let mut device = site.client("device");
    for topic in ["debug/dump"; 60].into_iter().chain(["plant/level"]) {
        device.publish(&Message::new(topic, [1; 100], 1)).unwrap();
    }
    reader.message().unwrap();
    // A message that is not acknowledged keeps its room in the queue.
    device.subscribe("$queue/dead-letters", 1).unwrap();
    for _ in 0..60 {
        device.take().unwrap();
    }
}

#[test]
fn a_bridge_whose_name_is_replaced_is_told_the_line_that_keeps_the_client_id_of_mosquitto() {
    let host = rustix::system::uname().nodename().to_str().unwrap().to_owned();
    let config = |name: &str, more: &str| {
        format!("{OPEN}connection {name}\naddress 127.0.0.1:1\ntopic c/# in 1\n{more}")
    };
    let site = Site::new(&config("plain", ""));
    assert!(!site.command("check").output.contains("`remote_clientid"));

    for (name, replaced) in [("Gewächshaus", "Gew-chshaus"), ("hall/2", "hall-2")] {
        let line = format!("remote_clientid {host}.{name}");
        site.configure(&config(name, ""));
        let said = site.command("check").output;
        assert!(said.contains(&format!("`{line}`")), "{said}");
        assert!(said.contains(&format!("client_id = \"{host}.{replaced}\"")), "{said}");

        site.configure(&config(name, &line));
        let said = site.command("check").output;
        assert!(said.contains(&format!("\nclient_id = \"{host}.{name}\"")), "{said}");
        assert!(!said.contains("`remote_clientid"), "{said}");
    }
}
