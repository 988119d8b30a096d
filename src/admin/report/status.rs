//! The snapshot that the admin interface shows: plain data, made by the driver, written as JSON, read back by
//! the command line.
//!
//! Every field has a default, so that a client of another version still reads what it knows. Lists are
//! bounded: queues by [`QUEUES_LISTED_MAX`]; bridges, causes and parts by the configuration and the code that
//! names them. Units come last in names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use serde::{Deserialize, Serialize};

pub use super::loss::LossStatus;

use super::ledger::{BridgeStatus, LinkProgress, Terms};
use super::unpack::UnpackStatus;

/// Queues that a [`Status`] lists: those with the most bytes.
pub const QUEUES_LISTED_MAX: usize = 1000;

/// Counters by the name of their cause. Causes are named by code, never by peers.
pub type ByCause = BTreeMap<String, u64>;

/// Everything there is to see of a running gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Version of the program.
    pub version: String,
    /// Milliseconds since the process started.
    pub uptime_ms: u64,
    /// When the process started, in milliseconds since the Unix epoch on the stable timeline.
    pub started_wall: u64,
    /// State and reasons, as `/health` returns them.
    pub health: Health,
    /// What went through since the start.
    pub traffic: Traffic,
    /// The queues with the most bytes, largest first, at most [`QUEUES_LISTED_MAX`].
    pub queues: Vec<QueueStatus>,
    /// Sums over all queues, listed or not.
    pub queues_total: QueueTotals,
    /// Counts of sessions.
    pub sessions: Sessions,
    /// Subscriptions of all sessions.
    pub subscriptions: u64,
    /// Of these, shared ones: each group counts once.
    pub shared_subscriptions: u64,
    /// Named queues and transactions.
    pub work: Work,
    /// Retained messages.
    pub retained: Retained,
    /// Commits, writes and space of the store.
    pub store: StoreStatus,
    /// The ledger of each bridge.
    pub bridges: Vec<BridgeStatus>,
    /// Bridges to central brokers.
    pub links: Vec<LinkSnapshot>,
    /// Bridges whose topics are shared by several central brokers.
    pub upstreams: Vec<UpstreamsStatus>,
    /// What was unpacked; `None` without `[[unpack]]`.
    pub unpack: Option<UnpackStatus>,
    /// Memory in use, and its worst case.
    pub memory: Memory,
}

/// How the gateway is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The overall state.
    pub state: HealthState,
    /// Why it is not simply ready; sentences for a person.
    pub reasons: Vec<String>,
}

/// Health in one word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// The broker does not respond. Only the admin interface reports this state.
    NotLive,
    /// It answers, and does not serve clients yet or any more.
    #[default]
    Live,
    /// It serves clients.
    Ready,
    /// It serves clients, and something needs attention.
    Degraded,
}

impl HealthState {
    /// The name used in JSON and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotLive => "not_live",
            Self::Live => "live",
            Self::Ready => "ready",
            Self::Degraded => "degraded",
        }
    }

    /// The broker answers.
    #[must_use]
    pub(crate) fn is_live(self) -> bool {
        self != Self::NotLive
    }

    /// It serves clients.
    #[must_use]
    pub fn is_ready(self) -> bool {
        matches!(self, Self::Ready | Self::Degraded)
    }
}

/// Counters since the start. Arrays are indexed by QoS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// Messages from clients.
    pub messages_in: [u64; 3],
    /// Messages to clients.
    pub messages_out: [u64; 3],
    /// Their topics and payloads in bytes.
    pub bytes_in: [u64; 3],
    /// Their topics and payloads in bytes.
    pub bytes_out: [u64; 3],
    /// Packets from clients, of any type.
    pub packets_in: u64,
    /// Packets to clients, of any type.
    pub packets_out: u64,
    /// Connections that are not read just now because their last message or commit waits for room.
    pub waiting_for_room: u64,
    /// Messages and commits that had to wait for room.
    pub waited_for_room: u64,
    /// Bytes read from clients.
    pub socket_bytes_in: u64,
    /// Bytes written to clients.
    pub socket_bytes_out: u64,
    /// Sockets accepted.
    pub sockets: u64,
    /// Sessions opened or resumed.
    pub connects: u64,
    /// Connections that ended after they had a session.
    pub disconnects: u64,
    /// Connections open now.
    pub connections: u64,
    /// Logins refused for a wrong name, password or certificate.
    pub auth_failures: u64,
    /// Denials by logins and the ACL, by operation.
    #[serde(default)]
    pub denied: ByCause,
    /// Packets that were no valid packets.
    pub malformed: u64,
    /// Connections that were rejected before they had a session, by cause.
    pub refused_connections: ByCause,
    /// Messages dropped, by cause.
    pub dropped: ByCause,
    /// Messages that matched no bridge and no subscriber.
    pub unmatched: u64,
    /// All other counters of the broker, by name.
    pub events: ByCause,
}

