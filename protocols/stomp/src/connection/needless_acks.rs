//! An ACK or NACK is *needless* if it names no unsettled message and is in no transaction.
//!
//! Some programs acknowledge messages under `ack:auto`. An ERROR would cost them all that they have not read
//! yet. Such a message has no `ack` header, so libraries name it by anything, such as `undefined`.
//!
//! In a transaction the frame stays a violation, or the client could commit the result of a job that comes
//! again. So does a frame that names an unsettled message in the wrong way, which would leave it stuck.

use super::Connection;
use super::event::{Event, ReceiptTag, Violation};
use crate::frame::Frame;

/// The headers by which clients name a message, rightly or not.
const NAMING_HEADERS: [&str; 3] = ["id", "message-id", "ack"];

/// An ACK or NACK that has settled nothing: see [`Connection::ignore_needless_acks`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IgnoredAck {
    /// The receipt that is asked for. Later receipts wait until it is passed to [`Connection::receipt`].
    pub receipt: Option<ReceiptTag>,
}

impl Connection {
    /// From now on, an ACK or NACK that names no unsettled message is a violation only in a transaction.
    /// Otherwise it is reported as [`Event::HeartBeat`], so the driver must call
    /// [`Connection::take_ignored_ack`] after each of those.
    #[inline]
    pub fn ignore_needless_acks(&mut self) {
        self.ignores_needless_acks = true;
    }

    /// The ACK or NACK that the last [`Event::HeartBeat`] stands for, if it stands for one.
    pub fn take_ignored_ack(&mut self) -> Option<IgnoredAck> {
        // Only a change allocates the books, which an idle connection's heart-beat must not do.
        let ignored = self.books.ignored_ack?;
        self.books.ignored_ack = None;
        Some(ignored)
    }

    /// Ignores an ACK or NACK that has failed with `violation`, if it is needless.
    #[cold]
    pub(super) fn excuse_ack<'a>(
        &mut self,
        frame: &Frame<'a>,
        violation: Violation,
    ) -> Result<Event<'a>, Violation> {
        if !self.ignores_needless_acks || frame.headers.contains("transaction") || self.names_unsettled(frame)
        {
            return Err(violation);
        }
        let receipt = self.note_receipt(frame);
        self.books.ignored_ack = Some(IgnoredAck { receipt });
        Ok(Event::HeartBeat)
    }

    fn names_unsettled(&self, frame: &Frame<'_>) -> bool {
        let names = NAMING_HEADERS.into_iter().filter_map(|header| frame.headers.get(header));
        let mut deliveries = names.filter_map(|name| self.parse_delivery(&name));
        deliveries.any(|key| self.books.subscriptions.is_unsettled(key))
    }
}
