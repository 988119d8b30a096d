//! What happened to the messages of one queue.

use tidegate_model::link::ledger::Inflow;
use tidegate_model::{DropCause, Outflow};

use super::ledger::Account;

/// What happened to a queue's messages; only ever grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounters {
    /// Joined the queue.
    pub enqueued: u64,
    /// Taken by a consumer.
    pub delivered: u64,
    /// Refused by a consumer, and not requeued.
    pub refused: u64,
    /// Not delivered in time.
    pub expired: u64,
    /// Not delivered because its consumer may not read it any more.
    pub denied: u64,
    /// Dropped after they had joined, to make room.
    pub dropped_oldest: u64,
    /// Dropped before they joined, for lack of room.
    pub dropped_new: u64,
    /// Went on to another queue.
    pub moved: u64,
    /// Removed by an operator.
    pub purged: u64,
}

impl QueueCounters {
    /// Messages that joined and have left.
    pub(super) fn gone(&self) -> u64 {
        let dropped = self.expired + self.dropped_oldest + self.denied + self.purged;
        self.delivered + self.refused + self.moved + dropped
    }
}

/// The same as a queue keeps it: what happens to every message beside it, the rest only once it has happened,
/// since most queues of a busy gateway are idle.
#[derive(Debug, Default)]
pub(super) struct Counts {
    enqueued: u64,
    delivered: u64,
    seldom: Option<Box<QueueCounters>>,
    /// `None`: the queue belongs to no bridge.
    pub(super) account: Option<Box<Account>>,
}

impl Counts {
    /// After a restart with `messages` waiting.
    pub(super) fn recovered(messages: u64) -> Self {
        Self { enqueued: messages, ..Self::default() }
    }

    /// All of it.
    pub(super) fn all(&self) -> QueueCounters {
        let seldom = self.seldom.as_deref().copied().unwrap_or_default();
        QueueCounters { enqueued: self.enqueued, delivered: self.delivered, ..seldom }
    }

    /// A message joined.
    #[inline]
    pub(super) fn entered(&mut self, inflow: Inflow) {
        self.enqueued += 1;
        if let Some(account) = &mut self.account {
            account.ledger.enter(inflow, 1);
        }
    }

    /// A message left.
    #[inline]
    pub(super) fn left(&mut self, outflow: Outflow) {
        if matches!(outflow, Outflow::Acknowledged) && self.account.is_none() {
            self.delivered += 1;
        } else {
            self.count(outflow);
        }
    }

    /// The message that was just dropped for lack of room had only just joined.
    pub(super) fn taken_back(&mut self) {
        self.enqueued -= 1;
        let seldom = self.seldom();
        seldom.dropped_oldest -= 1;
        seldom.dropped_new += 1;
    }

    /// What happens to few messages.
    pub(super) fn seldom(&mut self) -> &mut QueueCounters {
        self.seldom.get_or_insert_default()
    }

    #[inline(never)]
    fn count(&mut self, outflow: Outflow) {
        if let Some(account) = &mut self.account {
            account.ledger.leave(outflow, 1);
        }
        let counter = match outflow {
            Outflow::Acknowledged | Outflow::NoSubscribers | Outflow::SentQos0 => &mut self.delivered,
            Outflow::Expired => &mut self.seldom().expired,
            Outflow::Purged => &mut self.seldom().purged,
            Outflow::MovedOut => &mut self.seldom().moved,
            Outflow::Dropped(DropCause::Denied) => &mut self.seldom().denied,
            Outflow::DeadLetter
            | Outflow::Dropped(DropCause::Refused | DropCause::Qos0Refused | DropCause::NoRule) => {
                &mut self.seldom().refused
            }
            Outflow::Dropped(_) => &mut self.seldom().dropped_oldest,
        };
        *counter += 1;
    }
}
