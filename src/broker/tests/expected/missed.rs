//! States that find no room in a queue or on the disk.

use tidegate_model::expected::MISSED_QUEUES_MAX;
use tidegate_model::storage::MessageSpace;
use tidegate_model::{Capacity, Overflow, QueueLimits};

use super::*;

const RETRY_SECS: u64 = 5;

/// A gateway whose queues hold two messages, and that expects the device `a`.
fn site(overflow: Overflow) -> Rig {
    let queue = QueueLimits { messages_max: Some(2), overflow, ..QueueLimits::default() };
    let mut rig = Rig::with(BrokerConfig { queue, ..BrokerConfig::default() });
    expect(&mut rig, &[device("a")]);
    rig
}

/// Leaves a persistent subscriber of the states offline, with a full queue.
fn leave_full(rig: &mut Rig, client: &str, kind: SessionKind) {
    let conn = rig.connect_with(client, |request| request.kind = kind);
    let topic = format!("for/{}", client.trim_start_matches('$'));
    rig.subscribe(conn, "alive/#", Qos::AtLeastOnce);
    rig.subscribe(conn, &topic, Qos::AtLeastOnce);
    rig.lose(conn);

    let publisher = rig.transient("publisher");
    for tag in 1..=2 {
        rig.publish(publisher, &topic, "x", Qos::AtLeastOnce, tag);
    }
}

/// Takes the client's backlog, and returns what follows it.
fn after_backlog(rig: &mut Rig, client: &str, kind: SessionKind) -> Vec<String> {
    let conn = rig.connect_with(client, |request| request.kind = kind);
    assert_eq!(rig.drain(conn), ["x", "x"]);
    for _ in 0..3 {
        rig.advance_secs(RETRY_SECS);
    }
    rig.drain(conn)
}

#[test]
fn only_a_full_queue_gets_a_state_later_and_only_once() {
    for overflow in [Overflow::Reject, Overflow::Block, Overflow::DropTail] {
        let mut rig = site(overflow);
        leave_full(&mut rig, "full", SessionKind::Client);
        let watcher = watcher(&mut rig);

        rig.advance_secs(WITHIN_SECS);
        assert_eq!((rig.drain(watcher), state(&rig, "alive/a")), (vec!["0".into()], Some("0".into())));
        rig.advance_secs(10 * RETRY_SECS);

        assert_eq!(after_backlog(&mut rig, "full", SessionKind::Client), ["0"]);
        assert!(rig.drain(watcher).is_empty());
        assert_eq!(rig.broker.stats().dropped_new, 1, "a retry counts no further drop");
    }
}

#[test]
fn a_full_queue_gets_only_the_latest_state_with_the_time_of_its_change() {
    let mut rig = site(Overflow::Reject);
    leave_full(&mut rig, "full", SessionKind::Client);
    rig.advance_secs(WITHIN_SECS);
    let device = rig.transient("a");
    rig.publish(device, "t", "x", Qos::AtMostOnce, 0);
    let changed = rig.now().wall;

    let conn = rig.durable("full").0;
    assert_eq!(rig.drain(conn), ["x", "x"]);
    rig.advance_secs(RETRY_SECS);
    let late: Vec<_> = rig.deliveries(conn).iter().map(|it| (payload(it), it.message.published())).collect();
    assert_eq!(late, [("1".to_owned(), changed)]);
}

#[test]
fn each_full_queue_gets_its_state_once_through_kills() {
    let mut rig = site(Overflow::Reject);
    let clients = ["one", "other"];
    for client in clients {
        leave_full(&mut rig, client, SessionKind::Client);
    }
    rig.advance_secs(WITHIN_SECS);

    for client in clients {
        rig.kill_and_restart(1);
        expect(&mut rig, &[device("a")]);
        assert_eq!(after_backlog(&mut rig, client, SessionKind::Client), ["0"]);
    }

    rig.kill_and_restart(1);
    expect(&mut rig, &[device("a")]);
    rig.advance_secs(RETRY_SECS);
    assert_eq!(clients.map(|client| rig.queue(client).messages), [0, 0]);
}

#[test]
fn forgotten_sessions_do_not_crowd_out_a_bridge() {
    let mut rig = site(Overflow::Reject);
    for number in 0..MISSED_QUEUES_MAX {
        leave_full(&mut rig, &format!("laptop-{number}"), SessionKind::Client);
    }
    leave_full(&mut rig, "$bridge/dc", SessionKind::Bridge);
    rig.advance_secs(WITHIN_SECS);
    assert_eq!(after_backlog(&mut rig, "$bridge/dc", SessionKind::Bridge), ["0"]);
}

