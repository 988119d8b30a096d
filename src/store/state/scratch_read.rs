//! Reads pages of scratch queues from the scratch file.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use tidegate_model::storage::PageEntry;
use tidegate_model::{DeliveryOptions, Message, QueueId, Seq};

use super::SharedState;
use super::scratch_write::HEAD_BYTES;
use crate::cold::read::{ColdQuery, PageBuilder, is_settled};
use crate::counters::add;
use crate::error::StoreError;
use crate::media::layout::{le32, le64};

/// Bytes read beyond a page's limit, so that the same read usually covers all of its last message.
const SPARE_BYTES: u64 = 4 << 10;
/// The size of the largest read, unless a single message is larger.
const AT_ONCE_BYTES_MAX: u64 = 128 << 10;

/// Reads one page from the range `written` of the queue's stream. Returns the unsettled messages in ascending
/// order, and the sequence number at which to continue; none before it is left out.
///
/// # Errors
/// If a read fails, or returns other data than was written.
pub(crate) fn read_scratch(
    shared: &SharedState,
    query: &ColdQuery,
    written: Range<u64>,
) -> Result<(Vec<PageEntry>, Seq), StoreError> {
    let failed = "read its scratch file";
    add(&shared.counters.scratch_pages, 1);
    let at_once = (query.bytes_max + SPARE_BYTES).min(AT_ONCE_BYTES_MAX);
    let mut cursor = Cursor { shared, queue: query.queue, at: written.start, bytes: Bytes::new() };
    let mut page = PageBuilder::default();
    let mut next = query.from;
    let mut runs = query.runs.as_slice();
    while cursor.at < written.end && next < query.until && !page.is_full(query) {
        let Some((seq, record)) = cursor.next(at_once).map_err(StoreError::io(failed))? else {
            // End the page here: the remaining messages were settled meanwhile, or the queue was deleted.
            return Ok((page.entries, next));
        };
        if seq >= query.until {
            next = query.until;
            break;
        }
        if seq >= next && !is_settled(&mut runs, seq) {
            let (options, message) = cursor.decode(&record).map_err(StoreError::io(failed))?;
            page.push(PageEntry { seq, options, message });
        }
        next = next.max(seq + 1);
        cursor.pass(&record);
    }
    if cursor.at >= written.end {
        next = query.until;
    }
    shared.hot().read_to(query.queue, next, cursor.at);
    Ok((page.entries, next))
}

fn bad_data(why: &str) -> io::Error {
    // Avoid the error kind `InvalidData`, which would mark the main file as damaged.
    io::Error::other(format!("it returns other data than was written ({why})"))
}

/// A cursor in a queue's stream.
struct Cursor<'a> {
    shared: &'a SharedState,
    queue: QueueId,
    /// The stream offset at which `bytes` begins.
    at: u64,
    bytes: Bytes,
}

impl Cursor<'_> {
    /// The sequence number and record of the next message; `None` at the end, or if the queue was deleted.
    fn next(&mut self, at_once: u64) -> io::Result<Option<(Seq, Bytes)>> {
        if self.bytes.len() < HEAD_BYTES {
            self.bytes = self.read(at_once)?;
        }
        if self.bytes.len() < HEAD_BYTES {
            return Ok(None);
        }
        let len = HEAD_BYTES + le32(&self.bytes) as usize;
        if self.bytes.len() < len {
            self.bytes = self.read(len as u64)?;
        }
        if self.bytes.len() < len {
            // Treat an empty read as the end, since the queue may be deleted. A short one means a wrong length.
            return if self.bytes.is_empty() { Ok(None) } else { Err(bad_data("a length")) };
        }
        let record = self.bytes.slice(..len);
        if crc32c::crc32c(&record[8..]) != le32(&record[4..]) {
            return Err(bad_data("a checksum"));
        }
        Ok(Some((le64(&record[8..]), record)))
    }

    fn decode(&self, record: &Bytes) -> io::Result<(DeliveryOptions, Message)> {
        let mut input = &record[HEAD_BYTES..];
        let decoded = DeliveryOptions::decode(&mut input).and_then(|options| {
            // Copy the message out of a larger buffer, so that a slow consumer does not keep all of it in memory.
            let alone = self.bytes.len() == record.len();
            let own = if alone { record.slice_ref(input) } else { Bytes::copy_from_slice(input) };
            Ok((options, Message::decode(&own)?))
        });
        decoded.map_err(|_| bad_data("a message"))
    }

    fn pass(&mut self, record: &Bytes) {
        self.at += record.len() as u64;
        self.bytes = self.bytes.slice(record.len()..);
    }

    /// Reads up to `len` bytes at the cursor, without advancing it.
    fn read(&self, len: u64) -> io::Result<Bytes> {
        let Some(parts) = self.shared.hot().scratch_parts(self.queue, self.at, len) else {
            return Ok(Bytes::new());
        };
        let sum: u64 = parts.iter().map(|(_, len)| len).sum();
        let mut bytes = vec![0; usize::try_from(sum).unwrap_or(0)];
        let mut rest = &mut bytes[..];
        for (offset, len) in parts {
            let (part, behind) = rest.split_at_mut(usize::try_from(len).unwrap_or(0));
            self.shared.scratch.read_at(offset, part)?;
            rest = behind;
        }
        Ok(bytes.into())
    }
}
