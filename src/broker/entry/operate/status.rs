//! The broker's part of a status, and views of its queues and sessions for operators.

use std::time::Duration;

use tidegate_model::api::Will;
use tidegate_model::status::{
    QueueFigures, RetainedTotals, SessionCounts, Status, StoreCapacity, StoreStatus, UnpackStatus,
    WorkQueueCounters, causes,
};
use tidegate_model::storage::footprint::{DiskShare, QueueCrowd};
use tidegate_model::{ConnId, Mono, Now, SessionExpiry, Wall};

use crate::Broker;
use crate::core::classes::is_memory_group;
use crate::core::observe::stats::BrokerStats;
use crate::core::observe::tap::{WatchError, message_filter};
use crate::core::space::DiskSpace;
use crate::state::retained::RetainedSlice;
use crate::state::session::Session;

/// The current sizes of the broker's tables and queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    /// The number of connections.
    pub connections: usize,
    /// The number of sessions, connected or not.
    pub sessions: usize,
    /// The number of durable sessions without a connection.
    pub sessions_offline: usize,
    /// The number of subscriptions of all sessions.
    pub subscriptions: usize,
    /// Estimated memory of the subscriptions and of the cache of routes, in bytes.
    pub subscription_memory: usize,
    /// The number of shared subscriptions.
    pub groups: usize,
    /// The number of named queues.
    pub named_queues: usize,
    /// The number of open transactions.
    pub transactions_open: usize,
    /// The number of prepared transactions.
    pub transactions_prepared: usize,
    /// The memory of open and prepared transactions, in bytes.
    pub transaction_memory: u64,
    /// Bytes that transactions have in the store.
    pub transaction_disk_bytes: u64,
    /// The number of retained messages.
    pub retained: usize,
    /// Memory of the retained messages in bytes.
    pub retained_bytes: u64,
    /// The number of messages in all queues.
    pub queued: u64,
    /// The total size of the messages in all queues.
    pub queued_bytes: u64,
    /// Memory of queued messages in bytes.
    pub queue_memory: usize,
    /// Acks and deliveries that wait for the store.
    pub waiting_for_store: usize,
    /// Wills that may still be published.
    pub wills: usize,
    /// Whether the store is full.
    pub store_full: bool,
}

/// One session as an operator sees it.
#[derive(Clone, Copy, Debug)]
pub struct SessionStatus<'a> {
    /// Client identifier.
    pub client_id: &'a str,
    /// The connection, if the client is online.
    pub conn: Option<ConnId>,
    /// Whether the session is persistent.
    pub durable: bool,
    /// Whether the session belongs to a bridge or an operator's command of this process.
    pub internal: bool,
    /// How long the session outlives its connection.
    pub expiry: SessionExpiry,
    /// When the last connection ended. 0 while the client is connected.
    pub disconnected: Wall,
    /// The number of subscriptions, with the STOMP consumers of named queues.
    pub subscriptions: usize,
    /// The number of deliveries in flight.
    pub in_flight: u16,
    /// The number of QoS 2 messages that the client has sent and not released.
    pub inbound: usize,
    /// The number of messages in the session's own queue.
    pub queued: u64,
    /// The total size of the messages in the session's own queue.
    pub queued_bytes: u64,
    /// When the oldest queued message was published, if that is known.
    pub waiting_since: Option<Wall>,
    /// The session's user. `None` for an anonymous client.
    pub user: Option<&'a str>,
    /// Whether deliveries are suspended because the client does not read fast enough.
    pub congested: bool,
    /// Bit `n` is set if the client has published with QoS `n`. A fast client's messages are only sampled.
    pub published_qos: u8,
}

/// The messages that are queued for a session, in whichever queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionBacklog {
    /// Messages for this session alone, those of `memory` topics included.
    pub own: u64,
    /// The total size of `own`.
    pub own_bytes: u64,
    /// Messages in the shared subscriptions of which the session is a member.
    pub shared: u64,
    /// Messages that are deleted if the session ends now.
    pub ends_with_session: u64,
    /// Messages that have expired since the start in the session's own queues.
    pub expired: u64,
}

impl Broker {
    /// The broker's counters since the start.
    pub fn stats(&self) -> &BrokerStats {
        self.view().stats
    }

