//! How long the link waits for answers, and what it makes of answers that do not come.
//!
//! An upstream that has answered quickly and then is silent may be away, slow, or get more than it takes. It
//! is asked for a sign of life. If that comes and the answers still do not, they never will: the upstream has
//! thrown the newest messages away. Without a sign of life only the configured patience counts.

use tidegate_model::time::{Mono, Now};

use super::poison::SOON_MILLIS;
use super::{Doubt, Link};
use crate::orders::Cause;
use crate::status::LinkState;

/// The patience for acknowledgements grows up to this multiple of the configured one.
const PATIENCE_FACTOR_MAX: u64 = 8;
/// What the slowest uplink carries in a millisecond, in bytes.
const SLOWEST_BYTES_PER_MILLI: u64 = 1;
/// So many times longer than usual must an answer take before the upstream is asked for a sign of life.
const DOUBT_FACTOR: u64 = 8;
/// The same for an upstream that is known to have a limit.
const DOUBT_FACTOR_LIMITED: u64 = 4;
/// The shortest such time, in microseconds.
const DOUBT_MICROS_MIN: u64 = 300_000;
/// Answers may come so long after the first sign of life, in microseconds, before the upstream is known to
/// throw messages away.
const GRACE_MICROS: u64 = 1_000_000;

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
        if self.patience_deadline() <= now.mono {
            return self.fail_stalled(now);
        }
        if self.care_deadline().is_some_and(|at| at <= now.mono) {
            self.poison.relax();
            self.connection.is_relaxed = true;
            self.window.stretch();
        }
        if self.doubt_deadline().is_some_and(|at| at <= now.mono) {
            match self.connection.doubt {
                Doubt::None => self.connection.doubt = Doubt::Ask,
                Doubt::Alive(_) => {
                    let why =
                        "the upstream does not answer for the newest messages: it gets more than it takes";
                    self.fail(Cause::Unanswered, why.to_owned(), now);
                }
                Doubt::Ask | Doubt::Asked => {}
            }
        }
    }

    pub(super) fn patience_deadline(&self) -> Mono {
        self.connection.progress_at.plus_millis(self.patience_millis)
    }

    /// When the connection has lived so long with a message that is not answered that others need not wait
    /// for it any more.
    fn care_deadline(&self) -> Option<Mono> {
        let is_tight = self.poison.is_careful() || self.pace.rate().is_some();
        (is_tight && !self.connection.is_relaxed)
            .then(|| self.connection.progress_at.plus_millis(SOON_MILLIS))
    }

    /// When answers are overdue, measured by those that came before on this connection.
    fn doubt_deadline(&self) -> Option<Mono> {
        if self.connection.answered == 0 || self.state != LinkState::Up {
            return None;
        }
        let factor = if self.pace.rate().is_some() { DOUBT_FACTOR_LIMITED } else { DOUBT_FACTOR };
        let usual = (self.answer_micros * factor).max(DOUBT_MICROS_MIN);
        match self.connection.doubt {
            Doubt::None => Some(Mono(self.connection.progress_at.0 + usual)),
            Doubt::Ask | Doubt::Asked => None,
            // An upstream that is known to have a limit is believed sooner.
            Doubt::Alive(at) if self.pace.rate().is_some() => Some(Mono(at.0 + usual)),
            Doubt::Alive(at) => Some(Mono(at.0 + usual.max(GRACE_MICROS))),
        }
    }

    pub(super) fn answer_deadline(&self) -> Option<Mono> {
        let deadlines = [Some(self.patience_deadline()), self.care_deadline(), self.doubt_deadline()];
        deadlines.into_iter().flatten().min().filter(|_| self.window.in_flight() > 0)
    }

    pub(super) fn on_alive(&mut self, now: Now) {
        self.confirm_by_probe();
        self.home.is_alive(self.is_idle());
        if self.connection.doubt == Doubt::Asked {
            self.connection.doubt = Doubt::Alive(now.mono);
        }
    }

    /// While the upstream is not read, its answers may lie unread: that wait is ours and is not held against
    /// it.
    pub(super) fn excuse_upstream(&mut self, now: Now) {
        if !self.wants_read() {
            self.connection.progress_at = now.mono;
            self.connection.doubt = Doubt::None;
        }
    }

    /// A part of a large packet has come. Answers can only follow its end.
    pub fn handle_half_packet(&mut self, now: Now) {
        self.counters.parts += 1;
        self.connection.progress_at = now.mono;
        self.connection.doubt = Doubt::None;
    }

    /// The upstream has to answer for messages.
    #[must_use]
    pub fn has_in_flight(&self) -> bool {
        self.window.in_flight() > 0
    }

    fn fail_stalled(&mut self, now: Now) {
        let millis = self.patience_millis;
        if self.connection.answered == 0 {
            // An upstream that is merely slower than our patience must get through some day, and so must a
            // large message on the slowest uplink.
            let most = self.config.ack_timeout_millis.saturating_mul(PATIENCE_FACTOR_MAX);
            let most = most.max(self.window.in_flight_bytes() / SLOWEST_BYTES_PER_MILLI);
            self.patience_millis = self.patience_millis.saturating_mul(2).min(most);
        }
        self.fail(Cause::Silent, format!("the upstream acknowledged nothing for {millis} ms"), now);
    }

    /// An answer came. Patience that had to grow shrinks again only while answers are quick.
    pub(super) fn progress(&mut self, sent_at: Mono, now: Mono) {
        self.connection.answered += 1;
        self.connection.progress_at = now;
        self.connection.doubt = Doubt::None;
        let micros = now.0.saturating_sub(sent_at.0);
        self.answer_micros = micros.max(self.answer_micros - self.answer_micros / 64);
        self.usual_micros =
            if self.usual_micros == 0 { micros } else { (7 * self.usual_micros + micros) / 8 };
        if now.millis_since(sent_at).saturating_mul(4) < self.patience_millis {
            let less = self.patience_millis - self.patience_millis / 8;
            self.patience_millis = less.max(self.config.ack_timeout_millis);
        }
    }
}
