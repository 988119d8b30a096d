//! The rejections with a window alone, against central brokers that are one closure each.

use tidegate_model::{DeliveryId, MessageHead, Priority};

use super::*;
use crate::config::LinkConfig;
use crate::requests::DisconnectCause;

/// A bridge whose central broker disconnects at each message that it does not accept.
struct Bridge {
    rejections: RejectionTracker,
    window: Window,
    config: LinkConfig,
    now: Mono,
    /// By the numbers of the messages, from 1.
    sent: Vec<u16>,
    accepted: Vec<u16>,
    dead: Vec<u16>,
    count: u16,
    /// The topics that the log names.
    logged: Vec<String>,
}

fn message(topic: &str, bytes: usize) -> Message {
    Message::new(topic, &vec![0; bytes], MessageHead::default())
}

impl Bridge {
    /// One message for each letter, which is its topic.
    fn new(topics: &str) -> Self {
        let config = LinkConfig { window: 100, adaptive_window: false, ..LinkConfig::default() };
        let (rejections, sent, accepted, dead, logged) = Default::default();
        let window = Window::new(&config);
        let mut bridge =
            Self { rejections, window, config, now: Mono(0), sent, accepted, dead, count: 0, logged };
        bridge.publish(topics);
        bridge
    }

    fn publish(&mut self, topics: &str) {
        for topic in topics.chars() {
            self.count += 1;
            let id = DeliveryId::new(self.count).unwrap();
            let message = message(&topic.to_string(), 1);
            self.rejections.admit(Entry::new(Priority::Normal, id, message, false, false), &mut self.window);
        }
    }

    fn run(&mut self, seconds: u64, cause: DisconnectCause, mut accepts: impl FnMut(u16) -> bool) {
        let until = self.now.plus_millis(1000 * seconds);
        while self.now < until {
            let flight = self.send_all();
            if flight.is_empty() {
                match self.rejections.idle(&mut self.window, &self.config, self.now) {
                    SendPermission::Now => {}
                    SendPermission::At(at) => self.now = at.min(until),
                    SendPermission::OnEvent => self.now = until,
                }
            }
            for (tag, number) in flight {
                if !accepts(number) {
                    self.disconnect(cause);
                    break;
                }
                let entry = self.window.settle(tag).unwrap();
                self.rejections.record_ack(&entry, &self.window, self.now);
                self.rejections.accepted(&entry, &mut self.window, self.now);
                self.accepted.push(number);
            }
            while let Some(action) = self.rejections.poll_action() {
                match action {
                    RejectionAction::DeadLetter { entry, .. } => self.dead.push(entry.delivery().get()),
                    RejectionAction::Log { topic, .. } => self.logged.push(topic),
                    _ => {}
                }
            }
        }
    }

    fn send_all(&mut self) -> Vec<(MessageTag, u16)> {
        let mut flight = Vec::new();
        while let Some((state, id)) = self.window.peek().map(|next| (next.state().clone(), next.delivery()))
            && self.rejections.isolation_permission(&state, &self.window) == SendPermission::Now
        {
            self.rejections.sent(&state);
            self.sent.push(id.get());
            flight.push((self.window.send(self.now).0, id.get()));
        }
        flight
    }

    fn disconnect(&mut self, cause: DisconnectCause) {
        let end =
            DisconnectEvidence { cause, why: "closed", is_alive: false, crossing: None, ack_micros: 1_000 };
        self.rejections.disconnected(end, &mut self.window, self.now);
        self.window.disconnected();
        self.rejections.connected();
        self.now = self.now.plus_millis(1000);
    }

    fn tries(&self, number: u16) -> usize {
        self.sent.iter().filter(|sent| **sent == number).count()
    }
}

