//! The part of a bridge's [`Ledger`] that one of its queues keeps.
//!
//! QoS 0 messages that bypass the queue count here too: as waiting from when the bridge gets them until it
//! reports what became of them.
//!
//! The two functions that change a queue's length take the message's origin or outcome as an argument, so no
//! path can skip the count.

use tidegate_model::bridge::ledger::{Inflow, Ledger};
use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::{DropCause, Message, Outflow, Qos};

use super::Queue;
use super::overflow::OverflowOutcome;

/// The ledger of a bridge's queue.
#[derive(Debug, Default)]
pub(super) struct LedgerAccount {
    pub(super) ledger: Ledger,
    /// Unqueued messages that the bridge has not reported on.
    unqueued: u64,
    last_value_only: Option<TopicFlagRules>,
}

impl Queue {
    /// Starts the queue's ledger. The messages already queued count as restored.
    pub(crate) fn open_ledger(&mut self) {
        let mut account = Box::<LedgerAccount>::default();
        account.ledger.enter(Inflow::Restored, self.messages);
        self.counters.account = Some(account);
    }

    /// The queue's ledger and its number of waiting messages, unqueued ones included. `None` unless it is a
    /// bridge's queue.
    pub fn ledger(&self) -> Option<(&Ledger, u64)> {
        self.counters.account.as_ref().map(|account| (&account.ledger, self.messages + account.unqueued))
    }

    /// Sets the topics on which a retained message that the bridge misses is no loss.
    pub(crate) fn set_last_value_only(&mut self, topics: Option<TopicFlagRules>) {
        if let Some(account) = &mut self.counters.account {
            account.last_value_only = topics;
        }
    }

    /// Counts an unqueued QoS 0 message that has not reached the bridge. Returns whether that is a loss.
    pub(crate) fn miss_unqueued(&mut self, cause: DropCause, message: &Message) -> bool {
        let last_value_only =
            self.counters.account.as_ref().and_then(|account| account.last_value_only.as_ref());
        let outflow = Outflow::Dropped(cause).of_unqueued(message, last_value_only);
        self.unqueued_left_with(outflow, 1, message);
        outflow != Outflow::Superseded
    }

    /// Counts all remaining messages as `outflow` before the queue is removed. Returns the final ledger.
    pub(crate) fn close_ledger(&mut self, outflow: Outflow) -> Option<Ledger> {
        self.drop_unreported();
        let mut ledger = self.counters.account.take()?.ledger;
        ledger.leave(outflow, self.messages);
        Some(ledger)
    }

    /// Counts a dead letter of this run that has returned to the bridge.
    pub(crate) fn count_moved_back(&mut self) {
        if let Some(account) = &mut self.counters.account {
            account.ledger.count_moved_back();
        }
    }

    /// Counts a QoS 0 message that goes to the bridge without joining the queue.
    pub(crate) fn unqueued_entered(&mut self, inflow: Inflow) {
        if let Some(account) = &mut self.counters.account {
            account.ledger.enter(inflow, 1);
            account.unqueued += 1;
        }
    }

    /// Counts up to `messages` unqueued QoS 0 messages as having left the bridge.
    pub(crate) fn unqueued_left(&mut self, outflow: Outflow, messages: u64) {
        if let Some(account) = &mut self.counters.account {
            let messages = messages.min(account.unqueued);
            account.unqueued -= messages;
            account.ledger.leave(outflow, messages);
        }
    }

    /// As [`unqueued_left`](Self::unqueued_left); `last` is the last of these messages.
    pub(crate) fn unqueued_left_with(&mut self, outflow: Outflow, messages: u64, last: &Message) {
        self.unqueued_left(outflow, messages);
        self.record_dropped_topic(outflow, last);
    }

    /// Counts the unqueued messages that the bridge has not reported on as dropped, when its connection ends.
    pub(crate) fn drop_unreported(&mut self) {
        self.unqueued_left(Outflow::Dropped(DropCause::Qos0Offline), u64::MAX);
    }

    /// Counts a matched message that is dropped before it joins, because the queue or the disk is full.
    #[inline(never)]
    pub(crate) fn drop_new(&mut self, message: &Message) {
        self.drop_new_for(self.drop_cause(message), message);
    }

    /// Why the queue does not take a new message: it is at its limit, or else the disk is full.
    pub(crate) fn drop_cause(&self, message: &Message) -> DropCause {
        match (self.verdict(message.size()), message.qos()) {
            (OverflowOutcome::Accept, Qos::AtMostOnce) => DropCause::Qos0DiskFull,
            (OverflowOutcome::Accept, _) => DropCause::DiskFull,
            _ => DropCause::QueueFull,
        }
    }

    /// As [`drop_new`](Self::drop_new), for a `cause` that the caller knows.
    #[inline(never)]
    pub(crate) fn drop_new_for(&mut self, cause: DropCause, message: &Message) {
        let oversize_bytes = self.is_too_small_for(message.size()).then_some(message.size());
        let counters = self.counters.rare();
        counters.dropped_new += 1;
        counters.last_oversize_bytes = oversize_bytes;

        self.unqueued_entered(Inflow::Matched);
        self.unqueued_left_with(Outflow::Dropped(cause), 1, message);
    }

    /// Injects a fault that a test must detect: runs `work` without updating the ledger.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn without_ledger<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let account = self.counters.account.take();
        let done = work(self);
        self.counters.account = account;
        done
    }

    /// Remembers the topic of a message that has left as `outflow`, if that is a drop.
    pub(crate) fn record_dropped_topic(&mut self, outflow: Outflow, message: &Message) {
        if let Some(account) = &mut self.counters.account
            && matches!(outflow, Outflow::Dropped(_))
        {
            account.ledger.record_dropped_topic(outflow, message.topic());
        }
    }
}
