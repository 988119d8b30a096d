//! Reads `mosquitto.db` from front to back, one chunk at a time.
//!
//! The file has all messages first. Then come the sessions, each with its deliveries, the subscriptions and
//! the retained values, which name messages by number. So the reader keeps where each message lies, and reads
//! it again when it is named. The file has no checksum: damage is a chunk that does not decode.
//!
//! Bounds: one chunk and one message, and about 32 bytes for each of [`MESSAGES_MAX`] messages.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::Message;

use super::chunk::{self, DeliveryStage, MosquittoDelivery, MosquittoSession, MosquittoSubscription};
use super::report::LeftOutReason;

const MAGIC: &[u8; 15] = b"\x00\xb5\x00mosquitto db";
const FORMAT: u32 = 6;
const FILE_HEAD_BYTES: usize = 23;
const CHUNK_HEAD_BYTES: usize = 8;
/// The size limit of a chunk without payload and properties, which has at most three strings.
const CHUNK_BYTES_MAX: u32 = 256 << 10;
/// The most messages whose position is remembered. The same limit applies to unreleased messages.
const MESSAGES_MAX: usize = 1 << 24;

/// The bytes of a file.
pub trait DatabaseFile {
    /// The file's length in bytes.
    fn size(&self) -> u64;

    /// Fills `buffer` from `offset` on. The range lies within the file.
    ///
    /// # Errors
    /// What the system says.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), String>;
}

/// Why a file is not read at all, or no further. The text follows the name of the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The [`DatabaseFile`] has failed.
    #[error("cannot be read: {0}")]
    Source(String),
    /// Another version of Mosquitto has written the file.
    #[error(
        "has format {0}, and only format 6 is read. Mosquitto 2.0 and 2.1 write that: start and stop one of \
         them on an older file"
    )]
    Format(u32),
    /// Mosquitto's plugin for SQLite has written the file.
    #[error("is an SQLite database, and only the format of `persistence true` is read")]
    Sqlite,
}

/// A message that a record names. Its `expires` is a date.
pub(crate) type ReferencedMessage = Result<Message, LeftOutReason>;

/// A decoded chunk, with the message that it refers to.
#[derive(Debug)]
pub(crate) enum Record {
    /// A chunk that only the reader needs for now.
    Internal,
    Session(MosquittoSession),
    Subscription(MosquittoSubscription),
    Delivery(MosquittoDelivery, ReferencedMessage),
    Retained(ReferencedMessage),
}

/// Where a chunk lies, without its head.
#[derive(Clone, Copy, Debug)]
struct Extent {
    offset: u64,
    len: u32,
}

/// Yields the records of a file. Unreleased messages come last, because they need all subscriptions.
#[derive(Debug)]
pub(crate) struct Reader<S> {
    source: S,
    /// The end of the last good chunk.
    offset: u64,
    has_ended: bool,
    message_bytes_max: u32,
    messages: BTreeMap<u64, Extent>,
    unreleased: VecDeque<Extent>,
    is_autosave: bool,
}

impl<S: DatabaseFile> Reader<S> {
    /// Checks the head of the file. Messages above `message_bytes_max` are left out.
    pub(crate) fn open(source: S, message_bytes_max: u32) -> Result<Self, ReadError> {
        let mut head = [0; FILE_HEAD_BYTES];
        if source.size() >= head.len() as u64 {
            source.read(0, &mut head).map_err(ReadError::Source)?;
        }
        let [.., a, b, c, d] = head;
        let has_magic = head.starts_with(MAGIC);
        let format = u32::from_be_bytes([a, b, c, d]);
        if head.starts_with(b"SQLite format") {
            return Err(ReadError::Sqlite);
        } else if has_magic && format != FORMAT {
            return Err(ReadError::Format(format));
        }
        Ok(Self {
            source,
            offset: if has_magic { head.len() as u64 } else { 0 },
            has_ended: !has_magic,
            message_bytes_max,
            messages: BTreeMap::new(),
            unreleased: VecDeque::new(),
            is_autosave: false,
        })
    }

    /// The offset at which the file is damaged, if it is. Valid after the last record.
    pub(crate) fn damaged_at(&self) -> Option<u64> {
        (self.offset < self.source.size()).then_some(self.offset)
    }

    /// Whether Mosquitto wrote the file while it was running, rather than at its shutdown.
    pub(crate) fn is_autosave(&self) -> bool {
        self.is_autosave
    }

