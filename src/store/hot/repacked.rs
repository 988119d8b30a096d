//! The result of repacking in a backlog file.

use tidegate_model::Seq;

/// The state of one queue in one backlog file after its segments there were repacked.
#[derive(Clone, Debug)]
pub struct RepackedPart {
    /// The number of the backlog file.
    pub(crate) file: u8,
    /// All messages in this file below this sequence number are settled.
    pub(crate) floor: Seq,
    /// Settled runs whose messages are still in the file's segments.
    pub(crate) runs: Vec<(Seq, Seq)>,
}
