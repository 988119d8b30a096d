//! The broker: the one state machine that owns sessions, routing and queues.
//!
//! It has no clock, socket, file or thread. A driver calls, in each turn: [`handle`](Broker::handle) for
//! every command, [`store_event`](Broker::store_event) for every event of the store, [`tick`](Broker::tick)
//! when [`next_deadline`](Broker::next_deadline) has come; then [`take_batch`](Broker::take_batch), which it
//! submits to the store; and only then [`take_effects`](Broker::take_effects), which it carries out in order.
//! So a page request never overtakes the operations before it, and no delivery the message that it delivers.
//!
//! Invariants (asserted where they could break, and checked as a whole by `check`): I1 an acknowledgement
//! leaves only after the receipt for its batch; I2 queue cursors are in order and sequence numbers are never
//! reused; I3 order in = order out per publisher, topic and quality of service; I4 counters equal a full
//! scan; I5 the memory of queued messages stays within its budget, but for one message per page in flight; I7
//! after a store error nothing leaves; I8 a QoS 2 message is durable under its identifier before it is sent,
//! and settled before it is released.
#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(any(test, feature = "simulation"))]
mod check;
mod clients;
mod dates;
mod dispatch;
mod journal;
pub mod links;
pub mod operate;
pub mod queue;
mod recovery;
pub mod router;
mod session;
#[cfg(test)]
mod tests;
mod tick;
mod transactions;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_access::Identity;
use tidegate_model::api::table::{GroupKey, QueueKey, SessionKey, Table};
use tidegate_model::api::{ClientCommand, ClientEvent, CloseReason, ConnId};
use tidegate_model::limits::Limits;
use tidegate_model::refusals::Cause;
use tidegate_model::storage::{Batch, QueueId, Space, StoreEvent};
use tidegate_model::time::{Calendar, Mono, Now};

use clients::wills::PendingWill;
use dispatch::publish::Planned;
use journal::{Journal, Moment};
use queue::group::Group;
use queue::window::Budget;
use queue::{Queue, QueueRef};
use router::{Retained, Router};
use session::Session;
use tick::Timer;
use transactions::prepared::PreparedTable;

pub use tidegate_access::policy::AccessRules;

pub use dispatch::backpressure::{Handled, NotNow};
pub use dispatch::effects::Effect;
pub use dispatch::notices::Notice;
pub use dispatch::space::{FILLING_PERCENT, SCARCE_PERCENT};
pub use operate::stats::{Gauges, QueueStatus, SessionStatus, Stats};
pub use recovery::RestoreError;
pub use transactions::prepared::PreparedStatus;

/// The broker. See the module's text for the order of calls.
#[derive(Debug)]
pub struct Broker {
    limits: Limits,
    access: AccessRules,
    /// What links watch.
    demand: links::demand::Demand,
    conns: HashMap<ConnId, SessionKey>,
    sessions: Table<SessionKey, Session>,
    clients: HashMap<Arc<str>, SessionKey>,
    queues: Table<QueueKey, Queue>,
    queue_keys: HashMap<QueueId, QueueKey>,
    groups: Table<GroupKey, Group>,
    group_keys: HashMap<Box<str>, GroupKey>,
    named_queues: u32,
    /// When the newest named queue is durable.
    named_at: Moment,
    /// Memory of all open transactions.
    transaction_bytes: u64,
    /// What transactions have in the store.
    on_disk: transactions::on_disk::OnDisk,
    prepared: PreparedTable,
    /// When the newest decision is durable.
    decided_at: Moment,
    /// Commands that find no room may be given back.
    may_wait: dispatch::backpressure::MayWait,
    /// The command in hand, which found no room.
    given_back: Option<Box<ClientCommand>>,
    behind: transactions::qos0_order::PendingQos0,
    /// Topics on which messages of a link found no room that it has not offered again. It keeps these
    /// messages, which bounds them.
    no_room: HashMap<SessionKey, BTreeSet<Box<str>>>,
    /// The last answer that refuses what a client asked for, until the command is done with.
    refusal: Option<Box<ClientEvent>>,
    /// What was refused, for the log.
    notices: Vec<Notice>,
    router: Router,
    retained: Retained,
    /// When the last change of a retained row by a client's message is durable.
    retained_at: Moment,
    /// The store has retained messages that found no room here at the start.
    retains_more: bool,
    retained_expiry: Option<Mono>,
    /// What central brokers may lack of the retained values.
    retained_sync: links::retained_sync::RetainedSync,
    wills: HashMap<Arc<str>, PendingWill>,
    timers: BTreeSet<(Mono, Timer)>,
    calendar: Arc<Calendar>,
    ids: dispatch::ids::Ids,
    journal: Journal,
    effects: Vec<Effect>,
    budget: Budget,
    loads: u32,
    loads_wanted: VecDeque<QueueRef>,
    retained_ready: VecDeque<SessionKey>,
    plan: Vec<Planned>,
    /// The page that is being read past a queue's consumers.
    look: Option<operate::PendingPage>,
    /// Links whose queues an operator works on, and until when they rest at most.
    rests: BTreeSet<(Mono, SessionKey)>,
    /// When to see whether there is a place again for what links have set aside.
    aside_look: Option<Mono>,
    /// The name of this gateway in the path of messages; `None`: it has no links.
    gateway: Option<Arc<str>>,
    link_notes: links::saved_state::LinkNotes,
    /// Messages that clients published and that had been here before.
    came_back: u64,
    /// Central brokers that share the topics of a bridge.
    upstreams: links::sharding::Sharding,
    subscriptions: usize,
    /// Their memory in the sessions; the router counts its own.
    subscription_bytes: usize,
    next_queue: QueueId,
    next_serial: u32,
    seed: u64,
    /// The store takes no new message at all.
    full: bool,
    /// How full the disks are, and who fills them.
    space: dispatch::space::Space,
    failed: bool,
    stopping: bool,
    stats: Stats,
    ledgers: links::ledgers::Ledgers,
    sys: clients::sys::SysTopics,
    /// Who looks at the messages that pass.
    tap: operate::tap::Tap,
    /// What clients have published to.
    topics: operate::topics::Topics,
    /// What the datacenter asks.
    asks: links::remote_requests::RemoteRequests,
}

