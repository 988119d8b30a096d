//! What was promised, from what devices and consumers have seen. It never looks into a gateway.
//!
//! A fault may *excuse* a message: allow that it is lost, overtaken or repeated. Each excuse names the page
//! of the manual that allows it.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::pack;

use crate::kit::mqtt::{self, Publish};
use crate::kit::{CheckResult, Random};

/// A message's number lies within so many bytes at the start of its payload.
const HEAD_BYTES: usize = 80;
/// Of a [`Kind::Expiring`].
pub const LIFETIME_SECS: u32 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Reading,
    Qos0,
    Qos2,
    Alarm,
    Log,
    Picture,
    /// A retained value.
    State,
    /// The deletion of one. It carries no number.
    Deletion,
    /// Retained on the gateway, and forwarded by a rule with `remote_topic`.
    Event,
    Expiring,
    /// A scripted broker rejects it for good.
    Forbidden,
    /// It comes down the bridge.
    Command,
}

/// Why a message may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A deletion has no number, so its arrival cannot be seen.
    Unnumbered,
    Qos0BeforeCrash,
    NotInBackup,
    /// A command waits at the central broker under a client ID that a restored gateway does not know.
    InUnknownSession,
    /// A scripted broker has acknowledged it with success, and not passed it on.
    LostByBroker,
    InDiscardedStore,
}

/// What the bridge's `exclude` means for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    Forwarded,
    /// It must not arrive.
    Excluded,
    /// It has met a change of the list.
    Either,
}

/// The guarantees that do not hold for a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Excuses {
    /// The first cause that allows its loss.
    pub loss: Option<Loss>,
    /// Later ones may overtake it.
    pub order: bool,
    /// It may come out of the unpacker twice.
    pub repeat: bool,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub site: usize,
    pub kind: Kind,
    /// As its publisher names it.
    pub topic: String,
    pub bytes: usize,
    pub sent_at: Option<u64>,
    pub acknowledged_at: Option<u64>,
    pub arrived_at: Option<u64>,
    pub excuses: Excuses,
    pub exclusion: Exclusion,
    /// The first broker behind the uplink has taken it.
    pub has_crossed: bool,
    /// It has left the unpacker while its site sent no packs.
    pub came_singly: bool,
    /// How often a scripted broker has rejected it.
    pub rejections: u32,
    /// A scripted broker has lost it, or a piece of it.
    pub is_lost_by_broker: bool,
    /// A scripted broker has answered 0x10, and whether the bridge could settle it then.
    pub no_subscriber: Option<bool>,
    pub is_dead_letter: bool,
    /// It was published with RETAIN, and no restore of its gateway has undone it.
    pub is_retained: bool,
}

/// What one subscriber has got.
#[derive(Default)]
struct Received {
    numbers: BTreeSet<usize>,
    /// By site and topic.
    newest: BTreeMap<(usize, String), usize>,
}

#[derive(Default)]
pub struct Model {
    /// By number.
    pub messages: Vec<Message>,
    /// By retained topic, as the central broker names it, the newest change that it may lack: see `values`.
    pub excused_values: BTreeMap<String, usize>,
    /// By the same, the newest deletion that a scripted broker can have rejected.
    pub rejected_deletions: BTreeMap<String, usize>,
    /// Messages that a consumer has got again.
    pub repeats: Vec<usize>,
    received: BTreeMap<&'static str, Received>,
}

