//! The cold tier: redb tables in the last region of the file.
//!
//! Checkpoints write and page loads read under a shared lock; compaction and reopening take it exclusively.
//! The tables are consistent as of the last checkpoint, whose WAL position is part of the same commit.
//!
//! The store knows only queues and rows. Sessions, subscriptions, retained messages, wills and QoS 2 states
//! are keyed rows with idempotent operations, so a checkpoint may write rows that are newer than its
//! messages.

pub(crate) mod backlog_ids;
mod compress;
pub(crate) mod copy;
pub(crate) mod create;
pub(crate) mod database;
pub(crate) mod filter;
pub(crate) mod read;
pub(crate) mod repack;
pub(crate) mod segment;
pub(crate) mod shared_blocks;
pub(crate) mod upgrade;
pub(crate) mod write;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError};

use redb::{
    Builder, CompactionMode, Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
};
use tidegate_model::storage::{Row, RowSpace};
use tidegate_model::varint::{put_varint, take_varint};
use tidegate_model::{QueueId, Seq, Wall};

use crate::error::StoreError;
use crate::hot::queue::{BacklogPart, HotQueue, QueueRow};
use backlog_ids::BacklogRecord;
use database::catch_panic::{abandon, guarded};
use database::{DatabaseRegion, OffsetBackend};
use segment::SegmentKey;

/// Segments of messages, see [`self::segment`].
pub(crate) const SEGMENT: TableDefinition<&SegmentKey, &[u8]> = TableDefinition::new("segment");
/// The [`segment::SegmentIndex`] of each segment.
pub(crate) const SEGMENT_INDEX: TableDefinition<&SegmentKey, &[u8]> = TableDefinition::new("segment_index");
/// The filter of each segment, see [`self::filter`].
pub(crate) const FILTER: TableDefinition<&SegmentKey, &[u8]> = TableDefinition::new("segment_filter");
/// Chunks of large messages.
pub const BODY: TableDefinition<&[u8; 16], &[u8]> = TableDefinition::new("body");
/// How many segments refer to a shared block, and its stored size.
pub(crate) const SHARE: TableDefinition<u64, &[u8]> = TableDefinition::new("share");
/// Settled state and counters of each queue.
pub const QUEUE: TableDefinition<u32, &[u8]> = TableDefinition::new("queue");
/// Deleted queues that still have segments.
pub(crate) const DELETED: TableDefinition<u32, ()> = TableDefinition::new("doomed");
/// Rows, by their space byte and key.
pub(crate) const ROW: TableDefinition<&[u8], &[u8]> = TableDefinition::new("row");
/// The checkpoint and other rows about the file.
pub(crate) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");

/// Only in a backup: files of the data folder, by name.
pub const FILES: TableDefinition<&str, &[u8]> = TableDefinition::new("backup_files");
/// The key of the checkpoint in [`META`].
pub(crate) const META_KEY: &str = "checkpoint";

/// Passes of one compaction: where large pages lie in the way, one is not enough.
const COMPACT_PASSES_MAX: u32 = 4;

/// The checkpoint's row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointMeta {
    /// The checkpoint's number, which grows with each checkpoint.
    pub serial: u64,
    /// LSN of the checkpoint.
    pub lsn: u64,
    /// The epoch of the WAL record at `lsn`.
    pub epoch: u64,
    /// The lowest queue id that was never used.
    pub next_queue: u32,
    /// The newest time seen.
    pub newest_wall: Wall,
    /// Bytes of segments, chunks, shared blocks and rows.
    pub stored_bytes: u64,
    /// The lowest shared block number that was never used.
    pub next_shared_block: u64,
}

impl CheckpointMeta {
    /// The stored form: varints in the order of the fields.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let numbers = [
            self.serial,
            self.lsn,
            self.epoch,
            u64::from(self.next_queue),
            self.newest_wall.0,
            self.stored_bytes,
            self.next_shared_block,
        ];
        for n in numbers {
            put_varint(&mut out, n);
        }
        out
    }

    pub(crate) fn decode(mut raw: &[u8]) -> Option<Self> {
        let mut next = || take_varint(&mut raw);
        Some(Self {
            serial: next()?,
            lsn: next()?,
            epoch: next()?,
            next_queue: u32::try_from(next()?).ok()?,
            newest_wall: Wall(next()?),
            stored_bytes: next()?,
            // Default to 0 if the row ends here: format 1 has no shared blocks.
            next_shared_block: next().unwrap_or(0),
        })
    }
}

