//! The devices that `[[expect]]` declares, and that have not published in time.

use serde::{Deserialize, Serialize};

use crate::expected::{NameKind, device_label};
use crate::text::{duration, topic};

/// The most overdue devices that a status names.
pub const OVERDUE_NAMED_MAX: usize = 10;

/// The devices that have published nothing for longer than their `[[expect]]` rule allows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OverdueDevices {
    /// The number of overdue devices, listed or not.
    pub count: u64,
    /// The devices that became overdue last, the latest first.
    pub devices: Vec<OverdueDevice>,
    /// The longest time for which any device has been overdue, in milliseconds.
    pub longest_ms: u64,
}

impl OverdueDevices {
    /// The [labels](OverdueDevice::label) of the listed devices.
    pub fn labels(&self) -> Vec<String> {
        self.devices.iter().map(OverdueDevice::label).collect()
    }

    /// The number of devices that are not listed.
    pub fn unlisted(&self) -> u64 {
        self.count.saturating_sub(self.devices.len() as u64)
    }
}

/// A device that is overdue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OverdueDevice {
    /// The device's user name or client ID.
    pub name: String,
    /// Which of the two `name` is.
    pub kind: NameKind,
    /// For how long the device has been overdue, in milliseconds.
    pub overdue_ms: u64,
    /// The `within` of the device's rule, in milliseconds.
    pub within_ms: u64,
    /// The topics that count; `None`: all.
    pub filter: Option<String>,
    /// Whether other devices have the same name, as the sensors behind a hub do. `filter` tells them apart.
    pub shares_name: bool,
}

impl OverdueDevice {
    /// The device's name for a screen. That of a sensor behind a hub has its filter: `hub (modbus/bilge)`.
    pub fn label(&self) -> String {
        device_label(&self.name, self.filter.as_deref().filter(|_| self.shares_name))
    }

    /// The device's rule as a sentence: `It must publish on pump-3/level at least every 15 min.`
    pub fn expectation(&self) -> String {
        let on = self.filter.as_ref().map(|filter| format!(" on {}", topic(filter))).unwrap_or_default();
        format!("It must publish{on} at least every {}.", duration(self.within_ms))
    }

    /// Whether the messages of the client with this ID and user count for the device.
    pub fn has_client(&self, client_id: &str, user: Option<&str>) -> bool {
        match self.kind {
            NameKind::User => user == Some(&self.name),
            NameKind::Client => client_id == self.name,
        }
    }
}
