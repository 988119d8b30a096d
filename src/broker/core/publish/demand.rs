//! Checks the [`TransactionDemand`] of a transaction against the room that its queues have now.

use tidegate_model::{DropCause, Overflow};

use super::rejection::{FullQueue, NoRoomCause, PublishRejection};
use crate::core::publish::plan::Planner;
use crate::state::demand::{QueueDemand, TransactionDemand};
use crate::state::origin::{MessageOrigin, SkippingQueues};
use crate::state::queue::QueueRef;
use crate::state::queue::overflow::{MessageAmount, OverflowOutcome};

impl Planner<'_> {
    /// Checks that each queue has room now for each message of `demand` alone. `pending` is what committed
    /// transactions have yet to add to a queue. The next one waits for them, unless the queue has room for all.
    pub(crate) fn check_demand(
        &self,
        demand: &TransactionDemand,
        pending: impl Fn(QueueRef) -> MessageAmount,
        origin: MessageOrigin<'_>,
    ) -> Result<(), PublishRejection> {
        let mut full = Vec::new();
        for (&reference, &QueueDemand { amount, hardest: claim }) in demand.by_queue() {
            let Some(queue) = self.queues.current(reference) else { continue };
            let key = reference.key;
            let pending = pending(reference);
            if pending.messages > 0 && !queue.would_fit(queue.amount() + pending + amount) {
                full.push(FullQueue { key, claim, obstacle: NoRoomCause::Limit });
                continue;
            }

            let by_limits = self.verdict_at_limit(key, claim, origin, &mut full);
            if let Some((OverflowOutcome::Reject, shortage)) =
                self.verdict_on_disk(key, claim, by_limits, origin)
            {
                full.push(FullQueue { key, claim, obstacle: NoRoomCause::Disk(shortage) });
            }
        }
        PublishRejection::unless_empty(full)
    }

    /// The `drop-tail` queues that have no room for all of `demand`, and so take nothing of it. An empty queue
    /// takes all, or it could never get a transaction above its limits. `settled` leaves a queue with the same commit.
    pub(crate) fn skipping(
        &self,
        demand: &TransactionDemand,
        settled: impl Fn(QueueRef) -> MessageAmount,
        origin: MessageOrigin<'_>,
    ) -> SkippingQueues {
        let mut skipping = SkippingQueues::new();
        for (&reference, &QueueDemand { amount, hardest }) in demand.by_queue() {
            let Some(queue) = self.queues.current(reference) else { continue };
            if queue.overflow() != Overflow::DropTail {
                continue;
            }

            let key = reference.key;
            let settled = settled(reference);
            let is_empty = queue.messages() <= settled.messages;
            let before_last = queue.amount() + amount - settled - MessageAmount::of_one(hardest.size);
            let fits = queue.would_fit(queue.amount() + amount - settled)
                || self.mosquitto_would_queue(key, before_last);
            if !is_empty && !fits {
                skipping.insert(reference, DropCause::QueueFull);
            } else if let Some((OverflowOutcome::DropNew, _)) =
                self.verdict_on_disk(key, hardest, OverflowOutcome::Accept, origin)
            {
                skipping.insert(
                    reference,
                    if hardest.is_kept { DropCause::Qos0DiskFull } else { DropCause::DiskFull },
                );
            }
        }
        skipping
    }
}
