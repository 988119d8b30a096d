//! Prepared transactions: their actions are durable, and wait for a commit or a rollback.
//!
//! To prepare a transaction its messages are stored out of sight, and the deliveries that it is to settle
//! leave their session: they belong to the transaction, which outlives connections and restarts, until it is
//! decided. A decision and all its effects are one batch, but that the messages of a
//! [`on_disk`](super::on_disk) are applied after it; it is remembered, so that repeating it is harmless and
//! contradicting it is noticed. Only deliveries of named queues can be prepared. Bounds:
//! `prepared_transactions_max`, their memory within `transactions_bytes_max`, and [`DECISIONS_MAX`] decisions
//! remembered.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::api::{TransactOutcome, TransactionId};
use tidegate_model::storage::{RecoveredQueue, RowSpace};
use tidegate_model::{
    ClientCommand, Message, Mono, Now, Outflow, PublishOutcome, QueueId, ReplyTag, SessionKey, Wall,
};

use super::room::{self, WaitOrRejection};
use super::{Transactions, ack_transacted, fan_out, publish_committed};
use crate::core::publish::backpressure::{CommandOutcome, WaitPolicy};
use crate::core::{Dispatcher, Timer};
use crate::state::journal::{CommitPoint, Journal};
use crate::state::origin::{CommitKind, MessageOrigin};
use crate::state::queue::group::named::DeliveryAttempt;
use crate::state::queue::group::unused::QueuePins;
use crate::state::session::in_flight::DeliverySlot;
use crate::state::session::prepared_rows::{
    StoredPart, decision_row, dequeue_row, head_row, part_key, publish_row, read_decision, read_head,
    read_part, split_part_key,
};
use crate::state::session::rows::BadRow;
use crate::state::session::transaction::{ACTION_OVERHEAD_BYTES, PendingAction, Settlement, StagedMessages};

/// The most decisions that are remembered.
pub(crate) const DECISIONS_MAX: usize = 1024;
/// The longest name of a transaction, in bytes.
pub(crate) const XID_BYTES_MAX: usize = 255;

/// What a prepared transaction will do.
#[derive(Debug)]
pub(super) enum PreparedAction {
    Publish(Message),
    /// The delivery as it was in its session.
    Settle(DeliverySlot, Settlement),
}

impl PreparedAction {
    /// The bytes charged to the memory of transactions for this part.
    fn memory(&self) -> u64 {
        let message = match self {
            Self::Publish(message) => message.memory(),
            Self::Settle(slot, _) => {
                slot.redelivery_copy.as_ref().map_or(0, |redelivery_copy| redelivery_copy.memory())
            }
        };
        message as u64 + ACTION_OVERHEAD_BYTES
    }
}

/// A prepared transaction.
#[derive(Debug)]
pub(super) struct PreparedTransaction {
    pub(super) number: u32,
    pub(super) since: Wall,
    pub(super) parts: Vec<PreparedAction>,
    /// The stored messages that are published after `parts`.
    pub(super) staged: Option<Box<StagedMessages>>,
    /// The part number of the transaction's last row.
    pub(super) last: u32,
    /// The bytes charged to the memory of transactions.
    pub(super) bytes: u64,
    pub(super) deadline: Option<Mono>,
    /// The named queues that the messages are for.
    pins: QueuePins,
}

/// All prepared transactions, and what was decided lately.
#[derive(Debug, Default)]
pub(super) struct PreparedTable {
    pub(super) open: BTreeMap<Box<str>, PreparedTransaction>,
    /// The recent decisions, oldest first: each transaction's number and name, and whether it was committed.
    pub(super) decided: VecDeque<(u32, Box<str>, bool)>,
    pub(super) next_number: u32,
    /// The transactions that were rolled back at their timeout, and have not been logged yet.
    pub(super) timed_out: Vec<Box<str>>,
}

impl PreparedTable {
    fn decision(&self, xid: &str) -> Option<bool> {
        self.decided.iter().find(|(_, name, _)| &**name == xid).map(|(.., committed)| *committed)
    }
}

/// A client's request to commit or roll back the prepared transaction `xid`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DecideRequest<'a> {
    pub(crate) tag: ReplyTag,
    pub(crate) xid: &'a str,
    pub(crate) commit: bool,
}