/// A queue's stored row: varints, the number of runs, then each run's start and length. If it has messages in
/// other files, their number follows, and each file's number and the queue's end there.
pub(crate) fn encode_queue(
    queue_row: &QueueRow,
    segments: u64,
    runs: &[(Seq, Seq)],
    parts: &[BacklogPart],
) -> Vec<u8> {
    let mut out = Vec::new();
    let numbers =
        [queue_row.floor, queue_row.tail, queue_row.messages, queue_row.bytes, segments, runs.len() as u64];
    for n in numbers {
        put_varint(&mut out, n);
    }
    for (start, end) in runs {
        put_varint(&mut out, *start);
        put_varint(&mut out, end - start);
    }
    if !parts.is_empty() {
        put_varint(&mut out, parts.len() as u64);
    }
    for part in parts {
        put_varint(&mut out, part.file.into());
        put_varint(&mut out, part.end);
    }
    out
}

pub(crate) fn decode_queue(mut raw: &[u8]) -> Option<HotQueue> {
    let mut next = || take_varint(&mut raw);
    let floor = next()?;
    let tail = next()?;
    let mut queue = HotQueue {
        hot_first: tail,
        tail,
        floor,
        cold_messages: next()?,
        cold_bytes: next()?,
        segments: next()?,
        ..HotQueue::default()
    };
    for _ in 0..next()? {
        let start = next()?;
        queue.runs.insert(start, start.checked_add(next()?)?);
    }
    for _ in 0..next().unwrap_or(0) {
        queue.parts.push(BacklogPart { file: u8::try_from(next()?).ok()?, end: next()? });
    }
    let queue_row = QueueRow {
        floor,
        tail,
        messages: queue.cold_messages,
        bytes: queue.cold_bytes,
        runs_changed: queue.runs_changed,
    };
    queue.written = Some(queue_row);
    queue.pass_empty_segments();
    Some(queue)
}

/// What is loaded into memory at opening.
#[derive(Debug, Default)]
pub struct LoadedTables {
    pub meta: CheckpointMeta,
    /// All queues as of the checkpoint (settled state may be ahead of it).
    pub queues: Vec<(QueueId, HotQueue)>,
    /// All rows, in order.
    pub rows: Vec<Row>,
    /// The backlog files that the store has used.
    pub known: Vec<BacklogRecord>,
}

/// The open database.
#[derive(Debug)]
pub struct ColdTier {
    region: Arc<DatabaseRegion>,
    cache_bytes: usize,
    database: RwLock<Option<Database>>,
    /// Counts checkpoints that changed or removed segments.
    generation: AtomicU64,
}

/// Shared access to the open database.
pub struct DatabaseGuard<'a>(RwLockReadGuard<'a, Option<Database>>);

impl std::ops::Deref for DatabaseGuard<'_> {
    type Target = Database;

    fn deref(&self) -> &Database {
        self.0.as_ref().expect("checked when the access was given")
    }
}

impl ColdTier {
    /// Opens the region's database, or makes an empty one in an empty region.
    pub fn open(region: Arc<DatabaseRegion>, cache_bytes: usize) -> Result<Self, StoreError> {
        let database = open_database(OffsetBackend(region.clone()), cache_bytes)?;
        region.count_pages();
        Ok(Self { region, cache_bytes, database: RwLock::new(Some(database)), generation: AtomicU64::new(0) })
    }

    /// A counter that changes whenever cached segments may be out of date.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Invalidates cached segments after a checkpoint that changed some. Must be called before the index
    /// forgets their settled runs.
    pub(crate) fn next_generation(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    pub fn region(&self) -> &DatabaseRegion {
        &self.region
    }

    /// Locks the database for reading and writing.
    ///
    /// # Errors
    /// After a failed reopening.
    pub fn access(&self) -> Result<DatabaseGuard<'_>, StoreError> {
        let guard = self.database.read().unwrap_or_else(PoisonError::into_inner);
        if guard.is_some() { Ok(DatabaseGuard(guard)) } else { Err(closed()) }
    }

    /// Creates all tables.
    pub(crate) fn create_tables(&self) -> Result<(), StoreError> {
        let database = self.access()?;
        let tx = begin_write(&database)?;
        {
            let failed = "create its tables";
            tx.open_table(SEGMENT).map_err(redb_error(failed))?;
            tx.open_table(SEGMENT_INDEX).map_err(redb_error(failed))?;
            tx.open_table(BODY).map_err(redb_error(failed))?;
            tx.open_table(SHARE).map_err(redb_error(failed))?;
            tx.open_table(QUEUE).map_err(redb_error(failed))?;
            tx.open_table(DELETED).map_err(redb_error(failed))?;
            tx.open_table(ROW).map_err(redb_error(failed))?;
            let mut meta = tx.open_table(META).map_err(redb_error(failed))?;
            meta.insert(META_KEY, CheckpointMeta::default().encode().as_slice())
                .map_err(redb_error(failed))?;
        }
        tx.commit().map_err(redb_error("commit"))
    }

