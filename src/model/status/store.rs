//! The store in a status.

use serde::{Deserialize, Serialize};

use super::ByCause;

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

impl BacklogSnapshot {
    /// It is available, and takes no more.
    pub fn is_full(&self) -> bool {
        self.state == "full"
    }
}

/// What damage has cost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LossStatus {
    /// Messages that are lost.
    pub messages: u64,
    /// That is a lower bound.
    pub at_least: bool,
    /// What was damaged: `ring`, `file`, `backlog`, or `copy` for a file that was copied while in use.
    pub causes: Vec<String>,
    /// The same in sentences.
    pub text: String,
    /// What to do about the cause.
    pub remedy: String,
}
