//! What [`RetainedMessages`] does for bridges: it decides how a message with RETAIN leaves, and finds the retained
//! messages to resend. [`sync`](super::sync) has the rules.
//!
//! A round of resends is [`start_resend`](RetainedMessages::start_resend), and then
//! [`poll_resend`](RetainedMessages::poll_resend) and [`resent`](RetainedMessages::resent) in turns, until no message
//! is left.

use std::ops::Range;

use tidegate_model::api::RetainedReport;
use tidegate_model::bridge::retained::RetainedBridge;
use tidegate_model::{BrokerConfig, Message, Mono, SessionKey, Wall};

use super::sync::{LinkIndex, Qos0Deferral, ResendSlice, RetainedSync, UnpackerHandover};
use super::{RetainedContext, RetainedMessages};
use crate::state::journal::{CommitPoint, Journal};
use crate::state::session::Session;

/// How far a round of resends has come. Each link gets one slice in it.
#[derive(Debug)]
pub(crate) struct ResendRound {
    /// The bridges that are still to be visited.
    bridges: Range<usize>,
    /// The links of the current bridge that are still to be visited.
    links: std::vec::IntoIter<LinkIndex>,
    slice: Option<ResendSlice>,
    store_is_full: bool,
}

/// A retained message or a deletion that is to join the queue of a link.
#[derive(Debug)]
pub(crate) struct ValueToResend<'a> {
    pub(crate) value: Message,
    slice: &'a mut ResendSlice,
}

/// What became of a [`ValueToResend`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResendOutcome<'a> {
    /// The value was queued as this copy, or no rule forwards it.
    Queued(&'a Message),
    /// The value [waits](ValueToResend::waits_for) for older messages.
    Postponed,
    NoRoom,
}

/// What the status of a bridge says of its retained messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetainedSyncStatus {
    pub(crate) deletions_missed: u64,
    pub(crate) resend_millis: Option<u64>,
    pub(crate) awaits_unpacker: bool,
}

impl ValueToResend<'_> {
    /// The link's client identifier.
    pub(crate) fn link(&self) -> &str {
        &self.slice.link
    }

    /// Whether the link sends packs, so that the value needs a new ID.
    pub(crate) fn is_packed(&self) -> bool {
        self.slice.packs
    }

    /// Whether older messages of low priority wait in the queue of `session`, and must leave first.
    pub(crate) fn waits_for(&self, session: SessionKey) -> bool {
        self.slice.waits_for(session)
    }
}

impl RetainedMessages {
    /// Whether any bridge forwards retained messages.
    #[inline]
    pub(crate) fn has_bridges(&self) -> bool {
        !self.sync.is_unused()
    }

    /// Whether the topic has a retained message that is resent to the bridge of `session` if that has missed it.
    pub(crate) fn resends(&self, session: &Session, topic: &str) -> bool {
        self.get(topic).is_some() && self.sync.forwards(session, topic)
    }

    /// See [`RetainedSync::configure`].
    pub(crate) fn configure(&mut self, bridges: Vec<RetainedBridge>, cx: &mut RetainedContext<'_>) {
        self.with_sync(cx, |sync, cx| sync.configure(bridges, cx));
    }

    /// See [`RetainedSync::on_new_list`].
    pub(crate) fn on_new_shards(&mut self, bridge: &str, now: Mono) {
        self.sync.on_new_list(bridge, now);
    }

    /// See [`RetainedSync::on_lost_history`].
    pub(crate) fn on_lost_history(&mut self, cx: &mut RetainedContext<'_>) {
        self.with_sync(cx, RetainedSync::on_lost_history);
    }

    /// Records an orderly stop, after which nothing needs to be resent for fear of a lost write.
    pub(crate) fn stop(&mut self, cx: &mut RetainedContext<'_>) {
        self.with_sync(cx, RetainedSync::remove_marker);
    }

    pub(crate) fn bridge_status(&self, name: &str, now: Wall) -> RetainedSyncStatus {
        RetainedSyncStatus {
            deletions_missed: self.sync.deletions_missed(name),
            resend_millis: self.sync.resend_millis(name, now),
            awaits_unpacker: self.sync.awaits_unpacker(name),
        }
    }

