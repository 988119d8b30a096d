//! Transactions that outgrow the memory for them: their messages wait in the store.
//!
//! Once its own share or that of all transactions is used up, what a transaction publishes goes to a queue of
//! the store that belongs to nobody else: a *staged part*. Recovery throws away what no row names, so a crash
//! before the commit is an abort; to prepare the transaction is to write a row that names it. The commit is
//! one batch: what was in memory is carried out, and a row says that the staged part belongs to its targets from
//! now on. After that the messages are *applied*, a page in each batch, through the same code as any message; a
//! crash in the middle continues where it was. The response leaves when everything has been applied, and until then
//! the publisher's next messages are given back, so that they overtake nothing.
//!
//! Bounds: `transaction_disk_bytes_max` for one staged part, `transactions_disk_bytes_max` for all, one page of
//! [`PAGE_BYTES_MAX`] in memory, since one transaction is applied at a time. Each message is checked for room
//! when it goes to the store, and its queues [again at the commit](crate::core::publish::demand). The
//! topics of a staged part are remembered for the ACL as far as the memory of transactions allows. One with
//! more is rejected wherever its rights would have to be checked again.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::api::TransactOutcome;
use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::storage::{EnqueueTarget, EnqueueTargets, RecoveredQueue, RowSpace};
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{
    ConnId, DeliveryOptions, GroupKey, Message, MessageHead, Mono, Now, Page, PageRequest, QueueId, ReplyTag,
    Seq, SessionKey,
};

use super::room::{self, CheckedTransaction, WaitOrRejection};
use super::{Transactions, ack_transacted, fan_out, publish_committed, skipping};
use crate::core::Dispatcher;
use crate::core::publish::backpressure::WaitPolicy;
use crate::core::publish::rejection::PublishRejection;
use crate::state::demand::TransactionDemand;
use crate::state::journal::{CommitPoint, Journal};
use crate::state::origin::{CommitKind, MessageOrigin, SkippingQueues};
use crate::state::queue::QueueRef;
use crate::state::queue::group::unused::QueuePins;
use crate::state::queue::overflow::MessageAmount;
use crate::state::session::rows::BadRow;
use crate::state::session::transaction::{PLANNED_TOPICS_MAX, StagedMessages, Transaction};

/// The most bytes of a page, not counting its last message.
const PAGE_BYTES_MAX: u32 = 128 << 10;
/// The most messages of a page.
const PAGE_MESSAGES_MAX: u32 = 512;
/// A staged part's further topics may use `transaction_bytes_max` divided by this number. They are stored in one
/// row.
const TOPICS_DIVISOR: u64 = 4;
/// Further topics, and the record of retained ones, leave `transactions_bytes_max` divided by this number free for acknowledgements.
const FREE_DIVISOR: u64 = 8;
/// The value of a row of [`RowSpace::Moving`].
const VERSION: u8 = 1;
/// The value of a [`RowSpace::Moving`] row for a queue that has lost its owner to damage, and becomes dead
/// letters.
const OWNERLESS: u8 = 2;

/// A committed staged part on its way to its targets.
#[derive(Debug)]
pub(super) struct LargeCommit {
    queue: QueueId,
    next: Seq,
    end: Seq,
    bytes: u64,
    /// The client to respond to. `None` if the large commit was restored after a restart, or committed by an operator.
    publisher: Option<(SessionKey, ConnId, ReplyTag)>,
    /// When the transaction's commit is durable.
    since: CommitPoint,
    /// When the messages that were applied last are durable.
    at: CommitPoint,
    /// Whether a page has been requested.
    asked: bool,
    /// Whether the messages become dead letters, because damage has left their queue without an owner.
    is_ownerless: bool,
    /// `None` for a transaction that was prepared.
    checked: Option<CheckedTransaction>,
    /// The named queues that the messages may be for.
    _pins: QueuePins,
}