/// A prepared transaction as an operator sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedStatus {
    /// The name that the client has given the transaction.
    pub xid: Box<str>,
    /// When the transaction was prepared.
    pub since: Wall,
    /// The number of messages that a commit will publish.
    pub publishes: usize,
    /// The number of deliveries that a commit will settle.
    pub settles: usize,
}

impl Transactions {
    pub(crate) fn prepare(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        tag: ReplyTag,
        id: TransactionId,
        xid: Box<str>,
        now: Now,
    ) -> CommandOutcome {
        let (after, outcome) = match self.prepare_transaction(dispatcher, key, id, xid, now) {
            Ok(()) => (dispatcher.journal.commit_point(), TransactOutcome::Done),
            Err(rejected) => (CommitPoint::PAST, rejected),
        };
        let handled = ack_transacted(dispatcher, key, after, tag, outcome);
        if outcome == TransactOutcome::Done {
            dispatcher.pump_session(key, now);
        }
        handled
    }

    fn prepare_transaction(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: TransactionId,
        xid: Box<str>,
        now: Now,
    ) -> Result<(), TransactOutcome> {
        let bytes = self.check_prepare(dispatcher, key, id, &xid)?;
        let Some(transaction) = self.take_transaction(dispatcher, key, id) else {
            return Err(TransactOutcome::Unknown);
        };
        let mut pins = QueuePins::default();
        if let Err(WaitOrRejection::Rejected(rejected)) =
            room::check(dispatcher, key, &transaction, &self.on_disk, &mut pins, WaitPolicy::No, now)
        {
            dispatcher.stats.transactions_aborted += 1;
            self.drop_staged(&mut dispatcher.journal, transaction.staged);
            return Err(rejected);
        }
        let number = self.prepared.next_number;
        self.prepared.next_number += 1;
        let parts = store_parts(dispatcher, key, number, &xid, transaction.actions, now);
        self.owners.add(dispatcher, number, key);
        self.memory_bytes += bytes;
        let mut last = u32::try_from(parts.len()).expect("actions are bounded");
        let staged = transaction.staged;
        if let Some(staged) = &staged {
            last += 1;
            dispatcher.journal.put(RowSpace::Prepared, part_key(number, last), staged.row());
        }
        let mut prepared =
            PreparedTransaction { number, since: now.wall, parts, staged, last, bytes, deadline: None, pins };
        plan_time_out(dispatcher, &mut prepared, &xid, now);
        self.prepared.open.insert(xid, prepared);
        Ok(())
    }

    /// Checks that the transaction may be prepared. Returns the bytes of memory that it will then use.
    fn check_prepare(
        &self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: TransactionId,
        xid: &str,
    ) -> Result<u64, TransactOutcome> {
        let session = &dispatcher.view().sessions[key];
        let own = session.transactions().and_then(|own| own.get(&id));
        let transaction = own.ok_or(TransactOutcome::Unknown)?;
        if let Some(rejected) = transaction.rejected {
            return Err(rejected);
        }
        if self.prepared.open.contains_key(xid) || self.prepared.decision(xid).is_some() {
            return Err(TransactOutcome::AlreadyOpen);
        }
        // Reject the prepare if the ACL cannot be checked for some topics. The commit would fail, and the client
        // must learn that before it relies on the prepared transaction.
        let has_acl = session.rights().is_some();
        if has_acl && transaction.staged.as_ref().is_some_and(|staged| staged.has_unknown_topics) {
            return Err(dispatcher.reject_transaction(key, "limits.transaction_bytes_max"));
        }
        let mut bytes = transaction.bytes;
        for action in &transaction.actions {
            let PendingAction::Settle { of, delivery, queue, seq, .. } = action else { continue };
            if of.is_some() {
                return Err(TransactOutcome::DeliveryUnknown);
            }
            let slot =
                session.in_flight().get(*delivery).filter(|slot| slot.queue == *queue && slot.seq == *seq);
            let redelivery_copy = slot
                .filter(|slot| {
                    dispatcher.view().groups.named_queue_of(slot, dispatcher.view().queues).is_some()
                })
                .and_then(|slot| slot.redelivery_copy.as_ref());
            bytes += redelivery_copy.ok_or(TransactOutcome::DeliveryUnknown)?.memory() as u64;
        }
        if self.memory_bytes - transaction.bytes + bytes > dispatcher.limits.transactions_bytes_max {
            return Err(dispatcher.reject_transaction(key, "limits.transactions_memory_max"));
        }
        if self.prepared.open.len() >= dispatcher.limits.prepared_transactions_max as usize {
            return Err(dispatcher.reject_transaction(key, "limits.prepared_transactions_max"));
        }
        if xid.is_empty() || xid.len() > XID_BYTES_MAX || dispatcher.view().disk.store_is_full() {
            return Err(TransactOutcome::LimitExceeded);
        }
        Ok(bytes)
    }

