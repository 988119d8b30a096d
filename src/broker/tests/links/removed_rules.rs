//! What waits for a rule that was removed, and names that stand for several queues.

use tidegate_model::{Durability, TopicRule};

use super::*;

const UNMATCHED: &str = "$bridge/up:unmatched";

/// 1,500 messages wait, two of three for the rule `b`, which is then removed. `memory`: they are never
/// written.
fn without_rule(memory: bool) -> Rig {
    let rule = TopicRule { filter: "#".into(), durability: Durability::Memory(1000), disk_part: 100 };
    let mut rig = Rig::with(BrokerConfig {
        topic_rules: memory.then_some(rule).into_iter().collect(),
        ..BrokerConfig::default()
    });
    rig.prepare(&[session(UP, &["a", "b"])]);
    rig.link();
    rig.publish_to(&["b", "a", "b"].repeat(500));
    rig.prepare(&[session(UP, &["a"])]);
    rig
}

fn numbers(wanted: impl Fn(usize) -> bool) -> Vec<String> {
    (0..1500).filter(|n| wanted(*n)).map(|n| n.to_string()).collect()
}

impl Rig {
    fn unmatched(&self) -> Vec<tidegate_model::status::RemovedRuleBacklog> {
        self.broker.bridges(self.now().wall).filter_map(|bridge| bridge.no_rule).collect()
    }

    /// The messages that wait for removed rules, once they are counted.
    fn count_unmatched(&mut self) -> u64 {
        for _ in 0..100 {
            self.advance_secs(1);
            let unmatched = self.unmatched();
            if unmatched.iter().all(|bridge| !bridge.at_least) {
                return unmatched.iter().map(|bridge| bridge.messages).sum();
            }
        }
        panic!("the count does not end");
    }
}

#[test]
#[ignore = "slow"]
fn what_waits_for_a_removed_rule_is_passed_over_and_leaves_in_order_when_the_rule_is_back() {
    for memory in [false, true] {
        let mut rig = without_rule(memory);
        assert_eq!(rig.count_unmatched(), 1000, "the central broker is not needed for it");
        assert_eq!(rig.unmatched()[0].filters, ["b"]);
        let link = rig.link();
        assert_eq!(rig.drain(link), numbers(|n| n % 3 == 1));
        rig.publish_to(&["a"]);
        assert_eq!(rig.drain(link), ["0"]);
        assert_eq!(rig.peek(UNMATCHED), numbers(|n| n % 3 != 1));
        rig.prepare(&[session(UP, &["a", "+"])]);
        assert!(rig.unmatched().is_empty());
        let link = rig.link();
        assert_eq!(rig.drain(link), numbers(|n| n % 3 != 1));
    }
}

#[test]
#[ignore = "slow"]
fn it_stays_through_restarts_and_while_the_whole_bridge_is_removed() {
    let mut rig = without_rule(false);
    let rules = [session(UP, &["a"])];
    for links in [&rules[..], &[], &rules] {
        rig.kill_and_restart(1);
        rig.prepare(links);
    }
    let link = rig.link();
    assert_eq!(rig.drain(link), numbers(|n| n % 3 == 1));
    assert_eq!((rig.count_unmatched(), rig.queue(UP).messages), (1000, 1000));
}

#[test]
#[ignore = "slow"]
fn an_operator_purges_or_moves_just_that_whether_or_not_it_is_counted_yet() {
    for (memory, is_counted, to) in
        [(false, true, None), (false, false, Some("old")), (true, true, Some("old"))]
    {
        let mut rig = without_rule(memory);
        if is_counted {
            rig.count_unmatched();
        }
        let done = match to {
            Some(_) => rig.move_all(UNMATCHED, to).unwrap(),
            None => rig.purge_all(UNMATCHED),
        };
        assert_eq!((done, rig.count_unmatched()), (1000, 0));
        if let Some(to) = to {
            assert_eq!(rig.peek(to), numbers(|n| n % 3 != 1));
        }
        let link = rig.link();
        assert_eq!(rig.drain(link), numbers(|n| n % 3 == 1));
    }
}

#[test]
fn a_removed_rule_for_which_nothing_waits_is_forgotten() {
    let mut rig = Rig::new();
    rig.prepare(&[session(UP, &["a", "b"])]);
    rig.publish_to(&["a"]);
    rig.prepare(&[session(UP, &["a"])]);
    assert_eq!(rig.count_unmatched(), 0);
    rig.advance_secs(1);
    rig.kill_and_restart(1);
    rig.prepare(&[session(UP, &["a"])]);
    assert!(rig.unmatched().is_empty(), "the queue is not read again");
}

