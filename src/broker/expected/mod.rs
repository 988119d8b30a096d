//! Expected devices: which of them are overdue, and their state topics.
//!
//! A device is *overdue* once it has published nothing for the `within` of its rule, and stays so until it
//! publishes. The time is monotonic. It begins when the device is [set](Broker::set_expected), so after a start
//! every device has its full time, and nothing needs to be stored for a message.
//!
//! A message only notes its time. The device's one timer finds that when it expires, and is set again. So a
//! healthy device costs one timer for each `within`, and no tick visits a device that is not due.
//!
//! The state topic follows the device: a state is published whenever the retained message differs from it. It has
//! no publisher, so like a will it is dropped by a full queue, and is tried again if the disk is full.
//!
//! Bound: [`DEVICES_MAX`](tidegate_model::expected::DEVICES_MAX), and the former devices whose state topics are
//! still to be deleted.

mod device;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::api::TransactionId;
use tidegate_model::expected::{ExpectedDevice, NameKind};
use tidegate_model::status::{OVERDUE_NAMED_MAX, Overdue, OverdueDevice};
use tidegate_model::text::{duration, name};
use tidegate_model::{Message, Now, SessionKey, Wall};
use tracing::{info, warn};

use crate::Broker;
use crate::dispatch::Dispatcher;
use crate::transactions::planned_messages;
use device::Device;

impl Broker {
    /// Replaces the expected devices. One that stays keeps its time and its state. Call it after
    /// [`restore`](Self::restore) even without any, so that the state topics of former ones are deleted.
    pub fn set_expected(&mut self, devices: Vec<ExpectedDevice>, now: Now) {
        self.expected.set(&mut self.dispatcher, devices, now);
    }

    /// The overdue devices, of which at most `listed_max` are listed.
    pub fn overdue(&self, listed_max: usize, now: Now) -> Overdue {
        let Expected { devices, overdue, .. } = &self.expected;
        let calendar = self.calendar();
        let listed = overdue.iter().take(listed_max);
        Overdue {
            count: overdue.len() as u64,
            devices: listed.filter_map(|(_, name)| devices.get(name)?.status(calendar, now)).collect(),
            longest_ms: overdue.last().map_or(0, |(Reverse(since), _)| calendar.age_millis(*since, now.wall)),
        }
    }

    /// The device with this user name or client ID, if it is overdue.
    pub fn overdue_device(&self, name: &str, now: Now) -> Option<OverdueDevice> {
        self.expected.devices.get(name)?.status(self.calendar(), now)
    }

    /// The memory of the expected devices, in bytes.
    pub fn expected_memory(&self) -> usize {
        self.expected.memory_bytes
    }
}

/// The expected devices by name, and the former ones that have left a row.
#[derive(Debug, Default)]
pub(crate) struct Expected {
    devices: HashMap<Arc<str>, Device>,
    /// The overdue devices, each with the time at which it became so, the latest first.
    overdue: BTreeSet<(Reverse<Wall>, Arc<str>)>,
    memory_bytes: usize,
}

impl Expected {
    /// Whether no message needs to be noted.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.devices.is_empty()
    }

    /// Restores the row of a device, and ignores other rows.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) {
        if let Some(device) = Device::from_row(key, value) {
            self.devices.insert(device.name().clone(), device);
        }
    }

    fn set(&mut self, dispatcher: &mut Dispatcher, rules: Vec<ExpectedDevice>, now: Now) {
        self.memory_bytes = rules.iter().map(ExpectedDevice::memory).sum();
        let mut former = std::mem::take(&mut self.devices);

        for rule in rules {
            let mut device = former.remove(&rule.name).unwrap_or_else(|| Device::new(rule.name.clone()));
            device.set_rule(dispatcher, Some(rule), now.mono);
            self.devices.insert(device.name().clone(), device);
        }
        for (name, mut device) in former {
            device.set_rule(dispatcher, None, now.mono);
            self.devices.insert(name, device);
        }

        let overdue = self.devices.values().filter_map(overdue_entry);
        self.overdue = overdue.collect();
    }

    /// Notes a message that the session `key` wants to publish. It counts if the ACL allows it, also if it then
    /// finds no room: that is no fault of the device.
    #[inline(never)]
    pub(crate) fn note_message(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        message: &Message,
        now: Now,
    ) {
        let topic = message.topic();
        for kind in [NameKind::User, NameKind::Client] {
            let session = &dispatcher.sessions[key];
            let own_name = match kind {
                NameKind::User => session.user(),
                NameKind::Client => Some(session.client_id()),
            };
            let Some(device) = own_name.and_then(|name| self.devices.get_mut(name)) else { continue };
            let counts = device.awaits(kind, topic)
                && session.kind().is_client()
                && session.may_publish_to(topic)
                && dispatcher.topic_is_valid(topic, false);
            if !counts {
                continue;
            }

            if let Some(entry) = overdue_entry(device) {
                if self.overdue.len() <= OVERDUE_NAMED_MAX {
                    info!("The device {} publishes again", name(device.name()));
                }
                self.overdue.remove(&entry);
            }
            device.note_message(dispatcher, now);
        }
    }

    /// Notes the messages of a transaction that its client commits or prepares. Those of an aborted one were
    /// never published.
    pub(crate) fn note_transaction(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: TransactionId,
        now: Now,
    ) {
        if self.is_unused() {
            return;
        }
        let transaction = dispatcher.sessions[key].transactions().and_then(|open| open.get(&id));
        let messages: Vec<Message> = transaction.into_iter().flat_map(planned_messages).cloned().collect();
        for message in &messages {
            self.note_message(dispatcher, key, message, now);
        }
    }

    /// Reviews the device whose timer has expired.
    pub(crate) fn timer_expired(&mut self, dispatcher: &mut Dispatcher, device_name: &str, now: Now) {
        let Some(device) = self.devices.get_mut(device_name) else { return };
        let was_overdue = device.overdue_since().is_some();
        device.timer_expired(dispatcher, now);

        if !was_overdue && let Some(entry) = overdue_entry(device) {
            self.overdue.insert(entry);
            // A switch that fails takes hundreds of devices with it, whose lines would wear the card.
            if self.overdue.len() <= OVERDUE_NAMED_MAX {
                let silence = duration(device.silent_millis(now.mono));
                warn!("The device {} is overdue: no expected message for {silence}", name(device_name));
            }
        }
        if device.is_finished() {
            self.devices.remove(device_name);
        }
    }

    /// Compares the index and the timers with a full scan. Returns the number of timers.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check(&self, dispatcher: &Dispatcher) -> usize {
        let expected = self.devices.values().filter_map(overdue_entry);
        assert_eq!(expected.collect::<BTreeSet<_>>(), self.overdue, "I4: overdue devices");
        self.devices.values().filter(|device| device.check_timer(dispatcher)).count()
    }
}

/// The device's entry in [`Expected::overdue`], if it has one.
fn overdue_entry(device: &Device) -> Option<(Reverse<Wall>, Arc<str>)> {
    Some((Reverse(device.overdue_since()?), device.name().clone()))
}
