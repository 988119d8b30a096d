//! Expected devices: which of them are overdue, and their state topics.
//!
//! A *device* is a pair of a name and a filter, so a client that publishes for many sensors has many. A device is
//! *overdue* once it has published nothing for the `within` of its rule, and stays so until it publishes. The time
//! is monotonic, and begins when the device is [set](Broker::set_expected).
//!
//! A message only records its time. The device's one timer finds that when it expires, and is set again. So a
//! healthy device costs one timer for each `within`, and nothing is stored for its messages.
//!
//! The state topic follows the device: a state is [published](crate::core::publish::states) whenever the retained
//! message differs from it.
//!
//! | module | owns |
//! |---|---|
//! | `device` | one device's timer and state topic |
//! | `names` | the devices of each name, and their filters |
//! | `succession` | which rule keeps which state when the rules change |
//! | `used_time` | the silence that adds up across restarts |
//! | `rows` | the format in the store |
//!
//! Bound: [`DEVICES_MAX`](tidegate_model::expected::DEVICES_MAX), and the former devices whose state topics are
//! still to be deleted.

mod device;
mod names;
mod rows;
mod succession;
mod used_time;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_model::api::TransactionId;
use tidegate_model::expected::{ExpectedDevice, NameKind, devices_memory};
use tidegate_model::status::{OVERDUE_NAMED_MAX, OverdueDevice, OverdueDevices};
use tidegate_model::text::duration;
use tidegate_model::{Message, Mono, Now, SessionKey, Wall};
use tracing::{info, warn};

use crate::Broker;
use crate::core::publish::states::StatePort;
use crate::core::timers::DeviceId;
use crate::state::journal::Journal;
use crate::state::queue::table::Queues;
use crate::state::session::transaction::Transaction;
use device::{Device, RuleAssignment};
use names::DevicesByName;
use rows::{EncodedRows, StoredDevice};
use succession::FormerDeviceKey;
use used_time::UsedTimes;

impl Broker {
    /// The overdue devices, of which at most `listed_max` are listed.
    pub fn overdue(&self, listed_max: usize, now: Now) -> OverdueDevices {
        let ExpectedDevices { names, overdue, .. } = &self.expected;
        let calendar = self.calendar();
        let listed = overdue.iter().take(listed_max);
        OverdueDevices {
            count: overdue.len() as u64,
            devices: listed.filter_map(|(_, id)| names.device(id)?.status(calendar, now)).collect(),
            longest_ms: overdue.last().map_or(0, |(Reverse(since), _)| calendar.age_millis(*since, now.wall)),
        }
    }

    /// The overdue devices with this user name or client ID.
    pub fn overdue_named<'a>(
        &'a self,
        name: &str,
        now: Now,
    ) -> impl Iterator<Item = OverdueDevice> + use<'a> {
        let devices = self.expected.names.devices_of(name).iter();
        devices.filter_map(move |device| device.status(self.calendar(), now))
    }

    /// The memory of the expected devices, in bytes.
    pub fn expected_memory(&self) -> usize {
        self.expected.memory_bytes
    }
}

/// The expected devices, and the former ones that have left a state.
#[derive(Debug, Default)]
pub(crate) struct ExpectedDevices {
    names: DevicesByName,
    /// The overdue devices, each with the time at which it became so, the latest first.
    overdue: BTreeSet<(Reverse<Wall>, DeviceId)>,
    used_times: UsedTimes,
    /// The rows of each name, from the start until the rules are set.
    restored: BTreeMap<Arc<str>, EncodedRows>,
    memory_bytes: usize,
}

/// The devices of one name before its rules change.
#[derive(Default)]
struct FormerDevices {
    devices: Vec<Device>,
    /// What each of `devices` is recognized by.
    predecessors: Vec<FormerDeviceKey>,
    rows: EncodedRows,
}

