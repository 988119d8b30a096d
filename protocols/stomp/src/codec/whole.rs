//! Decodes input that is there as a whole, as in tests.

use super::decode::gap_len;
use super::{DecodeOutcome, Decoder};
use crate::error::{DecodeError, Malformed};
use crate::frame::Frame;
use crate::limits::DecodeLimits;
use crate::types::Version;

/// Decodes the frame that `input` starts with. CONNECT and CONNECTED name their own version; for them
/// `version` is ignored.
///
/// # Errors
/// The first fault of the frame, as soon as it is certain.
pub fn decode_next<'a>(
    version: Version,
    input: &'a [u8],
    limits: &DecodeLimits,
) -> Result<DecodeOutcome<'a>, DecodeError> {
    Decoder::new().decode(version, input, limits)
}

/// Decodes one complete frame, with nothing but gaps around it.
///
/// # Errors
/// The first fault found. Missing bytes are `Malformed(Truncated)` here, and bytes after the frame
/// `TrailingBytes`.
pub fn decode<'a>(
    version: Version,
    input: &'a [u8],
    limits: &DecodeLimits,
) -> Result<Frame<'a>, DecodeError> {
    let DecodeOutcome::Frame { frame, consumed } = decode_next(version, input, limits)? else {
        return Err(Malformed::Truncated.into());
    };
    match gap_len(&input[consumed..]) == input.len() - consumed {
        true => Ok(frame),
        false => Err(Malformed::TrailingBytes.into()),
    }
}
