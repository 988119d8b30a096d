//! The tables of a STOMP adapter. They are allocated on first use, so an idle connection has none.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Deref, DerefMut};

use tidegate_model::ConnId;
use tidegate_model::memory::Charge;

use super::replies::ReplySubscription;
use super::settling::SettlementTracker;
use super::subscriptions::Subscriptions;
use super::transactions::Transactions;
use super::{BranchCommand, PendingCommand};

#[derive(Debug)]
pub(super) struct AdapterTables {
    pub(super) subscriptions: Subscriptions,
    pub(super) settling: SettlementTracker,
    pub(super) replies: ReplySubscription,
    pub(super) transactions: Transactions,
    /// The commands that the broker has not acknowledged yet.
    pub(super) waiting: VecDeque<PendingCommand>,
    /// The commands that the hub must take before the next frame is decoded.
    pub(super) commands: VecDeque<BranchCommand>,
    /// The connection ids of the branches.
    pub(super) branches: BTreeMap<u32, ConnId>,
    /// The memory of unacknowledged messages, while the broker's window does not count all of them.
    pub(super) unacknowledged: Option<Charge>,
    /// Whether the broker was given a selector for the connection's own session.
    pub(super) has_session_selector: bool,
}

impl AdapterTables {
    const fn new() -> Self {
        Self {
            subscriptions: Subscriptions::new(),
            settling: SettlementTracker::new(),
            replies: ReplySubscription::new(),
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
pub(super) struct LazyTables(Option<Box<AdapterTables>>);

impl LazyTables {
    /// The tables, if they were ever changed.
    pub(super) fn allocated(&mut self) -> Option<&mut AdapterTables> {
        self.0.as_deref_mut()
    }
}

impl Deref for LazyTables {
    type Target = AdapterTables;

    fn deref(&self) -> &AdapterTables {
        const EMPTY: &AdapterTables = &AdapterTables::new();
        self.0.as_deref().unwrap_or(EMPTY)
    }
}

impl DerefMut for LazyTables {
    fn deref_mut(&mut self) -> &mut AdapterTables {
        self.0.get_or_insert_with(|| Box::new(AdapterTables::new()))
    }
}
