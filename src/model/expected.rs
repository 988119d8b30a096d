//! The devices that must publish, as the `[[expect]]` rules declare them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::memory::heap_bytes;
use crate::text;

/// The most devices that are expected. Each pair of a name and a filter is one.
pub const DEVICES_MAX: usize = 10_000;
/// The most queues that get a device's state later, because they had no room for it.
pub const MISSED_QUEUES_MAX: usize = 16;
/// The memory of a device in the broker's tables and timers, without its texts.
const DEVICE_BYTES: usize = 512 + 16 * MISSED_QUEUES_MAX;
/// The memory of one level of a filter in the index of a name that has several.
const FILTER_LEVEL_BYTES: usize = 256;

/// Which of a client's two names identifies a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NameKind {
    /// The user name. A message of any client of that user counts.
    #[default]
    User,
    /// The client ID.
    Client,
}

impl NameKind {
    /// The key of `[[expect]]` that lists such names.
    pub fn key(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Client => "client",
        }
    }
}

/// One device, with its name filled into the topics of its rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedDevice {
    /// No other device has this name and this filter, not even one of the other kind.
    pub name: Arc<str>,
    /// What `name` is.
    pub kind: NameKind,
    /// The device is overdue once it has published nothing for this long.
    pub within: Duration,
    /// The topics that count; `None`: all.
    pub filter: Option<Box<str>>,
    /// Where the gateway publishes the device's state. No other device has this topic.
    pub state_topic: Option<Box<str>>,
}

/// The memory that the broker needs for `devices`, in bytes.
pub fn devices_memory(devices: &[ExpectedDevice]) -> usize {
    let mut names = BTreeSet::new();
    let mut bytes = 0;
    for device in devices {
        // Count the state topic twice, because the broker keeps two copies of it.
        let topics = [&device.filter, &device.state_topic, &device.state_topic].into_iter().flatten();
        bytes += DEVICE_BYTES + heap_bytes(device.name.len());
        bytes += topics.map(|text| heap_bytes(text.len())).sum::<usize>();

        if !names.insert(&device.name) {
            let filter = device.filter.as_deref().unwrap_or_default();
            bytes += heap_bytes(filter.len()) + filter.split('/').count() * FILTER_LEVEL_BYTES;
        }
    }
    bytes
}

/// How screens and the log name a device: `pump-3`, or `hub (modbus/bilge)` with the `filter` that tells it from the
/// other devices of its name.
pub fn device_label(name: &str, filter: Option<&str>) -> String {
    match filter {
        Some(filter) => format!("{} ({})", text::name(name), text::topic(filter)),
        None => text::name(name).into_string(),
    }
}