    /// Recomputes the timeouts of prepared transactions, which may be due sooner once more downtime is known.
    pub(crate) fn replan_time_outs(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        let open = self.prepared.open.iter_mut();
        for (xid, prepared) in open.filter(|(_, prepared)| prepared.deadline.is_some()) {
            plan_time_out(dispatcher, prepared, xid, now);
        }
    }

    /// Rolls back a transaction that was not decided in time.
    pub(crate) fn prepared_timed_out(&mut self, dispatcher: &mut Dispatcher, xid: &str, now: Now) {
        if let Some(prepared) = self.prepared.open.get_mut(xid) {
            prepared.deadline = None;
            dispatcher.stats.prepared_timed_out += 1;
            if self.prepared.timed_out.len() < DECISIONS_MAX {
                self.prepared.timed_out.push(xid.into());
            }
            let _rolled_back = self.decide(dispatcher, xid, false, now);
        }
    }

    pub(crate) fn decide_for(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        request: DecideRequest<'_>,
        may_wait: WaitPolicy,
        now: Now,
    ) -> CommandOutcome {
        let DecideRequest { tag, xid, commit } = request;
        if !self.may_decide(dispatcher.view(), key, xid, commit) {
            self.owners.record(&dispatcher.view().sessions[key], xid, commit, false);
            let outcome = TransactOutcome::Rejected(PublishOutcome::NotAuthorized);
            return ack_transacted(dispatcher, key, CommitPoint::PAST, tag, outcome);
        }
        if commit && self.must_wait_for_applying(dispatcher, key, may_wait) {
            return CommandOutcome::retry(ClientCommand::Decide { tag, xid: xid.into(), commit });
        }
        let (outcome, staged) = self.decide_by(dispatcher, Some(key), xid, commit, now);
        if let Some(staged) = staged {
            self.commit_staged(dispatcher, key, tag, &staged, None);
            return CommandOutcome::Done;
        }
        // Delay a successful response until the newest decision is durable. That also covers a repeated decision,
        // whose original is in this batch or an earlier one.
        let is_done = outcome == TransactOutcome::Done;
        let after = if is_done { self.decided_at } else { CommitPoint::PAST };
        ack_transacted(dispatcher, key, after, tag, outcome)
    }

    pub(super) fn decide(
        &mut self,
        dispatcher: &mut Dispatcher,
        xid: &str,
        commit: bool,
        now: Now,
    ) -> TransactOutcome {
        let (outcome, staged) = self.decide_by(dispatcher, None, xid, commit, now);
        if let Some(staged) = staged {
            self.start_applying(dispatcher, &staged, None, None);
        }
        outcome
    }

    /// Commits or rolls back `xid`. Also returns the staged part of a committed transaction, which the caller must
    /// apply.
    fn decide_by(
        &mut self,
        dispatcher: &mut Dispatcher,
        client: Option<SessionKey>,
        xid: &str,
        commit: bool,
        now: Now,
    ) -> (TransactOutcome, Option<Box<StagedMessages>>) {
        // Plan the messages again before a commit, which recreates any named queue that an operator has deleted.
        let mut pins = QueuePins::default();
        if commit && let Err(rejected) = self.plan_parts(dispatcher, xid, &mut pins) {
            return (TransactOutcome::Rejected(rejected), None);
        }
        let Some(prepared) = self.prepared.open.remove(xid) else {
            let outcome = match self.prepared.decision(xid) {
                Some(before) if before == commit => TransactOutcome::Done,
                Some(_) => TransactOutcome::DecidedOtherwise,
                None => TransactOutcome::Unknown,
            };
            return (outcome, None);
        };
        self.memory_bytes -= prepared.bytes;
        if let Some(at) = prepared.deadline {
            dispatcher.timers.cancel(at, Timer::Prepared(xid.into()));
        }
        for part in 0..=prepared.last {
            dispatcher.journal.delete(RowSpace::Prepared, part_key(prepared.number, part));
        }
        self.owners.remove(&mut dispatcher.journal, prepared.number);
        if let Some(key) = client {
            self.owners.record(&dispatcher.view().sessions[key], xid, commit, true);
        }
        self.remember_decision(&mut dispatcher.journal, prepared.number, xid, commit);
        dispatcher.atomically(|dispatcher| {
            for part in prepared.parts {
                apply_part(dispatcher, part, commit, now);
            }
        });
        dispatcher.on_transaction_commit(client);
        if !commit {
            dispatcher.stats.transactions_aborted += 1;
            self.drop_staged(&mut dispatcher.journal, prepared.staged);
            return (TransactOutcome::Done, None);
        }
        dispatcher.stats.transactions_committed += 1;
        (TransactOutcome::Done, prepared.staged)
    }

