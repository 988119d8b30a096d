//! Copies the cold tier's tables to another file, and merges those of several files.

use redb::{Database, ReadTransaction, ReadableTable};
use tidegate_model::storage::{FROM_BACKUP_KEY, RowSpace};
use tidegate_model::{QueueId, Seq};

use super::backlog_ids::{self, BacklogRecord, KNOWN_KEY, OWNER_KEY};
use super::segment::segment_key;
use super::{
    BODY, CheckpointMeta, DELETED, FILTER, META, META_KEY, QUEUE, ROW, SEGMENT, SEGMENT_INDEX, SHARE,
    damaged, decode_queue, encode_queue, redb_error,
};
use crate::cold::begin_write;
use crate::cold::read_meta;
use crate::error::StoreError;
use crate::hot::queue::BacklogPart;
use crate::media::layout::FIRST_EPOCH;

/// Values that a copy writes in one transaction; each has at most 65,000 bytes.
const COPIED_AT_ONCE_MAX: usize = 256;

/// Copies one table, a few values at a time.
macro_rules! copy_table {
    ($source:expr, $target:expr, $table:expr) => {{
        let from = $source.open_table($table).map_err(redb_error("open a table"))?;
        let mut rest = from.iter().map_err(redb_error("read"))?.peekable();
        while rest.peek().is_some() {
            let tx = begin_write($target)?;
            {
                let mut to = tx.open_table($table).map_err(redb_error("open a table"))?;
                for item in rest.by_ref().take(COPIED_AT_ONCE_MAX) {
                    let (key, value) = item.map_err(redb_error("read"))?;
                    to.insert(key.value(), value.value()).map_err(redb_error("write"))?;
                }
            }
            tx.commit().map_err(redb_error("commit"))?;
        }
    }};
}

/// Copies all tables, the checkpoint's row last. With `epoch` the copy is an independent store with an empty
/// WAL and without references to backlog files.
pub(crate) fn copy_tables(
    source: &ReadTransaction,
    target: &Database,
    epoch: Option<u64>,
) -> Result<(), StoreError> {
    copy_messages(source, target)?;
    copy_table!(source, target, QUEUE);
    copy_table!(source, target, ROW);
    let from = source.open_table(META).map_err(redb_error("open a table"))?;
    let meta = read_meta(&from)?;
    let meta = CheckpointMeta { epoch: epoch.unwrap_or(meta.epoch), ..meta };
    let tx = begin_write(target)?;
    {
        let mut to = tx.open_table(META).map_err(redb_error("open a table"))?;
        to.insert(META_KEY, meta.encode().as_slice()).map_err(redb_error("write"))?;
        if epoch.is_none() {
            for key in [KNOWN_KEY, OWNER_KEY] {
                if let Some(row) = from.get(key).map_err(redb_error("read"))? {
                    to.insert(key, row.value()).map_err(redb_error("write"))?;
                }
            }
        }
    }
    tx.commit().map_err(redb_error("commit"))
}

fn copy_messages(source: &ReadTransaction, target: &Database) -> Result<(), StoreError> {
    copy_table!(source, target, SEGMENT);
    copy_table!(source, target, SEGMENT_INDEX);
    // Copy the filter table only if it exists: a store may lack it.
    if source.open_table(FILTER).is_ok() {
        copy_table!(source, target, FILTER);
    }
    copy_table!(source, target, BODY);
    copy_table!(source, target, SHARE);
    copy_table!(source, target, DELETED);
    Ok(())
}

/// Merges a backlog file into a copy of its store. [`drop_backlog_references`] must follow. Keys cannot
/// collide: no two files have the same segment or shared block.
pub fn add_backlog(source: &ReadTransaction, target: &Database) -> Result<(), StoreError> {
    copy_messages(source, target)?;
    let stored = read_meta(&source.open_table(META).map_err(redb_error("open a table"))?)?.stored_bytes;
    change_meta(target, |meta| CheckpointMeta { stored_bytes: meta.stored_bytes + stored, ..meta })
}

