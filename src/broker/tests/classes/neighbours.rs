//! What a `memory` topic costs the sessions of other topics.

use super::*;

#[test]
fn a_message_of_a_memory_topic_costs_no_clean_session_a_message() {
    let mut rig = Rig::with(BrokerConfig { queue_memory_bytes_max: 8 << 20, ..limits() });
    let viewer = rig.connect_with("viewer", |_| {});
    rig.subscribe(viewer, "memory/#", Qos::AtLeastOnce);
    rig.lose(viewer);
    let sender = rig.transient("sender");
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
}
