//! The devices that must publish, as the `[[expect]]` rules declare them.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::memory::heap_bytes;

/// The most devices that are expected.
pub const DEVICES_MAX: usize = 10_000;
/// The memory of a device in the broker's tables and timers, without its texts.
const DEVICE_BYTES: usize = 512;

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
    /// No other device has this name, not even one of the other kind.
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

impl ExpectedDevice {
    /// The memory that the broker needs for the device, in bytes. It keeps the state topic twice.
    pub fn memory(&self) -> usize {
        let topics = [&self.filter, &self.state_topic, &self.state_topic].into_iter().flatten();
        DEVICE_BYTES + heap_bytes(self.name.len()) + topics.map(|text| heap_bytes(text.len())).sum::<usize>()
    }
}
