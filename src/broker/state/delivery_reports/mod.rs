//! Delivery reports: what has become of each copy of a *command*, a message that a `[[delivery_report]]` selects.
//!
//! For each recipient of a command of QoS 1 or 2, a report is published at least once. `delivered` means
//! acknowledged, `expired` and `dropped` mean that this copy was never sent and never will be, and `unconfirmed`
//! means that it may have arrived or may still. If the reports on a repeated command differ, `delivered` holds.
//!
//! A copy in a queue is *open*. It is tracked by its place, with a digest of the command, so that its report needs
//! no read from the store. When the copy leaves its queue or expires, its report *waits* until the dispatcher has
//! published it. One row is kept from the command's batch to the report's. Sending writes nothing, so after a start
//! each open copy may have arrived. A copy that leaves its queue unnoticed is reported late, but not wrongly.
//!
//! A copy beyond the age limit of its queue is reported when the queue removes it. An expired copy can stay queued behind a valid one. It is never sent, unless an operator has it made a dead
//! letter, by a move or a new `dead_letter_expired`, and moves that back.
//!
//! Bounds: [`OPEN_BYTES_MAX`], [`COMMAND_BYTES_MAX`] and [`MEMORY_BYTES_MAX`].

pub(crate) mod copy;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidegate_model::delivery_report::{DeliveryReportStatus, MEMORY_BYTES_MAX, Reason, Recipient};
use tidegate_model::storage::RowSpace;
use tidegate_model::{Calendar, Message, Mono, Now, Outflow, QueueId, QueueKey, Seq, Wall};
use tracing::warn;

use crate::state::journal::Journal;
use crate::state::queue::table::Queues;
use crate::state::session::Session;
use copy::{CommandCopy, StoredState, number_of_row, row_key};

/// The most memory of open copies, in bytes: enough for 10,000 with a long payload. Beyond it the oldest is
/// reported as untracked, so that a dead device cannot stop the reports of the others.
const OPEN_BYTES_MAX: usize = 11 << 20;
/// The most memory of one command's copies, in bytes. It also bounds their rows, which are written in one step.
const COMMAND_BYTES_MAX: usize = 4 << 20;
/// The time after which a report is published again if the disk had no room for it.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A queue, and a sequence number in it.
pub(crate) type Place = (QueueKey, Seq);
/// A copy of a new command: its place, or the reason why it has none to be tracked at.
pub(crate) type NewCopy = (CommandCopy, Result<Place, Reason>);

#[derive(Debug)]
struct OpenCopy {
    copy: CommandCopy,
    place: Place,
    expires: Option<Mono>,
    /// Whether the copy was last sent to a bridge, whose acknowledgement says nothing of the recipients.
    is_forwarded: bool,
    /// Whether the copy was reported at its expiry, so that only an acknowledgement is reported again.
    is_reported: bool,
    /// What `may_arrive` of the copy was before it was last sent.
    could_arrive_before: bool,
}

/// The open copies and the waiting reports. Each has a number, which grows with time and names its row.
#[derive(Debug, Default)]
pub(crate) struct DeliveryReports {
    open: BTreeMap<u64, OpenCopy>,
    places: BTreeMap<Place, u64>,
    expiries: BTreeSet<(Mono, u64)>,
    waiting: BTreeMap<u64, (CommandCopy, Reason)>,
    last_number: u64,
    open_bytes: usize,
    /// The memory of open copies and waiting reports together.
    bytes: usize,
    /// Set while the disk has no room for the first waiting report.
    retry_at: Option<Mono>,
    counts: DeliveryReportStatus,
}

