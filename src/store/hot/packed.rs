//! The result of repacking in a backlog file.

use tidegate_model::Seq;

/// A queue in a file whose segments were repacked.
#[derive(Clone, Debug)]
pub struct PackedPart {
    /// The file, by its number.
    pub(crate) file: u8,
    /// Everything below is settled, as far as this file goes.
    pub(crate) floor: Seq,
    /// Settled runs whose messages are still there.
    pub(crate) runs: Vec<(Seq, Seq)>,
}
