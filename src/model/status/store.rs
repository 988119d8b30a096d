//! The store in a status.

use serde::{Deserialize, Serialize};

use super::CountsByCause;
use crate::text::remedy::Remedy;

/// The store's space, and its counters since it was opened.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoreStatus {
    /// Group commits.
    pub commits: u64,
    /// Syncs to the device, by cause.
    pub syncs: CountsByCause,
    /// Bytes written to the file, by cause.
    pub bytes_written: CountsByCause,
    /// Messages enqueued; one message for several queues counts once for each.
    pub messages_enqueued: u64,
    /// Messages removed from their queues: acknowledged, expired, dropped or purged.
    pub messages_settled: u64,
    /// Sizes of the enqueued messages' bodies, in bytes.
    pub message_bytes: u64,
    /// All bytes written divided by the messages enqueued or retained; 0 before the first one.
    pub bytes_written_per_message: f64,
    /// Bytes of the write-ahead log that await a checkpoint.
    pub ring_used_bytes: u64,
    /// Size of the write-ahead log in bytes.
    pub ring_size_bytes: u64,
    /// Checkpoints, which move waiting messages out of the write-ahead log.
    pub checkpoints: u64,
    /// Space that the file takes on the disk, in bytes.
    pub file_bytes: u64,
    /// The used part of the disk space for messages, in bytes.
    pub used_bytes: u64,
    /// The free part of the disk space for messages, in bytes; `None`: not known.
    pub room_bytes: Option<u64>,
    /// Whether the store has room for more messages.
    pub capacity: StoreCapacity,
    /// The path to which a damaged store was renamed. Set until an operator acknowledges the damage.
    pub set_aside: Option<String>,
    /// What was lost to damage of the store. Set until an operator acknowledges the damage.
    pub loss: Option<LossStatus>,
    /// The backlog files of `[[backlog]]`.
    pub backlogs: Vec<BacklogSnapshot>,
}

impl StoreStatus {
    /// Sum of the bytes written.
    pub fn bytes_written_total(&self) -> u64 {
        self.bytes_written.values().sum()
    }

    /// Sum of the syncs.
    pub fn syncs_total(&self) -> u64 {
        self.syncs.values().sum()
    }
}

/// Whether the store has room for more messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreCapacity {
    /// The store has room.
    #[default]
    Free,
    /// The disk or the disk budget is full.
    Full,
}

/// A backlog file: a second file for the long backlogs of the queues that name it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BacklogSnapshot {
    /// The name of the `[[backlog]]` in the configuration.
    pub name: String,
    /// The path of the file.
    pub file: String,
    /// `in_use`, `full`, or why the file is unavailable: `missing`, `exchanged`, `stale`, `ahead`, `foreign`
    /// or `failed`.
    pub state: String,
    /// Why the file is unavailable and what to do, as text for a person; `None`: the file is in use.
    pub away: Option<String>,
    /// `away` as steps, for the problem in the overview.
    #[serde(skip)]
    pub steps: Remedy,
    /// Stored size of the messages in the file, in bytes.
    pub stored_bytes: u64,
    /// Disk space used by the file, in bytes.
    pub file_bytes: u64,
    /// Bytes written to the file.
    pub bytes_written: u64,
    /// Queues that have messages in the file.
    pub queues: u64,
}

impl BacklogSnapshot {
    /// Whether the file is available but has no room for more messages.
    pub fn is_full(&self) -> bool {
        self.state == "full"
    }
}

/// What was lost to damage of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossStatus {
    /// Messages that are lost.
    pub messages: u64,
    /// Whether `messages` is only a lower bound.
    pub at_least: bool,
    /// What was damaged: `ring` (the write-ahead log), `file`, `backlog`, or `copy` for a file that was
    /// copied while in use.
    pub causes: Vec<String>,
    /// The loss and its causes, in sentences for a person.
    pub text: String,
    /// What to do about the cause.
    pub remedy: String,
    /// `remedy` as steps, for the problem in the overview.
    #[serde(skip)]
    pub steps: Remedy,
}
