//! Reads pages of messages from the cold tier. The last few segments are cached, so a queue that is drained
//! in small pages decodes each segment about once.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable};
use tidegate_model::limits::READ_CACHE_BYTES;
use tidegate_model::memory::{PAGE_ENTRY_BYTES, ids_bytes};
use tidegate_model::message::skip_condition::SegmentSkipCondition;
use tidegate_model::storage::PageEntry;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{Message, QueueId, Seq};

use super::filter::pending::{PendingFilter, PendingFilters};
use super::filter::table::{SegmentReadPlan, wanted};
use super::filter::{ALL, BucketMask};
use super::repack::inline;
use super::segment::{
    SHARED_BLOCKS, SegmentIndex, SegmentKey, StoredBody, StoredEntry, VALUE_BYTES_MAX, chunk_key,
    decode_buckets, decode_segment, segment_key, split_key,
};
use super::shared_blocks::SharedBlockLocation;
use super::write::decode_share;
use super::{BODY, ColdTier, FILTER, SEGMENT, SEGMENT_INDEX, SHARE, damaged, redb_error};
use crate::counters::{Counters, add};
use crate::error::StoreError;
use crate::hot::queue::BacklogPart;

/// The most segments in the cache.
const SEGMENTS_CACHED_MAX: usize = 8;

/// The most memory that cached segments may use; the newest is kept whatever its size. A segment uses about
/// twice 65,000 bytes, and twenty times that if its messages consist of tiny properties.
const SEGMENTS_CACHED_BYTES_MAX: usize =
    READ_CACHE_BYTES as usize - SHARED_BLOCKS_CACHED_MAX * VALUE_BYTES_MAX;

/// Filters that one page request consults, so that other requests get their turn.
const FILTERS_PER_PAGE_MAX: usize = 4096;

/// Bound on the preallocation for a large message, whose length may be damaged.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// Cached shared blocks; each takes at most 65,000 bytes.
const SHARED_BLOCKS_CACHED_MAX: usize = 8;

/// Large shared messages that are remembered by weak references.
const LARGE_CACHED_MAX: usize = 64;

/// A request for a queue's cold messages.
#[derive(Debug)]
pub struct ColdQuery {
    pub queue: QueueId,
    /// The first sequence number, which the caller knows to be unsettled.
    pub from: Seq,
    /// The sequence number before which to stop.
    pub until: Seq,
    /// Settled runs from `from` on, in order.
    pub runs: Vec<(Seq, Seq)>,
    /// The queue's parts in backlog files.
    pub parts: Vec<BacklogPart>,
    /// Whether the query only browses, and so skips messages in unavailable files.
    pub is_browse: bool,
    /// Stop after the message that reaches this many bytes.
    pub bytes_max: u64,
    /// The most messages to return.
    pub messages_max: usize,
    /// A selector's condition. Messages that cannot match it may be left out.
    pub skip_condition: Option<Arc<SegmentSkipCondition>>,
    /// The headers that new filters are to index.
    pub indexed: Option<Arc<IndexedHeaders>>,
}

/// The messages of a page that is being read.
#[derive(Debug, Default)]
pub(crate) struct PageBuilder {
    pub(crate) entries: Vec<PageEntry>,
    /// Total size of the messages in `entries`.
    bytes: u64,
    memory: u64,
}

impl PageBuilder {
    pub(crate) fn push(&mut self, entry: PageEntry) {
        self.bytes += u64::from(entry.message.size());
        self.memory += entry.memory();
        self.entries.push(entry);
    }

    /// Whether the page has reached the query's limits, or uses all the memory that the broker has reserved.
    pub(crate) fn is_full(&self, query: &ColdQuery) -> bool {
        let reserved = query.bytes_max + query.messages_max as u64 * PAGE_ENTRY_BYTES as u64;
        let is_reached = self.entries.len() >= query.messages_max
            || self.bytes >= query.bytes_max
            || self.memory >= reserved;
        is_reached && !self.entries.is_empty()
    }
}

#[derive(Debug)]
struct CachedSegment {
    queue: QueueId,
    first: Seq,
    last: Seq,
    /// The buckets that are decoded.
    buckets: BucketMask,
    /// The skip condition whose possible matches are all decoded; `None` if the whole segment is decoded.
    skip_condition: Option<Arc<SegmentSkipCondition>>,
    entries: Arc<Vec<StoredEntry>>,
    /// The memory of `entries`, in bytes.
    memory: usize,
}

