//! How expected devices are stored.
//!
//! ```text
//! "expected/" | name                  -> overdue since u64 LE (0: it is not overdue) | state topic
//! "watched/" | position u32 BE | name -> overdue since varint | state topic | filter
//!                                        | silent since varint (0: none, n: the uptime n - 1) | list of missed queues
//! "watched-uptime"                    -> the uptime of all runs, varint (ms)
//! ```
//!
//! The first kind of row has the state of a name's first device, whose row of the second kind leaves those two
//! fields empty. 0.16.0 knows only the first kind, and reads its whole tail as the topic. So each version finds
//! the states that the other one has written.
//!
//! A row has the state topic so that a start can delete the state of a device that was removed meanwhile. That
//! of a hub's sensor has the filter, so that a start can tell whose state it is even if the rules have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_model::storage::RowSpace;
use tidegate_model::varint::{put_bytes, put_varint, take_varint};
use tidegate_model::{QueueId, Wall};

use super::DeviceId;
use crate::state::journal::Journal;
use crate::state::journal::fields::{put_list, take_list, take_text};

const FIRST_STATE_PREFIX: &[u8] = b"expected/";
const DEVICE_PREFIX: &[u8] = b"watched/";
pub(super) const UPTIME_KEY: &[u8] = b"watched-uptime";

/// Rows of [`RowSpace::Broker`], by their keys.
pub(super) type EncodedRows = BTreeMap<Box<[u8]>, Box<[u8]>>;

/// What the store has of a device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredDevice {
    pub(super) overdue_since: Option<Wall>,
    /// The topic on which a state has been published.
    pub(super) topic: Option<Box<str>>,
    /// The filter of the device's rule, empty if that has none. `None`: it is not stored.
    pub(super) filter: Option<Box<str>>,
    /// The [uptime](super::used_time) at which the device's silence began.
    pub(super) silent_since_millis: Option<u64>,
    /// The queues that had no room for the latest state.
    pub(super) missed: Vec<QueueId>,
}

impl StoredDevice {
    /// The rows of the device `id`. There are none if all its fields are empty.
    pub(super) fn into_rows(mut self, id: &DeviceId) -> EncodedRows {
        let mut rows = EncodedRows::new();
        let has_state = self.overdue_since.is_some() || self.topic.is_some();
        if id.position == 0 && has_state {
            let Wall(since) = self.overdue_since.take().unwrap_or_default();
            let topic = self.topic.take().unwrap_or_default();
            let key = [FIRST_STATE_PREFIX, id.name.as_bytes()].concat();
            rows.insert(key.into(), [&since.to_le_bytes(), topic.as_bytes()].concat().into());
        }

        if self != Self::default() {
            let key = [DEVICE_PREFIX, &id.position.to_be_bytes(), id.name.as_bytes()].concat();
            rows.insert(key.into(), self.encode().into());
        }
        rows
    }

    /// The devices in the `rows` of one name, in the order of their positions. An unreadable row is left out.
    pub(super) fn all_in(rows: &EncodedRows) -> Vec<Self> {
        let mut devices = BTreeMap::new();
        for (key, value) in rows {
            if let Some((position, _)) = split_device_key(key) {
                devices.extend(Self::decode(value).map(|device| (position, device)));
            }
        }

        let first_state = rows.iter().find(|(key, _)| key.starts_with(FIRST_STATE_PREFIX));
        if let Some((_, value)) = first_state
            && let Some((since, topic)) = value.split_first_chunk()
            && let Ok(topic) = std::str::from_utf8(topic)
        {
            let first: &mut Self = devices.entry(0).or_default();
            first.overdue_since = unless_zero(u64::from_le_bytes(*since));
            first.topic = unless_empty(topic.into());
        }
        devices.into_values().collect()
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.overdue_since.unwrap_or_default().0);
        put_bytes(&mut out, self.topic.as_deref().unwrap_or_default().as_bytes());
        put_bytes(&mut out, self.filter.as_deref().unwrap_or_default().as_bytes());
        put_varint(&mut out, self.silent_since_millis.map_or(0, |millis| millis.saturating_add(1)));
        put_list(&mut out, &self.missed, |out, queue| put_varint(out, queue.0.into()));
        out
    }

    fn decode(mut value: &[u8]) -> Option<Self> {
        let input = &mut value;
        Some(Self {
            overdue_since: unless_zero(take_varint(input)?),
            topic: unless_empty(take_text(input)?),
            filter: Some(take_text(input)?),
            silent_since_millis: take_varint(input)?.checked_sub(1),
            missed: take_list(input, |input| take_varint(input)?.try_into().ok().map(QueueId))?,
        })
    }
}

