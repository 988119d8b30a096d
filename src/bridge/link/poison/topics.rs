//! Topics that the central broker takes, and topics that it refuses again and again. Pure.
//!
//! Each poison message costs a connection or more, so a device that sends one every second would starve all
//! others. After `VERDICTS_MAX` dead letters in a row on one topic, the topic is *barred* for a while:
//! messages like them become dead letters unsent. "Like them" means the same topic and RETAIN flag, and at
//! least the same size. A topic that was taken before needs twice as many, an explicit refusal counts
//! `EXPLICIT_VERDICTS` times, and no topic is barred before the central broker has taken anything.
//!
//! Bounds: `TAKEN_SLOTS` topics that were taken, of which old ones are forgotten; `REFUSED_MAX` that were
//! refused.

use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;
use heapless::Deque;
use tidegate_model::message::Message;
use tidegate_model::time::Mono;

/// Topics that were taken lately, by hash.
const TAKEN_SLOTS: usize = 1024;
/// Topics that were refused; beyond it the oldest one is forgotten.
const REFUSED_MAX: usize = 64;
/// Dead letters on one topic before others like them are not sent any more.
const VERDICTS_MAX: u32 = 32;
/// What a refusal counts that names the message and is final.
const EXPLICIT_VERDICTS: u32 = 8;
/// Dead letters on one topic from which on less evidence is enough.
const VERDICTS_FEW: u32 = 2;
/// After so long one message is sent again, in milliseconds; doubles up to [`BAR_MILLIS_MAX`].
const BAR_MILLIS_MIN: u64 = 600_000;
/// The longest such time, in milliseconds.
const BAR_MILLIS_MAX: u64 = 3_600_000;

#[derive(Clone, Debug)]
struct Refused {
    topic: Box<str>,
    retain: bool,
    /// The smallest message that was refused.
    bytes: usize,
    verdicts: u32,
    /// The central broker had taken messages on this topic before.
    was_taken: bool,
    barred_until: Mono,
    bar_millis: u64,
}

/// What is known of one upstream.
#[derive(Clone, Debug, Default)]
pub struct PoisonTopics {
    hasher: DefaultHashBuilder,
    /// Empty until something was taken.
    taken: Vec<u64>,
    refused: Box<Deque<Refused, REFUSED_MAX>>,
}

impl PoisonTopics {
    /// The upstream has taken this message.
    pub fn took(&mut self, message: &Message, retain: bool) {
        if self.taken.is_empty() {
            self.taken = vec![0; TAKEN_SLOTS];
        }
        let hash = self.hasher.hash_one((message.topic(), retain));
        self.taken[hash as usize % TAKEN_SLOTS] = hash;
        if !self.refused.is_empty() {
            self.acquit(message, retain);
        }
    }

    /// This message has become a dead letter. `true`: it is the first on its topic, or the topic is one that
    /// the central broker takes.
    pub fn refused(&mut self, message: &Message, retain: bool, now: Mono) -> bool {
        self.count(message, retain, 1, now)
    }

    /// The central broker has refused this message for good, and has closed the connection for it.
    pub fn refused_explicitly(&mut self, message: &Message, retain: bool, now: Mono) {
        self.count(message, retain, EXPLICIT_VERDICTS, now);
    }

    fn count(&mut self, message: &Message, retain: bool, verdicts: u32, now: Mono) -> bool {
        if self.taken.is_empty() {
            return true;
        }
        let (bytes, was_taken) = (message.payload().len(), self.is_familiar(message, retain));
        let Some(known) = self.refused.iter_mut().find(|refused| refused.is_of(message, retain)) else {
            if self.refused.is_full() {
                self.refused.pop_front();
            }
            let (topic, barred_until, bar_millis) = (message.topic().into(), Mono::default(), BAR_MILLIS_MIN);
            let refused = Refused { topic, retain, bytes, verdicts, was_taken, barred_until, bar_millis };
            self.refused.push_back(refused).expect("there is room now");
            return true;
        };
        known.bytes = known.bytes.min(bytes);
        known.verdicts = known.verdicts.saturating_add(verdicts);
        if known.verdicts >= VERDICTS_MAX << u8::from(known.was_taken) && known.barred_until <= now {
            known.barred_until = now.plus_millis(known.bar_millis);
            known.bar_millis = (known.bar_millis * 2).min(BAR_MILLIS_MAX);
        }
        known.was_taken
    }