    /// Looks ahead for the client identifiers of all sessions, in their order.
    pub(crate) fn for_each_client(&self, mut found: impl FnMut(&str)) -> Result<(), ReadError> {
        let mut offset = self.offset;
        while let Some((kind, extent)) = self.head_at(offset)? {
            if kind == chunk::SESSION {
                let Some(session) = chunk::session(&self.bytes(extent)?) else { break };
                found(&session.client);
            }
            offset = extent.offset + u64::from(extent.len);
        }
        Ok(())
    }

    /// Reads the next record. `None` at the end of the file, or if the rest is damaged.
    pub(crate) fn next_record(&mut self) -> Result<Option<Record>, ReadError> {
        if !self.has_ended
            && let Some((kind, extent)) = self.head_at(self.offset)?
            && let Some(record) = self.decode(kind, extent)?
        {
            self.offset = extent.offset + u64::from(extent.len);
            return Ok(Some(record));
        }
        self.has_ended = true;
        let Some(extent) = self.unreleased.pop_front() else { return Ok(None) };
        let bytes = self.bytes(extent)?;
        let message = self.named(&bytes)?;
        Ok(chunk::delivery(&bytes).map(|delivery| Record::Delivery(delivery, message)))
    }

    /// The kind and place of the chunk at `offset`, if it may be one and lies within the file.
    fn head_at(&self, offset: u64) -> Result<Option<(u32, Extent)>, ReadError> {
        let mut head = [0; CHUNK_HEAD_BYTES];
        let behind = offset + head.len() as u64;
        let Some(left) = self.source.size().checked_sub(behind) else { return Ok(None) };
        self.source.read(offset, &mut head).map_err(ReadError::Source)?;
        let head = u64::from_be_bytes(head);
        let kind = (head >> 32) as u32;
        let len = head as u32;
        let is_known = (chunk::START..=chunk::SESSION).contains(&kind);
        let fits = u64::from(len) <= left && (kind == chunk::MESSAGE || len <= CHUNK_BYTES_MAX);
        Ok((is_known && fits).then_some((kind, Extent { offset: behind, len })))
    }

    /// Reads and decodes one chunk. `None` if it is damaged.
    fn decode(&mut self, kind: u32, extent: Extent) -> Result<Option<Record>, ReadError> {
        let is_read = self.may_read(extent);
        let bytes = self.bytes(if is_read { extent } else { Extent { len: 8, ..extent } })?;
        Ok(match kind {
            chunk::START => chunk::start(&bytes).map(|at_shutdown| {
                self.is_autosave = !at_shutdown;
                Record::Internal
            }),
            chunk::MESSAGE if is_read && chunk::message(&bytes).is_none() => None,
            chunk::MESSAGE => chunk::number(&bytes).map(|number| {
                if self.messages.len() < MESSAGES_MAX {
                    self.messages.insert(number, extent);
                }
                Record::Internal
            }),
            chunk::DELIVERY => match chunk::delivery(&bytes) {
                Some(MosquittoDelivery { stage: DeliveryStage::Unreleased, .. })
                    if self.unreleased.len() < MESSAGES_MAX =>
                {
                    self.unreleased.push_back(extent);
                    Some(Record::Internal)
                }
                Some(delivery) => Some(Record::Delivery(delivery, self.named(&bytes)?)),
                None => None,
            },
            chunk::RETAINED if bytes.len() == 8 => Some(Record::Retained(self.named(&bytes)?)),
            chunk::SUBSCRIPTION => chunk::subscription(&bytes).map(Record::Subscription),
            chunk::SESSION => chunk::session(&bytes).map(Record::Session),
            _ => None,
        })
    }

    /// The message with whose number a chunk begins.
    fn named(&self, bytes: &[u8]) -> Result<ReferencedMessage, ReadError> {
        let message = match chunk::number(bytes).and_then(|number| self.messages.get(&number)) {
            Some(extent) if !self.may_read(*extent) => return Ok(Err(LeftOutReason::TooLarge)),
            Some(extent) => chunk::message(&self.bytes(*extent)?),
            None => None,
        };
        Ok(match message {
            Some(message) if message.size() > self.message_bytes_max => Err(LeftOutReason::TooLarge),
            message => message.ok_or(LeftOutReason::Missing),
        })
    }

    fn may_read(&self, extent: Extent) -> bool {
        extent.len <= self.message_bytes_max.saturating_add(CHUNK_BYTES_MAX)
    }

    fn bytes(&self, extent: Extent) -> Result<Vec<u8>, ReadError> {
        let mut bytes = vec![0; extent.len as usize];
        self.source.read(extent.offset, &mut bytes).map_err(ReadError::Source)?;
        Ok(bytes)
    }
}
