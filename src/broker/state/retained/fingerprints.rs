//! The messages of bridges that were delivered without being retained.
//!
//! A central broker sends its retained values again at each connection, and a live command can look like such a
//! copy. Only the local value tells the two apart. So where that found no room, its *fingerprint* stands in for
//! it: a hash of its topic, one of its content, and its expiry. A fingerprint is a row of the store, so that a
//! restart repeats no command either.
//!
//! Bound: [`FINGERPRINTS_MAX`]. Beyond it, a new fingerprint replaces another, whose message can then come again.

use std::collections::BTreeMap;

use tidegate_model::bridge::placement::fnv;
use tidegate_model::storage::RowSpace;
use tidegate_model::{Message, MessageHead, Wall};

use super::sync::expire_alike;
use crate::state::journal::Journal;

/// The key prefix of the rows. The hash of the topic follows, and the value is the hash of the content, then the
/// expiry or [`NEVER`]. A row of 0.15.0 ends after the hash.
const ROW: &[u8] = b"unretained/";
/// The stored expiry of a message that has none.
const NEVER: Wall = Wall(u64::MAX);
/// The most fingerprints. They take about one MiB.
const FINGERPRINTS_MAX: usize = 16_384;

/// The fingerprint of the last message on each topic that has one.
#[derive(Debug, Default)]
pub(super) struct UnretainedFingerprints {
    by_topic: BTreeMap<u64, Fingerprint>,
}

#[derive(Clone, Copy, Debug)]
struct Fingerprint {
    content: u64,
    /// `None`: unknown, so any expiry matches.
    expires: Option<Wall>,
}

impl UnretainedFingerprints {
    /// Whether the message equals the last one on its topic, which had not expired when this one came.
    pub(super) fn contains(&self, message: &Message) -> bool {
        self.by_topic.get(&fnv(message.topic_bytes())).is_some_and(|known| {
            let fits = |at: Wall| {
                at > message.published() && expire_alike((at != NEVER).then_some(at), message.expires())
            };
            known.expires.is_none_or(fits) && known.content == content_hash(message)
        })
    }

    /// Makes the message the last one on its topic. Unless `is_stored`, that lasts only until a restart.
    pub(super) fn insert(&mut self, message: &Message, is_stored: bool, journal: &mut Journal) {
        let topic = fnv(message.topic_bytes());
        if !self.by_topic.contains_key(&topic) && self.by_topic.len() >= FINGERPRINTS_MAX {
            // Evict the next hash, a random choice, so that a replay of a few more topics repeats only a few
            // messages.
            let next = self.by_topic.range(topic..).chain(&self.by_topic).next();
            if let Some((&other, _)) = next {
                self.remove_hash(other, journal);
            }
        }

        let content = content_hash(message);
        let expires = message.expires().unwrap_or(NEVER);
        self.by_topic.insert(topic, Fingerprint { content, expires: Some(expires) });
        if is_stored {
            let value = [content.to_be_bytes(), expires.0.to_be_bytes()].concat();
            journal.put(RowSpace::Broker, row_key(topic), value.into());
        }
    }

    /// Forgets the topic's fingerprint, because a newer message has come.
    #[inline]
    pub(super) fn remove(&mut self, topic: &str, journal: &mut Journal) {
        if !self.by_topic.is_empty() {
            self.remove_hash(fnv(topic.as_bytes()), journal);
        }
    }

    /// Restores a row of [`RowSpace::Broker`], if it is a fingerprint.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
        if let Some(topic) = key.strip_prefix(ROW).and_then(number)
            && let Some((content, expires)) = value.split_first_chunk()
        {
            let content = u64::from_be_bytes(*content);
            self.by_topic.insert(topic, Fingerprint { content, expires: number(expires).map(Wall) });
        }
    }

    #[inline(never)]
    fn remove_hash(&mut self, topic: u64, journal: &mut Journal) {
        if self.by_topic.remove(&topic).is_some() {
            journal.delete(RowSpace::Broker, row_key(topic));
        }
    }
}

fn row_key(topic: u64) -> Box<[u8]> {
    [ROW, &topic.to_be_bytes()].concat().into()
}

/// A hash of what a copy has in common with its original: the payload, and the properties of its publisher.
fn content_hash(message: &Message) -> u64 {
    let properties = message.properties().map(|all| all.of_publisher()).unwrap_or_default();
    let head = MessageHead { properties: Some(Box::new(properties)), ..MessageHead::default() };
    let mut bytes = fnv(message.payload()).to_be_bytes().to_vec();
    Message::new("", b"", head).encode(&mut bytes);
    fnv(&bytes)
}

#[cfg(test)]
mod tests {
    use tidegate_model::Properties;

    use super::*;

    fn message(topic: &str, payload: &[u8]) -> Message {
        Message::new(topic, payload, MessageHead::default())
    }

    #[test]
    fn a_message_with_another_payload_or_other_properties_is_new() {
        let mut unretained = UnretainedFingerprints::default();
        unretained.insert(&message("t", b"open"), true, &mut Journal::new(0, u64::MAX));
        assert!(unretained.contains(&message("t", b"open")));

        let properties = Properties { content_type: Some("text".into()), ..Properties::default() };
        let head = MessageHead { properties: Some(Box::new(properties)), ..MessageHead::default() };
        for other in [message("t", b"close"), message("u", b"open"), Message::new("t", b"open", head)] {
            assert!(!unretained.contains(&other));
        }
    }

    #[test]
    fn only_a_row_without_an_expiry_matches_any_expiry() {
        let command =
            Message::new("t", b"open", MessageHead { expires: Some(Wall(9)), ..MessageHead::default() });
        let content = content_hash(&command).to_be_bytes();
        for (expiry, matches) in [(&[][..], true), (&NEVER.0.to_be_bytes()[..], false)] {
            let mut fingerprints = UnretainedFingerprints::default();
            fingerprints.restore(&row_key(fnv(b"t")), &[&content[..], expiry].concat());
            assert_eq!(fingerprints.contains(&command), matches);
        }
    }

    #[test]
    fn beyond_the_bound_a_new_fingerprint_replaces_one_other() {
        let mut unretained = UnretainedFingerprints::default();
        let mut journal = Journal::new(0, u64::MAX);
        for number in 0..2 * FINGERPRINTS_MAX {
            let new = message(&number.to_string(), b"on");
            unretained.insert(&new, false, &mut journal);
            assert!(unretained.contains(&new));
        }
        assert_eq!(unretained.by_topic.len(), FINGERPRINTS_MAX);
    }
}
