//! A central broker of MQTT 5.0 that keeps sessions, their filters, and retained values.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::message::MessageId;
use tidegate_model::pack;

/// It unpacks what comes on this topic.
pub const PACK_TOPIC: &str = "s/pack";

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
    /// The number of messages in each pack.
    pub packs: Vec<usize>,
    /// Its ACL forbids the topic of the packs.
    pub refuses_packs: bool,
    /// Queue and id of what came in packs.
    seen: BTreeSet<(String, MessageId)>,
}

impl Central {
    /// It comes back empty.
    pub fn forget(&mut self) {
        self.sessions.clear();
        self.retained.clear();
        self.seen.clear();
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
        if (topic.ends_with("/forbidden") || topic == PACK_TOPIC && self.refuses_packs) && !id.is_empty() {
            return vec![0x40, 3, id[0], id[1], 0x87];
        }
        match topic == PACK_TOPIC {
            true => self.unpack(rest),
            false => self.take(topic, rest, kind & 1 == 1),
        }
        if id.is_empty() { Vec::new() } else { vec![0x40, 2, id[0], id[1]] }
    }

    fn unpack(&mut self, bytes: &[u8]) {
        let pack = pack::read(bytes).unwrap();
        self.packs.push(pack.entries.len());
        for entry in pack.entries {
            assert!(pack::may_hold(PACK_TOPIC, &entry.topic), "{}", entry.topic);
            let is_new = entry.id.is_none_or(|id| self.seen.insert((pack.head.queue.clone(), id)));
            let retained = self.retained.get(&entry.topic).map_or(&[][..], String::as_bytes);
            let is_needless = entry.id.is_some_and(MessageId::is_resent) && *retained == *entry.payload;
            if is_new && !(is_needless && entry.retain) {
                self.take(entry.topic, &entry.payload, entry.retain);
            }
        }
    }

    fn take(&mut self, topic: String, payload: &[u8], retain: bool) {
        let payload = String::from_utf8(payload.to_vec()).unwrap();
        if retain && payload.is_empty() {
            self.retained.remove(&topic);
        } else if retain {
            self.retained.insert(topic.clone(), payload.clone());
        }
        self.received.push((topic, payload, retain));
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
