//! Routing: which sinks want a message on a topic.
//!
//! A *sink* is what a matching message is put into: a session, or the group of a shared subscription. The
//! [`Router`] holds every subscription in a trie and the routes of the topics published lately in a cache, so
//! that a publish to a known topic costs one look-up however many subscriptions there are. The rules of the
//! configuration for topics lie in the same trie, so the same look-up says which one decides. So do the
//! *exclusions* of a session: the filters of topics that it does not get, whatever it subscribes to.
//!
//! Invariants: a route holds each sink once, in ascending order; the cache holds no route that a change since
//! has made wrong and stays within both of its limits; nothing of a removed subscription stays in the trie.
//! Bounds: the number of subscriptions is the broker's to bound ([`Router::subscriptions`],
//! [`Router::memory`]); [`ROUTE_CACHE_TOPICS_MAX`] and [`ROUTE_CACHE_BYTES_MAX`] bound the cache.

mod cache;
mod filter_set;
mod node;
mod nodes;
#[cfg(test)]
mod tests;
mod trie;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_model::memory::{Charge, Pool, heap_bytes};
use tidegate_model::{GroupKey, Qos, SessionKey, SubscribeOptions, topic};

use cache::Cache;
pub(crate) use filter_set::FilterSet;
use trie::{InsertOutcome, Trie};

/// The most topics whose routes are cached.
pub(crate) const ROUTE_CACHE_TOPICS_MAX: usize = 16_384;
/// Memory for remembered routes, in bytes.
pub(crate) const ROUTE_CACHE_BYTES_MAX: usize = 4 << 20;
/// Subscriptions of one route for which working memory is kept between calls.
const SCRATCH_SUBSCRIPTIONS_MAX: usize = 1024;

/// The recipient of a matching message.
#[derive(Clone, Copy, Eq, PartialEq, Ord, PartialOrd, Hash, Debug)]
pub enum Sink {
    /// A session.
    Session(SessionKey),
    /// The group of a shared subscription.
    Group(GroupKey),
}

/// Who has a filter in the trie.
#[derive(Clone, Copy, Eq, PartialEq, Ord, PartialOrd, Debug)]
enum Subscriber {
    /// A subscription, whose sink gets the messages.
    Sink(Sink),
    /// A topic rule: it decides how the messages are treated. Lower numbers come first.
    Rule(u8),
    /// An exclusion: this session does not get the messages.
    Exclusion(SessionKey),
}

/// The topic rule that applies to a topic, if any.
#[derive(Clone, Copy, Eq, PartialEq, Debug)]
pub struct RuleIndex(u8);

impl RuleIndex {
    /// No rule matches the topic.
    const NONE: Self = Self(u8::MAX);

    /// The rule's index in the list that [`Router::set_rules`] was given.
    #[inline]
    pub fn index(self) -> Option<usize> {
        (self != Self::NONE).then_some(usize::from(self.0))
    }
}

/// The combined options of all subscriptions of one sink that match a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteOptions {
    /// The highest QoS of the matching subscriptions [MQTT-3.3.4-2].
    pub qos: Qos,
    /// Whether any matching subscription has Retain As Published.
    pub retain_as_published: bool,
    /// The identifiers of the matching subscriptions in ascending order, with duplicates (MQTT 5.0, 3.3.4).
    /// `None` if there are none.
    pub subscription_ids: Option<Arc<[u32]>>,
}

/// One sink that wants the messages of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The session or group that gets the messages.
    pub sink: Sink,
    /// The options for messages of other publishers.
    pub grant: RouteOptions,
    /// The options for messages that the sink has published itself, from its subscriptions without No Local.
    /// `None` if it gets none of those [MQTT-3.8.3-3]. Meaningless for a group, which publishes nothing.
    pub own: Option<RouteOptions>,
}

/// What a subscription asks of the router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FilterOptions {
    /// The Subscription Identifier, or 0 if there is none.
    subscription_id: u32,
    qos: Qos,
    no_local: bool,
    retain_as_published: bool,
}

impl FilterOptions {
    /// For a filter that is no subscription.
    const NONE: Self =
        Self { subscription_id: 0, qos: Qos::AtMostOnce, no_local: false, retain_as_published: false };
}

/// An index of all subscriptions and topic rules, by topic filter.
#[derive(Debug)]
pub struct Router {
    trie: Trie,
    cache: Cache,
    nowhere: Rc<[Route]>,
    scratch: Vec<(Subscriber, FilterOptions)>,
    rules: usize,
    exclusions: BTreeMap<SessionKey, Vec<String>>,
    /// The memory of the trie.
    charge: Charge,
}

impl Default for Router {
    fn default() -> Self {
        Self::new()
    }
}

