//! One worker with several queues.

use std::collections::VecDeque;

use super::*;

/// A worker with a persistent session, which acknowledges one message at a time.
struct Worker {
    rig: Rig,
    conn: ConnId,
    sender: ConnId,
    /// Of the session's own queue. The groups have QoS 1.
    qos: Qos,
    in_flight: VecDeque<Delivery>,
    /// The number of messages that it has done on each topic.
    done: BTreeMap<String, usize>,
}

impl Worker {
    fn new(mut rig: Rig, window: u16, qos: Qos) -> Self {
        let conn = rig.connect_with("worker", |request| request.receive_max = window);
        let sender = rig.transient("sender");
        Self { rig, conn, sender, qos, in_flight: VecDeque::new(), done: BTreeMap::new() }
    }

    /// Subscribes to `filter`, and publishes numbered messages for it.
    fn add_queue(&mut self, filter: &str, count: usize, bytes: usize) {
        let qos = if filter == "own" { self.qos } else { Qos::AtLeastOnce };
        self.rig.subscribe(self.conn, filter, qos);
        for number in 0..count {
            let text = format!("{number:8}{}", " ".repeat(bytes));
            self.rig.publish(self.sender, topic_of(filter), &text, qos, 1);
            if qos == Qos::ExactlyOnce {
                self.rig.send(self.sender, ClientCommand::Release { tag: ReplyTag(1) });
            }
        }
    }

    /// Does so many messages, each of which must be the next of its queue.
    fn work(&mut self, count: usize) {
        for _ in 0..count {
            self.in_flight.extend(self.rig.deliveries(self.conn));
            let bytes: u32 = self.in_flight.iter().map(|one| one.message.size()).sum();
            assert!(bytes <= self.rig.limits.inflight_bytes_max);
            let next = self.in_flight.pop_front().expect("a message has come");
            let done = self.done.entry(next.message.topic().to_owned()).or_default();
            assert_eq!(payload(&next).trim(), done.to_string());
            *done += 1;
            let delivery = next.id.unwrap();
            if next.qos == Qos::ExactlyOnce {
                self.rig.send(self.conn, ClientCommand::Received { delivery });
                self.rig.send(self.conn, ClientCommand::Completed { delivery });
            } else {
                self.rig.ack(self.conn, delivery);
            }
        }
    }
}

fn topic_of(filter: &str) -> &str {
    filter.trim_start_matches("$share/g/")
}

#[test]
#[ignore = "slow"]
fn a_quiet_queue_of_any_kind_gets_its_turn_beside_backlogs() {
    let filters = ["own", "$share/g/shared", "$queue/named"];
    // The second window is full by its bytes.
    for (window, bytes, qos) in
        [(5, 0, Qos::AtLeastOnce), (100, 200_000, Qos::AtLeastOnce), (1, 0, Qos::ExactlyOnce)]
    {
        for quiet in filters {
            let mut worker = Worker::new(Rig::new(), window, qos);
            for busy in filters.iter().filter(|filter| **filter != quiet) {
                worker.add_queue(busy, 25, bytes);
            }
            worker.add_queue(quiet, 3, bytes);
            worker.work(20);
            assert_eq!(worker.done.get(topic_of(quiet)), Some(&3), "{quiet}, window {window}");
            worker.work(33);
        }
    }
}

#[test]
fn the_sessions_own_queue_keeps_its_half_and_the_groups_share_the_other() {
    let mut worker = Worker::new(Rig::new(), 1, Qos::AtLeastOnce);
    worker.add_queue("own", 150, 0);
    for number in 0..10 {
        worker.add_queue(&format!("$queue/{number}"), 20, 0);
    }
    worker.work(201);
    assert_eq!(worker.done.remove("own"), Some(101));
    assert_eq!(Vec::from_iter(worker.done.into_values()), [10; 10]);
}

#[test]
#[ignore = "slow"]
fn backlogs_that_do_not_fit_into_memory_together_are_not_read_over_and_over() {
    let limits = BrokerConfig {
        queue_memory_bytes_max: 2 << 20,
        inflight_bytes_max: 100_000,
        ..BrokerConfig::default()
    };
    let mut worker = Worker::new(Rig::with(limits), 100, Qos::AtLeastOnce);
    for number in 0..50 {
        worker.add_queue(&format!("$queue/{number}"), 40, 3000);
    }
    let before = worker.rig.read;
    worker.work(2000);
    let read = worker.rig.read - before;
    assert!((1000..8000).contains(&read), "{read} messages were read");
}
