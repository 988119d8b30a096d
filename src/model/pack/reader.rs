//! Reads a pack from a peer, within the limits of the format.

use flate2::bufread::GzDecoder;
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::inflate_flags::{
    TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY, TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF,
};
use miniz_oxide::inflate::core::{DecompressorOxide, decompress};
use serde::Deserialize;

use super::line::{HeadLine, Line, PreviousLine, is_string};
use super::{
    MESSAGES_MAX, NAME_BYTES_MAX, PACK_BYTES_MAX, PACK_PROPERTIES_MAX, Pack, PackHead, PackSequence, Piece,
    TEXT_BYTES_MAX, VERSION, checksum,
};
use crate::time::Wall;

/// Most deflate blocks of a pack. An empty block has ten bits, and its tables take microseconds to build.
/// Compressors make a few dozen for [`TEXT_BYTES_MAX`].
const BLOCKS_MAX: usize = 1024;
/// The length at which a JSON error is truncated, since it quotes the input.
const DETAIL_CHARS_MAX: usize = 120;

/// Why a pack is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// See [`PACK_BYTES_MAX`].
    #[error("the pack is larger than 256 KiB")]
    TooLarge,
    /// See [`TEXT_BYTES_MAX`].
    #[error("the pack inflates to more than 1 MiB")]
    InflatesTooFar,
    /// See [`MESSAGES_MAX`].
    #[error("the pack has more than 4,096 messages")]
    TooManyMessages,
    /// The pack's user properties would use too much memory.
    #[error("the pack has more than 32,768 user properties")]
    TooManyProperties,
    /// The pack's deflate blocks would take too long to decode.
    #[error("the pack has more than 1,024 deflate blocks")]
    TooManyBlocks,
    /// The pack is not exactly one whole gzip member with the right checksum.
    #[error("the pack is damaged or is not gzip")]
    NotGzip,
    /// The pack has the format version of a later release.
    #[error("the pack has version {0}, and this release reads version 1: upgrade the unpacker")]
    UnknownVersion(u64),
    /// A line breaks the format.
    #[error("line {line} of the pack is malformed: {detail}")]
    Malformed {
        /// The number of the line; the head is line 1.
        line: usize,
        /// What is wrong: a short text without control characters.
        detail: String,
    },
}

/// Reads a whole pack.
///
/// # Errors
/// [`ReadError`] says why none of it can be used.
pub fn read(bytes: &[u8]) -> Result<Pack, ReadError> {
    read_text(&inflate(bytes)?)
}

/// The text of one gzip member (RFC 1952).
fn inflate(bytes: &[u8]) -> Result<Vec<u8>, ReadError> {
    if bytes.len() > PACK_BYTES_MAX {
        return Err(ReadError::TooLarge);
    }
    let decoder = GzDecoder::new(bytes);
    decoder.header().ok_or(ReadError::NotGzip)?;
    let (rest, size) = decoder.into_inner().split_last_chunk().ok_or(ReadError::NotGzip)?;
    let (blocks, crc32) = rest.split_last_chunk().ok_or(ReadError::NotGzip)?;
    let size = u32::from_le_bytes(*size) as usize;
    let text = inflate_blocks(blocks, size.min(TEXT_BYTES_MAX))?;
    let is_whole = text.len() == size && checksum(&text) == u32::from_le_bytes(*crc32);
    if is_whole { Ok(text) } else { Err(ReadError::NotGzip) }
}

/// Decompresses deflate blocks. Fails on more text than about `bytes_max`, or on more than [`BLOCKS_MAX`]
/// blocks.
fn inflate_blocks(mut input: &[u8], bytes_max: usize) -> Result<Vec<u8>, ReadError> {
    const FLAGS: u32 = TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF | TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;
    let mut state = Box::<DecompressorOxide>::default();
    let mut text = vec![0; bytes_max + 1];
    let mut len = 0;
    for _ in 0..BLOCKS_MAX {
        let (status, taken, made) = decompress(&mut state, input, &mut text, len, FLAGS);
        input = &input[taken..];
        len += made;
        match status {
            _ if len > TEXT_BYTES_MAX => return Err(ReadError::InflatesTooFar),
            TINFLStatus::BlockBoundary => {}
            TINFLStatus::Done if input.is_empty() => {
                text.truncate(len);
                return Ok(text);
            }
            _ => return Err(ReadError::NotGzip),
        }
    }
    Err(ReadError::TooManyBlocks)
}

