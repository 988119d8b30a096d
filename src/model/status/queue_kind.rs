//! The kinds of queues, and the names that a queue of each kind has.
//!
//! A queue has three names. The broker's is its topic or its client ID, such as `$queue/orders` and `dash`.
//! Lists of the API have `orders` and `$client/dash`. People see its *label* beside its kind: `orders`, `dash`.
//!
//! A client may call itself `$queue/orders`, so the broker's name does not tell the kind.

use serde::{Deserialize, Serialize};

use crate::bridge::BRIDGE_PREFIX;
use crate::rejections::text::plain;
use crate::topic::{QUEUE_PREFIX, SHARE_PREFIX};

/// The prefix of the API's name for the queue of a session.
const CLIENT_PREFIX: &str = "$client/";
/// The prefix of a named queue in STOMP.
const STOMP_QUEUE_PREFIX: &str = "/queue/";

/// Whose queue it is: a bridge's, a session's, a shared subscription's, or a named one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueKind {
    /// The queue of a bridge.
    #[serde(rename = "link")]
    Bridge,
    /// The queue of a client's session, or of a durable subscription.
    #[default]
    #[serde(rename = "client")]
    Session,
    /// The queue of a shared subscription.
    #[serde(rename = "share")]
    Shared,
    /// A named queue that gets dead letters.
    #[serde(rename = "dead")]
    DeadLetters,
    /// A named queue, or a kind that a later release has added.
    #[serde(rename = "queue", other)]
    Named,
}

impl QueueKind {
    /// Every variant.
    pub const ALL: [Self; 5] = [Self::Bridge, Self::Session, Self::Shared, Self::DeadLetters, Self::Named];

    /// The kind and the label that a request asks for with this name of the API.
    pub fn parse(api_name: &str) -> (Self, &str) {
        let prefixed = |kind: Self| Some((kind, api_name.strip_prefix(kind.prefix())?));
        [Self::Bridge, Self::Session, Self::Shared]
            .into_iter()
            .find_map(prefixed)
            .unwrap_or((Self::Named, api_name))
    }

    /// Whether only subscriptions fill the queue: it is that of a session or of a shared subscription.
    pub fn is_of_subscribers(self) -> bool {
        matches!(self, Self::Session | Self::Shared)
    }

    /// The label of the queue that the broker calls `name`.
    pub fn label(self, name: &str) -> &str {
        name.strip_prefix(self.broker_prefix()).unwrap_or(name)
    }

    /// The broker's name of the queue with this `label`.
    pub fn broker_name(self, label: &str) -> String {
        format!("{}{label}", self.broker_prefix())
    }

    /// The API's name of the queue that the broker calls `name`.
    pub fn api_name(self, name: &str) -> String {
        format!("{}{}", self.prefix(), self.label(name))
    }

    /// The queue that the broker calls `name` in a sentence, such as `the queue jobs`. Its label is cut to
    /// `bytes_max`.
    pub fn owner(self, name: &str, bytes_max: usize) -> String {
        let what = match self {
            Self::Bridge => "the bridge ",
            Self::Session => "",
            Self::Shared => "the shared subscription ",
            Self::DeadLetters | Self::Named => "the queue ",
        };
        format!("{what}{}", plain(self.label(name), bytes_max))
    }

    /// Whether a user who types `wanted` may mean the queue of this kind with this `label`. The name of a
    /// bridge stands for the queues of all its central brokers.
    pub fn is_called(self, label: &str, wanted: &str) -> bool {
        let unprefixed = match self {
            Self::Named | Self::DeadLetters => without_queue_prefix(wanted),
            _ => wanted.strip_prefix(self.prefix()),
        };
        let bridge = if self == Self::Bridge { label.split('/').next() } else { None };
        [Some(wanted), unprefixed].into_iter().flatten().any(|name| name == label || Some(name) == bridge)
    }

    /// The kind in a column of a list.
    pub fn word(self) -> &'static str {
        match self {
            Self::Named => "queue",
            Self::Shared => "shared",
            _ => self.name(),
        }
    }

    /// The kind in a sentence.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Named => "named queue",
            Self::Session => "session",
            Self::Shared => "shared subscription",
            Self::DeadLetters => "dead letters",
        }
    }

    /// The kind's name in JSON, which never changes.
    pub fn code(self) -> &'static str {
        match self {
            Self::Bridge => "link",
            Self::Named => "queue",
            Self::Session => "client",
            Self::Shared => "share",
            Self::DeadLetters => "dead",
        }
    }

    /// What stands before the label in the API's name.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Bridge => BRIDGE_PREFIX,
            Self::Named | Self::DeadLetters => "",
            Self::Session => CLIENT_PREFIX,
            Self::Shared => SHARE_PREFIX,
        }
    }

    /// What stands before the label in the broker's name.
    fn broker_prefix(self) -> &'static str {
        match self {
            Self::Named | Self::DeadLetters => QUEUE_PREFIX,
            Self::Session => "",
            Self::Bridge | Self::Shared => self.prefix(),
        }
    }
}

/// The name of a named queue in its MQTT topic or STOMP destination. `None`: `name` is neither.
pub fn without_queue_prefix(name: &str) -> Option<&str> {
    name.strip_prefix(QUEUE_PREFIX).or_else(|| name.strip_prefix(STOMP_QUEUE_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::QueueKind::{Bridge, Named, Session, Shared};
    use super::*;

    /// Each queue's kind, its name in the broker, in the API, and in a sentence.
    const QUEUES: [(QueueKind, &str, &str, &str); 5] = [
        (Named, "$queue/orders", "orders", "the queue orders"),
        (Bridge, "$bridge/dc/a", "$bridge/dc/a", "the bridge dc/a"),
        (Session, "orders", "$client/orders", "orders"),
        (Session, "$queue/jobs", "$client/$queue/jobs", "$queue/jobs"),
        (Shared, "$share/crew/jobs/#", "$share/crew/jobs/#", "the shared subscription crew/jobs/#"),
    ];

    #[test]
    fn the_names_of_a_queue_follow_from_its_kind() {
        for (kind, name, api_name, owner) in QUEUES {
            assert_eq!([kind.api_name(name), kind.owner(name, 48)], [api_name, owner]);
            assert_eq!(QueueKind::parse(api_name), (kind, kind.label(name)));
            assert_eq!(kind.broker_name(kind.label(name)), name);
        }
    }

    #[test]
    fn a_prefix_in_a_typed_name_selects_the_kind() {
        for (wanted, expected) in [
            ("orders", &["orders", "$client/orders"][..]),
            ("$queue/orders", &["orders"]),
            ("/queue/orders", &["orders"]),
            ("$client/orders", &["$client/orders"]),
            ("dc", &["$bridge/dc/a"]),
            ("$bridge/dc/a", &["$bridge/dc/a"]),
            ("crew/jobs/#", &["$share/crew/jobs/#"]),
            ("crew", &[]),
            ("jobs", &[]),
        ] {
            let called = QUEUES.iter().filter(|(kind, name, ..)| kind.is_called(kind.label(name), wanted));
            assert_eq!(Vec::from_iter(called.map(|queue| queue.2)), expected, "{wanted}");
        }
    }

    #[test]
    fn json_has_the_code_of_a_kind() {
        for kind in QueueKind::ALL {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.code());
        }
        assert_eq!(serde_json::from_str::<QueueKind>(r#""of a later release""#).unwrap(), Named);
    }
}
