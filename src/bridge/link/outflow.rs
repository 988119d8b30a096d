//! The way up: deliveries of the local broker become messages to the upstream, its answers settle them.

use std::ops::ControlFlow;
use std::sync::Arc;

use tidegate_model::api::{ClientCommand, Delivery, DeliveryId};
use tidegate_model::link::ledger::{DropCause, Outflow};
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{Message, Qos};
use tidegate_model::time::{Calendar, Mono, Now};

use super::rejections::{Idle, Kind, State};
use super::subscribers::Unrouted;
use super::window::Entry;
use super::{Link, Notice, Probe};
use crate::config::QOS0_WAITING_MAX;
use crate::config::stamps::{QueuePosition, Stamps};
use crate::orders::{Order, OutMessage, Tag};
use crate::status::LinkState;

const WAITS_FOR_SUBSCRIBER: &str = "the central broker has lost its sessions and has no subscriber (PUBACK 0x10): \
                                    messages stay queued until there is one, or until subscriber_wait has passed";
const NO_SUBSCRIBERS: &str = "nobody at the central broker has subscribed to these messages (PUBACK 0x10), so it \
                              discards all but retained ones. Give their consumer a persistent session or a queue";

impl Link {
    pub(super) fn on_delivery(&mut self, priority: Priority, delivery: Delivery) {
        let Some(id) = delivery.id else { return self.on_qos0(priority, delivery) };
        if delivery.retain {
            self.outdate(priority, &delivery);
        }
        self.subscribers.delivered(priority, || delivery.message.topic().into());
        let entry = Entry::new(priority, id, delivery.message, delivery.retain, delivery.duplicate);
        self.rejections.admit(entry, &mut self.window);
        self.act_on_rejections();
    }

    fn on_qos0(&mut self, priority: Priority, delivery: Delivery) {
        if self.state != LinkState::Up {
            return self.account(priority, None, Outflow::Dropped(DropCause::Qos0Offline), &delivery.message);
        }
        if self.qos0.len() >= QOS0_WAITING_MAX {
            let congested = Outflow::Dropped(DropCause::Qos0Congested);
            match self.qos0.displace(priority) {
                Some((lower, displaced)) => self.account(lower, None, congested, &displaced.message),
                None => return self.account(priority, None, congested, &delivery.message),
            }
        }
        if delivery.retain {
            self.outdate(priority, &delivery);
        }
        self.qos0.push(priority, (priority, delivery));
    }

    /// The next order for the upstream. Ask only while the write buffer has room: what is not asked for stays
    /// bounded here.
    pub fn poll_send(&mut self, now: Now) -> Option<Order> {
        self.excuse_upstream(now);
        if let Some(receipt) = self.receipts.pop_front() {
            return Some(Order::Accept(receipt));
        }
        if let Some(disconnect) = self.disconnect.take() {
            return Some(disconnect);
        }
        if self.connection.retained.take_probe() {
            return Some(Order::Probe);
        }
        if self.state != LinkState::Up || self.closing || self.rejections.is_reattaching() {
            return None;
        }
        if self.connection.probe == Probe::Ask {
            self.connection.probe = Probe::Asked;
            return Some(Order::Probe);
        }
        if let Some(at) = self.rate_probe.rate_limit().wait(now.mono) {
            self.resume_at = Some(at);
            return None;
        }
        if self.inbound.wants_repetition() {
            return self.next_before_renewal(now);
        }
        if self.home.is_returning() {
            return self.next_on_the_way_back(now);
        }
        if self.connection.is_renewing {
            return self.next_before_renewal(now);
        }
        self.next_message(now).map(Order::Send)
    }

    /// Messages of QoS 0 go first. While the configuration holds messages back they take turns with the
    /// others, so that neither kind keeps the other from leaving.
    fn next_message(&mut self, now: Now) -> Option<OutMessage> {
        if !self.is_qos0_turn
            && let Some(message) = self.next_in_window(now)
        {
            self.is_qos0_turn = true;
            return Some(message);
        }
        // A disconnect at a QoS 0 message could not be told from one at a message that is being isolated.
        if self.rejections.is_isolating(&self.window) {
            let message = self.next_in_window(now);
            let is_waiting = message.is_none()
                && (self.rejections.has_deferred(&self.window) || self.subscribers.is_holding())
                && self.window.in_flight() == 0;
            return if is_waiting { self.next_qos0(now) } else { message };
        }
        let qos0 = self.next_qos0(now);
        if qos0.is_some() {
            self.is_qos0_turn = !self.rate_probe.rate_limit().is_bounded();
            return qos0;
        }
        self.next_in_window(now)
    }

