//! As much of a STOMP broker and of NATS JetStream as a bridge sees. Both only take messages.

use super::mqtt::Publish;

/// The protocol that a scripted broker speaks to bridges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Mqtt,
    Stomp,
    Nats,
}

/// What a NATS server says first.
pub const NATS_INFO: &[u8] =
    b"INFO {\"server_id\":\"S\",\"client_id\":1,\"max_payload\":1048576,\"headers\":true}\r\n";

/// One frame from a bridge.
pub struct Request {
    /// With `/` in place of each dot of its destination.
    pub message: Option<Publish>,
    /// What is written if the frame is accepted.
    pub answer: String,
}

/// Takes the first frame off `input`, if it is whole.
pub fn take(protocol: Protocol, input: &mut Vec<u8>) -> Option<Request> {
    let (request, length) = if protocol == Protocol::Stomp { stomp(input)? } else { nats(input)? };
    input.drain(..length);
    Some(request)
}

fn stomp(input: &[u8]) -> Option<(Request, usize)> {
    if input.first()? == &b'\n' {
        return Some((Request { message: None, answer: String::new() }, 1));
    }
    let head = text_until(input, b"\n\n")?;
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let end = head.len() + header("content-length").map_or(0, |length| length.parse().unwrap());
    input.get(end)?;
    let answer = match header("receipt") {
        Some(receipt) => format!("RECEIPT\nreceipt-id:{receipt}\n\n\0"),
        None if head.starts_with("CONNECT\n") => "CONNECTED\nversion:1.2\n\n\0".to_owned(),
        None => String::new(),
    };
    let message = header("destination").map(|to| message(&to["/queue/".len()..], &input[head.len()..end]));
    Some((Request { message, answer }, end + 1))
}

fn nats(input: &[u8]) -> Option<(Request, usize)> {
    let line = text_until(input, b"\r\n")?;
    let ["HPUB", subject, reply, head, all] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        let answer = if line == "PING\r\n" { "PONG\r\n" } else { "" }.to_owned();
        return Some((Request { message: None, answer }, line.len()));
    };
    let [start, end] = [head, all].map(|bytes| line.len() + bytes.parse::<usize>().unwrap());
    input.get(end + 1)?;
    let stored = r#"{"stream":"S","seq":1}"#;
    let answer = format!("MSG {reply} 1 {}\r\n{stored}\r\n", stored.len());
    Some((Request { message: Some(message(subject, &input[start..end])), answer }, end + 2))
}

/// With the delimiter.
fn text_until<'a>(input: &'a [u8], delimiter: &[u8]) -> Option<&'a str> {
    let end = input.windows(delimiter.len()).position(|window| window == delimiter)? + delimiter.len();
    Some(std::str::from_utf8(&input[..end]).unwrap())
}

fn message(destination: &str, payload: &[u8]) -> Publish {
    Publish::new(&destination.replace('.', "/"), payload, 1)
}
