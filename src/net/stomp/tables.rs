//! The tables of a STOMP adapter. They are allocated on first use, so an idle connection has none.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Deref, DerefMut};

use tidegate_model::ConnId;
use tidegate_model::memory::Charge;

use super::replies::Replies;
use super::settling::Settling;
use super::subscriptions::Subscriptions;
use super::transactions::Transactions;
use super::{PendingCommand, Routed};

#[derive(Debug)]
pub(super) struct Tables {
    pub(super) subscriptions: Subscriptions,
    pub(super) settling: Settling,
    pub(super) replies: Replies,
    pub(super) transactions: Transactions,
    /// The commands that the broker has not acknowledged yet.
    pub(super) waiting: VecDeque<PendingCommand>,
    /// The commands that the hub must take before the next frame is decoded.
    pub(super) commands: VecDeque<Routed>,
    /// The connection ids of the branches.
    pub(super) branches: BTreeMap<u32, ConnId>,
    /// The memory of unacknowledged messages, while the broker's window does not count all of them.
    pub(super) unacknowledged: Option<Charge>,
    /// Whether the broker was given a selector for the connection's own session.
    pub(super) has_session_selector: bool,
}

impl Tables {
    const fn new() -> Self {
        Self {
            subscriptions: Subscriptions::new(),
            settling: Settling::new(),
            replies: Replies::new(),
            transactions: Transactions::new(),
            waiting: VecDeque::new(),
            commands: VecDeque::new(),
            branches: BTreeMap::new(),
            unacknowledged: None,
            has_session_selector: false,
        }
    }
}

/// The tables: they read as empty, and take memory when they are first changed.
#[derive(Debug, Default)]
pub(super) struct LazyTables(Option<Box<Tables>>);

impl LazyTables {
    /// The tables, if they were ever changed.
    pub(super) fn allocated(&mut self) -> Option<&mut Tables> {
        self.0.as_deref_mut()
    }
}

impl Deref for LazyTables {
    type Target = Tables;

    fn deref(&self) -> &Tables {
        const EMPTY: &Tables = &Tables::new();
        self.0.as_deref().unwrap_or(EMPTY)
    }
}

impl DerefMut for LazyTables {
    fn deref_mut(&mut self) -> &mut Tables {
        self.0.get_or_insert_with(|| Box::new(Tables::new()))
    }
}