impl DeliveryReports {
    /// Tracks or reports the copies of an accepted command, at least one. If they exceed a bound, their reports are
    /// lost, and one stands for all.
    pub(crate) fn on_command(
        &mut self,
        mut copies: Vec<NewCopy>,
        queues: &Queues,
        journal: &mut Journal,
        now: Now,
    ) {
        let room = COMMAND_BYTES_MAX.min(MEMORY_BYTES_MAX.saturating_sub(self.bytes));
        if copies.iter().map(|(copy, _)| copy.bytes()).sum::<usize>() > room {
            self.count_lost(copies.len());
            copies = vec![(
                CommandCopy { to: Recipient::default(), ..copies[0].0.clone() },
                Err(Reason::Untracked),
            )];
            copies.retain(|(for_all, _)| for_all.bytes() <= room);
        }

        for (copy, place) in copies {
            self.last_number += 1;
            match place {
                Ok(place) => {
                    copy.put_row(self.last_number, open_state(place, queues), journal);
                    // Use the expiry on the timeline, which no correction of the clock can take back.
                    self.add_open(self.last_number, copy.digest.expires(), copy, place, now);
                }
                Err(reason) => self.store_waiting(self.last_number, copy, reason, journal),
            }
        }

        while self.open_bytes > OPEN_BYTES_MAX
            && let Some(oldest) = self.open.values().next()
        {
            self.end(oldest.place, Reason::Untracked, journal);
        }
    }

    /// Counts reports that will never be published. Only the first is logged, since a full disk loses many.
    pub(crate) fn count_lost(&mut self, reports: usize) {
        if self.counts.lost == 0 && reports > 0 {
            warn!(
                "a delivery report is lost, because the disk or its memory is full; tidegate status counts further ones"
            );
        }
        self.counts.lost += reports as u64;
    }

    #[inline(always)]
    pub(crate) fn has_open_copies(&self) -> bool {
        !self.places.is_empty()
    }

    /// Records that the message at `place` is sent to the client or the bridge of `session`, as `user`.
    #[inline(never)]
    pub(crate) fn on_sent(&mut self, place: Place, session: &Session, user: Option<&Arc<str>>) {
        let Some(open) = self.places.get(&place).and_then(|number| self.open.get_mut(number)) else { return };
        open.could_arrive_before = std::mem::replace(&mut open.copy.may_arrive, true);
        open.is_forwarded = session.kind().is_bridge();

        // Name the user who gets the copy, since another may have had the session when the copy was queued.
        if *open.copy.to.name == **session.client_id() && open.copy.to.user.as_ref() != user {
            let bytes_before = open.copy.bytes();
            open.copy.to.user = user.cloned();
            if self.bytes - bytes_before + open.copy.bytes() > MEMORY_BYTES_MAX {
                open.copy.to.user = None;
            }
            self.bytes = self.bytes - bytes_before + open.copy.bytes();
            self.open_bytes = self.open_bytes - bytes_before + open.copy.bytes();
        }
    }

    /// Reports the message at `place`, which is about to leave because it was too large for its last delivery.
    pub(crate) fn on_too_large(&mut self, place: Place, journal: &mut Journal) {
        if let Some(open) = self.places.get(&place).and_then(|number| self.open.get_mut(number)) {
            open.copy.may_arrive = open.could_arrive_before;
            self.end(place, Reason::TooLarge, journal);
        }
    }

    /// Reports the message that has left `place`. Its settlement must be in the journal already.
    #[inline(always)]
    pub(crate) fn on_left(&mut self, place: Place, outflow: Outflow, journal: &mut Journal) {
        if !self.places.is_empty() {
            self.end(place, outflow.into(), journal);
        }
    }

    /// Reports the messages `run`, which have left the queue `key` together. Their rows stay as they are, since
    /// thousands would not fit into one step. So a crash before their reports leaves them unconfirmed.
    pub(crate) fn on_run_left(&mut self, key: QueueKey, run: Range<Seq>, why: Reason, journal: &mut Journal) {
        while let Some((&place, _)) = self.places.range((key, run.start)..(key, run.end)).next() {
            if let Some((number, copy, reason)) = self.close(place, why, journal) {
                self.add_waiting(number, copy, reason);
            }
        }
    }

    /// Takes the report from a message that leaves a group's queue for that of a member. Returns its number.
    pub(crate) fn detach(&mut self, from: Place) -> Option<u64> {
        self.places.remove(&from)
    }

