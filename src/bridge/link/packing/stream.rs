//! The packs of one priority that wait for receipts: their numbers, how many may wait, and how long. Pure.
//!
//! Packs are confirmed one by one, in their order. Once one is recalled, the stream ends with those before
//! it, and a new one begins at the oldest unconfirmed message.
//!
//! A stream begins with one pack. Its window grows while receipts follow their PUBACKs closely, and shrinks
//! when they lag, so a fleet queues about one pack of each gateway at a busy unpacker. After a timeout one
//! small pack goes alone, and each further timeout is longer, up to [`TIMEOUT_MILLIS_MAX`].

use tidegate_model::Mono;
use tidegate_model::bridge::placement::fnv;
use tidegate_model::pack::PackSequence;

/// The most packs of one priority that may wait for their receipts at the same time.
const WINDOW_MAX: usize = 64;
/// A receipt is prompt if it follows its pack's PUBACK within a round trip plus this time. Prompt receipts
/// allow more packs in flight, and those that are twice as late allow fewer.
const PROMPT_MILLIS: u64 = 500;
/// The shortest wait for a receipt, in milliseconds.
const TIMEOUT_MILLIS_MIN: u64 = 15_000;
/// The shortest wait for a receipt once a pack is known not to be stored. A second unpacker may still store
/// it.
const RETRY_MILLIS_MIN: u64 = 1_000;
pub(super) const TIMEOUT_MILLIS_MAX: u64 = 15 * 60_000;
/// While no unpacker confirms packs, new alarms trigger an early resend at most once in this time.
const ALARM_MILLIS_MIN: u64 = 60_000;
/// Cuts the random ID of a sequence of packs to 40 bits, since each pack and receipt carries it.
const NAME_MASK: u64 = (1 << 40) - 1;

/// One numbered sequence of packs of one priority. It decides how many may wait for the unpacker's receipts,
/// and for how long. In its methods, `in_flight` is the number that wait.
#[derive(Debug)]
pub(super) struct PackStream {
    /// A random number whose low bits identify this sequence of packs to the unpacker.
    random: u64,
    /// The number of packs sent.
    sent: u64,
    /// The number of packs that an unpacker has confirmed.
    taken: u64,
    /// The earliest time from which the wait for a receipt counts.
    progress_at: Mono,
    window: usize,
    /// Up to this number, the packs allowed in flight double in each round trip. Beyond it, they grow by one.
    threshold: usize,
    /// How many receipts have come promptly since the number of packs allowed in flight last grew.
    prompt_receipts: usize,
    /// The longest recent time from a PUBACK to its receipt.
    lag_millis: u64,
    /// The highest sequence number of a pack that was declined or reached no unpacker, and when the link
    /// first learned of such a pack.
    not_taken: Option<(u64, Mono)>,
    /// When to stop waiting for a receipt and resend ahead of the timeout: for a new alarm, at an operator's
    /// request, or because an unpacker is back.
    early_retry_at: Option<Mono>,
    /// The state of the retries since a receipt timed out. `None` again once an unpacker confirms a pack.
    stall: Option<Stall>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Stall {
    /// The total time spent waiting for receipts that did not come. The next timeout grows with it.
    waited_millis: u64,
    /// Whether the previous wait for a receipt was ended ahead of its timeout.
    was_retried_early: bool,
    /// The time of the latest early resend that a new alarm has triggered. It may lie in the future.
    alarm_at: Option<Mono>,
}

impl PackStream {
    pub(super) fn new(random: u64) -> Self {
        Self {
            random,
            sent: 0,
            taken: 0,
            progress_at: Mono::default(),
            window: 1,
            threshold: WINDOW_MAX,
            prompt_receipts: 0,
            lag_millis: 0,
            not_taken: None,
            early_retry_at: None,
            stall: None,
        }
    }

    /// Restarts the numbering of packs under a new ID, since the next connection may reach another unpacker.
    pub(super) fn connection_ended(&mut self) {
        *self = Self { lag_millis: self.lag_millis, stall: self.stall, ..self.successor() };
    }