/// The staged parts of all transactions, and the committed ones that are being applied to their targets.
#[derive(Debug, Default)]
pub(super) struct StagedTransactions {
    /// The size of all messages that transactions have in the store.
    bytes: u64,
    applying: VecDeque<LargeCommit>,
    /// During a start, the [rows](skipping) whose large commit has not been restored yet.
    restored: BTreeMap<QueueId, SkippingQueues>,
}

impl StagedTransactions {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What the committed staged parts may still add to the queue, at most.
    pub(super) fn pending(&self, queue: QueueRef) -> MessageAmount {
        let taken = self.checked().filter(|checked| !checked.skipping.contains_key(&queue));
        taken.fold(MessageAmount::default(), |sum, checked| sum + checked.demand.of(queue))
    }

    /// The bytes of memory that the committed staged parts take.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn memory(&self) -> u64 {
        self.checked().map(CheckedTransaction::memory).sum()
    }

    fn checked(&self) -> impl Iterator<Item = &CheckedTransaction> {
        self.applying.iter().filter_map(|m| m.checked.as_ref())
    }

    /// Reserves the room among the retained messages that the committed staged parts still need.
    fn reserve_retained(&self, dispatcher: &mut Dispatcher) {
        dispatcher.reserve_retained(self.checked().filter_map(|checked| checked.retained));
    }

    /// Whether no committed staged part is being applied.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.applying.is_empty()
    }

    /// Whether any large commit has no client to respond to, because it was restored or committed by an operator.
    fn is_applying_without_client(&self) -> bool {
        self.applying.iter().any(|m| m.publisher.is_none())
    }

    fn of_session(&self, key: SessionKey, conn: Option<ConnId>) -> bool {
        self.applying
            .iter()
            .any(|m| m.publisher.is_some_and(|(session, of, _)| session == key && Some(of) == conn))
    }
}

impl Transactions {
    /// The number of queues that open, prepared and committed transactions have in the store.
    #[cfg(test)]
    pub(crate) fn stored_queues(&self, sessions: &crate::state::session::table::Sessions) -> usize {
        let open = sessions.iter().filter_map(|(_, session)| session.transactions());
        let open = open.flat_map(|own| own.values()).filter(|transaction| transaction.staged.is_some());
        let prepared = self.prepared.open.values().filter(|prepared| prepared.staged.is_some());
        open.count() + prepared.count() + self.on_disk.applying.len()
    }

    /// Appends `message` to a transaction's staged part, if there is room for it. The `transaction` has been
    /// taken out of its session, and its memory does not count meanwhile.
    pub(super) fn stage(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        transaction: &mut Transaction,
        message: Message,
        may_wait: WaitPolicy,
        now: Now,
    ) -> Result<(), WaitOrRejection> {
        let size = u64::from(message.size());
        let own = transaction.staged.as_ref().map_or(0, |staged| staged.bytes);
        if dispatcher.view().disk.store_is_full() {
            return Err(TransactOutcome::LimitExceeded.into());
        }
        if own + size > dispatcher.limits.transaction_disk_bytes_max {
            return Err(dispatcher.reject_transaction(key, "limits.transaction_disk_max").into());
        }
        if self.on_disk.bytes + size > dispatcher.limits.transactions_disk_bytes_max {
            return Err(dispatcher.reject_transaction(key, "limits.transactions_disk_max").into());
        }

        let mut demand = TransactionDemand::default();
        let origin = dispatcher.origin_of(key);
        let checked = dispatcher.check_room(&message, origin, &mut demand);
        checked.map_err(|rejection| WaitOrRejection::after(&rejection, dispatcher, may_wait, now))?;
        let checked = self.check_retained(dispatcher, transaction, &message, origin, now);
        checked.map_err(|rejection| WaitOrRejection::after(&rejection, dispatcher, may_wait, now))?;

        let free = self.free_memory(dispatcher, transaction);
        let Some(staged) = &mut transaction.staged else { return Err(TransactOutcome::Unknown.into()) };
        let memory = staged.demand.memory_to_add(&demand);
        let Some(room) = free.checked_sub(memory) else {
            return Err(dispatcher.reject_transaction(key, "limits.transactions_memory_max").into());
        };
        staged.demand.add_all(&demand);
        transaction.bytes += memory;
        if !staged.knows(message.topic()) {
            transaction.bytes += Self::add_topic(dispatcher, key, staged, &message, room)?;
            if staged.knows(message.topic()) {
                dispatcher.view().groups.pin(message.topic(), &mut transaction.pins);
            } else {
                dispatcher.view().groups.pin_all(&mut transaction.pins);
            }
        }

        staged.messages += 1;
        staged.bytes += size;
        self.on_disk.bytes += size;
        let target = EnqueueTarget {
            queue: staged.queue,
            seq: staged.messages as Seq,
            options: DeliveryOptions::default(),
        };
        dispatcher.journal.enqueue(message, EnqueueTargets::from_elem(target, 1));
        Ok(())
    }