    /// Gives a [detached](Self::detach) report to its message at the new place.
    pub(crate) fn attach(&mut self, number: Option<u64>, to: Place, queues: &Queues, journal: &mut Journal) {
        let Some(number) = number else { return };
        let Some(open) = self.open.get_mut(&number) else { return };
        open.place = to;
        open.copy.put_row(number, open_state(to, queues), journal);
        self.places.insert(to, number);
    }

    /// When [`poll_expired`](Self::poll_expired) or [`next_report`](Self::next_report) has work.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        let report = (!self.waiting.is_empty()).then(|| self.retry_at.unwrap_or(Mono(0)));
        Mono::earliest([self.expiries.first().map(|(at, _)| *at), report])
    }

    /// Whether waiting reports must be published before the next command, or its copies might find no memory. On a
    /// full disk they cannot be, and commands go on.
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.bytes > MEMORY_BYTES_MAX - COMMAND_BYTES_MAX
            && self.retry_at.is_none()
            && !self.waiting.is_empty()
    }

    /// Reports the next copy that has expired. Returns its place, where it may stay queued for a while.
    pub(crate) fn poll_expired(&mut self, journal: &mut Journal, now: Mono) -> Option<Place> {
        self.expiries.first().filter(|(at, _)| *at <= now)?;
        let open = self.open.get_mut(&self.expiries.pop_first()?.1)?;
        let place = open.place;
        open.expires = None;

        // Keep a copy open that may arrive, since its recipient can still acknowledge it.
        if open.copy.may_arrive && self.bytes + open.copy.bytes() <= MEMORY_BYTES_MAX {
            open.is_reported = true;
            let copy = open.copy.clone();
            self.last_number += 1;
            self.store_waiting(self.last_number, copy, Reason::Expired, journal);
        } else {
            self.end(place, Reason::Expired, journal);
        }
        Some(place)
    }

    /// The report to publish now. The caller then calls [`on_published`](Self::on_published) or
    /// [`on_no_room`](Self::on_no_room).
    pub(crate) fn next_report(&self, calendar: &Calendar, now: Now) -> Option<(u64, Message)> {
        let (number, (copy, reason)) = self.waiting.first_key_value()?;
        let is_due = self.retry_at.is_none_or(|at| at <= now.mono);
        is_due.then(|| (*number, copy.report(*reason, now.wall, calendar.date(now.wall))))
    }

    /// Forgets the report `number`, in the batch that has queued it.
    pub(crate) fn on_published(&mut self, number: u64, journal: &mut Journal) {
        let Some((copy, reason)) = self.waiting.remove(&number) else { return };
        journal.delete(RowSpace::Broker, row_key(number));
        self.bytes -= copy.bytes();
        self.retry_at = None;
        *self.counts.outcomes.entry(copy.topic_level(reason).to_owned()).or_default() += 1;
    }

    /// Keeps the waiting reports for a retry.
    pub(crate) fn on_no_room(&mut self, now: Mono) {
        self.retry_at = Some(now + RETRY_AFTER);
    }

    /// Restores a row, if it is one of this part. The queues must be restored already.
    pub(crate) fn restore(&mut self, key: &[u8], row: &[u8], queues: &Queues, calendar: &Calendar, now: Now) {
        let Some(number) = number_of_row(key) else { return };
        self.last_number = self.last_number.max(number);
        let (id, seq, copy) = match CommandCopy::from_row(row) {
            Some((copy, StoredState::Open(id, seq))) => (id, seq, CommandCopy { may_arrive: true, ..copy }),
            Some((copy, StoredState::Ended(reason))) => return self.add_waiting(number, copy, reason),
            None => return,
        };

        let is_queued = |key: &&QueueKey| (queues[**key].spilled_from()..queues[**key].tail()).contains(&seq);
        let place = queues.by_id().get(&id).filter(is_queued).map(|key| (*key, seq));
        match place.filter(|place| !self.places.contains_key(place)) {
            Some(place) => self.add_open(number, copy.digest.due(calendar), copy, place, now),
            None => self.add_waiting(number, copy, Reason::Restart),
        }
    }

    /// The figures for the status.
    pub(crate) fn status(&self) -> DeliveryReportStatus {
        let open = self.open.len() as u64;
        let waiting = self.waiting.len() as u64;
        DeliveryReportStatus { open, waiting, memory_bytes: self.bytes as u64, ..self.counts.clone() }
    }

    fn add_open(&mut self, number: u64, expires: Option<Wall>, copy: CommandCopy, place: Place, now: Now) {
        let expires = expires.map(|at| now.mono.plus_millis(at.millis_since(now.wall)));
        self.expiries.extend(expires.map(|at| (at, number)));
        self.open_bytes += copy.bytes();
        self.bytes += copy.bytes();
        self.places.insert(place, number);
        let could_arrive_before = copy.may_arrive;
        let open =
            OpenCopy { copy, place, expires, is_forwarded: false, is_reported: false, could_arrive_before };
        self.open.insert(number, open);
    }

    #[inline(never)]
    fn end(&mut self, place: Place, reason: Reason, journal: &mut Journal) {
        if let Some((number, copy, reason)) = self.close(place, reason, journal) {
            self.store_waiting(number, copy, reason, journal);
        }
    }

    /// Removes the open copy at `place`. Returns it with its number and reason, unless its last report still holds.
    fn close(
        &mut self,
        place: Place,
        why: Reason,
        journal: &mut Journal,
    ) -> Option<(u64, CommandCopy, Reason)> {
        let number = self.places.remove(&place)?;
        let OpenCopy { copy, expires, is_forwarded, is_reported, .. } = self.open.remove(&number)?;
        if let Some(at) = expires {
            self.expiries.remove(&(at, number));
        }
        self.open_bytes -= copy.bytes();
        self.bytes -= copy.bytes();

        let reason = if is_forwarded && why == Reason::Acknowledged { Reason::Forwarded } else { why };
        if is_reported && reason != Reason::Acknowledged {
            journal.delete(RowSpace::Broker, row_key(number));
            return None;
        }
        Some((number, copy, reason))
    }

    fn store_waiting(&mut self, number: u64, copy: CommandCopy, reason: Reason, journal: &mut Journal) {
        copy.put_row(number, StoredState::Ended(reason), journal);
        self.add_waiting(number, copy, reason);
    }

    fn add_waiting(&mut self, number: u64, copy: CommandCopy, reason: Reason) {
        self.bytes += copy.bytes();
        self.waiting.insert(number, (copy, reason));
    }
}