    /// The central broker has taken a message on this topic.
    #[must_use]
    pub fn is_familiar(&self, message: &Message, retain: bool) -> bool {
        let hash = self.hasher.hash_one((message.topic(), retain));
        self.taken.get(hash as usize % TAKEN_SLOTS) == Some(&hash)
    }

    /// Several messages like this one have become dead letters in a row.
    #[must_use]
    pub fn is_disliked(&self, message: &Message, retain: bool) -> bool {
        let is_often = |refused: &Refused| {
            refused.verdicts >= if refused.was_taken { VERDICTS_MAX } else { VERDICTS_FEW }
        };
        self.refused.iter().any(|refused| is_often(refused) && refused.covers(message, retain))
    }

    /// The message is not to be sent: the upstream ends the connection at each one like it.
    #[must_use]
    pub fn is_barred(&self, message: &Message, retain: bool, now: Mono) -> bool {
        self.refused.iter().any(|refused| now < refused.barred_until && refused.covers(message, retain))
    }

    /// Topics on which messages are not sent now.
    pub fn barred(&self, now: Mono) -> impl Iterator<Item = &str> {
        self.refused.iter().filter(move |refused| now < refused.barred_until).map(|refused| &*refused.topic)
    }

    /// What was counted against the topic of this message proves nothing.
    pub fn acquit(&mut self, message: &Message, retain: bool) {
        self.refused.retain(|refused| !refused.is_of(message, retain));
    }

    /// Somebody may have mended the cause: everything is sent again.
    pub fn forgive(&mut self) {
        self.refused.clear();
    }
}

impl Refused {
    fn is_of(&self, message: &Message, retain: bool) -> bool {
        self.retain == retain && *self.topic == *message.topic()
    }

    fn covers(&self, message: &Message, retain: bool) -> bool {
        self.is_of(message, retain) && message.payload().len() >= self.bytes
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::message::MessageHead;

    use super::*;

    fn message(topic: &str, bytes: usize) -> Message {
        Message::new(topic, &vec![0; bytes], MessageHead::default())
    }

    fn refuse(poison_topics: &mut PoisonTopics, message: &Message, times: u32) {
        (0..times).for_each(|_| {
            poison_topics.refused(message, false, Mono(0));
        });
    }

    #[test]
    fn after_many_messages_on_a_strange_topic_others_like_them_are_not_sent_for_a_while() {
        let mut poison_topics = PoisonTopics::default();
        let (good, bad) = (message("good", 9), message("bad", 9));
        poison_topics.took(&good, false);
        refuse(&mut poison_topics, &bad, VERDICTS_MAX - 1);
        assert!(poison_topics.is_disliked(&bad, false) && !poison_topics.is_barred(&bad, false, Mono(0)));
        refuse(&mut poison_topics, &bad, 1);
        assert!(poison_topics.is_barred(&bad, false, Mono(0)) && poison_topics.barred(Mono(0)).eq(["bad"]));
        assert!(!poison_topics.is_barred(&message("bad", 8), false, Mono(0)), "a smaller one may pass");
        assert!(!poison_topics.is_barred(&bad, true, Mono(0)), "so may a retained one");
        let later = Mono(0).plus_millis(BAR_MILLIS_MIN);
        assert!(!poison_topics.is_barred(&bad, false, later));
        assert!(!poison_topics.refused(&bad, false, later));
        assert!(
            poison_topics.is_barred(&bad, false, later.plus_millis(BAR_MILLIS_MIN)),
            "and for longer each time"
        );
        poison_topics.forgive();
        assert!(!poison_topics.is_barred(&bad, false, later));
    }

    #[test]
    fn a_topic_that_the_upstream_has_taken_needs_twice_the_verdicts_to_be_barred_and_none_is_before_it_takes_anything()
     {
        let mut poison_topics = PoisonTopics::default();
        let message = message("a", 9);
        refuse(&mut poison_topics, &message, 50);
        assert!(!poison_topics.is_barred(&message, false, Mono(0)));
        poison_topics.took(&message, false);
        refuse(&mut poison_topics, &message, 50);
        assert!(!poison_topics.is_barred(&message, false, Mono(0)));
        refuse(&mut poison_topics, &message, 2 * VERDICTS_MAX - 50);
        assert!(poison_topics.is_barred(&message, false, Mono(0)), "its ACL has changed");
    }
}
