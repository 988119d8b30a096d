//! The filter table: written with segments or later, and consulted by readers.

use std::ops::Bound;

use redb::{CursorError, ReadableTable};
use tidegate_model::Message;
use tidegate_model::storage::indexed_headers::IndexedHeaders;

use super::pending::{LentFilters, PendingFilter, PendingFilters};
use super::{ALL, BucketMask, SegmentFilter};
use crate::cold::read::{ColdQuery, ReadTables};
use crate::cold::redb_error;
use crate::cold::segment::{SegmentIndex, SegmentKey, split_key};
use crate::cold::write::{CheckpointResult, WriteTables};
use crate::error::StoreError;

/// The part of a segment that a query has to read.
pub struct SegmentReadPlan {
    /// The buckets to read; 0: none.
    pub buckets: BucketMask,
    /// Whether to build a new filter, because it would be more selective.
    pub needs_filter: bool,
}

/// Consults the segment's filter to find the buckets that `query` has to read.
pub fn wanted(
    tables: &ReadTables,
    pending: &PendingFilters,
    query: &ColdQuery,
    key: &SegmentKey,
    index: &SegmentIndex,
) -> Result<SegmentReadPlan, StoreError> {
    let Some(condition) = &query.skip_condition else {
        return Ok(SegmentReadPlan { buckets: ALL, needs_filter: false });
    };
    let pending = pending.find(key);
    let stored = match &tables.filter {
        Some(table) if pending.is_none() => table.get(key).map_err(redb_error("read"))?,
        _ => None,
    };
    let raw = pending.as_deref().or_else(|| stored.as_ref().map(|raw| raw.value()));
    let filter = raw.and_then(|raw| SegmentFilter::read(raw, split_key(key).1, index));
    let Some(filter) = filter else {
        return Ok(SegmentReadPlan { buckets: ALL, needs_filter: query.indexed.is_some() });
    };
    let is_indexed =
        |name: &str| query.indexed.as_ref().is_some_and(|indexed| indexed.names().any(|n| n == name));
    let needs_filter = !filter.knows(condition) && condition.names().all(is_indexed);
    Ok(SegmentReadPlan { buckets: filter.buckets(condition), needs_filter })
}

impl WriteTables<'_> {
    /// Makes the filter of a new segment, if it is worth one.
    pub(crate) fn make_filter(
        &mut self,
        indexed: &IndexedHeaders,
        key: &SegmentKey,
        index: &SegmentIndex,
        messages: &[&Message],
    ) {
        self.new_filters.extend(PendingFilter::make(indexed, key, index, messages));
    }

    /// Writes the filters that are due, including this checkpoint's. After the commit the caller removes them
    /// from `pending`.
    pub(crate) fn write_filters(
        &mut self,
        pending: &LentFilters<'_>,
        is_last: bool,
        written: &mut CheckpointResult,
    ) -> Result<Vec<PendingFilter>, StoreError> {
        let due = pending.join(std::mem::take(&mut self.new_filters), is_last);
        let mut rest = Vec::with_capacity(due.len());
        for filter in &due {
            if self.has_segment_of(filter)? {
                rest.push(filter);
            }
        }
        written.filter_bytes += rest.iter().map(|pending| pending.filter.len() as u64).sum::<u64>();
        let mut rest = rest.as_slice();
        while !rest.is_empty() {
            rest = &rest[self.insert_run(rest)?..];
        }
        Ok(due)
    }

    /// Whether the filter's segment still exists, unchanged since the filter was built.
    fn has_segment_of(&self, pending: &PendingFilter) -> Result<bool, StoreError> {
        let index = self.index.get(&pending.key).map_err(redb_error("read"))?;
        let index = index.and_then(|raw| SegmentIndex::decode(raw.value()));
        Ok(index.is_some_and(|index| index.last == pending.last && index.count == pending.count))
    }

    /// Inserts filters from the front of `filters` until a stored key lies in the way, and returns their
    /// number. Inserted as one run, they fill their pages wherever in the table they go.
    fn insert_run(&mut self, filters: &[&PendingFilter]) -> Result<usize, StoreError> {
        let first = filters[0].key;
        self.filter.remove(&first).map_err(redb_error("remove"))?;
        let mut cursor = self.filter.lower_bound_mut(Bound::Included(&first)).map_err(redb_error("write"))?;
        let mut count = 0;
        for pending in filters {
            match cursor.insert_before(&pending.key, &*pending.filter) {
                Ok(()) => count += 1,
                Err(CursorError::UnorderedKey) if count > 0 => break,
                Err(error) => return Err(redb_error("write")(error)),
            }
        }
        cursor.close().map_err(redb_error("write"))?;
        Ok(count)
    }
}
