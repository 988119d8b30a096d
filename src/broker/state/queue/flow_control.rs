//! Measures whether a queue's consumer keeps up with its publishers, and how long they wait for it.
//! `core::queues::paging` acts on the result.
//!
//! Bounds: publishers wait `PROGRESS_MICROS` at a time for a consumer that settles less than `PROGRESS_BYTES`
//! meanwhile. Other consumers of the same publishers are idle for `IDLE_MICROS_MAX` and a tenth of the time.

use tidegate_model::Mono;

use super::QueueRef;

/// How long publishers wait for a consumer before it has to show progress.
const PROGRESS_MICROS: u64 = 1_000_000;
/// The bytes that a consumer must settle in [`PROGRESS_MICROS`]. At a lower rate, a packet behind a
/// publisher's full socket buffer, such as a PINGREQ, would be read too late.
const PROGRESS_BYTES: u64 = 512 << 10;
/// How long a slow consumer may keep the other consumers idle, in addition to a tenth of the time.
const IDLE_MICROS_MAX: u64 = 50_000;
/// A longer time between two checks counts as this much: no check was due, or the process did not run.
const CHECK_GAP_MICROS_MAX: u64 = 20_000;
/// After publishers have waited for a consumer in vain, they skip it for this long. Doubles each time.
const BACKOFF_MICROS: u64 = 200_000;
/// How often the backoff doubles. It stays within seconds, since the consumer may become faster.
const DOUBLINGS_MAX: u32 = 4;
/// The backoff starts over for a consumer that has kept up for so long.
const BACKOFF_RESET_MICROS: u64 = 60_000_000;

/// The queue for whose consumer a paused publisher waits, and since when.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerWait {
    pub(crate) queue: QueueRef,
    pub(crate) since: Mono,
    /// Whether the publisher's connection owes acknowledgements for another session in which it consumes.
    pub owes: bool,
}

impl ConsumerWait {
    /// Continues the wait with the queue of `again`, and keeps its start time.
    pub fn renewed(self, again: &Self) -> Self {
        Self { queue: again.queue, ..self }
    }
}

/// How the consumer keeps up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConsumerState {
    /// The waiting messages fit into memory.
    #[default]
    KeepsUp,
    /// More waits than the queue may have in memory: publishers wait for the consumer.
    Awaited,
    /// Publishers have stopped waiting for the consumer. Messages beyond the queue's share of memory go to
    /// disk.
    Lags,
}

/// What a queue knows of its consumer's pace.
#[derive(Debug, Default)]
pub struct ConsumerPace {
    /// Whether the consumer keeps up with its publishers.
    pub state: ConsumerState,
    /// Allocated on first use, since most queues never make a publisher wait.
    clocks: Option<Box<WaitClocks>>,
    /// When the consumer last made *progress*: what would end or extend a publisher's wait.
    progress_at: Mono,
    /// The bytes that it had settled by then.
    settled_at_progress: u64,
}

/// The waiting times that flow control measures.
#[derive(Debug, Default)]
pub struct WaitClocks {
    /// Whether a publisher has confirmed its wait since the last check.
    pub asked: bool,
    /// Another queue that the same publishers feed.
    pub other: Option<QueueRef>,
    /// Settled bytes at the last call of [`disk_bound_bytes`](Self::disk_bound_bytes), and its result.
    disk_bound: Option<(u64, u64)>,
    /// Whether the queue is in the dispatcher's list of queues that publishers wait for.
    pub listed: bool,
    /// When the publishers' wait began, and the settled bytes at that time.
    waiting: Option<(Mono, u64)>,
    checked_at: Mono,
    /// How long this consumer has kept others idle, less a tenth of the elapsed time.
    others_idle_micros: u64,
    doublings: u32,
    /// No publisher waits for the consumer before this time.
    paused_until: Mono,
}

/// The measurements for one check of a consumer's progress.
#[derive(Clone, Copy, Debug)]
pub struct FlowCheck {
    /// The time of the check.
    pub now: Mono,
    /// What the consumer has settled so far, in bytes.
    pub settled: u64,
    /// What is still to be read from the disk, in bytes.
    pub on_disk: u64,
    /// Whether another consumer that the same publishers feed has nothing to do.
    pub others_are_idle: bool,
}

