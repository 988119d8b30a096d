//! Volatile queues that get a copy in the store: because somebody who outlives the process takes part, or for
//! want of memory.
//!
//! The second kind is a *scratch* queue, of a consumer that lags and whose session ends with its connection.
//! So no acknowledged message is dropped while its consumer is connected, unless the disk is full. Nobody
//! needs the copy after this process, so it is appended to the scratch file without a sync. Each queue has
//! its own copy there. Further queues, and shared subscriptions, go through the write-ahead log, and recovery
//! deletes them.

use tidegate_model::delivery_report::Reason;
use tidegate_model::storage::EnqueueTargets;
use tidegate_model::{DeliveryId, QueueKey, Seq, SessionKey};

use crate::core::Dispatcher;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::table::Queues;
use crate::state::queue::{Queue, QueueOwner, QueueRef};
use crate::state::session::table::Sessions;
use crate::state::session::transaction::PendingAction;

/// The most queues at a time in the scratch file: the temporary file for clean sessions that outgrow memory.
/// Each queue has its own copy of a message there.
const SCRATCH_FILE_QUEUES_MAX: usize = 4;

/// A message in flight: its sequence number in the queue, the session that got it, and the ID of that
/// delivery.
type InFlight = (Seq, SessionKey, DeliveryId);

/// A message in flight that gets a new sequence number: its session, its delivery, the old number and the new
/// one.
type Renumbered = (SessionKey, DeliveryId, Seq, Seq);

impl Dispatcher {
    /// Writes a memory-only queue to the store, and gives its messages new sequence numbers. A session's own
    /// deliveries in flight are not written, since they end with its connection. With `scratch` the copy only
    /// saves memory, and does not survive a restart.
    pub(in crate::core) fn spill_queue(&mut self, key: QueueKey, scratch: bool) {
        // Stop tracking the commands of the queue, since they are known by their old sequence numbers.
        self.reports.on_run_left(key, 0..Seq::MAX, Reason::Untracked, &mut self.journal);

        let id = self.queues.new_id();
        if scratch && may_use_scratch_file(&self.queues, key) {
            self.journal.create_scratch(id);
        } else {
            self.journal.create_queue(id);
        }
        self.queues.set_id(key, id);
        let queue_ref = self.queues.reference(key);
        let queue = &mut self.queues[key];
        let (returnable, entries, mut renumbered) =
            deliveries_in_flight(&self.sessions, queue_ref, queue.owner());
        let unstored = u64::from(queue.unsettled()) - entries.len() as u64;
        let all = queue.spill_to_disk(id, scratch, entries, unstored, &mut self.budget);
        for (at, mut entry) in all.into_iter().enumerate() {
            let old = std::mem::replace(&mut entry.seq, at as Seq + 1);
            let target = self.journal.target(id, entry.seq, &entry.options);
            self.journal.enqueue(entry.message.clone(), EnqueueTargets::from_elem(target, 1));
            let delivery_in_flight =
                returnable.binary_search_by_key(&old, |(seq, ..)| *seq).ok().map(|at| returnable[at]);
            if let Some((_, session, delivery)) = delivery_in_flight {
                renumbered.push((session, delivery, old, entry.seq));
            }
            queue.readmit(entry, delivery_in_flight.is_some(), self.journal.commit_point(), &mut self.budget);
        }
        renumber(&mut self.sessions, queue_ref, renumbered);
        self.place_queue(key);
    }

    /// Makes a queue that went to disk only for lack of memory a memory-only queue again, if it is empty or
    /// fits into memory.
    #[inline(always)]
    pub(in crate::core) fn demote_queue(&mut self, key: QueueKey) {
        if let Some(id) = self.queues[key].demote(&mut self.budget) {
            self.queues.forget_id(id);
            self.journal.delete_queue(id);
        }
    }
}

/// Whether the queue may overflow into the temporary scratch file: it belongs to one session, and few other
/// queues are there. For many queues the write-ahead log is cheaper, since they share one copy of a message
/// in it.
fn may_use_scratch_file(queues: &Queues, key: QueueKey) -> bool {
    let is_own = |queue: &Queue| matches!(queue.owner(), QueueOwner::Session(_));
    let others = queues.iter().filter(|(_, queue)| queue.is_scratch() && is_own(queue));
    is_own(&queues[key]) && others.count() < SCRATCH_FILE_QUEUES_MAX
}

/// Collects the unacknowledged deliveries of a queue that is about to be written to disk. Returns three
/// lists:
/// - the deliveries that a consumer can still return to the queue, sorted by sequence number;
/// - the messages of those deliveries, which must be written too;
/// - all other deliveries, with the new sequence number 0, which means "not stored".
fn deliveries_in_flight(
    sessions: &Sessions,
    queue_ref: QueueRef,
    owner: QueueOwner,
) -> (Vec<InFlight>, Vec<QueueEntry>, Vec<Renumbered>) {
    let may_consume = |key| matches!(owner, QueueOwner::Group(_)) || owner == QueueOwner::Session(key);
    let mut returnable = Vec::<InFlight>::new();
    let mut entries = Vec::new();
    let mut not_stored = Vec::new();
    for (session_key, session) in sessions.iter().filter(|(key, _)| may_consume(*key)) {
        for slot in session.in_flight().iter().filter(|slot| slot.queue == queue_ref) {
            let Some(kept) = &slot.redelivery_copy else {
                not_stored.push((session_key, slot.id, slot.seq, 0));
                continue;
            };
            returnable.push((slot.seq, session_key, slot.id));
            let message = kept.message.clone();
            let options = kept.options.clone();
            entries.push(QueueEntry { seq: slot.seq, message, options });
        }
    }
    returnable.sort_unstable();
    (returnable, entries, not_stored)
}

/// Updates the sequence numbers in the queue's deliveries in flight, and in the open transactions that
/// acknowledge them, after the queue was written to disk.
fn renumber(sessions: &mut Sessions, queue_ref: QueueRef, mut renumbered: Vec<Renumbered>) {
    for &(session, delivery, _, new) in &renumbered {
        sessions[session].renumber_delivery(delivery, new);
    }
    renumbered.sort_unstable();
    let (sessions, conns) = sessions.iter_mut_with_conns();
    for (own, session) in sessions {
        let transactions = session.transactions_mut();
        for action in transactions.flat_map(|transaction| transaction.actions.iter_mut()) {
            let PendingAction::Settle { of, delivery, queue, seq, .. } = action else { continue };
            let session_key = of.map_or(Some(own), |conn| conns.get(&conn).copied());
            let compare = |&(session, id, old, _): &Renumbered| {
                (Some(session), id, old).cmp(&(session_key, *delivery, *seq))
            };
            if *queue == queue_ref
                && let Ok(at) = renumbered.binary_search_by(compare)
            {
                *seq = renumbered[at].3;
            }
        }
    }
}
