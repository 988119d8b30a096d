//! The messages that have failed, and wait for the end of their queue's `redelivery_delay`.
//!
//! A *delayed* message is in no consumer's window, so it frees the prefetch and no ACK settles it. Its queue
//! counts it as handed out, and operators see it as queued. Nothing is stored: a restart ends all delays.
//!
//! A session's queue delivers only in order, so a message of a durable subscription cannot return to it. That
//! one stays here after its delay, and is *due* until the subscription has room in flight.
//!
//! `peek`, `export`, `move`, `purge` and `drop-head` reach a delayed message, but a STOMP browser does not
//! see it. Its expiry, its age and the ACL are checked before it returns.
//!
//! Bound: the queues with delayed messages have equal shares of a quarter of the memory for queues. One that
//! exceeds its share *pauses*, so that only what is already in flight can still fail. A single message pauses
//! nothing, or one large bad job would hold up all others. All of it counts in the [`MemoryBudget`].
//!
//! With large jobs or prefetches, the excess of a few queues could take all memory and stop the healthy ones.
//! So a job for which there is [no room](RedeliveryDelays::has_room) is delayed *in place*: it waits in its named queue,
//! from where it can be evicted, and the queue pauses for the whole delay. A `purge` or `move` in that queue
//! ends such a delay, and a bridge does not wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_model::{Mono, QueueDef, QueueKey, Seq};

use crate::core::timers::{Timer, Timers};
use crate::state::queue::cache::MemoryBudget;
use crate::state::session::in_flight::RedeliveryCopy;

/// A delay doubles up to this time.
const DOUBLED_MAX: Duration = Duration::from_secs(60);
/// The shares add up to the memory for queues divided by this number.
const MEMORY_DIVISOR: usize = 4;
/// The memory of a message's entry and timer, in trees whose nodes may be half empty.
const ENTRY_BYTES: usize = 256;

/// How long a message of a queue with this definition waits after so many failures. `None`: not at all.
pub(crate) fn delay_after(failures: u32, def: &QueueDef) -> Option<Duration> {
    if def.redelivery_delay_millis == 0 {
        return None;
    }
    let first = Duration::from_millis(def.redelivery_delay_millis);
    let doubled = first.saturating_mul(2u32.saturating_pow(failures.saturating_sub(1)));
    Some(doubled.min(DOUBLED_MAX).max(first))
}

/// The delayed messages of all queues.
#[derive(Debug, Default)]
pub(crate) struct RedeliveryDelays {
    /// Only the queues that have any.
    by_queue: BTreeMap<QueueKey, QueueDelays>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct QueueDelays {
    /// The messages whose delay lasts, each with its end.
    waiting: BTreeMap<Seq, (Mono, Box<RedeliveryCopy>)>,
    due: BTreeMap<Seq, Box<RedeliveryCopy>>,
    bytes: usize,
    is_over_share: bool,
    in_place: Option<InPlace>,
}

/// The jobs that are delayed in their queue.
#[derive(Clone, Copy, Debug)]
struct InPlace {
    jobs: u32,
    /// The end of the last delay.
    until: Mono,
}

impl RedeliveryDelays {
    /// Delays the message `seq` of the queue `key`. [`Timer::DelayEnd`] comes at the time `until`.
    pub(crate) fn insert(
        &mut self,
        key: QueueKey,
        seq: Seq,
        redelivery_copy: Box<RedeliveryCopy>,
        until: Mono,
        timers: &mut Timers,
        budget: &mut MemoryBudget,
    ) {
        debug_assert!(!self.contains(key, seq), "I6: a message is delayed once");
        let bytes = memory(&redelivery_copy);
        budget.add_unsettled(bytes);
        self.bytes += bytes;
        timers.set(until, Timer::DelayEnd(key, seq));

        let delayed = self.by_queue.entry(key).or_default();
        delayed.bytes += bytes;
        delayed.waiting.insert(seq, (until, redelivery_copy));
        self.review_pause(key, budget);
    }

