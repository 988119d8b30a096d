//! The ACK and NACK frames that settle nothing, and that a server may ignore.
//!
//! A frame is *needless* if it names no unsettled message. Some programs acknowledge messages under
//! `ack:auto`. An ERROR would cost them all that they have not read yet. Such a message has no `ack` header,
//! so libraries name it by anything, such as `undefined`.
//!
//! A frame is *stale* if it names a message of another connection. A worker whose library has reconnected
//! during a job sends one. An ERROR would cost it the redelivery, whose ACK is then stale again. But a stale
//! frame must not get a RECEIPT, which would tell the worker that the job cannot come again.
//!
//! In a transaction both stay a violation, or the client could commit the result of a job that comes again.
//! So does a frame that names an unsettled message in the wrong way, which would leave it stuck.

use super::Connection;
use super::event::{Event, ReceiptTag, Violation};
use super::names::split_session;
use crate::frame::Frame;

/// The headers by which clients name a message, rightly or not.
const NAMING_HEADERS: [&str; 3] = ["id", "message-id", "ack"];

/// An ACK or NACK that has settled nothing: see [`Connection::ignore_needless_acks`] and
/// [`Connection::ignore_stale_acks`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IgnoredAck {
    /// The receipt that is asked for. Later receipts wait until it is passed to [`Connection::receipt`].
    pub receipt: Option<ReceiptTag>,
    /// Whether [`Connection::ignore_stale_acks`] has let it pass.
    pub is_stale: bool,
}

impl Connection {
    /// From now on, an ACK or NACK that names no unsettled message is a violation only in a transaction.
    /// Otherwise it is reported as [`Event::HeartBeat`], so the driver must call
    /// [`Connection::take_ignored_ack`] after each of those.
    #[inline]
    pub fn ignore_needless_acks(&mut self) {
        self.ignores_needless_acks = true;
    }

    /// From now on, an ACK or NACK is ignored and reported like a needless one if its message's name begins
    /// with the session of another connection. With `receipt` or `transaction` it is a violation, even after
    /// [`Connection::ignore_needless_acks`].
    pub fn ignore_stale_acks(&mut self) {
        self.ignores_stale_acks = true;
    }

    /// The ACK or NACK that the last [`Event::HeartBeat`] stands for, if it stands for one.
    pub fn take_ignored_ack(&mut self) -> Option<IgnoredAck> {
        // Read before writing: a write allocates the tables, which an idle connection's heart-beat must not.
        let ignored = self.tables.ignored_ack?;
        self.tables.ignored_ack = None;
        Some(ignored)
    }

    /// Ignores an ACK or NACK that has failed with `violation`, if it is needless or stale.
    #[cold]
    pub(super) fn ignore_ack_if_allowed<'a>(
        &mut self,
        frame: &Frame<'a>,
        violation: Violation,
    ) -> Result<Event<'a>, Violation> {
        let is_stale = self.ignores_stale_acks && self.names_another_session(frame);
        let may_ignore =
            if is_stale { !frame.headers.contains("receipt") } else { self.ignores_needless_acks };
        if !may_ignore || frame.headers.contains("transaction") || self.names_unsettled(frame) {
            return Err(violation);
        }

        let receipt = self.record_receipt(frame);
        self.tables.ignored_ack = Some(IgnoredAck { receipt, is_stale });
        Ok(Event::HeartBeat)
    }

    fn names_another_session(&self, frame: &Frame<'_>) -> bool {
        let mut names = NAMING_HEADERS.into_iter().filter_map(|header| frame.headers.get(header));
        names.any(|name| split_session(&name).is_some_and(|(session, _)| session != self.session))
    }

    fn names_unsettled(&self, frame: &Frame<'_>) -> bool {
        let names = NAMING_HEADERS.into_iter().filter_map(|header| frame.headers.get(header));
        let mut messages = names.filter_map(|name| self.own_message(&name));
        messages.any(|message| self.tables.subscriptions.is_unsettled(message.key))
    }
}
