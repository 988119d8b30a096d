//! Live traffic for operators: a sample of the messages that match a watcher's filter, and the rates of
//! topics. No publisher waits for either, and while nobody watches, a message costs one comparison.
//!
//! A driver calls [`TrafficObserver::watch`] and then [`TrafficObserver::take_seen`] a few times a second, or
//! [`TrafficObserver::top_topics`] every few seconds. Bounds: [`WATCHERS_MAX`], [`SEEN_PER_S_MAX`],
//! [`SEEN_BYTES_MAX`], `WAITING_BYTES_MAX`, `TOPICS_MAX`.

use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::topic::{Filter, TopicError, matches};
use tidegate_model::{BrokerConfig, Message, Mono, Now, Qos, SharedSort, Wall};

use super::TrafficObserver;
use crate::state::session::Session;

/// The most watchers of live traffic at a time.
pub(crate) const WATCHERS_MAX: usize = 8;
/// The most messages a second that are shown to an operator who watches live traffic. The others are only
/// counted.
pub(crate) const SEEN_PER_S_MAX: u32 = 20;
/// The most bytes of a payload that are shown to an operator who watches live traffic.
pub const SEEN_BYTES_MAX: usize = 1024;
/// The most bytes of messages that wait for one watcher. Further messages are only counted.
const WAITING_BYTES_MAX: usize = 64 << 10;
/// The most topic prefixes whose message rates are measured at a time.
const TOPICS_MAX: usize = 256;
/// The number of topic levels by which rates are grouped.
const LEVELS_MAX: usize = 3;
/// The shortest interval over which the message rates of topics are computed.
const COUNT_MILLIS_MIN: u64 = 2_000;
/// The message rates of topics are no longer measured when nobody has asked for them for this long.
const COUNT_MILLIS_MAX: u64 = 15_000;

/// A published message as a watcher of live traffic sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TappedMessage {
    /// When the broker accepted the message.
    pub at: Wall,
    /// The client ID of the publisher. `None` for a will.
    pub client: Option<Arc<str>>,
    /// The topic that the message was published to.
    pub topic: Box<str>,
    /// The QoS that the message was published with.
    pub qos: Qos,
    /// Whether the message was published with RETAIN.
    pub retain: bool,
    /// The size of the whole payload.
    pub bytes: usize,
    /// The start of the payload, at most [`SEEN_BYTES_MAX`] bytes.
    pub start: Box<[u8]>,
}

/// The rate of the topics with one prefix.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicRate {
    /// A topic, or a filter for all with this prefix.
    pub topic: Box<str>,
    /// Messages a second.
    pub per_s: f64,
    /// The stored size of the messages of one second, topics included.
    pub bytes_per_s: f64,
}

/// Why a request to watch live traffic is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// The topic filter is invalid.
    #[error("the filter {0}")]
    Filter(#[from] TopicError),
    /// The filter is that of a shared subscription.
    #[error("the filter is a shared subscription: leave out $share/ and the group name")]
    Shared,
    /// [`WATCHERS_MAX`] watchers are active already.
    #[error("{WATCHERS_MAX} watchers are active already: end one of them first")]
    Full,
}

#[derive(Debug, Default)]
struct Watcher {
    id: u64,
    filter: Box<str>,
    /// If set, the watcher sees only the messages of this client ID or user name.
    client: Option<Box<str>>,
    /// The second of the monotonic clock in which the watcher has got `shown` messages, for its rate limit.
    second: u64,
    shown: u32,
    waiting: Vec<TappedMessage>,
    waiting_bytes: usize,
    skipped: u64,
}

impl Watcher {
    fn wants(&self, message: &Message, publisher: Option<&Session>) -> bool {
        let is_from = |name: &str| {
            publisher
                .is_some_and(|it| **it.client_id() == *name || it.user().is_some_and(|user| **user == *name))
        };
        self.client.as_deref().is_none_or(is_from) && matches(&self.filter, message.topic())
    }

