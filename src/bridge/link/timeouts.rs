//! How long the bridge waits for acknowledgements, and what it concludes when they do not come.
//!
//! `ack_timeout` counts from the last progress: an acknowledgement, or bytes of the oldest message in flight
//! that the peer's TCP has taken. Bytes behind that message do not count, or live traffic would hide a broker
//! that reads and never acknowledges.
//!
//! A rate limit of the central broker is found with a probe. When acknowledgements that were quick stop, the
//! bridge sends PINGREQ. The answer proves that the broker has read everything before it. Acknowledgements
//! that do not follow within a second never will: the bridge resends those messages, and more slowly. Without
//! an answer the uplink is slow or down, and only `ack_timeout` counts.

use tidegate_model::text::units::duration;
use tidegate_model::time::{Mono, Now};

use super::rejections::SOON_MILLIS;
use super::{Link, Probe};
use crate::orders::Cause;
use crate::status::LinkState;

/// The acknowledgement timeout grows up to this multiple of the configured one.
const ACK_TIMEOUT_FACTOR_MAX: u64 = 8;
/// What the slowest uplink carries in a millisecond, in bytes.
const SLOWEST_BYTES_PER_MILLI: u64 = 1;
/// So many times longer than usual must an answer take before the upstream is asked for a sign of life.
const PROBE_FACTOR: u64 = 8;
/// The same for an upstream that is known to have a limit.
const PROBE_FACTOR_LIMITED: u64 = 4;
/// The shortest such time, in microseconds.
const PROBE_MICROS_MIN: u64 = 300_000;
/// Answers may come so long after the first sign of life, in microseconds, before the upstream is known to
/// throw messages away.
const GRACE_MICROS: u64 = 1_000_000;
/// Samples of the send queue within one `ack_timeout` without progress.
const SAMPLES_PER_TIMEOUT: u64 = 20;
/// A broker that dislikes the size of a message closes at its header: within this time and three round trips,
/// in microseconds.
const HEADER_MICROS: u64 = 1_000_000;

impl Link {
    pub(super) fn check_liveness(&mut self, now: Now) {
        if self.backoff.is_grown() {
            let lived = self.connection.accepted_at.map_or(0, |at| now.mono.millis_since(at));
            if lived >= self.backoff.stable_millis() {
                self.backoff.settle();
            }
        }
        if self.window.in_flight() == 0 {
            return;
        }
        if self.ack_deadline() <= now.mono {
            return self.fail_stalled(now);
        }
        if self.isolation_deadline().is_some_and(|at| at <= now.mono) {
            self.rejections.relax();
            self.connection.is_relaxed = true;
            self.window.stretch();
        }
        if self.probe_deadline().is_some_and(|at| at <= now.mono) {
            match self.connection.probe {
                Probe::None => self.connection.probe = Probe::Ask,
                Probe::Alive(_) => {
                    let why = "the central broker does not acknowledge the newest messages: they exceed its rate limit";
                    self.fail(Cause::Unanswered, why.to_owned(), now);
                }
                Probe::Ask | Probe::Asked => {}
            }
        }
    }

    pub(super) fn ack_deadline(&self) -> Mono {
        self.connection.progress_at.plus_millis(self.ack_timeout_millis)
    }

    /// When the connection has lived so long with a message that is not answered that others need not wait
    /// for it any more.
    fn isolation_deadline(&self) -> Option<Mono> {
        let is_tight = self.rejections.is_isolating(&self.window) || self.rate_probe.rate().is_some();
        (is_tight && !self.connection.is_relaxed)
            .then(|| self.connection.progress_at.plus_millis(SOON_MILLIS))
    }

    /// When answers are overdue, measured by those that came before on this connection.
    fn probe_deadline(&self) -> Option<Mono> {
        if self.state != LinkState::Up {
            return None;
        }
        if self.connection.answered == 0 {
            // Nothing says how long answers take. The probe only tells a broker that ignores these messages,
            // on one connection after the other, from a dead uplink.
            let is_again =
                self.connection.is_relaxed || self.ack_timeout_millis > self.config.ack_timeout_millis;
            let is_due = is_again && self.connection.probe == Probe::None;
            return is_due.then(|| self.connection.progress_at.plus_millis(self.ack_timeout_millis / 4 * 3));
        }
        let factor = if self.rate_probe.rate().is_some() { PROBE_FACTOR_LIMITED } else { PROBE_FACTOR };
        let usual = (self.answer_micros * factor).max(PROBE_MICROS_MIN);
        match self.connection.probe {
            Probe::None => Some(Mono(self.connection.progress_at.0 + usual)),
            Probe::Ask | Probe::Asked => None,
            // An upstream that is known to have a limit is believed sooner.
            Probe::Alive(at) if self.rate_probe.rate().is_some() => Some(Mono(at.0 + usual)),
            Probe::Alive(at) => Some(Mono(at.0 + usual.max(GRACE_MICROS))),
        }
    }