    fn plan_parts(
        &mut self,
        dispatcher: &mut Dispatcher,
        xid: &str,
        pins: &mut QueuePins,
    ) -> Result<(), PublishOutcome> {
        let Some(prepared) = self.prepared.open.get(xid) else { return Ok(()) };
        let messages = prepared.parts.iter().filter_map(|part| match part {
            PreparedAction::Publish(message) => Some(message),
            PreparedAction::Settle(..) => None,
        });
        fan_out::check(dispatcher, messages.clone())?;
        let staged = prepared.staged.iter().flat_map(|staged| &staged.topics);
        let checked =
            room::check_each(dispatcher, messages.chain(staged), MessageOrigin::PreparedCheck, pins);
        checked.map(drop).map_err(|rejection| rejection.outcome())
    }

    fn remember_decision(&mut self, journal: &mut Journal, number: u32, xid: &str, committed: bool) {
        self.decided_at = journal.commit_point();
        journal.put(RowSpace::Decided, part_key(number, 0), decision_row(xid, committed));
        self.prepared.decided.push_back((number, xid.into(), committed));
        if self.prepared.decided.len() > DECISIONS_MAX
            && let Some((oldest, ..)) = self.prepared.decided.pop_front()
        {
            journal.delete(RowSpace::Decided, part_key(oldest, 0));
        }
    }

    /// The prepared transactions' deliveries, for checks.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn prepared_slots(&self) -> impl Iterator<Item = &DeliverySlot> {
        self.prepared.open.values().flat_map(|prepared| &prepared.parts).filter_map(|part| match part {
            PreparedAction::Settle(slot, _) => Some(slot),
            PreparedAction::Publish(_) => None,
        })
    }

    /// Restores a row of a prepared transaction; its head comes first.
    pub(crate) fn restore_prepared(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: &[u8],
        value: &[u8],
        find: impl FnOnce(QueueId) -> Option<RecoveredQueue>,
        now: Now,
    ) -> Result<(), BadRow> {
        let (number, n) = split_part_key(key)?;
        self.prepared.next_number = self.prepared.next_number.max(number.saturating_add(1));
        if n == 0 {
            let (xid, since) = read_head(value)?;
            let mut prepared = PreparedTransaction {
                number,
                since,
                parts: Vec::new(),
                staged: None,
                last: 0,
                bytes: 0,
                deadline: None,
                pins: QueuePins::default(),
            };
            plan_time_out(dispatcher, &mut prepared, &xid, now);
            self.prepared.open.insert(xid, prepared);
            return Ok(());
        }
        let head = self.prepared.open.iter().find(|(_, open)| open.number == number);
        let Some(xid) = head.map(|(xid, _)| xid.clone()) else {
            // Delete a row whose head the disk has lost, so that the whole transaction counts as rolled back.
            dispatcher.journal.delete(RowSpace::Prepared, key.into());
            return Ok(());
        };
        let mut staged = None;
        let part = match read_part(value)? {
            StoredPart::Staged(queue, topics) => {
                let found = find(queue).ok_or(BadRow("transaction's queue"))?;
                staged = Some(self.restore_staged(&found, topics));
                None
            }
            StoredPart::Publish(message) => Some(PreparedAction::Publish(message)),
            StoredPart::Settle(how, queue, seq, redelivery_copy) => {
                let how = Settlement::from_code(how).ok_or(BadRow("settlement"))?;
                dispatcher
                    .restore_delivery(queue, seq, redelivery_copy)
                    .map(|slot| PreparedAction::Settle(slot, how))
            }
        };
        let bytes = part.as_ref().map_or(0, PreparedAction::memory)
            + staged.as_ref().map_or(0, |staged| staged.memory());
        let prepared = self.prepared.open.get_mut(&xid).expect("it was found above");
        if let Some(PreparedAction::Publish(message)) = &part {
            dispatcher.view().groups.pin(message.topic(), &mut prepared.pins);
        }
        if let Some(staged) = &staged {
            staged.pin_queues(dispatcher.view().groups, &mut prepared.pins);
        }
        prepared.last = prepared.last.max(n);
        prepared.parts.extend(part);
        prepared.staged = prepared.staged.take().or(staged);
        prepared.bytes += bytes;
        self.memory_bytes += bytes;
        Ok(())
    }

    /// Restores a decision.
    pub(crate) fn restore_decision(&mut self, key: &[u8], value: &[u8]) -> Result<(), BadRow> {
        let (number, _) = split_part_key(key)?;
        let (xid, committed) = read_decision(value)?;
        self.prepared.next_number = self.prepared.next_number.max(number.saturating_add(1));
        self.prepared.decided.push_back((number, xid, committed));
        Ok(())
    }
}