    /// Dates and ages follow this calendar from now on.
    pub fn set_calendar(&mut self, calendar: Arc<Calendar>) {
        self.calendar = calendar;
    }

    /// So many bytes leave, of messages and of everything else.
    pub fn handle_written(&mut self, bytes: usize, now: Now) {
        self.rate_probe.rate_limit().wrote(bytes, now.mono);
        let end = self.connection.send_queue.wrote(bytes);
        if let Some(tag) = self.connection.encoding.take() {
            self.window.written(tag, end);
        }
    }

    pub(super) fn next_qos0(&mut self, now: Now) -> Option<OutMessage> {
        while !self.holds_qos0()
            && let Some((priority, delivery)) = self.qos0.take()
        {
            match self.prepare(&delivery.message, delivery.retain, None, now) {
                Ok((message, _)) if self.is_blocked_qos0(&message, delivery.retain, now.mono) => {
                    self.account(priority, None, Outflow::Dropped(DropCause::Qos0Refused), &delivery.message);
                }
                Ok((message, _)) => {
                    self.connection.retained.stage(&delivery.message, &message);
                    self.account(priority, None, Outflow::SentQos0, &delivery.message);
                    self.rejections.sent_qos0(&message.message, now.mono);
                    self.count_sent(&message, now.mono);
                    return Some(message);
                }
                Err(outflow) => self.account(priority, None, outflow, &delivery.message),
            }
        }
        None
    }

    /// The next QoS 0 message waits for a SUBSCRIBE, unless others would soon be dropped for that.
    fn holds_qos0(&self) -> bool {
        self.subscribe_first.is_waiting()
            && self.qos0.len() < QOS0_WAITING_MAX / 2
            && self.qos0.next().is_some_and(|(_, delivery)| self.subscribe_first.holds(&delivery.message))
    }

    fn next_in_window(&mut self, now: Now) -> Option<OutMessage> {
        loop {
            self.resume_at = None;
            if self.packer.is_some() {
                self.offer_packs(now.mono);
            }
            let next = match self.subscribers.is_waiting() {
                false => self.window.peek(),
                true => {
                    match self.subscribers.peek(&mut self.window, self.connection.progress_at, now.mono) {
                        Ok(next) => next,
                        Err(at) => {
                            self.resume_at = Some(at);
                            return None;
                        }
                    }
                }
            };
            let Some(entry) = next else {
                if self.retry_held(now.mono) {
                    continue;
                }
                return None;
            };
            if entry.is_pack() {
                let priority = entry.priority();
                match self.next_pack(priority, now) {
                    ControlFlow::Break(pack) => return pack,
                    ControlFlow::Continue(()) => continue,
                }
            }
            let (message, retain, state) = (entry.message().clone(), entry.retain(), entry.state().clone());
            let (place, was_sent) = ((entry.priority(), entry.delivery()), entry.first_sequence() > 0);
            if self.subscribe_first.holds(&message)
                || !self.window.allows(message.size(), place.0, now.mono)
                || !self.may_send(&state, now.mono)
            {
                return None;
            }
            match self.prepare(&message, retain, Some(place), now) {
                Ok(_)
                    if self.rejections.topics().blocks(&message, Kind::Acknowledged { retain }, now.mono) =>
                {
                    let entry = self.window.skip();
                    self.dead_letter(
                        &entry,
                        "the central broker rejects all messages on this topic: it was not sent",
                    );
                }
                Ok((message, Qos::AtMostOnce)) => {
                    // The rule asks for QoS 0: handing it over is all that can be known about it.
                    let entry = self.window.skip();
                    if self.is_blocked_qos0(&message, retain, now.mono) {
                        self.settle_as(&entry, Outflow::Dropped(DropCause::Qos0Refused));
                        continue;
                    }
                    self.connection.retained.stage(entry.message(), &message);
                    self.settle_as(&entry, Outflow::SentQos0);
                    self.rejections.sent_qos0(&message.message, now.mono);
                    self.count_sent(&message, now.mono);
                    return Some(message);
                }
                Ok((mut out, _)) => {
                    // After a restart the DUP flag is set on all that may have been sent. Only what was
                    // counts.
                    self.counters.resent += u64::from(was_sent);
                    self.stamp(&mut out, &state, now.mono);
                    self.connection.retained.stage(&message, &out);
                    self.count_sent(&out, now.mono);
                    return Some(out);
                }
                // The broker holds back what waits for a removed rule, unless an earlier release has removed
                // it.
                Err(Outflow::Dropped(DropCause::NoRule)) => {
                    let entry = self.window.skip();
                    self.counters.unmatched += 1;
                    self.dead_letter(&entry, "no out rule matches its topic any more");
                }
                Err(outflow) => {
                    let entry = self.window.skip();
                    self.settle_as(&entry, outflow);
                }
            }
        }
    }

