//! The byte stream of a handshake: a socket, with or without TLS.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use tidegate_files::tls_version::TlsVersion;
use tidegate_model::rejections::RejectionCause;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fault::HandshakeError;
use super::hello::{ClientHelloFields, one_record_per_message};
use crate::transport::stream::ClientSocket;
use crate::transport::tls_machine::{TlsEvent, TlsMachine};

/// The bytes that are read at a time. More would only wait here until the protocol begins.
const READ_BYTES: usize = 2 << 10;
/// The most that a peer may send during its handshakes. A long certificate chain takes about a sixth of it.
/// The memory that `tidegate check` states for a handshake relies on this.
const INPUT_BYTES_MAX: usize = 64 << 10;
/// Bytes that suffice to detect a peer's protocol.
const FIRST_BYTES: usize = 16;

/// A connection before its protocol begins.
pub(crate) struct HandshakeStream {
    stream: ClientSocket,
    tls: Option<Box<TlsMachine>>,
    /// The received bytes, decrypted, that were not consumed yet.
    received: Vec<u8>,
    /// The first bytes on the wire, before decryption.
    first: Vec<u8>,
    /// All bytes that were read from the socket.
    input_bytes: usize,
}

impl HandshakeStream {
    pub(crate) const fn plain(stream: ClientSocket) -> Self {
        Self { stream, tls: None, received: Vec::new(), first: Vec::new(), input_bytes: 0 }
    }

    /// Runs the TLS handshake on `stream`, and returns the encrypted carrier. `version_min` is that of `config`.
    ///
    /// # Errors
    /// If the handshake fails.
    pub(crate) async fn secure(
        stream: ClientSocket,
        config: Arc<ServerConfig>,
        version_min: TlsVersion,
    ) -> Result<Self, HandshakeError> {
        let mut carrier = Self::plain(stream);
        match carrier.shake_hands(config).await {
            Ok(()) => Ok(carrier),
            Err(fault) => Err(fault.diagnose_version(version_min).diagnose_tls(&carrier.first)),
        }
    }

    /// Runs the TLS handshake. The ClientHello is parsed here first, since rustls does not expose all of its
    /// fields.
    async fn shake_hands(&mut self, config: Arc<ServerConfig>) -> Result<(), HandshakeError> {
        let hello = loop {
            match ClientHelloFields::read(&self.received) {
                Some(hello) => break hello,
                None => self.read_more().await?,
            }
        };
        let tls = self.tls.insert(Box::new(TlsMachine::new(config).map_err(HandshakeError::Tls)?));
        if let Some(bytes) = hello.record_bytes_max {
            tls.limit_records(bytes);
        }
        let mut wire = std::mem::take(&mut self.received);
        self.receive(&mut wire).await.map_err(|fault| fault.diagnose_offer(&hello.suites))?;
        drop((wire, hello));
        while self.tls.as_ref().is_some_and(|tls| tls.is_handshaking()) {
            self.read_more().await?;
        }
        Ok(())
    }

    /// The certificate chain that the client has presented.
    pub(crate) fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.tls.as_ref()?.peer_certificates()
    }

    /// Whether the stream is encrypted.
    pub(crate) const fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    /// The received bytes, decrypted, that were not consumed yet.
    pub(crate) fn received(&self) -> &[u8] {
        &self.received
    }

    /// Consumes the first `n` received bytes.
    pub(crate) fn take(&mut self, n: usize) {
        self.received.drain(..n);
        self.received.shrink_to_fit();
    }

    /// Reads more bytes from the peer, and sends any replies of the TLS layer.
    ///
    /// # Errors
    /// If the peer has disconnected, violated TLS or sent too much.
    pub(crate) async fn read_more(&mut self) -> Result<(), HandshakeError> {
        let mut wire = [0; READ_BYTES];
        let read = self.stream.read(&mut wire).await?;
        self.input_bytes += read;
        if self.input_bytes > INPUT_BYTES_MAX {
            let what = format!("a handshake of more than {INPUT_BYTES_MAX} bytes");
            return Err(HandshakeError::Diagnosed(RejectionCause::Protocol, what));
        }
        let wire = &mut wire[..read];
        let missing = FIRST_BYTES.saturating_sub(self.first.len()).min(read);
        self.first.extend_from_slice(&wire[..missing]);
        self.receive(wire).await
    }

    /// Handles the bytes of one read. An empty `wire` is the end of the stream.
    async fn receive(&mut self, wire: &mut [u8]) -> Result<(), HandshakeError> {
        let read = wire.len();
        let Some(tls) = &mut self.tls else {
            self.received.extend_from_slice(wire);
            return if read == 0 { Err(HandshakeError::left()) } else { Ok(()) };
        };
        let mut out = Vec::new();
        let had_responded = tls.has_responded();
        let result = tls.receive(wire, &mut self.received, &mut out);
        if !had_responded {
            out = one_record_per_message(&out);
        }
        let written = self.stream.write_all(&out).await;
        match result {
            Err(error) => Err(HandshakeError::Tls(error)),
            Ok(_) if written.is_err() => Err(HandshakeError::left()),
            // Accept the data of a read even if a close_notify follows it: the next read reports the end of the
            // stream.
            Ok(TlsEvent::Open | TlsEvent::Closed) if read > 0 => Ok(()),
            Ok(_) => Err(HandshakeError::left()),
        }
    }

    /// Writes to the peer.
    ///
    /// # Errors
    /// When the socket is broken.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), HandshakeError> {
        let Some(tls) = &mut self.tls else { return Ok(self.stream.write_all(bytes).await?) };
        let mut out = Vec::new();
        tls.send(bytes, &mut out);
        Ok(self.stream.write_all(&out).await?)
    }

    /// Writes a last response, then waits for the peer to close: closing a socket with unread input could
    /// discard the response.
    ///
    /// # Errors
    /// When the socket is broken.
    pub(crate) async fn reject(&mut self, response: &[u8]) -> Result<(), HandshakeError> {
        self.write(response).await?;
        let mut out = Vec::new();
        if let Some(tls) = &mut self.tls {
            tls.close(&mut out);
        }
        self.stream.write_all(&out).await?;
        self.stream.shutdown().await?;
        let mut waste = [0; 256];
        while self.stream.read(&mut waste).await? > 0 {}
        Ok(())
    }

    /// Returns the socket, the TLS state, and the bytes of the protocol that have already arrived.
    pub(crate) fn into_parts(self) -> (ClientSocket, Option<Box<TlsMachine>>, Vec<u8>) {
        (self.stream, self.tls, self.received)
    }
}
