//! What the bridge can find out about JetStream beside the acknowledgements themselves.
//!
//! A server reports "no responders" only if nobody subscribes to the subject. With a plain subscriber and no
//! stream it is silent. So when the oldest message stays unacknowledged, the bridge asks which streams take
//! its subject. The response counts only if the message is still unacknowledged when it arrives: on a slow
//! uplink the acknowledgement comes first.

use bytes::BytesMut;
use serde::Deserialize;

use super::codec;
use crate::requests::MessageTag;

/// The JetStream API that lists stream names.
pub(crate) const NAMES_SUBJECT: &str = "$JS.API.STREAM.NAMES";
/// The last token of the reply subject for a request to [`NAMES_SUBJECT`].
pub(crate) const NAMES_REPLY: &str = "streams";
/// The fewest checks for missing acknowledgements, one each second, between two requests for stream names.
const CHECKS_SKIPPED: u8 = 15;

/// Asks JetStream whether any stream captures the subject of a message that stays unacknowledged.
#[derive(Debug, Default)]
pub(crate) struct StreamLookup {
    /// The oldest unacknowledged message at the previous periodic check. If it is still the oldest at the
    /// next, its stream may be missing.
    oldest: Option<MessageTag>,
    /// The message for whose subject the stream names were requested, until the reply arrives.
    requested: Option<MessageTag>,
    skipped: u8,
    /// Whether the server forbids this user to list streams.
    pub is_forbidden: bool,
}

impl StreamLookup {
    /// Appends a request for the streams that capture `subject`, if the oldest unacknowledged message, `tag`,
    /// is the same as at the previous call. Sends none while an earlier request is recent or pending.
    pub(crate) fn check(&mut self, tag: MessageTag, subject: &str, inbox: &str, out: &mut BytesMut) {
        self.skipped = self.skipped.saturating_sub(1);
        if self.oldest.replace(tag) != Some(tag) || self.skipped > 0 || self.requested.is_some() {
            return;
        }
        self.requested = Some(tag);
        self.skipped = CHECKS_SKIPPED;
        let reply = format!("{inbox}{NAMES_REPLY}");
        let request = serde_json::json!({ "subject": subject });
        codec::publish(NAMES_SUBJECT, Some(&reply), &codec::headers([]), request.to_string().as_bytes(), out);
    }

    /// Ends the pending request for stream names. Returns the message whose subject it asked about.
    pub(crate) fn finish(&mut self) -> Option<MessageTag> {
        self.requested.take()
    }
}

/// Whether `reply` says that no stream captures the subject.
pub(crate) fn lists_no_stream(reply: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Names {
        total: u64,
        error: Option<serde::de::IgnoredAny>,
    }

    serde_json::from_slice::<Names>(reply).is_ok_and(|names| names.total == 0 && names.error.is_none())
}

/// Notices that a stream has stored messages in another order than they were sent in. That happens when it
/// rejects one message and stores those behind it.
#[derive(Debug, Default)]
pub(crate) struct StreamOrderCheck {
    /// The previous acknowledgement: message, stream and sequence number.
    previous: Option<(MessageTag, String, u64)>,
}

impl StreamOrderCheck {
    /// Records that `stream` has stored the message `tag` at `sequence`. Returns a warning if the previously
    /// acknowledged message was sent earlier but stored later.
    pub(crate) fn acknowledged(&mut self, tag: MessageTag, stream: String, sequence: u64) -> Option<String> {
        let is_reordered = self.previous.as_ref().is_some_and(|(previous_tag, previous_stream, previous)| {
            *previous_tag < tag && *previous > sequence && *previous_stream == stream
        });
        let warning = is_reordered.then(|| {
            format!(
                "the stream {} has stored messages out of order, after it rejected an earlier one: raise \
                 its limits, or set window = 1",
                super::one_line(&stream)
            )
        });
        self.previous = Some((tag, stream, sequence));
        warning
    }
}