    /// Checks that `message` can be retained behind the transaction's earlier ones. Begins the staged part if there is
    /// none yet.
    fn check_retained(
        &self,
        dispatcher: &mut Dispatcher,
        transaction: &mut Transaction,
        message: &Message,
        origin: MessageOrigin<'_>,
        now: Now,
    ) -> Result<(), PublishRejection> {
        let spare = self
            .free_memory(dispatcher, transaction)
            .saturating_sub(dispatcher.limits.transactions_bytes_max / FREE_DIVISOR);
        let before = transaction.staged.as_ref().map_or(0, |staged| staged.retained.memory());
        let staged = match &mut transaction.staged {
            Some(staged) => {
                staged.retained.allow_memory(spare);
                staged
            }
            None => {
                let retained = room::check_retained(dispatcher, transaction, origin, spare, now)?;
                let staged = transaction.staged.insert(Box::new(new_staged(dispatcher)));
                staged.retained = retained;
                staged
            }
        };

        let checked = dispatcher.check_retained(message, origin, &mut staged.retained, now);
        transaction.bytes += staged.retained.memory() - before;
        checked
    }

    /// The bytes of memory that are left beside a `transaction` that has been taken out of its session.
    fn free_memory(&self, dispatcher: &Dispatcher, transaction: &Transaction) -> u64 {
        dispatcher.limits.transactions_bytes_max.saturating_sub(self.memory_bytes + transaction.bytes)
    }

    /// Records the topic of `message`, which is new in the staged part. Returns the bytes of memory that this adds,
    /// at most `room`.
    fn add_topic(
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        staged: &mut StagedMessages,
        message: &Message,
        room: u64,
    ) -> Result<u64, TransactOutcome> {
        let topic = message.topic();
        let all_max = dispatcher.limits.transactions_bytes_max;
        if staged.topics.len() < PLANNED_TOPICS_MAX {
            let sample =
                Message::new(topic, b"", MessageHead { qos: message.qos(), ..MessageHead::default() });
            let memory = sample.memory() as u64;
            if memory > room {
                return Err(dispatcher.reject_transaction(key, "limits.transactions_memory_max"));
            }
            staged.topics.push(sample);
            return Ok(memory);
        }
        let own_max = dispatcher.limits.transaction_bytes_max / TOPICS_DIVISOR;
        Ok(staged.add_further_topic(topic, room.saturating_sub(all_max / FREE_DIVISOR), own_max))
    }

    /// Deletes the staged part of an aborted transaction.
    pub(super) fn drop_staged(&mut self, journal: &mut Journal, staged: Option<Box<StagedMessages>>) {
        if let Some(staged) = staged {
            self.on_disk.bytes -= staged.bytes;
            journal.delete_queue(staged.queue);
        }
    }

    /// Commits a staged part with the open batch. The client gets its response when all its messages have been applied.
    pub(super) fn commit_staged(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        tag: ReplyTag,
        staged: &StagedMessages,
        checked: Option<CheckedTransaction>,
    ) {
        let conn = dispatcher.view().sessions[key].conn();
        self.start_applying(dispatcher, staged, conn.map(|conn| (key, conn, tag)), checked);
    }