    /// Computes the gauges. This visits every queue and session, so do not call it in each turn.
    pub fn gauges(&self) -> Gauges {
        let view = self.view();
        Gauges {
            connections: view.sessions.by_conn().len(),
            sessions: view.sessions.len(),
            sessions_offline: view.sessions.iter().filter(|(_, session)| session.conn().is_none()).count(),
            subscriptions: view.subscriptions,
            subscription_memory: view.pools.subscriptions.used() + view.router.cached().1,
            groups: view.groups.iter().filter(|(_, group)| !is_memory_group(group)).count(),
            named_queues: view.groups.named_count() as usize,
            transactions_open: self.open_transactions(),
            transactions_prepared: self.transactions.prepared_count(),
            transaction_memory: self.transactions.memory_bytes(),
            transaction_disk_bytes: self.transactions.disk_bytes(),
            retained: view.retained.usage().messages,
            retained_bytes: view.retained.usage().bytes,
            queued: view.queues.iter().map(|(_, queue)| queue.messages()).sum(),
            queued_bytes: view.queues.iter().map(|(_, queue)| queue.bytes()).sum(),
            queue_memory: view.budget.used(),
            waiting_for_store: view.journal.waiting(),
            wills: self.wills.count(),
            store_full: self.disk().is_full_for_backlogs(),
        }
    }

    /// The retained messages that count against `retained_messages_max`.
    pub fn counted_retained_messages(&self) -> u64 {
        self.view().retained.usage().counted_messages as u64
    }

    /// The bytes that count against `retained_bytes_max`.
    pub fn counted_retained_bytes(&self) -> u64 {
        self.view().retained.usage().counted_bytes
    }

    /// The broker's part of a status, without queues and bridges. `store` is the store's part.
    pub fn status(&self, gauges: &Gauges, store: Option<StoreStatus>) -> Status {
        let stats = self.stats();
        Status {
            sessions: SessionCounts {
                connected: (gauges.sessions - gauges.sessions_offline) as u64,
                disconnected: gauges.sessions_offline as u64,
                connected_max: stats.connected_max,
                expired: stats.sessions_expired,
            },
            subscriptions: gauges.subscriptions as u64,
            shared_subscriptions: gauges.groups as u64,
            work: WorkQueueCounters {
                named_queues: gauges.named_queues as u64,
                transactions_open: gauges.transactions_open as u64,
                transactions_prepared: gauges.transactions_prepared as u64,
                transactions_disk_bytes: gauges.transaction_disk_bytes,
                transactions: causes([
                    ("committed", stats.transactions_committed),
                    ("aborted", stats.transactions_aborted),
                    ("timed_out", stats.prepared_timed_out),
                    ("spilled", stats.transactions_spilled),
                ]),
                dead_letters: stats.dead_letters,
                returned: stats.returned,
            },
            retained: RetainedTotals { messages: gauges.retained as u64, bytes: gauges.retained_bytes },
            store: store.map(|store| self.with_room(store)).unwrap_or_default(),
            upstreams: self.sharded_bridges().collect(),
            ..Status::default()
        }
    }

    /// [`unpack_stats`](Self::unpack_stats) with the sites that fail.
    pub fn unpack_status(&self, now: Now) -> Option<UnpackStatus> {
        self.unpack.status(self.view().limits, now.mono)
    }

    fn with_room(&self, mut store: StoreStatus) -> StoreStatus {
        let room = self.disk().room();
        let is_full = self.disk().is_full();
        let messages = store.messages_enqueued + self.stats().retained_stored;
        if messages > 0 {
            store.bytes_written_per_message = store.bytes_written_total() as f64 / messages as f64;
        }
        store.used_bytes = room.map_or(0, |room| room.used);
        // Report no room for a full store, since what it has left is reserved for its own work.
        store.room_bytes = room.map(|room| if is_full { 0 } else { room.total.saturating_sub(room.used) });
        store.capacity =
            if self.disk().is_full_for_backlogs() { StoreCapacity::Full } else { StoreCapacity::Free };
        for backlog in &mut store.backlogs {
            if backlog.away.is_none() && self.disk().backlog_is_full(&backlog.name) {
                "full".clone_into(&mut backlog.state);
            }
        }
        store
    }

    fn open_transactions(&self) -> usize {
        let open = self.view().sessions.iter().filter_map(|(_, session)| session.transactions());
        open.map(|own| own.len()).sum()
    }

