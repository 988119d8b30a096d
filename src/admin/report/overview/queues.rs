//! Queues in the overview and in lists: their kinds, their names for people, and what they hold together.
//!
//! A queue has three names. The broker's is its topic or its client ID, such as `$queue/orders` and `dash`.
//! The API's is unique: `orders`, `$client/dash`. People see its *label* beside its kind: `orders`, `dash`.

use serde::{Deserialize, Serialize};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::status::{QueueStatus, dropped_when_full};
use tidegate_model::topic::QUEUE_PREFIX;

use super::Overview;

/// The prefix of the API's name for the queue of a session.
const CLIENT_PREFIX: &str = "$client/";
const SHARE_PREFIX: &str = "$share/";
/// The prefix of a named queue in STOMP.
const STOMP_QUEUE_PREFIX: &str = "/queue/";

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
    /// Who takes from the queue, and what has passed through it. Set only where queues are merged by owner.
    pub activity: Option<QueueActivity>,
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
    /// Messages that were added.
    pub enqueued: u64,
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

/// Whose queue it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the manual")]
pub enum QueueKind {
    Bridge,
    Named,
    Session,
    Shared,
    DeadLetters,
}

impl QueueKind {
    const ALL: [Self; 5] = [Self::Bridge, Self::Named, Self::Session, Self::Shared, Self::DeadLetters];

    /// The kind of the queue that the broker calls `name`, and its label. `is_dead` tells whether a named
    /// queue is a dead-letter queue.
    pub fn of(name: &str, is_dead: impl Fn(&str) -> bool) -> (Self, &str) {
        if let Some(label) = name.strip_prefix(QUEUE_PREFIX) {
            return (if is_dead(label) { Self::DeadLetters } else { Self::Named }, label);
        }
        let prefixed = |kind: Self| Some((kind, name.strip_prefix(kind.prefix())?));
        prefixed(Self::Bridge).or_else(|| prefixed(Self::Shared)).unwrap_or((Self::Session, name))
    }

    /// Whether a user who types `wanted` may mean the queue of this kind with this `label`. The name of a
    /// bridge stands for the queues of all its central brokers.
    pub fn is_called(self, label: &str, wanted: &str) -> bool {
        let unprefixed = match self {
            Self::Named | Self::DeadLetters => without_queue_prefix(wanted),
            _ => wanted.strip_prefix(self.prefix()),
        };
        let bridge = if self == Self::Bridge { label.split('/').next() } else { None };
        [Some(wanted), unprefixed].into_iter().flatten().any(|name| name == label || Some(name) == bridge)
    }

    /// The kind in a column of a list.
    pub fn word(self) -> &'static str {
        match self {
            Self::Named => "queue",
            Self::Shared => "shared",
            _ => self.name(),
        }
    }

    /// The kind in a sentence.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Named => "named queue",
            Self::Session => "session",
            Self::Shared => "shared subscription",
            Self::DeadLetters => "dead letters",
        }
    }

    /// See [`QueueView::kind`].
    fn code(self) -> &'static str {
        match self {
            Self::Bridge => "link",
            Self::Named => "queue",
            Self::Session => "client",
            Self::Shared => "share",
            Self::DeadLetters => "dead",
        }
    }

    /// What stands before the label in the API's name.
    fn prefix(self) -> &'static str {
        match self {
            Self::Bridge => LINK_PREFIX,
            Self::Named | Self::DeadLetters => "",
            Self::Session => CLIENT_PREFIX,
            Self::Shared => SHARE_PREFIX,
        }
    }
}

/// The name of a named queue in its MQTT topic or STOMP destination. `None`: `name` is neither.
pub fn without_queue_prefix(name: &str) -> Option<&str> {
    name.strip_prefix(QUEUE_PREFIX).or_else(|| name.strip_prefix(STOMP_QUEUE_PREFIX))
}

impl QueueView {
    /// A view without rates. `is_dead` tells whether a named queue is a dead-letter queue.
    pub fn without_rates(queue: &QueueStatus, is_dead: impl Fn(&str) -> bool) -> Self {
        let (kind, label) = QueueKind::of(&queue.name, is_dead);
        Self {
            name: format!("{}{label}", kind.prefix()),
            kind: kind.code().to_owned(),
            messages: queue.messages,
            bytes: queue.bytes,
            oldest_ms: queue.oldest_age_ms,
            in_per_s: None,
            out_per_s: None,
            consumers: queue.consumers,
            dropped: dropped_when_full(&queue.dropped),
            activity: None,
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
            // The link also counts the jobs of named queues.
            activity.in_flight = link.activity.as_ref().map_or(0, |link| link.in_flight.min(self.messages));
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
            ("dead letters", self.dead_letters),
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

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 5] = ["$queue/orders", "$queue/dead", "$bridge/dc/a", "orders", "$share/crew/jobs/#"];

    fn view(name: &str) -> QueueView {
        QueueView::without_rates(&QueueStatus { name: name.into(), ..QueueStatus::default() }, |it| {
            it == "dead"
        })
    }

    #[test]
    fn a_queue_has_a_unique_name_and_a_label_beside_its_kind() {
        let found = NAMES.map(view).map(|queue| format!("{} {} {}", queue.name, queue.kind, queue.label()));
        let expected = [
            "orders queue orders",
            "dead dead dead",
            "$bridge/dc/a link dc/a",
            "$client/orders client orders",
            "$share/crew/jobs/# share crew/jobs/#",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_prefix_in_a_typed_name_selects_the_kind() {
        for (wanted, expected) in [
            ("orders", &["$queue/orders", "orders"][..]),
            ("$queue/orders", &["$queue/orders"]),
            ("/queue/orders", &["$queue/orders"]),
            ("$client/orders", &["orders"]),
            ("dc", &["$bridge/dc/a"]),
            ("$bridge/dc/a", &["$bridge/dc/a"]),
            ("crew/jobs/#", &["$share/crew/jobs/#"]),
            ("crew", &[]),
        ] {
            let is_called = |name: &&str| view(name).queue_kind().is_called(view(name).label(), wanted);
            assert_eq!(Vec::from_iter(NAMES.into_iter().filter(is_called)), expected, "{wanted}");
        }
    }
}
