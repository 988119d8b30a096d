//! Commands for an MQTT 3 device that awaits the PUBACK of a reading.

use super::*;

const PUBACK: [u8; 4] = [0x40, 2, 0, 1];

/// A flow that answers devices. An offline session wants the readings, so their PUBACKs wait for a commit.
struct Site {
    rig: Rig,
    flow: ConnId,
}

impl Site {
    fn new() -> Self {
        let mut rig = Rig::new(BrokerConfig::default());
        let logger = rig.open();
        rig.receive(logger, &connect("logger", false, 0));
        rig.commit();
        rig.receive(logger, &subscribe("reading", 1));
        rig.commit();
        rig.hub.closed(logger, rig.now());

        let flow = rig.connect("flow");
        Self { rig, flow }
    }

    fn device(&mut self, name: &str) -> ConnId {
        let device = self.rig.connect(name);
        self.rig.receive(device, &subscribe("command", 0));
        self.rig.commit();
        self.rig.take(device);
        device
    }

    fn reading(&mut self, device: ConnId, id: u16) {
        self.rig.receive(device, &publish("reading", b"21", 1, id));
        self.rig.pass(1);
    }

    /// Publishes a command, and returns its packet.
    fn command(&mut self, payload: &[u8]) -> Vec<u8> {
        let packet = publish("command", payload, 0, 0);
        self.rig.receive(self.flow, &packet);
        packet
    }
}

#[test]
fn a_command_follows_the_puback_by_20_ms() {
    let mut site = Site::new();
    let [device, listener] = ["device", "listener"].map(|name| site.device(name));
    for _ in 0..2 {
        site.reading(device, 1);
        let command = site.command(b"on");
        assert_eq!(site.rig.take(listener), command);
        site.rig.pass(300);
        assert!(site.rig.take(device).is_empty());

        site.rig.commit();
        site.rig.pass(19);
        assert_eq!(site.rig.take(device), PUBACK);
        site.rig.pass(1);
        assert_eq!(site.rig.take(device), command);
        site.rig.pass(1000);
    }
}

#[test]
fn commands_wait_at_most_750_ms_for_a_stalled_disk() {
    let mut site = Site::new();
    let device = site.device("device");
    site.reading(device, 1);
    let first = site.command(b"1");
    site.rig.pass(749);
    let second = site.command(b"2");
    assert!(site.rig.take(device).is_empty());

    site.rig.pass(1);
    let third = site.command(b"3");
    assert_eq!(site.rig.take(device), [first, second, third].concat());
    site.rig.commit();
    assert_eq!(site.rig.take(device), PUBACK);
}

#[test]
fn a_large_command_leaves_at_once_behind_the_delayed_ones() {
    let mut site = Site::new();
    let device = site.device("device");
    site.reading(device, 1);
    let commands = [site.command(b"small"), site.command(&[7; 5000])];
    assert_eq!(site.rig.take(device), commands.concat());
    assert!(site.rig.hub.delay_timers.is_empty());
}

#[test]
fn a_client_with_two_messages_in_flight_gets_its_commands_at_once() {
    let mut site = Site::new();
    let device = site.device("device");
    site.reading(device, 1);
    let command = site.command(b"on");
    site.reading(device, 2);
    assert_eq!(site.rig.take(device), command);
}

#[test]
fn a_client_that_has_just_received_gets_its_commands_at_once() {
    let mut site = Site::new();
    let hub = site.device("hub");
    let before = site.command(b"1");
    site.reading(hub, 1);
    let after = site.command(b"2");
    assert_eq!(site.rig.take(hub), [before, after].concat());
}

#[test]
fn only_so_many_connections_have_delayed_commands() {
    let mut site = Site::new();
    let devices: Vec<_> = (0..300).map(|n| site.device(&format!("device-{n}"))).collect();
    for &device in &devices {
        site.reading(device, 1);
    }
    let command = site.command(b"on");
    assert_eq!(devices.iter().filter(|device| !site.rig.read.contains_key(device)).count(), 256);

    site.rig.hub.closed(devices[0], site.rig.now());
    site.rig.pass(750);
    assert!(devices[1..].iter().all(|device| site.rig.take(*device) == command));
    assert!(site.rig.hub.delay_timers.is_empty());
}
