//! Makes and reads a stream of NATS, by hand.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::harness::{Deadline, PATIENCE, eventually};

/// After so long without another message the stream is read.
const QUIET: Duration = Duration::from_secs(1);

/// A message from the server.
pub struct Delivery {
    pub subject: String,
    /// When a stream stored it, if it comes from one.
    pub stored_at: Option<SystemTime>,
    pub payload: Vec<u8>,
}

pub struct Client {
    reader: BufReader<TcpStream>,
    /// The prefix of the subjects on which this client alone receives.
    inbox: String,
    /// Messages that came while an answer was waited for.
    early: VecDeque<Delivery>,
}

impl Client {
    /// The client waits for each message or answer for up to `wait`.
    pub fn open(address: SocketAddr, user: &str, password: &str, wait: Duration) -> io::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(wait))?;
        let inbox = format!("_INBOX.reader{}", socket.local_addr()?.port());
        let login = json!({ "verbose": false, "headers": true, "user": user, "pass": password });
        let greeting = format!("CONNECT {login}\r\nSUB {inbox}.answer 1\r\nSUB {inbox}.stream 2\r\n");
        let mut client = Self { reader: BufReader::new(socket), inbox, early: VecDeque::new() };
        client.say(&greeting)?;
        Ok(client)
    }

    fn say(&mut self, text: &str) -> io::Result<()> {
        self.reader.get_mut().write_all(text.as_bytes())
    }

    /// The next message, if one comes soon.
    fn message(&mut self) -> Option<Delivery> {
        loop {
            let mut line = String::new();
            if self.reader.read_line(&mut line).ok()? == 0 {
                return None;
            }
            let words: Vec<&str> = line.split_whitespace().collect();
            match words.first().copied() {
                Some("PING") => self.say("PONG\r\n").ok()?,
                Some("-ERR") => panic!("{line}"),
                Some("MSG" | "HMSG") => {
                    let size = |back: usize| words[words.len() - back].parse::<usize>().unwrap();
                    let header = if words[0] == "HMSG" { size(2) } else { 0 };
                    let mut body = vec![0; size(1) + 2];
                    self.reader.read_exact(&mut body).unwrap();
                    let payload = body[header..size(1)].to_vec();
                    return Some(Delivery {
                        subject: words[1].to_owned(),
                        stored_at: stored_at(words[3]),
                        payload,
                    });
                }
                _ => {}
            }
        }
    }

    /// Has the server deliver a stream from its first message, for [`Self::next_stored`].
    pub fn replay(&mut self, stream: &str) -> Result<(), String> {
        let subject = format!("{}.stream", self.inbox);
        let consumer = json!({ "deliver_subject": subject, "deliver_policy": "all", "ack_policy": "none" });
        let body = json!({ "stream_name": stream, "config": consumer });
        self.ask(&format!("CONSUMER.CREATE.{stream}"), &body).map(drop)
    }

    pub fn next_stored(&mut self) -> Option<Delivery> {
        self.early.pop_front().or_else(|| self.message())
    }

    /// Asks the server for something about streams.
    pub fn ask(&mut self, what: &str, body: &Value) -> Result<Value, String> {
        let body = body.to_string();
        let reply = format!("{}.answer", self.inbox);
        let request = format!("PUB $JS.API.{what} {reply} {}\r\n{body}\r\n", body.len());
        self.say(&request).map_err(|e| e.to_string())?;
        let answer = loop {
            match self.message().ok_or("no answer")? {
                message if message.subject == reply => break message.payload,
                message => self.early.push_back(message),
            }
        };
        let answer: Value = serde_json::from_slice(&answer).map_err(|e| e.to_string())?;
        match answer.get("error") {
            Some(error) => Err(error.to_string()),
            None => Ok(answer),
        }
    }
}

/// The reply subject of a stored message ends with its time and the number of messages behind it.
fn stored_at(reply: &str) -> Option<SystemTime> {
    let nanos = reply.rsplit('.').nth(1)?.parse().ok()?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos))
}

fn operator(address: SocketAddr) -> Client {
    Client::open(address, "operator", "secret", QUIET).unwrap()
}

/// Makes a stream for these subjects.
pub fn make_stream(address: SocketAddr, name: &str, subjects: &str) {
    let config = json!({ "name": name, "subjects": [subjects], "storage": "file", "duplicate_window": 600_000_000_000u64 });
    eventually("a stream", PATIENCE, || operator(address).ask(&format!("STREAM.CREATE.{name}"), &config));
}

/// The numbers that the messages of a stream hold, in their order. Waits until there are `count` at least.
pub fn read(address: SocketAddr, name: &str, count: u64) -> Vec<u64> {
    let mut client = operator(address);
    client.replay(name).unwrap();
    let mut numbers = Vec::new();
    let deadline = Deadline::after(PATIENCE);
    loop {
        match client.next_stored() {
            Some(Delivery { payload, .. }) => {
                numbers.push(String::from_utf8(payload).unwrap().parse().unwrap())
            }
            None if numbers.len() as u64 >= count || deadline.is_over() => return numbers,
            None => {}
        }
    }
}