/// Backlog and counters of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueStatus {
    /// Its owner: a client identifier, a bridge's or a shared subscription's name.
    pub name: String,
    /// Unsettled messages.
    pub messages: u64,
    /// Their sizes' sum in bytes.
    pub bytes: u64,
    /// The part that is held in memory, in bytes.
    pub in_memory_bytes: u64,
    /// Delivered and not yet settled.
    pub inflight: u64,
    /// Age of the oldest unsettled message in milliseconds; `None` when the queue is empty or the age is not
    /// known without reading the disk.
    pub oldest_age_ms: Option<u64>,
    /// New messages queue behind others that live on disk only.
    pub spilled: bool,
    /// Messages dropped, by cause.
    pub dropped: ByCause,
    /// Messages that have joined it since the start.
    pub enqueued: u64,
    /// Messages that were taken from it since the start.
    pub taken: u64,
    /// Who takes from it now.
    pub consumers: u64,
}

/// Sums over all queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueTotals {
    /// Number of queues.
    pub count: u64,
    /// Unsettled messages.
    pub messages: u64,
    /// Their sizes' sum in bytes.
    pub bytes: u64,
    /// The part that is held in memory, in bytes.
    pub in_memory_bytes: u64,
    /// Delivered and not yet settled.
    pub inflight: u64,
    /// Queues in spill mode.
    pub spilled: u64,
}

/// Counts of sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sessions {
    /// With a connection.
    pub connected: u64,
    /// Without one, kept for its return.
    pub disconnected: u64,
    /// Most of them with a connection at a time.
    pub connected_max: u64,
    /// Sessions that expired while offline.
    pub expired: u64,
}

/// Named queues and transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Work {
    /// Named queues.
    pub named_queues: u64,
    /// Transactions that are open now.
    pub transactions_open: u64,
    /// Transactions that are prepared and not decided.
    pub transactions_prepared: u64,
    /// Bytes that transactions have on the disk.
    pub transactions_disk_bytes: u64,
    /// Transactions by what became of them: `committed`, `aborted`, and of these `timed_out`; `spilled`
    /// outgrew the memory for them.
    pub transactions: ByCause,
    /// Messages that became dead letters.
    pub dead_letters: u64,
    /// Messages that consumers gave back to their queue.
    pub returned: u64,
}

/// Retained messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retained {
    /// Number of retained messages.
    pub messages: u64,
    /// Their sizes' sum in bytes.
    pub bytes: u64,
}

/// The store since it was opened.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreStatus {
    /// Group commits.
    pub commits: u64,
    /// Always 0: the store's thread makes every commit. Kept for programs that read it.
    pub commits_here: u64,
    /// Syncs to the device, by cause.
    pub syncs: ByCause,
    /// Bytes handed to the file, by cause.
    pub bytes_written: ByCause,
    /// Messages enqueued; one message for several queues counts once for each.
    pub messages_enqueued: u64,
    /// Messages settled.
    pub messages_settled: u64,
    /// Sizes of the enqueued messages' bodies, in bytes.
    pub message_bytes: u64,
    /// All bytes written divided by the messages enqueued or retained; 0 before the first one.
    pub bytes_written_per_message: f64,
    /// Bytes of the ring that no checkpoint has passed yet.
    pub ring_used_bytes: u64,
    /// Size of the ring in bytes.
    pub ring_size_bytes: u64,
    /// Checkpoints.
    pub checkpoints: u64,
    /// Space that the file takes on the disk, in bytes.
    pub file_bytes: u64,
    /// Of what messages may take on the disk, the part that is in use, in bytes.
    pub used_bytes: u64,
    /// The part that is left, in bytes; `None`: not known.
    pub room_bytes: Option<u64>,
    /// Whether it takes more.
    pub capacity: StoreCapacity,
    /// A damaged file was moved here; until an operator acknowledges that.
    pub set_aside: Option<String>,
    /// What damage has cost; until an operator acknowledges that.
    pub loss: Option<LossStatus>,
    /// Other files for what waits long.
    pub backlogs: Vec<BacklogSnapshot>,
}

/// A file for what waits long in the queues that name it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BacklogSnapshot {
    /// From the configuration.
    pub name: String,
    /// Its path.
    pub file: String,
    /// `in_use`, `full`, or why it is not in use: `missing`, `exchanged`, `stale`, `ahead`, `foreign` or
    /// `failed`.
    pub state: String,
    /// The same as a sentence for a person, with what to do; `None`: it is in use.
    pub away: Option<String>,
    /// Messages in it, as they are stored, in bytes.
    pub stored_bytes: u64,
    /// Space that it takes on its disk, in bytes.
    pub file_bytes: u64,
    /// Bytes written to it.
    pub bytes_written: u64,
    /// Queues with messages in it.
    pub queues: u64,
}

