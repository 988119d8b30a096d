//! Ends an automatic hold before it fills the client's *window*: the most messages that its library keeps in
//! flight.
//!
//! lwIP (4) and Paho's asynchronous Java client (10) do not wait when their window is full. They refuse the
//! publish, and the gateway never sees that reading. MQTT does not announce the window, so a connection is
//! taken to have the smallest of [`STEPS`] that it has not exceeded. Beyond the last, only time ends a hold.
//!
//! A steady stream never exceeds its step, because its holds end first. So while the [`CommitRate`] wears the
//! card, it gets one *trial* for each step: its holds go on, and may fill the window. One more message passes
//! the trial. A window that stays full fails it, and a refusing client has then lost the readings of that
//! time. A trial that never fills the window, as with bursts of three, costs nothing and stays open.

use std::time::Duration;

use tidegate_model::Mono;
use tidegate_model::storage::BatchId;

struct Step {
    window: u32,
    /// So many held messages end a hold. The rest of the window is for those that come during the sync.
    held_max: u32,
}

const STEPS: [Step; 2] = [Step { window: 4, held_max: 3 }, Step { window: 10, held_max: 8 }];
/// A trial fails once the window has been full for this long in all. A moment proves nothing, since another
/// client's commit may end the hold just before the next message.
const TRIAL_FULL_MAX: Duration = Duration::from_millis(60);
/// More commits than this wear a card enough to justify a trial: 7 GB a day in blocks of 4 KiB.
const COMMITS_PER_SECOND_MAX: u64 = 20;
/// The time over which commits are averaged.
const RATE_PERIOD: Duration = Duration::from_secs(60);

/// What is known of one connection's window. Each acknowledgement that must wait is reported to
/// [`on_message`](Self::on_message), and to [`on_ack`](Self::on_ack) when it leaves.
#[derive(Debug, Default)]
pub(super) struct ClientWindow {
    /// The index in [`STEPS`].
    step: usize,
    in_flight: u32,
    /// The batch that was open at the last message.
    batch: BatchId,
    /// The messages of that batch. Those of earlier ones are being synced, and are no longer held.
    in_batch: u32,
    trial: Trial,
    last_trial_at: Option<Mono>,
}

#[derive(Debug, Default)]
enum Trial {
    #[default]
    Unused,
    Open {
        full_for: Duration,
        full_since: Option<Mono>,
    },
    Failed,
}

impl ClientWindow {
    /// Counts a message that arrives while the batch `open` is collected.
    #[inline]
    pub(super) fn on_message(&mut self, open: BatchId) {
        if self.batch != open {
            self.batch = open;
            self.in_batch = 0;
        }
        self.in_flight += 1;
        self.in_batch = self.in_flight.min(self.in_batch + 1);
        if STEPS.get(self.step).is_some_and(|step| self.in_flight > step.window) {
            self.step += 1;
            self.trial = Trial::Unused;
        }
    }

    /// Whether the hold must end at the latest message. It may begin a trial instead. `in_probe` messages
    /// are held by a probe, whatever their batch is.
    #[inline]
    pub(super) fn needs_room(&mut self, in_probe: u32, commits: &CommitRate, now: Mono) -> bool {
        let Some(step) = STEPS.get(self.step) else { return false };
        let held = self.in_batch.max(in_probe).min(self.in_flight);
        let is_nearly_full = held >= step.held_max;
        if is_nearly_full && commits.is_wearing(now) && self.may_begin_trial(now) {
            self.trial = Trial::Open { full_for: Duration::ZERO, full_since: None };
            self.last_trial_at = Some(now);
        }
        let Trial::Open { full_since, .. } = &mut self.trial else { return is_nearly_full };
        if self.in_flight == step.window {
            *full_since = Some(now);
        }
        false
    }

    /// The last trial may have lowered the commit rate enough, which takes a period to show.
    fn may_begin_trial(&self, now: Mono) -> bool {
        matches!(self.trial, Trial::Unused)
            && self.last_trial_at.is_none_or(|at| elapsed(at, now) >= RATE_PERIOD)
    }

    #[inline]
    pub(super) fn on_ack(&mut self, now: Mono) {
        // The message may be older than the connection's first automatic hold, and was then not counted.
        self.in_flight = self.in_flight.saturating_sub(1);
        if let Trial::Open { full_for, full_since } = &mut self.trial
            && let Some(since) = full_since.take()
        {
            *full_for += elapsed(since, now);
            if *full_for >= TRIAL_FULL_MAX {
                self.trial = Trial::Failed;
            }
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight == 0
    }
}

/// Whether the gateway has made more than [`COMMITS_PER_SECOND_MAX`] in the last whole [`RATE_PERIOD`].
#[derive(Debug, Default)]
pub(super) struct CommitRate {
    period_start: Mono,
    commits: u64,
    was_wearing: bool,
}

impl CommitRate {
    pub(super) fn on_commit(&mut self, now: Mono) {
        self.commits += 1;
        let period = elapsed(self.period_start, now);
        if period >= RATE_PERIOD {
            let was_wearing = self.commits > COMMITS_PER_SECOND_MAX * period.as_secs();
            *self = Self { period_start: now, commits: 0, was_wearing };
        }
    }

    fn is_wearing(&self, now: Mono) -> bool {
        self.was_wearing && elapsed(self.period_start, now) < RATE_PERIOD
    }
}

fn elapsed(since: Mono, now: Mono) -> Duration {
    Duration::from_micros(now.0.saturating_sub(since.0))
}