impl ExpectedDevices {
    /// Whether no device is expected, so that no message needs to be recorded.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.names.is_empty()
    }

    /// Restores a row of the devices, and ignores other rows.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        if key == rows::UPTIME_KEY {
            self.used_times.restore_uptime(value);
        } else if let Some(name) = rows::name_in(key) {
            self.restored.entry(name).or_default().insert(key.into(), value.into());
        }
    }

    pub(crate) fn set(&mut self, core: &mut impl StatePort, rules: Vec<ExpectedDevice>, now: Mono) {
        self.memory_bytes = devices_memory(&rules);
        let uptime_millis = self.used_times.uptime_millis(now);

        let former_names = self.names.names().chain(self.restored.keys());
        let mut by_name: BTreeMap<_, _> = former_names.map(|name| (name.clone(), Vec::new())).collect();
        for rule in rules {
            by_name.entry(rule.name.clone()).or_default().push(rule);
        }

        for (name, rules) in by_name {
            let former = match self.restored.remove(&name) {
                Some(rows) => FormerDevices::restored(&name, rows, uptime_millis, core.view().queues),
                None => FormerDevices::of(self.names.remove(&name)),
            };
            let devices = former.take_rules(core, &name, rules, now);
            self.names.insert(name, devices);
            core.journal().split_point();
        }

        self.overdue = self.names.devices().filter_map(overdue_entry).collect();
        self.used_times.reset(core, &self.names);
    }

    /// Records a message that the session `key` wants to publish. It counts if the ACL allows it, also if it then
    /// finds no room: that is no fault of the device.
    #[inline(never)]
    pub(crate) fn on_message(
        &mut self,
        core: &mut impl StatePort,
        key: SessionKey,
        message: &Message,
        now: Now,
    ) {
        let topic = message.topic();
        for kind in [NameKind::User, NameKind::Client] {
            let session = &core.view().sessions[key];
            let own_name = match kind {
                NameKind::User => session.user(),
                NameKind::Client => Some(session.client_id()),
            };
            let Some(of_name) = own_name.and_then(|name| self.names.get_mut(name)) else { continue };
            let positions = of_name.awaiting(kind, topic);
            let counts = !positions.is_empty()
                && session.kind().is_client()
                && session.may_publish_to(topic)
                && core.view().topic_is_valid(topic, false);
            if !counts {
                continue;
            }

            let mut first_heard = SmallVec::<[DeviceId; 1]>::new();
            for position in positions {
                let device = of_name.device_mut(position);
                if let Some(entry) = overdue_entry(device) {
                    if self.overdue.len() <= OVERDUE_NAMED_MAX {
                        info!("The device {} publishes again", device.label());
                    }
                    self.overdue.remove(&entry);
                } else if device.is_unheard() {
                    first_heard.push(device.id().clone());
                }
                device.on_message(core, now);
            }
            for id in first_heard {
                self.used_times.end_silence(core.journal(), &mut self.names, id);
            }
        }
    }

    /// Records the messages of a transaction that its client commits or prepares. Those of an aborted one were
    /// never published.
    pub(crate) fn on_transaction(
        &mut self,
        core: &mut impl StatePort,
        key: SessionKey,
        id: TransactionId,
        now: Now,
    ) {
        if self.is_unused() {
            return;
        }
        let transaction = core.view().sessions[key].transactions().and_then(|open| open.get(&id));
        let messages: Vec<Message> =
            transaction.into_iter().flat_map(Transaction::planned_messages).cloned().collect();
        for message in &messages {
            self.on_message(core, key, message, now);
        }
    }

    /// Reviews the device whose timer has expired.
    pub(crate) fn timer_expired(&mut self, core: &mut impl StatePort, id: DeviceId, now: Now) {
        let Some(device) = self.names.device_mut(&id) else { return };
        let was_unheard = device.is_unheard();
        let was_overdue = device.overdue_since().is_some();
        device.timer_expired(core, now);

        if device.is_finished() {
            self.names.forget_finished(&id.name);
        } else if !was_overdue && let Some(entry) = overdue_entry(device) {
            self.overdue.insert(entry);
            // Limit the log rate: a failed switch makes hundreds of devices overdue at once.
            if self.overdue.len() <= OVERDUE_NAMED_MAX {
                let silence = duration(device.silence(now.mono).as_millis() as u64);
                warn!("The device {} is overdue: no expected message for {silence}", device.label());
            }
            if was_unheard {
                self.used_times.end_silence(core.journal(), &mut self.names, id);
            }
        }
    }

    /// Stores the used times that are due.
    pub(crate) fn used_times_due(&mut self, core: &mut impl StatePort, now: Mono) {
        self.used_times.timer_expired(core, &mut self.names, now);
    }

    /// Adds what is worth no commit of its own to the open batch, if that is to be committed at once anyway.
    #[inline]
    pub(crate) fn join_urgent_batch(&mut self, journal: &mut Journal) {
        if self.used_times.has_heard() && journal.is_urgent() {
            self.used_times.clear_heard(journal, &mut self.names);
        }
    }

    /// Stores all used times, before an orderly stop.
    pub(crate) fn stop(&mut self, journal: &mut Journal, now: Mono) {
        self.used_times.store_all(journal, &mut self.names, now);
    }

    /// Compares the indexes and the timers with a full scan. Returns the number of timers.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check(&self, timers: &crate::core::Timers) -> usize {
        let expected = self.names.devices().filter_map(overdue_entry);
        assert_eq!(expected.collect::<BTreeSet<_>>(), self.overdue, "I4: overdue devices");
        let of_devices = self.names.devices().filter(|device| device.check_timer(timers)).count();
        of_devices + usize::from(self.used_times.check(&self.names))
    }
}

