//! Central brokers that share the topics of one bridge.
//!
//! Each has a session of its own, `$bridge/dc/a`, with the subscriptions of all rules, and a message joins
//! the queue of the one broker that its topic belongs to by the list *in force*
//! ([`placement`](tidegate_model::link::placement)). How the list changes is told in `change`.
//!
//! A plain bridge is a list with one broker that has no name and the queue `$bridge/dc`. So a plain bridge
//! can get more brokers, and back, without losing anything or its order. Nothing of this costs a plain bridge
//! more than a check of an absent value.
//!
//! Invariants: a list is in force only when each of its brokers has its session; what is unsettled of a topic
//! lies in one queue, but for what is behind a note. Bound: 16 bridges with 16 brokers each, by the settings.
//!
//! With a queue for each central broker, one that is down holds up only its own topics. A standby gets the
//! same queue over another connection.

mod change;
mod offline;
mod row;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use tidegate_model::api::SessionKind;
use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::priority::Priority;
use tidegate_model::link::sharding::ShardingConfig;
use tidegate_model::storage::Space;
use tidegate_model::time::{Mono, Now, Wall};

use crate::Broker;
use crate::dispatch::Dispatcher;
use crate::dispatch::placement::{Placement, queue_of};
use crate::session::share::Share;
use offline::{Offline, find_offline};
use row::ShardingState;

pub use tidegate_model::link::sharding::{BrokerList, CHANGE_MESSAGES_MAX};

/// One bridge as it runs.
#[derive(Debug)]
struct ShardedBridge {
    wanted: ShardingConfig,
    state: ShardingState,
    /// The sessions of all queues of the bridge, including those of brokers that are being removed.
    members: Vec<SessionKey>,
    flow: change::Flow,
    /// The links that reach no central broker.
    offline: Offline,
}

/// All bridges whose topics are shared, now or until lately.
#[derive(Debug, Default)]
pub(crate) struct Sharding {
    running: Vec<ShardedBridge>,
    /// What the store says of bridges that do not run, by their names.
    stored: BTreeMap<Box<str>, ShardingState>,
    /// When to check whether a change may continue.
    check_at: Option<Mono>,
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

impl Broker {
    /// The central brokers of a bridge that need a link now, whether or not the configuration still lists
    /// them: topics belong to them, or messages wait for them.
    #[must_use]
    pub fn brokers_in_use(&self, bridge: &str) -> BTreeSet<Box<str>> {
        self.links.sharding.brokers_in_use(&self.dispatcher, bridge)
    }

    /// Puts the lists of the configuration into force, or has them wait for what is older. To be called
    /// behind [`prepare_links`](Self::prepare_links), with links for all
    /// [`brokers_in_use`](Self::brokers_in_use).
    pub fn prepare_upstreams(&mut self, wanted: Vec<ShardingConfig>, now: Now) {
        self.links.sharding.prepare_upstreams(&mut self.dispatcher, wanted, now);
    }

    /// The bridges whose topics are shared by several central brokers.
    pub fn sharings(&self) -> impl Iterator<Item = ShardingStatus> {
        self.links.sharding.running.iter().map(|sharded| {
            let (state, wanted) = (&sharded.state, &sharded.wanted);
            ShardingStatus {
                bridge: wanted.bridge.clone(),
                in_force: state.list.clone(),
                since: state.since,
                wanted: (state.list != wanted.list).then(|| wanted.list.clone()),
                messages: waiting_for_all(&self.dispatcher, sharded),
                pauses: !state.notes.is_empty(),
                paused_millis: sharded.flow.paused_millis,
            }
        })
    }
}

impl Sharding {
    pub(crate) fn brokers_in_use(&self, dispatcher: &Dispatcher, bridge: &str) -> BTreeSet<Box<str>> {
        let running = self.sharding_of(bridge);
        let state = running.map(|sharded| &sharded.state).or_else(|| self.stored.get(bridge));
        let in_force = state.into_iter().flat_map(|state| &state.list);
        let waiting = sessions_of_bridge(dispatcher, bridge).filter(|(_, key)| dispatcher.has_backlog(*key));
        in_force.map(|(name, _)| name.clone()).chain(waiting.map(|(name, _)| name.into())).collect()
    }

    pub(crate) fn prepare_upstreams(
        &mut self,
        dispatcher: &mut Dispatcher,
        wanted: Vec<ShardingConfig>,
        now: Now,
    ) {
        for sharded in std::mem::take(&mut self.running) {
            self.stored.insert(sharded.wanted.bridge, sharded.state);
        }
        for wanted in wanted {
            if let Some(sharded) = self.take_up(dispatcher, wanted, now) {
                self.running.push(sharded);
            }
        }
        let placements = self.running.iter();
        let placements = placements
            .map(|bridge| Placement::new(&bridge.wanted, &bridge.state.list, &dispatcher.sessions))
            .collect();
        dispatcher.placements_mut().replace_all(placements);
        for at in 0..self.running.len() {
            self.enter_members(dispatcher, at);
            self.renew_holds(dispatcher, at);
            self.running[at].offline = find_offline(dispatcher, &self.running[at], now);
            self.advance(dispatcher, at, now);
        }
        self.forget_bridges(dispatcher);
    }

