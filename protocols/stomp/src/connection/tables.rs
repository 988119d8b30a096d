//! The tables of a connection. An idle connection has none of them, and takes no memory for them.

use super::needless_acks::IgnoredAck;
use super::receipts::Receipts;
use super::subscriptions::Subscriptions;
use super::transactions::Transactions;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};

/// Receipts that are due, subscriptions, transactions, and what the last frames have led to.
#[derive(Debug)]
pub(super) struct ConnectionTables {
    pub(super) receipts: Receipts,
    pub(super) subscriptions: Subscriptions,
    pub(super) transactions: Transactions,
    /// What the last ACK or NACK covers.
    pub(super) settled: Vec<u64>,
    /// The needless ACK or NACK that the driver has not taken yet.
    pub(super) ignored_ack: Option<IgnoredAck>,
    /// The receipt that a frame at fault has asked for.
    pub(super) faulty_receipt: Option<Box<str>>,
    /// ERROR, which waits for receipts.
    pub(super) pending_error: Option<Box<[u8]>>,
}

impl ConnectionTables {
    const fn new() -> ConnectionTables {
        ConnectionTables {
            receipts: Receipts::new(),
            subscriptions: Subscriptions::new(),
            transactions: Transactions::new(),
            settled: Vec::new(),
            ignored_ack: None,
            faulty_receipt: None,
            pending_error: None,
        }
    }
}

/// Something that reads as empty, and takes memory when it is first changed.
#[derive(Debug)]
pub(super) struct LazyBox<T>(Option<Box<T>>);

impl<T> Default for LazyBox<T> {
    fn default() -> Self {
        LazyBox(None)
    }
}

impl Deref for LazyBox<ConnectionTables> {
    type Target = ConnectionTables;

    fn deref(&self) -> &ConnectionTables {
        const EMPTY: &ConnectionTables = &ConnectionTables::new();
        self.0.as_deref().unwrap_or(EMPTY)
    }
}

impl DerefMut for LazyBox<ConnectionTables> {
    fn deref_mut(&mut self) -> &mut ConnectionTables {
        self.0.get_or_insert_with(|| Box::new(ConnectionTables::new()))
    }
}
