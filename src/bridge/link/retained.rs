//! The link's part in keeping retained values equal on both sides: it tells the local broker what it sends
//! with RETAIN, and when the central broker has read that. The local broker decides what to send again.
//!
//! Nothing acknowledges a message of QoS 0, so a probe follows it. Bounds: one probe, and one entry for each
//! message in flight.

use std::collections::VecDeque;

use tidegate_model::api::{ClientCommand, Delivery, LinkCommand, RetainedReport};
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;

use super::Link;
use crate::config::kind::Kind;
use crate::config::standbys::Standbys;
use crate::orders::{Memory, OutMessage, Tag};

/// Counts the messages with RETAIN on one connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Confirmations {
    /// The message that is about to be written, as the local broker knows it.
    staged: Option<(Message, Option<Tag>)>,
    sent: u64,
    confirmed: u64,
    /// The sequence number of each message that awaits its acknowledgement, and the count that it confirms.
    in_flight: VecDeque<(u64, u64)>,
    /// The count of the last message that nothing acknowledges.
    last_unacknowledged: u64,
    /// The count up to which the answer to the probe confirms.
    probed: Option<u64>,
}

impl Confirmations {
    /// `out` was made of `message`, and is handed to the protocol now.
    #[inline]
    pub(super) fn stage(&mut self, message: &Message, out: &OutMessage) {
        if out.retain {
            self.staged = Some((message.clone(), out.tag));
        }
    }

    /// It could not be written.
    pub(super) fn unstage(&mut self) {
        self.staged = None;
    }

    /// A probe is to be sent now.
    #[inline]
    pub(super) fn take_probe(&mut self) -> bool {
        let is_due = self.last_unacknowledged > self.confirmed && self.probed.is_none();
        if is_due {
            self.probed = Some(self.sent);
        }
        is_due
    }

    pub(super) fn awaits_probe(&self) -> bool {
        self.probed.is_some()
    }
}

impl Link {
    /// The message of the last [`poll_send`](Self::poll_send) was written.
    #[inline]
    pub fn handle_sent(&mut self) {
        if let Some((message, tag)) = self.connection.retained.staged.take() {
            self.report_sent(message, tag.is_some());
        } else if self.packer.is_some() {
            self.on_pack_written();
        }
    }

    /// `message` was written with RETAIN. `is_answered`: the packet that carries it will be acknowledged.
    pub(super) fn report_sent(&mut self, message: Message, is_answered: bool) {
        let counts = &mut self.connection.retained;
        counts.sent += 1;
        match is_answered {
            true => counts.in_flight.push_back((self.window.sequence(), counts.sent)),
            false => counts.last_unacknowledged = counts.sent,
        }
        self.report_retained(RetainedReport::Sent(message));
    }

    /// A login beside the connection in use has found no session at the first address.
    pub fn handle_home_forgot(&mut self) {
        self.subscribers.session_lost(self.config.broker_id(0));
        self.report_retained(RetainedReport::Login { standby: None, is_resumed: false });
    }

    /// The login waits in the protocol's output until the local broker has stored that it was tried.
    pub(crate) fn report_login_started(&mut self) {
        if self.config.out.iter().any(|rule| self.config.syncs_retained(rule)) {
            self.report_retained(RetainedReport::LoginStarted { standby: self.standby() });
            self.await_durable();
        }
    }

    pub(crate) fn report_login_refused(&mut self) {
        self.subscribers.login_refused();
        self.report_retained(RetainedReport::LoginRefused { standby: self.standby() });
    }

    pub(super) fn report_login(&mut self, memory: Memory) {
        let is_resumed = memory == Memory::Kept;
        self.report_retained(RetainedReport::Login { standby: self.standby(), is_resumed });
    }

    pub(super) fn report_up(&mut self) {
        let retains = !self.connection.no_retain;
        self.report_retained(RetainedReport::Up { standby: self.standby(), retains });
    }

    pub(super) fn report_retained(&mut self, report: RetainedReport) {
        if self.config.kind == Kind::Mqtt {
            self.locals.push_back((Priority::Normal, ClientCommand::Link(LinkCommand::Retained(report))));
        }
    }

    /// The central broker has answered for a message, so it has read all that was sent before.
    #[inline]
    pub(super) fn confirm_by_answer(&mut self, sequence: u64) {
        while let Some(&(oldest, count)) = self.connection.retained.in_flight.front()
            && oldest <= sequence
        {
            self.connection.retained.in_flight.pop_front();
            self.confirm(count);
        }
    }

    /// The central broker has answered all probes.
    pub(super) fn confirm_by_probe(&mut self) {
        if let Some(count) = self.connection.retained.probed.take() {
            self.confirm(count);
        }
    }

    /// A delivery with RETAIN is accepted for sending. Older ones on its topic that it may overtake lose the
    /// flag. The local broker does the same for those that it has not handed out yet.
    #[inline(never)]
    pub(super) fn outdate(&mut self, priority: Priority, delivery: &Delivery) {
        self.window.outdate(&delivery.message, delivery.id.map(|_| priority));
    }

    fn confirm(&mut self, count: u64) {
        let confirmed = &mut self.connection.retained.confirmed;
        let messages = count.saturating_sub(*confirmed);
        if messages > 0 {
            *confirmed = count;
            self.report_retained(RetainedReport::Confirmed { messages });
        }
    }

    /// Identifies the address in use where it is another broker than the first one. The nodes of a cluster
    /// are one.
    fn standby(&self) -> Option<u64> {
        let is_other = self.address != 0 && self.config.standbys != Standbys::Cluster;
        is_other.then(|| self.config.central_id(self.address))
    }
}