    /// The disk write that a queued message with RETAIN must wait for before it leaves for the session. `None`:
    /// the message is outdated, and leaves without RETAIN.
    #[inline]
    pub(crate) fn before_send(
        &self,
        session: &Session,
        message: &Message,
        limits: &BrokerConfig,
    ) -> Option<CommitPoint> {
        let keeps_retain = self.sync.keeps_retain(session, message, self.table(), limits);
        keeps_retain.then(|| self.sync.leaves_at(session))
    }

    /// See [`RetainedSync::defer`].
    #[inline]
    pub(crate) fn defer_qos0(
        &mut self,
        session: &Session,
        message: &Message,
        retain: bool,
        journal: &Journal,
    ) -> Option<Qos0Deferral> {
        self.sync.defer(session, message, retain, journal)
    }

    /// See [`RetainedSync::on_redelivery`].
    pub(crate) fn on_redelivery(&mut self, key: SessionKey, topic: &str, cx: &mut RetainedContext<'_>) {
        self.with_sync(cx, |sync, cx| sync.on_redelivery(key, topic, cx));
    }

    /// See [`RetainedSync::handle_report`].
    pub(crate) fn handle_report(
        &mut self,
        key: SessionKey,
        report: RetainedReport,
        cx: &mut RetainedContext<'_>,
    ) {
        self.with_sync(cx, |sync, cx| sync.handle_report(key, report, cx));
    }

    /// See [`RetainedSync::on_rejection`].
    pub(crate) fn on_rejection(&mut self, key: SessionKey, message: &Message, cx: &mut RetainedContext<'_>) {
        self.with_sync(cx, |sync, cx| sync.on_rejection(key, message, cx));
    }

    /// See [`RetainedSync::on_move`].
    pub(crate) fn on_move(&mut self, key: SessionKey, message: &Message, cx: &mut RetainedContext<'_>) {
        self.with_sync(cx, |sync, cx| sync.on_move(key, message, cx));
    }

    /// See [`RetainedSync::hand_over`].
    pub(crate) fn hand_over(
        &mut self,
        handover: &mut UnpackerHandover,
        key: SessionKey,
        parent: &str,
        cx: &mut RetainedContext<'_>,
    ) -> bool {
        self.with_sync(cx, |sync, cx| sync.hand_over(handover, key, parent, cx))
    }

    /// See [`RetainedSync::sweep`].
    pub(crate) fn resend_all(&mut self, name: Option<&str>, cx: &mut RetainedContext<'_>) -> Vec<String> {
        self.with_sync(cx, |sync, cx| sync.sweep(name, cx))
    }

    /// Begins a round of resends. `None`: none is due.
    #[inline]
    pub(crate) fn start_resend(
        &mut self,
        store_is_full: bool,
        cx: &mut RetainedContext<'_>,
    ) -> Option<ResendRound> {
        if self.sync.deadline().is_none_or(|at| at > cx.now.mono) {
            return None;
        }
        let bridges = self.with_sync(cx, RetainedSync::start_round);
        Some(ResendRound { bridges, links: Vec::new().into_iter(), slice: None, store_is_full })
    }

    /// The next value to resend. `None`: the round is over.
    pub(crate) fn poll_resend<'a>(
        &mut self,
        round: &'a mut ResendRound,
        cx: &mut RetainedContext<'_>,
    ) -> Option<ValueToResend<'a>> {
        let value = self.with_sync(cx, |sync, cx| {
            loop {
                if let Some(slice) = &mut round.slice {
                    if let Some(value) = sync.next_value(slice, cx) {
                        return Some(value);
                    }
                    sync.end_slice(slice, cx);
                    round.slice = None;
                }

                match round.links.next() {
                    Some(link) => round.slice = sync.start_slice(link, round.store_is_full, cx),
                    None => round.links = sync.maintain(round.bridges.next()?, cx).into_iter(),
                }
            }
        })?;
        Some(ValueToResend { value, slice: round.slice.as_mut()? })
    }

    /// Records what became of the value that [`poll_resend`](Self::poll_resend) has returned.
    pub(crate) fn resent(
        &mut self,
        resend: ValueToResend<'_>,
        outcome: ResendOutcome<'_>,
        cx: &mut RetainedContext<'_>,
    ) {
        let ValueToResend { value, slice } = resend;
        self.with_sync(cx, |sync, cx| match outcome {
            ResendOutcome::Queued(copy) => sync.record_queued(slice, &value, Some(copy), cx),
            ResendOutcome::Postponed => sync.postpone(slice, &value, cx),
            ResendOutcome::NoRoom => sync.record_queued(slice, &value, None, cx),
        });
    }
}