impl Model {
    /// Makes a message, and returns its number. `variant` chooses among the topics of its kind.
    pub fn create(&mut self, site: usize, kind: Kind, variant: u64, picture_bytes: usize) -> (u64, Publish) {
        let number = self.messages.len();
        let topic = match kind {
            Kind::Reading => format!("sensors/{}", variant % 3),
            Kind::State | Kind::Deletion => format!("state/{}", variant % 4),
            Kind::Command => format!("commands/{site}/{}", variant % 2),
            Kind::Alarm => "alarms/fire".to_owned(),
            Kind::Log => "logs/app".to_owned(),
            Kind::Event => "events/door".to_owned(),
            _ => format!("sensors/{kind:?}").to_lowercase(),
        };
        let bytes = if kind == Kind::Picture { self.unused_size(picture_bytes) } else { 0 };
        let publish = Publish {
            topic: topic.clone(),
            payload: if kind == Kind::Deletion { Vec::new() } else { payload(number, bytes) },
            qos: if kind == Kind::Qos0 { 0 } else { 1 + u8::from(kind == Kind::Qos2) },
            retain: matches!(kind, Kind::State | Kind::Deletion | Kind::Event),
            properties: if kind == Kind::Expiring {
                mqtt::seconds(mqtt::MESSAGE_EXPIRY, LIFETIME_SECS)
            } else {
                Vec::new()
            },
        };
        let loss = (kind == Kind::Deletion).then_some(Loss::Unnumbered);
        self.messages.push(Message {
            site,
            kind,
            topic,
            bytes,
            sent_at: None,
            acknowledged_at: None,
            arrived_at: None,
            excuses: Excuses { loss, ..Excuses::default() },
            exclusion: Exclusion::Forwarded,
            has_crossed: false,
            came_singly: false,
            rejections: 0,
            is_lost_by_broker: false,
            no_subscriber: None,
            is_dead_letter: false,
            is_retained: publish.retain,
        });
        (number as u64, publish)
    }

    /// Makes a command of at least `bytes`, on a topic of its own.
    pub fn create_single_command(&mut self, site: usize, bytes: usize, retain: bool) -> (u64, Publish) {
        let bytes = if bytes > 0 { self.unused_size(bytes) } else { 0 };
        let (number, publish) = self.create(site, Kind::Command, 0, 0);
        let topic = format!("commands/{site}/single/{number}");

        let message = &mut self.messages[number as usize];
        message.topic.clone_from(&topic);
        message.bytes = bytes;
        message.is_retained = retain;
        (number, Publish { topic, payload: payload(number as usize, bytes), retain, ..publish })
    }

    /// A piece of a picture is identified by the picture's size, so each size is used once.
    fn unused_size(&self, bytes_min: usize) -> usize {
        (bytes_min..).find(|bytes| self.messages.iter().all(|other| other.bytes != *bytes)).unwrap()
    }

    /// The messages of a site that their publishers have sent.
    pub fn sent(&mut self, site: usize) -> impl DoubleEndedIterator<Item = &mut Message> {
        self.messages.iter_mut().filter(move |message| message.site == site && message.sent_at.is_some())
    }

    /// The numbers of the messages in a PUBLISH, which may be a pack, and the changes of retained
    /// values in such a pack.
    pub fn contents(&self, publish: &Publish) -> (Vec<usize>, Vec<usize>) {
        if !publish.topic.ends_with("/pack") {
            return (number(&publish.payload).into_iter().collect(), Vec::new());
        }
        let pack = pack::read(&publish.payload).expect("a gateway's pack can be read");
        let numbers = match pack.piece {
            // A small message can go as a single piece, and only large ones have a size of their own.
            Some(piece) if pack.entries[0].payload.len() < piece.size as usize => {
                self.messages.iter().position(|one| one.bytes == piece.size as usize).into_iter().collect()
            }
            _ => pack.entries.iter().filter_map(|entry| number(&entry.payload)).collect(),
        };
        let retained = pack.entries.iter().filter(|entry| entry.retain);
        (numbers, retained.filter_map(|entry| self.change_of(&entry.topic, &entry.payload)).collect())
    }

    /// A consumer or an actuator has got a message.
    pub fn arrive(&mut self, consumer: &'static str, publish: &Publish, now: u64) -> CheckResult {
        if let Some((number, is_first)) = self.receive(consumer, publish)? {
            self.messages[number].arrived_at.get_or_insert(now);
            self.repeats.extend((!is_first).then_some(number));
        }
        Ok(())
    }

