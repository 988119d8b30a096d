//! The IDs of a gateway whose clock is set forward, as after the rollback of a virtual machine.

use super::*;

#[test]
fn ids_get_a_new_run_when_the_clock_is_set_forward_and_waiting_messages_keep_theirs() {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("plant/#", 1).unwrap();
    let uplink = Proxy::to(central.address()).unwrap();
    uplink.cut();
    let config = link(uplink.address(), &["plant/#"]).replace("client_id", "protocol = 5\nclient_id");
    let mut gateway = GatewayOptions::new().standby().config(&(config + "id_property = 'id'\n")).prepare();
    gateway.start_with_date(0);
    let started = gateway.status()["started_wall"].as_i64().unwrap();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let shifts = [0, -600, 600, 600];
    for seconds in shifts {
        gateway.shift_date(seconds);
        gateway.await_status("the new date", |status| {
            (status["started_wall"].as_i64()?.abs_diff(started + seconds * 1000) < 60_000).then_some(())
        });
        device.publish(&Message::new("plant/a", "1", 1)).unwrap();
    }
    uplink.mend();
    let runs = shifts.map(|_| {
        let (_, id) = reader.message().unwrap().user.into_iter().find(|(name, _)| name == "id").unwrap();
        id.split_once('-').unwrap().0.to_owned()
    });
    assert!(runs[0] == runs[1] && runs[1] != runs[2] && runs[2] == runs[3], "{runs:?}");
}