    /// Commits the staged part with the open batch. `publisher` gets its response when all of it has been applied.
    /// Without one, all clients that can wait do so until then.
    pub(super) fn start_applying(
        &mut self,
        dispatcher: &mut Dispatcher,
        staged: &StagedMessages,
        publisher: Option<(SessionKey, ConnId, ReplyTag)>,
        checked: Option<CheckedTransaction>,
    ) {
        if let Some(checked) = &checked {
            self.memory_bytes += checked.memory();
            skipping::put(dispatcher, staged.queue, &checked.skipping);
        }
        dispatcher.journal.put(RowSpace::Moving, moving_key(staged.queue), [VERSION].into());
        dispatcher.journal.make_urgent();
        let mut pins = QueuePins::default();
        staged.pin_queues(dispatcher.view().groups, &mut pins);
        self.on_disk.applying.push_back(LargeCommit {
            queue: staged.queue,
            next: 1,
            end: staged.messages as Seq + 1,
            bytes: staged.bytes,
            publisher,
            since: dispatcher.journal.commit_point(),
            at: dispatcher.journal.commit_point(),
            asked: false,
            is_ownerless: false,
            checked,
            _pins: pins,
        });
        self.on_disk.reserve_retained(dispatcher);
    }

    /// Whether a message of this client must wait, because it could overtake committed messages that are
    /// still being applied: its own, or those of an unknown client. On a full disk nothing is applied, and only its own
    /// count.
    #[inline(always)]
    pub(crate) fn must_wait_for_applying(
        &self,
        dispatcher: &Dispatcher,
        key: SessionKey,
        may_wait: WaitPolicy,
    ) -> bool {
        if self.on_disk.is_idle() || may_wait == WaitPolicy::No {
            return false;
        }
        if self.on_disk.of_session(key, dispatcher.view().sessions[key].conn()) {
            return true;
        }
        !dispatcher.view().disk.store_is_full() && self.on_disk.is_applying_without_client()
    }

    /// A deadline in the past, if the first large commit can continue.
    pub(crate) fn next_page_is_due(&self, dispatcher: &Dispatcher) -> Option<Mono> {
        let first = self.on_disk.applying.front()?;
        let can_continue = !first.asked
            && !dispatcher.view().disk.store_is_full()
            && dispatcher.journal.is_durable(first.at);
        can_continue.then_some(Mono(0))
    }

    /// Asks for the next page when what was applied before is durable.
    pub(crate) fn continue_applying(&mut self, dispatcher: &mut Dispatcher) {
        if self.next_page_is_due(dispatcher).is_none() {
            return;
        }
        let Some(first) = self.on_disk.applying.front_mut() else { return };
        first.asked = true;
        let queue = first.queue;
        let from = first.next;
        dispatcher.stats.loads += 1;
        let bytes_max = PAGE_BYTES_MAX;
        let messages_max = PAGE_MESSAGES_MAX;
        dispatcher.load_past_consumers(PageRequest {
            queue,
            from,
            bytes_max,
            messages_max,
            skip_condition: None,
            is_browse: false,
        });
    }

    /// Publishes a page that the first large commit [awaits](Self::awaits_page).
    pub(crate) fn apply_page(&mut self, dispatcher: &mut Dispatcher, page: &Page, now: Now) {
        debug_assert!(self.awaits_page(page), "I3: the pages of a large commit are applied in order");
        let Some(first) = self.on_disk.applying.front_mut() else { return };
        first.asked = false;
        if dispatcher.view().disk.store_is_full() {
            // Drop the page while the store is full. It is requested again when there is room.
            return;
        }
        let mut dead_letters = None;
        if first.is_ownerless {
            let Ok(target) = dispatcher.named_queue(&format!("{QUEUE_PREFIX}{DEAD_LETTERS}")) else {
                // Give up for this run, since the dead-letter queue cannot be created. The commit's row stays, so
                // the next start tries again.
                self.on_disk.bytes -= self.on_disk.applying.pop_front().map_or(0, |first| first.bytes);
                dispatcher.wake_publishers();
                return;
            };
            dead_letters = Some(target);
        }
        self.apply_entries(dispatcher, page, dead_letters, now);
    }

