//! Mistakes in the configuration of a bridge. Each message names the remedy.

use thiserror::Error;
use tidegate_model::bridge::VIA_PROPERTY;

use super::rules::TOPIC_BYTES_MAX;
use super::stamps::NAME_BYTES_MAX;

/// What is wrong with one key of a rule. An `example` is a name that would work.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum RuleError {
    #[error("{key} `{prefix}` must not contain wildcards: they belong in `filter`")]
    WildcardInPrefix { key: &'static str, prefix: String },
    #[error("the {side} filter `{filter}` {error}{hint}")]
    InvalidFilter { side: &'static str, filter: String, error: FilterError, hint: &'static str },
    #[error("`{0}` would write below $SYS: set another local_prefix")]
    WritesToSys(String),
    #[error(
        "cannot be used with `qos = 0`: stored messages are forwarded with QoS 1. Set `qos = 1`, or remove `keep_qos0`"
    )]
    KeepQos0WithQos0,
    #[error(
        "forwards retained messages over MQTT with QoS 0, and queues none: remove `qos`, `keep_qos0`, `retain` and \
         `remote_topic` from this rule, or remove `last_value_only`"
    )]
    NoLastValue,
    #[error("is the whole topic at the central broker, so remote_prefix has no meaning: remove one of them")]
    TopicWithPrefix,
    #[error("is empty: write the topic at the central broker, or remove the key")]
    EmptyTopic,
    #[error("`{0}` is not a topic: it must not contain +, # or a NUL character")]
    InvalidTopic(String),
    #[error("makes topics of {0} bytes, MQTT carries at most {TOPIC_BYTES_MAX}")]
    TopicTooLong(usize),
    #[error("MQTT 3.1.1 has no user properties: {remedy}")]
    NeedsMqtt5 { remedy: &'static str },
    #[error("must be the name of a user property, such as \"{example}\"")]
    InvalidProperty { example: &'static str },
    #[error("{VIA_PROPERTY} is reserved for loop detection: choose another name, such as \"{example}\"")]
    ReservedProperty { example: &'static str },
    #[error("this rule already adds a property `{0}`: choose another name")]
    DuplicateProperty(String),
    #[error("must be a JSON field name of 1 to {NAME_BYTES_MAX} bytes, such as \"time\"")]
    InvalidField,
    #[error("must be a header name of letters, digits, `-`, `_` or `.`, such as \"{example}\"")]
    InvalidHeader { example: &'static str },
    #[error("the header `{name}` is reserved: choose another name, such as \"{example}\"")]
    ReservedHeader { name: String, example: &'static str },
    #[error(
        "`{0}` does not say where the broker takes the messages: write remote_topic = \"/queue/NAME\" for one queue, \
         or remote_prefix = \"/queue/NAME.\" for one queue for each topic"
    )]
    InvalidDestination(String),
    #[error(
        "`{0}` is not a subject: it must not contain {1:?}; levels are separated by dots, such as \"sites.17.\""
    )]
    CharacterInSubject(String, char),
    #[error("`{0}` is not a subject: it has an empty level, * or >")]
    InvalidSubjectLevel(String),
}

/// Why a bridge cannot subscribe to a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum FilterError {
    #[error("is empty, too long or contains a NUL character")]
    Malformed,
    #[error("is a shared subscription, which cannot keep No Local and order")]
    Shared,
    #[error("has a `#` that is not alone in the last level")]
    MisplacedHash,
    #[error("has a `+` that is not alone in its level")]
    MisplacedPlus,
}