/// One file that is read.
#[derive(Clone, Copy)]
pub struct ColdSource<'a> {
    pub cold: &'a ColdTier,
    /// Pending filters; those that are built while reading go here too.
    pub pending_filters: &'a PendingFilters,
    pub counters: &'a Counters,
}

/// The loader's cache for one file.
#[derive(Debug, Default)]
pub(crate) struct FileReader {
    kept: Vec<CachedSegment>,
    shared_blocks: Vec<(u64, Bytes)>,
    /// Recently read large messages by shared block number, the latest last, so that their consumers share one copy.
    large: heapless::Deque<(u64, Weak<Vec<u8>>), LARGE_CACHED_MAX>,
    /// The [generation](super::ColdTier::generation) of the cached segments.
    generation: u64,
}

/// The result of looking for the next segment.
enum NextSegment {
    /// A decoded segment, and where the next one may begin.
    Segment(Arc<Vec<StoredEntry>>, Seq),
    /// The bound on filters is reached; nothing before this number matches.
    Passed(Seq),
    /// No segment of the query is left.
    End,
}

/// The state of one query.
struct QueryState<'a> {
    source: &'a ColdSource<'a>,
    database: &'a redb::Database,
    tables: Option<ReadTables>,
    query: &'a ColdQuery,
    /// The sequence number before which to stop.
    until: Seq,
}

pub(crate) struct ReadTables {
    pub(crate) segment: ReadOnlyTable<&'static SegmentKey, &'static [u8]>,
    /// The filter table, which a store may lack.
    pub(crate) filter: Option<ReadOnlyTable<&'static SegmentKey, &'static [u8]>>,
    pub(crate) index: ReadOnlyTable<&'static SegmentKey, &'static [u8]>,
    body: ReadOnlyTable<&'static [u8; 16], &'static [u8]>,
    share: ReadOnlyTable<u64, &'static [u8]>,
    _tx: ReadTransaction,
}

impl FileReader {
    /// The first sequence number of the queue's segment that contains `next`, or else of the following
    /// segment.
    pub(crate) fn first_from(
        &self,
        source: &ColdSource<'_>,
        queue: QueueId,
        next: Seq,
    ) -> Result<Option<Seq>, StoreError> {
        let access = source.cold.access()?;
        let tx = access.begin_read().map_err(redb_error("begin"))?;
        let index = tx.open_table(SEGMENT_INDEX).map_err(redb_error("open a table"))?;
        Ok(find(&index, queue, next)?.map(|(key, _)| split_key(&key).1))
    }

