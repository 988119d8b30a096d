//! Random moves and imports between queues of each kind, with random limits and overflow policies.
//!
//! After each command, every message is in exactly one queue, and the command's count and error tell which.
//! `TIDEGATE_MOVE_ROUNDS` is the number of sites for each policy.

use std::collections::BTreeSet;

use tidegate_access::Identity;
use tidegate_model::limits::{BridgeQueueLimits, LimitKey, QueueRule};
use tidegate_model::{Durability, Overflow, QueueDef, QueueLimits, Random, TopicRule};

use super::*;
use crate::DurableName;
use crate::tests::queues::consumer;

const POLICIES: [Overflow; 4] = [Overflow::Reject, Overflow::Block, Overflow::DropHead, Overflow::DropTail];
const STEPS: usize = 14;
/// Every queue once. The last two belong to subscribers, so they take no part, and must stay as they are.
const QUEUES: [&str; 9] = [
    "jobs",
    "aside",
    "dead-letters",
    "$bridge/up:normal",
    "$bridge/up:high",
    "$bridge/other",
    "$client/dsub/s",
    "$client/pump",
    "$share/g/p",
];
const SOURCES: [&str; 7] = ["jobs", "aside", "dead-letters", UP, "up:high", "$bridge/other", "$client/pump"];
const TARGETS: [&str; 8] =
    ["jobs", "aside", "dead-letters", UP, "$bridge/other", "dsub/s", "$client/pump", "$share/g/p"];
/// `b/x` has high priority at the bridge `up`. Only that bridge and the named queues take it.
const TOPICS: [&str; 3] = ["a/x", "a/x", "b/x"];

/// The numbers of the messages in each of [`QUEUES`].
type Contents = [BTreeSet<u64>; QUEUES.len()];

struct Site {
    rig: Rig,
    random: Random,
    has_memory_topic: bool,
    made: u64,
}

impl Site {
    /// Most queues have the overflow `policy`.
    fn new(mut random: Random, policy: Overflow) -> Self {
        let mut limits = || QueueLimits {
            messages_max: (!random.one_in(4)).then(|| random.between(3, 30)),
            bytes_max: random.one_in(3).then(|| random.between(1_000, 400_000)),
            overflow: if random.one_in(3) { random.one_of(&POLICIES) } else { policy },
            ..QueueLimits::default()
        };
        let queue_defs = ["jobs", "aside", "dead-letters"].map(|name| QueueDef {
            name: name.into(),
            limits: limits(),
            ..QueueDef::default()
        });
        let bridge_queues = [None, Some(Priority::High)].map(|priority| BridgeQueueLimits {
            bridge: None,
            priority,
            keys: vec![LimitKey::Messages, LimitKey::Bytes, LimitKey::Overflow],
            limits: limits(),
        });
        let queue_rules = vec![QueueRule { client_pattern: "dsub/*".into(), limits: limits() }];
        let has_memory_topic = random.one_in(2);
        let in_memory =
            TopicRule { filter: "m".into(), durability: Durability::Memory(1000), disk_part: 100 };

        let rig = Rig::with(BrokerConfig {
            queue_defs: queue_defs.into(),
            bridge_queues: bridge_queues.into(),
            queue_rules,
            topic_rules: has_memory_topic.then_some(in_memory).into_iter().collect(),
            queue_window_bytes_max: 2 << 10,
            ..BrokerConfig::default()
        });
        let mut site = Self { rig, random, has_memory_topic, made: 0 };
        site.prepare_bridges();
        site.add_clients();
        site
    }

    fn prepare_bridges(&mut self) {
        let [normal, high] = with_urgent();
        let normal = LinkSessionConfig { filters: session(UP, &["a/#", "m"]).filters, ..normal };
        self.rig.prepare(&[normal, high, session("$bridge/other", &["a/#"])]);
    }

    /// Subscribers that are offline, a bridge and a worker with messages in flight, and some messages for each.
    fn add_clients(&mut self) {
        let rig = &mut self.rig;
        let durable = ConnId(1000);
        let name = DurableName { client_id: "".into(), name: "s".into(), filter: Some("a/#".into()) };
        rig.broker.open_durable_subscription(durable, name, None, Identity::default(), rig.now()).unwrap();
        rig.turn();
        let (pump, member) = (rig.durable("pump").0, rig.durable("member").0);
        for (conn, filter) in [(durable, "a/#"), (pump, "c"), (member, "$share/g/p")] {
            rig.subscribe(conn, filter, Qos::AtLeastOnce);
            rig.lose(conn);
        }

        rig.link();
        let worker = rig.transient("worker");
        rig.consume(worker, ConsumeRequest { messages_max: 2, ..consumer(1) });
        let topics = ["m", "c", "p", "$queue/jobs", "$queue/aside", "$queue/dead-letters"].repeat(2);
        rig.publish_to(&topics);
        self.made = topics.len() as u64;
    }

