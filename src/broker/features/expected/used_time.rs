//! The time that silent devices have used of their `within`, across restarts and power cuts.
//!
//! While a device is *unheard* since the start, its used time is stored at each eighth of `within`, at least hourly,
//! and at an orderly stop. The next start continues from there, and downtime never counts. A message clears it.
//!
//! The time is counted in *uptime*, the sum of all runs, which has one row. A device's row has only the uptime at
//! which its silence began. So that row is written once, and one commit serves all devices.
//!
//! Clearing a used time needs no commit of its own: it goes with the next one that somebody waits for, or with the
//! next uptime. It gets one only where that is cheap, which is for the last unheard device and on a small site.

use std::collections::BTreeSet;
use std::time::Duration;

use tidegate_model::Mono;
use tidegate_model::storage::RowSpace;
use tidegate_model::varint::{put_varint, take_varint};

use super::DeviceId;
use super::names::DevicesByName;
use super::rows::UPTIME_KEY;
use crate::core::ports::Port;
use crate::core::{Timer, Timers};
use crate::state::journal::Journal;

/// The used time is stored each time `within` divided by this number has passed.
const WITHIN_DIVISOR: u32 = 8;
/// The longest time between two writes of a used time.
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// With up to this many devices, a used time is cleared at once. A timer switch may cut the power just after a
/// meter's daily message, and the meter must not become overdue by that.
const SMALL_SITE_DEVICES_MAX: usize = 10;

/// The devices whose used time must be stored or cleared, and when.
#[derive(Debug, Default)]
pub(super) struct UsedTimes {
    /// The uptime in the store. `None`: it has no such row.
    stored_millis: Option<u64>,
    /// When the uptime was `stored_millis`. `None`: the devices have not been set yet.
    stored_at: Option<Mono>,
    /// The devices that have not published in this run, and are not overdue.
    unheard: BTreeSet<DeviceId>,
    /// The devices that have published, and whose used time is still in the store.
    heard: Vec<DeviceId>,
    is_small_site: bool,
    timer: Option<Mono>,
}

impl UsedTimes {
    pub(super) fn restore_uptime(&mut self, mut value: &[u8]) {
        self.stored_millis = take_varint(&mut value);
    }

    /// The uptime at `now`. That of this run begins with the first call.
    pub(super) fn uptime_millis(&mut self, now: Mono) -> u64 {
        let stored_at = *self.stored_at.get_or_insert(now);
        self.stored_millis.unwrap_or(0).saturating_add(now.millis_since(stored_at))
    }

    /// Starts over with the devices of new rules, whose rows are up to date.
    pub(super) fn reset(&mut self, core: &mut impl Port, names: &DevicesByName) {
        let unheard = names.devices().filter(|device| device.is_unheard());
        self.unheard = unheard.map(|device| device.id().clone()).collect();
        self.heard.clear();
        self.is_small_site = names.devices().count() <= SMALL_SITE_DEVICES_MAX;

        if names.devices().all(|device| device.within().is_none()) && self.stored_millis.take().is_some() {
            core.journal().delete(RowSpace::Broker, UPTIME_KEY.into());
        }
        self.set_timer(core.timers(), names);
    }

    /// Records that an unheard device has published, or has become overdue.
    pub(super) fn end_silence(&mut self, journal: &mut Journal, names: &mut DevicesByName, id: DeviceId) {
        self.unheard.remove(&id);
        if names.device(&id).is_some_and(|device| device.has_stored_silence()) {
            self.heard.push(id);
        }
        if self.is_small_site || self.unheard.is_empty() {
            self.clear_heard(journal, names);
        }
    }

    /// Whether [`clear_heard`](Self::clear_heard) has work.
    #[inline]
    pub(super) fn has_heard(&self) -> bool {
        !self.heard.is_empty()
    }

