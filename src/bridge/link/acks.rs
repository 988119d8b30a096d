//! The way back: the central broker's ack settles a delivery, and a missing one ends the connection.

use tidegate_model::api::{RetainedReport, SavedStateKind};
use tidegate_model::status::DenialOutcome;
use tidegate_model::{ClientCommand, DropCause, LinkCommand, Mono, Now, Priority};

use super::rejections::{RejectionAction, SOON_MILLIS};
use super::retained::AckFinality;
use super::subscribers::UnroutedOutcome;
use super::timeouts::TcpProgress;
use super::window::Entry;
use super::{Link, LinkNotice, MessageNotice};
use crate::config::DenialPolicy;
use crate::requests::{DisconnectCause, MessageRejection, MessageTag};

const WAITS_FOR_SUBSCRIBER: &str = "a message has had no subscriber since the reconnect (PUBACK 0x10): \
                                    messages stay queued until one has, or until the wait has ended";
const NO_SUBSCRIBERS: &str = "the central broker has no subscriber for some topics (PUBACK 0x10), so it discards \
                              their messages, except retained ones. Give their consumer a persistent session or a \
                              queue, or add the topics to exclude of the bridge, all in one list";
const NO_UNPACKER: &str = "no unpacker subscribes to the pack topic (PUBACK 0x10): messages stay queued until there \
                           is one, or until subscriber_wait has passed";
const OVER_RATE_LIMIT: &str = "the central broker does not acknowledge the newest messages: it may have a rate limit, or its cluster no leader";

// Acknowledgements and rejections from the central broker.
impl Link {
    /// Removes the message or pack that the central broker has acknowledged from the window. The local broker
    /// may then delete its copy, unless a pack's receipt is still to come. `is_unrouted`: the PUBACK had the
    /// code 0x10, "no matching subscribers".
    pub(super) fn on_acknowledged(&mut self, tag: MessageTag, is_unrouted: bool, now: Now) {
        if !self.record_ack(tag, AckFinality::Final, now) {
            return;
        }

        // Do not count the last pack's PUBACK as proof of a subscriber: that pack, which announces the end of
        // packing, reaches only an unpacker.
        let is_last_pack = || self.packer.as_ref().is_some_and(|packer| packer.is_last(tag, &self.window));
        // Nor that of a presence state, or of a resent retained value, whose only subscriber may be this bridge:
        // no filter is hidden from it.
        let proves_nothing = |entry: &Entry| {
            entry.is_presence_state() || (entry.is_resent_value() && self.is_hiding_filters())
        };
        if !is_unrouted && !is_last_pack() && !self.window.sent(tag).is_some_and(proves_nothing) {
            let is_narrow =
                || self.window.sent(tag).is_some_and(|entry| self.mapper.matches_narrow_filter(entry));
            self.subscribers.routed(is_narrow, now.mono);
        }

        let Some(entry) = self.window.settle(tag) else { return };
        self.rate_discovery.acknowledged(now.mono);
        self.window.adapt(&entry, now.mono);

        if entry.is_pack()
            && let Some(packer) = &mut self.packer
        {
            packer.acknowledged(tag, &entry, is_unrouted, &mut self.outbox, now.mono);
        } else {
            if !is_unrouted {
                self.subscribers.record_read(entry.message().topic_bytes());
            }
            debug_assert!(
                entry.is_in_flight() && !entry.is_pack(),
                "I1: an ack settles only a message in flight"
            );
            self.outbox.settle(entry.priority(), entry.delivery(), entry.message(), is_unrouted);
        }

        self.rejections.accepted(&entry, &mut self.window, now.mono);
        self.act_on_rejections();
    }