/// Removes the queues' references to backlog files, after these were merged.
pub(crate) fn drop_backlog_references(target: &Database) -> Result<(), StoreError> {
    let tx = begin_write(target)?;
    {
        let index = tx.open_table(SEGMENT_INDEX).map_err(redb_error("open a table"))?;
        let mut queues = tx.open_table(QUEUE).map_err(redb_error("open a table"))?;
        let mut changed = Vec::new();
        for item in queues.iter().map_err(redb_error("read"))? {
            let (id, raw) = item.map_err(redb_error("read"))?;
            let queue = decode_queue(raw.value()).ok_or_else(|| damaged("a queue's row"))?;
            if !queue.parts.is_empty()
                && let Some(queue_row) = queue.written
            {
                let from = segment_key(QueueId(id.value()), 0);
                let to = segment_key(QueueId(id.value()), Seq::MAX);
                let segments = index.range(&from..=&to).map_err(redb_error("read"))?.count();
                let runs: Vec<(Seq, Seq)> = queue.runs.iter().map(|(start, end)| (*start, *end)).collect();
                changed.push((id.value(), encode_queue(&queue_row, segments as u64, &runs, &[])));
            }
        }
        for (id, row) in changed {
            queues.insert(id, row.as_slice()).map_err(redb_error("write"))?;
        }
    }
    tx.commit().map_err(redb_error("commit"))
}

/// Copies a store and its backlog files, `others`, to two new files: all messages to `second`, which is the
/// backlog file `known`, and everything else to `own`.
pub(crate) fn copy_split(
    source: &ReadTransaction,
    others: &[ReadTransaction],
    own: &Database,
    second: &Database,
    known: &BacklogRecord,
) -> Result<(), StoreError> {
    copy_table!(source, own, ROW);
    let mut row_bytes = 0;
    let rows = source.open_table(ROW).map_err(redb_error("open a table"))?;
    for item in rows.iter().map_err(redb_error("read"))? {
        let (key, value) = item.map_err(redb_error("read"))?;
        row_bytes += (key.value().len() + value.value().len()) as u64;
    }
    for from in std::iter::once(source).chain(others) {
        add_backlog(from, second)?;
    }
    let meta = read_meta(&source.open_table(META).map_err(redb_error("open a table"))?)?;
    change_meta(second, |found| CheckpointMeta { stored_bytes: found.stored_bytes - row_bytes, ..found })?;
    change_meta(own, |_| CheckpointMeta { epoch: FIRST_EPOCH, stored_bytes: row_bytes, ..meta })?;
    let tx = begin_write(own)?;
    {
        let from = source.open_table(QUEUE).map_err(redb_error("open a table"))?;
        let mut to = tx.open_table(QUEUE).map_err(redb_error("open a table"))?;
        for item in from.iter().map_err(redb_error("read"))? {
            let (id, raw) = item.map_err(redb_error("read"))?;
            let row = row_in_file(raw.value(), known.number).ok_or_else(|| damaged("a queue's row"))?;
            to.insert(id.value(), row.as_slice()).map_err(redb_error("write"))?;
        }
        let mut meta = tx.open_table(META).map_err(redb_error("open a table"))?;
        let row = backlog_ids::encode(std::slice::from_ref(known));
        meta.insert(KNOWN_KEY, row.as_slice()).map_err(redb_error("write"))?;
    }
    tx.commit().map_err(redb_error("commit"))
}

/// Marks the copy as a backup, which tells a broker that opens it that the original may have a newer state.
pub(crate) fn mark_as_backup(target: &Database) -> Result<(), StoreError> {
    let name = [&[RowSpace::Broker as u8], FROM_BACKUP_KEY].concat();
    let tx = begin_write(target)?;
    let is_new = {
        let mut rows = tx.open_table(ROW).map_err(redb_error("open a table"))?;
        rows.insert(name.as_slice(), [].as_slice()).map_err(redb_error("write"))?.is_none()
    };
    tx.commit().map_err(redb_error("commit"))?;
    let added = if is_new { name.len() as u64 } else { 0 };
    change_meta(target, |meta| CheckpointMeta { stored_bytes: meta.stored_bytes + added, ..meta })
}

/// A queue's row once all of its segments are in the backlog file with this number.
fn row_in_file(raw: &[u8], file: u8) -> Option<Vec<u8>> {
    let queue = decode_queue(raw)?;
    let queue_row = queue.written?;
    let runs: Vec<(Seq, Seq)> = queue.runs.iter().map(|(start, end)| (*start, *end)).collect();
    let part =
        (queue.segments > 0 || !queue.parts.is_empty()).then_some(BacklogPart { file, end: queue_row.tail });
    Some(encode_queue(&queue_row, 0, &runs, part.as_slice()))
}

fn change_meta(
    target: &Database,
    change: impl FnOnce(CheckpointMeta) -> CheckpointMeta,
) -> Result<(), StoreError> {
    let tx = begin_write(target)?;
    {
        let mut to = tx.open_table(META).map_err(redb_error("open a table"))?;
        let meta = change(read_meta(&to)?);
        to.insert(META_KEY, meta.encode().as_slice()).map_err(redb_error("write"))?;
    }
    tx.commit().map_err(redb_error("commit"))
}