impl Router {
    /// An empty router with the default limits of the route cache.
    pub fn new() -> Self {
        Self::with_cache(ROUTE_CACHE_TOPICS_MAX, ROUTE_CACHE_BYTES_MAX)
    }

    /// An empty router with these limits of the route cache. A limit of 0 disables the cache.
    pub fn with_cache(topics_max: usize, bytes_max: usize) -> Self {
        Self {
            trie: Trie::new(),
            cache: Cache::new(topics_max, bytes_max),
            nowhere: Rc::from([]),
            scratch: Vec::new(),
            rules: 0,
            exclusions: BTreeMap::new(),
            charge: Charge::default(),
        }
    }

    /// Charges the trie's memory to `pool`. The cache has its own limit.
    pub(crate) fn charge_to(&mut self, pool: &Pool) {
        self.charge = pool.charge();
        self.charge.set(self.trie.memory());
    }

    /// The most that a subscription with this filter adds to the trie, in bytes, even for a moment.
    pub(crate) fn growth(&self, filter: &str) -> usize {
        self.trie.growth(filter)
    }

    /// Adds the filters of the topic rules, the most specific one first. Call it once, before any
    /// subscription.
    pub fn set_rules<'a>(&mut self, filters: impl Iterator<Item = &'a str>) {
        for (number, filter) in (0..RuleIndex::NONE.0).zip(filters) {
            self.trie.insert(filter, Subscriber::Rule(number), FilterOptions::NONE);
            self.rules += 1;
        }
    }

    /// Adds a subscription, or replaces the options of the one that `sink` has with the same filter. `filter`
    /// was checked by [`topic::Filter::parse`] and comes without `$share/<group>/`. True: it is new; false:
    /// replaced.
    pub fn subscribe(
        &mut self,
        filter: &str,
        sink: Sink,
        options: SubscribeOptions,
        subscription_id: Option<u32>,
    ) -> bool {
        let filter_options = FilterOptions {
            subscription_id: subscription_id.unwrap_or(0),
            qos: options.qos,
            no_local: options.no_local,
            retain_as_published: options.retain_as_published,
        };
        let inserted = self.trie.insert(filter, Subscriber::Sink(sink), filter_options);
        if inserted != InsertOutcome::Same {
            self.changed(filter);
        }
        inserted == InsertOutcome::New
    }

    /// Removes the subscription that `sink` has with exactly this filter. True: there was one.
    pub fn unsubscribe(&mut self, filter: &str, sink: Sink) -> bool {
        let existed = self.trie.remove(filter, Subscriber::Sink(sink));
        if existed {
            self.changed(filter);
        }
        existed
    }

    /// Replaces the exclusions of `session`. Call it without filters before the session ends.
    pub(crate) fn set_exclusions(&mut self, session: SessionKey, filters: &[String]) {
        for filter in self.exclusions.remove(&session).unwrap_or_default() {
            self.trie.remove(&filter, Subscriber::Exclusion(session));
            self.changed(&filter);
        }
        for filter in filters {
            if self.trie.insert(filter, Subscriber::Exclusion(session), FilterOptions::NONE)
                == InsertOutcome::New
            {
                self.exclusions.entry(session).or_default().push(filter.clone());
                self.changed(filter);
            }
        }
    }

    /// Whether an exclusion of `session` matches. For messages that are not routed, such as retained values.
    pub(crate) fn excludes(&self, session: SessionKey, name: &str) -> bool {
        self.exclusions.get(&session).is_some_and(|all| all.iter().any(|filter| topic::matches(filter, name)))
    }

    /// The sinks that want messages on `topic`, in ascending order, each once.
    pub fn route(&mut self, topic: &str) -> Rc<[Route]> {
        self.route_and_rule(topic).0
    }

    /// As [`route`](Self::route), with the rule that decides about the topic.
    pub fn route_and_rule(&mut self, topic: &str) -> (Rc<[Route]>, RuleIndex) {
        if !self.cache.should_look_up() {
            return self.walk(topic);
        }
        let hash = self.cache.hash(topic);
        match self.cache.find(hash, topic) {
            Ok(found) => found,
            Err(miss) => {
                let found = self.walk(topic);
                self.cache.put(hash, topic, miss, &found);
                found
            }
        }
    }

    fn walk(&mut self, topic: &str) -> (Rc<[Route]>, RuleIndex) {
        let mut found = std::mem::take(&mut self.scratch);
        self.trie.collect(topic, &mut found);
        found.sort_unstable_by_key(|(subscriber, _)| *subscriber);
        // Apply the exclusions, which sort last, behind all sinks and rules: each removes its session's routes.
        while let Some(&(Subscriber::Exclusion(session), _)) = found.last() {
            found.pop();
            found.retain(|(subscriber, _)| *subscriber != Subscriber::Sink(Sink::Session(session)));
        }
        let sinks = found.partition_point(|(subscriber, _)| matches!(subscriber, Subscriber::Sink(_)));
        let rule_index = match found.get(sinks) {
            Some((Subscriber::Rule(number), _)) => RuleIndex(*number),
            _ => RuleIndex::NONE,
        };
        let routes = if sinks == 0 { self.nowhere.clone() } else { merge(&found[..sinks]) };
        found.clear();
        found.shrink_to(SCRATCH_SUBSCRIPTIONS_MAX);
        self.scratch = found;
        (routes, rule_index)
    }

    /// Subscriptions: pairs of a sink and a filter.
    pub fn subscriptions(&self) -> usize {
        let exclusions: usize = self.exclusions.values().map(Vec::len).sum();
        self.trie.subscriptions() - self.rules - exclusions
    }

    /// Estimated memory in bytes, the cache included.
    pub fn memory(&self) -> usize {
        self.trie.memory()
            + self.cache.memory()
            + self.scratch.capacity() * size_of::<(Subscriber, FilterOptions)>()
    }

    /// Topics and bytes in the cache, for gauges.
    pub fn cached(&self) -> (usize, usize) {
        (self.cache.len(), self.cache.memory())
    }

    fn changed(&mut self, filter: &str) {
        self.charge.set(self.trie.memory());
        if topic::has_wildcard(filter) {
            self.cache.forget_all();
        } else {
            self.cache.forget(filter);
        }
    }
}