    /// Publishes the messages of a page of the first large commit, or puts them into `dead_letters`.
    fn apply_entries(
        &mut self,
        dispatcher: &mut Dispatcher,
        page: &Page,
        dead_letters: Option<GroupKey>,
        now: Now,
    ) {
        let Some(first) = self.on_disk.applying.front_mut() else { return };
        let (entries, later) = page.entries.split_at(fan_out::entries_that_fit(dispatcher, page));
        first.next = later.first().map_or(page.next.max(page.from + 1), |entry| entry.seq);
        first.at = dispatcher.journal.commit_point();
        let since = first.since;
        let queue = first.queue;
        let is_last = first.next >= first.end;
        let key = match first.publisher {
            Some((key, conn, _)) if dispatcher.view().sessions.by_conn().contains_key(&conn) => Some(key),
            _ => None,
        };
        dispatcher.journal.make_urgent();
        let commit = match &first.checked {
            Some(CheckedTransaction { skipping, .. }) => CommitKind::Transaction { client: key, skipping },
            None => CommitKind::Prepared(key),
        };
        let origin = MessageOrigin::Committed { commit, since };
        // Lift the reservation of retained room while publishing: it is this commit's, or that of later ones
        // which count it.
        let level = dispatcher.view().retained.level();
        if first.checked.is_some() {
            dispatcher.reserve_retained(None);
        }
        dispatcher.atomically(|dispatcher| {
            for entry in entries {
                match dead_letters {
                    Some(target) => dispatcher.put_ownerless(target, &entry.message, now),
                    None => publish_committed(dispatcher, &entry.message, origin, now),
                }
            }
        });
        if let Some(checked) = &mut first.checked {
            checked.use_retained(dispatcher.view().retained.level() - level);
        }

        dispatcher.on_transaction_commit(key);
        for run in entries.chunk_by(|a, b| a.seq + 1 == b.seq) {
            let bytes = run.iter().map(|entry| u64::from(entry.message.size())).sum();
            dispatcher.journal.settle_run(queue, run[0].seq, run.len() as u64, bytes);
        }
        if is_last {
            self.end_applying(dispatcher);
        } else if dead_letters.is_none() {
            // Delete and rewrite the row with each page, so that recovery notices if damage has cost the commit's
            // record.
            dispatcher.journal.delete(RowSpace::Moving, moving_key(queue));
            dispatcher.journal.put(RowSpace::Moving, moving_key(queue), [VERSION].into());
        }
        self.on_disk.reserve_retained(dispatcher);
    }

    /// Deletes the staged part of the finished first large commit, and responds to its client.
    fn end_applying(&mut self, dispatcher: &mut Dispatcher) {
        let Some(done) = self.on_disk.applying.pop_front() else { return };
        self.on_disk.bytes -= done.bytes;
        if let Some(checked) = &done.checked {
            self.memory_bytes -= checked.memory();
            skipping::delete(dispatcher, done.queue);
        }
        dispatcher.journal.delete(RowSpace::Moving, moving_key(done.queue));
        dispatcher.journal.delete_queue(done.queue);
        // Wake the publishers that wait for the end of the large commit.
        dispatcher.wake_publishers();
        if let Some((key, conn, tag)) = done.publisher
            && dispatcher.view().sessions.of_conn(conn) == Some(key)
        {
            ack_transacted(dispatcher, key, dispatcher.journal.commit_point(), tag, TransactOutcome::Done);
        }
    }

