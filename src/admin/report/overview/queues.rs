//! Queues in the overview and in lists, and what they hold together. [`QueueKind`] gives them their names.

use serde::{Deserialize, Serialize};
use tidegate_model::status::{QueueClients, QueueFigures};
pub use tidegate_model::status::{QueueKind, without_queue_prefix};
use tidegate_model::{Calendar, Wall};

use super::Overview;

/// A queue with its rates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueView {
    /// The unique name: `orders`, `$bridge/datacenter`, `$client/node-red`, `$share/group/filter`.
    pub name: String,
    /// `queue`, `dead` (letters), `link`, `client` or `share`.
    pub kind: String,
    /// Messages that wait or are in flight.
    pub messages: u64,
    /// Total size of the messages in bytes.
    pub bytes: u64,
    /// Age of the oldest message.
    pub oldest_ms: Option<u64>,
    /// Messages a second that are added to the queue.
    pub in_per_s: Option<f64>,
    /// Messages a second that consumers take from the queue.
    pub out_per_s: Option<f64>,
    /// The number of consumers that the queue has now.
    pub consumers: u64,
    /// Messages dropped since the start because the queue was full.
    pub dropped: u64,
    /// How many of `messages` have failed, and wait for the end of their `redelivery_delay`.
    pub delayed: u64,
    /// Whether consumers get no further messages until a delay ends, because so many are delayed.
    pub paused: bool,
    /// Who takes from the queue, and what has passed through it. Set only where queues are merged by owner.
    pub activity: Option<QueueActivity>,
    /// The clients that take from it, first those that hold the most of its messages in flight; at most 50. Set
    /// only for a named queue, shared subscription or open durable subscription that is asked for with `merged`
    /// and `name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<QueueConsumerView>,
    /// The number of clients that `holders` leaves out.
    pub holders_omitted: u64,
}

/// A client that takes from a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueConsumerView {
    /// Client identifier.
    pub client: String,
    /// The `client-id` header of a STOMP client.
    pub stomp_client_id: Option<String>,
    /// Whether the client is connected.
    pub connected: bool,
    /// Messages of the queue that were sent to the client, and are not acknowledged yet.
    pub in_flight: u64,
}

/// The consumers of a queue, and its counters since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueActivity {
    /// Messages that were sent on a connection that is open, and are not acknowledged yet.
    pub in_flight: u64,
    /// Consumers that are connected. That of a bridge's queue is its central broker.
    pub connected: u64,
    /// Consumers that are offline.
    pub offline: u64,
    /// Whether it is a named queue that a bridge forwards. The bridge is not counted as a consumer.
    pub is_forwarded: bool,
    /// Messages that were added, with the `restored` ones.
    pub enqueued: u64,
    /// Messages that the queue already held at the start.
    pub restored: u64,
    /// Messages that consumers took.
    pub taken: u64,
    /// Messages that consumers rejected permanently, or that were redelivered too often.
    pub rejected: u64,
    /// Messages that expired.
    pub expired: u64,
    /// Messages that an operator deleted.
    pub purged: u64,
    /// Messages that were moved to another queue.
    pub moved: u64,
    /// Queued messages that a durable subscription has rejected while memory was short, and gets again only after
    /// its next SUBSCRIBE.
    pub awaiting_subscribe: u64,
}

/// The queued messages by the kind of their queue. A message counts once for each queue that holds a copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueuedView {
    /// The queues of bridges, one for each central broker.
    pub bridges: QueuedSum,
    /// Named queues, also those that a bridge forwards.
    pub named: QueuedSum,
    /// The queues of sessions and durable subscriptions.
    pub sessions: QueuedSum,
    /// Shared subscriptions.
    pub shared: QueuedSum,
    /// Dead-letter queues.
    pub dead_letters: QueuedSum,
    /// The local queues with the most messages, the longest first; at most 8. Those of bridges are not local.
    pub largest: Vec<QueueView>,
}

/// What the queues of one kind hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueuedSum {
    /// The number of queues that hold messages.
    pub queues: u64,
    /// Messages that are queued or in flight.
    pub messages: u64,
    /// Total size of the messages in bytes.
    pub bytes: u64,
}

/// The prepared transactions, which hold their messages until somebody decides them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreparedView {
    /// The number of all prepared transactions.
    pub total: u64,
    /// The oldest ones, the oldest first; at most 8.
    pub oldest: Vec<TransactionLine>,
}

/// A prepared transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TransactionLine {
    /// The transaction's identifier.
    pub xid: String,
    /// When the transaction was prepared, in milliseconds since 1970.
    pub since: u64,
    /// Messages that a commit will publish.
    pub publishes: u64,
    /// Deliveries that a commit will settle.
    pub settles: u64,
}

