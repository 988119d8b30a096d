//! Which topics clients have published to lately, for operators.
//!
//! The first [`ALL_PER_S_MAX`] messages of a client in a second are counted. Beyond them they are sampled:
//! one for each doubling of their number, and a different one each second. So a slow client is counted
//! exactly, a fast one costs little more, and one that sends fifty topics in the same order each second is
//! seen with all of them after a while. The counts outlive the session.
//!
//! Bounds: `SETS` times `WAYS` topics of all clients together, of which the least recently seen is replaced,
//! and `TOPIC_BYTES_MAX` of each.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;
use tidegate_model::rejections::text::plain;
use tidegate_model::topic::matches;
use tidegate_model::{Now, Qos, SharedSort, Wall};

use super::TrafficObserver;
use crate::state::session::Session;

/// Up to this many messages of a client in a second are all counted. Further ones are sampled.
const ALL_PER_S_MAX: u32 = 4;
/// Topics that are listed for one client.
const LISTED_MAX: usize = 10;
/// The table of topics has this many sets of [`WAYS`] slots. A topic's hash selects its set.
const SETS: usize = 256;
const WAYS: usize = 4;
/// The most bytes of a topic that the list of a client's recent topics keeps.
const TOPIC_BYTES_MAX: usize = 256;

/// A topic that a client has published to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentTopic {
    /// The topic, without control characters.
    pub topic: Box<str>,
    /// A lower bound of the client's messages to the topic: beyond four messages a second, only a sample is
    /// counted.
    pub count: u32,
    /// When the last counted message came.
    pub last: Wall,
    /// The QoS of the last counted message.
    pub qos: u8,
}

#[derive(Clone, Debug, Default)]
struct TopicSlot {
    client: u64,
    /// The hash of the client ID and the topic together.
    hash: u64,
    is_of_bridge: bool,
    sent: RecentTopic,
}

/// The topics that clients have published to lately, in a table of fixed size.
#[derive(Debug, Default)]
pub(super) struct RecentTopics {
    hasher: DefaultHashBuilder,
    /// The hash table of recent topics: [`SETS`] buckets of [`WAYS`] slots each. Empty until the first
    /// message.
    places: Vec<TopicSlot>,
}

impl RecentTopics {
    /// Records that the session's client has published to `topic`. A new topic replaces the least recently
    /// seen one in its hash bucket. Call it only for [sampled](is_counted) messages.
    #[cold]
    #[inline(never)]
    pub(super) fn count(&mut self, session: &mut Session, topic: &str, qos: Qos, now: Wall) {
        session.count_qos(qos);
        if self.places.is_empty() {
            self.places = vec![TopicSlot::default(); SETS * WAYS];
        }
        let client = self.hasher.hash_one(&**session.client_id());
        let hash = self.hasher.hash_one((client, topic));
        let first = hash as usize % SETS * WAYS;
        let set = &mut self.places[first..first + WAYS];
        let known = set.iter().position(|place| place.hash == hash && place.sent.count > 0);
        let oldest = || (0..WAYS).min_by_key(|way| set[*way].sent.last);
        let Some(way) = known.or_else(oldest) else { return };
        let place = &mut set[way];
        if known.is_none() {
            let sent = RecentTopic { topic: plain(topic, TOPIC_BYTES_MAX), ..RecentTopic::default() };
            *place = TopicSlot { client, hash, is_of_bridge: !session.kind().is_client(), sent };
        }
        place.sent.count = place.sent.count.saturating_add(1);
        place.sent.last = now;
        place.sent.qos = qos as u8;
    }
}

impl TrafficObserver {
    /// The last topics that a client has published to, the latest first.
    pub fn topics_of(&self, client_id: &str) -> Vec<RecentTopic> {
        let client = self.topics.hasher.hash_one(client_id);
        let own = self.topics.places.iter().filter(|place| place.client == client && place.sent.count > 0);
        let mut found: Vec<RecentTopic> = own.map(|place| place.sent.clone()).collect();
        found.shared_sort_by(|a, b| b.last.cmp(&a.last).then_with(|| a.topic.cmp(&b.topic)));
        found.truncate(LISTED_MAX);
        found
    }

    /// The topic that clients have published to most, of those that none of `filters` matches. The counts are
    /// samples, so of two that are almost equally busy either may be named.
    pub fn busiest_topic_outside(&self, filters: &[&str]) -> Option<Box<str>> {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for place in self.topics.places.iter().filter(|place| place.sent.count > 0 && !place.is_of_bridge) {
            *counts.entry(&place.sent.topic).or_default() += u64::from(place.sent.count);
        }
        counts
            .retain(|name, _| !name.starts_with('$') && !filters.iter().any(|filter| matches(filter, name)));
        counts.into_iter().min_by_key(|(_, count)| std::cmp::Reverse(*count)).map(|(name, _)| name.into())
    }
}

