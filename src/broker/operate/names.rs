//! Which queues a name stands for in an operator's command.
//!
//! | name | queues |
//! |---|---|
//! | `orders` | the named queue |
//! | `$bridge/dc`, or `dc` if no named queue is called so | all queues of the bridge |
//! | `$bridge/dc/a` | all queues for its central broker `a` |
//! | either with `:high`, `:live`, `:normal` or `:low` | those of that priority |
//! | either with `:unmatched` | all, but only the messages that wait for a removed rule |

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::link::priority::Priority;
use tidegate_model::link::queue_names::BridgeQueues;
use tidegate_model::topic::QUEUE_PREFIX;

use super::OperateError;
use crate::Broker;

/// The queues that an operator works on, in the order in which a bridge sends them.
#[derive(Debug)]
pub(crate) struct Selection {
    /// Each with a number that stays the same from call to call. A bridge's stored queue is followed by the
    /// one in memory.
    pub(super) queues: Vec<(u64, QueueKey)>,
    /// The sessions that they belong to. None for a named queue.
    pub(crate) sessions: Vec<SessionKey>,
    pub(crate) only_unmatched: bool,
}

impl Selection {
    pub(super) fn keys(&self) -> impl Iterator<Item = QueueKey> {
        self.queues.iter().map(|(_, key)| *key)
    }
}

impl Broker {
    /// What `name` stands for.
    pub(super) fn select_queues(&self, name: &str) -> Result<Selection, OperateError> {
        if let Some(group) = self.dispatcher.groups.by_name().get(&*format!("{QUEUE_PREFIX}{name}")) {
            let queues = vec![(0, self.dispatcher.groups[*group].queue())];
            return Ok(Selection { queues, sessions: Vec::new(), only_unmatched: false });
        }
        let bridge = BridgeQueues::parse(name).ok_or(OperateError::NoSuchQueue)?;
        let mut found: Vec<_> = self
            .dispatcher
            .sessions
            .by_client()
            .iter()
            .filter(|(client_id, _)| bridge.contains(client_id))
            .collect();
        if found.is_empty() {
            return Err(OperateError::NoSuchQueue);
        }
        found.sort_unstable_by_key(|(client_id, _)| {
            (Priority::split(client_id).map(|(_, priority)| priority), *client_id)
        });
        let sessions: Vec<SessionKey> = found.into_iter().map(|(_, key)| *key).collect();
        let numbered = |(at, key): (u64, &SessionKey)| {
            (2 * at..).zip(self.dispatcher.sessions[*key].queues(&self.dispatcher.groups))
        };
        let queues = (0..).zip(&sessions).flat_map(numbered).collect();
        Ok(Selection { queues, sessions, only_unmatched: bridge.only_unmatched })
    }

    /// Unsettled messages of what `name` stands for.
    ///
    /// # Errors
    /// There is no such queue.
    pub fn messages_in(&self, name: &str) -> Result<u64, OperateError> {
        let selection = self.select_queues(name)?;
        let queues = selection.keys().map(|key| &self.dispatcher.queues[key]);
        Ok(queues
            .map(|queue| if selection.only_unmatched { queue.messages_unmatched() } else { queue.messages() })
            .sum())
    }

    /// Loads the first messages of a named queue that has none in memory, so that a purge or a move can begin
    /// at once.
    pub fn read_ahead(&mut self, name: &str) {
        if let Ok((_, key)) = self.operated_named_queue(name) {
            self.waiting_in(key);
        }
    }

    /// The own queue of the bridge that messages go to if `name` is given as their target. `None`: it is a
    /// named queue, which may be new. A bare name is a bridge's if that is configured and is not where the
    /// messages come from.
    pub(super) fn target_link(&self, name: &str, from: Option<QueueKey>) -> Option<String> {
        let is_other_bridge = |selection: Selection| {
            selection.sessions.iter().any(|key| self.dispatcher.sessions[*key].kind.is_bridge())
                && selection.keys().all(|key| Some(key) != from)
        };
        let is_link = name.starts_with(LINK_PREFIX) || self.select_queues(name).is_ok_and(is_other_bridge);
        let link = BridgeQueues::parse(name).filter(|bridge| !bridge.only_unmatched);
        is_link
            .then(|| link.map_or_else(|| name.to_owned(), |bridge| format!("{LINK_PREFIX}{}", bridge.link)))
    }
}
