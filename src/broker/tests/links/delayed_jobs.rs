//! A forwarded queue with a `redelivery_delay`.

use tidegate_model::QueueDef;

use super::*;
use crate::tests::queues::{QUEUE, rig_with};

fn forwarding() -> Rig {
    let mut rig = rig_with(vec![QueueDef { redelivery_delay_millis: 5000, ..QueueDef::default() }]);
    rig.prepare(&[session(UP, &[QUEUE])]);
    rig
}

fn connect_bridge(rig: &mut Rig) -> ConnId {
    let link = rig.link();
    rig.send(link, ClientCommand::Link(LinkCommand::TakeJobs { is_up: true }));
    link
}

#[test]
fn a_job_that_a_bridge_returns_is_not_delayed() {
    let mut rig = forwarding();
    let link = connect_bridge(&mut rig);
    rig.publish_to(&[QUEUE, QUEUE]);
    rig.lose(link);
    let link = connect_bridge(&mut rig);
    assert_eq!(rig.drain(link), ["0", "1"]);
}

#[test]
fn a_bridge_forwards_all_but_the_delayed_jobs_of_a_paused_queue() {
    let mut rig = forwarding();
    let worker = rig.worker("failing");
    for _ in 0..3 {
        rig.put(worker, &[&"x".repeat(rig.limits.queue_memory_bytes_max as usize / 10)]);
        let job = rig.deliveries(worker).remove(0);
        rig.reject(worker, job.id.unwrap(), true);
    }
    assert!(rig.queue(QUEUE).paused);

    let link = connect_bridge(&mut rig);
    rig.publish_to(&[QUEUE, QUEUE]);
    assert_eq!(rig.drain(link), ["0", "1"]);
    rig.lose(worker);
    rig.advance_secs(5);
    assert_eq!(rig.drain(link).len(), 3);
}