#[test]
fn a_message_at_which_the_broker_disconnects_is_sent_six_times_and_the_others_arrive_in_order() {
    let mut bridge = Bridge::new("aaaaaaaaaa");
    let mut is_first = true;
    // The first disconnect also costs the acknowledgements of the messages in front.
    bridge.run(10, DisconnectCause::Closed, |number| !std::mem::take(&mut is_first) && number != 3);
    assert_eq!((bridge.tries(3), &bridge.dead[..]), (6, &[3][..]));
    assert_eq!(bridge.accepted, [1, 2, 4, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn the_last_message_waits_for_another_one_and_is_then_retried_for_two_minutes() {
    let mut bridge = Bridge::new("a");
    bridge.run(600, DisconnectCause::Closed, |number| number != 1);
    bridge.publish("a");
    bridge.run(110, DisconnectCause::Closed, |number| number != 1);
    assert_eq!((&bridge.accepted[..], bridge.dead.len()), (&[2][..], 0));
    bridge.run(30, DisconnectCause::Closed, |number| number != 1);
    assert_eq!(bridge.dead, [1]);
}

#[test]
fn a_disconnect_that_names_a_message_twice_needs_no_other_message() {
    let mut bridge = Bridge::new("a");
    bridge.run(10, DisconnectCause::MessageRejected, |_| false);
    assert_eq!((bridge.tries(1), bridge.dead), (2, vec![1]));
}

#[test]
fn a_broker_that_accepts_nothing_makes_no_dead_letter() {
    let mut bridge = Bridge::new("ababab");
    bridge.run(600, DisconnectCause::Closed, |_| false);
    assert!(bridge.rejections.accepts_nothing());
    assert_eq!(bridge.logged, ["a"]);
    bridge.run(70, DisconnectCause::Closed, |_| true);
    assert_eq!((bridge.accepted, bridge.dead), (vec![1, 2, 3, 4, 5, 6], vec![]));
}

#[test]
fn other_topics_go_before_the_topic_of_a_deferred_message() {
    let mut bridge = Bridge::new("aab");
    let mut failures = 0..4;
    bridge.run(10, DisconnectCause::Closed, |_| failures.next().is_none());
    assert_eq!(bridge.accepted, [3, 1, 2]);
}

#[test]
fn a_congested_broker_makes_no_dead_letter_for_ten_minutes() {
    let mut bridge = Bridge::new("ab");
    let mut failures = 0..4;
    bridge.run(10, DisconnectCause::Closed, |_| failures.next().is_none());
    bridge.publish("abbbbbb");
    bridge.run(580, DisconnectCause::Closed, |number| number != 3);
    assert_eq!((bridge.accepted.len(), bridge.dead.len()), (8, 0));
    bridge.run(100, DisconnectCause::Closed, |number| number != 3);
    assert_eq!(bridge.dead, [3]);
}

#[test]
fn a_message_that_two_brokers_reject_goes_first_only_at_the_first_failover() {
    let mut bridge = Bridge::new("ab");
    for first in [1, 2] {
        while bridge.window.deferred() == 0 {
            bridge.run(1, DisconnectCause::Closed, |_| false);
        }
        bridge.rejections.moved(&mut bridge.window);
        assert_eq!(bridge.window.peek().unwrap().delivery().get(), first);
    }
}

#[test]
fn qos0_messages_that_precede_each_disconnect_block_their_topic_unless_a_later_one_is_answered() {
    for is_answered in [false, true] {
        let mut bridge = Bridge::new("");
        let bad = message("bad", 1);
        for _ in 0..STRIKES_MAX {
            bridge.rejections.sent_qos0(&bad, bridge.now);
            bridge.now = bridge.now.plus_millis(1);
            if is_answered {
                bridge.publish("a");
                bridge.run(1, DisconnectCause::Closed, |_| true);
            }
            bridge.disconnect(DisconnectCause::Closed);
        }
        assert_eq!(bridge.rejections.topics().blocks(&bad, PublishKind::Qos0, bridge.now), !is_answered);
    }
}

#[test]
fn a_topic_is_blocked_for_a_while_if_it_fails_while_others_are_accepted() {
    let mut topics = BlockedTopics::default();
    let kind = PublishKind::Acknowledged { retain: false };
    let good = message("good", 9);
    let bad = message("bad", 9);
    for _ in 0..100 {
        topics.strike(&bad, kind, true, Mono(0));
    }
    for _ in 1..STRIKES_MAX {
        assert!(!topics.blocks(&bad, kind, Mono(0)));
        topics.accepted(&good, kind);
        topics.strike(&bad, kind, true, Mono(0));
    }
    assert!(
        topics.blocks(&bad, kind, Mono(0)) && topics.warnings(Mono(0)).next().unwrap().ends_with(": bad")
    );
    assert!(!topics.blocks(&message("bad", 8), kind, Mono(0)), "a smaller one may pass");
    assert!(
        !topics.blocks(&bad, PublishKind::Acknowledged { retain: true }, Mono(0)),
        "so may a retained one"
    );
    let later = Mono(0).plus_millis(10_000);
    assert!(!topics.blocks(&bad, kind, later));
    assert_eq!(topics.warnings(later).count(), 0);
    topics.strike(&bad, kind, true, later);
    assert!(topics.blocks(&bad, kind, later));
    topics.accepted(&bad, kind);
    assert!(!topics.blocks(&bad, kind, later));
}

fn with_blocked_qos0(reading: &Message) -> BlockedTopics {
    let mut topics = BlockedTopics::default();
    for _ in 0..STRIKES_MAX {
        topics.strike(reading, PublishKind::Qos0, false, Mono(0));
    }
    topics
}

#[test]
fn a_close_blocks_a_topic_of_qos0_again_only_if_it_follows_the_try_soon() {
    let reading = message("reading", 9);
    for (millis, is_blocked) in [(100, true), (60_000, false)] {
        let mut topics = with_blocked_qos0(&reading);
        let tried_at = Mono(0).plus_millis(10_000);
        topics.sent_qos0(&reading, tried_at);
        let closed_at = tried_at.plus_millis(millis);
        topics.sent_qos0(&reading, closed_at);
        topics.strike(&reading, PublishKind::Qos0, false, closed_at);
        assert_eq!(topics.blocks(&reading, PublishKind::Qos0, closed_at.plus_millis(19_000)), is_blocked);
    }
}

#[test]
fn only_a_topic_that_ends_connections_stays_blocked_while_the_login_has_expired() {
    let reading = message("reading", 9);
    let later = Mono(0).plus_millis(MEMORY_MILLIS);
    for (disconnected_at, is_kept) in [(Mono(0), true), (Mono(1), false)] {
        let mut topics = with_blocked_qos0(&reading);
        topics.disconnected(disconnected_at);
        topics.keep_closing_blocked(true);
        assert_eq!(topics.blocks(&reading, PublishKind::Qos0, later), is_kept);
        topics.clear();
        assert_eq!(topics.blocks(&reading, PublishKind::Qos0, later), is_kept);
        topics.keep_closing_blocked(false);
        assert!(!topics.blocks(&reading, PublishKind::Qos0, later));
    }
}

#[test]
fn a_flaky_uplink_doubles_the_tries_after_a_vague_error_but_not_after_a_denial() {
    for (how, tries) in [(MessageRejection::Unspecified, 6), (MessageRejection::Denied, 3)] {
        let mut bridge = Bridge::new("a");
        bridge.rejections.flaky_until = bridge.now.plus_millis(MEMORY_MILLIS);
        while let [(tag, _)] = bridge.send_all()[..] {
            bridge.rejections.rejected(tag, how, "no", DenialPolicy::Retry, &mut bridge.window, bridge.now);
        }
        assert_eq!(bridge.tries(1), tries, "{how:?}");
    }
}