    /// The window has nothing to send. `true`: now it may have, since a rejected message is tried again.
    fn retry_held(&mut self, now: Mono) -> bool {
        if let Some(remark) = self.window.watch_receive_maximum(now) {
            self.on_remark(remark);
        }
        if self.window.in_flight() > 0 {
            return false;
        }
        let idle = self.rejections.idle(&mut self.window, &self.config, now);
        self.act_on_rejections();
        if let Idle::Wait(until) = idle {
            self.resume_at = until;
        }
        idle == Idle::Changed
    }

    /// Whether the next message may go now, beside those that are in flight.
    pub(super) fn may_send(&mut self, state: &State, now: Mono) -> bool {
        let room = self.rate_probe.window(self.usual_micros).filter(|_| !self.connection.is_relaxed);
        if !self.rejections.allows(state, &self.window)
            || room.is_some_and(|most| self.window.in_flight() >= most)
        {
            return false;
        }
        let rest = Some(self.rejections.paused_until()).filter(|at| *at > now);
        self.resume_at = rest.or_else(|| self.rate_probe.wait(now));
        self.resume_at.is_none()
    }

    fn is_blocked_qos0(&mut self, message: &OutMessage, retain: bool, now: Mono) -> bool {
        let topics = self.rejections.topics();
        [Kind::Qos0, Kind::Acknowledged { retain }]
            .into_iter()
            .any(|kind| topics.blocks(&message.message, kind, now))
    }

    pub(super) fn stamp(&mut self, message: &mut OutMessage, state: &State, now: Mono) {
        if self.window.in_flight() == 0 {
            self.connection.progress_at = now;
        }
        let (tag, duplicate) = self.window.send(now);
        message.tag = Some(tag);
        self.connection.encoding = Some(tag);
        message.duplicate = duplicate;
        self.subscribers.sent();
        self.rejections.sent(state);
        self.rate_probe.sent(now);
    }

    /// The message as the upstream gets it, without tag, and the rule's quality of service. The error says
    /// how it leaves the bridge instead.
    pub(super) fn prepare(
        &self,
        message: &Message,
        retain: bool,
        place: Option<QueuePosition>,
        now: Now,
    ) -> Result<(OutMessage, Qos), Outflow> {
        if message.is_expired(&self.calendar, now.wall) {
            return Err(Outflow::Expired);
        }
        let (topic, rule) = self.out_rules.map(message.topic()).ok_or(Outflow::Dropped(DropCause::NoRule))?;
        let left = message.due(&self.calendar).map(|at| at.millis_since(now.wall).div_ceil(1000));
        let mut out = OutMessage {
            tag: None,
            stamps: Stamps::default(),
            duplicate: false,
            retain: retain && rule.keeps_retain() && !self.connection.no_retain,
            topic,
            message: rule.with_topic(message),
            expiry_secs: left.map(|secs| u32::try_from(secs).unwrap_or(u32::MAX)),
        };
        if self.config.has_stamps(rule) {
            let received = self.calendar.true_date(message.published(), now.wall);
            out.stamps = self.config.stamp(rule, &mut out.message, place, received);
        }
        if let Some(secs) = out.expiry_secs {
            let date = self.calendar.true_date(now.wall, now.wall);
            out.stamps.expires = date.map(|date| date.0 + u64::from(secs) * 1000);
        }
        Ok((out, rule.qos))
    }

