//! Reads a streamed response line by line from the Unix socket.
//!
//! Bounds: [`LINE_BYTES_MAX`], and `SILENCE_MAX` between two lines. The server sends keep-alives more often
//! than that.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use super::{ClientError, Head, connect};

/// Longest line.
pub const LINE_BYTES_MAX: u64 = 8 << 20;
/// The read and write timeout of the socket.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The body of a response that is read while it arrives.
#[derive(Debug)]
pub struct StreamedResponse(BufReader<UnixStream>);

/// Sends `GET path` and reads the response's head.
///
/// # Errors
/// See [`ClientError`].
pub fn follow(socket: &Path, path: &str) -> Result<StreamedResponse, ClientError> {
    let mut stream = connect(socket)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    // Request HTTP/1.0, which has no chunked encoding: the body is all bytes up to the end of the connection.
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = StreamedResponse(BufReader::new(stream));
    let code = response.head()?;
    if code == 200 {
        return Ok(response);
    }
    let mut body = String::new();
    response.0.take(LINE_BYTES_MAX).read_to_string(&mut body)?;
    Err(ClientError::ErrorStatus { code, body })
}

impl StreamedResponse {
    fn head(&mut self) -> Result<u16, ClientError> {
        let mut head = Vec::new();
        let mut source = (&mut self.0).take(LINE_BYTES_MAX);
        while !head.ends_with(b"\r\n\r\n") && source.read_until(b'\n', &mut head)? > 0 {}
        if head.is_empty() {
            return Err(ClientError::BadResponse("it is empty"));
        }
        Ok(Head::parse(&head)?.code)
    }

    /// The next line without its end; `None`: the response has ended.
    ///
    /// # Errors
    /// Those of the socket; `InvalidData` for a line that is too long or no text.
    pub fn line(&mut self) -> io::Result<Option<String>> {
        let mut line = String::new();
        let count = (&mut self.0).take(LINE_BYTES_MAX).read_line(&mut line)?;
        if count == 0 {
            return Ok(None);
        }
        if count as u64 == LINE_BYTES_MAX && !line.ends_with('\n') {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a line is too long"));
        }
        Ok(Some(line.trim_end_matches(['\r', '\n']).to_owned()))
    }
}
