//! Messages that the central broker does not take while it takes others, and that are no dead letters yet.
//!
//! A full queue with a slow consumer has room for one message and refuses the next, so a good message can
//! fail its last try as a poison message does. Therefore it is *quarantined* first: it stays in the bridge's
//! queue, is not sent, and holds nothing up. What the central broker does next decides:
//!
//! | the central broker | the quarantined messages |
//! |---|---|
//! | acknowledges a message that it has refused in the same way | are released: the suspicion was false |
//! | acknowledges [`PROOF_MAX`] in a row, or the last [`BURST_MIN`] of a backlog | become dead letters |
//! | the same, after such a refusal that no poison message explains | get another last try |
//! | has nothing else to take | are retried with backoff, and become dead letters after [`PROBATION_MILLIS`] |
//!
//! A timed retry finds the queue full if new messages take each free place first. So after each timed retry
//! there is one more, right in front of the next new message.
//!
//! Nothing of this is stored: after a restart they are ordinary messages of the queue.
//!
//! Bounds: `QUARANTINED_MAX` messages beyond the window, within `inflight_bytes_max`.

use tidegate_model::time::Mono;

use super::ALONE;
use super::suspects::PROOF_MAX;
use crate::link::Link;
use crate::link::window::Entry;
use crate::orders::Tag;

/// Acknowledgements in a row that are proof enough if nothing else waits.
const BURST_MIN: u64 = 4;
/// How long a message is retried if nothing else shows that the central broker has room, in milliseconds.
const PROBATION_MILLIS: u64 = 120_000;
/// The same if it has refused more messages than it took, has been congested lately, or does not answer.
const PROBATION_MILLIS_IN_DOUBT: u64 = 900_000;
/// Shortest and longest pause before a retry, in milliseconds.
const RETRY_MILLIS: (u64, u64) = (4_000, 60_000);
/// Each acknowledgement lets so many quarantined messages count against their topics. The others count when
/// they become dead letters. So a queue that takes a message now and then gets no topic barred.
pub(super) const COUNTED_PER_ACK: u64 = 4;

/// How the central broker shows that it has not taken a message. A full queue always shows it in one way, so
/// failures of another kind, such as those of a rate limit, say nothing about a verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Failure {
    /// It closes the connection.
    #[default]
    Closed,
    /// It answers with an error.
    Refused,
    /// It does not answer.
    Unanswered,
}

/// The case against a quarantined message.
#[derive(Clone, Debug)]
pub struct Verdict {
    why: String,
    /// Since when nothing else has kept it from being retried.
    probation_from: Option<Mono>,
    /// It counts against its topic already.
    is_counted: bool,
    /// So many later messages were acknowledged that were sent along with it, not in its place.
    overtaken_by: u64,
}

impl Verdict {
    fn probation_millis(&self, until: Mono) -> u64 {
        self.probation_from.map_or(0, |from| until.millis_since(from))
    }
}

/// What the central broker has done since the oldest quarantined message was quarantined.
#[derive(Debug, Default)]
pub struct Quarantine {
    /// Messages that it has acknowledged.
    taken: u64,
    /// Of these: without a failure or a pause in between.
    streak: u64,
    /// Verdicts that count against their topics.
    counted: u64,
    /// By [`Failure`]: a message was quarantined for it.
    kinds: [bool; 3],
    last_failure: Failure,
    /// No poison message explains the last failure of these kinds so far.
    has_unexplained_failure: bool,
    /// When a retry failed last, and when the next one is due.
    retried_at: Mono,
    retry_at: Mono,
    /// A retry was made in front of a new message since the last timed one.
    has_retried_ahead: bool,
}

impl Quarantine {
    /// A message was refused, or a connection has ended while messages were in flight.
    pub(crate) fn failed(&mut self, failure: Failure) {
        self.last_failure = failure;
        if self.kinds[failure as usize] {
            (self.streak, self.has_unexplained_failure) = (0, true);
        }
    }

    pub(super) fn last_failure(&self) -> Failure {
        self.last_failure
    }

    /// A poison message was the cause of that.
    pub(super) fn explained(&mut self) {
        self.has_unexplained_failure &= !self.kinds[self.last_failure as usize];
    }
}

impl Link {
    /// Quarantines a message that is in flight, for the first time or after a retry.
    pub(super) fn quarantine(&mut self, tag: Tag, why: &str, now: Mono) {
        let (is_first, taken) = (self.window.quarantined() == 0, self.poison.taken());
        let Some(entry) = self.window.sent(tag) else { return };
        let (state, topics) = (&mut self.suspects.quarantine, &mut self.poison_topics);
        if let Some(verdict) = &entry.verdict {
            let pause = (3 * verdict.probation_millis(now)).clamp(RETRY_MILLIS.0, RETRY_MILLIS.1);
            (state.retried_at, state.retry_at) = (now, now.plus_millis(pause));
            // In whichever way it has failed: otherwise it would be retried without end.
            state.has_unexplained_failure = false;
        } else {
            if is_first {
                let (last_failure, retry_at) = (state.last_failure, now.plus_millis(RETRY_MILLIS.0));
                *state = Quarantine { last_failure, retry_at, ..Quarantine::default() };
            }
            state.kinds[state.last_failure as usize] = true;
            // So long a wait for an answer is time enough for the queue to have got room.
            state.has_unexplained_failure |= state.last_failure == Failure::Unanswered;
            let is_counted = state.counted < COUNTED_PER_ACK * (state.taken + 1);
            if is_counted {
                state.counted += 1;
                topics.refused(&entry.message, entry.retain, now);
            }
            let passed = entry.passed(taken);
            let was_along = !entry.was_deferred && (entry.refusals > 0 || passed >= PROOF_MAX);
            let overtaken_by = if was_along { passed } else { 0 };
            let verdict = Verdict { why: why.to_owned(), probation_from: None, is_counted, overtaken_by };
            entry.verdict = Some(Box::new(verdict));
        }
        entry.closings = 0;
        self.window.quarantine(tag);
        self.confirm_verdicts(now, |link, entry, _| {
            link.poison_topics.is_barred(&entry.message, entry.retain, now)
        });
    }

