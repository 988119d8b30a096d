//! TLS to a NATS server, in either order of INFO and handshake.
//!
//! By default a server sends INFO in plain text and then expects the handshake. With `handshake_first` it
//! expects the handshake and sends INFO inside the session. So the bridge starts the handshake at once, and
//! keeps an INFO line for later if one arrives first. That needs neither a setting nor a timeout.
//!
//! Bounds: [`INFO_BYTES_MAX`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use memchr::memchr;
use tokio::io::{AsyncRead, ReadBuf, join, split};

use super::socket::{ByteStream, unread};
use super::tls::{TlsClient, TlsError};
use crate::config::TlsConfig;

/// Longest INFO line.
const INFO_BYTES_MAX: usize = 64 << 10;

/// Opens a TLS session. INFO is the first thing that is read from it.
///
/// # Errors
/// As [`TlsClient::handshake`].
pub async fn handshake(
    client: &TlsClient,
    stream: Box<dyn ByteStream>,
    host: &str,
    tls: Option<&TlsConfig>,
) -> Result<Box<dyn ByteStream>, TlsError> {
    let (below, writer) = split(stream);
    let reader = SkipInfo { below, info: Vec::new(), is_done: false };
    let mut stream = client.handshake(join(reader, writer), host, tls).await?;
    let info = std::mem::take(&mut stream.get_mut().0.reader_mut().info);
    Ok(unread(info, Box::new(stream)))
}

/// Takes a leading INFO line out of a stream. No TLS record starts with an `I`.
struct SkipInfo<R> {
    below: R,
    info: Vec<u8>,
    is_done: bool,
}

impl<R: AsyncRead + Unpin> AsyncRead for SkipInfo<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        while buf.filled().len() == start {
            ready!(Pin::new(&mut self.below).poll_read(cx, buf))?;
            let new = &buf.filled()[start..];
            if self.is_done || new.is_empty() || (self.info.is_empty() && new[0] != b'I') {
                self.is_done = true;
                break;
            }
            let end = memchr(b'\n', new).map(|at| at + 1);
            let (line, rest) = new.split_at(end.unwrap_or(new.len()));
            if self.info.len() + line.len() > INFO_BYTES_MAX {
                return Poll::Ready(Err(io::Error::other("it is not a NATS server: check `url`")));
            }
            self.info.extend_from_slice(line);
            self.is_done = end.is_some();
            let line = line.len();
            let rest = rest.len();
            buf.filled_mut().copy_within(start + line.., start);
            buf.set_filled(start + rest);
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn a_leading_info_line_is_skipped_wherever_the_reads_end() {
        for (info, rest) in [(&b"INFO {}\r\n"[..], &b"\x16I\n"[..]), (b"", b"\x16I\n")] {
            let all = [info, rest].concat();
            for (first, second) in (0..=all.len()).map(|at| all.split_at(at)) {
                let mut reader = SkipInfo { below: first.chain(second), info: Vec::new(), is_done: false };
                let mut read = Vec::new();
                reader.read_to_end(&mut read).await.unwrap();
                assert_eq!((&reader.info[..], &read[..]), (info, rest));
            }
        }
        let mut endless = SkipInfo { below: tokio::io::repeat(b'I'), info: Vec::new(), is_done: false };
        assert!(endless.read_u8().await.is_err());
    }
}