    /// Reads one page. Returns unsettled messages below `until` in ascending order, and the sequence number
    /// at which to continue. No unsettled message before that number is left out, unless it cannot match.
    ///
    /// # Errors
    /// If redb fails. A damaged segment is counted and skipped.
    pub(crate) fn read(
        &mut self,
        source: &ColdSource<'_>,
        query: &ColdQuery,
        until: Seq,
    ) -> Result<(Vec<PageEntry>, Seq), StoreError> {
        let access = source.cold.access()?;
        // Read the generation before any segment, so that all data is at least as new. Cached segments of an
        // older generation are dropped, since their settled runs may be forgotten.
        let generation = source.cold.generation();
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.kept.clear();
        }
        let mut reading = QueryState { source, database: &access, tables: None, query, until };
        let mut page = PageBuilder::default();
        let mut runs = query.runs.as_slice();
        let mut next = query.from;
        while next < until {
            let (entries, after) = match self.segment_at(&mut reading, next)? {
                NextSegment::Segment(entries, after) => (entries, after),
                NextSegment::Passed(to) => return Ok((page.entries, to.min(until))),
                NextSegment::End => return Ok((page.entries, until)),
            };
            let begin = entries.partition_point(|entry| entry.seq < next);
            for entry in &entries[begin..] {
                if entry.seq >= until {
                    return Ok((page.entries, until));
                }
                if is_settled(&mut runs, entry.seq) {
                    continue;
                }
                if page.is_full(query) {
                    return Ok((page.entries, entry.seq));
                }
                let Some(message) = self.body_of(&mut reading, entry)? else { continue };
                page.push(PageEntry { seq: entry.seq, options: entry.options.clone(), message });
            }
            next = after;
        }
        Ok((page.entries, until))
    }

    /// The segment that holds `next` or, if none does, the first one behind it that may hold something
    /// wanted.
    fn segment_at(&mut self, reading: &mut QueryState<'_>, next: Seq) -> Result<NextSegment, StoreError> {
        let query = reading.query;
        // Try the cache first: most pages continue in the previous page's segment, whose filter was consulted.
        let fits_query = |kept: &CachedSegment| {
            kept.skip_condition == query.skip_condition
                || (query.skip_condition.is_none() && kept.buckets == ALL)
        };
        let contains_next =
            |kept: &CachedSegment| kept.first <= next && next <= kept.last && fits_query(kept);
        // Bypass the cache for a selector's later segments: one may be cached only to build its filter.
        let must_consult_filter = query.skip_condition.is_some() && next > query.from;
        if !must_consult_filter && let Some(found) = self.cached_with(query.queue, contains_next) {
            return Ok(found);
        }
        let tables = open(reading.database, &mut reading.tables)?;
        let mut next = next;
        for _ in 0..FILTERS_PER_PAGE_MAX {
            let found = find(&tables.index, query.queue, next)?;
            let Some((key, index)) = found.filter(|(key, _)| split_key(key).1 < reading.until) else {
                return Ok(NextSegment::End);
            };
            let wanted = wanted(tables, reading.source.pending_filters, query, &key, &index)?;
            if wanted.buckets != 0 {
                return self.segment(reading, &key, &index, &wanted);
            }
            add(&reading.source.counters.segments_skipped, 1);
            next = index.last + 1;
        }
        Ok(NextSegment::Passed(next))
    }

    fn cached_with(
        &mut self,
        queue: QueueId,
        is_match: impl Fn(&CachedSegment) -> bool,
    ) -> Option<NextSegment> {
        let at = self.kept.iter().position(|kept| kept.queue == queue && is_match(kept))?;
        self.kept[at..].rotate_left(1);
        let kept = self.kept.last().expect("one was found");
        Some(NextSegment::Segment(kept.entries.clone(), kept.last + 1))
    }

    /// Decodes the wanted buckets of a segment, or takes them from the cache.
    fn segment(
        &mut self,
        reading: &mut QueryState<'_>,
        key: &SegmentKey,
        index: &SegmentIndex,
        wanted: &SegmentReadPlan,
    ) -> Result<NextSegment, StoreError> {
        let (queue, first) = split_key(key);
        let has =
            |kept: &CachedSegment| kept.first == first && kept.buckets & wanted.buckets == wanted.buckets;
        if let Some(found) = self.cached_with(queue, has) {
            return Ok(found);
        }
        let buckets = if wanted.needs_filter { ALL } else { wanted.buckets };
        let tables = open(reading.database, &mut reading.tables)?;
        let value = tables.segment.get(key).map_err(redb_error("read"))?;
        let entries = value.and_then(|value| decode_buckets(first, value.value(), buckets).ok());
        let counters = reading.source.counters;
        let entries = Arc::new(entries.unwrap_or_else(|| {
            add(&counters.segments_damaged, 1);
            tracing::error!(queue = queue.0, first, "a stored segment is damaged: its messages are lost");
            Vec::new()
        }));
        add(&counters.segments_read, 1);
        if wanted.needs_filter
            && let Some(indexed) = &reading.query.indexed
            && let Some(messages) = inline(&entries)
            && let Some(found) = PendingFilter::make(indexed, key, index, &messages)
        {
            reading.source.pending_filters.add(found);
        }
        let skip_condition = reading.query.skip_condition.clone();
        self.keep(CachedSegment {
            queue,
            first,
            last: index.last,
            buckets,
            skip_condition,
            entries: entries.clone(),
            memory: memory_of(&entries),
        });
        Ok(NextSegment::Segment(entries, index.last + 1))
    }

    /// Caches a segment, and evicts the least recently used ones beyond the cache's bounds.
    fn keep(&mut self, segment: CachedSegment) {
        self.kept.push(segment);
        let memory = |kept: &[CachedSegment]| kept.iter().map(|one| one.memory).sum::<usize>();
        let is_too_large =
            |kept: &[CachedSegment]| kept.len() > 1 && memory(kept) > SEGMENTS_CACHED_BYTES_MAX;
        while self.kept.len() > SEGMENTS_CACHED_MAX || is_too_large(&self.kept) {
            self.kept.remove(0);
        }
    }

    /// An entry's message; `None` when its bytes are damaged, or when it was settled since the query was
    /// made, and its bytes removed.
    fn body_of(
        &mut self,
        reading: &mut QueryState<'_>,
        entry: &StoredEntry,
    ) -> Result<Option<Message>, StoreError> {
        let database = reading.database;
        let queue = reading.query.queue;
        let message = self.stored_body(database, &mut reading.tables, queue, entry)?;
        if message.is_none() && reading.source.cold.generation() == self.generation {
            add(&reading.source.counters.segments_damaged, 1);
            tracing::error!(queue = queue.0, seq = entry.seq, "a stored message is damaged and lost");
        }
        Ok(message)
    }

    fn stored_body(
        &mut self,
        database: &redb::Database,
        tables: &mut Option<ReadTables>,
        queue: QueueId,
        entry: &StoredEntry,
    ) -> Result<Option<Message>, StoreError> {
        match &entry.body {
            StoredBody::Inline(message) => Ok(Some(message.clone())),
            StoredBody::Chunked(len) => {
                let record = read_chunks(open(database, tables)?, queue, entry.seq, *len)?;
                Ok(record.and_then(|record| Message::decode(&record.into()).ok()))
            }
            StoredBody::Shared(place) if place.len as usize > VALUE_BYTES_MAX => {
                self.large_body(database, tables, place)
            }
            StoredBody::Shared(place) => {
                let shared_block = self.read_shared_block(database, tables, place)?;
                let end = u64::from(place.at) + u64::from(place.len);
                let Some(shared_block) = shared_block.filter(|shared_block| end <= shared_block.len() as u64)
                else {
                    return Ok(None);
                };
                let record = shared_block.slice(place.at as usize..end as usize);
                // Copy the message out of a larger block, so that a slow consumer does not keep all of it in memory.
                let record =
                    if record.len() < shared_block.len() { Bytes::copy_from_slice(&record) } else { record };
                Ok(Message::decode(&record).ok())
            }
        }
    }

    /// A large message, which has a shared block of its own.
    fn large_body(
        &mut self,
        database: &redb::Database,
        tables: &mut Option<ReadTables>,
        place: &SharedBlockLocation,
    ) -> Result<Option<Message>, StoreError> {
        let known = self.large.iter().find(|(shared_block, _)| *shared_block == place.shared_block);
        let record = match known.and_then(|(_, record)| record.upgrade()) {
            Some(record) => record,
            None => {
                let len = u64::from(place.len);
                let Some(record) =
                    read_chunks(open(database, tables)?, SHARED_BLOCKS, place.shared_block, len)?
                else {
                    return Ok(None);
                };
                let record = Arc::new(record);
                self.large.retain(|(shared_block, record)| {
                    *shared_block != place.shared_block && record.strong_count() > 0
                });
                if self.large.is_full() {
                    self.large.pop_front();
                }
                self.large.push_back((place.shared_block, Arc::downgrade(&record))).expect("room was made");
                record
            }
        };
        Ok(Message::decode(&Bytes::from_owner(Owner(record))).ok())
    }

    fn read_shared_block(
        &mut self,
        database: &redb::Database,
        tables: &mut Option<ReadTables>,
        place: &SharedBlockLocation,
    ) -> Result<Option<Bytes>, StoreError> {
        if let Some(at) = self.shared_blocks.iter().position(|(id, _)| *id == place.shared_block) {
            self.shared_blocks[at..].rotate_left(1);
            return Ok(self.shared_blocks.last().map(|(_, shared_block)| shared_block.clone()));
        }
        let tables = open(database, tables)?;
        let row = tables.share.get(place.shared_block).map_err(redb_error("read"))?;
        let Some((_, bytes)) = row.and_then(|row| decode_share(row.value())) else { return Ok(None) };
        let shared_block = read_chunks(tables, SHARED_BLOCKS, place.shared_block, bytes)?.map(Bytes::from);
        if let Some(shared_block) = &shared_block {
            if self.shared_blocks.len() >= SHARED_BLOCKS_CACHED_MAX {
                self.shared_blocks.remove(0);
            }
            self.shared_blocks.push((place.shared_block, shared_block.clone()));
        }
        Ok(shared_block)
    }
}