impl Broker {
    /// An empty broker. `seed` makes the client identifiers that it assigns hard to guess.
    #[must_use]
    pub fn new(limits: Limits, seed: u64) -> Self {
        let mut router = Router::new();
        router.set_rules(limits.topic_rules.iter().map(|rule| &*rule.filter));
        Self {
            retained: Retained::new(&limits),
            retained_at: Moment::PAST,
            retains_more: false,
            retained_expiry: None,
            retained_sync: links::retained_sync::RetainedSync::default(),
            budget: Budget::new(limits.queue_memory_bytes_max),
            journal: Journal::new(limits.hold_millis),
            space: dispatch::space::Space::new(&limits),
            limits,
            access: AccessRules::default(),
            demand: links::demand::Demand::default(),
            conns: HashMap::new(),
            sessions: Table::default(),
            clients: HashMap::new(),
            queues: Table::default(),
            queue_keys: HashMap::new(),
            groups: Table::default(),
            group_keys: HashMap::new(),
            named_queues: 0,
            named_at: Moment::PAST,
            transaction_bytes: 0,
            on_disk: transactions::on_disk::OnDisk::default(),
            prepared: PreparedTable::default(),
            decided_at: Moment::PAST,
            behind: transactions::qos0_order::PendingQos0::default(),
            refusal: None,
            notices: Vec::new(),
            may_wait: dispatch::backpressure::MayWait::No,
            given_back: None,
            no_room: HashMap::new(),
            router,
            wills: HashMap::new(),
            timers: BTreeSet::new(),
            calendar: Arc::default(),
            ids: dispatch::ids::Ids::new(seed),
            effects: Vec::new(),
            loads: 0,
            loads_wanted: VecDeque::new(),
            retained_ready: VecDeque::new(),
            plan: Vec::new(),
            look: None,
            rests: BTreeSet::new(),
            aside_look: None,
            gateway: None,
            link_notes: links::saved_state::LinkNotes::default(),
            came_back: 0,
            upstreams: links::sharding::Sharding::default(),
            subscriptions: 0,
            subscription_bytes: 0,
            next_queue: QueueId(1),
            next_serial: 0,
            seed,
            full: false,
            failed: false,
            stopping: false,
            stats: Stats::default(),
            ledgers: links::ledgers::Ledgers::default(),
            sys: clients::sys::SysTopics::default(),
            tap: operate::tap::Tap::default(),
            topics: operate::topics::Topics::default(),
            asks: links::remote_requests::RemoteRequests::default(),
        }
    }

