//! Who consumes a queue. Disk space and flow control decide by it, and change nothing of it.

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::status::QueueKind;
use tidegate_model::{Overflow, Priority, QueueKey, SessionExpiry, SessionKey};

use crate::core::classes::{TopicStorage, is_memory_group};
use crate::state::queue::group::table::Groups;
use crate::state::queue::{Queue, QueueOwner};
use crate::state::router::Sink;
use crate::state::session::Session;
use crate::state::session::table::Sessions;

/// A read-only view of the sessions and groups that own queues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueOwnerView<'a> {
    sessions: &'a Sessions,
    groups: &'a Groups,
}

impl<'a> QueueOwnerView<'a> {
    #[inline]
    pub(crate) fn new(sessions: &'a Sessions, groups: &'a Groups) -> Self {
        Self { sessions, groups }
    }

    /// The queue that a message for `sink` joins, and its owner. For a `memory` topic that is the session's
    /// queue in memory.
    #[inline]
    pub(crate) fn queue_of(self, sink: Sink, storage: TopicStorage) -> (Sink, QueueKey) {
        let group = match sink {
            Sink::Group(group) => group,
            Sink::Session(key) => {
                let session = &self.sessions[key];
                if storage.in_memory
                    && let Some(group) = session.memory_group()
                {
                    group
                } else {
                    return (sink, session.queue());
                }
            }
        };
        (Sink::Group(group), self.groups[group].queue())
    }

    /// Whose queue it is. Dead-letter queues are named queues here, and a queue for `memory` topics is that
    /// of a session.
    pub(crate) fn kind(self, queue: &Queue) -> QueueKind {
        match queue.owner() {
            QueueOwner::Session(_) if self.is_bridge(queue) => QueueKind::Bridge,
            QueueOwner::Session(_) => QueueKind::Session,
            QueueOwner::Group(key) if self.groups[key].is_named() => QueueKind::Named,
            QueueOwner::Group(key) if is_memory_group(&self.groups[key]) => QueueKind::Session,
            QueueOwner::Group(_) => QueueKind::Shared,
        }
    }