    /// A session that was offline at the unpacker gets what came out there.
    pub fn audit(&mut self, publish: &Publish) -> CheckResult {
        match self
            .receive("auditor", publish)?
            .map(|(number, is_first)| (&self.messages[number], number, is_first))
        {
            // packs-details.md: a retained value may be sent again under a new ID.
            Some((message, number, false)) if !message.excuses.repeat && message.kind != Kind::State => {
                Err(format!("twice: {number} has come out of the unpacker again: {message:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks content and order. Returns the message's number, and whether it is new to this subscriber.
    fn receive(
        &mut self,
        subscriber: &'static str,
        publish: &Publish,
    ) -> Result<Option<(usize, bool)>, String> {
        if publish.topic.contains("/pack") || publish.payload.is_empty() {
            return Ok(None);
        }
        let number = self
            .identify(&publish.payload)
            .ok_or_else(|| format!("damaged: a message on {}", publish.topic))?;
        let message = &self.messages[number];
        let received = self.received.entry(subscriber).or_default();
        if publish.topic != message.remote_topic() {
            return Err(format!("misrouted: {number} has come on {}: {message:?}", publish.topic));
        }
        if message.exclusion == Exclusion::Excluded {
            return Err(format!("excluded: {subscriber} has got {number}: {message:?}"));
        }
        // A broker sends a retained value to a new subscription out of turn.
        if publish.retain {
            return Ok(Some((number, true)));
        }
        let is_first = received.numbers.insert(number);
        let newest = received.newest.entry((message.site, message.topic.clone())).or_default();
        if is_first && number < *newest && !message.excuses.order {
            return Err(format!("out of order: {subscriber} has got {number} after {newest}: {message:?}"));
        }
        *newest = number.max(*newest);
        Ok(Some((number, is_first)))
    }

    /// The number of a whole message.
    pub fn identify(&self, bytes: &[u8]) -> Option<usize> {
        let number = number(bytes)?;
        let message = self.messages.get(number)?;
        (message.bytes == 0 || bytes == payload(number, message.bytes)).then_some(number)
    }

    /// The first subscriber by name that has got this message.
    pub fn consumer_of(&self, number: usize) -> Option<&'static str> {
        self.received.iter().find(|(_, received)| received.numbers.contains(&number)).map(|(name, _)| *name)
    }

    /// The excuse of each acknowledged message that has needed one.
    pub fn excused_losses(&self) -> impl Iterator<Item = Loss> {
        let missing = self.messages.iter().filter(|message| {
            message.acknowledged_at.is_some() && message.arrived_at.is_none() && !message.is_dead_letter
        });
        missing.filter_map(|message| message.excuses.loss).filter(|cause| *cause != Loss::Unnumbered)
    }

    /// Acknowledged messages that have not arrived, and have no excuse.
    pub fn owed(&self) -> impl Iterator<Item = (usize, &Message)> {
        let is_owed = |message: &Message| {
            message.acknowledged_at.is_some()
                && message.arrived_at.is_none()
                && message.excuses.loss.is_none()
                && message.exclusion == Exclusion::Forwarded
        };
        self.messages.iter().enumerate().filter(move |(_, message)| is_owed(message))
    }
}

impl Message {
    pub fn was_rejected(&self) -> bool {
        self.rejections > 0
    }

    pub fn excuse_loss(&mut self, cause: Loss) {
        self.excuses.loss.get_or_insert(cause);
    }

    /// As its consumer sees it.
    pub fn remote_topic(&self) -> String {
        match self.kind {
            Kind::Command => self.topic.clone(),
            Kind::Event => format!("sites/{}/events", self.site),
            _ => format!("sites/{}/{}", self.site, self.topic),
        }
    }
}

/// A JSON object, and behind it bytes that do not compress, up to `bytes`.
fn payload(number: usize, bytes: usize) -> Vec<u8> {
    let mut payload = format!("{{\"n\":{number}}}").into_bytes();
    let mut random = Random(number as u64);
    payload.resize_with(bytes.max(payload.len()), || random.number() as u8);
    payload
}

/// `time_field` may have added to the object.
pub fn number(payload: &[u8]) -> Option<usize> {
    let head = String::from_utf8_lossy(&payload[..payload.len().min(HEAD_BYTES)]);
    head.split_once("\"n\":")?.1.split([',', '}']).next()?.parse().ok()
}
