//! The headers that selectors use on a queue; checkpoints index them in segment filters.
//!
//! The broker writes them to a row of [`RowSpace::Broker`], which the store reads too.
//! Bound: the topic and the [`NAMES_MAX`] most recently used names for each queue.

use super::{QueueId, RowSpace};
use crate::varint::{put_bytes, take_bytes};

/// The most indexed headers of one queue, beside the topic.
pub const NAMES_MAX: usize = 8;

/// The header name by which selectors refer to the topic.
pub const TOPIC: &str = "topic";

/// The prefix of the rows' keys.
const KEY: &[u8] = b"asked/";

/// The version of a row's value.
const VERSION: u8 = 1;

/// The indexed headers of a queue, the most recently used last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexedHeaders(Vec<Box<str>>);

impl IndexedHeaders {
    /// Records the use of these headers; returns whether one is new.
    pub fn record_use<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> bool {
        let mut is_new = false;
        for name in names.filter(|name| *name != TOPIC) {
            let known = self.0.iter().position(|known| **known == *name);
            is_new |= known.is_none();
            let name = known.map_or_else(|| name.into(), |at| self.0.remove(at));
            self.0.push(name);
        }
        self.0.drain(..self.0.len().saturating_sub(NAMES_MAX));
        is_new
    }

    /// The names of all indexed headers, beginning with the topic.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(TOPIC).chain(self.0.iter().map(|name| &**name))
    }

    /// The key of a queue's row in [`RowSpace::Broker`].
    pub fn key(queue: QueueId) -> Box<[u8]> {
        [KEY, &queue.0.to_be_bytes()].concat().into()
    }

    /// The row's value.
    pub fn encode(&self) -> Box<[u8]> {
        let mut out = vec![VERSION];
        for name in &self.0 {
            put_bytes(&mut out, name.as_bytes());
        }
        out.into()
    }

    /// The queue whose indexed headers are in this row; `None` for any other row.
    pub fn queue_of(space: RowSpace, key: &[u8]) -> Option<QueueId> {
        if space != RowSpace::Broker {
            return None;
        }
        let key = key.strip_prefix(KEY)?;
        Some(QueueId(u32::from_be_bytes(key.try_into().ok()?)))
    }

    /// Decodes a row's value. The result is empty if a newer release has written it.
    pub fn decode(value: &[u8]) -> Self {
        let Some((&VERSION, mut rest)) = value.split_first() else { return Self::default() };
        let mut names = Vec::new();
        while names.len() < NAMES_MAX
            && let Some(name) = take_bytes(&mut rest)
            && let Ok(name) = std::str::from_utf8(name)
        {
            names.push(name.into());
        }
        Self(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_names_asked_for_are_kept_and_a_row_tells_them_again() {
        let mut asked = IndexedHeaders::default();
        assert!(
            asked.record_use(["a", "topic", "b"].into_iter()) && !asked.record_use(["b", "a"].into_iter())
        );
        let more: Vec<String> = (0..7).map(|n| n.to_string()).collect();
        assert!(asked.record_use(more.iter().map(|name| &**name)));
        assert_eq!(asked.names().collect::<Vec<_>>(), ["topic", "a", "0", "1", "2", "3", "4", "5", "6"]);
        assert_eq!(IndexedHeaders::decode(&asked.encode()), asked);
        assert_eq!(
            IndexedHeaders::queue_of(RowSpace::Broker, &IndexedHeaders::key(QueueId(7))),
            Some(QueueId(7))
        );
        assert_eq!(IndexedHeaders::queue_of(RowSpace::Broker, b"asked/"), None);
        assert_eq!(IndexedHeaders::decode(&[2, 1, b'a']), IndexedHeaders::default());
    }
}