    /// Handles PUBACK 0x10, "no matching subscribers". While the bridge waits for a subscriber to return, the
    /// message stays queued and is sent again. Otherwise it counts as acknowledged.
    #[inline(never)]
    pub(super) fn on_unrouted(&mut self, tag: MessageTag, now: Now) {
        let Some(entry) = self.window.sent(tag) else {
            self.outbox.counters.stray_acks += 1;
            return;
        };

        let is_narrow = self.mapper.matches_narrow_filter(entry);
        if entry.is_pack() {
            return self.on_unrouted_pack(tag, is_narrow, now);
        }
        if entry.needs_no_subscriber() {
            return self.on_acknowledged(tag, true, now);
        }

        self.subscribers.record_unread(entry.message().topic(), now.mono);
        let UnroutedOutcome::Requeued { is_first } = self.subscribers.unrouted(is_narrow, now.mono) else {
            return self.on_discarded(tag, now);
        };

        // Record the ack as final for retained values: the broker retains a message even without a subscriber.
        self.record_ack(tag, AckFinality::Final, now);
        self.window.put_back(tag);
        if is_first {
            self.outbox.notice(LinkNotice::Warning(WAITS_FOR_SUBSCRIBER.to_owned()));
        }
    }

    /// Handles PUBACK 0x10, "no matching subscribers", for a pack: no unpacker has got it. If the bridge uses
    /// receipts, the pack's messages stay queued until a receipt comes, and otherwise for `subscriber_wait`.
    fn on_unrouted_pack(&mut self, tag: MessageTag, is_narrow: bool, now: Now) {
        let Some(packer) = self.packer.as_mut().filter(|packer| !packer.has_receipts()) else {
            return self.on_acknowledged(tag, true, now);
        };

        let subscriber_wait_end = match self.subscribers.unrouted(is_narrow, now.mono) {
            UnroutedOutcome::Requeued { .. } => self.subscribers.blocks_until(),
            UnroutedOutcome::Acknowledged => None,
        };
        if subscriber_wait_end.is_none() && !packer.waits_for_unpacker(now.mono) {
            return self.on_discarded(tag, now);
        }

        self.record_ack(tag, AckFinality::NotNow, now);
        let Some(packer) = &mut self.packer else { return };
        let is_first_requeued = packer.requeue_unrouted(tag, subscriber_wait_end, &mut self.window, now.mono);
        if is_first_requeued {
            self.outbox.notice(LinkNotice::Warning(NO_UNPACKER.to_owned()));
        }
    }

    /// Takes PUBACK 0x10 as the acknowledgement of a message or pack, and tells the operator its topic.
    fn on_discarded(&mut self, tag: MessageTag, now: Now) {
        let topic = self.window.sent(tag).and_then(|entry| self.mapper.remote_topic(entry));
        self.outbox.warn_with_topic(NO_SUBSCRIBERS, topic.as_deref());
        self.subscribers.set_discarded_topic(topic);
        self.on_acknowledged(tag, true, now);
    }

    /// Handles an unpacker's receipt for a pack. The messages that the unpacker has stored leave the bridge's
    /// queue. Those that it rejects become dead letters, or are dropped if they were never queued (QoS 0).
    #[inline(never)]
    pub(super) fn on_receipt(&mut self, payload: &[u8], now: Now) {
        let Some(packer) = &mut self.packer else { return };
        let confirmed = packer.receipt(payload, &mut self.outbox, now.mono);
        for message in confirmed.retained {
            if self.mapper.keeps_retain(&message) {
                self.retained.report(RetainedReport::Unpacked(message), &mut self.outbox);
            }
        }
        if confirmed.is_last {
            self.retained.report(RetainedReport::PacksEnded, &mut self.outbox);
            self.outbox
                .push_link(LinkCommand::SaveState { kind: SavedStateKind::Packs, texts: Box::default() });
        }

        for (priority, delivery, message, why) in confirmed.rejected {
            match delivery {
                Some(id) => self.dead_letter_sent(&Entry::new(priority, id, message, false, false), &why),
                None => self.outbox.drop_qos0(priority, DropCause::Qos0Rejected, &message),
            }
        }
    }

