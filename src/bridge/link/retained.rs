//! The link's part in keeping retained values equal on both sides: it tells the local broker what it sends
//! with RETAIN, and when the central broker has taken that. The local broker decides what to send again. Pure.
//!
//! A message of QoS 1 is confirmed only by its own ack: a central broker at its rate limit may skip it, and
//! it may reach its age limit before it is sent again. Nothing acknowledges a message of QoS 0, so a ping
//! follows it.
//!
//! Bounds: one ping, and [`UNCONFIRMED_MAX`] entries.

use std::collections::VecDeque;
use std::ops::Range;

use tidegate_model::api::RetainedReport;
use tidegate_model::{LinkCommand, Message};

use super::outbox::LinkOutbox;
use crate::requests::OutMessage;

/// One entry for each packet identifier, and one for the messages of QoS 0 between two of them.
const UNCONFIRMED_MAX: usize = 2 * u16::MAX as usize;

/// What the central broker's ack or rejection means for the retained messages of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckFinality {
    /// The central broker has them, or will never take them.
    Final,
    /// The central broker lacks them, and may take them later.
    NotNow,
}

/// The retained messages of one packet, or of several in a row with QoS 0.
#[derive(Debug)]
struct Unconfirmed {
    /// The packet's number among all sends of the link. `None`: QoS 0.
    sequence: Option<u64>,
    numbers: Range<u64>,
}

/// Tells the local broker which retained messages the link has sent on this connection, and which of them
/// the central broker has taken, so that lost retained values can be sent again.
#[derive(Debug, Default)]
pub(super) struct RetainedReporter {
    /// Whether the protocol supports retained messages.
    is_enabled: bool,
    /// The retained message that the protocol is about to encode, with its local topic, and whether the
    /// central broker will acknowledge it (false for QoS 0).
    staged: Option<(Message, bool)>,
    sent: u64,
    /// How many retained messages were sent up to and including the latest confirmed one.
    confirmed: u64,
    /// In the order of their sending.
    unconfirmed: VecDeque<Unconfirmed>,
    /// How many retained messages were sent up to and including the latest one of QoS 0.
    last_unacknowledged: u64,
    /// While a ping is in flight: how many retained messages its response will prove to have arrived.
    sent_before_ping: Option<u64>,
}

impl RetainedReporter {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    pub(super) fn connection_ended(&mut self) {
        *self = Self::new(self.is_enabled);
    }

    pub(super) fn report(&self, report: RetainedReport, outbox: &mut LinkOutbox) {
        if self.is_enabled {
            outbox.push_link(LinkCommand::Retained(report));
        }
    }

    /// Remembers a retained `message`, so that it can be reported as sent once the protocol has encoded
    /// `out`, its outgoing form. Does nothing if `out` lacks the RETAIN flag.
    #[inline]
    pub(super) fn stage(&mut self, message: &Message, out: &OutMessage) {
        if out.retain {
            self.staged = Some((message.clone(), out.tag.is_some()));
        }
    }

    /// Takes the retained message that the protocol has just encoded or failed to encode, if any. The flag
    /// says whether its QoS calls for an acknowledgement.
    #[inline]
    pub(super) fn unstage(&mut self) -> Option<(Message, bool)> {
        self.staged.take()
    }

    /// Tells the local broker that `message` was sent with RETAIN. `sequence` is its packet's number among
    /// all sends of the link, or `None` for QoS 0.
    pub(super) fn sent(&mut self, message: Message, sequence: Option<u64>, outbox: &mut LinkOutbox) {
        let number = self.sent;
        self.sent += 1;
        if sequence.is_none() {
            self.last_unacknowledged = self.sent;
        }

        let follows_ping = self.sent_before_ping == Some(number);
        match self.unconfirmed.back_mut() {
            Some(last) if last.sequence == sequence && last.numbers.end == number && !follows_ping => {
                last.numbers.end = self.sent;
            }
            _ => self.unconfirmed.push_back(Unconfirmed { sequence, numbers: number..self.sent }),
        }
        if self.unconfirmed.len() > UNCONFIRMED_MAX {
            self.unconfirmed.pop_front();
        }

        self.report(RetainedReport::Sent { message, number }, outbox);
    }