/// One commit of a file, read apart from the loader.
pub(crate) struct CommitReader<'a> {
    database: &'a redb::Database,
    tables: Option<ReadTables>,
    reader: FileReader,
}

impl<'a> CommitReader<'a> {
    pub(crate) fn of(database: &'a redb::Database) -> Result<Self, StoreError> {
        let mut tables = None;
        open(database, &mut tables)?;
        Ok(Self { database, tables, reader: FileReader::default() })
    }

    pub(crate) fn tables(&mut self) -> Result<&ReadTables, StoreError> {
        open(self.database, &mut self.tables)
    }

    pub(crate) fn entries(&mut self, key: &SegmentKey) -> Result<Vec<StoredEntry>, StoreError> {
        let value = self.tables()?.segment.get(key).map_err(redb_error("read"))?;
        Ok(decode_segment(split_key(key).1, value.ok_or_else(|| damaged("a segment"))?.value())?)
    }

    /// `None` if the message's bytes are missing, or do not decode.
    pub(crate) fn message(
        &mut self,
        queue: QueueId,
        entry: &StoredEntry,
    ) -> Result<Option<Message>, StoreError> {
        self.reader.stored_body(self.database, &mut self.tables, queue, entry)
    }
}

/// Memory of decoded entries, in bytes.
fn memory_of(entries: &[StoredEntry]) -> usize {
    let message = |entry: &StoredEntry| match &entry.body {
        StoredBody::Inline(message) => message.memory(),
        StoredBody::Chunked(_) | StoredBody::Shared(_) => 0,
    };
    size_of_val(entries)
        + entries.iter().map(|entry| message(entry) + ids_bytes(&entry.options)).sum::<usize>()
}

