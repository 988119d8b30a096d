//! Tells a lossy uplink from a black hole, by the kernel's counters. Pure.
//!
//! TCP doubles its pause with each retransmission that is lost, so a living connection with a long round trip
//! can be silent for longer than `ack_timeout`. It gets that time only if TCP has lately recovered from
//! a loss.

use tidegate_model::Mono;

/// How long an uplink counts as lossy after TCP has recovered from a loss.
const LOSSY_MILLIS: u64 = 600_000;
/// The silence allowed on a lossy uplink, in TCP retransmission timeouts: four lost transmissions with
/// doubling pauses, and the ACK of a fifth. It is capped at [`FACTOR_MAX`] times `ack_timeout`.
const TIMEOUTS: u64 = 1 + 2 + 4 + 8 + 1;
/// The longest time without progress that is tolerated on a lossy uplink, as a multiple of `ack_timeout`.
const FACTOR_MAX: u64 = 4;

/// The kernel's counters for a TCP connection, which show progress and packet loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TcpProgress {
    /// A counter that changes whenever the peer's TCP acknowledges new bytes, selective ACKs included.
    pub delivered: u64,
    /// Segments that were sent again.
    pub retransmitted: u64,
    /// The retransmission timeout without its backoff.
    pub timeout_millis: u64,
}

/// Detects a lossy uplink, and computes how long a connection over it may be silent.
#[derive(Debug, Default)]
pub(super) struct PacketLossDetector {
    /// The most recent reading of this connection's TCP counters, with its time.
    last: Option<(Mono, TcpProgress)>,
    /// Whether a segment was retransmitted and nothing was delivered since.
    is_recovering: bool,
    /// Since when the peer's TCP has acknowledged nothing although bytes are outstanding.
    stalled_at: Option<Mono>,
    lossy_until: Mono,
    silence_millis: u64,
}

impl PacketLossDetector {
    /// Updates from the kernel's TCP counters whether the uplink is lossy, and how long it may be silent.
    /// `is_waiting`: written bytes are unacknowledged. Returns the time of the previous reading, if bytes
    /// were delivered since.
    pub(super) fn sample(
        &mut self,
        tcp: TcpProgress,
        is_waiting: bool,
        ack_timeout_millis: u64,
        now: Mono,
    ) -> Option<Mono> {
        let (then, before) = self.last.replace((now, tcp))?;
        let has_delivered = tcp.delivered != before.delivered;
        // Mark the uplink as lossy, but not dead, when bytes are delivered after a retransmission.
        if has_delivered && std::mem::take(&mut self.is_recovering) {
            self.lossy_until = now.plus_millis(LOSSY_MILLIS);
        }
        self.is_recovering |= tcp.retransmitted != before.retransmitted;
        self.stalled_at = (is_waiting && !has_delivered).then(|| self.stalled_at.unwrap_or(now));
        let millis = (TIMEOUTS * tcp.timeout_millis).min(FACTOR_MAX * ack_timeout_millis);
        self.silence_millis = if now < self.lossy_until { millis } else { 0 };
        has_delivered.then_some(then)
    }

    pub(super) fn connection_ended(&mut self) {
        *self = Self { lossy_until: self.lossy_until, ..Self::default() };
    }

    /// How long a working connection may show no progress. 0: the uplink is not lossy.
    #[inline]
    pub(super) fn silence_millis(&self) -> u64 {
        self.silence_millis
    }

    /// Whether TCP currently makes no progress, and the uplink is so lossy that this is tolerated for at
    /// least `millis` more.
    pub(super) fn may_stall_for(&self, millis: u64, now: Mono) -> bool {
        self.stalled_at.is_some_and(|at| now.millis_since(at) + millis <= self.silence_millis)
    }
}
