//! How far the takeover has come and what it has counted, and the row that keeps both.
//!
//! ```text
//! Broker  "mosquitto-db" -> digest of the file (32 bytes) | finished u8 | varints: records, then all counts
//! ```

use std::fmt;

use tidegate_model::RecoveredState;
use tidegate_model::storage::RowSpace;
use tidegate_model::varint::{put_varint, take_varint};

pub(super) const ROW_KEY: &[u8] = b"mosquitto-db";

/// What is taken over. The discriminant is the place of its count in the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImportedKind {
    Retained,
    Session,
    Subscription,
    Queued,
    Backlog,
}

/// The label of each count, in the order of [`ImportedKind`].
const TAKEN: [&str; 5] =
    ["retained values", "sessions", "subscriptions", "messages for clients", "messages for bridges"];

/// Why something is not taken over. The discriminant is the place of its count in the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeftOutReason {
    TooLarge,
    Limit,
    NoSession,
    NoRule,
    Qos0,
    Missing,
}

/// The text of each reason, in the order of [`LeftOutReason`].
const LEFT_OUT: [&str; 6] = [
    "messages are larger than limits.packet_max (max_packet_size in a mosquitto.conf)",
    "sessions, subscriptions or messages have an invalid name or exceed a bound of [limits]",
    "messages waited for an expired session, or for a bridge that no bridge.mosquitto_client_id names",
    "messages waited for a bridge that has no `out` rule for their topics",
    "messages of QoS 0 waited for clients, for which QoS 0 is not queued",
    "messages are named in the file, but missing from it",
];

/// The state of a takeover. Its `Display` lists what has been imported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TakeoverProgress {
    /// Identifies the content of the file.
    pub digest: [u8; 32],
    /// Whether the file was read to its end, or to its damage.
    pub is_finished: bool,
    /// The number of records that have been applied.
    pub(super) records: u64,
    pub(super) taken: [u64; TAKEN.len()],
    pub(super) left_out: [u64; LEFT_OUT.len()],
}

impl TakeoverProgress {
    /// The state at the start of the file with this `digest`.
    pub fn new(digest: [u8; 32]) -> Self {
        Self { digest, ..Self::default() }
    }

    /// What the store remembers; `None`: no takeover has begun.
    pub fn stored(recovered: &RecoveredState) -> Option<Self> {
        let (.., row) =
            recovered.rows.iter().find(|(space, key, _)| *space == RowSpace::Broker && **key == *ROW_KEY)?;
        let (digest, rest) = row.split_first_chunk()?;
        let (finished, mut rest) = rest.split_first()?;
        let mut progress = Self { is_finished: *finished != 0, ..Self::new(*digest) };
        let Self { records, taken, left_out, .. } = &mut progress;
        for number in std::iter::once(records).chain(taken).chain(left_out) {
            *number = take_varint(&mut rest)?;
        }
        Some(progress)
    }

    /// A sentence for each reason why something was left out.
    pub fn left_out(&self) -> impl Iterator<Item = String> {
        (0..LEFT_OUT.len()).filter_map(|reason| self.sentence(reason))
    }

    /// The sentence for the first reason for leaving something out that a higher limit would remove.
    pub fn left_out_by_limit(&self) -> Option<String> {
        [LeftOutReason::TooLarge, LeftOutReason::Limit]
            .into_iter()
            .find_map(|reason| self.sentence(reason as usize))
    }

    fn sentence(&self, reason: usize) -> Option<String> {
        let count = self.left_out[reason];
        (count > 0).then(|| format!("{count} {}", LEFT_OUT[reason]))
    }

    pub(super) fn encode(&self) -> Box<[u8]> {
        let mut row = self.digest.to_vec();
        row.push(self.is_finished.into());
        for number in std::iter::once(self.records).chain(self.taken).chain(self.left_out) {
            put_varint(&mut row, number);
        }
        row.into()
    }
}

impl fmt::Display for TakeoverProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> =
            self.taken.iter().zip(TAKEN).map(|(count, what)| format!("{count} {what}")).collect();
        f.write_str(&counts.join(", "))
    }
}