/// The name in the key of a device's row. `None` for other rows.
pub(super) fn name_in(key: &[u8]) -> Option<Arc<str>> {
    let name = key.strip_prefix(FIRST_STATE_PREFIX).or_else(|| Some(split_device_key(key)?.1))?;
    std::str::from_utf8(name).ok().map(Arc::from)
}

/// Turns the stored rows `before` into `after`, and writes nothing for those that stay the same.
pub(super) fn write_changes(journal: &mut Journal, before: EncodedRows, after: EncodedRows) {
    if before == after {
        return;
    }

    for key in before.keys().filter(|key| !after.contains_key(*key)) {
        journal.delete(RowSpace::Broker, key.clone());
    }
    for (key, value) in after {
        if before.get(&key) != Some(&value) {
            journal.put(RowSpace::Broker, key, value);
        }
    }
    // Commit at once, although no client waits: a power cut must not undo a state that an operator has seen.
    journal.make_urgent();
}

fn split_device_key(key: &[u8]) -> Option<(u32, &[u8])> {
    let (position, name) = key.strip_prefix(DEVICE_PREFIX)?.split_first_chunk()?;
    Some((u32::from_be_bytes(*position), name))
}

fn unless_zero(millis: u64) -> Option<Wall> {
    (millis > 0).then_some(Wall(millis))
}

fn unless_empty(text: Box<str>) -> Option<Box<str>> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sensor(filter: &str) -> StoredDevice {
        StoredDevice {
            overdue_since: Some(Wall(7)),
            topic: Some(format!("alive/{filter}").into()),
            filter: Some(filter.into()),
            silent_since_millis: Some(0),
            missed: vec![QueueId(3), QueueId(300)],
        }
    }

    fn hub_rows() -> EncodedRows {
        let id = |position| DeviceId { name: "hub".into(), position };
        let mut rows = sensor("fuel").into_rows(&id(0));
        rows.extend(sensor("bilge").into_rows(&id(1)));
        rows
    }

    #[test]
    fn the_devices_of_a_name_come_back_in_their_order() {
        let rows = hub_rows();
        assert!(rows.keys().all(|key| name_in(key).as_deref() == Some("hub")));
        assert_eq!(StoredDevice::all_in(&rows), [sensor("fuel"), sensor("bilge")]);
    }

    #[test]
    fn only_the_state_of_the_first_device_is_where_earlier_releases_read() {
        let mut rows = hub_rows();
        rows.retain(|key, _| key.starts_with(b"expected/"));
        let row = (Box::from(&b"expected/hub"[..]), Box::from(&b"\x07\0\0\0\0\0\0\0alive/fuel"[..]));
        assert_eq!(rows, EncodedRows::from([row]));
    }

    #[test]
    fn a_state_that_an_earlier_release_has_deleted_stays_deleted() {
        let mut rows = hub_rows();
        rows.remove(&b"expected/hub"[..]);
        let first = StoredDevice::all_in(&rows).remove(0);
        assert_eq!((first.overdue_since, first.topic), (None, None));
    }

    #[test]
    fn a_truncated_row_is_left_out() {
        let value = sensor("fuel").encode();
        assert!((0..value.len()).all(|length| StoredDevice::decode(&value[..length]).is_none()));
    }
}