impl ConsumerPace {
    /// The clocks, which start now if there were none.
    pub fn clocks(&mut self) -> &mut WaitClocks {
        self.clocks.get_or_insert_default()
    }

    /// Whether publishers may wait for the consumer again after it has lagged.
    pub(crate) fn is_backoff_over(&self, now: Mono) -> bool {
        self.clocks.as_ref().is_none_or(|clocks| now >= clocks.paused_until)
    }

    /// Records the total of bytes that the consumer has settled, whether or not a publisher waits for it.
    /// `has_little_left`: no publisher would wait for its queue now, so any amount is progress.
    #[inline]
    pub(crate) fn record_settled(&mut self, settled: u64, has_little_left: bool, now: Mono) {
        let bytes = settled - self.settled_at_progress;
        if bytes >= PROGRESS_BYTES || (bytes > 0 && has_little_left) {
            self.progress_at = now;
            self.settled_at_progress = settled;
        }
    }

    /// Whether a publisher would have waited for the consumer in vain during the last [`PROGRESS_MICROS`].
    pub(crate) fn is_stalled(&self, now: Mono) -> bool {
        now.0.saturating_sub(self.progress_at.0) >= PROGRESS_MICROS
    }

    /// Records that the waiting messages fit into memory again.
    pub(crate) fn caught_up(&mut self) {
        self.state = ConsumerState::KeepsUp;
        if let Some(clocks) = &mut self.clocks {
            clocks.waiting = None;
            clocks.disk_bound = None;
        }
    }

    /// Returns whether publishers keep waiting. Otherwise the consumer is marked as lagging.
    pub fn check(&mut self, check: FlowCheck) -> bool {
        let goes_on = self.clocks().check(check);
        if !goes_on {
            self.state = ConsumerState::Lags;
        }
        goes_on
    }
}

impl WaitClocks {
    fn check(&mut self, check: FlowCheck) -> bool {
        let elapsed = check.now.0.saturating_sub(self.checked_at.0);
        self.checked_at = check.now;
        self.others_idle_micros = self.others_idle_micros.saturating_sub(elapsed / 10);
        if !std::mem::take(&mut self.asked) {
            self.waiting = None;
            return true;
        }
        let Some((since, mark)) = self.waiting else {
            self.waiting = Some((check.now, check.settled));
            return true;
        };
        if check.others_are_idle {
            self.others_idle_micros += elapsed.min(CHECK_GAP_MICROS_MAX);
        }
        let is_over = check.now.0.saturating_sub(since.0) >= PROGRESS_MICROS;
        // Require progress of at least half of the backlog on disk: that is worth waiting for only if it ends soon.
        let makes_progress = check.settled - mark >= PROGRESS_BYTES.max(check.on_disk / 2);
        if self.others_idle_micros > IDLE_MICROS_MAX || (is_over && !makes_progress) {
            self.back_off(check.now);
            return false;
        }
        if is_over {
            self.waiting = Some((check.now, check.settled));
        }
        true
    }

    /// Bytes that the consumer has settled while it waited for the disk, minus those that it has settled
    /// while it did not; at least 0. It grows if the consumer is faster than the disk. `settled` is a total.
    pub(crate) fn disk_bound_bytes(&mut self, settled: u64, is_waiting_for_disk: bool) -> u64 {
        let (seen, bytes) = self.disk_bound.unwrap_or((settled, 0));
        let more = settled - seen;
        let bytes = if is_waiting_for_disk { bytes + more } else { bytes.saturating_sub(more) };
        self.disk_bound = Some((settled, bytes));
        bytes
    }

