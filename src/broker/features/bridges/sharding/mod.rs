//! Central brokers that share the topics of one bridge.
//!
//! Each has a session of its own, `$bridge/dc/a`, with the subscriptions of all rules, and a message joins
//! the queue of the one broker that its topic belongs to by the list *in force*
//! ([`placement`](tidegate_model::bridge::placement)). How the list changes is told in `change`.
//!
//! A plain bridge is a list with one broker that has no name and the queue `$bridge/dc`. So a plain bridge
//! can get more brokers, and back, without losing anything or its order. Nothing of this costs a plain bridge
//! more than a check of an absent value.
//!
//! Invariants: a list is in force only when each of its brokers has its session; what is unsettled of a topic
//! lies in one queue, but for what is behind a barrier. Bound: 16 bridges with 16 brokers each, by the
//! settings.
//!
//! With a queue for each central broker, one that is down holds up only its own topics. A standby gets the
//! same queue over another connection.

mod change;
mod offline;
mod row;

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::sharding::ShardingConfig;
use tidegate_model::status::{BrokerShare, UpstreamsStatus};
use tidegate_model::{Calendar, Mono, Now, Priority, SessionKey, Wall};

use crate::core::Dispatcher;
use crate::state::placement::{Placement, queue_of};
use crate::state::session::queues::SessionQueues;
use crate::state::session::table::Sessions;
use offline::OfflineLinks;
use row::ShardingState;

pub use tidegate_model::bridge::sharding::{BrokerList, CHANGE_MESSAGES_MAX};

/// Time between two checks while a change is pending, in milliseconds.
const CHECK_MILLIS: u64 = 1_000;

/// A configured bridge whose topics are divided among several central brokers.
#[derive(Debug)]
struct ShardedBridge {
    /// The bridge's index in `ShardedBridges::running` and in the dispatcher's placements.
    index: usize,
    wanted: ShardingConfig,
    state: ShardingState,
    /// The sessions of all queues of the bridge, including those of brokers that are being removed.
    members: Vec<SessionKey>,
    flow: change::ChangeProgress,
    /// The links that reach no central broker.
    offline: OfflineLinks,
}

/// All bridges whose topics are shared, now or until lately.
#[derive(Debug, Default)]
pub(crate) struct ShardedBridges {
    running: Vec<ShardedBridge>,
    /// What the store says of bridges that do not run, by their names.
    stored: BTreeMap<Box<str>, ShardingState>,
    /// When to check whether a change may continue.
    check_at: Option<Mono>,
}

