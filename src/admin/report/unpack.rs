//! What `[[unpack]]` has done, in words.

use tidegate_model::status::UnpackStatus;

use super::table::bytes;

/// For a person at a terminal.
pub(super) fn lines(unpack: &UnpackStatus) -> [String; 3] {
    let UnpackStatus { packs, messages, duplicates, dead_letters, refused, pieces, topics, .. } = unpack;
    let (packed, unpacked) = (bytes(unpack.pack_bytes), bytes(unpack.message_bytes));
    [
        format!("packs {packs} ({packed}), messages {messages} ({unpacked}), pack topics {topics}"),
        format!("duplicates dropped {duplicates}, packs rejected {refused}, dead letters {dead_letters}"),
        format!(
            "pieces {pieces}, incomplete messages {} ({}), dropped incomplete {}",
            unpack.incomplete_messages,
            bytes(unpack.incomplete_bytes),
            unpack.incomplete_dropped
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;
    use crate::report::{metrics, table};

    #[test]
    fn only_a_gateway_that_unpacks_shows_the_bytes_before_and_after() {
        let unpack = UnpackStatus {
            packs: 2,
            pack_bytes: 2048,
            messages: 90,
            message_bytes: 10240,
            ..Default::default()
        };
        let status = Status { unpack: Some(unpack), ..Status::default() };
        assert!(table::render(&status).contains("packs 2 (2.0 KiB), messages 90 (10.0 KiB)"));
        assert!(metrics::render(status).contains("\ntidegate_unpack_message_bytes_total 10240\n"));
        assert!(!table::render(&Status::default()).contains("unpack"));
        assert!(!metrics::render(Status::default()).contains("unpack"));
    }
}