    fn count_sent(&mut self, message: &OutMessage, now: Mono) {
        self.rate_probe.rate_limit().sent(now);
        self.counters.sent += 1;
        self.counters.without_time += u64::from(message.stamps.lacks_time);
        self.counters.sent_bytes += wire_bytes(message);
    }

    /// The message that was just taken cannot be written: it is larger than the upstream takes, or a text of
    /// it is too long for the protocol. The rest flows on.
    pub fn handle_unsendable(&mut self, message: &OutMessage, why: String, now: Now) {
        if let Some(tag) = message.tag.filter(|tag| self.is_pack(*tag)) {
            return self.on_pack_unsendable(tag, &why, now.mono);
        }
        self.connection.retained.unstage();
        self.counters.sent -= 1;
        self.counters.without_time -= u64::from(message.stamps.lacks_time);
        self.counters.sent_bytes -= wire_bytes(message);
        match message.tag {
            None => self.account_unsendable(&message.message),
            Some(tag) => {
                self.counters.parked_oversized += 1;
                self.answered(tag, now);
                if let Some(entry) = self.window.settle(tag) {
                    self.dead_letter_logged(&entry, &why);
                }
            }
        }
    }

    /// PUBACK 0x10. A message that stays queued was neither acknowledged nor rejected, so it says nothing
    /// about poison messages or rate limits.
    #[inline(never)]
    pub(super) fn on_unrouted(&mut self, tag: Tag, now: Now) {
        if self.window.sent(tag).is_none() {
            self.counters.stray_acks += 1;
            return;
        }
        let Unrouted::Held { is_first } = self.subscribers.unrouted(now.mono) else {
            if !self.connection.remarks.iter().any(|remark| remark == NO_SUBSCRIBERS) {
                self.on_remark(NO_SUBSCRIBERS.to_owned());
            }
            return self.on_taken(tag, true, now);
        };
        self.answered(tag, now);
        if self.is_pack(tag) {
            self.recall_pack(tag);
        } else {
            self.window.put_back(tag);
        }
        if is_first {
            self.notice(Notice::Remark(WAITS_FOR_SUBSCRIBER.to_owned()));
        }
    }

    pub(super) fn on_taken(&mut self, tag: Tag, is_unrouted: bool, now: Now) {
        if !self.answered(tag, now) {
            return;
        }
        if !is_unrouted {
            self.subscribers.routed(now.mono);
        }
        if let Some(entry) = self.window.settle(tag) {
            self.rate_probe.taken(now.mono);
            self.window.adapt(&entry, now.mono);
            if entry.is_pack() {
                self.on_pack_taken(tag, entry.priority(), is_unrouted, now.mono);
            } else {
                self.settle(entry.priority(), entry.delivery(), entry.message(), is_unrouted);
            }
            self.rejections.accepted(&entry, &mut self.window, now.mono);
            self.act_on_rejections();
        }
    }

    /// The upstream has answered for a message. `false`: it was not in flight.
    pub(super) fn answered(&mut self, tag: Tag, now: Now) -> bool {
        let Some(entry) = self.window.sent(tag) else {
            self.counters.stray_acks += 1;
            return false;
        };
        self.rejections.answered(entry);
        let (sent_at, sequence) = (entry.sent_at(), entry.sequence());
        self.connection.send_queue.confirm(entry.stream_end());
        self.progress(sent_at, now.mono);
        self.confirm_by_answer(sequence);
        true
    }

    /// The central broker has acknowledged a delivery.
    #[inline]
    pub(super) fn settle(
        &mut self,
        priority: Priority,
        delivery: DeliveryId,
        message: &Message,
        is_unrouted: bool,
    ) {
        self.counters.acked += 1;
        if is_unrouted {
            return self.account(priority, Some(delivery), Outflow::NoSubscribers, message);
        }
        self.locals.push_back((priority, ClientCommand::Settle { delivery, accepted: true }));
    }

    fn settle_as(&mut self, entry: &Entry, outflow: Outflow) {
        self.account(entry.priority(), Some(entry.delivery()), outflow, entry.message());
    }
}

fn wire_bytes(message: &OutMessage) -> u64 {
    (message.topic.len() + message.message.payload().len()) as u64
}