    fn successor(&self) -> Self {
        Self::new(fnv(&self.random.to_le_bytes()))
    }

    /// Whether another pack may leave while `in_flight` packs wait for their receipts.
    pub(super) fn allows(&self, in_flight: usize) -> bool {
        in_flight == 0 || (self.has_no_gap(in_flight) && in_flight < self.window)
    }

    /// Whether every pack sent in this sequence is confirmed or among the `in_flight` ones, so that none was
    /// given up.
    fn has_no_gap(&self, in_flight: usize) -> bool {
        self.sent - self.taken == in_flight as u64
    }

    /// The sequence ID and number for the next pack. If an earlier pack was given up, the numbering restarts
    /// under a new ID, so that the unpacker sees no missing number.
    pub(super) fn next(&mut self, in_flight: usize) -> PackSequence {
        if !self.has_no_gap(in_flight) {
            debug_assert!(
                in_flight == 0,
                "I3: the numbering restarts only when no earlier pack is in flight"
            );
            let lag_millis = self.lag_millis;
            let stall = self.stall;
            let threshold = (self.window / 2).max(2);
            *self = Self { lag_millis, stall, threshold, ..self.successor() };
        }
        PackSequence {
            stream: self.random & NAME_MASK,
            number: self.sent,
            first: in_flight == 0,
            last: false,
        }
    }

    /// Counts a sent pack, so that the next one gets the following sequence number.
    pub(super) fn send(&mut self) {
        self.sent += 1;
    }

    pub(super) fn has_name(&self, name: u64) -> bool {
        name == self.random & NAME_MASK
    }

    /// The index of the pack with the sequence `number` among the packs in flight, oldest first. `None`: it
    /// is not in flight.
    pub(super) fn place_of(&self, number: u64, in_flight: usize) -> Option<usize> {
        usize::try_from(number.checked_sub(self.taken)?).ok().filter(|place| *place < in_flight)
    }

    /// Records the receipt of the oldest pack, whose PUBACK came at `accepted_at`. A prompt receipt allows
    /// more packs in flight, and a late one fewer.
    pub(super) fn take(&mut self, sent_at: Mono, accepted_at: Mono, in_flight: usize, now: Mono) {
        let lag_millis = now.millis_since(accepted_at);
        // Subtract one round trip from the receipt's lag: with Nagle's algorithm, as in Mosquitto, a receipt
        // waits for TCP's ACK of the PUBACK, which is no sign of a busy unpacker.
        let late_millis = lag_millis.saturating_sub(accepted_at.millis_since(sent_at));
        debug_assert!(self.taken < self.sent, "I1: a receipt confirms only a pack that was sent");
        self.taken += 1;
        self.progress_at = now;
        self.early_retry_at = None;
        self.stall = None;
        self.not_taken.take_if(|(number, _)| *number < self.taken);
        self.lag_millis = lag_millis.max(self.lag_millis - self.lag_millis / 8);
        // Shrink the window after a late receipt, which means a busy unpacker, as when a fleet drains its backlogs.
        if late_millis > 2 * PROMPT_MILLIS {
            self.window = (self.window - 1).max(1);
        } else if late_millis <= PROMPT_MILLIS && 2 * in_flight >= self.window {
            self.prompt_receipts += 1;
            if self.window < self.threshold || self.prompt_receipts >= self.window {
                self.window = (self.window + 1).min(WINDOW_MAX);
                self.prompt_receipts = 0;
            }
        }
    }

    /// Shortens the wait for a receipt, because the pack in flight at index `place` was declined or reached
    /// no unpacker.
    pub(super) fn record_not_stored(&mut self, place: usize, now: Mono) {
        let (number, at) = self.not_taken.unwrap_or((0, now));
        self.not_taken = Some((number.max(self.taken + place as u64), at));
    }

