//! What happened to the messages of one queue.

use tidegate_model::bridge::ledger::Inflow;
use tidegate_model::status::QueueCounters;
use tidegate_model::{DropCause, Outflow};

use super::ledger::LedgerAccount;

/// A compact form of [`QueueCounters`]. The counters of rare outcomes are allocated on first use, since most
/// queues of a busy gateway are idle.
#[derive(Debug, Default)]
pub(super) struct CompactCounters {
    enqueued: u64,
    restored: u64,
    delivered: u64,
    rare: Option<Box<QueueCounters>>,
    /// The ledger, if the queue belongs to a bridge.
    pub(super) account: Option<Box<LedgerAccount>>,
}

impl CompactCounters {
    /// The counts of a queue that was restored with `messages` waiting.
    pub(super) fn recovered(messages: u64) -> Self {
        Self { enqueued: messages, restored: messages, ..Self::default() }
    }

    pub(super) fn all(&self) -> QueueCounters {
        let rare = self.rare.as_deref().copied().unwrap_or_default();
        QueueCounters { enqueued: self.enqueued, restored: self.restored, delivered: self.delivered, ..rare }
    }

    /// Counts a message that joins the queue.
    #[inline]
    pub(super) fn entered(&mut self, inflow: Inflow) {
        self.enqueued += 1;
        if let Some(account) = &mut self.account {
            account.ledger.enter(inflow, 1);
        }
    }

    /// Counts a message that leaves the queue.
    #[inline]
    pub(super) fn left(&mut self, outflow: Outflow) {
        if matches!(outflow, Outflow::Acknowledged) && self.account.is_none() {
            self.delivered += 1;
        } else {
            self.count(outflow);
        }
    }

    /// Counts so many messages that an operator has removed at once.
    pub(super) fn purged(&mut self, messages: u64) {
        if let Some(account) = &mut self.account {
            account.ledger.leave(Outflow::Purged, messages);
        }
        self.rare().purged += messages;
    }

    /// Recounts the message that was just dropped as one that never joined the queue.
    pub(super) fn recount_as_dropped_new(&mut self) {
        self.enqueued -= 1;
        let rare = self.rare();
        rare.dropped_oldest -= 1;
        rare.dropped_new += 1;
    }

    /// The counters of rare outcomes, allocated on first use.
    pub(super) fn rare(&mut self) -> &mut QueueCounters {
        self.rare.get_or_insert_default()
    }

    #[inline(never)]
    fn count(&mut self, outflow: Outflow) {
        if let Some(account) = &mut self.account {
            account.ledger.leave(outflow, 1);
        }
        let counter = match outflow {
            Outflow::Acknowledged | Outflow::NoSubscribers | Outflow::SentQos0 => &mut self.delivered,
            Outflow::Expired => &mut self.rare().expired,
            Outflow::Purged => &mut self.rare().purged,
            Outflow::MovedOut => &mut self.rare().moved,
            Outflow::Dropped(DropCause::Denied) => &mut self.rare().denied,
            Outflow::DeadLetter
            | Outflow::Dropped(DropCause::Rejected | DropCause::Qos0Rejected | DropCause::NoRule) => {
                &mut self.rare().rejected
            }
            Outflow::Superseded | Outflow::Dropped(_) => &mut self.rare().dropped_oldest,
        };
        *counter += 1;
    }
}