    /// Whether a job may wait here. All messages may take half of the memory for queues. A further quarter is
    /// left to queues within their share, which should not pause for the excess of others.
    pub(crate) fn has_room(
        &self,
        key: QueueKey,
        redelivery_copy: &RedeliveryCopy,
        budget: &MemoryBudget,
    ) -> bool {
        let quarter = budget.bytes_max() / MEMORY_DIVISOR;
        let own = self.by_queue.get(&key);
        let share = quarter / (self.by_queue.len() + usize::from(own.is_none()));
        let is_within_share = own.map_or(0, |own| own.bytes) + memory(redelivery_copy) <= share;
        self.bytes + memory(redelivery_copy) <= if is_within_share { 3 * quarter } else { 2 * quarter }
    }

    /// Pauses the queue for a job that has returned to it. [`Timer::PauseEnd`] comes at `until` or later.
    pub(super) fn delay_in_place(&mut self, key: QueueKey, until: Mono, timers: &mut Timers) {
        let in_place =
            self.by_queue.entry(key).or_default().in_place.get_or_insert(InPlace { jobs: 0, until });
        timers.cancel(in_place.until, Timer::PauseEnd(key));
        in_place.jobs += 1;
        in_place.until = in_place.until.max(until);
        timers.set(in_place.until, Timer::PauseEnd(key));
    }

    /// Ends the delays of the jobs that wait in the queue itself.
    pub(super) fn end_in_place(&mut self, key: QueueKey, timers: &mut Timers) {
        let Some(delayed) = self.by_queue.get_mut(&key) else { return };
        if let Some(in_place) = delayed.in_place.take() {
            timers.cancel(in_place.until, Timer::PauseEnd(key));
        }
        if delayed.is_empty() {
            self.by_queue.remove(&key);
        }
    }

    /// Keeps a message whose timer has come until it is [taken](Self::take).
    pub(super) fn make_due(&mut self, key: QueueKey, seq: Seq, budget: &MemoryBudget) {
        if let Some(delayed) = self.by_queue.get_mut(&key)
            && let Some((_, redelivery_copy)) = delayed.waiting.remove(&seq)
        {
            delayed.due.insert(seq, redelivery_copy);
            self.review_pause(key, budget);
        }
    }

    /// Removes the message `seq` if it is here, and releases its memory.
    pub(crate) fn take(
        &mut self,
        key: QueueKey,
        seq: Seq,
        timers: &mut Timers,
        budget: &mut MemoryBudget,
    ) -> Option<Box<RedeliveryCopy>> {
        let delayed = self.by_queue.get_mut(&key)?;
        let redelivery_copy = match delayed.waiting.remove(&seq) {
            Some((until, redelivery_copy)) => {
                timers.cancel(until, Timer::DelayEnd(key, seq));
                redelivery_copy
            }
            None => delayed.due.remove(&seq)?,
        };

        let bytes = memory(&redelivery_copy);
        delayed.bytes -= bytes;
        self.bytes -= bytes;
        budget.sub_unsettled(bytes);

        if delayed.is_empty() {
            self.by_queue.remove(&key);
        } else if delayed.is_over_share {
            self.review_pause(key, budget);
        }
        Some(redelivery_copy)
    }

    /// Whether the queue's other messages have to wait: it pauses, or a message is due before them.
    #[inline]
    pub(crate) fn is_blocked(&self, key: QueueKey) -> bool {
        !self.by_queue.is_empty() && self.is_paused_or_due(key)
    }

    #[inline(never)]
    fn is_paused_or_due(&self, key: QueueKey) -> bool {
        self.by_queue.get(&key).is_some_and(|delayed| delayed.is_paused() || !delayed.due.is_empty())
    }

    pub(crate) fn is_paused(&self, key: QueueKey) -> bool {
        self.by_queue.get(&key).is_some_and(QueueDelays::is_paused)
    }

    /// The number of the queue's messages that are here, with the due ones.
    pub(crate) fn count(&self, key: QueueKey) -> u32 {
        self.by_queue.get(&key).map_or(0, |delayed| delayed.len() as u32)
    }

    /// The number of the queue's messages whose delay lasts. One that is delayed in place counts until the
    /// pause ends, even if it is dropped before.
    pub(crate) fn count_waiting(&self, key: QueueKey) -> u32 {
        let Some(delayed) = self.by_queue.get(&key) else { return 0 };
        delayed.waiting.len() as u32 + delayed.in_place.map_or(0, |in_place| in_place.jobs)
    }

