//! Messages of QoS 0 at which an upstream ends the connection. Pure.
//!
//! Nothing answers for such a message, and it is not sent again. But a device that sends one every second
//! would end every connection, and other messages would be blamed. So the topics of the last ones before an
//! end are remembered. An answer to anything that was sent later clears them.
//!
//! Bounds: `RECENT_MAX` topics in flight, `BLAMED_MAX` remembered.

use heapless::Deque;
use tidegate_model::time::Mono;

/// Topics that the end of a connection speaks against.
const RECENT_MAX: usize = 4;
/// Topics that are remembered; beyond it the oldest one is forgotten.
const BLAMED_MAX: usize = 32;
/// Ends of connections in a row before a topic is dropped.
const ENDS_MAX: u8 = 4;
/// An end that comes later is no answer to the message, in milliseconds.
const SOON_MILLIS: u64 = 5_000;
/// A topic that was dropped is tried again after so long, in milliseconds.
const RETRY_MILLIS: u64 = 600_000;

#[derive(Clone, Debug)]
struct Blamed {
    topic: String,
    ends: u8,
    at: Mono,
}

/// What is known about messages of QoS 0.
#[derive(Clone, Debug, Default)]
pub struct PoisonQos0 {
    /// Sent on this connection; nothing that was sent later is answered.
    recent: Deque<(String, Mono), RECENT_MAX>,
    blamed: Box<Deque<Blamed, BLAMED_MAX>>,
}

impl PoisonQos0 {
    /// The upstream ends the connection at messages on this topic.
    #[must_use]
    pub fn is_barred(&self, topic: &str, now: Mono) -> bool {
        let is_barred = |blamed: &Blamed| {
            blamed.topic == topic && blamed.ends >= ENDS_MAX && now.millis_since(blamed.at) < RETRY_MILLIS
        };
        self.blamed.iter().any(is_barred)
    }

    /// Topics that are dropped now.
    pub fn barred(&self, now: Mono) -> Vec<String> {
        let topics = self.blamed.iter().map(|blamed| &blamed.topic);
        topics.filter(|topic| self.is_barred(topic, now)).cloned().collect()
    }

    /// A message is sent.
    pub fn sent(&mut self, topic: &str, now: Mono) {
        self.recent.retain(|(other, _)| other != topic);
        if self.recent.is_full() {
            self.recent.pop_front();
        }
        self.recent.push_back((topic.to_owned(), now)).expect("there is room now");
    }

    /// Nothing shows yet that the upstream has stood the last message.
    #[must_use]
    pub fn is_unheard(&self) -> bool {
        !self.recent.is_empty()
    }

    /// The upstream may end the connection because of one that was sent just before `sent_at`, and not
    /// because of what was sent then.
    #[must_use]
    pub fn may_be_guilty(&self, sent_at: Mono, now: Mono) -> bool {
        let is_recent = |at: Mono| at <= sent_at && now.millis_since(at) <= SOON_MILLIS;
        self.recent.iter().any(|(_, at)| is_recent(*at))
    }

    /// The upstream has answered something that was sent at `sent_at`: it has read all that was sent before,
    /// and lives.
    pub fn answered(&mut self, sent_at: Mono) {
        while self.recent.front().is_some_and(|(_, at)| *at < sent_at) {
            let cleared = self.recent.pop_front().map(|(topic, _)| topic);
            self.blamed.retain(|blamed| cleared.as_ref() != Some(&blamed.topic));
        }
    }

    /// The upstream has ended the connection because of another message.
    pub fn excuse(&mut self) {
        self.recent.clear();
    }

    /// The upstream has ended the connection.
    pub fn closed(&mut self, now: Mono) {
        for (topic, sent_at) in std::mem::take(&mut self.recent) {
            if now.millis_since(sent_at) > SOON_MILLIS {
                continue;
            }
            let ends =
                self.blamed.iter().find(|blamed| blamed.topic == topic).map_or(0, |blamed| blamed.ends) + 1;
            self.blamed.retain(|blamed| blamed.topic != topic);
            if self.blamed.is_full() {
                self.blamed.pop_front();
            }
            self.blamed
                .push_back(Blamed { topic, ends: ends.min(ENDS_MAX), at: now })
                .expect("there is room now");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_ends_every_connection_is_barred_for_a_while() {
        let mut poison_qos0 = PoisonQos0::default();
        for n in 1..=ENDS_MAX {
            poison_qos0.sent("good", Mono(0));
            poison_qos0.answered(Mono(1));
            poison_qos0.sent("bad", Mono(1));
            assert!(poison_qos0.is_unheard());
            poison_qos0.closed(Mono(2));
            assert_eq!(poison_qos0.barred(Mono(2)).len(), usize::from(n == ENDS_MAX));
        }
        assert_eq!(poison_qos0.barred(Mono(2)), ["bad"]);
        assert!(!poison_qos0.is_barred("bad", Mono(2).plus_millis(RETRY_MILLIS)));
    }

    #[test]
    fn one_that_was_sent_just_before_may_be_guilty_until_something_later_is_answered() {
        let mut poison_qos0 = PoisonQos0::default();
        poison_qos0.sent("a", Mono(5));
        assert!(poison_qos0.may_be_guilty(Mono(6), Mono(7)) && !poison_qos0.may_be_guilty(Mono(4), Mono(7)));
        assert!(!poison_qos0.may_be_guilty(Mono(6), Mono(6).plus_millis(SOON_MILLIS + 1)));
        poison_qos0.answered(Mono(6));
        assert!(!poison_qos0.may_be_guilty(Mono(6), Mono(7)));
    }

    #[test]
    fn an_answer_clears_what_was_sent_before_it() {
        let mut poison_qos0 = PoisonQos0::default();
        for _ in 0..20 {
            poison_qos0.sent("a", Mono(5));
            poison_qos0.closed(Mono(6));
            poison_qos0.sent("a", Mono(7));
            poison_qos0.answered(Mono(8));
        }
        assert!(!poison_qos0.is_barred("a", Mono(9)) && !poison_qos0.is_unheard());
    }
}