    /// Reads the row of the last durable checkpoint.
    ///
    /// # Errors
    /// If redb fails, or the row is damaged.
    pub fn meta(&self) -> Result<CheckpointMeta, StoreError> {
        let tx = self.access()?.begin_read().map_err(redb_error("begin"))?;
        let table = tx.open_table(META).map_err(redb_error("open a table"))?;
        read_meta(&table)
    }

    /// Loads all queues and rows, but no message.
    pub fn load(&self, is_wanted: impl Fn(RowSpace) -> bool) -> Result<LoadedTables, StoreError> {
        let mut loaded = LoadedTables { meta: self.meta()?, ..LoadedTables::default() };
        let tx = self.access()?.begin_read().map_err(redb_error("begin"))?;
        let table = tx.open_table(META).map_err(redb_error("open a table"))?;
        if table.get(backlog_ids::OWNER_KEY).map_err(redb_error("read"))?.is_some() {
            return Err(StoreError::Options(
                "the file is a backlog file of another store, not a store: check `file` of [[backlog]] and store.file".into(),
            ));
        }
        if let Some(raw) = table.get(backlog_ids::KNOWN_KEY).map_err(redb_error("read"))? {
            loaded.known =
                backlog_ids::decode(raw.value()).ok_or_else(|| damaged("the row of the backlog files"))?;
        }
        let table = tx.open_table(QUEUE).map_err(redb_error("open a table"))?;
        for item in table.iter().map_err(redb_error("read"))? {
            let (id, raw) = item.map_err(redb_error("read"))?;
            let queue = decode_queue(raw.value()).ok_or_else(|| damaged("a queue's row"))?;
            loaded.queues.push((QueueId(id.value()), queue));
        }
        self.for_each_row(|space, key, value| {
            if is_wanted(space) {
                loaded.rows.push((space, key.into(), value.into()));
            }
        })?;
        Ok(loaded)
    }

    /// Reads all rows, and calls `visit` with the space, key and value of each.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub(crate) fn for_each_row(
        &self,
        mut visit: impl FnMut(RowSpace, &[u8], &[u8]),
    ) -> Result<(), StoreError> {
        let tx = self.access()?.begin_read().map_err(redb_error("begin"))?;
        let table = tx.open_table(ROW).map_err(redb_error("open a table"))?;
        for item in table.iter().map_err(redb_error("read"))? {
            let (key, value) = item.map_err(redb_error("read"))?;
            let (&space, key) = key.value().split_first().ok_or_else(|| damaged("a row's key"))?;
            let space = RowSpace::from_u8(space).ok_or_else(|| damaged("a row's key"))?;
            visit(space, key, value.value());
        }
        Ok(())
    }

    /// Reopens the database from the disk, because redb fails every call after an error. If that finds no
    /// space, it is repeated while `try_again` returns true, and page loads wait.
    ///
    /// # Errors
    /// If redb fails; the cold tier is then closed.
    pub(crate) fn reopen(&self, mut try_again: impl FnMut() -> bool) -> Result<(), StoreError> {
        let mut guard = self.database.write().unwrap_or_else(PoisonError::into_inner);
        let _ = self.shut(guard.take());
        loop {
            match self.open_from_disk() {
                Err(error) if error.is_no_space() && try_again() => {}
                opened => {
                    *guard = Some(opened?);
                    self.region.count_pages();
                    self.region.make_room_after_failure();
                    return Ok(());
                }
            }
        }
    }

    fn open_from_disk(&self) -> Result<Database, StoreError> {
        self.region.read_from_disk()?;
        open_database(OffsetBackend(self.region.clone()), self.cache_bytes)
    }

    /// Closes the database, lets `change` replace its file, and opens it again.
    ///
    /// # Errors
    /// Those of `change`, or if redb fails; the cold tier is then closed.
    pub fn exchange(&self, change: impl FnOnce() -> Result<(), StoreError>) -> Result<(), StoreError> {
        let mut guard = self.database.write().unwrap_or_else(PoisonError::into_inner);
        let _ = self.shut(guard.take());
        if let Err(error) = change() {
            // Reopen the old file from the disk: it is still in place, and closing it may have failed.
            *guard = Some(self.open_from_disk()?);
            return Err(error);
        }
        self.region.read_again().map_err(StoreError::io("read its database"))?;
        self.region.space().release();
        *guard = Some(open_database(OffsetBackend(self.region.clone()), self.cache_bytes)?);
        self.region.count_pages();
        Ok(())
    }

    /// Compacts the database in place. Page loads and checkpoints wait meanwhile, so the caller makes sure
    /// that little is stored.
    pub fn compact(&self) -> Result<(), StoreError> {
        self.compact_locked(self.database.write().unwrap_or_else(PoisonError::into_inner), 0)
    }

    /// As [`compact`](Self::compact), unless the database is in use; returns whether it was done. On a nearly
    /// full disk the file keeps some free pages.
    pub(crate) fn compact_if_idle(&self) -> Result<bool, StoreError> {
        let kept_bytes = self.region.space().kept_bytes();
        match self.database.try_write() {
            Ok(guard) => self.compact_locked(guard, kept_bytes).map(|()| true),
            Err(TryLockError::Poisoned(poisoned)) => {
                self.compact_locked(poisoned.into_inner(), kept_bytes).map(|()| true)
            }
            Err(TryLockError::WouldBlock) => Ok(false),
        }
    }

    fn compact_locked(
        &self,
        mut guard: RwLockWriteGuard<'_, Option<Database>>,
        kept_bytes: u64,
    ) -> Result<(), StoreError> {
        self.region.check_system_tables()?;
        let database = guard.as_mut().ok_or_else(closed)?;
        for _ in 0..COMPACT_PASSES_MAX {
            if !database.compact(CompactionMode::Balanced).map_err(redb_error("release disk space"))? {
                break;
            }
        }
        // Commit once more to save the allocator state, which compaction does not. Without it the next opening
        // after a power cut reads everything.
        let tx = begin_write(database)?;
        tx.commit().map_err(redb_error("commit"))?;
        self.region.count_pages();
        self.region.trim(kept_bytes).map_err(StoreError::io("release disk space"))
    }

    /// Closes the database. If the disk is too full for redb's closing commit, the file stays as a kill would
    /// leave it, and nothing is lost.
    pub fn close(&self) -> Result<(), StoreError> {
        let mut guard = self.database.write().unwrap_or_else(PoisonError::into_inner);
        match self.shut(guard.take()) {
            Err(error) if error.is_no_space() => {
                tracing::warn!(
                    "the disk is full: the store is closed without a checkpoint, and loses nothing"
                );
                Ok(())
            }
            closed => closed,
        }
    }

    /// Closes the database if it is open. Closing commits, so one with corrupt system tables is abandoned
    /// instead.
    fn shut(&self, database: Option<Database>) -> Result<(), StoreError> {
        let Some(database) = database else { return Ok(()) };
        if let Err(error) = self.region.check_system_tables() {
            abandon(database);
            return Err(error);
        }
        let closed = guarded(|| database.close()).ok_or_else(|| damaged("a page of the database"))?;
        closed.map_err(redb_error("close"))
    }
}