    pub(super) fn answer_deadline(&self) -> Option<Mono> {
        let deadlines = [Some(self.ack_deadline()), self.isolation_deadline(), self.probe_deadline()];
        deadlines.into_iter().flatten().min().filter(|_| self.window.in_flight() > 0)
    }

    pub(super) fn on_alive(&mut self, now: Now) {
        self.confirm_by_probe();
        self.home.is_alive(self.is_idle());
        if self.connection.probe == Probe::Asked {
            self.connection.probe = Probe::Alive(now.mono);
        }
    }

    /// While the upstream is not read, its answers may lie unread: that wait is ours and is not held against
    /// it.
    pub(super) fn excuse_upstream(&mut self, now: Now) {
        if !self.wants_read() {
            self.connection.progress_at = now.mono;
            self.connection.probe = Probe::None;
        }
    }

    /// A part of a large packet has come. Answers can only follow its end.
    pub fn handle_half_packet(&mut self, now: Now) {
        self.counters.parts += 1;
        self.connection.progress_at = now.mono;
        self.connection.probe = Probe::None;
    }

    /// When [`handle_send_queue`](Self::handle_send_queue) is to be called next.
    #[must_use]
    pub fn send_queue_due(&self) -> Option<Mono> {
        self.connection.send_queue.sample_due(self.connection.progress_at, self.sample_micros())
    }

    fn sample_micros(&self) -> u64 {
        self.config.ack_timeout_millis.saturating_mul(1000 / SAMPLES_PER_TIMEOUT)
    }

    /// The peer's TCP has not acknowledged so many of the bytes written; `None`: the driver cannot tell.
    /// Returns whether it has taken any since the last call.
    pub fn handle_send_queue(&mut self, unacked: Option<usize>, now: Mono) -> bool {
        let (sample_micros, queue) = (self.sample_micros(), &mut self.connection.send_queue);
        let before = queue.acked();
        queue.sample(unacked, now);
        let (acked, rtt) = (queue.acked(), queue.rtt_micros());
        if let Some((tag, sent_at)) = self.window.oldest().filter(|_| unacked.is_some())
            && let Some(entry) = self.window.sent(tag)
        {
            if acked > before && before < entry.stream_end() {
                (self.connection.progress_at, self.connection.transmitted_at) = (now, Some(now));
            }
            let (left, age) = (entry.stream_end().saturating_sub(acked), now.0.saturating_sub(sent_at.0));
            let crossed = u64::from(entry.message().size()).saturating_sub(left);
            // At twice its speed so far, the rest would not arrive before the next sample.
            let is_far = left.saturating_mul(age) > crossed.saturating_mul(2 * (sample_micros + rtt));
            self.connection.crossing = (is_far && age > HEADER_MICROS + 3 * rtt).then_some(tag);
        }
        acked > before
    }

    /// Of the last `pending` bytes that were encoded, so many may go to the socket now.
    pub fn release_bytes(&mut self, pending: usize, now: Mono) -> usize {
        self.connection.send_queue.release(pending, now)
    }

    /// The upstream has to answer for messages.
    #[must_use]
    pub fn has_in_flight(&self) -> bool {
        self.window.in_flight() > 0
    }

    fn fail_stalled(&mut self, now: Now) {
        let millis = self.ack_timeout_millis;
        if self.connection.answered == 0 {
            // An upstream that is merely slower than the timeout must get through some day, and so must a
            // large message on the slowest uplink.
            let most = self.config.ack_timeout_millis.saturating_mul(ACK_TIMEOUT_FACTOR_MAX);
            let most = most.max(self.window.flight().bytes / SLOWEST_BYTES_PER_MILLI);
            self.ack_timeout_millis = self.ack_timeout_millis.saturating_mul(2).min(most);
        }
        let why = format!("the central broker acknowledged nothing for {}", duration(millis));
        self.fail(Cause::Silent, why, now);
    }

    /// An answer came. A timeout that had to grow shrinks again only while answers are quick.
    pub(super) fn progress(&mut self, sent_at: Mono, now: Mono) {
        self.connection.answered += 1;
        self.connection.progress_at = now;
        self.connection.probe = Probe::None;
        let micros = now.0.saturating_sub(sent_at.0);
        self.answer_micros = micros.max(self.answer_micros - self.answer_micros / 64);
        self.usual_micros =
            if self.usual_micros == 0 { micros } else { (7 * self.usual_micros + micros) / 8 };
        if now.millis_since(sent_at).saturating_mul(4) < self.ack_timeout_millis {
            let less = self.ack_timeout_millis - self.ack_timeout_millis / 8;
            self.ack_timeout_millis = less.max(self.config.ack_timeout_millis);
        }
    }
}