    fn contents(&mut self) -> Contents {
        let mut seen = BTreeSet::new();
        QUEUES.map(|queue| {
            let number = |payload: &String| payload.split(' ').next().unwrap().parse().unwrap();
            let numbers: Vec<u64> = self.rig.peek(queue).iter().map(number).collect();
            assert!(numbers.iter().all(|number| seen.insert(*number)), "{queue} has a duplicate");
            numbers.into_iter().collect()
        })
    }

    /// Imports new messages as the command does, and checks that just those which it reports have joined.
    fn import(&mut self, target: &str) -> Option<OperateError> {
        let first = self.made;
        self.made += self.random.between(1, 25);
        let padding = " ".repeat(self.random.one_of(&[1, 300, 20_000]));
        let mut messages = Vec::new();
        for number in first..self.made {
            let topic = self.random.one_of(&TOPICS);
            messages.push(self.rig.message(topic, &format!("{number}{padding}"), Qos::AtLeastOnce, false));
        }

        let before = self.contents();
        let mut done = 0;
        let mut error = None;
        while done < messages.len() && error.is_none() {
            match self.rig.broker.import_some(target, &messages[done..], self.rig.now()) {
                Ok(count) => done += count as usize,
                Err(refusal) => error = Some(refusal),
            }
            self.rig.turn();
        }

        let (left, joined) = changes(&before, &self.contents());
        assert_eq!(left, BTreeSet::new(), "an import into {target} has dropped messages");
        assert_eq!(joined, (first..first + done as u64).collect(), "an import into {target}");
        error
    }

    /// Moves a queue, and checks that as many messages as it reports have left one queue and joined another.
    fn move_to(&mut self, target: &str) -> Option<OperateError> {
        let source = self.random.one_of(&SOURCES);
        let before = self.contents();
        let worked = self.rig.work_on(source, SearchAction::Move(Some(target)));

        let (left, joined) = changes(&before, &self.contents());
        assert_eq!(left, joined, "a move from {source} to {target} has dropped messages");
        assert_eq!(left.len() as u64, worked.done, "a move from {source} to {target}");
        if worked.error.is_none() {
            let in_flight = if source == "jobs" { self.rig.queue("$queue/jobs").in_flight } else { 0 };
            assert_eq!(self.rig.broker.messages_in(source), Ok(in_flight.into()), "{source} is not moved");
        }
        worked.error
    }

    fn restart(&mut self) {
        let before = self.contents();
        self.rig.kill_and_restart(1);
        self.prepare_bridges();
        assert_eq!(self.contents(), before);
    }
}

/// The messages that have left any queue, and those that have joined any.
fn changes(before: &Contents, after: &Contents) -> (BTreeSet<u64>, BTreeSet<u64>) {
    let only_in = |one: &Contents, other: &Contents| {
        one.iter().zip(other).flat_map(|(one, other)| one.difference(other).copied()).collect()
    };
    (only_in(before, after), only_in(after, before))
}

#[test]
fn after_moves_and_imports_each_message_is_in_exactly_one_queue_or_reported_as_not_imported() {
    let mut random = Random::for_test("moves");
    let rounds = std::env::var("TIDEGATE_MOVE_ROUNDS").map_or(2, |text| text.parse().expect("a number"));
    let mut full_targets = 0;
    let mut spilled = 0;
    for policy in POLICIES {
        for _ in 0..rounds {
            let mut site = Site::new(random.branch(), policy);
            for _ in 0..STEPS {
                let target = site.random.one_of(&TARGETS);
                let error = if site.random.one_in(2) { site.import(target) } else { site.move_to(target) };
                full_targets += u32::from(matches!(error, Some(OperateError::TargetFull { .. })));
                spilled += site.rig.broker.queues().filter(|queue| queue.spilled).count();

                if !site.has_memory_topic && site.random.one_in(8) {
                    site.restart();
                }
            }
        }
    }
    assert!(full_targets > 0 && spilled > 0, "{full_targets} full, {spilled} spilled");
}
