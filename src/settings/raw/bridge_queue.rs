//! `[[bridge_queue]]`

use tidegate_model::limits::LimitKey;
use tidegate_model::text::units::{Bound, Count, Size, Span};
use tidegate_model::{Overflow, QueueLimits};

use super::declare::{CENTURY_SECS, DISK_BYTES_MAX, KIB, Seconds, keys};
use crate::choice::Word;

keys! {
    /// `[[bridge_queue]]`; what is absent is left to other tables, to `[[queue_rule]]` and to `[queue]`.
    pub struct RawBridgeQueue for QueueLimits {
        pub bridge: Option<String>,
        pub priority: Option<String>,
        pub messages_max: Option<Bound<Count>> => messages_max in 1..=u64::MAX,
        pub bytes_max: Option<Bound<Size>> => bytes_max in KIB..=DISK_BYTES_MAX,
        pub age_max: Option<Seconds<Bound<Span>>> => age_secs_max in 1..=CENTURY_SECS,
        pub overflow: Option<Word<Overflow>>,
        pub backlog: Option<String>,
    }
}

impl RawBridgeQueue {
    pub fn remove(&mut self, key: LimitKey) {
        match key {
            LimitKey::Messages => self.messages_max = None,
            LimitKey::Bytes => self.bytes_max = None,
            LimitKey::Age => self.age_max = None,
            LimitKey::Overflow => self.overflow = None,
            LimitKey::Backlog => self.backlog = None,
        }
    }
}