fn open_state((key, seq): Place, queues: &Queues) -> StoredState {
    StoredState::Open(queues[key].id().filter(|_| queues[key].is_persistent()).unwrap_or(QueueId(0)), seq)
}

#[cfg(any(test, feature = "simulation"))]
impl DeliveryReports {
    /// Compares the counters and the indexes with a full scan.
    pub(crate) fn check(&self, queues: &Queues) {
        let open_bytes: usize = self.open.values().map(|open| open.copy.bytes()).sum();
        let waiting_bytes: usize = self.waiting.values().map(|(copy, _)| copy.bytes()).sum();
        assert_eq!((self.open_bytes, self.bytes), (open_bytes, open_bytes + waiting_bytes), "I4: reports");
        assert!(self.bytes <= MEMORY_BYTES_MAX, "I5: delivery reports stay within their memory");

        let expiries = self.open.iter().filter_map(|(number, open)| Some((open.expires?, *number)));
        assert_eq!(self.expiries, expiries.collect(), "I4: each expiry belongs to an open copy");
        assert_eq!(self.places.len(), self.open.len(), "I4: each open copy has a place of its own");
        for (number, OpenCopy { place, .. }) in &self.open {
            assert_eq!(self.places[place], *number, "I4: an open copy is found by its place");
            assert!(place.1 < queues[place.0].tail(), "I6: an open copy has joined its queue");
        }
        for key in BTreeSet::from_iter(self.places.keys().map(|(key, _)| *key)) {
            let seqs = self.places.range((key, 0)..(key, Seq::MAX)).map(|((_, seq), _)| *seq);
            assert!(queues[key].may_hold(seqs), "I6: the message of each open report is still queued");
        }
    }
}
