//! Central brokers that share the topics of one bridge.
//!
//! Each has a session of its own, `$bridge/dc/a`, with the subscriptions of all rules, and a message joins
//! the queue of the one broker that its topic belongs to by the list *in force*
//! ([`placement`](tidegate_model::link::placement)). How the list changes is told in `change`.
//!
//! A plain bridge is a list with one broker that has no name and the queue `$bridge/dc`. So a plain bridge
//! can get more brokers, and back, without losing anything or its order. Nothing of this costs a plain bridge
//! more than a look at an absent value.
//!
//! Invariants: a list is in force only when each of its brokers has its session; what is unsettled of a topic
//! lies in one queue, but for what is behind a note. Bound: 16 bridges with 16 brokers each, by the settings.

mod change;
mod offline;
mod row;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::placement::Brokers;
use tidegate_model::link::priority::Priority;
use tidegate_model::link::sharding::ShardingConfig;
use tidegate_model::storage::Space;
use tidegate_model::time::{Mono, Now, Wall};

use crate::Broker;
use crate::session::share::Share;
use offline::Offline;
use row::ShardingState;
pub use tidegate_model::link::sharding::{BrokerList, CHANGE_MESSAGES_MAX};

/// One bridge as it runs.
#[derive(Debug)]
struct ShardedBridge {
    wanted: ShardingConfig,
    standing: ShardingState,
    /// The list in force, ready to rank.
    brokers: Brokers,
    /// The own sessions of the brokers in force, in the order of the list.
    owners: Vec<SessionKey>,
    /// The sessions of all queues of the bridge, those of brokers that are on their way out too.
    members: Vec<SessionKey>,
    /// The last topic that was asked for, and whose it is: all sessions of the bridge ask in turn.
    last: RefCell<(String, Option<SessionKey>)>,
    flow: change::Flow,
    /// Whose links reach no central broker.
    away: Offline,
}

impl ShardedBridge {
    /// The own session of the broker that gets messages on this topic.
    fn owner(&self, topic: &str) -> Option<SessionKey> {
        if let [only] = &self.owners[..] {
            return Some(*only);
        }
        let mut last = self.last.borrow_mut();
        if last.0 != topic || last.1.is_none() {
            let (key, masters) = self.wanted.keys.key(topic);
            last.1 = self.brokers.master(key, masters, self.wanted.gateway).map(|at| self.owners[at]);
            last.0.clear();
            last.0.push_str(topic);
        }
        last.1
    }
}

/// All bridges whose topics are shared, now or until lately.
#[derive(Debug, Default)]
pub(crate) struct Sharding {
    running: Vec<ShardedBridge>,
    /// What the store says of bridges that do not run, by their names.
    stored: BTreeMap<Box<str>, ShardingState>,
    /// When to look whether a change may go on.
    look_at: Option<Mono>,
}

/// How the brokers of a bridge share its topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardingStatus {
    /// The name of the bridge.
    pub bridge: Box<str>,
    /// Topics are shared by this list.
    pub in_force: BrokerList,
    /// Since when.
    pub since: Wall,
    /// The list of the configuration, if it is another one.
    pub wanted: Option<BrokerList>,
    /// Messages that wait in all queues of the bridge.
    pub messages: u64,
    /// New messages wait until what is older has left.
    pub pauses: bool,
    /// For so long they have waited for that since the start, in milliseconds.
    pub paused_millis: u64,
}

/// Another order of the same brokers is no other list.
fn are_same(one: &[(Box<str>, u8)], other: &[(Box<str>, u8)]) -> bool {
    one.len() == other.len() && one.iter().all(|broker| other.contains(broker))
}

/// The name of a broker's own session. One without a name has that of the bridge.
fn queue_of(bridge: &str, broker: &str) -> String {
    if broker.is_empty() {
        format!("{LINK_PREFIX}{bridge}")
    } else {
        format!("{LINK_PREFIX}{bridge}/{broker}")
    }
}

/// The name of the bridge's own queue in that of one of its links: `$bridge/dc` of `$bridge/dc/a`.
pub(crate) fn bridge_of(link: &str) -> &str {
    let name = link.strip_prefix(LINK_PREFIX).unwrap_or(link);
    let end = name.find('/').unwrap_or(name.len());
    &link[..link.len() - name.len() + end]
}

