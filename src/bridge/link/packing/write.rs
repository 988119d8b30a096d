//! Makes the pack or the piece whose turn has come.

use std::ops::ControlFlow;

use tidegate_model::api::Delivery;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::pack::{self, Head, Item, WriteError, Writer};
use tidegate_model::time::Now;

use super::queue::{Member, SentPack};
use super::{PACK_MESSAGES_MAX, Packer};
use crate::link::Link;
use crate::link::rejections::State;
use crate::orders::{OutMessage, Stamps};

/// An unpacker that is short of room forgets pieces after an hour. A message starts again when its last piece
/// was acknowledged so long ago, in milliseconds.
const PIECES_KEPT_MILLIS: u64 = 45 * 60_000;
/// A message of so many times the size of a pack goes in pieces without a try to compress it into one.
const PIECES_FACTOR: usize = 8;

/// A pack before it is sent.
struct Made {
    bytes: Vec<u8>,
    /// Messages that end in it.
    messages: usize,
    /// Bytes of the following message that are sent with it.
    offset: usize,
    /// Bytes of the topics and payloads in it.
    plain_bytes: usize,
}

impl Link {
    /// The window shows the placeholder of this priority. `Continue`: it is gone, and nothing is to be sent
    /// for it.
    #[inline(never)]
    pub(in crate::link) fn next_pack(
        &mut self,
        priority: Priority,
        now: Now,
    ) -> ControlFlow<Option<OutMessage>> {
        let (target, is_due) = (self.pack_target(), self.pack_due(priority).is_some_and(|at| at <= now.mono));
        if is_due
            && !(self.window.allows_pack(target, priority, now.mono)
                && self.may_send(&State::Normal, now.mono))
        {
            return ControlFlow::Break(None);
        }
        let Some(mut packer) = self.packer.take() else { return ControlFlow::Break(None) };
        packer.queues[priority as usize].is_offered = false;
        let made = if is_due { self.make_pack(&mut packer, priority, target, now) } else { None };
        let out = made.map(|made| self.send_pack(&mut packer, priority, made, now));
        self.packer = Some(packer);
        if out.is_none() {
            self.window.skip();
            return ControlFlow::Continue(());
        }
        self.prefetch_for_packs();
        ControlFlow::Break(out)
    }

    /// `None`: the messages in front have expired, or leave plain.
    fn make_pack(
        &mut self,
        packer: &mut Packer,
        priority: Priority,
        target: usize,
        now: Now,
    ) -> Option<Made> {
        let queue = &mut packer.queues[priority as usize];
        if queue.sent().len() == 0 && now.mono.millis_since(queue.acknowledged_at) > PIECES_KEPT_MILLIS {
            queue.restart();
        }
        let via = self.config.mark_path.then(|| self.config.via_id().to_owned());
        let head = Head { queue: priority.queue_of(&self.config.name), via };
        let bytes_max = packer.size.bytes_max().min(2 * target);
        if queue.offset() == 0 && queue.unsent(0)?.message.payload().len() <= PIECES_FACTOR * bytes_max {
            let budget = packer.size.budget(target);
            let (writer, sizes) = self.gather(packer, priority, &head, budget, now);
            if let Some(packed) =
                Some(writer).filter(|writer| !writer.is_empty()).and_then(|it| it.finish(bytes_max))
            {
                let (stored, plain_bytes) = sizes[packed.messages - 1];
                let queue = &packer.queues[priority as usize];
                let is_full = packed.messages < queue.unsent_amount().0;
                packer.size.compressed(stored, packed.bytes.len(), is_full);
                return Some(Made { bytes: packed.bytes, messages: packed.messages, offset: 0, plain_bytes });
            }
        }
        self.make_piece(packer, priority, &head, target, now)
    }

    /// Writes the next messages, up to `budget` bytes of them. With each come the sums so far: of the
    /// messages' sizes, and of their topics and payloads.
    fn gather(
        &mut self,
        packer: &mut Packer,
        priority: Priority,
        head: &Head,
        budget: usize,
        now: Now,
    ) -> (Writer, Vec<(usize, usize)>) {
        let (mut writer, mut sums, mut sum) = (Writer::new(head), Vec::new(), (0, 0));
        while sums.len() < PACK_MESSAGES_MAX
            && let Some(out) = self.prepare_member(packer, priority, sums.len(), now)
            && let Some(member) = packer.queues[priority as usize].unsent(sums.len())
        {
            let plain_bytes = out.topic.len() + out.message.payload().len();
            sum = (sum.0 + member.message.size() as usize, sum.1 + plain_bytes);
            if (sum.0 > budget && !sums.is_empty()) || writer.push(&self.item(member, &out, now)).is_err() {
                break;
            }
            sums.push(sum);
        }
        (writer, sums)
    }

