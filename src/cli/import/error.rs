//! Why a file, a line or a whole section of a Mosquitto configuration is not imported.
//!
//! Each message is written to follow the file or line in the report.

use std::io;
use std::ops::RangeInclusive;

use rustix::process::geteuid;
use tidegate_access::error::{HashError, UserNameError};
use tidegate_bridge::presence::StateTopicError;
use tidegate_files::links::LinkError;
use tidegate_files::rights::user_name;
use tidegate_files::text::TextError;
use tidegate_model::topic::TopicError;

use super::value::shown;

/// A file or folder cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("there is no such file; correct the path")]
    NoFile,
    #[error("there is no such folder; create it or remove the line")]
    NoFolder,
    #[error(
        "user {} may not read it; change its group or mode if the gateway runs as that user, or else use \
         sudo",
        user_name(geteuid().as_raw())
    )]
    Denied,
    #[error("{0}; name the file itself")]
    Link(LinkError),
    #[error("is a folder; name the file in it")]
    IsFolder,
    #[error("holds more than {0} files")]
    TooManyFiles(usize),
    #[error(transparent)]
    NotText(TextError),
    #[error("cannot be read: {0}")]
    Io(io::Error),
}

/// The value of a line cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("has no value")]
    Missing,
    /// What was expected, and the text in its place.
    #[error("expected {0}, found \"{found}\"", found = shown(.1))]
    Unexpected(&'static str, String),
    #[error("expected {} to {}, found {found}", .range.start(), .range.end())]
    OutOfRange { range: RangeInclusive<i64>, found: i64 },
    #[error("\"{}\" has no valid port", shown(.0))]
    Port(String),
    #[error("\"{}\" is not an address", shown(.0))]
    Host(String),
    #[error("expected one to three numbers of seconds")]
    BackoffCount,
    #[error("the second number ({most}) is less than the first ({least})")]
    BackoffOrder { least: i64, most: i64 },
    #[error("has no pattern")]
    NoPattern,
    #[error("has an opening quote without a closing one")]
    OpenQuote,
    #[error("has no space after the closing quote")]
    TextAfterQuote,
    #[error("an empty pattern needs a local and a remote topic after it")]
    EmptyPattern,
    #[error(
        "expected a QoS of 0, 1 or 2 after the direction, found \"{}\", which Mosquitto reads as QoS 0 \
         and not as a prefix; prefixes follow the QoS: topic PATTERN out 0 LOCAL REMOTE",
        shown(.0)
    )]
    Qos(String),
    #[error("the topic \"{topic}\" {1}", topic = shown(.0))]
    Filter(String, TopicError),
    #[error("a rule about $share/… has no effect: rules are about topics")]
    SharedFilter,
    #[error(transparent)]
    StateTopic(#[from] StateTopicError),
}

/// A line of a password file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PasswordLineError {
    #[error("expected USER:HASH, as mosquitto_passwd writes it")]
    NoColon,
    #[error(transparent)]
    User(#[from] UserNameError),
    #[error(transparent)]
    Hash(#[from] HashError),
}

/// Why one of Mosquitto's bridges cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum BridgeError {
    #[error("there are more than {0}")]
    TooMany(usize),
    #[error(
        "TLS with pre-shared keys is not supported; give the bridge a certificate or a password over TLS"
    )]
    PreSharedKey,
    #[error("it has no name")]
    NoName,
    #[error("it has no address: add a line such as `address HOST:PORT`")]
    NoAddress,
    #[error("it has no valid address")]
    NoValidAddress,
    #[error("it has no topic line that can be carried over: add one such as `topic # out 1`")]
    NoTopic,
    #[error("its client ID depends on this machine's host name, which is unknown: set remote_clientid")]
    NoHostName,
    #[error("{0} is a listener of this broker itself")]
    OwnListener(String),
    #[error("another bridge uses the same client ID at {0}: set another remote_clientid")]
    DuplicateClientId(String),
}