/// The low bits of a client's sampling state, which count its messages in the current second. The high bits
/// identify that second.
const NUMBER_BITS: u32 = 20;
/// The multiplier that hashes the current second, so that other messages are sampled each second: 2^32
/// divided by the golden ratio.
const SPREAD: u32 = 0x9e37_79b9;

/// Whether a client's next message is sampled for the list of its recent topics. `state` is the client's sampling
/// state: the current second, and how many messages have come in it.
#[inline]
pub(super) fn is_counted(state: &mut u32, now: Now) -> bool {
    let second = (now.mono.0 / 1_000_000) as u32;
    let begun = second << NUMBER_BITS;
    let number = state.wrapping_sub(begun);
    // Restart the count at 1 if a new second has begun.
    if number >= 1 << NUMBER_BITS {
        *state = begun + 1;
        return true;
    }
    // Stop counting at the maximum, so that the count does not overflow into the bits of the second.
    if number == (1 << NUMBER_BITS) - 1 {
        return false;
    }
    *state += 1;
    if number < ALL_PER_S_MAX {
        return true;
    }
    // Hash the second to sample other messages each time, so that a poller which sends its topics in the same
    // order is seen with all of them after a while.
    let wanted = second.wrapping_mul(SPREAD) >> (32 - NUMBER_BITS);
    // Mask the bits below the highest one, so that one message is sampled between each two powers of two.
    let below = (1 << number.ilog2()) - 1;
    (number ^ wanted) & below == 0
}

#[cfg(test)]
mod tests {
    use tidegate_model::Mono;

    use super::*;

    fn add(observer: &mut TrafficObserver, client_id: &str, topic: &str, qos: Qos, now: Wall) {
        observer.topics.count(&mut Session::for_test(client_id), topic, qos, now);
    }

    fn at(millis: u64) -> Now {
        Now { mono: Mono(millis * 1000), wall: Wall(millis) }
    }

    #[test]
    fn who_sends_slowly_is_counted_exactly_and_of_a_flood_a_few_are() {
        let mut state = 0;
        let mut counted =
            |millis: u64, sent: usize| (0..sent).filter(|_| is_counted(&mut state, at(millis))).count();
        assert_eq!([0, 1000, 2500, 5_000_000_000].map(|millis| counted(millis, 4)), [4; 4]);
        assert_eq!([100, 1_100_000].map(|sent| counted(7_000_000_000 + sent as u64 * 1000, sent)), [9, 22]);
    }

    #[test]
    fn each_topic_of_a_client_that_sends_them_in_the_same_order_is_seen_after_a_while() {
        let mut state = 0;
        let mut seen = std::collections::BTreeSet::new();
        for second in 0..200 {
            seen.extend((0..50).filter(|_| is_counted(&mut state, at(second * 1000 + 30))));
        }
        assert_eq!(seen.len(), 50);
    }

    #[test]
    fn the_last_topics_of_a_client_are_listed_with_their_counts_and_those_of_others_are_not() {
        let mut observer = TrafficObserver::default();
        for number in 0..12 {
            add(&mut observer, "pump", &format!("plant/{number}"), Qos::AtMostOnce, Wall(number));
            add(&mut observer, "lamp", "hall", Qos::AtLeastOnce, Wall(number));
        }
        add(&mut observer, "pump", "plant/3", Qos::AtMostOnce, Wall(20));
        let found = observer.topics_of("pump");
        assert_eq!((found.len(), &*found[0].topic, found[0].count), (LISTED_MAX, "plant/3", 2));
        assert_eq!(
            observer.topics_of("lamp"),
            [RecentTopic { topic: "hall".into(), count: 12, last: Wall(11), qos: 1 }]
        );
        assert_eq!(observer.topics_of("nobody"), []);
    }

    #[test]
    fn the_busiest_topic_is_one_of_a_client_that_no_filter_matches() {
        let mut observer = TrafficObserver::default();
        for topic in ["$own", "$own", "$own", "sent", "sent", "kept"] {
            add(&mut observer, "pump", topic, Qos::AtMostOnce, Wall(1));
        }
        assert_eq!(observer.busiest_topic_outside(&[]).as_deref(), Some("sent"));
        assert_eq!(observer.busiest_topic_outside(&["sent"]).as_deref(), Some("kept"));
        assert_eq!(observer.busiest_topic_outside(&["#"]), None);
    }

    #[test]
    fn ever_new_topics_take_no_more_memory_and_the_latest_stay() {
        let mut observer = TrafficObserver::default();
        for number in 0..5000 {
            add(
                &mut observer,
                "scanner",
                &format!("{number}/{}\u{1b}", "x".repeat(600)),
                Qos::AtMostOnce,
                Wall(number),
            );
        }
        let topics = &observer.topics;
        let bytes: usize = topics.places.iter().map(|place| place.sent.topic.len()).sum();
        assert!(bytes <= SETS * WAYS * TOPIC_BYTES_MAX && topics.places.len() == SETS * WAYS, "{bytes}");
        assert!(observer.topics_of("scanner")[0].topic.starts_with("4999/"));
    }
}