#[test]
fn the_retries_end_with_the_session_that_has_missed_the_state() {
    let mut rig = site(Overflow::Reject);
    leave_full(&mut rig, "full", SessionKind::Client);
    rig.advance_secs(WITHIN_SECS);

    let successor = rig.transient("full");
    rig.advance_secs(WITHIN_SECS);
    assert!(rig.drain(successor).is_empty());
    assert_eq!(rig.broker.dispatcher.timers.deadline(), None);
}

#[test]
fn a_full_store_delays_a_state_only_for_the_queues_in_it() {
    let mut rig = Rig::new();
    expect(&mut rig, &[device("a")]);
    let stored = watcher(&mut rig);
    let panel = rig.transient("panel");
    rig.subscribe(panel, "alive/#", Qos::AtLeastOnce);
    let device = rig.transient("a");
    rig.publish(device, "t", "x", Qos::AtMostOnce, 0);
    assert_eq!([rig.drain(stored), rig.drain(panel)], [["1"], ["1"]]);

    rig.broker.store_event(StoreEvent::Capacity(Capacity::Full), rig.now());
    rig.advance_secs(WITHIN_SECS);
    assert_eq!((rig.drain(panel), state(&rig, "alive/a")), (vec!["0".into()], Some("0".into())));
    assert!(rig.payloads(stored).is_empty());

    rig.broker.store_event(StoreEvent::Capacity(Capacity::Free), rig.now());
    rig.advance_secs(RETRY_SECS);
    assert_eq!(rig.drain(stored), ["0"]);
    assert!(rig.drain(panel).is_empty());
}

#[test]
fn only_a_state_of_high_priority_uses_the_reserve_of_a_full_disk() {
    for (bridge, queued) in [("$bridge/dc", 1), ("$bridge/dc:high", 2)] {
        let mut rig = Rig::new();
        expect(&mut rig, &[device("a")]);
        let conn = rig.connect_with(bridge, |request| request.kind = SessionKind::Bridge);
        rig.subscribe(conn, "alive/#", Qos::AtLeastOnce);
        rig.lose(conn);
        // A queue that is nearly empty may always use the reserve.
        let camera = rig.transient("camera");
        rig.publish(camera, "alive/camera", &"x".repeat(300_000), Qos::AtLeastOnce, 1);

        rig.fill_disk(100);
        rig.advance_secs(WITHIN_SECS);
        assert_eq!((rig.queue(bridge).messages, state(&rig, "alive/a")), (queued, Some("0".into())));

        rig.fill_disk(10);
        rig.advance_secs(RETRY_SECS);
        assert_eq!(rig.queue(bridge).messages, 2);
    }
}

/// A gateway with a full disk, at which these devices have never published, and a panel that has got their states.
fn first_states_on_a_full_disk(devices: &[ExpectedDevice]) -> (Rig, ConnId) {
    let mut rig = Rig::new();
    let panel = rig.transient("panel");
    rig.subscribe(panel, "alive/#", Qos::AtLeastOnce);
    expect(&mut rig, devices);

    let room = MessageSpace { used: 100 << 20, total: 100 << 20, reserve: 16 << 10 };
    rig.broker.store_event(StoreEvent::Room(None, Some(room)), rig.now());
    rig.advance_secs(WITHIN_SECS);
    assert_eq!(rig.drain(panel).len(), devices.len());
    (rig, panel)
}

fn retained_states(rig: &Rig, devices: &[ExpectedDevice]) -> usize {
    devices.iter().filter(|device| state(rig, &format!("alive/{}", device.name)).is_some()).count()
}

#[test]
fn first_states_beyond_their_part_of_the_reserve_are_delivered_once_and_retained_later() {
    let devices = Vec::from_iter((0..100).map(|number| device(&format!("d{number}"))));
    for is_killed in [false, true] {
        let (mut rig, panel) = first_states_on_a_full_disk(&devices);
        assert!((1..50).contains(&retained_states(&rig, &devices)));

        if is_killed {
            rig.kill_and_restart(1);
            expect(&mut rig, &devices);
        } else {
            rig.fill_disk(10);
            rig.advance_secs(60);
            assert!(rig.drain(panel).is_empty());
        }
        assert_eq!(retained_states(&rig, &devices), devices.len());
    }
}