    /// Queues the start of a message for the watcher, or counts the message as skipped if the watcher's limit
    /// of rate or memory is reached.
    fn see(&mut self, message: &Message, client: Option<&Arc<str>>, now: Now) {
        let second = now.mono.as_millis() / 1000;
        if self.second != second {
            self.second = second;
            self.shown = 0;
        }
        let payload = message.payload();
        let start = &payload[..payload.len().min(SEEN_BYTES_MAX)];
        let bytes = start.len() + message.topic_bytes().len();
        if self.shown >= SEEN_PER_S_MAX || self.waiting_bytes + bytes > WAITING_BYTES_MAX {
            self.skipped += 1;
            return;
        }
        self.shown += 1;
        self.waiting_bytes += bytes;
        self.waiting.push(TappedMessage {
            at: now.wall,
            client: client.cloned(),
            topic: message.topic().into(),
            qos: message.qos(),
            retain: message.retain(),
            bytes: payload.len(),
            start: start.into(),
        });
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    messages: u32,
    bytes: u64,
}

impl Count {
    fn add(&mut self, message: &Message) {
        self.messages = self.messages.saturating_add(1);
        self.bytes += u64::from(message.size());
    }
}

/// Message counts of the busiest topic prefixes. In a full table, a new prefix takes the place and the count
/// of the rarest.
#[derive(Debug, Default)]
struct Counts {
    asked: Mono,
    since: Mono,
    /// The counts by topic prefix. A prefix that ends with `/` stands for all topics below it.
    topics: HashMap<Box<str>, Count>,
    /// The rates of the interval that ended at `since`.
    rates: Option<Vec<TopicRate>>,
}

impl Counts {
    /// Counts a message under its topic's prefix. In a full table, a new prefix replaces the rarest one and
    /// inherits its count.
    fn add(&mut self, message: &Message) {
        let prefix = prefix(message.topic());
        if let Some(count) = self.topics.get_mut(prefix) {
            return count.add(message);
        }
        let mut count = Count::default();
        if self.topics.len() >= TOPICS_MAX
            && let Some((rarest, _)) = self.topics.iter().min_by_key(|(_, count)| count.messages)
        {
            count = self.topics.remove(&rarest.clone()).unwrap_or_default();
        }
        self.topics.entry(prefix.into()).or_insert(count).add(message);
    }

    /// Turns the counts into rates, the busiest topic first, and starts a new interval, unless the current
    /// one is still too short.
    fn update_rates(&mut self, now: Mono) {
        self.asked = now;
        let millis = now.millis_since(self.since);
        if millis < COUNT_MILLIS_MIN {
            return;
        }
        let per_s = |count: f64| count * 1000.0 / millis as f64;
        let rate = |(topic, count): (Box<str>, Count)| TopicRate {
            topic: if topic.ends_with('/') { format!("{topic}#").into() } else { topic },
            per_s: per_s(count.messages.into()),
            bytes_per_s: per_s(count.bytes as f64),
        };
        let mut rates: Vec<TopicRate> = self.topics.drain().map(rate).collect();
        rates.shared_sort_by(|a, b| b.per_s.total_cmp(&a.per_s).then_with(|| a.topic.cmp(&b.topic)));
        self.since = now;
        self.rates = Some(rates);
    }
}

/// The first [`LEVELS_MAX`] levels; with a `/` at their end if there are more.
fn prefix(topic: &str) -> &str {
    topic.match_indices('/').nth(LEVELS_MAX - 1).map_or(topic, |(at, _)| &topic[..=at])
}

/// The operators' view of live traffic: who watches which messages, and the message rates of topics.
#[derive(Debug, Default)]
pub(super) struct TrafficTap {
    /// Whether anybody watches messages or topic rates.
    pub(super) is_open: bool,
    watchers: Vec<Watcher>,
    last_id: u64,
    counts: Option<Counts>,
}

impl TrafficTap {
    /// Shows an accepted message to the watchers, and counts it for the topic rates. A will has no
    /// `publisher`.
    #[cold]
    pub(super) fn see(&mut self, message: &Message, publisher: Option<&Session>, now: Now) {
        let watching = self.watchers.iter_mut().filter(|watcher| watcher.wants(message, publisher));
        for watcher in watching {
            watcher.see(message, publisher.map(|session| session.client_id()), now);
        }
        self.drop_unread_counts(now.mono);
        if let Some(counts) = &mut self.counts {
            counts.add(message);
        }
        self.update();
    }

    fn drop_unread_counts(&mut self, now: Mono) {
        self.counts.take_if(|counts| now.millis_since(counts.asked) > COUNT_MILLIS_MAX);
    }

    fn update(&mut self) {
        self.is_open = !self.watchers.is_empty() || self.counts.is_some();
    }
}

impl TrafficObserver {
    /// Adds a watcher for a filter from [`message_filter`], and returns its number. With `client` it sees
    /// only the messages of that client identifier or user name.
    ///
    /// # Errors
    /// [`WatchError::Full`].
    pub fn watch(&mut self, filter: Box<str>, client: Option<Box<str>>) -> Result<u64, WatchError> {
        let tap = &mut self.tap;
        if tap.watchers.len() >= WATCHERS_MAX {
            return Err(WatchError::Full);
        }
        tap.last_id += 1;
        tap.watchers.push(Watcher { id: tap.last_id, filter, client, ..Watcher::default() });
        tap.update();
        Ok(tap.last_id)
    }

    /// What a watcher has seen since the last call, and how many messages it was not shown.
    pub fn take_seen(&mut self, watcher: u64) -> (Vec<TappedMessage>, u64) {
        let Some(watcher) = self.tap.watchers.iter_mut().find(|known| known.id == watcher) else {
            return (Vec::new(), 0);
        };
        watcher.waiting_bytes = 0;
        (std::mem::take(&mut watcher.waiting), std::mem::take(&mut watcher.skipped))
    }

    /// Removes a watcher.
    pub fn end_watch(&mut self, watcher: u64) {
        self.tap.watchers.retain(|known| known.id != watcher);
        self.tap.update();
    }

