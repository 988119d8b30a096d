//! The outcomes of commands, and why the broker rejects or closes a connection.

use crate::message::Qos;

/// The outcome of a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PublishOutcome {
    /// Stored in every queue that wants it.
    Accepted,
    /// Accepted; nobody has subscribed to it.
    NoSubscribers,
    /// Rejected: a queue or the disk is full and the policy is to reject.
    QuotaExceeded,
    /// Rejected: the topic may not be published to.
    TopicInvalid,
    /// Rejected by the ACL.
    NotAuthorized,
    /// Rejected: the payload is larger than the limit.
    TooLarge,
    /// Rejected: the message is a pack of which nothing may be unpacked. Its publisher must keep the messages,
    /// so this is never acknowledged as a success.
    PackRejected,
}

/// The outcome of subscribing to one filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SubscribeOutcome {
    /// Granted with this quality of service.
    Granted(Qos),
    /// The filter is malformed.
    FilterInvalid,
    /// A limit is reached.
    QuotaExceeded,
    /// Rejected by the ACL.
    NotAuthorized,
    /// A shared subscription with No Local (MQTT-3.8.3-4).
    SharedNoLocal,
}

/// The outcome of a [`ClientCommand::Consume`](super::ClientCommand::Consume).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConsumeOutcome {
    /// Messages may follow.
    Started,
    /// The topic names no queue.
    NameInvalid,
    /// The session has a consumer of this name.
    AlreadyThere,
    /// A limit is reached, or the store is full and the queue does not exist.
    QuotaExceeded,
    /// Rejected by the ACL.
    NotAuthorized,
    /// The queue would stay empty, because its name means something else to programs for ActiveMQ.
    ActiveMqName(ActiveMqName),
}

/// A name by which a consumer at ActiveMQ gets the messages that were sent to another name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ActiveMqName {
    /// Destination options, as in `jobs?consumer.exclusive=true`.
    Options,
    /// A consumer's queue of a virtual topic, as in `Consumer.billing.VirtualTopic.orders`.
    VirtualTopic,
}

impl ActiveMqName {
    /// What the name of a queue means to ActiveMQ. `None`: the same as here.
    pub fn of(name: &str) -> Option<Self> {
        if name.contains("?consumer.") {
            return Some(Self::Options);
        }
        name.strip_prefix("Consumer.")?.contains(".VirtualTopic.").then_some(Self::VirtualTopic)
    }

    /// The rejection of a subscription to such a name, with what to use instead.
    pub fn rejection(self) -> &'static str {
        match self {
            Self::Options => {
                "the subscription is rejected: options behind the name of a queue are not read; subscribe to \
                 the plain name, and use headers such as exclusive, prefetch-count and consumer-priority"
            }
            Self::VirtualTopic => {
                "the subscription is rejected: there are no virtual topics; declare this queue in a \
                 [[queue_def]], and name the topic in its key bind"
            }
        }
    }
}

/// The outcome of a transaction command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransactOutcome {
    /// Success; a commit is durable.
    Done,
    /// A transaction of this name exists or existed.
    AlreadyOpen,
    /// The opposite was decided before.
    DecidedOtherwise,
    /// No transaction of this name is open.
    Unknown,
    /// No such delivery is in flight.
    DeliveryUnknown,
    /// There are too many transactions, or this one is too large.
    LimitExceeded,
    /// A message of the transaction may not be published. A commit has then ended the transaction without
    /// effect; after an `Act`, the transaction can only be aborted.
    Rejected(PublishOutcome),
}

/// Why a connection request was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LoginRejection {
    /// The client identifier is too long.
    ClientIdInvalid,
    /// The client identifier is empty, and the listener requires one.
    ClientIdMissing,
    /// The listener does not accept this version of the protocol.
    Version,
    /// A limit is reached, or the store is full.
    QuotaExceeded,
    /// The will's topic is invalid.
    WillInvalid,
    /// The will's payload is larger than the limit.
    WillTooLarge,
    /// Rejected by the ACL.
    NotAuthorized,
    /// The user is unknown, or its password or token is wrong.
    BadCredentials,
    /// The authentication method is not supported.
    BadMethod,
    /// Too many logins wait, or too many have failed from the client's address. The client may retry later.
    Busy,
}

/// Why the broker ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// The same client identifier connected again.
    TakenOver,
    /// The process stops.
    ShuttingDown,
    /// An operator disconnected the client.
    Administrative,
    /// The command does not fit the connection's state: a bug in the peer.
    ProtocolViolation,
    /// A limit is reached.
    QuotaExceeded,
    /// The client's login is no longer valid: the token has expired, or the user was removed.
    NotAuthorized,
}
