//! The stored state of a sharded bridge: the list of central brokers in force, and its barriers.
//!
//! One row of [`RowSpace::Broker`] for each bridge, `placement/<bridge>`.

use std::collections::BTreeMap;

use tidegate_model::bridge::sharding::BrokerList;
use tidegate_model::storage::RowSpace;
use tidegate_model::varint::{put_bytes, put_varint, take_varint};
use tidegate_model::{Seq, Wall};

use crate::state::journal::Journal;
use crate::state::journal::fields::{put_list, take_list, take_text};

/// Begins the keys of these rows.
const KEY: &str = "placement/";
/// The version of a row's value.
const VERSION: u8 = 1;
/// The most central brokers in a stored list.
const BROKERS_MAX: usize = 64;

/// Where the messages after a change begin in one session: in its queue, and in its queue in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueBarrier {
    pub(super) queue: Seq,
    /// The barrier in the memory queue. It is 1 after a restart, since all messages there are new.
    pub(super) memory: Seq,
}

/// The barriers of one change, by the client ID of each session.
pub(super) type QueueBarriers = BTreeMap<Box<str>, QueueBarrier>;

/// The stored state of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ShardingState {
    /// The central brokers among which the topics are currently divided.
    pub(super) list: BrokerList,
    /// A fingerprint of the rules, which also decide a topic's central broker.
    pub(super) mark: u64,
    /// Since when this list is in force.
    pub(super) since: Wall,
    /// One entry for each change that waits for older messages, the oldest first.
    pub(super) barriers: Vec<QueueBarriers>,
}

impl ShardingState {
    /// The key of a bridge's row in [`RowSpace::Broker`].
    fn key(bridge: &str) -> Box<[u8]> {
        format!("{KEY}{bridge}").into_bytes().into()
    }

    /// The name of the bridge in a row's key. `None` for another kind of row.
    pub(super) fn bridge_of(key: &[u8]) -> Option<&str> {
        std::str::from_utf8(key.strip_prefix(KEY.as_bytes())?).ok()
    }

    pub(super) fn save(&self, bridge: &str, journal: &mut Journal) {
        journal.put(RowSpace::Broker, Self::key(bridge), self.encode());
    }

    pub(super) fn delete(bridge: &str, journal: &mut Journal) {
        journal.delete(RowSpace::Broker, Self::key(bridge));
    }

    /// Encodes the row's value, without the barriers of memory queues.
    fn encode(&self) -> Box<[u8]> {
        let mut out = vec![VERSION];
        put_varint(&mut out, self.mark);
        put_varint(&mut out, self.since.0);
        put_list(&mut out, &self.list, |out, (name, weight)| {
            put_bytes(out, name.as_bytes());
            out.push(*weight);
        });
        for barriers in &self.barriers {
            put_varint(&mut out, barriers.len() as u64);
            for (queue, barrier) in barriers {
                put_bytes(&mut out, queue.as_bytes());
                put_varint(&mut out, barrier.queue);
            }
        }
        out.into()
    }

    /// Decodes a row's value. `None` if a newer release has written it.
    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let (&VERSION, mut rest) = value.split_first()? else { return None };
        let mark = take_varint(&mut rest)?;
        let since = Wall(take_varint(&mut rest)?);
        let list = take_list(&mut rest, |rest| Some((take_text(rest)?, *rest.split_off_first()?)));
        let list = list.filter(|list| list.len() <= BROKERS_MAX)?;
        let barrier = |rest: &mut &[u8]| {
            Some((take_text(rest)?, QueueBarrier { queue: take_varint(rest)?, memory: 1 }))
        };
        let mut barriers = Vec::new();
        while !rest.is_empty() {
            barriers.push(take_list(&mut rest, barrier)?.into_iter().collect());
        }
        Some(Self { list, mark, since, barriers })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_again_what_was_written_and_a_damaged_or_newer_one_says_nothing() {
        let barrier = |queue| QueueBarrier { queue, memory: 1 };
        let state = ShardingState {
            list: vec![("a".into(), 1), ("".into(), 100)],
            mark: u64::MAX,
            since: Wall(1_700_000_000_000),
            barriers: vec![
                [("$bridge/dc/a".into(), barrier(7)), ("$bridge/dc".into(), barrier(1))].into(),
                [("$bridge/dc/a".into(), barrier(9))].into(),
            ],
        };
        let value = state.encode();
        assert_eq!(ShardingState::decode(&value), Some(state));
        for end in 0..value.len() {
            // Cut between two changes it is a whole row.
            assert!(ShardingState::decode(&value[..end]).is_none_or(|cut| cut.barriers.len() < 2), "{end}");
        }
        assert_eq!(ShardingState::decode(&[2, 0, 0, 0]), None);
        assert_eq!(ShardingState::bridge_of(&ShardingState::key("dc")), Some("dc"));
        assert_eq!(ShardingState::bridge_of(b"upstream/dc"), None);
    }
}
