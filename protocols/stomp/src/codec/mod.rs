//! Bytes to frames and back.
//!
//! A [`Decoder`] remembers how far it has looked, so that a frame that arrives in small pieces is looked at
//! once. [`FrameWriter`] writes.

mod decode;
mod encode;
#[cfg(feature = "testing")]
mod whole;

pub use decode::Decoder;
pub use encode::{END_OF_FRAME, FrameWriter};
#[cfg(feature = "testing")]
pub use whole::{decode, decode_next};

use crate::frame::Frame;

/// What the start of an input holds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DecodeOutcome<'a> {
    /// The frame is not complete.
    Incomplete {
        /// Bytes that the input must have to be worth another look: the size of the whole frame once its
        /// `content-length` was checked, one more than there are before. It is within the limits.
        needed: usize,
    },
    /// Bytes between frames, to be dropped: ends of lines (heart-beats among them) and stray NULs.
    Gap {
        /// How many; at least one.
        consumed: usize,
    },
    /// A frame.
    Frame {
        /// The frame.
        frame: Frame<'a>,
        /// Its size in bytes, with the gap before it.
        consumed: usize,
    },
}
