//! A central broker of MQTT 5.0 that keeps sessions, their filters, and retained values.

use std::collections::{BTreeMap, BTreeSet};

/// A client's session.
#[derive(Debug, Default)]
pub struct Session {
    pub filters: BTreeSet<String>,
    /// The connection that has it. An older one is not read any more.
    wire: u64,
}

#[derive(Debug, Default)]
pub struct Central {
    /// It is unreachable until then.
    pub dead_until: u64,
    pub sessions: BTreeMap<String, Session>,
    pub retained: BTreeMap<String, String>,
    /// Topic, payload and RETAIN flag of every message, in order.
    pub received: Vec<(String, String, bool)>,
}

impl Central {
    /// It comes back empty.
    pub fn forget(&mut self) {
        self.sessions.clear();
        self.retained.clear();
    }

    /// A client logs in on `wire`. Returns Session Present.
    pub fn log_in(&mut self, client_id: &str, wire: u64) -> bool {
        let is_present = self.sessions.contains_key(client_id);

        self.sessions.entry(client_id.to_owned()).or_default().wire = wire;
        is_present
    }

    /// Reads whole packets, and returns the answers. Only an open connection can log in.
    pub fn read(&mut self, wire: u64, is_open: bool, mut bytes: &[u8]) -> Vec<u8> {
        let mut answers = Vec::new();
        while let Some((&kind, mut rest)) = bytes.split_first() {
            let body = counted(&mut rest);
            bytes = rest;
            if kind >> 4 == 1 && body[6] != 5 {
                // A bridge tries MQTT 3.1.1 after a cut during its login.
                answers.extend([0x20, 2, 0, 1]);
            } else if kind >> 4 == 1 && is_open {
                let mut rest = &body[10..];
                counted(&mut rest);
                assert_eq!(body[7] & 2, 0, "a bridge asks for its session");
                answers.extend([0x20, 3, self.log_in(&text(&mut rest), wire).into(), 0, 0]);
            } else if self.sessions.values().any(|session| session.wire == wire) {
                answers.extend(self.answer(wire, kind, body));
            }
        }
        answers
    }

    fn answer(&mut self, wire: u64, kind: u8, body: &[u8]) -> Vec<u8> {
        match kind >> 4 {
            3 => self.publish(kind, body),
            8 | 10 => self.change_filters(wire, kind >> 4 == 8, body),
            12 => vec![0xd0, 0],
            // A DISCONNECT with properties ends the session.
            14 if body.len() > 2 => {
                self.sessions.retain(|_, session| session.wire != wire);
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    fn publish(&mut self, kind: u8, mut body: &[u8]) -> Vec<u8> {
        let topic = text(&mut body);
        let (id, mut rest) = body.split_at(if kind & 6 == 0 { 0 } else { 2 });
        counted(&mut rest);
        if topic.ends_with("/forbidden") && !id.is_empty() {
            return vec![0x40, 3, id[0], id[1], 0x87];
        }
        let (payload, retain) = (String::from_utf8(rest.to_vec()).unwrap(), kind & 1 == 1);
        if retain && payload.is_empty() {
            self.retained.remove(&topic);
        } else if retain {
            self.retained.insert(topic.clone(), payload.clone());
        }
        self.received.push((topic, payload, retain));
        if id.is_empty() { Vec::new() } else { vec![0x40, 2, id[0], id[1]] }
    }

    fn change_filters(&mut self, wire: u64, is_subscribe: bool, body: &[u8]) -> Vec<u8> {
        let filters = &mut self.sessions.values_mut().find(|session| session.wire == wire).unwrap().filters;
        let (id, mut rest) = body.split_at(2);
        counted(&mut rest);
        let mut answer = vec![if is_subscribe { 0x90 } else { 0xb0 }, 3, id[0], id[1], 0];
        while !rest.is_empty() {
            let filter = text(&mut rest);
            if is_subscribe {
                filters.insert(filter);
                rest = &rest[1..];
            } else {
                filters.remove(&filter);
            }
            answer.push(is_subscribe.into());
            answer[1] += 1;
        }
        answer
    }
}

/// Takes bytes that follow their length as a Variable Byte Integer.
fn counted<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    tidegate_model::varint::take_bytes(input).unwrap()
}

fn text(input: &mut &[u8]) -> String {
    let (text, rest) = input[2..].split_at(usize::from(u16::from_be_bytes([input[0], input[1]])));
    *input = rest;
    String::from_utf8(text.to_vec()).unwrap()
}