impl Drop for ColdTier {
    fn drop(&mut self) {
        // Close the database through `shut`: redb may hit damage again. After `close` this does nothing.
        let database = self.database.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let _ = self.shut(database);
    }
}

/// Opens a database on any storage.
///
/// # Errors
/// If redb fails; a panic inside redb, which a damaged file may cause, counts as damage.
pub(crate) fn open_database(
    backend: impl StorageBackend,
    cache_bytes: usize,
) -> Result<Database, StoreError> {
    match guarded(|| Builder::new().set_cache_size(cache_bytes).create_with_backend(backend)) {
        Some(result) => result.map_err(redb_error("open")),
        None => Err(damaged("redb's pages")),
    }
}

/// Begins a write that also saves the allocator state, so that no full scan is needed after a power cut.
pub(crate) fn begin_write(database: &Database) -> Result<redb::WriteTransaction, StoreError> {
    let mut tx = database.begin_write().map_err(redb_error("begin"))?;
    tx.set_quick_repair(true);
    Ok(tx)
}

/// Reads the checkpoint's row from [`META`].
pub(crate) fn read_meta(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
) -> Result<CheckpointMeta, StoreError> {
    let meta = table.get(META_KEY).map_err(redb_error("read"))?;
    meta.and_then(|raw| CheckpointMeta::decode(raw.value())).ok_or_else(|| damaged("the checkpoint's row"))
}

/// Wraps any error of redb; `what` completes "cannot ...".
pub(crate) fn redb_error<E: Into<redb::Error>>(what: &'static str) -> impl FnOnce(E) -> StoreError {
    move |error| {
        match error.into() {
            // Keep the I/O error, whose kind tells a system error from damage, see `StoreError::is_damage`.
            redb::Error::Io(source) => StoreError::Io { what, source },
            redb::Error::PreviousIo | redb::Error::DatabaseClosed => StoreError::Interrupted { what },
            error => StoreError::Database { what, detail: error.to_string() },
        }
    }
}

pub(crate) fn damaged(what: &str) -> StoreError {
    StoreError::Damaged(format!("{what} cannot be read"))
}

fn closed() -> StoreError {
    StoreError::Database { what: "be used", detail: "it is closed".to_owned() }
}