impl QueueActivity {
    fn new(queue: &QueueFigures<'_>, clients: QueueClients) -> Self {
        let counters = &queue.counters;
        // Count only messages in flight on a connection, and not those of an offline session or a prepared transaction.
        let is_sending = clients.connected > 0 || clients.is_forwarded;
        Self {
            in_flight: if is_sending { queue.in_flight.into() } else { 0 },
            connected: clients.connected,
            offline: clients.offline,
            is_forwarded: clients.is_forwarded,
            enqueued: counters.enqueued,
            restored: counters.restored,
            taken: counters.delivered,
            rejected: counters.rejected,
            expired: counters.expired,
            purged: counters.purged,
            moved: counters.moved,
            awaiting_subscribe: queue.awaiting_subscribe,
        }
    }
}

impl QueueView {
    /// A view without rates and holders. `is_dead` tells whether a named queue is a dead-letter queue.
    pub fn new(
        queue: &QueueFigures<'_>,
        is_dead: impl Fn(&str) -> bool,
        calendar: &Calendar,
        now: Wall,
    ) -> Self {
        let kind = queue.exact_kind(is_dead);
        Self {
            name: kind.api_name(queue.name),
            kind: kind.code().to_owned(),
            messages: queue.messages,
            bytes: queue.bytes,
            oldest_ms: queue.oldest_age_millis(calendar, now),
            in_per_s: None,
            out_per_s: None,
            consumers: queue.consumers as u64,
            dropped: queue.counters.dropped_when_full(),
            delayed: queue.delayed.into(),
            paused: queue.paused,
            activity: queue.clients.map(|clients| QueueActivity::new(queue, clients)),
            holders: Vec::new(),
            holders_omitted: 0,
        }
    }

    /// The kind of the queue. One that a later release has added counts as a named queue.
    pub fn queue_kind(&self) -> QueueKind {
        QueueKind::ALL.into_iter().find(|kind| kind.code() == self.kind).unwrap_or(QueueKind::Named)
    }

    /// The kind in a sentence, such as `shared subscription`.
    pub fn kind_name(&self) -> &'static str {
        self.queue_kind().name()
    }

    /// The name for people, without the prefix that tells the kind.
    pub fn label(&self) -> &str {
        self.name.strip_prefix(self.queue_kind().prefix()).unwrap_or(&self.name)
    }

    /// Adds what the broker's queues do not know: which of them hold dead letters, and how far a bridge has
    /// come with the messages that it has fetched.
    pub(crate) fn complete(&mut self, overview: &Overview) {
        let kind = self.queue_kind();
        if kind == QueueKind::Named && overview.dead_letters.contains(&self.name) {
            QueueKind::DeadLetters.code().clone_into(&mut self.kind);
        }
        let link = overview.links.iter().find(|link| link.name == self.label());
        if kind == QueueKind::Bridge
            && let Some(activity) = &mut self.activity
            && let Some(link) = link
        {
            // Cap the link's in-flight count at the queue's length: it includes the jobs of named queues.
            activity.in_flight = link.activity.in_flight.min(self.messages);
            activity.connected = u64::from(!link.is_offline());
            activity.offline = u64::from(link.is_offline());
        }
    }
}

impl QueuedView {
    /// Counts a queue that holds messages.
    pub fn add(&mut self, kind: QueueKind, messages: u64, bytes: u64) {
        let sum = match kind {
            QueueKind::Bridge => &mut self.bridges,
            QueueKind::Named => &mut self.named,
            QueueKind::Session => &mut self.sessions,
            QueueKind::Shared => &mut self.shared,
            QueueKind::DeadLetters => &mut self.dead_letters,
        };
        sum.queues += 1;
        sum.messages += messages;
        sum.bytes += bytes;
    }

    /// The sums of the local queues, each with the words that follow its number.
    pub fn local_kinds(&self) -> [(&'static str, QueuedSum); 4] {
        [
            ("in named queues", self.named),
            ("for sessions", self.sessions),
            ("for shared subscriptions", self.shared),
            ("in dead-letter queues", self.dead_letters),
        ]
    }

    /// The sum over all local queues.
    pub fn local(&self) -> QueuedSum {
        self.local_kinds().into_iter().fold(QueuedSum::default(), |all, (_, sum)| QueuedSum {
            queues: all.queues + sum.queues,
            messages: all.messages + sum.messages,
            bytes: all.bytes + sum.bytes,
        })
    }
}
