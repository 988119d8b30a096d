//! Filters that are not written yet. Checkpoints build them for new segments. The loader builds them for
//! older segments with no filter or a less selective one, so only the first search pays.
//!
//! Filters are small, and each write to their table rewrites several pages. So they wait here, where readers
//! find them, until there are enough or the store closes. After a kill the next search builds them again.
//!
//! Bounds: [`WORTH_BYTES`] from checkpoints, and [`BYTES_MAX`] in all; readers' filters beyond that are
//! dropped.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hashbrown::HashMap;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{Message, Seq};

use crate::cold::filter;
use crate::cold::segment::{SegmentIndex, SegmentKey, split_key};

/// This many bytes of filters are worth a write.
const WORTH_BYTES: usize = 32 << 10;

/// Bound on the pending filters.
const BYTES_MAX: usize = 512 << 10;

const _: () = assert!(WORTH_BYTES < BYTES_MAX / 2, "only readers fill half of the room");

/// A filter for the segment `key`. It is valid while the segment has the same `last` and `count`.
#[derive(Clone, Debug)]
pub struct PendingFilter {
    pub key: SegmentKey,
    pub last: Seq,
    pub count: u32,
    pub filter: Arc<[u8]>,
}

impl PendingFilter {
    /// Builds the filter of a segment; `None` if it has too few messages to be worth one.
    pub fn make(
        indexed: &IndexedHeaders,
        key: &SegmentKey,
        index: &SegmentIndex,
        messages: &[&Message],
    ) -> Option<Self> {
        let filter = filter::build(indexed, split_key(key).1, index.last, messages)?;
        Some(Self { key: *key, last: index.last, count: index.count, filter: filter.into() })
    }

    fn size(&self) -> usize {
        self.filter.len() + size_of::<Self>()
    }
}

#[derive(Debug, Default)]
struct Waiting {
    filters: HashMap<SegmentKey, PendingFilter>,
    bytes: usize,
    /// Whether a reader has added a filter since the last attempt to write them.
    has_read: bool,
}

impl Waiting {
    fn put(&mut self, pending: PendingFilter) {
        self.remove(&pending.key);
        self.bytes += pending.size();
        self.filters.insert(pending.key, pending);
    }

    fn remove(&mut self, key: &SegmentKey) {
        self.bytes -= self.filters.remove(key).map_or(0, |old| old.size());
    }
}

/// The segment filters of one file that are built but not yet written.
#[derive(Debug, Default)]
pub struct PendingFilters(Mutex<Waiting>);

impl PendingFilters {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a filter that a reader has built, unless the pending filters are at their bound.
    pub fn add(&self, pending: PendingFilter) {
        let mut waiting = self.lock();
        if waiting.bytes < BYTES_MAX {
            waiting.put(pending);
            waiting.has_read = true;
        }
    }

    /// The pending filter of the segment `key`, if any.
    pub fn find(&self, key: &SegmentKey) -> Option<Arc<[u8]>> {
        self.lock().filters.get(key).map(|pending| pending.filter.clone())
    }

    /// Lends the filters to a checkpoint. They stay available to readers until the checkpoint is durable.
    pub fn take(&self) -> LentFilters<'_> {
        LentFilters(self)
    }

    pub fn is_empty(&self) -> bool {
        self.lock().filters.is_empty()
    }

    /// Whether readers have built filters, which makes an idle checkpoint worthwhile.
    pub fn has_read(&self) -> bool {
        self.lock().has_read
    }

    /// Whether readers have built so many filters that a checkpoint is due.
    pub fn is_full(&self) -> bool {
        self.lock().bytes >= BYTES_MAX / 2
    }
}

/// The pending filters, lent to the running checkpoint.
#[derive(Debug)]
pub struct LentFilters<'a>(&'a PendingFilters);

impl LentFilters<'_> {
    /// Adds the filters that a checkpoint has built. Returns those to write, sorted by key: all, or none yet.
    /// `is_last`: this may be the last checkpoint. Once it is durable, [`forget`](Self::forget) must follow.
    pub fn join(&self, made: Vec<PendingFilter>, is_last: bool) -> Vec<PendingFilter> {
        let mut waiting = self.0.lock();
        debug_assert!(
            waiting.filters.is_empty() == (waiting.bytes == 0),
            "I4: the byte count covers exactly the pending filters"
        );
        let bytes = waiting.bytes + made.iter().map(PendingFilter::size).sum::<usize>();
        if !is_last && !waiting.has_read && bytes < WORTH_BYTES {
            for pending in made {
                waiting.put(pending);
            }
            return Vec::new();
        }
        // Clear the flag before the write, so that on a full disk the filters alone start no further checkpoint.
        waiting.has_read = false;
        // Put the new filters last, so that they win: a repacked segment may have the key of an old one.
        let mut due: Vec<PendingFilter> = waiting.filters.values().cloned().chain(made).collect();
        due.sort_by_key(|pending| pending.key);
        due
    }

    /// Removes filters that are durable.
    pub fn forget(&self, written: &[PendingFilter]) {
        let mut waiting = self.0.lock();
        for pending in written {
            if waiting
                .filters
                .get(&pending.key)
                .is_some_and(|here| Arc::ptr_eq(&here.filter, &pending.filter))
            {
                waiting.remove(&pending.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(n: u8, len: usize) -> PendingFilter {
        PendingFilter { key: [n; 12], last: 1, count: 1, filter: vec![n; len].into() }
    }

    #[test]
    fn filters_of_new_segments_wait_until_there_are_many_and_are_found_meanwhile() {
        let filters = PendingFilters::default();
        assert!(filters.take().join(vec![pending(2, 300)], false).is_empty());
        assert_eq!(filters.find(&[2; 12]).as_deref(), Some(&[2; 300][..]));
        assert!(!filters.has_read() && !filters.is_full() && !filters.is_empty());
        let due = filters.take().join(vec![pending(3, WORTH_BYTES), pending(1, 9)], false);
        assert!(due.iter().map(|pending| pending.key[0]).eq([1, 2, 3]), "in the order of their keys");
        assert!(filters.find(&[2; 12]).is_some(), "it is not durable yet");
        filters.take().forget(&due);
        assert!(filters.is_empty());
        assert_eq!(filters.lock().bytes, 0);
        assert_eq!(
            filters.take().join(vec![pending(1, 9)], true).len(),
            1,
            "there may be no later checkpoint"
        );
    }

    #[test]
    fn what_readers_have_made_goes_with_the_next_checkpoint() {
        let filters = PendingFilters::default();
        filters.add(pending(1, 9));
        assert!(filters.has_read());
        let due = filters.take().join(vec![], false);
        // Made while that was written.
        filters.add(pending(2, 9));
        filters.take().forget(&due);
        assert!(due.len() == 1 && filters.has_read() && filters.find(&[1; 12]).is_none());
        for n in 3..200 {
            filters.add(pending(n, BYTES_MAX / 100));
        }
        assert!(filters.is_full() && filters.lock().bytes < BYTES_MAX + BYTES_MAX / 50);
    }
}