    /// The bounds in force.
    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// A command of the connection `conn`. Commands of a connection that is unknown or closed are counted and
    /// ignored.
    pub fn handle(&mut self, conn: ConnId, command: ClientCommand, now: Now) -> Handled {
        // One command may fill half of the ring, and a record takes three quarters.
        if self.journal.memory() as u64 >= self.limits.ring_bytes / 8 {
            self.journal.split_point();
        }
        if self.failed || self.stopping {
            self.stats.commands_ignored += 1;
            return Handled::Done;
        }
        if let ClientCommand::Connect(request) = command {
            return self.connect_as(conn, *request, Identity::default(), now);
        }
        let Some(&key) = self.conns.get(&conn) else {
            self.stats.commands_ignored += 1;
            return Handled::Done;
        };
        self.refusal = None;
        match command {
            ClientCommand::Publish(request) => self.publish(key, request, now),
            ClientCommand::Settle { delivery, accepted: true } => self.settle(key, delivery, true, now),
            ClientCommand::Settle { delivery, accepted: false } => self.reject_for_good(key, delivery, now),
            ClientCommand::Reject { delivery, requeue } => self.reject(key, delivery, requeue, now),
            ClientCommand::DeadLetter { delivery, message } => self.poison(key, delivery, &message, now),
            ClientCommand::Account(account) => self.account(key, &account, now),
            ClientCommand::Consume(request) => self.consume(key, *request, now),
            ClientCommand::Cancel { tag, consumer, requeue } => {
                self.cancel(key, tag, consumer, requeue, now);
            }
            ClientCommand::Begin { tag, transaction } => self.begin(key, tag, transaction),
            ClientCommand::Act { tag, transaction, action } => self.act(key, tag, transaction, action),
            ClientCommand::Commit { tag, transaction } => self.commit(key, tag, transaction, now),
            ClientCommand::Prepare { tag, transaction, xid } => self.prepare(key, tag, transaction, xid, now),
            ClientCommand::Decide { tag, xid, commit } => self.decide_for(key, tag, &xid, commit, now),
            ClientCommand::Abort { tag, transaction } => self.abort(key, tag, transaction),
            ClientCommand::Received { delivery } => self.received(key, delivery, now),
            ClientCommand::Completed { delivery } => self.completed(key, delivery, now),
            ClientCommand::Release { tag } => self.release_inbound(key, tag),
            ClientCommand::Subscribe { tag, subscription_id, filters } => {
                self.subscribe(key, tag, subscription_id, &filters, now);
            }
            ClientCommand::Select { selector } => self.select(key, selector.as_deref()),
            ClientCommand::Unsubscribe { tag, filters } => self.unsubscribe(key, tag, &filters, now),
            ClientCommand::Watch { filters } => self.watch(key, &filters),
            ClientCommand::OfferAgain => drop(self.no_room.remove(&key)),
            ClientCommand::Remember { about, texts } => self.note_link(key, about, texts),
            ClientCommand::Retained(report) => self.take_retained_report(key, report, now),
            ClientCommand::Sync { tag } => self.sync(key, tag),
            ClientCommand::Lead { live } => self.lead(key, live),
            ClientCommand::Disconnect { with_will, expiry } => self.disconnect(key, with_will, expiry, now),
            ClientCommand::Lost | ClientCommand::Connect(_) => self.drop_connection(key, now),
        }
        self.outcome()
    }