    /// When the receipt of the oldest pack is overdue. `accepted_at` is when that pack's PUBACK came.
    pub(super) fn deadline(&self, accepted_at: Mono) -> Mono {
        let waited = self.stall.map_or(0, |stall| stall.waited_millis);
        let after =
            |at: Mono, millis: u64| at.max(self.progress_at).plus_millis(millis.min(TIMEOUT_MILLIS_MAX));
        let silent = after(accepted_at, TIMEOUT_MILLIS_MIN.max(4 * self.lag_millis).max(waited));
        // Grow the retry pause more slowly for a declined or unrouted pack, since such packs pile up nowhere.
        let retry_millis = RETRY_MILLIS_MIN.max(2 * self.lag_millis).max(waited / 4);
        let retry = self.not_taken.map(|(_, at)| after(at, retry_millis));
        retry.into_iter().chain(self.early_retry_at).fold(silent, Mono::min)
    }

    /// Records that no receipt came in time for the pack whose PUBACK came at `accepted_at`. The time waited
    /// lengthens the following timeouts. Returns whether that time has just reached the shortest full timeout,
    /// which happens once until a pack is confirmed.
    pub(super) fn expire(&mut self, accepted_at: Mono, now: Mono) -> bool {
        let stall = self.stall.get_or_insert_default();
        let was_short = stall.waited_millis < TIMEOUT_MILLIS_MIN;
        stall.waited_millis += now.millis_since(accepted_at.max(self.progress_at));
        stall.was_retried_early = self.early_retry_at.take().is_some_and(|at| at <= now);
        was_short && stall.waited_millis >= TIMEOUT_MILLIS_MIN
    }

    pub(super) fn restart_wait(&mut self, now: Mono) {
        self.progress_at = now;
    }

    /// Whether a receipt has timed out, and no pack was confirmed since.
    pub(super) fn is_stalled(&self) -> bool {
        self.stall.is_some()
    }

    /// Brings the next resend forward if receipts have been timing out, because a receipt for other packs
    /// shows that an unpacker runs. Never twice in a row: a slow unpacker needs a full timeout to respond.
    pub(super) fn on_unpacker_heard(&mut self, now: Mono) {
        if self.stall.is_some_and(|stall| !stall.was_retried_early) {
            self.retry_early(now.plus_millis(RETRY_MILLIS_MIN.max(2 * self.lag_millis)));
        }
    }

    /// Brings the next resend forward for a new alarm, if receipts have been timing out. The first alarm
    /// triggers it now, and further ones at least a minute apart.
    pub(super) fn alarm(&mut self, now: Mono) {
        // Return early if no receipt has timed out, or if an earlier alarm has already scheduled a resend.
        let Some(stall) = self.stall.as_mut().filter(|stall| stall.alarm_at.is_none_or(|at| at <= now))
        else {
            return;
        };
        let pause = (stall.waited_millis.min(TIMEOUT_MILLIS_MAX) / 4).max(ALARM_MILLIS_MIN);
        let at = stall.alarm_at.map_or(now, |last| last.plus_millis(pause).max(now));
        stall.alarm_at = Some(at);
        self.retry_early(at);
    }

    /// If receipts have been timing out, makes the next resend due now and resets the backoff, at an
    /// operator's request.
    pub(super) fn retry(&mut self, now: Mono) {
        if let Some(stall) = &mut self.stall {
            *stall = Stall::default();
            self.retry_early(now);
        }
    }

    fn retry_early(&mut self, at: Mono) {
        self.early_retry_at = Mono::earliest([self.early_retry_at, Some(at)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_though_a_receipt_follows_its_puback_by_a_round_trip() {
        for (round_trip, lag, window) in [(600, 650, 2), (50, 650, 1), (50, 100, 2)] {
            let mut stream = PackStream::new(1);
            let sent_at = Mono::default();
            stream.send();
            stream.take(sent_at, sent_at.plus_millis(round_trip), 1, sent_at.plus_millis(round_trip + lag));
            assert_eq!(stream.window, window, "{round_trip} ms and {lag} ms");
        }
    }
}
