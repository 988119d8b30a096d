//! Counts what a STOMP client can make its connection keep, against the pool of subscriptions.
//!
//! | what | without room in the pool |
//! |---|---|
//! | receipts that are due | the client is not read until they have left; a long identifier is rejected |
//! | open transactions | BEGIN is rejected, but for one transaction with short names |
//! | unacknowledged copies of a message for further subscriptions | the connection ends |
//! | unacknowledged messages of QoS 0 | they are sent without a record, already when the pool is half full |
//!
//! A little is granted whatever the pool holds. It fits into the fixed size of a connection and its session.

use tidegate_model::memory::Charge;

use super::inbound::FrameRejection;
use super::{Adapter, PendingCommand};

/// A RECEIPT that needs at most this many bytes of memory is accepted even if the pool is full.
const SHORT_RECEIPT_BYTES: usize = 512;
/// A connection's only transaction is accepted even if the pool is full, provided that its name and its `xid`
/// together have at most this many bytes.
const SHORT_NAMES_BYTES: usize = 128;
/// Memory of an open transaction without its names and actions: here, in the protocol's tables, in the broker
/// and in the store.
const TRANSACTION_BYTES: usize = 1536;
/// Memory of an unacknowledged message in the protocol's tables, and in a transaction that acknowledges it.
const DELIVERY_BYTES: usize = 112;
/// The number of unacknowledged messages that a connection may have even if the pool is full.
const DELIVERIES_MIN: usize = 16;
/// A QoS 0 message is recorded only while fewer messages than this are unacknowledged. The broker's window
/// does not count QoS 0, so nothing else bounds the records of a subscriber that falls behind.
pub(super) const QOS0_RECORDS_MAX: u32 = 1024;
/// Records of QoS 0 leave half of the pool free, since listeners that never acknowledge keep theirs for good.
const QOS0_RESERVE_DIVISOR: usize = 2;

const NO_ROOM: &str = "limits.subscriptions_memory_max is reached";

impl Adapter {
    /// Whether the connection's pending RECEIPT frames use more than a fair share of the pool's free memory.
    #[inline]
    pub(super) fn waits_for_receipts(&self) -> bool {
        self.receipts.bytes() > 0 && !self.receipts.pool().has_fair_room(self.receipts.bytes())
    }

    /// Updates the memory charged for pending RECEIPT frames, after one was requested or sent.
    pub(super) fn count_receipts(&mut self) {
        self.receipts.set(match self.connection.receipts_memory() {
            0 => 0,
            bytes => bytes + self.connection.receipts_pending() * 2 * size_of::<PendingCommand>(),
        });
    }

    /// Charges the RECEIPT that the last frame has asked for. If there is no room for it, the frame's
    /// commands are dropped.
    pub(super) fn charge_receipt(&mut self) -> Result<(), FrameRejection> {
        let before = self.receipts.bytes();
        self.count_receipts();
        if self.receipts.bytes() <= before + SHORT_RECEIPT_BYTES || self.receipts.pool().has_room(1) {
            return Ok(());
        }
        self.tables.commands.clear();
        self.opening = None;
        Err(FrameRejection::new("no room for so long a receipt", NO_ROOM.to_owned()))
    }

    /// The charge for a new transaction whose name and `xid` have so many bytes.
    pub(super) fn charge_transaction(&self, names_bytes: usize) -> Result<Charge, FrameRejection> {
        let pool = self.receipts.pool();
        let bytes = TRANSACTION_BYTES + names_bytes;
        let is_granted = self.connection.transactions() == 1 && names_bytes <= SHORT_NAMES_BYTES;
        if !is_granted && !pool.has_room(bytes) {
            return Err(FrameRejection::new("no room for another transaction", NO_ROOM.to_owned()));
        }
        let mut charge = pool.charge();
        charge.set(bytes);
        Ok(charge)
    }

    /// Charges the record of a QoS 0 message that is about to be sent, with all unacknowledged messages.
    /// Returns `false` if the message is to go without a record.
    pub(super) fn charge_qos0_record(&mut self) -> bool {
        let pool = self.receipts.pool();
        let count = self.connection.deliveries() + 1;
        let bytes = count * DELIVERY_BYTES;
        let growth = bytes.saturating_sub(self.tables.unacknowledged.as_ref().map_or(0, Charge::bytes));

        let fits = count <= QOS0_RECORDS_MAX as usize && pool.has_room_above(growth, QOS0_RESERVE_DIVISOR);
        if fits {
            self.tables.unacknowledged.get_or_insert_with(|| pool.charge()).set(bytes);
        }
        fits
    }

    /// Charges the unacknowledged messages after sending a copy for a further subscription, which the
    /// broker's window does not count. All of them are then charged until none is left. Returns `false` if
    /// they are too many.
    pub(super) fn count_unacknowledged(&mut self) -> bool {
        let pool = self.receipts.pool();
        let count = self.connection.deliveries();
        self.tables.unacknowledged.get_or_insert_with(|| pool.charge()).set(count * DELIVERY_BYTES);
        count <= DELIVERIES_MIN || pool.has_room(1)
    }

    /// Lowers the charge for unacknowledged messages after the client has acknowledged some.
    #[inline]
    pub(super) fn count_acknowledged(&mut self) {
        if let Some(charge) = &mut self.tables.unacknowledged {
            match self.connection.deliveries() {
                0 => self.tables.unacknowledged = None,
                count => charge.set(count * DELIVERY_BYTES),
            }
        }
    }
}