    /// Does something that becomes durable together or not at all: nothing that it causes leaves before it is
    /// durable.
    fn as_one<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.journal.begin_whole();
        let done = work(self);
        self.journal.end_whole(outer);
        done
    }

    /// An event of the store.
    pub fn store_event(&mut self, event: StoreEvent, now: Now) {
        match event {
            StoreEvent::Committed(receipt) => {
                if !self.failed {
                    self.journal.receipt(receipt);
                    if self.space.is_tight() {
                        self.note_durable(now);
                    }
                    self.release_waiters(now);
                }
            }
            StoreEvent::Page(page) => self.page(page, now),
            StoreEvent::Capacity(capacity) => self.set_capacity(None, capacity, now),
            StoreEvent::Backlog(backlog, capacity) => self.set_capacity(Some(backlog), capacity, now),
            StoreEvent::Room(backlog, room) => self.set_room(backlog, room, now),
            StoreEvent::Back => self.try_files_again(now),
            StoreEvent::Failed(_) => {
                self.failed = true;
                self.journal.forget_waiters();
                self.effects.clear();
            }
        }
    }

    /// Keeps a row of the driver's, which is worth no write of its own: it goes with the next one.
    pub fn keep_with_next(&mut self, key: Box<[u8]>, value: Box<[u8]>) {
        self.journal.put_with_next(Space::Broker, key, value);
    }

    /// Effects wait to be taken.
    #[must_use]
    pub fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    /// Moves all effects into `out`, in order. Call it after [`take_batch`](Self::take_batch).
    pub fn take_effects(&mut self, out: &mut Vec<Effect>) {
        if out.is_empty() {
            std::mem::swap(out, &mut self.effects);
        } else {
            out.append(&mut self.effects);
        }
    }

    /// All operations since the last call; `None` when there are none, when they are held, or when the store
    /// has failed.
    pub fn take_batch(&mut self, now: Now) -> Option<Batch> {
        if self.failed {
            return None;
        }
        if self.stopping {
            self.journal.end_hold();
        }
        if self.journal.take_news() {
            self.release_waiters(now);
        }
        // What is released may cause something new.
        while self.journal.is_void_as_a_whole(now.mono) {
            self.behind.bring_forward(&self.journal);
            self.journal.give_up();
            self.release_waiters(now);
        }
        self.journal.take_batch(now)
    }

    /// Somebody waits for a batch that was taken when nobody did: the store must not let it linger. To be
    /// asked after [`take_batch`](Self::take_batch).
    pub fn take_hurry(&mut self) -> bool {
        self.journal.take_hurry()
    }

    /// Somebody waits for the batch being built, and it is not held.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.journal.is_urgent()
    }

    /// A flood of `relaxed` messages gives way to publishers that wait for the disk.
    #[must_use]
    pub fn is_flooded(&self, now: Now) -> bool {
        self.journal.is_flooded(now.mono)
    }

    /// The connection to which a flood gives way. It is the last one that has waited for the disk.
    #[must_use]
    #[inline]
    pub fn right_of_way(&self, now: Now) -> Option<ConnId> {
        self.sessions.get(self.journal.right_of_way(now.mono)?)?.conn
    }

    /// The connection that waits for the batch being built, if it is the only one that waits for the store.
    #[must_use]
    pub fn lone_waiter(&self) -> Option<ConnId> {
        self.journal.lone_waiter()
    }

    /// Operations wait to be taken, and are not held.
    #[must_use]
    pub fn has_batch(&self) -> bool {
        !self.failed && self.journal.memory() > 0 && self.journal.held_until().is_none()
    }

    /// Memory of the operations that the next batch will hold so far, in bytes. The store bounds the size of
    /// one batch, so a driver takes it before it grows large.
    #[must_use]
    pub fn batch_memory(&self) -> usize {
        self.journal.memory()
    }

    /// While a connection is congested, QoS 0 messages for it are dropped and others wait in its queue.
    pub fn set_congested(&mut self, conn: ConnId, congested: bool, now: Now) {
        let Some(&key) = self.conns.get(&conn) else { return };
        let session = &mut self.sessions[key];
        let was = std::mem::replace(&mut session.congested, congested);
        if was && !congested {
            self.pump_session(key, now);
        }
    }

    /// Ends the client's connection as an operator's request; `false` when it has none.
    pub fn disconnect_client(&mut self, client_id: &str, now: Now) -> bool {
        let Some(&key) = self.clients.get(client_id) else { return false };
        self.close(key, CloseReason::Administrative, now)
    }

    /// Ends the client's session with everything it has; `false` when there is none.
    pub fn delete_session(&mut self, client_id: &str, now: Now) -> bool {
        let Some(&key) = self.clients.get(client_id) else { return false };
        self.close(key, CloseReason::Administrative, now);
        if let Some(&key) = self.clients.get(client_id) {
            self.end_session(key, now);
        }
        true
    }

    /// Ends every connection. Sessions go on as if the connections had been lost, but wills are not
    /// published: they are stored, and after the restart their clients get the usual time to come back.
    pub fn shutdown(&mut self, now: Now) {
        self.stopping = true;
        let mut keys: Vec<SessionKey> = self.conns.values().copied().collect();
        keys.sort_unstable();
        for key in keys {
            self.close(key, CloseReason::ShuttingDown, now);
        }
    }

    /// Sends `Close` and drops the connection; `false` when there is none.
    fn close(&mut self, key: SessionKey, reason: CloseReason, now: Now) -> bool {
        let Some(conn) = self.sessions[key].conn else { return false };
        self.effects.push(Effect::Client(conn, ClientEvent::Close(reason)));
        self.drop_connection(key, now);
        true
    }

    /// The peer broke the rules.
    fn violation(&mut self, key: SessionKey, now: Now) {
        self.stats.violations += 1;
        self.notice(key, "", |_| (Cause::Protocol, "a packet does not belong to what goes on".to_owned()));
        self.close(key, CloseReason::ProtocolViolation, now);
    }
}