    /// All queues.
    pub fn queues(&self) -> impl Iterator<Item = QueueFigures<'_>> {
        self.view().queues.iter().map(|(_, queue)| self.view().queue_figures(queue))
    }

    /// The connection of a client, if it has one.
    pub fn connection_of(&self, client_id: &str) -> Option<ConnId> {
        self.view().session_of(client_id)?.conn()
    }

    /// Whether the client identifier is one that this broker makes up for clients without one.
    pub fn is_assigned(client_id: &str) -> bool {
        client_id
            .strip_prefix("auto-")
            .is_some_and(|number| number.len() == 16 && number.bytes().all(|digit| digit.is_ascii_hexdigit()))
    }

    /// The session of a client.
    pub fn session(&self, client_id: &str) -> Option<SessionStatus<'_>> {
        Some(self.session_status(self.view().session_of(client_id)?))
    }

    /// What is queued for the session of a client.
    pub fn session_backlog(&self, client_id: &str) -> Option<SessionBacklog> {
        let key = self.view().sessions.of_client(client_id)?;
        let tables = self.view().session_queues();
        let mut backlog = SessionBacklog::default();
        for queue in tables.of(key) {
            backlog.own += queue.messages();
            backlog.own_bytes += queue.bytes();
            backlog.expired += queue.counters().expired;
        }
        backlog.ends_with_session = backlog.own;

        let groups = tables.session(key).groups().iter().map(|group| &tables.groups[*group]);
        for group in groups.filter(|group| !is_memory_group(group)) {
            let messages = tables.queues[group.queue()].messages();
            if !group.is_named() {
                backlog.shared += messages;
            }
            if group.ends_with(key) {
                backlog.ends_with_session += messages;
            }
        }
        Some(backlog)
    }

    /// The will of a client, until it is published or cancelled.
    pub fn will_of(&self, client_id: &str) -> Option<&Will> {
        self.wills.of(client_id)
    }

    /// All sessions.
    pub fn sessions(&self) -> impl Iterator<Item = SessionStatus<'_>> {
        self.view().sessions.iter().map(|(_, session)| self.session_status(session))
    }

    fn session_status<'a>(&self, session: &'a Session) -> SessionStatus<'a> {
        let queue = &self.view().queues[session.queue()];
        SessionStatus {
            client_id: session.client_id(),
            conn: session.conn(),
            durable: session.is_durable(),
            internal: !session.kind().is_client(),
            expiry: session.expiry(),
            disconnected: session.disconnected(),
            subscriptions: session.subscriptions().len() + session.consumer_count(),
            in_flight: session.in_flight().count(),
            inbound: session.inbound().len(),
            queued: queue.messages(),
            queued_bytes: queue.bytes(),
            waiting_since: self.view().oldest_of(queue),
            user: session.user().map(|user| &**user),
            congested: session.is_congested(),
            published_qos: session.counted_qos(),
        }
    }

    /// How full the disks are.
    pub fn disk(&self) -> &DiskSpace {
        self.view().disk
    }

    /// The many small backlogs that fill the store's own file together, if it has no larger one.
    pub fn disk_crowd(&self) -> Option<QueueCrowd> {
        self.disk().largest_crowd(self.view().queues, self.view().owners())
    }

    /// The queues that count on a filling disk, each with its part in it.
    pub fn disk_shares(&self, now: Mono) -> impl Iterator<Item = (QueueFigures<'_>, DiskShare)> {
        let view = self.view();
        self.disk().shares(view.queues, view.owners()).map(move |(key, share)| {
            let share = DiskShare { rejects_publishers: view.rejects_for_disk(key, now), ..share };
            (view.queue_figures(&view.queues[key]), share)
        })
    }

    /// The largest queue that keeps rejecting messages while nobody takes one from it.
    pub fn blocked_queue(&self, now: Now) -> Option<QueueFigures<'_>> {
        let largest = self.view().blocked_queues(now.mono).max_by_key(|queue| queue.bytes());
        largest.map(|queue| self.view().queue_figures(queue))
    }

    /// A queue that delivers nothing because unacknowledged messages fill the memory, and for how long they have.
    pub fn paused_queue(&self, now: Now) -> Option<(QueueFigures<'_>, Duration)> {
        let (queue, time) = self.view().paused_queue(now.mono)?;
        Some((self.view().queue_figures(queue), time))
    }

    /// A slice of the retained messages that `filter` matches, after the topic `after`. More may follow even
    /// if the slice is empty.
    ///
    /// # Errors
    /// If `filter` is not a valid topic filter.
    pub fn peek_retained(
        &self,
        filter: &str,
        after: Option<&str>,
        messages_max: usize,
        now: Now,
    ) -> Result<RetainedSlice, WatchError> {
        let filter = message_filter(filter, self.view().limits)?;
        let mut slice = self.view().retained.matching_after(&filter, after, messages_max.max(1));
        slice.messages.retain(|message| !message.is_expired(self.view().calendar, now.wall));
        Ok(slice)
    }
}