    /// The most frequent topics, by their first levels; `None`: counting has just begun.
    pub fn top_topics(&mut self, now: Now) -> Option<&[TopicRate]> {
        self.tap.drop_unread_counts(now.mono);
        self.tap.is_open = true;
        let counts = self.tap.counts.get_or_insert_with(|| Counts { since: now.mono, ..Counts::default() });
        counts.update_rates(now.mono);
        counts.rates.as_deref()
    }
}

/// Checks a filter by which an operator selects messages.
///
/// # Errors
/// The filter is invalid, or a shared subscription.
pub fn message_filter(filter: &str, limits: &BrokerConfig) -> Result<Box<str>, WatchError> {
    let filter = Filter::parse(filter, limits)?;
    if filter.is_shared() { Err(WatchError::Shared) } else { Ok(filter.filter) }
}

#[cfg(test)]
mod tests {
    use tidegate_model::MessageHead;

    use super::*;

    fn at(millis: u64) -> Now {
        Now { mono: Mono(millis * 1000), wall: Wall(millis) }
    }

    fn pass(observer: &mut TrafficObserver, topic: &str, payload: &[u8], millis: u64) {
        let message = Message::new(topic, payload, MessageHead::default());
        observer.published(&message, topic, None, at(millis));
    }

    fn watch(observer: &mut TrafficObserver, filter: &str) -> Result<u64, WatchError> {
        observer.watch(message_filter(filter, &BrokerConfig::default())?, None)
    }

    #[test]
    fn a_watcher_sees_some_messages_of_its_filter_and_hears_how_many_it_did_not_see() {
        let mut observer = TrafficObserver::default();
        let watcher = watch(&mut observer, "a/+").unwrap();
        pass(&mut observer, "b", b"", 0);
        for number in 0..=SEEN_PER_S_MAX {
            pass(&mut observer, "a/b", &[number as u8; 5000], 0);
        }
        let (seen, skipped) = observer.take_seen(watcher);
        assert_eq!((seen.len(), skipped), (SEEN_PER_S_MAX as usize, 1));
        assert_eq!((seen[1].bytes, &*seen[1].start), (5000, &[1; SEEN_BYTES_MAX][..]));
        pass(&mut observer, "a/c", b"x", 1000);
        assert_eq!(&*observer.take_seen(watcher).0[0].topic, "a/c");
        observer.end_watch(watcher);
        assert!(!observer.tap.is_open);
    }

    #[test]
    fn who_does_not_take_what_it_sees_costs_a_bounded_amount_of_memory() {
        let mut observer = TrafficObserver::default();
        let watcher = watch(&mut observer, "#").unwrap();
        for second in 0..100 {
            pass(&mut observer, "a", &[0; SEEN_BYTES_MAX], second * 1000);
        }
        let (seen, skipped) = observer.take_seen(watcher);
        assert_eq!((seen.len(), skipped), (63, 37));
    }

    #[test]
    fn what_cannot_be_watched_is_refused_with_the_remedy() {
        let mut observer = TrafficObserver::default();
        let said =
            |observer: &mut TrafficObserver, filter: &str| watch(observer, filter).unwrap_err().to_string();
        assert!(said(&mut observer, "a/#/b").contains("wildcard"));
        assert!(said(&mut observer, "$share/g/a").contains("leave out $share/"));
        for _ in 0..WATCHERS_MAX {
            assert!(watch(&mut observer, "#").is_ok());
        }
        assert!(said(&mut observer, "#").contains("end one of them"));
    }

    #[test]
    fn topics_are_counted_by_their_first_levels_while_somebody_asks() {
        let mut observer = TrafficObserver::default();
        assert_eq!(observer.top_topics(at(0)), None);
        for number in 0..8 {
            pass(&mut observer, &format!("hall/1/pump/{number}"), b"", 100);
        }
        for _ in 0..4 {
            pass(&mut observer, "hall/1", b"", 100);
        }
        let rates = observer.top_topics(at(4000)).unwrap().to_vec();
        let shown: Vec<_> = rates.iter().map(|rate| (&*rate.topic, rate.per_s)).collect();
        assert_eq!(shown, [("hall/1/pump/#", 2.0), ("hall/1", 1.0)]);
        pass(&mut observer, "a", b"", 4001 + COUNT_MILLIS_MAX);
        assert!(!observer.tap.is_open, "nobody asks any more");
    }

    #[test]
    fn of_more_topics_than_are_counted_the_most_frequent_stay() {
        let mut observer = TrafficObserver::default();
        observer.top_topics(at(0));
        for number in 0..2000 {
            pass(&mut observer, &format!("rare/{number}"), b"", 1);
            pass(&mut observer, "often", b"", 1);
        }
        let rates = observer.top_topics(at(2000)).unwrap();
        assert_eq!((rates.len(), &*rates[0].topic, rates[0].per_s), (TOPICS_MAX, "often", 1000.0));
    }
}