    /// The client ID of the queue's session, or the name of its group.
    pub(crate) fn name(self, queue: &Queue) -> &'a str {
        match queue.owner() {
            QueueOwner::Session(key) => self.sessions[key].client_id(),
            QueueOwner::Group(key) => self.groups[key].name(),
        }
    }

    /// Whether a consumer of the queue is connected.
    pub(crate) fn is_connected(self, queue: &Queue) -> bool {
        self.any_consumer(queue, |session| session.conn().is_some())
    }

    /// Whether a local client, not a bridge, consumes the queue now.
    pub(crate) fn has_client(self, queue: &Queue) -> bool {
        self.any_consumer(queue, |session| session.conn().is_some() && session.kind().is_client())
    }

    /// Whether a consumer of the queue has room in flight for a message of `size` bytes.
    pub(crate) fn takes(self, queue: &Queue, size: u32, in_flight_bytes_max: u32) -> bool {
        self.any_consumer(queue, |session| session.takes(size, in_flight_bytes_max))
    }

    /// Whether the queue is a session's queue for `memory` topics, which is never written.
    pub(crate) fn is_in_memory(self, queue: &Queue) -> bool {
        matches!(queue.owner(), QueueOwner::Group(group) if is_memory_group(&self.groups[group]))
    }

    /// Whether the queue belongs to a bridge.
    pub(crate) fn is_bridge(self, queue: &Queue) -> bool {
        self.client_id(queue).is_some_and(|name| name.starts_with(BRIDGE_PREFIX))
    }

    /// Whether the queue belongs to a bridge whose rules all have `best_effort`.
    pub(crate) fn is_best_effort(self, queue: &Queue) -> bool {
        self.best_effort(queue).is_some_and(TopicFlagRules::is_set_by_all)
    }

    /// Whether the queue belongs to a bridge whose rule for `topic` has `best_effort`.
    pub(crate) fn is_best_effort_on(self, queue: &Queue, topic: &str) -> bool {
        self.best_effort(queue).is_some_and(|rules| rules.is_set_for(topic))
    }

    fn best_effort(self, queue: &Queue) -> Option<&'a TopicFlagRules> {
        let QueueOwner::Session(key) = queue.owner() else { return None };
        // Ignore `best_effort` under `block` and `drop-head`: an operator has chosen these policies.
        if matches!(queue.overflow(), Overflow::Block | Overflow::DropHead) {
            return None;
        }
        self.sessions[key].best_effort.as_deref()
    }

    /// Whether the queue is a named one that a bridge forwards.
    pub(crate) fn is_forwarded(self, queue: &Queue) -> bool {
        queue.owner().group().is_some_and(|key| self.groups[key].bridges(self.sessions).next().is_some())
    }

    /// Whether the queue is a bridge's queue of high priority.
    pub(crate) fn is_high_priority(self, queue: &Queue) -> bool {
        self.client_id(queue).and_then(Priority::split).is_some_and(|(_, of)| of == Priority::High)
    }

    /// Whether the queue belongs to a client or a shared subscription: it is neither a bridge's nor a named
    /// one.
    pub(crate) fn is_subscriber(self, queue: &Queue) -> bool {
        self.kind(queue).is_of_subscribers()
    }

    /// The sessions that consume the queue, if it is deleted once they have disconnected. Otherwise empty.
    pub(crate) fn transient_consumers(self, queue: &Queue) -> Vec<SessionKey> {
        let ends = |session: SessionKey| self.sessions[session].expiry() == SessionExpiry::WithConnection;
        match queue.owner() {
            QueueOwner::Session(session) if ends(session) && !self.is_bridge(queue) => vec![session],
            QueueOwner::Group(group) if queue.is_scratch() => {
                self.groups[group].members().iter().map(|member| member.session).collect()
            }
            _ => Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn any_consumer(self, queue: &Queue, test: impl Fn(&Session) -> bool) -> bool {
        match queue.owner() {
            QueueOwner::Session(key) => test(&self.sessions[key]),
            QueueOwner::Group(key) => {
                self.groups[key].members().iter().any(|member| test(&self.sessions[member.session]))
            }
        }
    }

    fn client_id(self, queue: &Queue) -> Option<&'a str> {
        match queue.owner() {
            QueueOwner::Session(session) => Some(self.sessions[session].client_id()),
            QueueOwner::Group(_) => None,
        }
    }
}

/// Sessions with their queues, for the tests of parts.
#[cfg(test)]
pub(crate) mod fixture {
    use tidegate_model::bridge::ledger::Inflow;
    use tidegate_model::{BrokerConfig, ConnId, QueueLimits, Wall};

    use super::*;
    use crate::state::journal::CommitPoint;
    use crate::state::pools::Pools;
    use crate::state::queue::table::Queues;

    pub(crate) struct Tables {
        pub(crate) queues: Queues,
        pub(crate) sessions: Sessions,
        pub(crate) groups: Groups,
        pools: Pools,
    }

    impl Tables {
        pub(crate) fn new() -> Self {
            let pools = Pools::new(&BrokerConfig::default());
            let groups = Groups::new(&pools.subscriptions);
            Self { queues: Queues::default(), sessions: Sessions::default(), groups, pools }
        }

        pub(crate) fn owners(&self) -> QueueOwnerView<'_> {
            QueueOwnerView::new(&self.sessions, &self.groups)
        }

        /// A persistent session that is offline, with a message of `bytes` on the disk unless that is 0.
        pub(crate) fn add(&mut self, name: &str, overflow: Overflow, bytes: u32) -> (SessionKey, QueueKey) {
            let key = self.sessions.next_key();
            let id = Some(self.queues.new_id());
            let limits = QueueLimits { overflow, ..QueueLimits::default() };
            let mut queue = Queue::new(QueueOwner::Session(key), self.queues.new_serial(), id, limits);
            if bytes > 0 {
                queue.append(Inflow::Matched, bytes, Wall(0), CommitPoint::PAST);
            }
            let queue = self.queues.insert(queue);
            self.sessions.insert(Session::new(name.into(), queue, id, &self.pools));
            (key, queue)
        }

        pub(crate) fn connect(&mut self, key: SessionKey) {
            self.sessions.connect_for_test(key, ConnId(self.sessions.by_conn().len() as _));
        }
    }
}