    pub(crate) fn contains(&self, key: QueueKey, seq: Seq) -> bool {
        self.next(key, seq).is_some_and(|(found, _)| found == seq)
    }

    /// The queue's first message here from the number `from` on.
    pub(crate) fn next(&self, key: QueueKey, from: Seq) -> Option<(Seq, &RedeliveryCopy)> {
        let delayed = self.by_queue.get(&key)?;
        let waiting = delayed
            .waiting
            .range(from..)
            .next()
            .map(|(seq, (_, redelivery_copy))| (*seq, &**redelivery_copy));
        let due = delayed.due.range(from..).next().map(|(seq, redelivery_copy)| (*seq, &**redelivery_copy));
        waiting.into_iter().chain(due).min_by_key(|(seq, _)| *seq)
    }

    pub(crate) fn first_due(&self, key: QueueKey) -> Option<(Seq, &RedeliveryCopy)> {
        self.by_queue
            .get(&key)?
            .due
            .first_key_value()
            .map(|(seq, redelivery_copy)| (*seq, &**redelivery_copy))
    }

    /// The memory of all delayed messages, as far as it is within the sum of the shares.
    pub(super) fn bytes_within_shares(&self, budget: &MemoryBudget) -> usize {
        self.bytes.min(budget.bytes_max() / MEMORY_DIVISOR)
    }

    /// A queue is compared with its share only when its own messages change. It grows only then, and no
    /// failure has to visit the other queues.
    fn review_pause(&mut self, key: QueueKey, budget: &MemoryBudget) {
        let queues = self.by_queue.len();
        if let Some(delayed) = self.by_queue.get_mut(&key) {
            let share = budget.bytes_max() / MEMORY_DIVISOR / queues;
            delayed.is_over_share = delayed.waiting.len() > 1 && delayed.bytes > share;
        }
    }

    /// Compares the sums and the timers with a full scan. Returns the memory of all messages.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check(&self, timers: &Timers) -> usize {
        let mut ends = std::collections::BTreeSet::new();
        for (key, delayed) in &self.by_queue {
            let all = delayed
                .waiting
                .values()
                .map(|(_, redelivery_copy)| redelivery_copy)
                .chain(delayed.due.values());
            assert_eq!(
                all.map(|redelivery_copy| memory(redelivery_copy)).sum::<usize>(),
                delayed.bytes,
                "I4: delayed bytes"
            );
            assert!(!delayed.is_empty(), "only a queue with delayed messages has a share");
            assert!(!delayed.is_over_share || !delayed.waiting.is_empty(), "a timer ends each pause");
            ends.extend(delayed.in_place.map(|in_place| (in_place.until, Timer::PauseEnd(*key))));
            ends.extend(
                delayed.waiting.iter().map(|(seq, (until, _))| (*until, Timer::DelayEnd(*key, *seq))),
            );
        }
        let set = timers
            .all()
            .iter()
            .filter(|(_, timer)| matches!(timer, Timer::DelayEnd(..) | Timer::PauseEnd(_)));
        assert!(set.eq(&ends), "each delay has one timer");
        assert_eq!(self.by_queue.values().map(|delayed| delayed.bytes).sum::<usize>(), self.bytes);
        self.bytes
    }
}

impl QueueDelays {
    fn is_paused(&self) -> bool {
        self.is_over_share || self.in_place.is_some()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0 && self.in_place.is_none()
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.due.len()
    }
}

fn memory(redelivery_copy: &RedeliveryCopy) -> usize {
    ENTRY_BYTES + redelivery_copy.memory()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_doubles_up_to_a_minute_or_its_own_value() {
        let delays = |redelivery_delay_millis| {
            let def = QueueDef { redelivery_delay_millis, ..QueueDef::default() };
            [1, 2, 6, 7, u32::MAX].map(|failures| delay_after(failures, &def).map(|delay| delay.as_millis()))
        };
        assert_eq!(delays(0), [None; 5]);
        assert_eq!(delays(1), [1, 2, 32, 64, 60_000].map(Some));
        assert_eq!(delays(1000), [1000, 2000, 32_000, 60_000, 60_000].map(Some));
        assert_eq!(delays(3_600_000), [Some(3_600_000); 5]);
    }
}
