//! What a central broker needs, in the words that the log, the status and the commands share.
//!
//! A central broker queues a limited number of messages for each consumer. It acknowledges further ones and
//! drops them, and the gateway cannot notice. A faster backlog fills that queue sooner, so advice names the
//! limit on messages in flight only behind the limit of the queue.

use tidegate_files::legacy::LegacyRejection;
use tidegate_model::text::signing::{self, TlsSide};

/// What to do about a central broker's certificate that no CA can make good.
pub const REPLACE_OR_PIN: &str = "Replace it at the central broker, or pin it by adding it to `ca_file`";
/// The command that pins such a certificate.
pub const PIN_COMMAND: &str = "openssl s_client -connect HOST:PORT </dev/null | openssl x509 >> CAFILE";

/// What else can be done about a rejected legacy certificate than its rejection says. Each command has an
/// indented line of its own.
pub fn legacy_remedies(rejection: LegacyRejection) -> String {
    let sentence = "In any case, a CA in `ca_file` can sign the central broker's request again";
    let sign = signing::advice(sentence, TlsSide::Server);
    match rejection {
        // Do not suggest pinning: a pinned certificate needs the right name and a long enough key too.
        LegacyRejection::OtherName | LegacyRejection::ShortKey => sign,
        _ => format!("{sign}\nYou can do that, or pin it until its next renewal:\n  {PIN_COMMAND}"),
    }
}

/// The lines for the `mosquitto.conf` of a central Mosquitto, as in `docs/central-brokers.md`.
///
/// The queue has a limit, because with `max_queued_messages 0` Mosquitto 2.0 closes the connection after each
/// message that its ACL rejects.
pub const MOSQUITTO_LINES: [&str; 3] =
    ["max_queued_messages 1000000", "max_inflight_messages 1000", "persistence true"];

/// What [`MOSQUITTO_LINES`] cost, as a sentence.
pub const MOSQUITTO_MEMORY: &str = "A full queue of small readings takes about 0.5 GB of Mosquitto's memory.";

/// The subjects to which the user of a NATS bridge must be allowed to subscribe, as in `docs/cluster.md`.
///
/// A bridge's inbox has four levels. All of `_INBOX.>` would also show a site what applications fetch from
/// the stream: the readings of the other sites.
pub const NATS_INBOXES: &str = "_INBOX.*.*.*";

/// The remedy, in whole sentences, for a Receive Maximum that slows a backlog.
pub fn raise_receive_maximum() -> String {
    let [queue, in_flight, _] = MOSQUITTO_LINES;
    format!(
        "First lengthen the consumers' queues at the central broker, or it drops what they cannot take in \
         time. Then raise the limit in flight. For Mosquitto: {queue} and {in_flight}. {MOSQUITTO_MEMORY}"
    )
}

/// The exceptions to each advice to queue QoS 0 messages, to follow "if" or "unless". Many bridges lead to an
/// appliance, where three presses of "power" must not arrive after an outage.
pub const QOS0_EXCEPTIONS: &str =
    "a bridge carries commands, which would run late, or its far end does not acknowledge QoS 1";

/// The cure for a login that RabbitMQ, from version 4.3.7, rejects because of the bridge's stored session.
pub const CLEAN_START: &str = "RabbitMQ also rejects a login whose session has a filter that is now \
    forbidden. In that case, reload once with session_expiry = \"0s\", which deletes waiting commands, and then \
    restore the key.";

/// Why a bridge stays offline at a central broker that may speak only MQTT 3.1.1.
pub const NEEDS_MQTT5: &str = "The central broker may not speak MQTT 5.0. The bridge does not try 3.1.1, which would \
    strip the deadlines of commands, so messages stay queued. Enable MQTT 5.0 there, or remove deadline_property.";
