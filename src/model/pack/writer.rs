//! Makes packs and pieces.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::line::{HeadLine, Line, PreviousLine, check};
use super::{
    MESSAGES_MAX, MessageToPack, NAME_BYTES_MAX, PACK_BYTES_MAX, PACK_PROPERTIES_MAX, PackHead, Piece,
    TEXT_BYTES_MAX, VERSION, checksum,
};

/// The first try of a piece leaves this much for the head, the other fields and gzip's frame.
const PIECE_OVERHEAD_BYTES: usize = 320;

/// Why a message was not packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The pack has no room for the message.
    #[error("the message does not fit into the pack")]
    Full,
    /// A reader would reject the message, and with it the whole pack.
    #[error("the message has a topic or a property that MQTT does not allow")]
    Unfit,
}

/// A finished pack.
#[derive(Clone, Debug)]
pub struct EncodedPack {
    /// The payload to publish.
    pub bytes: Vec<u8>,
    /// The number of messages in the pack, counted from the writer's first.
    pub messages: usize,
}

/// A finished piece.
#[derive(Clone, Debug)]
pub struct EncodedPiece {
    /// The payload to publish.
    pub bytes: Vec<u8>,
    /// The offset of the next piece; after the last one, the length of the payload.
    pub end: usize,
}

/// Gathers the messages of one pack: call [`push`](Self::push) for each, then [`finish`](Self::finish).
///
/// It holds only their text. The compressor takes about 300 KiB, and lives during `finish`.
#[derive(Clone, Debug)]
pub struct Writer {
    text: Vec<u8>,
    /// Where the line of each message ends in `text`.
    ends: Vec<usize>,
    previous: PreviousLine,
    user_properties: usize,
}

impl Writer {
    /// An empty pack. A name that a reader would reject is shortened, and ends in its checksum.
    pub fn new(head: &PackHead) -> Self {
        let queue = short_name(&head.queue);
        let via = head.via.as_deref().map(short_name);
        let mut writer = Self {
            text: Vec::new(),
            ends: Vec::new(),
            previous: PreviousLine::default(),
            user_properties: 0,
        };
        writer.append(&HeadLine {
            pack: VERSION,
            queue,
            via,
            stream: head.sequence.map(|sequence| sequence.stream),
            number: head.sequence.map(|sequence| sequence.number),
            first: head.sequence.and_then(|sequence| sequence.first.then_some(true)),
            last: head.sequence.and_then(|sequence| sequence.last.then_some(true)),
            time: head.time.map(|time| time.0),
            subscriber_wait: head.subscriber_wait_millis,
        });
        writer
    }

    /// Adds a message.
    ///
    /// # Errors
    /// [`WriteError`]; the pack is unchanged then.
    pub fn push(&mut self, item: &MessageToPack<'_>) -> Result<(), WriteError> {
        self.push_line(item, None)
    }

    /// The number of messages.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether no message has been added.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// A pack of at most `bytes_max` with all messages, or else with about as many of the first as fit.
    /// `None`: not even one fits.
    pub fn finish(&self, bytes_max: usize) -> Option<EncodedPack> {
        let bytes_max = bytes_max.min(PACK_BYTES_MAX);
        let mut messages = self.len();
        for tries in 0.. {
            let end = *self.ends[..messages].last()?;
            let bytes = compress(&self.text[..end]);
            if bytes.len() <= bytes_max {
                return Some(EncodedPack { bytes, messages });
            }
            let end = shrink(end, bytes.len(), bytes_max, tries);
            messages = self.ends.partition_point(|at| *at <= end).max(1).min(messages - 1);
        }
        None
    }

    /// A pack of all messages, whatever its size. Without any it only asks for a receipt.
    pub fn finish_whole(&self) -> Vec<u8> {
        compress(&self.text)
    }

    fn push_line(&mut self, item: &MessageToPack<'_>, piece: Option<Piece>) -> Result<(), WriteError> {
        check(item).map_err(|_| WriteError::Unfit)?;
        let before = self.text.len();
        let user_properties = self.user_properties + item.user_properties();
        if self.len() == MESSAGES_MAX
            || user_properties > PACK_PROPERTIES_MAX
            || item.payload.len() > TEXT_BYTES_MAX - before
        {
            return Err(WriteError::Full);
        }
        let mut previous = self.previous;
        let mut line = Line::of(item, &mut previous);
        line.piece = piece;
        self.append(&line);
        if self.text.len() > TEXT_BYTES_MAX {
            self.text.truncate(before);
            self.text.shrink_to_fit();
            return Err(WriteError::Full);
        }
        self.previous = previous;
        self.user_properties = user_properties;
        self.ends.push(self.text.len());
        Ok(())
    }

    fn append(&mut self, line: &impl serde::Serialize) {
        serde_json::to_writer(&mut self.text, line).expect("a line has only strings, numbers and lists");
        self.text.push(b'\n');
    }
}

/// The piece of `item`'s payload that begins at `offset`, as a pack of at most `bytes_max`. `crc32` is the
/// [`checksum`] of the whole payload.
///
/// # Errors
/// [`WriteError::Full`] if not one byte fits beside the topic and the properties, or none is left.
pub fn write_piece(
    head: &PackHead,
    item: &MessageToPack<'_>,
    crc32: u32,
    offset: usize,
    bytes_max: usize,
) -> Result<EncodedPiece, WriteError> {
    check(item).map_err(|_| WriteError::Unfit)?;
    let size = u32::try_from(item.payload.len()).map_err(|_| WriteError::Full)?;
    let start = u32::try_from(offset).map_err(|_| WriteError::Full)?;
    let bytes_max = bytes_max.min(PACK_BYTES_MAX);
    let rest = item.payload.get(offset..).unwrap_or_default();
    // Size the first try as if the payload were not encoded: deflate undoes Base64 but for a few percent.
    let room = (bytes_max - bytes_max / 32).saturating_sub(PIECE_OVERHEAD_BYTES).max(bytes_max / 4);
    let mut len = rest.len().min(room);
    let mut tries = 0;
    while len > 0 {
        let is_last_piece = len == rest.len();
        let properties = if is_last_piece { item.properties } else { None };
        let mut writer = Writer::new(head);
        let piece = Piece { offset: start, size, crc32 };
        let pushed =
            writer.push_line(&MessageToPack { payload: &rest[..len], properties, ..*item }, Some(piece));
        let smaller = match pushed.map(|()| compress(&writer.text)) {
            Ok(bytes) if bytes.len() <= bytes_max => return Ok(EncodedPiece { bytes, end: offset + len }),
            Ok(bytes) => shrink(len, bytes.len(), bytes_max, tries),
            Err(_) => len / 2,
        };
        len = smaller.max(1).min(len - 1);
        tries += 1;
    }
    Err(WriteError::Full)
}

/// How much to try next, after `len` bytes were compressed to `got`, which is more than `bytes_max`. From the
/// third try on it halves, which bounds the work for text that compresses unevenly.
fn shrink(len: usize, got: usize, bytes_max: usize, tries: u32) -> usize {
    let share = (len as u64 * bytes_max as u64 / got as u64) as usize;
    if tries < 2 { share - share / 32 } else { share.min(len / 2) }
}

fn compress(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text).and_then(|()| encoder.finish()).expect("a vector takes every write")
}

fn short_name(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX && !name.contains('\0') {
        return name.to_owned();
    }
    let start: String = name.chars().filter(|c| *c != '\0').take(NAME_BYTES_MAX / 5).collect();
    format!("{start}-{:08x}", checksum(name.as_bytes()))
}
