//! What the configuration lets a link send in a second: messages and bytes. Pure.
//!
//! Each limit is a token bucket that one message may overdraw: the next message leaves as soon as everything
//! before it is paid for, however large it is. An idle link saves up to half a second of its bytes. So the
//! burst after a pause is at most a second's worth, or one message.
//!
//! Once the bytes are used up, the link waits until it has saved a TCP segment's worth, and sends those
//! messages together. One by one, each would pay for headers of TLS, TCP and IP of its own.

use tidegate_model::Mono;

use crate::link::send_permission::SendPermission;

/// An idle link saves up its allowance of bytes for at most this long. A timer that is late by less costs no
/// throughput.
const SAVED_FOR_BYTES_NANOS: u64 = 500_000_000;
/// An idle link saves up its allowance of messages for at most this long. It is short, because brokers with a
/// rate limit count by the second.
const SAVED_FOR_MESSAGES_NANOS: u64 = 50_000_000;
/// Bytes that fit into one segment beside the headers of TLS, TCP and IP, on common uplinks.
const SEGMENT_BYTES: u64 = 1_380;
/// The longest time that a rate-limited link waits until it may send enough bytes to fill a TCP segment.
const GATHER_NANOS_MAX: u64 = 900_000_000;
/// How late the timer may fire after the wait for a full segment without lowering the throughput.
const LATE_NANOS: u64 = 100_000_000;
const SECOND_NANOS: u128 = 1_000_000_000;

#[derive(Clone, Copy, Debug, Default)]
struct TokenBucket {
    /// The rate at which the bucket fills. `None`: unlimited.
    per_second: Option<u32>,
    saved_nanos: u64,
    /// The time at which the bucket has regained the tokens for all that was sent, in nanoseconds.
    paid_at: u64,
    /// The earliest time at which the next message may be sent, in nanoseconds.
    opens_at: u64,
}

impl TokenBucket {
    fn new(per_second: Option<u32>, saved_nanos: u64) -> Self {
        Self { per_second, saved_nanos, paid_at: 0, opens_at: 0 }
    }

    /// Takes `amount` tokens from the bucket. If that overdraws it, sending pauses until about `batch` tokens
    /// can be spent together.
    fn spend(&mut self, amount: u64, batch: u64, now: Mono) {
        let Some(per_second) = self.per_second else { return };
        if amount == 0 {
            return;
        }
        let nanos = |amount: u64| {
            u64::try_from(u128::from(amount) * SECOND_NANOS / u128::from(per_second.max(1)))
                .unwrap_or(u64::MAX)
        };
        let now = now.0.saturating_mul(1000);
        let batch_nanos = nanos(batch).min(GATHER_NANOS_MAX);
        let idle_nanos_max =
            if batch > 0 { self.saved_nanos.max(batch_nanos + LATE_NANOS) } else { self.saved_nanos };
        self.paid_at = self.paid_at.max(now.saturating_sub(idle_nanos_max)).saturating_add(nanos(amount));
        if self.paid_at > now {
            // Reopen the bucket once a batch can be sent, less its last message, which may overdraw the bucket.
            self.opens_at = self.paid_at.saturating_add(batch_nanos.saturating_sub(nanos(amount)));
        }
    }

    fn opens_at(&self) -> Mono {
        Mono(self.opens_at.div_ceil(1000))
    }
}

/// Enforces `rate_max` and `bytes_per_second_max` for one link.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RateLimit {
    messages: TokenBucket,
    bytes: TokenBucket,
}

impl RateLimit {
    /// A limit of `messages` and `bytes` a second. `None` means unlimited.
    pub(crate) fn new(messages: Option<u32>, bytes: Option<u32>) -> Self {
        Self {
            messages: TokenBucket::new(messages, SAVED_FOR_MESSAGES_NANOS),
            bytes: TokenBucket::new(bytes, SAVED_FOR_BYTES_NANOS),
        }
    }

    /// Sets the limits to `messages` and `bytes` a second; `None` is unlimited. A pause that earlier messages
    /// have caused remains.
    pub(crate) fn set_limits(&mut self, messages: Option<u32>, bytes: Option<u32>) {
        self.messages.per_second = messages;
        self.bytes.per_second = bytes;
    }

    /// Whether the messages or the bytes per second are limited.
    pub(crate) fn is_bounded(&self) -> bool {
        self.messages.per_second.is_some() || self.bytes.per_second.is_some()
    }

    /// When the limits on messages and on bytes per second let the next message leave.
    pub(crate) fn send_permission(&self, now: Mono) -> SendPermission {
        SendPermission::not_before(self.messages.opens_at().max(self.bytes.opens_at()), now)
    }

    /// Counts a sent message. [`wrote`](Self::wrote) counts its bytes.
    pub(crate) fn sent(&mut self, now: Mono) {
        self.messages.spend(1, 0, now);
    }

    /// Counts written bytes, of messages and control packets alike.
    pub(crate) fn wrote(&mut self, bytes: usize, now: Mono) {
        self.bytes.spend(bytes as u64, SEGMENT_BYTES, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Sends messages of these sizes by turns until `until`. Timers are late by `late`. Returns when each
    /// left.
    fn send(
        rate_limit: &mut RateLimit,
        sizes: &[usize],
        from: u64,
        until: u64,
        late: u64,
    ) -> Vec<(u64, usize)> {
        let mut now = Mono(from);
        let mut left = Vec::new();
        for size in sizes.iter().cycle() {
            if let SendPermission::At(at) = rate_limit.send_permission(now) {
                now = Mono(at.0 + late);
            }
            if now.0 >= until {
                break;
            }
            rate_limit.sent(now);
            rate_limit.wrote(*size, now);
            left.push((now.0, *size));
        }
        left
    }

    #[test]
    fn a_minute_carries_what_is_allowed_within_a_twentieth_whatever_the_sizes_and_though_timers_are_late() {
        for sizes in [&[100][..], &[19_999], &[64, 5_000, 2], &[30_000, 10]] {
            for late in [0, 1_000, 200_000] {
                let mut rate_limit = RateLimit::new(None, Some(20_000));
                let left = send(&mut rate_limit, sizes, 100 * SECOND, 160 * SECOND, late);
                let bytes: usize = left.iter().map(|(_, size)| size).sum();
                assert!((1_140_000..=1_260_000).contains(&bytes), "{sizes:?}, {late} µs: {bytes}");
            }
        }
    }

    #[test]
    fn after_a_pause_at_most_a_seconds_worth_leaves_at_a_time_or_one_message() {
        for size in [10, 3_000, 9_000, 10_000, 11_000, 20_000, 50_000] {
            let mut rate_limit = RateLimit::new(None, Some(20_000));
            let left = send(&mut rate_limit, &[size], 1_000 * SECOND, 1_000 * SECOND + 1, 0);
            let bytes: usize = left.iter().map(|(_, size)| size).sum();
            assert!(bytes <= 20_000.max(size) && bytes >= size, "messages of {size} bytes: {bytes}");
        }
    }

    #[test]
    fn messages_are_counted_beside_their_bytes_and_the_tighter_bound_holds() {
        let mut both = RateLimit::new(Some(10), Some(1_000));
        assert!(both.is_bounded());
        let small = send(&mut both, &[20], 10 * SECOND, 70 * SECOND, 0).len();
        assert!((600..=602).contains(&small), "{small}");
        let large = send(&mut both, &[200], 1_000 * SECOND, 1_060 * SECOND, 0).len();
        assert!((300..=303).contains(&large), "{large}");
        assert_eq!(RateLimit::new(None, None).send_permission(Mono(0)), SendPermission::Now);
    }
}