    /// Handles the central broker's rejection of the message or pack with this tag. Depending on `how`, it is
    /// tried again or, if it is a single message, may become a dead letter.
    pub(super) fn on_rejected(&mut self, tag: MessageTag, how: MessageRejection, why: &str, now: Now) {
        let on_denial = self.config.on_denial;
        let is_retried = !how.is_final(on_denial) || self.window.is_pack(tag);
        let finality = if is_retried { AckFinality::NotNow } else { AckFinality::Final };
        if !self.record_ack(tag, finality, now) {
            return;
        }

        self.outbox.counters.refusals += 1;
        if how == MessageRejection::QuotaExceeded {
            self.rate_discovery.on_rate_exceeded(now.mono);
        }

        if let Some(packer) = &mut self.packer
            && self.window.is_pack(tag)
        {
            if packer.rejected(tag, how, &mut self.window, now.mono) {
                self.outbox.record_rejection(packer.topic(), why);
                if how == MessageRejection::Denied && on_denial == DenialPolicy::Retry {
                    self.outbox.record_denial(DenialOutcome::Queued);
                }
            }
        } else if let Some(entry) = self.window.sent(tag) {
            self.outbox.record_rejection(entry.message().topic(), why);
            self.rejections.rejected(tag, how, why, on_denial, &mut self.window, now.mono);
            self.act_on_rejections();

            match (how, on_denial) {
                (MessageRejection::Denied, DenialPolicy::DeadLetter) => {
                    self.outbox.record_denial(DenialOutcome::Final)
                }
                (MessageRejection::Denied, DenialPolicy::Retry) if self.window.get(tag).is_some() => {
                    self.outbox.record_denial(DenialOutcome::Queued);
                }
                _ => {}
            }
        }
    }

    /// Records that the central broker has acknowledged or rejected a message. Returns `false` if no message
    /// with this tag is in flight.
    pub(super) fn record_ack(&mut self, tag: MessageTag, finality: AckFinality, now: Now) -> bool {
        let Some(entry) = self.window.sent(tag) else {
            self.outbox.counters.stray_acks += 1;
            return false;
        };

        self.acks.record_ack(entry, now.mono);
        self.retained.on_ack(entry.sequence(), finality, &mut self.outbox);
        self.rejections.record_ack(entry, &self.window, now.mono);
        true
    }

    /// Carries out the pending decisions about messages that the central broker does not accept, such as
    /// making a dead letter or logging the failure.
    #[inline]
    pub(super) fn act_on_rejections(&mut self) {
        while let Some(action) = self.rejections.poll_action() {
            match action {
                RejectionAction::Report { topic, why, is_denied } => {
                    self.rejections.record_repeated_failure(&topic, is_denied, &self.config);
                    self.outbox.record_rejection(&topic, &why);
                }
                RejectionAction::Log { topic, why } => {
                    self.outbox.message_notices.push(MessageNotice::Deferred { topic, why })
                }
                RejectionAction::RestoreRate => self.rate_discovery.restore_rate(),
                RejectionAction::KeepRate => self.rate_discovery.keep(),
                RejectionAction::DeadLetter { entry, why } => self.dead_letter_sent(&entry, &why),
                RejectionAction::Bypass(entry) => {
                    let command = LinkCommand::Postpone { delivery: entry.delivery() };
                    self.outbox.push(entry.priority(), ClientCommand::Link(command));
                }
                RejectionAction::Reattach => {
                    self.outbox
                        .push(Priority::Normal, ClientCommand::Disconnect { with_will: true, expiry: None });
                }
            }
        }
    }

    /// Makes a dead letter of a message that the link has tried to send, and shows `why` in log and status.
    pub(super) fn dead_letter_sent(&mut self, entry: &Entry, why: &str) {
        self.outbox.record_rejection(entry.message().topic(), why);
        self.outbox.message_notices.push(MessageNotice::dead_letter(entry.message(), why));
        self.dead_letter(entry, why);
    }

    /// Makes a dead letter of the window's next message without sending it, because its topic is blocked.
    pub(super) fn skip_blocked(&mut self) {
        let entry = self.window.skip();
        let why = "the central broker rejects all messages on this topic: it was not sent";
        self.dead_letter(&entry, why);
    }

    /// Makes a dead letter of the window's next message without sending it, because its topic is excluded.
    pub(super) fn skip_excluded(&mut self) {
        let entry = self.window.skip();
        let why = "its topic is excluded, and such a message kept failing: it was not sent";
        self.dead_letter(&entry, why);
    }

    pub(super) fn dead_letter(&mut self, entry: &Entry, why: &str) {
        self.outbox.dead_letter(entry, &self.config.url(self.address()).unwrap_or_default(), why);
    }
}

// Overdue acknowledgements.
impl Link {
    /// Whether any message waits for the central broker's acknowledgement.
    pub(crate) fn has_in_flight(&self) -> bool {
        self.window.in_flight() > 0
    }

