//! Which queues a [full name](QueueName) stands for in an operator's job.
//!
//! | name | queues |
//! |---|---|
//! | `$queue/orders`, or `orders` as in a `dead-letter-origin` | the named queue |
//! | `$bridge/dc` | all queues of the bridge |
//! | `$bridge/dc/a` | all queues for its central broker `a` |
//! | either with `:high`, `:live`, `:normal` or `:low` | those of that priority |
//! | either with `:unmatched` | all, but only the messages that wait for a removed rule |
//! | `$client/pump` | those of a persistent session or a durable subscription |
//! | `$share/GROUP/FILTER` | that of the shared subscription |

use tidegate_model::bridge::queue_names::BridgeQueueSelector;
use tidegate_model::status::{QueueKind, QueueName};
use tidegate_model::{GroupKey, Priority, QueueKey, SessionKey, SharedSort};

use super::OperateError;
use crate::core::CoreView;
use crate::state::queue::PageLoadState;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;
use crate::state::session::queues::SessionQueues;

/// The queues that an operator works on, in the order in which a bridge sends them.
#[derive(Debug)]
pub(super) struct ResolvedQueues {
    pub(super) kind: QueueKind,
    /// The queues, each with a number that is stable across calls. A bridge's stored queue is followed by its
    /// memory queue.
    pub(super) queues: Vec<(u64, QueueKey)>,
    /// The bridge sessions that own the queues. Empty for the other kinds.
    pub(super) sessions: Vec<SessionKey>,
    pub(super) only_unmatched: bool,
}

impl ResolvedQueues {
    /// Resolves a queue name in an operator's command.
    pub(super) fn of(name: &str, tables: SessionQueues<'_>) -> Result<Self, OperateError> {
        match QueueName::split(name) {
            (QueueKind::Session, client_id) => Self::of_session(client_id, tables),
            (QueueKind::Shared, _) => Self::of_shared(name, tables),
            (QueueKind::Bridge, _) => Self::of_bridge(name, tables),
            (QueueKind::Named | QueueKind::DeadLetters, _) => {
                let group = named_queue(name, tables.groups).ok_or(OperateError::NoSuchQueue)?;
                Ok(Self::local(QueueKind::Named, vec![(0, tables.groups[group].queue())]))
            }
        }
    }

    fn local(kind: QueueKind, queues: Vec<(u64, QueueKey)>) -> Self {
        Self { kind, queues, sessions: Vec::new(), only_unmatched: false }
    }

    fn of_session(client_id: &str, tables: SessionQueues<'_>) -> Result<Self, OperateError> {
        let is_bridge = tables.sessions.of_bridge(client_id).is_some();
        let key =
            tables.sessions.of_client(client_id).filter(|_| !is_bridge).ok_or(OperateError::NoSuchQueue)?;
        // Reject a non-persistent session: it keeps no copy of what is in flight, and can be read only in order.
        if !tables.own(key).is_persistent() {
            return Err(OperateError::NotPersistent);
        }
        Ok(Self::local(QueueKind::Session, (0..).zip(tables.session(key).queues(tables.groups)).collect()))
    }

    /// Without a persistent member the queue is in memory, and its messages get new numbers when it spills.
    /// So does the queue in the selection, by which a search notices that.
    fn of_shared(name: &str, tables: SessionQueues<'_>) -> Result<Self, OperateError> {
        let group = *tables.groups.by_name().get(name).ok_or(OperateError::NoSuchQueue)?;
        let key = tables.groups[group].queue();
        Ok(Self::local(QueueKind::Shared, vec![(tables.queues[key].spills().into(), key)]))
    }

    fn of_bridge(name: &str, tables: SessionQueues<'_>) -> Result<Self, OperateError> {
        let SessionQueues { sessions: all, groups, .. } = tables;
        let bridge = BridgeQueueSelector::parse(name).ok_or(OperateError::NoSuchQueue)?;
        let mut found: Vec<_> =
            all.by_client().iter().filter(|(client_id, _)| bridge.contains(client_id)).collect();
        if found.is_empty() {
            return Err(OperateError::NoSuchQueue);
        }
        found.shared_sort_by_key(|(client_id, _)| {
            (Priority::split(client_id).map(|(_, priority)| priority), *client_id)
        });
        let sessions: Vec<SessionKey> = found.into_iter().map(|(_, key)| *key).collect();
        let numbered = |(at, key): (u64, &SessionKey)| (2 * at..).zip(all[*key].queues(groups));
        let queues = (0..).zip(&sessions).flat_map(numbered).collect();
        Ok(Self { kind: QueueKind::Bridge, queues, sessions, only_unmatched: bridge.only_unmatched })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = QueueKey> {
        self.queues.iter().map(|(_, key)| *key)
    }

    /// The number of selected messages that are unsettled.
    pub(super) fn messages(&self, queues: &Queues) -> u64 {
        let queues = self.keys().map(|key| &queues[key]);
        queues
            .map(|queue| if self.only_unmatched { queue.messages_unmatched() } else { queue.messages() })
            .sum()
    }

    /// The number of selected messages that wait or are delayed. No unmatched message is ever in flight.
    pub(super) fn waiting(&self, view: CoreView<'_>) -> u64 {
        let in_flight = self.keys().map(|key| u64::from(view.in_flight_from(key)));
        self.messages(view.queues) - if self.only_unmatched { 0 } else { in_flight.sum() }
    }

    /// Whether the queues belong to a bridge that is in the configuration.
    pub(super) fn is_configured_bridge(&self, tables: SessionQueues<'_>) -> bool {
        self.sessions.iter().any(|key| tables.session(*key).kind().is_bridge())
    }
}

/// The named queue that `name` stands for.
pub(super) fn named_queue(name: &str, groups: &Groups) -> Option<GroupKey> {
    groups
        .by_name()
        .get(&*queue_topic(name))
        .copied()
        .filter(|_| QueueName::split(name).0 == QueueKind::Named)
}

/// The topic of the named queue that `name` stands for.
pub(super) fn queue_topic(name: &str) -> String {
    QueueKind::Named.broker_name(QueueName::split(name).1)
}

/// Fails if `name` stands for the queue of a session or a shared subscription, whether that exists or not.
pub(super) fn reject_subscriber_queue(name: &str) -> Result<(), OperateError> {
    if QueueName::split(name).0.is_of_subscribers() { Err(OperateError::OfSubscribers) } else { Ok(()) }
}

/// Fails if the queue's next messages are in an unavailable backlog file.
pub(super) fn check_readable(key: QueueKey, queues: &Queues) -> Result<(), OperateError> {
    let is_unavailable = queues[key].load() == PageLoadState::Unavailable && queues[key].cache_len() == 0;
    if is_unavailable { Err(OperateError::Unavailable) } else { Ok(()) }
}
