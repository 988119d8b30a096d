//! A gateway that sends its queue as packs and pieces, split differently at each attempt. It records what was
//! acknowledged.

use std::collections::VecDeque;

use tidegate_model::message::MessageId;
use tidegate_model::pack::{self, MessageToPack, PackHead, PackSequence, Receipt, ReceiptOutcome, Writer};
use tidegate_model::{ClientCommand, ConnId, LinkCommand, Message, Now, PublishOutcome, Qos};

use crate::kit::core::Core;
use crate::kit::{Random, commands};

/// Packs in flight.
const WINDOW: usize = 4;
/// Larger payloads go in pieces.
const WHOLE_BYTES_MAX: usize = 5_000;
/// The packs of this site arrive through a bridge, which cannot wait.
const BRIDGED_SITE: usize = 2;
/// Those of this one too, and it asks for receipts.
const RECEIPTS_SITE: usize = 3;
/// Turns without a receipt after which a new stream begins.
const TIMEOUT_TURNS: u32 = 8;

/// A message of the queue, and a byte of its payload.
type Position = (usize, usize);

struct Queued {
    id: MessageId,
    topic: String,
    payload: Vec<u8>,
    retain: bool,
}

pub struct Sender {
    site: usize,
    queue: Vec<Queued>,
    /// The least and the most messages of a pack.
    pack_messages: (u64, u64),
    conn: ConnId,
    acknowledged: Position,
    sent: Position,
    /// Where the packs in flight end.
    in_flight: VecDeque<Position>,
    was_refused: bool,
    /// The pack that has to wait for room, and the broker's `room_made` at that time.
    waiting: Option<(ClientCommand, u64)>,
    /// The messages before this one were delivered to the live subscriber, or will never be.
    seen_live: usize,
    /// The stream, and the number of its first pack in flight.
    unconfirmed: (u64, u64),
    silent_turns: u32,
}

pub fn site_of(message: &Message) -> usize {
    message.topic().split('/').nth(1).unwrap().parse().unwrap()
}

impl Sender {
    /// Small and large messages, with gaps in their ids and several runs.
    pub fn mixed(site: usize, random: &mut Random) -> Self {
        let mut id = MessageId { run: random.number(), number: 0 };
        let mut queued = |at: usize| {
            id = match random.one_in(150) {
                true => MessageId { run: random.number(), number: 1 },
                false => MessageId { number: id.number + 1 + random.below(2), ..id },
            };
            let len = if random.one_in(80) { 6_000 + random.below(8_000) } else { random.below(30) };
            let payload =
                at.to_le_bytes().into_iter().chain((0..len).map(|_| random.number() as u8)).collect();
            Queued { id, topic: format!("sites/{site}/{}", at % 7), payload, retain: random.one_in(10) }
        };
        Self::of(site, (0..600).map(&mut queued).collect(), (1, 50))
    }

    /// Retained messages, which are written twice, that fit into one pack.
    pub fn one_large_pack() -> Self {
        let queued = |at: usize| Queued {
            id: MessageId { run: 1, number: 1 + at as u64 },
            topic: format!("sites/0/{}", at % 7),
            payload: [&at.to_le_bytes()[..], &[b'x'; 3_500]].concat(),
            retain: true,
        };
        Self::of(0, (0..200).map(queued).collect(), (200, 200))
    }