/// Owns the bytes of a record that consumers share.
struct Owner(Arc<Vec<u8>>);

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

fn open<'a>(
    database: &redb::Database,
    tables: &'a mut Option<ReadTables>,
) -> Result<&'a ReadTables, StoreError> {
    if tables.is_none() {
        let tx = database.begin_read().map_err(redb_error("begin"))?;
        *tables = Some(ReadTables {
            segment: tx.open_table(SEGMENT).map_err(redb_error("open a table"))?,
            filter: tx.open_table(FILTER).ok(),
            index: tx.open_table(SEGMENT_INDEX).map_err(redb_error("open a table"))?,
            body: tx.open_table(BODY).map_err(redb_error("open a table"))?,
            share: tx.open_table(SHARE).map_err(redb_error("open a table"))?,
            _tx: tx,
        });
    }
    Ok(tables.as_ref().expect("just opened"))
}

/// The segment that holds `next` or, if none does, the first one behind it.
pub(crate) fn find(
    table: &impl ReadableTable<&'static SegmentKey, &'static [u8]>,
    queue: QueueId,
    next: Seq,
) -> Result<Option<(SegmentKey, SegmentIndex)>, StoreError> {
    let here = segment_key(queue, next);
    let start = segment_key(queue, 0);
    let before = table.range(&start..=&here).map_err(redb_error("read"))?.next_back();
    if let Some(item) = before {
        let (key, raw) = item.map_err(redb_error("read"))?;
        let index = SegmentIndex::decode(raw.value()).ok_or_else(|| damaged("a segment's index"))?;
        if index.last >= next {
            return Ok(Some((*key.value(), index)));
        }
    }
    let end = segment_key(queue, Seq::MAX);
    match table.range(&here..=&end).map_err(redb_error("read"))?.next() {
        Some(item) => {
            let (key, raw) = item.map_err(redb_error("read"))?;
            let index = SegmentIndex::decode(raw.value()).ok_or_else(|| damaged("a segment's index"))?;
            Ok(Some((*key.value(), index)))
        }
        None => Ok(None),
    }
}

/// Whether a run holds `seq`. Drops runs that end before it: calls come in ascending order.
pub(crate) fn is_settled(runs: &mut &[(Seq, Seq)], seq: Seq) -> bool {
    while let Some(((start, end), rest)) = runs.split_first() {
        if seq < *start {
            return false;
        }
        if seq < *end {
            return true;
        }
        *runs = rest;
    }
    false
}

/// The `len` bytes in the chunks of one large message or shared block; `None` when they are not there.
fn read_chunks(
    tables: &ReadTables,
    queue: QueueId,
    number: u64,
    len: u64,
) -> Result<Option<Vec<u8>>, StoreError> {
    let from = chunk_key(queue, number, 0);
    let to = chunk_key(queue, number, u32::MAX);
    let mut record = Vec::new();
    for item in tables.body.range(&from..=&to).map_err(redb_error("read"))? {
        let (_, chunk) = item.map_err(redb_error("read"))?;
        if record.is_empty() {
            record.reserve_exact(usize::try_from(len).unwrap_or(0).min(MESSAGE_BYTES_MAX));
        }
        record.extend_from_slice(chunk.value());
    }
    Ok((record.len() as u64 == len).then_some(record))
}