/// Writes everything that the transaction consists of, and takes its deliveries out of their session.
fn store_parts(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    number: u32,
    xid: &str,
    actions: Vec<PendingAction>,
    now: Now,
) -> Vec<PreparedAction> {
    dispatcher.journal.put(RowSpace::Prepared, part_key(number, 0), head_row(xid, now.wall));
    let mut parts = Vec::with_capacity(actions.len());
    for action in actions {
        let row_key = part_key(number, u32::try_from(parts.len() + 1).expect("actions are bounded"));
        match action {
            PendingAction::Publish(message) => {
                dispatcher.journal.put(RowSpace::Prepared, row_key, publish_row(&message));
                parts.push(PreparedAction::Publish(message));
            }
            PendingAction::Settle { delivery, how, .. } => {
                let outflow = Outflow::settled(how == Settlement::Accept);
                let Some(slot) = dispatcher.hold_for_decision(key, delivery, outflow) else { continue };
                if let Some(id) = dispatcher.view().queues[slot.queue.key].id()
                    && let Some(redelivery_copy) = &slot.redelivery_copy
                {
                    let row = dequeue_row(id, slot.seq, how.code(), redelivery_copy);
                    dispatcher.journal.put(RowSpace::Prepared, row_key, row);
                }
                parts.push(PreparedAction::Settle(slot, how));
            }
        }
    }
    parts
}

fn plan_time_out(dispatcher: &mut Dispatcher, prepared: &mut PreparedTransaction, xid: &str, now: Now) {
    let Some(seconds) = dispatcher.limits.prepared_timeout_secs else { return };
    let at = dispatcher.calendar.due(prepared.since, prepared.since.plus_secs(u64::from(seconds)));
    let deadline = now.mono.plus_millis(at.millis_since(now.wall));
    if let Some(before) = prepared.deadline.replace(deadline) {
        dispatcher.timers.cancel(before, Timer::Prepared(xid.into()));
    }
    dispatcher.timers.set(deadline, Timer::Prepared(xid.into()));
}

fn apply_part(dispatcher: &mut Dispatcher, part: PreparedAction, commit: bool, now: Now) {
    match part {
        PreparedAction::Publish(message) if commit => {
            let since = dispatcher.journal.commit_point();
            let origin = MessageOrigin::Committed { commit: CommitKind::Prepared(None), since };
            publish_committed(dispatcher, &message, origin, now);
        }
        PreparedAction::Publish(_) => {}
        PreparedAction::Settle(slot, Settlement::Accept) if commit => {
            dispatcher.settle_in_queue(&slot, Outflow::Acknowledged);
        }
        PreparedAction::Settle(slot, Settlement::Reject { requeue: false }) if commit => {
            reject_prepared(dispatcher, slot, now)
        }
        PreparedAction::Settle(slot, _) => {
            if let Some(group) = dispatcher.give_back(slot, DeliveryAttempt::Failed, now) {
                dispatcher.pump_group(group, now);
            }
        }
    }
}

fn reject_prepared(dispatcher: &mut Dispatcher, slot: DeliverySlot, now: Now) {
    if dispatcher.dispose_of_rejected(&slot, now) {
        dispatcher.settle_in_queue(&slot, Outflow::settled(false));
    } else if let Some(group) = dispatcher.give_back(slot, DeliveryAttempt::Failed, now) {
        dispatcher.pump_group(group, now);
    }
}