    fn of(site: usize, queue: Vec<Queued>, pack_messages: (u64, u64)) -> Self {
        Self {
            site,
            queue,
            pack_messages,
            conn: ConnId(0),
            acknowledged: (0, 0),
            sent: (0, 0),
            in_flight: VecDeque::new(),
            was_refused: false,
            waiting: None,
            seen_live: 0,
            unconfirmed: (0, 0),
            silent_turns: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.queue.len()
    }

    pub fn is_done(&self) -> bool {
        self.acknowledged.0 == self.queue.len()
    }

    /// What was in flight is sent again. Returns the client identifier.
    pub fn reconnect(&mut self, conn: ConnId) -> String {
        self.conn = conn;
        self.was_refused = false;
        self.waiting = None;
        self.begin_stream();
        format!("{}site-{}", if self.site >= BRIDGED_SITE { "$bridge/" } else { "" }, self.site)
    }

    /// Offers one pack, if it may. Returns 1 if that has to wait. As in the hub, a pack that waits is offered
    /// again only when room was made.
    pub fn send(&mut self, core: &mut Core, random: &mut Random) -> u64 {
        if self.site == RECEIPTS_SITE {
            self.send_in_stream(core, random);
            return 0;
        }
        let broker = &mut core.broker;
        let now = core.now;
        if self.was_refused && self.in_flight.is_empty() {
            self.sent = self.acknowledged;
            self.was_refused = false;
            broker.handle(self.conn, ClientCommand::Link(LinkCommand::ResendRejected), now);
        }
        let may_send = !self.was_refused && self.in_flight.len() < WINDOW && self.sent.0 < self.queue.len();
        let command = match self.waiting.take_if(|(_, room)| *room != broker.room_made()) {
            Some((command, _)) => command,
            None if self.waiting.is_none() && may_send => self.next_pack(random, now),
            None => return 0,
        };
        let handled = match self.site == BRIDGED_SITE || random.one_in(10) {
            true => broker.handle(self.conn, command, now),
            false => broker.handle_or_wait(self.conn, command, false, now),
        };
        self.waiting = handled.not_now().map(|later| (*later.command, broker.room_made()));
        u64::from(self.waiting.is_some())
    }

    fn begin_stream(&mut self) {
        self.sent = self.acknowledged;
        self.unconfirmed = (self.unconfirmed.0 + 1, 0);
        self.silent_turns = 0;
        self.in_flight.clear();
    }

    /// A pack that the bridge would hold counts as lost.
    fn send_in_stream(&mut self, core: &mut Core, random: &mut Random) {
        self.silent_turns += 1;
        if self.silent_turns > TIMEOUT_TURNS {
            self.begin_stream();
        }
        if self.in_flight.len() < WINDOW && self.sent.0 < self.queue.len() {
            let command = self.next_pack(random, core.now);
            core.broker.handle(self.conn, ClientCommand::Link(LinkCommand::ResendRejected), core.now);
            for _ in 0..*random.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 1, 2]) {
                core.broker.handle(self.conn, command.clone(), core.now);
            }
        }
    }

    pub fn handle_receipt(&mut self, message: &Message) {
        let Receipt { stream, number, outcome } = Receipt::decode(message.payload()).unwrap();
        assert_ne!(outcome, ReceiptOutcome::StartAgain, "pieces are durable before their receipts");
        if (stream, number) == self.unconfirmed && outcome == ReceiptOutcome::Taken(Vec::new()) {
            self.acknowledged = self.in_flight.pop_front().expect("a receipt has its pack");
            self.unconfirmed.1 = number + 1;
            self.silent_turns = 0;
        } else if stream == self.unconfirmed.0 && number >= self.unconfirmed.1 {
            self.begin_stream();
        }
    }

    fn next_pack(&mut self, random: &mut Random, now: Now) -> ClientCommand {
        let stream = self.unconfirmed.0;
        let number = self.unconfirmed.1 + self.in_flight.len() as u64;
        let sequence = PackSequence { stream, number, first: self.in_flight.is_empty(), last: false };
        let sequence = (self.site == RECEIPTS_SITE).then_some(sequence);
        let head = PackHead {
            queue: "dc".into(),
            via: Some(format!("site-{}", self.site)),
            sequence,
            ..PackHead::default()
        };
        let (at, offset) = self.sent;
        let first = &self.queue[at];
        let bytes = if first.payload.len() > WHOLE_BYTES_MAX {
            let crc32 = pack::checksum(&first.payload);
            let bytes_max = 1_500 + random.below(3_000) as usize;
            let piece = pack::write_piece(&head, &first.item(), crc32, offset, bytes_max).unwrap();
            self.sent = if piece.end == first.payload.len() { (at + 1, 0) } else { (at, piece.end) };
            piece.bytes
        } else {
            let (least, most) = self.pack_messages;
            let whole = self.queue[at..].iter().take_while(|queued| queued.payload.len() <= WHOLE_BYTES_MAX);
            let mut writer = Writer::new(&head);
            let taken = whole.take((least + random.below(most - least + 1)) as usize);
            for queued in taken {
                writer.push(&queued.item()).unwrap();
            }
            let packed = writer.finish(pack::PACK_BYTES_MAX).unwrap();
            self.sent = (at + packed.messages, 0);
            packed.bytes
        };
        self.in_flight.push_back(self.sent);
        commands::publish(1, &format!("sites/{}/pack", self.site), &bytes, commands::head(now))
    }

    pub fn handle_answer(&mut self, conn: ConnId, outcome: PublishOutcome) {
        if conn != self.conn || self.site == RECEIPTS_SITE {
            return;
        }
        let end = self.in_flight.pop_front().expect("an answer has its pack");
        if outcome == PublishOutcome::QuotaExceeded {
            self.was_refused = true;
            return;
        }
        assert_eq!((outcome, self.was_refused), (PublishOutcome::Accepted, false), "no pack overtakes");
        self.acknowledged = end;
    }

    pub fn see_live(&mut self, message: &Message) {
        let at = usize::from_le_bytes(*message.payload().first_chunk().unwrap());
        assert!(at >= self.seen_live, "message {at} of site {} comes twice or late", self.site);
        self.seen_live = at + 1;
    }

    /// Checks what a persistent session holds of this site. Returns how many of them are not acknowledged.
    pub fn compare(&self, stored: &[&Message]) -> usize {
        let promised = self.acknowledged.0.max(self.seen_live);
        assert!(
            (promised..=self.len()).contains(&stored.len()),
            "{} stored, {promised} promised",
            stored.len()
        );
        for (at, (message, queued)) in stored.iter().zip(&self.queue).enumerate() {
            let is_same = message.topic() == queued.topic && message.payload() == queued.payload;
            assert!(is_same, "message {at} of site {} is another one", self.site);
        }
        stored.len() - self.acknowledged.0
    }
}

impl Queued {
    fn item(&self) -> MessageToPack<'_> {
        let Self { id, topic, payload, retain } = self;
        MessageToPack {
            topic,
            payload,
            qos: Qos::AtLeastOnce,
            retain: *retain,
            id: Some(*id),
            ..MessageToPack::default()
        }
    }
}