impl ShardedBridges {
    /// When [`tick`](Self::tick) has work.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.check_at
    }

    /// Checks pending changes: messages may have left in other ways than to their broker.
    pub(crate) fn tick(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        if self.check_at.take_if(|at| *at <= now.mono).is_some() {
            for at in 0..self.running.len() {
                self.check(dispatcher, at, now);
            }
        }
    }

    /// Continues a pending change after the link of the session `key` has settled a message.
    #[inline(always)]
    pub(crate) fn on_settled(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, now: Now) {
        if !self.running.is_empty() {
            self.on_progress(dispatcher, key, now);
        }
    }

    /// Restores the state of a sharded bridge. Ignores other kinds of rows.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        if let Some(bridge) = ShardingState::bridge_of(key)
            && let Some(state) = ShardingState::decode(value)
        {
            self.stored.insert(bridge.into(), state);
        }
    }

    /// All sessions that share the topics of the bridge whose own queue is called `name`.
    pub(crate) fn sharded_sessions(&self, name: &str) -> &[SessionKey] {
        let bridge = name.strip_prefix(BRIDGE_PREFIX).and_then(|name| self.named(name));
        bridge.map_or(&[], |bridge| &bridge.members)
    }

    pub(super) fn brokers_in_use(&self, bridge: &str, tables: SessionQueues<'_>) -> BTreeSet<Box<str>> {
        let state = self.named(bridge).map(|bridge| &bridge.state).or_else(|| self.stored.get(bridge));
        let in_force = state.into_iter().flat_map(|state| &state.list);
        let waiting = sessions_of_bridge(tables.sessions, bridge).filter(|(_, key)| tables.has_backlog(*key));
        in_force.map(|(name, _)| name.clone()).chain(waiting.map(|(name, _)| name.into())).collect()
    }

    pub(super) fn status(
        &self,
        tables: SessionQueues<'_>,
        calendar: &Calendar,
    ) -> impl Iterator<Item = UpstreamsStatus> {
        self.running.iter().map(move |ShardedBridge { state, wanted, members, flow, .. }| UpstreamsStatus {
            bridge: wanted.bridge.to_string(),
            brokers: BrokerShare::list(&state.list),
            since: calendar.date(state.since).0,
            next: if state.list == wanted.list { Vec::new() } else { BrokerShare::list(&wanted.list) },
            messages: messages_to_send(members.iter(), tables),
            pauses: !state.barriers.is_empty(),
            paused_ms: flow.paused_millis,
        })
    }

    /// Puts the configured lists into force, or has them wait for older messages.
    pub(super) fn configure(&mut self, dispatcher: &mut Dispatcher, wanted: Vec<ShardingConfig>, now: Now) {
        self.stored.extend(self.running.drain(..).map(|bridge| (bridge.wanted.bridge, bridge.state)));
        for wanted in wanted {
            let stored = self.stored.remove(&wanted.bridge);
            let state = first_state(&wanted, stored.clone(), dispatcher.session_queues(), now.wall);
            let Some(state) = state else {
                if stored.is_some() {
                    ShardingState::delete(&wanted.bridge, &mut dispatcher.journal);
                }
                continue;
            };
            if stored.as_ref() != Some(&state) {
                state.save(&wanted.bridge, &mut dispatcher.journal);
            }
            let index = self.running.len();
            let flow = change::ChangeProgress::default();
            let offline = OfflineLinks::default();
            self.running.push(ShardedBridge { index, wanted, state, members: Vec::new(), flow, offline });
        }
        let placements =
            self.running.iter().map(|bridge| bridge.placement(dispatcher.view().sessions)).collect();
        dispatcher.placements_mut().replace_all(placements);
        for at in 0..self.running.len() {
            self.running[at].enter_members(dispatcher);
            self.check(dispatcher, at, now);
        }
        // Delete the stored state of each bridge that has no queues any more.
        self.stored.retain(|bridge, _| {
            let has_queues = sessions_of_bridge(dispatcher.view().sessions, bridge).next().is_some();
            if !has_queues {
                ShardingState::delete(bridge, &mut dispatcher.journal);
            }
            has_queues
        });
    }

    #[inline(never)]
    fn on_progress(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, now: Now) {
        let Some(at) = dispatcher.view().sessions[key].share().and_then(|share| share.upstreams) else {
            return;
        };
        let bridge = &mut self.running[at];
        if bridge.has_pending_change() {
            bridge.flow.on_settled(now.mono);
            bridge.offline.on_progress(key, dispatcher.view().sessions);
            self.advance(dispatcher, at, now);
        }
    }

    fn check(&mut self, dispatcher: &mut Dispatcher, at: usize, now: Now) {
        let bridge = &mut self.running[at];
        bridge.offline = bridge.find_offline(dispatcher.session_queues(), dispatcher.view().retained, now);
        self.advance(dispatcher, at, now);
    }

    fn advance(&mut self, dispatcher: &mut Dispatcher, at: usize, now: Now) {
        let bridge = &mut self.running[at];
        if bridge.has_pending_change() {
            bridge.advance(dispatcher, now);
        }
        if bridge.has_pending_change() {
            self.check_at.get_or_insert(now.mono.plus_millis(CHECK_MILLIS));
        }
    }

    fn named(&self, name: &str) -> Option<&ShardedBridge> {
        self.running.iter().find(|bridge| *bridge.wanted.bridge == *name)
    }
}