#[test]
fn the_name_of_a_bridge_stands_for_the_queues_of_all_priorities() {
    let mut rig = Rig::new();
    rig.prepare(&with_urgent());
    rig.publish_to(&["a", "b/x", "a", "b/x"]);
    assert_eq!(rig.peek(UP), ["1", "3", "0", "2"]);
    assert_eq!([rig.peek("$bridge/up:normal"), rig.peek("$bridge/up:high")], [["0", "2"], ["1", "3"]]);
    assert_eq!(rig.move_all(UP, Some("aside")), Ok(4));
    assert_eq!(rig.move_all("aside", Some(UP)), Ok(4));
    assert_eq!(rig.peek("$bridge/up:high"), ["1", "3"]);
    rig.prepare(&[]);
    assert_eq!(rig.broker.delete_bridge_queue(UP, rig.now()), Some(Ok(4)));
}

#[test]
fn a_peek_shows_what_has_joined_since_a_restart() {
    let mut rig = Rig::new();
    rig.publish_to(&["$queue/orders"]);
    rig.kill_and_restart(1);
    rig.publish_to(&["$queue/orders"; 2]);
    assert_eq!(rig.peek("orders"), ["0", "0", "1"]);
}

/// What has been published under a rule and has not left, by number, and the rules in force.
#[derive(Default)]
struct Model {
    waiting: BTreeMap<u64, &'static str>,
    rules: Vec<&'static str>,
}

impl Model {
    fn unmatched(&self) -> Vec<u64> {
        self.waiting.iter().filter(|(_, topic)| !self.rules.contains(topic)).map(|(n, _)| *n).collect()
    }

    /// The bridge attaches, and acknowledges up to `count` messages. Each is the oldest one that has a rule.
    fn forward(&mut self, rig: &mut Rig, count: u64) {
        let link = rig.link();
        let mut held = std::collections::VecDeque::new();
        for _ in 0..count {
            held.extend(rig.deliveries(link));
            let next = self.waiting.iter().find(|(_, topic)| self.rules.contains(topic)).map(|(n, _)| *n);
            let delivery = held.pop_front();
            assert_eq!(delivery.as_ref().map(payload), next.map(|n| n.to_string()));
            let (Some(delivery), Some(n)) = (delivery, next) else { return };
            rig.ack(link, delivery.id.unwrap());
            self.waiting.remove(&n);
        }
    }
}

#[test]
#[ignore = "slow"]
fn random_changes_of_rules_lose_nothing_and_are_counted_exactly() {
    const TOPICS: [&str; 3] = ["a", "b", "c"];
    for seed in 0..12u64 {
        println!("seed {seed}");
        let mut rig = Rig::with(BrokerConfig { queue_window_bytes_max: 4 << 10, ..BrokerConfig::default() });
        let mut model = Model { rules: TOPICS.to_vec(), ..Model::default() };
        rig.prepare(&[session(UP, &model.rules)]);
        for step in 0..60u64 {
            let choice = tidegate_model::bridge::placement::fnv(format!("{seed} {step} .").as_bytes()) >> 16;
            let amount = choice / 8 % 40;
            match choice % 8 {
                0..=2 => {
                    let device = rig.transient("device");
                    for n in step * 100..step * 100 + amount {
                        let topic = TOPICS[(n % 3) as usize];
                        rig.publish(device, topic, &n.to_string(), Qos::AtLeastOnce, 1);
                        model.waiting.extend(model.rules.contains(&topic).then_some((n, topic)));
                    }
                }
                3 | 4 => {
                    if choice % 8 == 4 {
                        rig.kill_and_restart(1);
                    }
                    model.rules = (0..3).filter(|at| amount >> at & 1 == 1).map(|at| TOPICS[at]).collect();
                    rig.prepare(&[session(UP, &model.rules)]);
                }
                5 => model.forward(&mut rig, amount),
                6 => assert_eq!(rig.count_unmatched(), model.unmatched().len() as u64, "step {step}"),
                _ => {
                    let purged = rig.purge_all(UNMATCHED);
                    assert_eq!(purged, model.unmatched().len() as u64, "step {step}");
                    model.waiting.retain(|_, topic| model.rules.contains(topic));
                }
            }
        }
        model.rules = TOPICS.to_vec();
        rig.prepare(&[session(UP, &model.rules)]);
        model.forward(&mut rig, u64::MAX);
        assert_eq!((model.waiting.len(), rig.queue(UP).messages), (0, 0));
    }
}