    /// When an acknowledgement becomes overdue, so that [`check_overdue_acks`](Self::check_overdue_acks) must be
    /// called. `None`: no message is in flight.
    pub(super) fn ack_deadline(&self) -> Option<Mono> {
        if !self.has_in_flight() {
            return None;
        }
        let ping_at = self.acks.ping_deadline(self.rate_discovery.rate().is_some());
        Mono::earliest([Some(self.acks.deadline()), self.isolation_deadline(), ping_at])
    }

    /// When the link stops holding other messages back for a missing acknowledgement: some brokers never
    /// acknowledge a message that they do not accept. Applies only while the link keeps few messages in flight, to
    /// find a bad one or to stay below a detected rate limit.
    fn isolation_deadline(&self) -> Option<Mono> {
        let allows_few_in_flight =
            self.rejections.is_isolating(&self.window) || self.rate_discovery.rate().is_some();
        (allows_few_in_flight && !self.acks.is_relaxed())
            .then(|| self.acks.progress_at().plus_millis(SOON_MILLIS))
    }

    /// Acts on overdue acknowledgements: lets waiting messages leave, pings the central broker, or ends the
    /// connection. Call it only while messages are in flight.
    pub(super) fn check_overdue_acks(&mut self, now: Now) {
        debug_assert!(self.has_in_flight(), "an ack can be overdue only while a message is in flight");
        if self.acks.deadline() <= now.mono {
            let why = self.acks.expire(self.window.flight().bytes);
            return self.fail(DisconnectCause::Silent, why, now);
        }

        // Stop limiting the messages in flight once the ack is overdue, since the broker may never send it.
        if self.isolation_deadline().is_some_and(|at| at <= now.mono) {
            self.rejections.relax();
            self.acks.relax();
            self.window.stretch();
        }

        let ping_at = self.acks.ping_deadline(self.rate_discovery.rate().is_some());
        if ping_at.is_some_and(|at| at <= now.mono) {
            // Fail the connection if the broker responded to the ping but not to earlier messages: it has dropped
            // them, as some do above their rate limit. Otherwise schedule that ping.
            match self.acks.is_ignored() {
                true => self.fail(DisconnectCause::Unacknowledged, OVER_RATE_LIMIT.to_owned(), now),
                false => self.acks.request_ping(),
            }
        }
    }

    /// Restarts the timeouts for acknowledgements and receipts while the link has paused reading its socket,
    /// since they may have arrived and lie unread.
    pub(super) fn restart_timeouts_if_not_reading(&mut self, now: Mono) {
        if !self.wants_read() {
            self.acks.restart(now);
            if let Some(packer) = &mut self.packer {
                packer.restart_receipt_waits(now);
            }
        }
    }

    /// Restarts `ack_timeout` because a part of a large packet has arrived. No acknowledgement can arrive
    /// before the end of that packet.
    pub(crate) fn handle_half_packet(&mut self, now: Now) {
        self.outbox.counters.parts += 1;
        self.acks.restart(now.mono);
    }

    /// When the driver must next measure the kernel's TCP send queue, and pass the result to
    /// [`handle_send_queue`](Self::handle_send_queue).
    pub(crate) fn send_queue_due(&self) -> Option<Mono> {
        self.acks.sample_due()
    }

    /// Records a sample of the kernel's send queue. `unacked` is the number of written bytes that the peer's
    /// TCP has not acknowledged, if the driver can tell. Returns whether the peer has acknowledged any bytes
    /// since the last call.
    pub fn handle_send_queue(&mut self, unacked: Option<usize>, now: Mono) -> bool {
        self.acks.sample(unacked, &self.window, now)
    }

    /// Records the kernel's TCP counters, read together with the send queue. Returns whether TCP is
    /// recovering from a loss, so that the response to a ping cannot be expected yet.
    pub(crate) fn handle_tcp_progress(&mut self, tcp: TcpProgress, now: Mono) -> bool {
        self.acks.sample_tcp(tcp, &self.window, now)
    }

    /// How long the link tolerates silence from the central broker while the uplink loses packets, if that is
    /// longer than `ack_timeout`.
    pub(crate) fn lossy_silence_millis(&self) -> Option<u64> {
        self.acks.lossy_silence_millis()
    }
}
