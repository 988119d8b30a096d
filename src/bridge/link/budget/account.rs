//! The count of one bridge, what its budget has saved, and the note that keeps both. Pure.
//!
//! The note is *ahead* of the count by about an hour's traffic, and is written again before the count reaches
//! it. So after a power cut the count is too high by that much, and never too low. A clean stop stores the
//! exact count. Nothing is reserved before a byte is counted, and the first reservation is small: a gateway
//! that restarts again and again loses less each time than its connection costs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tidegate_model::status::{BudgetStatus, DataUsage};
use tidegate_model::{Calendar, Wall};

use super::WireBytes;
use super::period::{DAY_MILLIS, MONTH_MILLIS, Missed, Period};
use crate::config::budget::{BudgetConfig, CONNECTION_BYTES};

const HOUR_MILLIS: u64 = 3_600_000;
/// The smallest and the largest reservation.
const RESERVED_BYTES: (u64, u64) = (4_000, 16_000_000);
/// A reservation takes at most this part of a budget with its grants, or of a count beyond that.
const RESERVED_PART_MAX: u64 = 1_000;
/// It is at most so many times the one before.
const RESERVED_GROWTH_MAX: u64 = 16;
/// The budget is spread in steps of this length.
pub(super) const STEP_MILLIS: u64 = 1_000;
/// A budget makes the pause between rejected attempts no longer than this.
const ATTEMPT_PAUSE_MILLIS_MAX: u64 = 12 * HOUR_MILLIS;

/// The account of a bridge. All its links share it, and so do those that a reload starts in their place.
#[derive(Clone, Debug, Default)]
pub struct SharedAccount(Arc<Mutex<Account>>);