impl ShardedBridge {
    fn placement(&self, sessions: &Sessions) -> Placement {
        Placement::new(&self.wanted, &self.state.list, sessions)
    }

    /// Tells the sessions of the bridge that they share its topics.
    fn enter_members(&mut self, dispatcher: &mut Dispatcher) {
        let sessions = dispatcher.view().sessions;
        let main_session_of = |key: SessionKey| {
            let (link, _) = Priority::split(sessions[key].client_id())?;
            sessions.of_client(link).filter(|main| sessions[*main].kind().is_bridge())
        };
        // Include the queue of a priority that no rule uses any more: its link drains it, and it keeps its place
        // in the order.
        let own = sessions_of_bridge(sessions, &self.wanted.bridge);
        let main_sessions: BTreeMap<_, _> =
            own.filter_map(|(_, key)| Some((key, main_session_of(key)?))).collect();
        for (key, main_session) in &main_sessions {
            dispatcher.join_sharded_bridge(*key, self.index, *main_session);
        }
        self.members = main_sessions.into_keys().collect();
        self.apply_barriers(dispatcher);
    }
}

/// The state in which a bridge starts under a new configuration. `None`: it has one broker, and nothing is
/// left of others.
fn first_state(
    wanted: &ShardingConfig,
    stored: Option<ShardingState>,
    tables: SessionQueues<'_>,
    now: Wall,
) -> Option<ShardingState> {
    let sessions = || sessions_of_bridge(tables.sessions, &wanted.bridge);
    let mut state = stored.unwrap_or_else(|| {
        // Start from the single broker of a plain bridge if messages still wait for that.
        let waits = sessions().any(|(name, key)| name.is_empty() && tables.has_backlog(key));
        let list = if waits { vec![("".into(), 1)] } else { wanted.list.clone() };
        ShardingState { list, mark: wanted.mark, since: now, barriers: Vec::new() }
    });
    // Remove the brokers whose queue was deleted while the bridge was not configured. Others get their topics.
    state.list.retain(|(name, _)| tables.sessions.of_client(&queue_of(&wanted.bridge, name)).is_some());
    // Compare the lists as sets: another order of the same brokers is no change.
    let is_same =
        state.list.len() == wanted.list.len() && state.list.iter().all(|one| wanted.list.contains(one));
    if is_same || state.list.iter().all(|(_, weight)| *weight == 0) {
        state.list.clone_from(&wanted.list);
    }
    // Clamp each barrier to its queue's tail: a queue that was deleted and created again counts from 1.
    for (queue, barrier) in state.barriers.iter_mut().flatten() {
        let tail = tables.sessions.of_client(queue).map_or(1, |key| tables.own(key).tail());
        barrier.queue = barrier.queue.min(tail);
    }
    let is_plain =
        wanted.is_plain() && sessions().all(|(name, _)| name.is_empty()) && state.list == wanted.list;
    (!is_plain || !state.barriers.is_empty()).then_some(state)
}

/// The sessions of a bridge's links, each with the name of its broker.
fn sessions_of_bridge<'a>(
    sessions: &'a Sessions,
    bridge: &'a str,
) -> impl Iterator<Item = (&'a str, SessionKey)> {
    sessions.by_client().iter().filter_map(move |(client_id, key)| {
        let (link, _) = Priority::split(client_id)?;
        let rest = link.strip_prefix(BRIDGE_PREFIX)?.strip_prefix(bridge)?;
        let broker = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
        Some((broker, *key))
    })
}

fn messages_to_send<'a>(sessions: impl Iterator<Item = &'a SessionKey>, tables: SessionQueues<'_>) -> u64 {
    sessions.flat_map(|key| tables.of(*key)).map(|queue| queue.messages_to_send()).sum()
}
