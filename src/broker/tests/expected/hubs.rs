//! One client that publishes for several sensors.

use tidegate_model::storage::RowSpace;

use super::*;

fn sensor(tank: &str) -> ExpectedDevice {
    ExpectedDevice { name: "hub".into(), filter: Some(format!("modbus/{tank}").into()), ..device(tank) }
}

fn without_state_topic(tank: &str) -> ExpectedDevice {
    ExpectedDevice { state_topic: None, ..sensor(tank) }
}

fn report(rig: &mut Rig, tanks: &[&str]) {
    let hub = rig.transient("hub");
    for tank in tanks {
        rig.publish(hub, &format!("modbus/{tank}"), "x", Qos::AtMostOnce, 0);
    }
    rig.goodbye(hub);
}

/// A gateway with these sensors, of which only the `alive` ones have published in time.
fn hub(sensors: &[ExpectedDevice], alive: &[&str]) -> Rig {
    let mut rig = Rig::new();
    expect(&mut rig, sensors);
    rig.advance_secs(WITHIN_SECS - 1);
    report(&mut rig, alive);
    rig.advance_secs(1);
    rig
}

fn states<const N: usize>(rig: &Rig, tanks: [&str; N]) -> [String; N] {
    tanks.map(|tank| state(rig, &format!("alive/{tank}")).unwrap_or("-".into()))
}

#[test]
fn a_message_counts_for_each_rule_that_it_matches() {
    let wide =
        |topic, filter: Option<&str>| ExpectedDevice { filter: filter.map(Box::from), ..sensor(topic) };
    let sensors = [
        sensor("fuel"),
        sensor("bilge"),
        wide("any", None),
        wide("bus", Some("+/#")),
        wide("can", Some("can/+")),
    ];
    let mut rig = hub(&sensors, &["fuel"]);
    assert_eq!(overdue(&rig), ["hub (modbus/bilge)", "hub (can/+)"]);
    assert_eq!(states(&rig, ["fuel", "bilge", "any", "bus", "can"]), ["1", "0", "1", "1", "0"]);

    rig.advance_secs(WITHIN_SECS);
    assert_eq!(rig.broker.overdue_named("hub", rig.now()).count(), 5);
    report(&mut rig, &["bilge"]);
    assert_eq!(states(&rig, ["fuel", "bilge", "any", "bus", "can"]), ["0", "1", "1", "1", "0"]);
}

#[test]
fn each_of_five_hundred_sensors_is_watched_by_itself() {
    let tanks: Vec<String> = (0..500).map(|number| format!("t{number}")).collect();
    let alive: Vec<&str> = tanks.iter().map(String::as_str).filter(|tank| *tank != "t317").collect();
    let rig = hub(&Vec::from_iter(tanks.iter().map(|tank| without_state_topic(tank))), &alive);
    assert_eq!(overdue(&rig), ["hub (modbus/t317)"]);
}

#[test]
fn the_state_of_a_sensor_follows_its_filter_through_a_kill_and_new_rules() {
    for dead in ["fuel", "bilge"] {
        let alive = if dead == "fuel" { "bilge" } else { "fuel" };
        let mut rig = hub(&["fuel", "bilge"].map(without_state_topic), &[alive]);

        for tanks in [&["water", "bilge", "fuel"][..], &["fuel", "bilge"], &[dead]] {
            rig.kill_and_restart(1);
            expect(&mut rig, &Vec::from_iter(tanks.iter().map(|tank| without_state_topic(tank))));
            let filters: Vec<_> =
                rig.broker.overdue_named("hub", rig.now()).map(|device| device.filter).collect();
            assert_eq!(filters, [Some(format!("modbus/{dead}"))], "{tanks:?}");
        }
    }
}

#[test]
fn a_sensor_that_is_removed_while_the_gateway_is_off_makes_no_other_one_overdue() {
    let mut rig = hub(&["bilge", "fuel"].map(without_state_topic), &["fuel"]);
    rig.kill_and_restart(1);
    expect(&mut rig, &[without_state_topic("fuel")]);
    assert!(overdue(&rig).is_empty());
}

#[test]
fn an_edited_filter_keeps_its_state_and_publishes_nothing() {
    for is_restarted in [false, true] {
        let mut rig = hub(&["fuel", "bilge"].map(sensor), &["fuel"]);
        let watcher = watcher(&mut rig);
        assert_eq!(rig.drain(watcher).len(), 2);
        if is_restarted {
            rig.kill_and_restart(1);
        }

        expect(
            &mut rig,
            &[sensor("fuel"), ExpectedDevice { filter: Some("rtu/+".into()), ..sensor("bilge") }],
        );
        assert_eq!(overdue(&rig), ["hub (rtu/+)"]);
        let watcher = rig.durable("watcher").0;
        assert!(rig.drain(watcher).is_empty());
    }
}

#[test]
fn removed_sensors_leave_nothing_behind() {
    let mut rig = hub(&["fuel", "bilge", "water"].map(sensor), &["bilge"]);
    expect(&mut rig, &[sensor("bilge")]);
    assert_eq!(states(&rig, ["fuel", "bilge", "water"]), ["-", "1", "-"]);

    expect(&mut rig, &[]);
    assert!(rig.store.durable.rows.is_empty(), "{:?}", rig.store.durable.rows);
    assert!(rig.broker.expected.is_unused());
}

#[test]
fn a_row_of_an_earlier_release_belongs_to_the_first_rule_of_its_name() {
    let mut rig = Rig::new();
    let journal = &mut rig.broker.dispatcher.journal;
    journal.put(RowSpace::Broker, b"expected/hub"[..].into(), START.0.to_le_bytes().into());
    rig.turn();

    rig.kill_and_restart(1);
    expect(&mut rig, &["fuel", "bilge"].map(sensor));
    assert_eq!(overdue(&rig), ["hub (modbus/fuel)"]);
    assert_eq!(states(&rig, ["fuel", "bilge"]), ["0", "-"]);
}