    /// Restores the staged part of a prepared transaction.
    pub(super) fn restore_staged(
        &mut self,
        found: &RecoveredQueue,
        topics: Vec<Message>,
    ) -> Box<StagedMessages> {
        self.on_disk.bytes += found.bytes;
        let messages = usize::try_from(found.messages).expect("actions are bounded");
        Box::new(StagedMessages::new(found.queue, messages, found.bytes, topics))
    }

    /// Restores a row of [`RowSpace::Broker`], if it belongs to a large commit. It comes before that large
    /// commit's own row.
    pub(crate) fn restore_skipping(&mut self, dispatcher: &Dispatcher, key: &[u8], value: &[u8]) {
        self.on_disk.restored.extend(skipping::read(dispatcher.view(), key, value));
    }

    /// Deletes the rows of large commits that are finished.
    pub(crate) fn delete_leftover_skipping(&mut self, dispatcher: &mut Dispatcher) {
        for queue in std::mem::take(&mut self.on_disk.restored).into_keys() {
            skipping::delete(dispatcher, queue);
        }
    }

    /// Restores a large commit that an earlier process did not finish.
    pub(crate) fn restore_applying(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: &[u8],
        value: &[u8],
        find: impl FnOnce(QueueId) -> Option<RecoveredQueue>,
    ) -> Result<(), BadRow> {
        let queue = <[u8; 4]>::try_from(key).map_err(|_| BadRow("transaction's queue"))?;
        let queue = QueueId(u32::from_be_bytes(queue));
        if value != [VERSION] && value != [OWNERLESS] {
            return Err(BadRow("unknown version"));
        }
        let Some(found) = find(queue) else {
            dispatcher.journal.delete(RowSpace::Moving, key.into());
            return Ok(());
        };
        self.resume_applying(dispatcher, &found, value == [OWNERLESS]);
        Ok(())
    }

    /// Starts to turn the messages of a queue that damage has left without an owner into dead letters.
    pub(crate) fn move_to_dead_letters(&mut self, dispatcher: &mut Dispatcher, found: &RecoveredQueue) {
        dispatcher.journal.put(RowSpace::Moving, moving_key(found.queue), [OWNERLESS].into());
        dispatcher.journal.make_urgent();
        self.resume_applying(dispatcher, found, true);
    }

    fn resume_applying(&mut self, dispatcher: &mut Dispatcher, found: &RecoveredQueue, is_ownerless: bool) {
        let skipping = self.on_disk.restored.remove(&found.queue);
        let checked =
            skipping.map(|skipping| CheckedTransaction { skipping, ..CheckedTransaction::default() });
        self.memory_bytes += checked.as_ref().map_or(0, CheckedTransaction::memory);
        self.on_disk.bytes += found.bytes;
        let mut pins = QueuePins::default();
        if !is_ownerless {
            // Pin all named queues against deletion, since the topics of a restored large commit are not known.
            dispatcher.view().groups.pin_all(&mut pins);
        }
        self.on_disk.applying.push_back(LargeCommit {
            queue: found.queue,
            next: found.head.max(1),
            end: found.tail,
            bytes: found.bytes,
            publisher: None,
            since: CommitPoint::PAST,
            at: if is_ownerless { dispatcher.journal.all() } else { CommitPoint::PAST },
            asked: false,
            is_ownerless,
            checked,
            _pins: pins,
        });
    }

    /// Whether the page is the next one of the first large commit.
    pub(crate) fn awaits_page(&self, page: &Page) -> bool {
        let first = self.on_disk.applying.front();
        !page.is_unavailable
            && first.is_some_and(|first| first.queue == page.queue && first.next == page.from)
    }
}

fn new_staged(dispatcher: &mut Dispatcher) -> StagedMessages {
    let queue = dispatcher.create_staging_queue();
    dispatcher.stats.transactions_spilled += 1;
    StagedMessages::new(queue, 0, 0, Vec::new())
}

fn moving_key(queue: QueueId) -> Box<[u8]> {
    queue.0.to_be_bytes().into()
}
