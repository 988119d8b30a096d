//! Rows, and those that are outdated before they are written.
//!
//! The retained QoS 0 readings of sensors would cost a commit each `store.linger`, though nobody
//! waits for them. Such a row is *deferred*: it holds the open batch for up to [`RETAINED_DEFER_MILLIS`], and
//! only its latest value is written. It stays in the one batch, so it is durable together with what belongs
//! to it, and any other commit takes it along.
//!
//! The retained values of `relaxed` topics are deferred with any QoS, for as long as their rule allows.

use tidegate_model::Mono;
use tidegate_model::limits::RETAINED_DEFER_MILLIS;
use tidegate_model::storage::{Op, RowSpace};

use super::{Journal, OpIndex, write_time};

impl Journal {
    /// Writes a row with the open batch.
    pub(crate) fn put(&mut self, space: RowSpace, key: Box<[u8]>, value: Box<[u8]>) {
        let memory = key.len() + value.len();
        self.add(Op::Put { space, key, value }, memory);
    }

    /// Deletes a row with the open batch.
    pub(crate) fn delete(&mut self, space: RowSpace, key: Box<[u8]>) {
        let memory = key.len();
        self.add(Op::Delete { space, key }, memory);
    }

    /// Takes back the write of the row at `op_index`. `false`: the row has gone to the store, or is in a part of
    /// the batch that may be written separately, so the caller has to delete it.
    pub(crate) fn cancel_row(&mut self, op_index: OpIndex) -> bool {
        self.split_points.is_before(op_index) && self.batch.cancel_row(op_index)
    }

    /// Lets the rows of [`put_latest`](Self::put_latest) wait up to [`RETAINED_DEFER_MILLIS`] for their
    /// write, so that a row that changes often is written once. This lasts until the batch goes to the store.
    pub(crate) fn defer_rows(&mut self, now: Mono) {
        self.holds.defer(now.plus_millis(RETAINED_DEFER_MILLIS));
    }

    /// As [`defer_rows`](Self::defer_rows), for rows that are to be durable within `within_millis`.
    pub(crate) fn defer_rows_within(&mut self, within_millis: u16, now: Mono) {
        self.holds.defer_relaxed(write_time(within_millis, now));
    }

    /// Writes a row, or deletes it if `value` is `None`. After [`defer_rows`](Self::defer_rows), this
    /// replaces an unwritten change of the same row, so that only the latest is written.
    pub(crate) fn put_latest(&mut self, space: RowSpace, key: Box<[u8]>, value: Option<Box<[u8]>>) {
        let name = self.holds.is_deferring().then(|| (space, key.clone()));
        let memory = key.len() + value.as_ref().map_or(0, |value| value.len());
        let op = match value {
            Some(value) => Op::Put { space, key, value },
            None => Op::Delete { space, key },
        };
        let Some(name) = name else {
            self.add(op, memory);
            return;
        };
        if let Some(outdated) = self.deferred.insert(name, self.batch.push(op, memory)) {
            self.cancel_row(outdated);
        }
    }
}