pub(super) fn read_text(text: &[u8]) -> Result<Pack, ReadError> {
    let lines = std::str::from_utf8(text).map_err(|error| {
        let line = memchr::memchr_iter(b'\n', &text[..error.valid_up_to()]).count() + 1;
        malformed(line, "it is not UTF-8")
    })?;
    let mut lines = lines.split_terminator('\n');
    let head = read_head(lines.next().unwrap_or_default())?;
    let mut pack = Pack { head, entries: Vec::new(), piece: None, text_bytes: text.len() };
    let mut previous = PreviousLine::default();
    let mut user_properties = 0;
    for (number, line) in (2..).zip(lines) {
        if pack.entries.len() == MESSAGES_MAX {
            return Err(ReadError::TooManyMessages);
        }
        let line: Line<'_> = parse(number, line)?;
        pack.piece = pack.piece.or(line.piece);
        let entry = line.into_entry(&mut previous).map_err(|detail| malformed(number, detail))?;
        if let Some(piece) = pack.piece {
            check_piece(piece, number, entry.payload.len())?;
        }
        user_properties += entry.as_item().user_properties();
        if user_properties > PACK_PROPERTIES_MAX {
            return Err(ReadError::TooManyProperties);
        }
        pack.entries.push(entry);
    }
    Ok(pack)
}

fn read_head(line: &str) -> Result<PackHead, ReadError> {
    /// All that the heads of other versions have in common with this one.
    #[derive(Deserialize)]
    struct Version {
        pack: u64,
    }
    let Version { pack } = parse(1, line)?;
    if pack != VERSION {
        return Err(ReadError::UnknownVersion(pack));
    }
    let HeadLine { queue, via, stream, number, first, last, time, subscriber_wait, .. } = parse(1, line)?;
    if via.iter().chain([&queue]).any(|name| name.len() > NAME_BYTES_MAX || !is_string(name)) {
        return Err(malformed(1, "a name is longer than 255 bytes or contains U+0000"));
    }
    let first = first.unwrap_or(false);
    let last = last.unwrap_or(false);
    let sequence = stream.zip(number).map(|(stream, number)| PackSequence { stream, number, first, last });
    Ok(PackHead { queue, via, sequence, time: time.map(Wall), subscriber_wait_millis: subscriber_wait })
}

fn check_piece(piece: Piece, line: usize, len: usize) -> Result<(), ReadError> {
    if line != 2 {
        return Err(malformed(line, "a piece must be alone in its pack"));
    }
    if len == 0 || u64::from(piece.offset) + len as u64 > u64::from(piece.size) {
        return Err(malformed(line, "the piece is empty or ends after `size`"));
    }
    Ok(())
}

fn parse<'a, T: Deserialize<'a>>(number: usize, line: &'a str) -> Result<T, ReadError> {
    // Reject arrays, which serde would accept for a struct.
    if !line.trim_start().starts_with('{') {
        return Err(malformed(number, "it is not a JSON object"));
    }
    serde_json::from_str(line).map_err(|error| {
        let error = error.to_string();
        malformed(number, error.rsplit_once(" at line ").map_or(&error, |(what, _)| what))
    })
}

/// An error whose detail is short, printable ASCII. The detail becomes a user property of a dead letter,
/// which some brokers would otherwise reject.
fn malformed(line: usize, detail: &str) -> ReadError {
    let plain = detail.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' });
    ReadError::Malformed { line, detail: plain.take(DETAIL_CHARS_MAX).collect() }
}