    /// Handles the central broker's ack for the send number `sequence`, which also shows that it has read the
    /// messages of QoS 0 before that.
    #[inline]
    pub(super) fn on_ack(&mut self, sequence: u64, finality: AckFinality, outbox: &mut LinkOutbox) {
        let mut not_later = self.unconfirmed.iter().take_while(|sent| sent.sequence <= Some(sequence));
        let Some(at) = not_later.position(|sent| sent.sequence == Some(sequence)) else { return };
        let Some(Unconfirmed { numbers, .. }) = self.unconfirmed.remove(at) else { return };

        self.confirm_qos0_before(numbers.start, outbox);
        match finality {
            AckFinality::Final => self.confirm(numbers, outbox),
            AckFinality::NotNow => self.report(RetainedReport::Rejected(numbers), outbox),
        }
    }

    /// Whether a ping must be sent now, whose response proves that retained messages of QoS 0 have arrived. If
    /// so, the ping is recorded as sent.
    #[inline]
    pub(super) fn take_ping(&mut self) -> bool {
        let is_due = self.last_unacknowledged > self.confirmed && self.sent_before_ping.is_none();
        if is_due {
            self.sent_before_ping = Some(self.sent);
        }
        is_due
    }

    pub(super) fn awaits_pong(&self) -> bool {
        self.sent_before_ping.is_some()
    }

    /// Reports the retained messages of QoS 0 that were sent before the ping as arrived, now that the central
    /// broker has responded to all pings.
    pub(super) fn on_pong(&mut self, outbox: &mut LinkOutbox) {
        if let Some(count) = self.sent_before_ping.take() {
            self.confirm_qos0_before(count, outbox);
        }
    }

    fn confirm_qos0_before(&mut self, end: u64, outbox: &mut LinkOutbox) {
        let mut at = 0;
        while let Some(sent) = self.unconfirmed.get(at)
            && sent.numbers.end <= end
        {
            if sent.sequence.is_some() {
                at += 1;
            } else if let Some(sent) = self.unconfirmed.remove(at) {
                self.confirm(sent.numbers, outbox);
            }
        }
    }

    fn confirm(&mut self, numbers: Range<u64>, outbox: &mut LinkOutbox) {
        self.confirmed = self.confirmed.max(numbers.end);
        self.report(RetainedReport::Confirmed(numbers), outbox);
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::{ClientCommand, MessageHead};

    use super::*;

    fn send(reports: &mut RetainedReporter, sequences: &[Option<u64>]) {
        for sequence in sequences {
            reports.sent(
                Message::new("t", b"", MessageHead::default()),
                *sequence,
                &mut LinkOutbox::default(),
            );
        }
    }

    fn confirmed_by(event: impl FnOnce(&mut LinkOutbox)) -> Vec<u64> {
        let mut outbox = LinkOutbox::default();
        event(&mut outbox);
        let mut confirmed = Vec::new();
        while let Some((_, command)) = outbox.poll_command() {
            if let ClientCommand::Link(LinkCommand::Retained(RetainedReport::Confirmed(numbers))) = command {
                confirmed.extend(numbers);
            }
        }
        confirmed
    }

    #[test]
    fn qos0_is_confirmed_by_a_later_answer_or_probe() {
        let mut reports = RetainedReporter::new(true);
        send(&mut reports, &[None, Some(7), None]);
        assert_eq!(confirmed_by(|outbox| reports.on_ack(7, AckFinality::Final, outbox)), [0, 1]);

        assert!(reports.take_ping() && !reports.take_ping());
        send(&mut reports, &[None]);
        assert_eq!(confirmed_by(|outbox| reports.on_pong(outbox)), [2]);
        assert!(reports.take_ping());
        assert_eq!(confirmed_by(|outbox| reports.on_pong(outbox)), [3]);
        assert!(!reports.take_ping());
    }

    #[test]
    fn qos1_is_confirmed_only_by_its_own_final_answer() {
        let mut reports = RetainedReporter::new(true);
        send(&mut reports, &[Some(1), Some(2), Some(3), Some(3), None]);
        assert!(reports.take_ping());

        assert!(confirmed_by(|outbox| reports.on_ack(2, AckFinality::NotNow, outbox)).is_empty());
        assert_eq!(confirmed_by(|outbox| reports.on_ack(3, AckFinality::Final, outbox)), [2, 3]);
        assert_eq!(confirmed_by(|outbox| reports.on_pong(outbox)), [4]);
        assert_eq!(confirmed_by(|outbox| reports.on_ack(1, AckFinality::Final, outbox)), [0]);
    }
}
