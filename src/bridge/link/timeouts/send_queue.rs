//! Follows the bytes of a connection until the peer's TCP has acknowledged them. Pure: the driver samples the
//! kernel's send queue when [`TcpSendQueue::sample_due`] says so.
//!
//! The samples serve two purposes:
//! * Bytes that the peer takes are progress, so a message may take longer than `ack_timeout` to cross.
//! * A large message is written in pieces, about two round trips ahead of the peer. Written at once, it makes
//!   TCP overrun the modem's buffer: a third of it is sent twice, and recovery takes longer than a black
//!   hole may last.
//!
//! Without samples nothing is delayed, and only acknowledgements of messages are progress.

use tidegate_model::Mono;

/// The bytes that may always be in the socket without TCP's acknowledgement, however slow the uplink is.
pub(crate) const AHEAD_BYTES_MIN: usize = 32 << 10;
/// The socket is given enough bytes for two round trips plus this time, which covers delayed ACKs and late
/// timers.
const SLACK_MICROS: u64 = 100_000;
/// The shortest time between two readings of the kernel's TCP send queue.
const SAMPLE_MICROS_MIN: u64 = 1_000;

/// Tracks how many bytes of a connection the peer's TCP has acknowledged, and paces the writing of large
/// messages by that. Offsets count from the connection's first byte.
#[derive(Clone, Debug, Default)]
pub(crate) struct TcpSendQueue {
    /// When the length of the kernel's TCP send queue was last read. `None`: it is not available.
    sampled_at: Option<Mono>,
    written: u64,
    acked: u64,
    rtt_micros: u64,
    /// The bytes that the peer acknowledges within two round trips and [`SLACK_MICROS`].
    ahead: u64,
    /// When the current interval for measuring the uplink's throughput began.
    period_began: Mono,
    /// The bytes that the peer had acknowledged when the current measurement of throughput began.
    acked_before_period: u64,
    /// Since when the rest of a large message is kept from the socket, until the peer acknowledges earlier
    /// bytes.
    paused_since: Option<Mono>,
}

impl TcpSendQueue {
    /// Counts newly encoded bytes, and returns the offset of their end.
    pub(crate) fn wrote(&mut self, bytes: usize) -> u64 {
        self.written += bytes as u64;
        self.written
    }

    /// Records that the peer has received all bytes up to `offset`.
    pub(crate) fn confirm(&mut self, offset: u64) {
        self.acked = self.acked.max(offset);
    }

    /// The offset up to which the peer is known to have everything.
    pub(crate) fn acked(&self) -> u64 {
        self.acked
    }

    /// Whether any written bytes are not known to have reached the peer.
    pub(crate) fn is_waiting(&self) -> bool {
        self.written > self.acked
    }

    /// The round-trip time of the login.
    pub(crate) fn rtt_micros(&self) -> u64 {
        self.rtt_micros
    }

    pub(crate) fn set_rtt(&mut self, micros: u64) {
        self.rtt_micros = micros;
    }

    /// Records that the peer's TCP has yet to acknowledge `unacked` bytes, and updates the measured
    /// throughput, which paces writing. `None`: that number is not available.
    pub(crate) fn sample(&mut self, unacked: Option<usize>, now: Mono) {
        self.sampled_at = unacked.map(|_| now);
        let Some(unacked) = unacked else { return };
        self.confirm(self.written.saturating_sub(unacked as u64));
        let horizon = self.horizon_micros();
        let elapsed = now.0.saturating_sub(self.period_began.0);
        let acked_in_period = self.acked - self.acked_before_period;
        if elapsed < horizon {
            self.ahead = self.ahead.max(acked_in_period);
            return;
        }
        // Replace the throughput estimate only if bytes were waiting throughout the interval, since only then
        // does it show the uplink's capacity.
        if self.paused_since.is_some_and(|since| since <= self.period_began) {
            self.ahead = acked_in_period * horizon / elapsed;
        }
        self.period_began = now;
        self.acked_before_period = self.acked;
    }

    /// How many of the `pending` encoded bytes may be written to the socket now. The rest waits.
    pub(crate) fn release(&mut self, pending: usize, now: Mono) -> usize {
        let unacked = (self.written - pending as u64).saturating_sub(self.acked);
        let room = (AHEAD_BYTES_MIN as u64 + self.ahead).saturating_sub(unacked);
        if self.sampled_at.is_none() || room >= pending as u64 {
            self.paused_since = None;
            return pending;
        }
        self.paused_since.get_or_insert(now);
        room as usize
    }

    /// When to read the kernel's TCP send queue next: `every_micros` after the latest reading or progress,
    /// and sooner while bytes wait to be written. `None`: all bytes are acknowledged, or the queue cannot be
    /// read.
    pub(crate) fn sample_due(&self, progress_at: Mono, every_micros: u64) -> Option<Mono> {
        let sampled_at = self.sampled_at?;
        if !self.is_waiting() {
            return None;
        }
        Some(match self.paused_since {
            None => Mono(sampled_at.max(progress_at).0 + every_micros),
            // Sample the send queue at once when writing has just been paused, and then at growing intervals.
            Some(since) if sampled_at < since => since,
            Some(since) => {
                let pause = (sampled_at.0 - since.0).min(self.horizon_micros()) / 4;
                Mono(sampled_at.0 + pause.min(every_micros).max(SAMPLE_MICROS_MIN))
            }
        })
    }

    fn horizon_micros(&self) -> u64 {
        2 * self.rtt_micros + SLACK_MICROS
    }
}