impl Status {
    /// When it was made, in milliseconds since the Unix epoch.
    pub fn now(&self) -> u64 {
        self.started_wall + self.uptime_ms
    }

    /// The sum of a term over the ledgers of all bridges.
    pub fn sum_of(&self, term: impl Fn(&Terms) -> u64) -> u64 {
        self.bridges.iter().map(|bridge| term(&bridge.ledger)).sum()
    }

    /// The connections of a bridge; none if it was removed.
    pub fn links_of<'a>(&'a self, bridge: &'a str) -> impl Iterator<Item = &'a LinkSnapshot> + Clone {
        self.links.iter().filter(move |link| link.bridge() == bridge)
    }

    /// How long the messages of a bridge may wait for a pack.
    pub fn pack_within_ms(&self, bridge: &str) -> u64 {
        self.links_of(bridge).map(|link| link.progress.pack_within_ms()).max().unwrap_or(0)
    }
}

/// The part of [`Traffic::dropped`] or [`QueueStatus::dropped`] that full queues have dropped.
pub fn dropped_when_full(dropped: &ByCause) -> u64 {
    ["queue_full_oldest", "queue_full_newest"].iter().filter_map(|cause| dropped.get(*cause)).sum()
}

impl BacklogSnapshot {
    /// It is available, and takes no more.
    pub fn is_full(&self) -> bool {
        self.state == "full"
    }
}

impl LinkSnapshot {
    /// The name of the bridge.
    #[must_use]
    pub fn bridge(&self) -> &str {
        self.name.split_once('/').map_or(&self.name, |(bridge, _)| bridge)
    }

    /// The name of the central broker among several. Empty: there is one.
    #[must_use]
    pub fn broker(&self) -> &str {
        self.name.split_once('/').map_or("", |(_, broker)| broker)
    }
}

impl StoreStatus {
    /// Sum of the bytes written.
    #[must_use]
    pub fn bytes_written_total(&self) -> u64 {
        self.bytes_written.values().sum()
    }

    /// Sum of the syncs.
    #[must_use]
    pub fn syncs_total(&self) -> u64 {
        self.syncs.values().sum()
    }
}

/// Whether the store takes more messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreCapacity {
    /// It does.
    #[default]
    Free,
    /// The disk or the disk budget is full.
    Full,
}

/// How several central brokers share the topics of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamsStatus {
    /// The name of the bridge.
    pub bridge: String,
    /// Topics are shared by this list.
    pub brokers: Vec<BrokerShare>,
    /// Since when, in milliseconds since the Unix epoch.
    pub since: u64,
    /// The list of the configuration, while it waits until fewer messages do. Empty: it is in force.
    pub next: Vec<BrokerShare>,
    /// Messages that wait in all queues of the bridge.
    pub messages: u64,
    /// New messages wait just now until those from before a change have left.
    pub pauses: bool,
    /// For so long they have done so since the start, in milliseconds.
    pub paused_ms: u64,
}

/// One of several central brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerShare {
    /// Its name. Empty: the only broker of the bridge until lately.
    pub name: String,
    /// Its weight.
    pub weight: u8,
}

/// One bridge to a central broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkSnapshot {
    /// From the configuration. With several central brokers it is `<bridge>/<broker>`.
    pub name: String,
    /// In one word, such as `connected` or `waiting`.
    pub state: String,
    /// Since when it is connected, in milliseconds since the Unix epoch; `None` when it is not.
    pub connected_since: Option<u64>,
    /// The address in use or tried last.
    pub address: String,
    /// Since when this address is in use or tried, in milliseconds since the Unix epoch.
    pub address_since: Option<u64>,
    /// Messages go to the first address, or did so last.
    pub at_home: bool,
    /// While another address is used: since when the first one has not worked, in milliseconds since the Unix
    /// epoch.
    pub home_away_since: Option<u64>,
    /// Why the first address was not used last, for a person.
    pub home_error: Option<String>,
    /// Changes of the address by cause: the first one is `away`, or is `back`.
    pub handovers: ByCause,
    /// The step at which an attempt is or has failed: `credentials`, `lookup`, `connect`, `tls`, `login` or
    /// `subscribe`. `None`: messages flow, or a connection ended that had worked.
    pub stage: Option<String>,
    /// When the next attempt starts, in milliseconds since the Unix epoch; `None` when no pause is on.
    pub next_attempt: Option<u64>,
    /// Filters of `in` rules that the central broker rejects.
    pub refused_filters: Vec<String>,
    /// What an operator should know about the central broker; sentences for a person.
    pub remarks: Vec<String>,
    /// If the password is a SAS token or a JWT: when it was made or written to its file, in milliseconds
    /// since the Unix epoch.
    pub token_since: Option<u64>,
    /// When that token expires, in milliseconds since the Unix epoch.
    pub token_expires: Option<u64>,
    /// Connections after the first one.
    pub reconnects: u64,
    /// Messages sent to the central broker, repetitions included.
    pub sent: u64,
    /// Messages that the central broker acknowledged.
    pub acked: u64,
    /// Messages that this process sent more than once.
    pub resent: u64,
    /// Messages that the central broker rejected permanently.
    pub parked: u64,
    /// Messages that came from the central broker.
    pub received: u64,
    /// The latest failure, for a person.
    pub last_error: Option<String>,
    /// Messages that wait for the central broker.
    pub queue_messages: u64,
    /// Their sizes' sum in bytes.
    pub queue_bytes: u64,
    /// Age of the oldest one in milliseconds, whether it waits or was sent and not acknowledged.
    pub queue_oldest_ms: Option<u64>,
    /// Outages, refusals and counters.
    #[serde(flatten)]
    pub progress: LinkProgress,
}