impl Route {
    /// Heap memory of the identifiers.
    fn ids_bytes(&self) -> usize {
        let one = |ids: &Arc<[u32]>| heap_bytes(size_of_val(&**ids) + 16);
        let grant = self.grant.subscription_ids.as_ref();
        let own = self.own.as_ref().and_then(|own| own.subscription_ids.as_ref());
        let shared = grant.zip(own).is_some_and(|(a, b)| Arc::ptr_eq(a, b));
        grant.map_or(0, one) + if shared { 0 } else { own.map_or(0, one) }
    }
}

/// One route for each sink of `found`, which is ordered by sink and holds no rules.
fn merge(found: &[(Subscriber, FilterOptions)]) -> Rc<[Route]> {
    if let [(Subscriber::Sink(sink), filter_options)] = found {
        return Rc::from([route_of(*sink, std::slice::from_ref(filter_options))]);
    }
    let of_one_sink = |subscriptions: &[(Subscriber, FilterOptions)]| {
        let Subscriber::Sink(sink) = subscriptions[0].0 else { return None };
        let filter_options: SmallVec<[FilterOptions; 4]> =
            subscriptions.iter().map(|(_, filter_options)| *filter_options).collect();
        Some(route_of(sink, &filter_options))
    };
    let routes: SmallVec<[Route; 2]> =
        found.chunk_by(|(a, _), (b, _)| a == b).filter_map(of_one_sink).collect();
    Rc::from_iter(routes)
}

/// Combines the `filter_options` of a sink's matching subscriptions into one route.
fn route_of(sink: Sink, filter_options: &[FilterOptions]) -> Route {
    let grant = grant_of(filter_options.iter());
    let local = filter_options.iter().filter(|filter_options| !filter_options.no_local);
    let own = match local.clone().count() {
        0 => None,
        n if n == filter_options.len() => Some(grant.clone()),
        _ => Some(grant_of(local)),
    };
    Route { sink, grant, own }
}

fn grant_of<'a>(subscriptions: impl Iterator<Item = &'a FilterOptions>) -> RouteOptions {
    let mut grant = RouteOptions { qos: Qos::AtMostOnce, retain_as_published: false, subscription_ids: None };
    let mut ids: SmallVec<[u32; 8]> = SmallVec::new();
    for filter_options in subscriptions {
        grant.qos = grant.qos.max(filter_options.qos);
        grant.retain_as_published |= filter_options.retain_as_published;
        if filter_options.subscription_id != 0 {
            ids.push(filter_options.subscription_id);
        }
    }
    ids.sort_unstable();
    if !ids.is_empty() {
        grant.subscription_ids = Some(Arc::from(&ids[..]));
    }
    grant
}

/// Makes room for one more entry and grows by a quarter, where `Vec` would double: the large tables of the
/// router are most of its memory.
pub(crate) fn reserve_one<T>(entries: &mut Vec<T>) {
    if entries.len() == entries.capacity() {
        entries.reserve_exact(entries.len() / 4 + 8);
    }
}