impl Broker {
    /// The sessions of a bridge's links, each with the name of its broker.
    fn sessions_of_bridge<'a>(&'a self, bridge: &'a str) -> impl Iterator<Item = (&'a str, SessionKey)> {
        self.clients.iter().filter_map(move |(client_id, key)| {
            let (link, _) = Priority::split(client_id)?;
            let rest = link.strip_prefix(LINK_PREFIX)?.strip_prefix(bridge)?;
            let broker = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
            Some((broker, *key))
        })
    }

    /// The central brokers of a bridge that need a link now, whether or not the configuration still lists
    /// them: topics belong to them, or messages wait for them.
    #[must_use]
    pub fn brokers_in_use(&self, bridge: &str) -> BTreeSet<Box<str>> {
        let running = self.sharding_of(bridge);
        let standing = running.map(|sharing| &sharing.standing).or_else(|| self.upstreams.stored.get(bridge));
        let in_force = standing.into_iter().flat_map(|standing| &standing.list);
        let waiting = self.sessions_of_bridge(bridge).filter(|(_, key)| self.has_backlog(*key));
        in_force.map(|(name, _)| name.clone()).chain(waiting.map(|(name, _)| name.into())).collect()
    }

    /// Puts the lists of the configuration into force, or has them wait for what is older. To be called
    /// behind [`prepare_links`](Self::prepare_links), with links for all
    /// [`brokers_in_use`](Self::brokers_in_use).
    pub fn prepare_upstreams(&mut self, wanted: Vec<ShardingConfig>, now: Now) {
        for sharing in std::mem::take(&mut self.upstreams.running) {
            self.upstreams.stored.insert(sharing.wanted.bridge, sharing.standing);
        }
        for wanted in wanted {
            if let Some(sharing) = self.take_up(wanted, now) {
                self.upstreams.running.push(sharing);
            }
        }
        for at in 0..self.upstreams.running.len() {
            self.enter_members(at);
            self.renew_holds(at);
            self.upstreams.running[at].away = self.find_away(&self.upstreams.running[at], now);
            self.look_at_upstreams(at, now);
        }
        self.forget_bridges();
    }

    /// How the bridge stands now. `None`: it has one broker, and had no others.
    fn take_up(&mut self, wanted: ShardingConfig, now: Now) -> Option<ShardedBridge> {
        let sessions: Vec<(Box<str>, SessionKey)> =
            self.sessions_of_bridge(&wanted.bridge).map(|(name, key)| (name.into(), key)).collect();
        let stored = self.upstreams.stored.remove(&wanted.bridge);
        let before = stored.clone();
        let has_queue = |name: &str| self.clients.contains_key(&*queue_of(&wanted.bridge, name));
        let mut standing = stored.unwrap_or_else(|| {
            // Until now it had one broker, for which messages wait.
            let waits = sessions.iter().any(|(name, key)| name.is_empty() && self.has_backlog(*key));
            let list = if waits { vec![("".into(), 1)] } else { wanted.list.clone() };
            ShardingState { list, mark: wanted.mark, since: now.wall, notes: Vec::new() }
        });
        // Somebody has deleted a queue while the bridge was not configured: its topics go to the others.
        standing.list.retain(|(name, _)| has_queue(name));
        if standing.list.iter().all(|(_, weight)| *weight == 0) || are_same(&standing.list, &wanted.list) {
            standing.list.clone_from(&wanted.list);
        }
        let is_alone = sessions.iter().all(|(name, _)| name.is_empty());
        if wanted.is_plain() && is_alone && standing.list == wanted.list && standing.notes.is_empty() {
            if before.is_some() {
                self.journal.delete(Space::Broker, ShardingState::key(&wanted.bridge));
            }
            return None;
        }
        // A queue that has ended and was made again counts from the start.
        for (queue, note) in standing.notes.iter_mut().flatten() {
            let tail = self.clients.get(&**queue).map(|key| self.queues[self.sessions[*key].queue].tail());
            note.queue = note.queue.min(tail.unwrap_or(1));
        }
        if before.as_ref() != Some(&standing) {
            self.journal.put(Space::Broker, ShardingState::key(&wanted.bridge), standing.encode());
        }
        Some(ShardedBridge {
            wanted,
            standing,
            brokers: Brokers::default(),
            owners: Vec::new(),
            members: Vec::new(),
            last: RefCell::default(),
            flow: change::Flow::default(),
            away: Offline::default(),
        })
    }

    /// Tells the sessions of a bridge that they share its topics.
    fn enter_members(&mut self, at: usize) {
        let bridge = self.upstreams.running[at].wanted.bridge.clone();
        let speaker_of = |key: SessionKey| {
            let (link, _) = Priority::split(&self.sessions[key].client_id)?;
            self.clients.get(link).copied().filter(|speaker| self.sessions[*speaker].internal)
        };
        // The queue of a priority that no rule uses any more is drained by its link, and keeps its place in
        // the order.
        let sessions = self.sessions_of_bridge(&bridge).filter_map(|(_, key)| Some((key, speaker_of(key)?)));
        let speakers: BTreeMap<SessionKey, SessionKey> = sessions.collect();
        for (key, speaker) in &speakers {
            let session = &mut self.sessions[*key];
            session.internal = true;
            session.share.get_or_insert_with(|| Box::new(Share::of(*speaker))).upstreams = Some(at);
        }
        let members = speakers.into_keys().collect();
        self.upstreams.running[at].members = members;
        self.enter_owners(at);
    }

    /// The list in force has changed.
    fn enter_owners(&mut self, at: usize) {
        let sharing = &mut self.upstreams.running[at];
        let list = &sharing.standing.list;
        let own = |name: &str| self.clients.get(&*queue_of(&sharing.wanted.bridge, name)).copied();
        sharing.owners = list.iter().filter_map(|(name, _)| own(name)).collect();
        assert_eq!(sharing.owners.len(), list.len(), "each broker in force has its session");
        sharing.brokers = Brokers::new(list.iter().map(|(name, weight)| (&**name, *weight)));
        sharing.last = RefCell::default();
    }

    fn put_standing(&mut self, at: usize) {
        let sharing = &self.upstreams.running[at];
        let key = ShardingState::key(&sharing.wanted.bridge);
        self.journal.put(Space::Broker, key, sharing.standing.encode());
    }

    /// Takes up such a row.
    pub(crate) fn restore_standing(&mut self, key: &[u8], value: &[u8]) {
        if let Some(bridge) = ShardingState::bridge_of(Space::Broker, key)
            && let Some(standing) = ShardingState::decode(value)
        {
            self.upstreams.stored.insert(bridge.into(), standing);
        }
    }

    /// Of a bridge that is gone, queues and all, nothing needs to be known.
    fn forget_bridges(&mut self) {
        let stored = std::mem::take(&mut self.upstreams.stored);
        for (bridge, standing) in stored {
            if self.sessions_of_bridge(&bridge).next().is_some() {
                self.upstreams.stored.insert(bridge, standing);
            } else {
                self.journal.delete(Space::Broker, ShardingState::key(&bridge));
            }
        }
    }

    /// Messages on this topic belong to the broker whose link has this share.
    #[inline]
    pub(crate) fn is_owner(&self, share: &Share, topic: &str) -> bool {
        share.upstreams.is_none_or(|at| self.upstreams.running[at].owner(topic) == Some(share.speaker))
    }

    fn sharding_of(&self, bridge: &str) -> Option<&ShardedBridge> {
        self.upstreams.running.iter().find(|sharing| *sharing.wanted.bridge == *bridge)
    }

    /// The list by which a bridge shares its topics. `None`: it has one broker.
    pub(crate) fn list_in_force(&self, bridge: &str) -> Option<&BrokerList> {
        self.sharding_of(bridge).map(|sharing| &sharing.standing.list)
    }

    /// The client identifier of the link that gets a topic. `None`: the bridge has one broker.
    pub(crate) fn owner_of_topic(&self, bridge: &str, topic: &str) -> Option<&str> {
        Some(&self.sessions.get(self.sharding_of(bridge)?.owner(topic)?)?.client_id)
    }

    /// An earlier `list`, of which `brokers` was made, gave the topic to the link that has it now. An empty
    /// one stands for a bridge with one broker.
    pub(crate) fn had_same_broker(
        &self,
        bridge: &str,
        list: &BrokerList,
        brokers: &Brokers,
        topic: &str,
    ) -> bool {
        let Some(sharing) = self.sharding_of(bridge) else {
            return list.iter().all(|(name, _)| name.is_empty());
        };
        let (key, masters) = sharing.wanted.keys.key(topic);
        let master =
            if list.is_empty() { None } else { brokers.master(key, masters, sharing.wanted.gateway) };
        self.owner_of_topic(bridge, topic) == Some(&queue_of(bridge, master.map_or("", |at| &list[at].0)))
    }

    /// The session publishes for a link of the same bridge.
    #[inline(never)]
    pub(crate) fn is_of_same_bridge(&self, publisher: SessionKey, share: &Share) -> bool {
        let of_publisher = self.sessions[publisher].share.as_ref().and_then(|share| share.upstreams);
        share.upstreams.is_some() && of_publisher == share.upstreams
    }

    /// All sessions that share the topics of the bridge whose own queue is called `name`.
    pub(crate) fn sharded_sessions(&self, name: &str) -> &[SessionKey] {
        let is_it =
            |sharing: &&ShardedBridge| name.strip_prefix(LINK_PREFIX) == Some(&*sharing.wanted.bridge);
        self.upstreams.running.iter().find(is_it).map_or(&[], |sharing| &sharing.members)
    }

    /// The bridges whose topics are shared by several central brokers.
    pub fn sharings(&self) -> impl Iterator<Item = ShardingStatus> {
        self.upstreams.running.iter().map(|sharing| {
            let (standing, wanted) = (&sharing.standing, &sharing.wanted);
            ShardingStatus {
                bridge: wanted.bridge.clone(),
                in_force: standing.list.clone(),
                since: standing.since,
                wanted: (standing.list != wanted.list).then(|| wanted.list.clone()),
                messages: self.waiting_for_all(sharing),
                pauses: !standing.notes.is_empty(),
                paused_millis: sharing.flow.paused_millis,
            }
        })
    }

    fn waiting_for_all(&self, sharing: &ShardedBridge) -> u64 {
        sharing.members.iter().map(|key| self.waiting_for(*key)).sum()
    }

    fn waiting_for(&self, key: SessionKey) -> u64 {
        self.queues_of_session(key).map(|queue| self.queues[queue].messages_to_send()).sum()
    }

    fn memory_queue(&self, key: SessionKey) -> Option<QueueKey> {
        self.sessions[key].memory.map(|group| self.groups[group].queue())
    }
}