    /// How the bridge stands now. `None`: it has one broker, and had no others.
    fn take_up(
        &mut self,
        dispatcher: &mut Dispatcher,
        wanted: ShardingConfig,
        now: Now,
    ) -> Option<ShardedBridge> {
        let sessions: Vec<(Box<str>, SessionKey)> =
            sessions_of_bridge(dispatcher, &wanted.bridge).map(|(name, key)| (name.into(), key)).collect();
        let stored = self.stored.remove(&wanted.bridge);
        let before = stored.clone();
        let has_queue =
            |name: &str| dispatcher.sessions.by_client().contains_key(&*queue_of(&wanted.bridge, name));
        let mut state = stored.unwrap_or_else(|| {
            // Until now it had one broker, for which messages wait.
            let waits = sessions.iter().any(|(name, key)| name.is_empty() && dispatcher.has_backlog(*key));
            let list = if waits { vec![("".into(), 1)] } else { wanted.list.clone() };
            ShardingState { list, mark: wanted.mark, since: now.wall, notes: Vec::new() }
        });
        // Somebody has deleted a queue while the bridge was not configured: its topics go to the others.
        state.list.retain(|(name, _)| has_queue(name));
        if state.list.iter().all(|(_, weight)| *weight == 0) || are_same(&state.list, &wanted.list) {
            state.list.clone_from(&wanted.list);
        }
        let is_alone = sessions.iter().all(|(name, _)| name.is_empty());
        if wanted.is_plain() && is_alone && state.list == wanted.list && state.notes.is_empty() {
            if before.is_some() {
                dispatcher.journal.delete(Space::Broker, ShardingState::key(&wanted.bridge));
            }
            return None;
        }
        // A queue that has ended and was made again counts from the start.
        for (queue, note) in state.notes.iter_mut().flatten() {
            let tail = dispatcher
                .sessions
                .by_client()
                .get(&**queue)
                .map(|key| dispatcher.queues[dispatcher.sessions[*key].queue].tail());
            note.queue = note.queue.min(tail.unwrap_or(1));
        }
        if before.as_ref() != Some(&state) {
            dispatcher.journal.put(Space::Broker, ShardingState::key(&wanted.bridge), state.encode());
        }
        Some(ShardedBridge {
            wanted,
            state,

            members: Vec::new(),

            flow: change::Flow::default(),
            offline: Offline::default(),
        })
    }

    /// Tells the sessions of a bridge that they share its topics.
    fn enter_members(&mut self, dispatcher: &mut Dispatcher, at: usize) {
        let bridge = self.running[at].wanted.bridge.clone();
        let main_session_of = |key: SessionKey| {
            let (link, _) = Priority::split(&dispatcher.sessions[key].client_id)?;
            dispatcher
                .sessions
                .of_client(link)
                .filter(|main_session| dispatcher.sessions[*main_session].kind.is_bridge())
        };
        // The queue of a priority that no rule uses any more is drained by its link, and keeps its place in
        // the order.
        let sessions =
            sessions_of_bridge(dispatcher, &bridge).filter_map(|(_, key)| Some((key, main_session_of(key)?)));
        let main_sessions: BTreeMap<SessionKey, SessionKey> = sessions.collect();
        for (key, main_session) in &main_sessions {
            let session = &mut dispatcher.sessions[*key];
            session.kind = SessionKind::Bridge;
            session.share.get_or_insert_with(|| Box::new(Share::of(*main_session))).upstreams = Some(at);
        }
        let members = main_sessions.into_keys().collect();
        self.running[at].members = members;
    }

    fn save_state(&mut self, dispatcher: &mut Dispatcher, at: usize) {
        let sharded = &self.running[at];
        let key = ShardingState::key(&sharded.wanted.bridge);
        dispatcher.journal.put(Space::Broker, key, sharded.state.encode());
    }

    /// Restores such a row.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        if let Some(bridge) = ShardingState::bridge_of(Space::Broker, key)
            && let Some(state) = ShardingState::decode(value)
        {
            self.stored.insert(bridge.into(), state);
        }
    }

    /// Of a bridge that is gone, queues and all, nothing needs to be known.
    fn forget_bridges(&mut self, dispatcher: &mut Dispatcher) {
        let stored = std::mem::take(&mut self.stored);
        for (bridge, state) in stored {
            if sessions_of_bridge(dispatcher, &bridge).next().is_some() {
                self.stored.insert(bridge, state);
            } else {
                dispatcher.journal.delete(Space::Broker, ShardingState::key(&bridge));
            }
        }
    }

    fn sharding_of(&self, bridge: &str) -> Option<&ShardedBridge> {
        self.running.iter().find(|sharded| *sharded.wanted.bridge == *bridge)
    }

    /// All sessions that share the topics of the bridge whose own queue is called `name`.
    pub(crate) fn sharded_sessions(&self, name: &str) -> &[SessionKey] {
        let is_it =
            |sharded: &&ShardedBridge| name.strip_prefix(LINK_PREFIX) == Some(&*sharded.wanted.bridge);
        self.running.iter().find(is_it).map_or(&[], |sharded| &sharded.members)
    }
}

/// The sessions of a bridge's links, each with the name of its broker.
fn sessions_of_bridge<'a>(
    dispatcher: &'a Dispatcher,
    bridge: &'a str,
) -> impl Iterator<Item = (&'a str, SessionKey)> {
    dispatcher.sessions.by_client().iter().filter_map(move |(client_id, key)| {
        let (link, _) = Priority::split(client_id)?;
        let rest = link.strip_prefix(LINK_PREFIX)?.strip_prefix(bridge)?;
        let broker = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
        Some((broker, *key))
    })
}

fn waiting_for_all(dispatcher: &Dispatcher, sharded: &ShardedBridge) -> u64 {
    sharded.members.iter().map(|key| waiting_for(dispatcher, *key)).sum()
}

fn waiting_for(dispatcher: &Dispatcher, key: SessionKey) -> u64 {
    dispatcher.sessions[key]
        .queues(&dispatcher.groups)
        .map(|queue| dispatcher.queues[queue].messages_to_send())
        .sum()
}

fn memory_queue(dispatcher: &Dispatcher, key: SessionKey) -> Option<QueueKey> {
    dispatcher.sessions[key].memory.map(|group| dispatcher.groups[group].queue())
}
