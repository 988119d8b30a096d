//! The counters of `[[unpack]]` for a status.

use tidegate_admin::report::unpack::UnpackStatus;
use tidegate_broker::UnpackStats;

pub(super) fn status(stats: UnpackStats) -> UnpackStatus {
    UnpackStatus {
        packs: stats.packs,
        pack_bytes: stats.pack_bytes,
        messages: stats.messages,
        message_bytes: stats.message_bytes,
        duplicates: stats.duplicates,
        pieces: stats.pieces,
        dead_letters: stats.dead_letters,
        refused: stats.refused,
        incomplete_messages: stats.incomplete_messages,
        incomplete_bytes: stats.incomplete_bytes,
        incomplete_dropped: stats.incomplete_dropped,
        topics: stats.topics,
    }
}