    /// The next piece of the first unsent message.
    fn make_piece(
        &mut self,
        packer: &mut Packer,
        priority: Priority,
        head: &Head,
        target: usize,
        now: Now,
    ) -> Option<Made> {
        let out = self.prepare_member(packer, priority, 0, now)?;
        let queue = &mut packer.queues[priority as usize];
        let (offset, member) = (queue.offset(), queue.next_mut()?);
        let checksum = || Box::new((out.message.clone(), pack::checksum(out.message.payload())));
        let (whole, crc32) = (**member.whole.get_or_insert_with(checksum)).clone();
        let item = Item { payload: whole.payload(), ..self.item(member, &out, now) };
        let write = |bytes_max| pack::write_piece(head, &item, crc32, offset, bytes_max);
        let piece: Result<_, WriteError> = write(target).or_else(|_| write(packer.size.bytes_max()));
        let Ok(piece) = piece else {
            let member = queue.remove_unsent(0)?;
            self.send_plain(priority, member);
            return None;
        };
        let is_last = piece.end == whole.payload().len();
        let plain_bytes = piece.end - offset + if is_last { out.topic.len() } else { 0 };
        let (messages, offset) = if is_last { (1, 0) } else { (0, piece.end) };
        Some(Made { bytes: piece.bytes, messages, offset, plain_bytes })
    }

    /// The unsent message at `index` as the central broker gets it. Expired ones there are settled. `None`:
    /// there is none, or it waits for a SUBSCRIBE.
    fn prepare_member(
        &mut self,
        packer: &mut Packer,
        priority: Priority,
        index: usize,
        now: Now,
    ) -> Option<OutMessage> {
        let queue = &mut packer.queues[priority as usize];
        loop {
            let member = queue.unsent(index).filter(|member| !self.subscribe_first.holds(&member.message))?;
            match self.prepare(&member.message, member.retain, member.delivery.map(|id| (priority, id)), now)
            {
                Ok((out, _)) => return Some(out),
                Err(outflow) => {
                    let member = queue.remove_unsent(index)?;
                    self.account(priority, member.delivery, outflow, &member.message);
                }
            }
        }
    }

    fn item<'a>(&self, member: &Member, out: &'a OutMessage, now: Now) -> Item<'a> {
        Item {
            topic: &out.topic,
            payload: out.message.payload(),
            qos: if member.is_qos0 { Qos::AtMostOnce } else { Qos::AtLeastOnce },
            retain: out.retain,
            expiry_secs: out.expiry_secs,
            properties: out.message.properties(),
            time: self.calendar.true_date(member.message.published(), now.wall),
            id: Some(member.id),
        }
    }

    /// No pack can hold the topic or the properties of this message.
    fn send_plain(&mut self, priority: Priority, member: Member) {
        let delivery = Delivery {
            id: member.delivery,
            qos: if member.is_qos0 { Qos::AtMostOnce } else { Qos::AtLeastOnce },
            message: member.message,
            retain: member.retain,
            duplicate: false,
            subscription_ids: None,
            consumer: None,
            redeliveries: 0,
        };
        self.on_delivery(priority, delivery);
    }

    fn send_pack(&mut self, packer: &mut Packer, priority: Priority, made: Made, now: Now) -> OutMessage {
        let Made { bytes, messages, offset, plain_bytes } = made;
        let topic = packer.config.topic.clone();
        let message =
            Message::new(&topic, &bytes, MessageHead { qos: Qos::AtLeastOnce, ..MessageHead::default() });
        let (stamps, shared) = (Stamps::default(), message.clone());
        let mut out = OutMessage {
            tag: None,
            stamps,
            duplicate: false,
            retain: false,
            topic,
            message,
            expiry_secs: None,
        };
        self.stamp(&mut out, &State::Normal, now.mono);
        let tag = out.tag.expect("it was just stamped");
        self.window.fill_placeholder(tag, shared);
        self.rate_probe.rate_limit().sent(now.mono);
        let pack = SentPack {
            tag,
            bytes: bytes.len(),
            messages,
            offset,
            is_acknowledged: false,
            is_unrouted: false,
        };
        packer.queues[priority as usize].send(pack);
        packer.unwritten = Some((priority, plain_bytes));
        out
    }

    /// The protocol has written the last order. Counts it if it was a pack, and reports its retained
    /// messages.
    #[inline(never)]
    pub(in crate::link) fn on_pack_written(&mut self) {
        let Some(packer) = &mut self.packer else { return };
        let Some((priority, plain_bytes)) = packer.unwritten.take() else { return };
        let (queue, counters) = (&mut packer.queues[priority as usize], &mut self.counters);
        let bytes =
            (packer.config.topic.len() + queue.sent().next_back().map_or(0, |pack| pack.bytes)) as u64;
        counters.packs += 1;
        counters.pack_bytes_before += plain_bytes as u64;
        counters.pack_bytes_after += bytes;
        counters.sent_bytes += bytes;
        let mut retained = Vec::new();
        for member in queue.last_sent_mut() {
            counters.sent += 1;
            counters.resent += u64::from(std::mem::replace(&mut member.was_sent, true));
            let keeps_retain =
                || self.out_rules.map(member.message.topic()).is_some_and(|(_, rule)| rule.keeps_retain());
            if member.retain && !self.connection.no_retain && keeps_retain() {
                retained.push(member.message.clone());
            }
        }
        retained.into_iter().for_each(|message| self.report_sent(message, true));
    }
}
