//! How the broker answers commands, and why it refuses or closes a connection.

use crate::message::Qos;

/// What became of a published message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishOutcome {
    /// Safe in every queue that wants it.
    Accepted,
    /// Accepted; nobody has subscribed to it.
    NoSubscribers,
    /// Refused: a queue or the disk is full and the policy is to reject.
    QuotaExceeded,
    /// Refused: the topic may not be published to.
    TopicInvalid,
    /// Refused by access rules.
    NotAuthorized,
}

/// What became of one filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscribeOutcome {
    /// Granted with this quality of service.
    Granted(Qos),
    /// The filter is malformed.
    FilterInvalid,
    /// A limit is reached.
    QuotaExceeded,
    /// Refused by access rules.
    NotAuthorized,
    /// A shared subscription with No Local (MQTT-3.8.3-4).
    SharedNoLocal,
}

/// What became of a [`ClientCommand::Consume`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumeOutcome {
    /// Messages may follow.
    Started,
    /// The topic names no queue.
    NameInvalid,
    /// The session has a consumer of this name.
    AlreadyThere,
    /// A limit is reached, or the store is full and the queue does not exist.
    QuotaExceeded,
    /// Refused by access rules.
    NotAuthorized,
}

/// What became of a command about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactOutcome {
    /// As asked; after a commit it is durable.
    Done,
    /// There is one of this name, or was.
    AlreadyOpen,
    /// The opposite was decided before.
    DecidedOtherwise,
    /// No transaction of this name is open.
    Unknown,
    /// No such delivery is in flight.
    DeliveryUnknown,
    /// There are too many transactions, or this one is too large.
    LimitExceeded,
    /// A message may not be published: the transaction has ended without any effect, or, if it was just
    /// added, never has one.
    Refused(PublishOutcome),
}

/// Why a connection request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The client identifier is too long.
    ClientIdInvalid,
    /// A limit is reached, or the store is full.
    QuotaExceeded,
    /// The will's topic is no topic name.
    WillInvalid,
    /// Refused by access rules.
    NotAuthorized,
    /// The user is unknown, or its password or token is wrong.
    BadCredentials,
    /// The way in which it wants to prove who it is is not offered.
    BadMethod,
    /// Too many logins wait, or too many failed from its address: try later.
    Busy,
}

/// Why the broker ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The same client identifier connected again.
    TakenOver,
    /// The process stops.
    ShuttingDown,
    /// An operator asked for it.
    Administrative,
    /// The command does not fit the connection's state: a bug in the peer.
    ProtocolViolation,
    /// A limit is reached.
    QuotaExceeded,
    /// Its login no longer counts: the token has expired, or the user is gone.
    NotAuthorized,
}
