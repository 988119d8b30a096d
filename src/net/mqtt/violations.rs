//! Describes MQTT protocol violations for the operator.

use tidegate_model::Protocol;
use tidegate_model::rejections::RejectionCause;
use tidegate_model::rejections::text::{escaped, grouped, plain};
use tidegate_mqtt::connection::Violation;
use tidegate_mqtt::error::{LimitExceeded, Malformed};
use tidegate_mqtt::{DecodeError, Version};

use super::{announced_topic, malformed_topic};
use crate::adapter::Misbehavior;
use crate::detect::wrong_port;

/// The most bytes of a topic that the text of a rejection shows.
const TOPIC_BYTES_MAX: usize = 64;

/// Describes the violation in the packet at the front of `input`. `is_open` says whether the client has
/// logged in.
#[cold]
pub(super) fn misbehavior(violation: &Violation, input: &[u8], is_open: bool) -> Box<Misbehavior> {
    if !is_open && let Some((cause, detail)) = wrong_port(input, Protocol::Mqtt) {
        return Box::new(Misbehavior { cause, detail });
    }
    Box::new(match violation {
        Violation::Decode(DecodeError::LimitExceeded(LimitExceeded::PacketBytes { bytes, bytes_max })) => {
            let key = if is_open { "limits.packet_max" } else { "limits.packet_before_login_max" };
            let to = topic(input).map_or_else(String::new, |topic| format!(" for the topic {topic}"));
            let bytes = grouped((*bytes).into());
            let bytes_max = grouped((*bytes_max).into());
            let detail = format!("a packet of {bytes} bytes{to}, and {key} is {bytes_max}");
            Misbehavior { cause: RejectionCause::TooLarge, detail }
        }
        Violation::ReceiveMaximum => {
            let detail = format!("{violation}: more unacknowledged messages than limits.receive_max allows");
            Misbehavior { cause: RejectionCause::Protocol, detail }
        }
        Violation::TopicAlias(1..) => Misbehavior {
            cause: RejectionCause::Protocol,
            detail: format!("{violation}: it is above limits.topic_aliases_max"),
        },
        other => Misbehavior { cause: RejectionCause::Protocol, detail: other.to_string() },
    })
}

/// Shows the topic, if the packet at the front of `input` is malformed because of it.
#[cold]
pub(super) fn add_malformed_topic(
    misbehavior: &mut Misbehavior,
    violation: &Violation,
    input: &[u8],
    version: Option<Version>,
) {
    use Malformed::{NulCharacter, TopicFilter, TopicName, Utf8};
    let Violation::Decode(DecodeError::Malformed(Utf8 | NulCharacter | TopicName(_) | TopicFilter(_))) =
        violation
    else {
        return;
    };
    if misbehavior.cause == RejectionCause::Protocol
        && let Some(topic) = malformed_topic::find(input, version)
    {
        misbehavior.detail = format!("{violation}: \"{}\"", escaped(topic, TOPIC_BYTES_MAX));
    }
}

/// The topic of a PUBLISH whose end has not arrived.
fn topic(input: &[u8]) -> Option<Box<str>> {
    announced_topic(input).filter(|topic| !topic.is_empty()).map(|topic| plain(topic, TOPIC_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn too_large() -> Violation {
        let limit = LimitExceeded::PacketBytes { bytes: 1_500_040, bytes_max: 1 << 20 };
        Violation::Decode(DecodeError::LimitExceeded(limit))
    }

    #[test]
    fn a_packet_that_is_too_large_is_named_with_its_size_its_topic_and_the_key() {
        let start = b"\x30\xe4\xc6\x5b\0\x0dzigbee/bridge[{\"a\":1";
        let about = misbehavior(&too_large(), start, true);
        assert_eq!(about.cause, RejectionCause::TooLarge);
        let expected =
            "a packet of 1,500,040 bytes for the topic zigbee/bridge, and limits.packet_max is 1,048,576";
        assert_eq!(about.detail, expected);
        let cut = misbehavior(&too_large(), &start[..9], true);
        assert_eq!(cut.detail, "a packet of 1,500,040 bytes, and limits.packet_max is 1,048,576");
        assert!(misbehavior(&too_large(), start, false).detail.contains("packet_before_login_max"));
    }

    #[test]
    fn another_protocol_before_the_login_is_reported_as_the_wrong_port() {
        let violation = Violation::SecondConnect;
        assert_eq!(misbehavior(&violation, b"\x16\x03\x01", false).cause, RejectionCause::TlsOnPlain);
        assert_eq!(misbehavior(&violation, b"\x16\x03\x01", true).cause, RejectionCause::Protocol);
    }

    #[test]
    fn a_violation_of_an_announced_limit_names_its_key() {
        let detail = |violation| misbehavior(&violation, b"", true).detail;
        assert!(detail(Violation::ReceiveMaximum).contains("limits.receive_max"));
        assert!(detail(Violation::TopicAlias(99)).contains("limits.topic_aliases_max"));
        assert!(!detail(Violation::TopicAlias(0)).contains("limits."));
    }
}