    /// Deletes the used times of the devices that have published.
    #[inline(never)]
    pub(super) fn clear_heard(&mut self, journal: &mut Journal, names: &mut DevicesByName) {
        for id in std::mem::take(&mut self.heard) {
            if let Some(device) = names.device_mut(&id) {
                device.clear_stored_silence(journal);
                journal.split_point();
            }
        }
    }

    pub(super) fn timer_expired(&mut self, core: &mut impl Port, names: &mut DevicesByName, now: Mono) {
        self.timer = None;
        // Leave out the devices whose interval has only begun: most publish before it ends, and then need no row.
        self.store(core.journal(), names, now, |within| interval(within) / 2);
        self.set_timer(core.timers(), names);
    }

    /// Stores all used times, before an orderly stop.
    pub(super) fn store_all(&mut self, journal: &mut Journal, names: &mut DevicesByName, now: Mono) {
        self.store(journal, names, now, |_| Duration::ZERO);
    }

    /// Stores the used time of each unheard device that has used at least `used_min` of its `within`.
    fn store(
        &mut self,
        journal: &mut Journal,
        names: &mut DevicesByName,
        now: Mono,
        used_min: fn(Duration) -> Duration,
    ) {
        // Clear the used times of devices that have published first, or the new uptime would add to them.
        self.clear_heard(journal, names);

        let is_due = |id: &&DeviceId| {
            names.device(id).is_some_and(|device| {
                let has_used_enough =
                    device.within().is_some_and(|within| device.silence(now) >= used_min(within));
                device.has_stored_silence() || has_used_enough
            })
        };
        let due: Vec<DeviceId> = self.unheard.iter().filter(is_due).cloned().collect();
        if due.is_empty() {
            return;
        }

        let uptime_millis = self.store_uptime(journal, now);
        for id in due {
            if let Some(device) = names.device_mut(&id) {
                device.store_silence(journal, uptime_millis, now);
                journal.split_point();
            }
        }
    }

    fn store_uptime(&mut self, journal: &mut Journal, now: Mono) -> u64 {
        let millis = self.uptime_millis(now);
        self.stored_millis = Some(millis);
        self.stored_at = Some(now);

        let mut value = Vec::new();
        put_varint(&mut value, millis);
        journal.put(RowSpace::Broker, UPTIME_KEY.into(), value.into());
        journal.make_urgent();
        millis
    }

    /// Sets the timer to when the first unheard device has used a whole interval more than the store says.
    fn set_timer(&mut self, timers: &mut Timers, names: &DevicesByName) {
        let due_at = |id: &DeviceId| {
            let device = names.device(id)?;
            let since = if device.has_stored_silence() { self.stored_at? } else { device.silent_since() };
            Some(since + interval(device.within()?))
        };
        let next = self.unheard.iter().filter_map(due_at).min();

        if let Some(at) = std::mem::replace(&mut self.timer, next) {
            timers.cancel(at, Timer::UsedTimes);
        }
        if let Some(at) = next {
            timers.set(at, Timer::UsedTimes);
        }
    }

    /// Compares the lists with a full scan. Returns whether the timer is set.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn check(&self, names: &DevicesByName) -> bool {
        let unheard = names.devices().filter(|device| device.is_unheard()).map(|device| device.id().clone());
        assert_eq!(unheard.collect::<BTreeSet<_>>(), self.unheard, "I4: unheard devices");

        let heard: BTreeSet<&DeviceId> = self.heard.iter().collect();
        for device in names.devices().filter(|device| device.has_stored_silence()) {
            assert!(device.is_unheard() || heard.contains(device.id()), "a used time gets cleared");
        }
        assert!(
            self.timer.is_some() || (self.unheard.is_empty() && heard.is_empty()),
            "used times have a timer"
        );
        self.timer.is_some()
    }
}

/// The longest time between two writes of the used time of a device that has this `within`.
fn interval(within: Duration) -> Duration {
    (within / WITHIN_DIVISOR).min(INTERVAL_MAX)
}
