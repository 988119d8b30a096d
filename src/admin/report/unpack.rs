//! What `[[unpack]]` has done, in words.

use tidegate_model::status::{FailingSite, UnpackStatus};
use tidegate_model::text::{cause, counted, span, topic};

use super::table::bytes;

/// The unpacker's lines in `tidegate status --all`.
pub fn lines(unpack: &UnpackStatus) -> Vec<String> {
    let UnpackStatus { packs, messages, duplicates, dead_letters, refused, pieces, topics, .. } = unpack;
    let packed = bytes(unpack.pack_bytes);
    let unpacked = bytes(unpack.message_bytes);
    let mut lines = vec![
        format!("packs {packs} ({packed}), messages {messages} ({unpacked}), sites {topics}"),
        format!("duplicates dropped {duplicates}, packs rejected {refused}, dead letters {dead_letters}"),
        format!(
            "pieces {pieces}, incomplete messages {} ({}), dropped incomplete {}",
            unpack.incomplete_messages,
            bytes(unpack.incomplete_bytes),
            unpack.incomplete_dropped
        ),
        format!(
            "receipts {}, out of sequence {}, messages rejected {}, not retained {}, packs dropped {}",
            unpack.receipts,
            unpack.out_of_sequence,
            unpack.rejected_messages,
            unpack.not_retained,
            unpack.dropped_packs
        ),
    ];
    lines.extend(unpack.failing.iter().map(failing));
    let more = unpack.failing_sites.saturating_sub(unpack.failing.len() as u64);
    if more > 0 {
        lines.push(format!("and {}", counted(more, "more site", "more sites")));
    }
    lines
}

/// A sentence, without its full stop, on how long and why a site has failed.
pub(super) fn failing(site: &FailingSite) -> String {
    format!("{} has failed for {}: {}", topic(&site.topic), span(site.age_ms / 1000), cause(&site.reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;
    use crate::report::metrics;

    #[test]
    fn only_a_gateway_that_unpacks_shows_the_bytes_before_and_after() {
        let unpack = UnpackStatus {
            packs: 2,
            pack_bytes: 2048,
            messages: 90,
            message_bytes: 10240,
            ..Default::default()
        };
        assert!(lines(&unpack)[0].starts_with("packs 2 (2.0 KiB), messages 90 (10.0 KiB)"));
        let status = Status { unpack: Some(unpack), ..Status::default() };
        assert!(metrics::render(status).contains("\ntidegate_unpack_message_bytes_total 10240\n"));
        assert!(!metrics::render(Status::default()).contains("unpack"));
    }
}