impl FormerDevices {
    fn of(devices: Vec<Device>) -> Self {
        let predecessors = devices.iter().map(Device::as_predecessor).collect();
        let rows = devices.iter().flat_map(Device::rows).collect();
        Self { devices, predecessors, rows }
    }

    fn restored(name: &Arc<str>, rows: EncodedRows, uptime_millis: u64, queues: &Queues) -> Self {
        let mut former = Self::default();
        for (position, stored) in (0..).zip(StoredDevice::all_in(&rows)) {
            let id = DeviceId { name: name.clone(), position };
            former
                .predecessors
                .push(FormerDeviceKey { filter: stored.filter.clone(), state_topic: stored.topic.clone() });
            former.devices.push(Device::restored(id, stored, uptime_millis, queues));
        }
        Self { rows, ..former }
    }

    /// Makes a device for each of the name's new `rules`, and writes the rows that change. Behind those devices
    /// come the former ones that have a state topic to delete.
    fn take_rules(
        self,
        core: &mut impl StatePort,
        name: &Arc<str>,
        rules: Vec<ExpectedDevice>,
        now: Mono,
    ) -> Vec<Device> {
        let shares_name = rules.len() > 1;
        let taken_over = succession::assign(&rules, &self.predecessors);
        let mut former: Vec<Option<Device>> = self.devices.into_iter().map(Some).collect();
        let mut devices = Vec::with_capacity(rules.len());

        for (rule, at) in rules.into_iter().zip(taken_over) {
            let position = devices.len() as u32;
            let new = || Device::new(DeviceId { name: name.clone(), position });
            let mut device = at.and_then(|at| former[at].take()).unwrap_or_else(new);
            device.set_rule(core.timers(), RuleAssignment { position, rule: Some(rule), shares_name }, now);
            devices.push(device);
        }
        for mut device in former.into_iter().flatten() {
            let position = devices.len() as u32;
            device.set_rule(core.timers(), RuleAssignment { position, rule: None, shares_name: false }, now);
            if !device.is_finished() {
                devices.push(device);
            }
        }

        let rows = devices.iter().flat_map(Device::rows).collect();
        rows::write_changes(core.journal(), self.rows, rows);
        devices
    }
}

/// The device's entry in [`ExpectedDevices::overdue`], if it has one.
fn overdue_entry(device: &Device) -> Option<(Reverse<Wall>, DeviceId)> {
    Some((Reverse(device.overdue_since()?), device.id().clone()))
}