    /// The central broker has acknowledged `entry` while others are quarantined.
    pub(super) fn note_taken_in_quarantine(&mut self, entry: &Entry, now: Mono) {
        let state = &mut self.suspects.quarantine;
        if entry.failure.is_some_and(|failure| state.kinds[failure as usize]) {
            self.note_acquittal(entry, now);
            return self.lift_quarantine();
        }
        state.taken += 1;
        state.streak += 1;
        if state.streak < PROOF_MAX {
            return;
        }
        if !state.has_unexplained_failure {
            self.confirm_verdicts(now, |_, _, _| true);
        } else if !self.poison.is_isolating() && self.window.deferred() == 0 {
            self.retry_all_quarantined();
        }
    }

    /// Only quarantined messages are left in the window. `true`: one is to be sent, or has left.
    pub(super) fn review_quarantine(&mut self, now: Mono) -> bool {
        if self.suspects.quarantine.has_unexplained_failure {
            self.retry_all_quarantined();
            return true;
        }
        for verdict in self.window.iter_mut().filter_map(|entry| entry.verdict.as_mut()) {
            verdict.probation_from.get_or_insert(now);
        }
        let (count, is_congested) = (self.window.quarantined() as u64, self.suspects.is_congested(now));
        let state = &mut self.suspects.quarantine;
        let has_room = std::mem::take(&mut state.streak) >= BURST_MIN;
        let has_taken_few = count > state.taken + 1;
        let (retried_at, retry_at) = (state.retried_at, state.retry_at);
        self.confirm_verdicts(now, |_, entry, verdict| {
            let is_unclear = is_congested || entry.failure == Some(Failure::Unanswered);
            let probation =
                if is_unclear || has_taken_few { PROBATION_MILLIS_IN_DOUBT } else { PROBATION_MILLIS };
            let is_clear = !is_unclear && (has_room || verdict.overtaken_by >= count.min(PROOF_MAX));
            is_clear || verdict.probation_millis(retried_at) >= probation
        });
        let Some((tag, _)) = self.next_to_retry() else { return true };
        if now < retry_at {
            self.resume_at = Some(retry_at);
            return false;
        }
        self.suspects.quarantine.has_retried_ahead = false;
        self.retry_quarantined(tag);
        true
    }

    /// A new message is about to join the window, in which some are quarantined.
    pub(super) fn retry_ahead(&mut self) {
        let is_idle = self.window.unsettled() == self.window.quarantined();
        if !is_idle || self.suspects.quarantine.has_retried_ahead {
            return;
        }
        if let Some((tag, verdict)) = self.next_to_retry()
            && verdict.probation_from.is_some()
        {
            self.suspects.quarantine.has_retried_ahead = true;
            self.retry_quarantined(tag);
        }
    }

    /// The quarantined message whose last try is longest ago.
    fn next_to_retry(&self) -> Option<(Tag, &Verdict)> {
        let (tag, entry) = self.window.quarantined_entries().min_by_key(|(_, entry)| entry.sequence)?;
        Some((tag, entry.verdict.as_deref()?))
    }

    fn retry_all_quarantined(&mut self) {
        self.suspects.quarantine.streak = 0;
        for verdict in self.window.iter_mut().filter_map(|entry| entry.verdict.as_mut()) {
            verdict.probation_from = None;
        }
        let tags: Vec<Tag> = self.window.quarantined_entries().map(|(tag, _)| tag).collect();
        tags.into_iter().for_each(|tag| self.retry_quarantined(tag));
    }

    /// The message goes next, alone. One failure quarantines it again.
    fn retry_quarantined(&mut self, tag: Tag) {
        let Some(entry) = self.window.release(tag) else { return };
        (entry.closings, entry.is_outdone) = (ALONE, true);
        self.poison.add();
    }

    /// The verdicts prove nothing: the messages go next, and count against their topics no longer.
    pub(crate) fn lift_quarantine(&mut self) {
        self.retry_all_quarantined();
        let taken = self.poison.taken();
        for entry in self.window.iter_mut() {
            if entry.verdict.take().is_some() {
                (entry.is_outdone, entry.taken_before) = (false, Some(taken));
                self.poison_topics.acquit(&entry.message, entry.retain);
            }
        }
        self.resize_local_window();
    }

    /// The quarantined messages whose verdicts are final become dead letters, in their order.
    fn confirm_verdicts(&mut self, now: Mono, is_final: impl Fn(&Self, &Entry, &Verdict) -> bool) {
        let is_final =
            |entry: &Entry| entry.verdict.as_ref().is_some_and(|verdict| is_final(self, entry, verdict));
        let tags: Vec<Tag> = self
            .window
            .quarantined_entries()
            .filter(|(_, entry)| is_final(entry))
            .map(|(tag, _)| tag)
            .collect();
        for tag in tags {
            let Some(mut entry) = self.window.take_quarantined(tag) else { continue };
            let Some(verdict) = entry.verdict.take() else { continue };
            if !verdict.is_counted {
                self.poison_topics.refused(&entry.message, entry.retain, now);
            }
            self.dead_letter_refused(entry, &verdict.why);
        }
        self.resize_local_window();
    }
}
