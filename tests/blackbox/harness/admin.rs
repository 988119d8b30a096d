//! Questions to the admin interface over its Unix socket.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use super::wait::PATIENCE;

/// The status code and the body of `GET path`.
pub fn get(socket: &Path, path: &str) -> io::Result<(u16, String)> {
    send(socket, &format!("GET {path}"), "")
}

/// As [`get`], for a method and a path. The body has no `Content-Type`.
pub fn send(socket: &Path, request: &str, body: &str) -> io::Result<(u16, String)> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    let length = body.len();
    let head = format!("Host: localhost\r\nContent-Length: {length}\r\nConnection: close");
    stream.write_all(format!("{request} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(|| io::Error::other(answer.clone()))?;
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Ok((code.ok_or_else(|| io::Error::other(head.to_owned()))?, body.to_owned()))
}
