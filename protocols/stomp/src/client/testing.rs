//! The frames that only the clients of tests send.

use super::{Client, ExtraHeaders};
use crate::codec::FrameWriter;
use crate::error::EncodeError;
use crate::frame::Frame;
use crate::types::{AckMode, Command, Version};
use alloc::vec::Vec;

impl Client {
    /// Writes SEND with its `content-length`.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn send(
        &self,
        out: &mut Vec<u8>,
        destination: &str,
        body: &[u8],
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        let mut frame = FrameWriter::new(out, self.version, Command::Send)?;
        frame.content_length(body.len())?.header("destination", destination)?;
        frame.headers(extra.iter().copied())?;
        frame.end(body)
    }

    /// Writes SUBSCRIBE.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn subscribe(
        &self,
        out: &mut Vec<u8>,
        id: &str,
        destination: &str,
        ack: AckMode,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        let mut frame = FrameWriter::new(out, self.version, Command::Subscribe)?;
        frame.header("id", id)?.header("destination", destination)?.header("ack", ack.as_str())?;
        frame.headers(extra.iter().copied())?;
        frame.end(b"")
    }

    /// Writes UNSUBSCRIBE.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn unsubscribe(
        &self,
        out: &mut Vec<u8>,
        id: &str,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        self.named(out, Command::Unsubscribe, "id", id, extra)
    }

    /// Writes ACK for a MESSAGE, as the version names it.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn ack(
        &self,
        out: &mut Vec<u8>,
        message: &Frame<'_>,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        self.write_ack(out, Command::Ack, message, extra)
    }

    /// Writes NACK for a MESSAGE.
    ///
    /// # Errors
    /// [`EncodeError`]; STOMP 1.0 has no NACK.
    pub fn nack(
        &self,
        out: &mut Vec<u8>,
        message: &Frame<'_>,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        self.write_ack(out, Command::Nack, message, extra)
    }

    /// Writes BEGIN.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn begin(
        &self,
        out: &mut Vec<u8>,
        transaction: &str,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        self.named(out, Command::Begin, "transaction", transaction, extra)
    }

    /// Writes COMMIT.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn commit(
        &self,
        out: &mut Vec<u8>,
        transaction: &str,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        self.named(out, Command::Commit, "transaction", transaction, extra)
    }

    /// Writes ABORT.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn abort(
        &self,
        out: &mut Vec<u8>,
        transaction: &str,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        self.named(out, Command::Abort, "transaction", transaction, extra)
    }

    /// Writes a heart-beat.
    pub fn heart_beat(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
    }

    fn write_ack(
        &self,
        out: &mut Vec<u8>,
        command: Command,
        message: &Frame<'_>,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        let value = |name| message.headers.get(name).unwrap_or_default();
        let mut frame = FrameWriter::new(out, self.version, command)?;
        match self.version {
            Version::V12 => frame.header("id", &value("ack"))?,
            Version::V11 => frame
                .header("subscription", &value("subscription"))?
                .header("message-id", &value("message-id"))?,
            Version::V10 => frame.header("message-id", &value("message-id"))?,
        };
        frame.headers(extra.iter().copied())?;
        frame.end(b"")
    }
}
