//! TLS with a NATS server: it introduces itself in plain text first, and not again later.
//!
//! Bounds: [`INTRODUCTION_BYTES_MAX`].

use tokio::io::AsyncReadExt;

use super::socket::{Wire, unread};
use super::tls::{self, TlsError};
use crate::config::TlsConfig;

/// Longest introduction, in bytes.
const INTRODUCTION_BYTES_MAX: usize = 64 << 10;

/// Opens a TLS session. The introduction is the first thing that is read from the connection.
///
/// # Errors
/// A sentence that says what is wrong.
pub async fn handshake(
    mut stream: Box<dyn Wire>,
    host: &str,
    tls: Option<&TlsConfig>,
) -> Result<Box<dyn Wire>, TlsError> {
    let mut introduction = Vec::new();
    // The server waits for the handshake behind it, so nothing else can be read here.
    while !introduction.ends_with(b"\n") {
        let read = stream.read_buf(&mut introduction).await;
        let read = read.map_err(|error| TlsError::Handshake { name: host.into(), error })?;
        if read == 0 || introduction.len() > INTRODUCTION_BYTES_MAX {
            return Err(TlsError::NotNats(host.into()));
        }
    }
    let stream = tls::handshake(stream, host, tls).await?;
    Ok(unread(introduction, Box::new(stream)))
}