    fn back_off(&mut self, now: Mono) {
        if now.0.saturating_sub(self.paused_until.0) > BACKOFF_RESET_MICROS {
            self.doublings = 0;
        }
        self.paused_until = Mono(now.0 + (BACKOFF_MICROS << self.doublings));
        self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
        self.waiting = None;
        self.others_idle_micros = 0;
        self.disk_bound = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1000;

    struct Consumer {
        flow: ConsumerPace,
        now: u64,
        settled: u64,
        on_disk: u64,
    }

    impl Consumer {
        fn new() -> Self {
            let flow = ConsumerPace { state: ConsumerState::Awaited, ..ConsumerPace::default() };
            Self { flow, now: 100_000_000, settled: 0, on_disk: 0 }
        }

        /// Publishers wait for so long while it settles `rate` bytes a second; says after how many
        /// milliseconds they wait no longer.
        fn wait(&mut self, millis: u64, rate: u64, others_are_idle: bool) -> Option<u64> {
            for at in (0..=millis).step_by(10) {
                self.flow.clocks().asked = true;
                let now = Mono(self.now);
                let settled = self.settled;
                if !self.flow.check(FlowCheck { now, settled, on_disk: self.on_disk, others_are_idle }) {
                    return Some(at);
                }
                self.now += 10 * MILLI;
                self.settled += rate / 100;
            }
            None
        }
    }

    #[test]
    fn the_backoff_for_a_stalled_consumer_doubles() {
        let mut consumer = Consumer::new();
        for backoff in [200, 400, 800] {
            assert_eq!(consumer.wait(5000, 0, false), Some(1000));
            assert_eq!(consumer.flow.state, ConsumerState::Lags);
            assert!(!consumer.flow.is_backoff_over(Mono(consumer.now + (backoff - 1) * MILLI)));
            consumer.now += backoff * MILLI;
            assert!(consumer.flow.is_backoff_over(Mono(consumer.now)));
            consumer.flow.state = ConsumerState::Awaited;
        }
        consumer.now += 100_000 * MILLI;
        consumer.wait(1000, 0, false);
        assert!(consumer.flow.is_backoff_over(Mono(consumer.now + 200 * MILLI)), "long ago is forgotten");
    }

    #[test]
    fn only_a_consumer_that_mostly_waits_for_the_disk_is_disk_bound() {
        let mut quick = WaitClocks::default();
        let mut slow = WaitClocks::default();
        for settled in (0..100_000).step_by(1000) {
            quick.disk_bound_bytes(settled, settled % 4000 > 0);
            slow.disk_bound_bytes(settled, settled % 4000 == 0);
        }
        assert_eq!(
            (quick.disk_bound_bytes(100_000, false), slow.disk_bound_bytes(100_000, false)),
            (50_000, 0)
        );
    }

    #[test]
    fn a_consumer_that_makes_progress_is_waited_for_without_end() {
        assert_eq!(Consumer::new().wait(60_000, 600 << 10, false), None);
        assert_eq!(Consumer::new().wait(60_000, 400 << 10, false), Some(1000));
    }

    #[test]
    fn a_consumer_that_keeps_others_idle_is_not_waited_for() {
        assert_eq!(Consumer::new().wait(5000, 100 << 20, true), Some(60));
        let mut now_and_then = Consumer::new();
        for _ in 0..1000 {
            assert_eq!(now_and_then.wait(0, 100 << 20, true), None);
            assert_eq!(now_and_then.wait(200, 100 << 20, false), None);
        }
    }

    #[test]
    fn a_backlog_on_disk_is_waited_for_if_it_is_soon_over() {
        let mut quick = Consumer { on_disk: 30 << 20, ..Consumer::new() };
        assert_eq!(quick.wait(1500, 20 << 20, false), None);
        let mut slow = Consumer { on_disk: 30 << 20, ..Consumer::new() };
        assert_eq!(slow.wait(1500, 2 << 20, false), Some(1000));
    }

    #[test]
    fn time_in_which_nobody_waits_does_not_count() {
        let mut consumer = Consumer::new();
        assert_eq!(consumer.wait(900, 0, false), None);
        let check = FlowCheck { now: Mono(consumer.now), settled: 0, on_disk: 0, others_are_idle: true };
        assert!(consumer.flow.check(check));
        consumer.now += 10 * MILLI;
        assert_eq!(consumer.wait(900, 0, false), None);
    }
}
