//! A small client without IO, for the bridge and for tests.
//!
//! # Call order
//! [`Client::connect`], then [`Client::receive`] for what arrives; CONNECTED sets the version. In between
//! whatever the client has to say. All methods append to a buffer of the caller, and nothing if they fail.

#[cfg(feature = "testing")]
mod testing;

use crate::codec::{DecodeOutcome, Decoder, FrameWriter};
use crate::error::{DecodeError, EncodeError};
use crate::limits::DecodeLimits;
use crate::types::{Command, HeartBeat, Version};
use alloc::string::String;
use alloc::vec::Vec;

/// Headers beside those that a method names, such as `receipt` and `transaction`.
pub type ExtraHeaders<'h> = &'h [(&'h str, &'h str)];

/// What a client says in CONNECT.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// The versions that the client speaks. With 1.0 alone it sends the CONNECT of STOMP 1.0.
    pub versions: &'a [Version],
    /// The virtual host.
    pub host: &'a str,
    /// User and password.
    pub login: Option<(&'a str, &'a str)>,
    /// What the client offers and wants.
    pub heart_beat: HeartBeat,
}

/// A client's end of a connection. It remembers the version and nothing of its messages.
#[derive(Clone, Debug)]
pub struct Client {
    version: Version,
    limits: DecodeLimits,
    decoder: Decoder,
}

impl Client {
    /// A client that has not connected.
    pub const fn new(limits: DecodeLimits) -> Client {
        Client { version: Version::V12, limits, decoder: Decoder::new() }
    }

    /// The version of the last CONNECTED; the latest one before.
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Writes CONNECT.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn connect(&self, out: &mut Vec<u8>, login: &Login<'_>) -> Result<(), EncodeError> {
        let mut frame = FrameWriter::new(out, Version::V12, Command::Connect)?;
        if login.versions != [Version::V10] {
            let numbers: Vec<&str> = login.versions.iter().map(|version| version.as_str()).collect();
            let numbers: String = numbers.join(",");
            let HeartBeat { send_ms, receive_ms } = login.heart_beat;
            frame.header("accept-version", &numbers)?.header("host", login.host)?;
            frame.display("heart-beat", format_args!("{send_ms},{receive_ms}"))?;
        }
        if let Some((user, password)) = login.login {
            frame.header("login", user)?.header("passcode", password)?;
        }
        frame.end(b"")
    }

    /// Looks at what has arrived; as [`Decoder::decode`].
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn receive<'a>(&mut self, input: &'a [u8]) -> Result<DecodeOutcome<'a>, DecodeError> {
        let decoded = self.decoder.decode(self.version, input, &self.limits)?;
        if let DecodeOutcome::Frame { frame, .. } = &decoded
            && frame.command == Command::Connected
        {
            self.version = frame.version;
        }
        Ok(decoded)
    }

    /// Writes DISCONNECT with a receipt.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn disconnect(&self, out: &mut Vec<u8>, receipt: &str) -> Result<(), EncodeError> {
        self.named(out, Command::Disconnect, "receipt", receipt, &[])
    }

    fn named(
        &self,
        out: &mut Vec<u8>,
        command: Command,
        name: &str,
        value: &str,
        extra: ExtraHeaders<'_>,
    ) -> Result<(), EncodeError> {
        let mut frame = FrameWriter::new(out, self.version, command)?;
        frame.header(name, value)?.headers(extra.iter().copied())?;
        frame.end(b"")
    }
}
