//! What a `memory` topic costs the sessions of other topics.

use super::*;

#[test]
fn a_message_of_a_memory_topic_costs_no_other_session_a_message() {
    let mut rig = Rig::with(BrokerConfig { queue_memory_bytes_max: 8 << 20, ..limits() });
    let viewer = rig.connect_with("viewer", |_| {});
    rig.subscribe(viewer, "memory/picture", Qos::AtLeastOnce);
    rig.lose(viewer);
    let logger = rig.connect_with("logger", |_| {});
    rig.subscribe(logger, "memory/reading", Qos::AtLeastOnce);
    rig.lose(logger);
    let sender = rig.transient("sender");
    for _ in 0..50 {
        rig.publish(sender, "memory/reading", "21.5", Qos::AtLeastOnce, 1);
    }
    let workers = Vec::from_iter((0..20).map(|number| {
        let worker = rig.connect_with(&format!("worker-{number}"), |request| {
            request.expiry = SessionExpiry::After(0);
            request.receive_max = 2;
        });
        rig.subscribe(worker, &format!("job/{number}"), Qos::AtLeastOnce);
        worker
    }));
    for job in 0..21 * workers.len() {
        rig.publish(
            sender,
            &format!("job/{}", job % workers.len()),
            &"x".repeat(10_000),
            Qos::AtLeastOnce,
            1,
        );
    }

    rig.publish(sender, "memory/picture", &"x".repeat(400_000), Qos::AtLeastOnce, 1);
    for worker in workers {
        assert_eq!(rig.drain(worker).len(), 21);
    }
    for (client, count) in [("logger", 50), ("viewer", 1)] {
        let conn = rig.connect_with(client, |_| {});
        assert_eq!(rig.drain(conn).len(), count, "{client}");
    }
}

#[test]
fn a_slow_clean_session_keeps_no_small_message_from_the_live_subscriber_of_a_memory_topic() {
    let mut rig = Rig::with(BrokerConfig { queue_memory_bytes_max: 8 << 20, ..limits() });
    let sender = rig.transient("sender");
    let slow = rig.connect_with("slow", |request| {
        request.expiry = SessionExpiry::After(0);
        request.receive_max = 1;
    });
    rig.subscribe(slow, "job", Qos::AtLeastOnce);
    for _ in 0..45 {
        rig.publish(sender, "job", &"x".repeat(10_000), Qos::AtLeastOnce, 1);
    }
    for number in 0..20 {
        let (logger, _) = rig.durable(&format!("logger-{number}"));
        rig.subscribe(logger, &format!("memory/{number}"), Qos::AtLeastOnce);
        rig.lose(logger);
    }
    for reading in 0..1000 {
        rig.publish(sender, &format!("memory/{}", reading % 20), &"x".repeat(8000), Qos::AtLeastOnce, 1);
    }

    let live = rig.transient("live");
    rig.subscribe(live, "memory/live", Qos::AtLeastOnce);
    rig.publish(sender, "memory/live", &"x".repeat(9000), Qos::AtLeastOnce, 1);
    assert_eq!([rig.drain(live).len(), rig.drain(slow).len()], [1, 45]);
}