impl SharedAccount {
    /// Adds to the budget of this period; messages may use it at once. Returns the state after that, and the
    /// note to store. `None`: the bridge has no budget, or has not started.
    pub fn grant(&self, bytes: u64, now: Wall) -> Option<(DataUsage, Box<str>)> {
        let mut account = self.lock();
        account.budget?;
        account.advance(now);
        let count = &mut account.count;
        (count.granted, count.held_millis) = (count.granted.saturating_add(bytes), None);
        count.saved = count.saved.map(|saved| saved.max(0.0) + bytes as f64);
        Some((account.usage(now), account.note(0, now)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Account> {
        // A panic ends the process.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the note holds.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Count {
    period: Period,
    /// The period's age up to which the budget is spread.
    age_millis: u64,
    /// Since 1970.
    day: u64,
    today: u64,
    bytes: u64,
    received: u64,
    /// Topics and payloads of high priority.
    high: u64,
    granted: u64,
    /// The part of the budget that time has released and nothing has used; negative: a debt. `None`: the
    /// bridge has had no budget.
    saved: Option<f64>,
    /// For so long messages have waited for the budget, without outages. `None`: none wait.
    held_millis: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<Previous>,
}

/// The count of the period before, if a wrong date may have ended it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Previous {
    missed: Missed,
    bytes: u64,
    received: u64,
    high: u64,
    granted: u64,
}

impl Count {
    /// Goes on to the next period, or back to the previous one, if it is time. `true`: a new one has begun.
    fn renew(&mut self, calendar: &Calendar, now: Wall) -> bool {
        let Self { age_millis, day, today, bytes, received, high, granted, held_millis, .. } = *self;
        let blank = Self { day, today, held_millis, ..Self::default() };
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
        let previous = missed.map(|missed| Previous { missed, bytes, received, high, granted });
        *self = Self { period, previous, ..blank };
        true
    }
}

/// The last note.
#[derive(Clone, Copy, Debug, Default)]
struct Noted {
    at: Wall,
    /// The count at that time, and how far the note is ahead of it.
    bytes: u64,
    reserved: u64,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Account {
    count: Count,
    budget: Option<BudgetConfig>,
    calendar: Arc<Calendar>,
    /// When the period was looked at last. `None`: no link has opened the account.
    advanced_at: Option<Wall>,
    length_millis: u64,
    /// Fixed costs in a day, by the name of the link.
    fixed: BTreeMap<String, u64>,
    /// The links whose messages wait for the budget, and whether each is up. And when that was last so.
    holders: BTreeMap<String, bool>,
    held_at: Wall,
    /// Estimates for messages that were sent and are not counted yet.
    unreported: u64,
    noted: Noted,
}

// The count.
impl Account {
    /// A link has attached. Only the first one's `note` counts: from then on the account knows better.
    pub(super) fn open(&mut self, budget: Option<BudgetConfig>, note: Option<&str>, now: Wall) {
        let renews = budget.unwrap_or_default().renews;
        let period = Period::around(renews, &self.calendar, now);
        if self.advanced_at.take().is_none() {
            let noted = note.and_then(|note| serde_json::from_str(note).ok());
            self.count = noted.unwrap_or(Count { period, ..Count::default() });
            self.noted = Noted { at: now, bytes: self.count.bytes, reserved: 0 };
        }
        self.budget = budget;
        self.count.held_millis.take_if(|_| budget.is_none());
        self.advance(now);
        if self.count.period.renews() != renews {
            // The count stays, since some of it may belong to this period.
            let period = self.count.period.moved(renews, &self.calendar, now);
            (self.count, self.advanced_at) =
                (Count { period, saved: None, previous: None, ..self.count }, None);
            self.advance(now);
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.advanced_at.is_some()
    }

    pub(super) fn set_calendar(&mut self, calendar: Arc<Calendar>) {
        self.calendar = calendar;
    }

    /// Begins a new day or period if it is time, and spreads the budget up to `now`.
    pub(super) fn advance(&mut self, now: Wall) {
        if self.advanced_at.is_some_and(|at| now.millis_since(at) < STEP_MILLIS) {
            return;
        }
        self.advanced_at = Some(now);
        let (count, calendar) = (&mut self.count, &*self.calendar);
        if count.renew(calendar, now) {
            self.noted = Noted { at: now, ..Noted::default() };
        }
        let day = calendar.date(now).0 / DAY_MILLIS;
        if std::mem::replace(&mut count.day, day) != day {
            count.today = 0;
        }
        self.length_millis = count.period.measure(calendar, now);
        let age = count.period.age_millis(calendar, now);
        let passed = age.saturating_sub(std::mem::replace(&mut count.age_millis, age));
        self.count.saved = self.budget.map(|_| self.spread(passed));
    }

    /// The driver has counted these bytes. They replace `estimated` ones.
    pub(super) fn count(&mut self, bytes: WireBytes, estimated: u64) {
        let (count, total) = (&mut self.count, bytes.total());
        count.bytes = count.bytes.saturating_add(total);
        count.today = count.today.saturating_add(total);
        count.received = count.received.saturating_add(bytes.received);
        count.saved = count.saved.map(|saved| saved - total as f64);
        self.unreported -= estimated;
    }

    /// The next note, if the count is about to reach the last one, or if that is far ahead for a day.
    pub(super) fn poll_note(&mut self, now: Wall) -> Option<Box<str>> {
        let Noted { at, bytes, reserved } = self.noted;
        let (used, millis) =
            ((self.count.bytes + self.unreported).saturating_sub(bytes), now.millis_since(at));
        let is_stale = millis >= DAY_MILLIS && reserved > RESERVED_BYTES.0;
        if used <= reserved / 4 * 3 && !is_stale {
            return None;
        }
        let total = self.budget.map_or(u64::MAX, |budget| budget.bytes.saturating_add(self.count.granted));
        let most = total.max(self.count.bytes) / RESERVED_PART_MAX;
        let hourly = used.saturating_mul(HOUR_MILLIS) / millis.max(1);
        let reserved = hourly.min(reserved * RESERVED_GROWTH_MAX).min(most);
        Some(self.note(reserved.clamp(RESERVED_BYTES.0, RESERVED_BYTES.1), now))
    }

    /// The next note, if the last one does not cover so many more bytes.
    pub(super) fn note_for(&mut self, bytes: u64, now: Wall) -> Option<Box<str>> {
        let is_covered = self.count.bytes + self.unreported + bytes <= self.noted.bytes + self.noted.reserved;
        (!is_covered).then(|| self.note(bytes + RESERVED_BYTES.0, now))
    }

    /// The note with the exact count. `None`: the last one has it.
    pub(super) fn exact_note(&mut self, now: Wall) -> Option<Box<str>> {
        let Noted { bytes, reserved, .. } = self.noted;
        (reserved > 0 || bytes != self.count.bytes).then(|| self.note(0, now))
    }

    fn note(&mut self, reserved: u64, now: Wall) -> Box<str> {
        let ahead = self.unreported + reserved;
        self.noted = Noted { at: now, bytes: self.count.bytes + self.unreported, reserved };
        let Count { bytes, today, saved, .. } = self.count;
        let saved = saved.map(|saved| saved - ahead as f64);
        let count = Count { bytes: bytes + ahead, today: today + ahead, saved, ..self.count };
        serde_json::to_string(&count).expect("numbers with names are JSON").into()
    }

    /// Without what only a link knows: what it holds, and how long its packs wait.
    pub(super) fn usage(&self, now: Wall) -> DataUsage {
        let Count { period, today, bytes, received, high, granted, .. } = self.count;
        let left = self.length_millis.saturating_sub(period.age_millis(&self.calendar, now));
        let counted = period.counted_millis(&self.calendar, now).max(HOUR_MILLIS);
        let to_come = |so_far: u64| (so_far as f64 * left as f64 / counted as f64) as u64;
        let budget = self.budget.map(|budget| BudgetStatus {
            bytes: budget.bytes,
            granted_bytes: granted,
            saved_bytes: self.available() as u64,
            fixed_bytes: self.fixed_left() as u64,
            ..BudgetStatus::default()
        });
        // A budget ends the growth, but not that of what it never holds.
        let most = budget.filter(|budget| bytes <= budget.total_bytes()).map_or(u64::MAX, |budget| {
            let unheld = to_come(received.saturating_add(high)).max(budget.fixed_bytes);
            budget.total_bytes().max(bytes.saturating_add(unheld))
        });
        DataUsage {
            today_bytes: today,
            period_bytes: bytes,
            period_received_bytes: received,
            forecast_bytes: bytes.saturating_add(to_come(bytes)).min(most),
            period_ms: self.length_millis,
            period_left_ms: left,
            period_ends: self.calendar.is_set().then(|| self.calendar.date(now).0.saturating_add(left)),
            budget,
        }
    }
}

// The budget. Without one these mean nothing.
impl Account {
    /// `None`: the link has stopped.
    pub(super) fn set_fixed(&mut self, link: &str, bytes_per_day: Option<u64>) {
        match bytes_per_day {
            Some(bytes) => self.fixed.insert(link.to_owned(), bytes),
            None => self.fixed.remove(link),
        };
    }

    /// A message was sent that is expected to cost `estimate`. `high`: its own bytes, if it has high priority.
    /// They come out of the part that is set aside for it, as long as that lasts.
    pub(super) fn spend(&mut self, estimate: u64, high: u64) {
        let covered = high.min(self.high_left());
        self.count.high = self.count.high.saturating_add(high);
        self.count.saved = self.count.saved.map(|saved| saved + covered as f64);
        self.unreported += estimate;
    }

    /// What messages of normal priority may use now.
    pub(super) fn available(&self) -> f64 {
        self.count.saved.unwrap_or(0.0).min(self.pool() - self.fixed_left()) - self.unreported as f64
    }

    /// The budget's share of one day, or of what is left of the last one.
    pub(super) fn day_share(&self) -> f64 {
        let shared = self.budget.unwrap_or_default().shared_bytes();
        shared as f64 * self.left_millis().min(DAY_MILLIS) as f64 / self.length_millis.max(1) as f64
    }

    /// When so many more bytes will have been saved, or else the period ends.
    pub(super) fn millis_to_save(&self, bytes: f64) -> u64 {
        let unreleased = self.pool() - self.count.saved.unwrap_or(0.0);
        let is_in_reach = self.available() + bytes <= self.pool() - self.fixed_left() && bytes < unreleased;
        (self.left_millis() as f64 * if is_in_reach { bytes / unreleased } else { 1.0 }) as u64
    }

    /// Messages of this link wait for the budget. Returns for how long those of the bridge have done so while
    /// their link was up.
    pub(super) fn hold(&mut self, link: &str, is_up: bool, now: Wall) -> u64 {
        self.count_hold(now);
        self.holders.insert(link.to_owned(), is_up);
        *self.count.held_millis.get_or_insert(0)
    }

    pub(super) fn is_held(&self) -> bool {
        self.count.held_millis.is_some()
    }

    /// Messages of this link wait no more. The hold ends with that of the last link.
    pub(super) fn end_hold(&mut self, link: &str, now: Wall) {
        if self.leave_hold(link, now) && self.holders.is_empty() {
            self.count.held_millis = None;
        }
    }

    /// As [`end_hold`](Self::end_hold), but a link that starts in its place goes on with the hold. Returns
    /// whether this one had a part in it.
    pub(super) fn leave_hold(&mut self, link: &str, now: Wall) -> bool {
        self.count_hold(now);
        self.holders.remove(link).is_some()
    }

    fn count_hold(&mut self, now: Wall) {
        let passed = now.millis_since(self.held_at);
        self.held_at = self.held_at.max(now);
        if self.holders.values().any(|is_up| *is_up) {
            self.count.held_millis = self.count.held_millis.map(|millis| millis.saturating_add(passed));
        }
    }

    /// With this pause, the attempts of all links take half of the budget.
    pub(super) fn attempt_pause_millis_min(&self) -> u64 {
        let bytes = 2 * CONNECTION_BYTES * self.fixed.len().max(1) as u64;
        self.budget
            .map_or(0, |budget| (MONTH_MILLIS * bytes / budget.bytes.max(1)).min(ATTEMPT_PAUSE_MILLIS_MAX))
    }

    /// What is saved after `millis` have passed: what was not released is spread evenly over the time that
    /// was left. A period begins with the share of a day, and a debt beyond that share is spread too.
    fn spread(&self, millis: u64) -> f64 {
        let (pool, share) = (self.pool(), self.day_share());
        let part = millis as f64 / (self.left_millis() + millis).max(1) as f64;
        self.count.saved.map_or(share, |saved| saved + (pool - saved) * part).min(pool).max(-share)
    }

    /// What is left of the period's budget for the fixed costs and for normal and low priority.
    fn pool(&self) -> f64 {
        let Count { granted, high, bytes, .. } = self.count;
        let budget = self.budget.unwrap_or_default();
        budget.shared_bytes() as f64 + granted as f64 + high.min(budget.high_bytes()) as f64 - bytes as f64
    }

    fn high_left(&self) -> u64 {
        self.budget.unwrap_or_default().high_bytes().saturating_sub(self.count.high)
    }

    fn fixed_left(&self) -> f64 {
        self.fixed.values().sum::<u64>() as f64 * self.left_millis() as f64 / DAY_MILLIS as f64
    }

    fn left_millis(&self) -> u64 {
        self.length_millis.saturating_sub(self.count.age_millis)
    }
}