/// Memory in use, and its worst case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// What the broker counts itself, in bytes, by part.
    pub tracked: BTreeMap<String, u64>,
    /// Resident set of the process in bytes; 0 if unknown.
    pub rss_bytes: u64,
    /// The most that the limits allow, in bytes.
    pub worst_case_bytes: u64,
}

/// Collects the largest queues of any number without building a [`QueueStatus`] for each.
#[derive(Debug)]
pub struct LargestQueues {
    most: usize,
    /// Bytes and index in `kept`, smallest first.
    smallest: BinaryHeap<Reverse<(u64, usize)>>,
    kept: Vec<QueueStatus>,
}

impl LargestQueues {
    /// None yet; keeps at most so many.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self { most, smallest: BinaryHeap::new(), kept: Vec::new() }
    }

    /// Takes a queue of `bytes` bytes if it is among the largest so far; only then `status` is called.
    pub fn offer(&mut self, bytes: u64, status: impl FnOnce() -> QueueStatus) {
        if self.kept.len() < self.most {
            self.smallest.push(Reverse((bytes, self.kept.len())));
            self.kept.push(status());
            return;
        }
        if let Some(mut least) = self.smallest.peek_mut()
            && least.0.0 < bytes
        {
            let place = least.0.1;
            *least = Reverse((bytes, place));
            self.kept[place] = status();
        }
    }

    /// The largest ones, largest first; equal ones by name.
    #[must_use]
    pub fn into_vec(self) -> Vec<QueueStatus> {
        let mut queues = self.kept;
        queues.sort_by(|a, b| b.bytes.cmp(&a.bytes).then_with(|| a.name.cmp(&b.name)));
        queues
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_survives_json_and_unknown_or_missing_fields_do_no_harm() {
        let mut status = Status { version: "1.2.3".into(), uptime_ms: 5, ..Status::default() };
        status.queues.push(QueueStatus {
            name: "a".into(),
            oldest_age_ms: Some(7),
            ..QueueStatus::default()
        });
        status.traffic.dropped.insert("expired".into(), 3);
        status.health.state = HealthState::Degraded;
        let json = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<Status>(&json).unwrap(), status);
        let sparse: Status = serde_json::from_str(r#"{"version":"9","from_the_future":1}"#).unwrap();
        assert_eq!(sparse, Status { version: "9".into(), ..Status::default() });
    }

    #[test]
    fn only_the_largest_queues_are_listed_and_the_largest_comes_first() {
        let mut largest = LargestQueues::new(QUEUES_LISTED_MAX);
        let mut built = 0;
        for bytes in (0..3000u64).rev() {
            largest.offer(bytes, || {
                built += 1;
                QueueStatus { name: format!("q{bytes}"), bytes, ..QueueStatus::default() }
            });
        }
        largest.offer(u64::MAX, || QueueStatus {
            name: "top".into(),
            bytes: u64::MAX,
            ..QueueStatus::default()
        });
        let listed = largest.into_vec();
        assert_eq!(built, QUEUES_LISTED_MAX, "small queues cost no status");
        assert_eq!(listed.len(), QUEUES_LISTED_MAX);
        assert_eq!((listed[0].name.as_str(), listed[1].name.as_str()), ("top", "q2999"));
        assert_eq!(listed.last().unwrap().name, "q2001");
    }

    #[test]
    fn ready_and_degraded_serve_clients_and_live_does_not() {
        assert!(HealthState::Ready.is_ready() && HealthState::Degraded.is_ready());
        assert!(HealthState::Live.is_live() && !HealthState::Live.is_ready());
        assert!(!HealthState::NotLive.is_live());
    }
}
