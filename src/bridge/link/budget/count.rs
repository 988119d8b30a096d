//! The data usage of one budget period, as the local broker stores it in the bridge's saved state.

use serde::{Deserialize, Serialize};
use tidegate_model::bridge::alarms::AlarmPublishers;
use tidegate_model::{Calendar, Wall};

use super::WireBytes;
use super::period::{BudgetPeriod, MissedPeriod};

/// A bridge's data usage in the current period. The names of the fields are those of the stored JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PeriodUsage {
    pub period: BudgetPeriod,
    /// The budget period's age when `saved` was last brought up to date.
    pub age_millis: u64,
    /// The current day, in days since 1970.
    pub day: u64,
    /// The bytes used on `day`.
    pub today: u64,
    /// The bytes used in this period, in both directions.
    pub bytes: u64,
    /// The part of `bytes` that came from the central broker.
    pub received: u64,
    /// The bytes of the topics and payloads that were sent with high priority.
    pub high: u64,
    /// The estimated uplink bytes, headers included, of this period's messages of high priority.
    pub high_cost: u64,
    /// The estimated uplink bytes, headers included, of this period's messages of low priority.
    pub low_cost: u64,
    /// The bytes that operators have added to this period's budget.
    pub granted: u64,
    /// The savings: bytes that have become available and were not used. Negative for a debt. `None`: the
    /// bridge has had no budget.
    pub saved: Option<f64>,
    /// How long messages have waited for the budget, not counting outages. `None`: none wait.
    pub held_millis: Option<u64>,
    /// Whether normal priority has waited at the latest hold, and not only low priority.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub holds_normal: bool,
    #[serde(skip_serializing_if = "AlarmPublishers::is_empty")]
    pub alarm_publishers: AlarmPublishers,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<PreviousPeriodUsage>,
}

/// The data usage of the previous budget period. It is kept in case a wrong date has ended that period early.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct PreviousPeriodUsage {
    missed: MissedPeriod,
    bytes: u64,
    received: u64,
    high: u64,
    granted: u64,
}

impl PeriodUsage {
    pub(super) fn new(period: BudgetPeriod) -> Self {
        Self { period, ..Self::default() }
    }

    pub(super) fn add(&mut self, bytes: WireBytes) {
        self.bytes = self.bytes.saturating_add(bytes.total());
        self.today = self.today.saturating_add(bytes.total());
        self.received = self.received.saturating_add(bytes.received);
        self.saved = self.saved.map(|saved| saved - bytes.total() as f64);
    }

    /// Resets the usage if the next budget period is due, or returns to the previous period if a wrong date
    /// had ended it early. Returns whether a new period has begun.
    pub(super) fn renew(&mut self, calendar: &Calendar, now: Wall) -> bool {
        let Self { age_millis, day, today, bytes, received, high, granted, held_millis, .. } = *self;
        let blank = Self { day, today, held_millis, holds_normal: self.holds_normal, ..Self::default() };
        // Resume the previous period and its usage if the clock was corrected backwards: a boot with a future
        // date renewed the budget too early, and it must not be spent twice.
        if let Some(previous) = self.previous
            && let Some(period) = previous.missed.resumed(calendar, now)
        {
            *self = Self {
                period,
                bytes: bytes.saturating_add(previous.bytes),
                received: received.saturating_add(previous.received),
                high: high.saturating_add(previous.high),
                granted: granted.saturating_add(previous.granted),
                ..blank
            };
            return false;
        }
        let Some(period) = self.period.next(calendar, now) else { return false };
        let missed = self.period.missed(age_millis, calendar, now);
        let previous = missed.map(|missed| PreviousPeriodUsage { missed, bytes, received, high, granted });
        *self = Self { period, previous, ..blank };
        true
    }

    /// Moves the budget's renewal to the day `renews` of the month. The bytes used so far stay counted, since
    /// some of them may belong to the new period.
    pub(super) fn move_renewal(&mut self, renews: u8, calendar: &Calendar, now: Wall) {
        self.period = self.period.moved(renews, calendar, now);
        self.saved = None;
        self.low_cost = 0;
        self.previous = None;
    }
}
