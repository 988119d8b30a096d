//! The errors of an operator's work on queues.

use crate::status::QueueKind;

/// Why an operator's command on a queue has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperateError {
    /// No queue of that name.
    #[error("there is no queue of that name")]
    NoSuchQueue,
    /// The queue has consumers, or messages in flight.
    #[error("the queue has consumers or messages in flight: disconnect the consumers first")]
    InUse,
    /// The queue is defined in the configuration.
    #[error("the queue is defined in the configuration: remove it there first")]
    Defined,
    /// A dead letter does not name the queue that it came from.
    #[error("a message does not name its original queue: name a queue to move it to")]
    NoOrigin,
    /// The operator may not publish to this topic, which a move back amounts to.
    #[error(
        "this gateway's ACL does not let you write to {0}, so a message cannot return there: allow that in \
         access.acl_file, or move it with a command on the gateway"
    )]
    Denied(Box<str>),
    /// The durable STOMP subscription does not exist, or does not take the message.
    #[error(
        "there is no such durable subscription, or it does not take a message's topic: name a queue to move it to"
    )]
    NoSuchSubscription,
    /// The bridge that a message is to go to does not exist.
    #[error("there is no bridge of that name: name a queue to move the messages to")]
    NoSuchBridge,
    /// The bridge that a message is to go to does not carry its topic.
    #[error(
        "no `out` rule of that bridge matches the topic of a message, or its `exclude` does: change that, \
         or name another queue"
    )]
    NotCovered,
    /// The queue belongs to a bridge that is configured.
    #[error(
        "the queue belongs to a bridge: remove the bridge from the configuration first, or purge the queue"
    )]
    OfBridge,
    /// The command does not apply to the queue of a session or a shared subscription.
    #[error(
        "the queue of a session or a shared subscription gets messages only by subscribing, and ends with its \
         subscribers: it can be read and purged, but not moved, deleted or added to"
    )]
    OfSubscribers,
    /// The session ends with its connection.
    #[error(
        "that session is not persistent, so its queue cannot be read or purged: it ends with the connection"
    )]
    NotPersistent,
    /// A subscriber may have the message, and has not acknowledged it.
    #[error("what was sent and is not yet acknowledged cannot be withdrawn, because the client may have it")]
    AlreadySent,
    /// The position of a search is no longer valid.
    #[error("the queue has moved from memory to disk meanwhile: try again")]
    Renumbered,
    /// The conditions may select other messages now than when they were counted.
    #[error("the gateway was reloaded or its clock was set since the messages were counted: try again")]
    Outdated,
    /// The queue's next messages are in a backlog file that is unavailable.
    #[error(
        "the next messages are in a backlog file that is unavailable: tidegate status says why, and what to do"
    )]
    Unavailable,
    /// The target is the queue itself.
    #[error("a message cannot be moved to the queue that it is in")]
    SameQueue,
    /// An imported message has an invalid topic.
    #[error("a message has an invalid topic")]
    BadTopic,
    /// An imported message would not fit into one record of the write-ahead log.
    #[error(
        "a message is too large for this store: leave it out, or use a store that was created with a larger \
         `store.ring`"
    )]
    TooLarge,
    /// The target queue is at its `messages_max` or `bytes_max`.
    #[error("the target queue is full")]
    TargetFull {
        /// Whose queue it is.
        kind: QueueKind,
        /// The topic of a named queue, or else the client identifier of the queue's session.
        queue: Box<str>,
    },
    /// The file of the target queue has no room.
    #[error("the disk is full for the target queue: free space, or raise `disk_max` if that is set")]
    DiskFull,
    /// No queue can have the target's name.
    #[error("the name of the target queue is invalid: it must be a topic without wildcards")]
    BadTargetName,
    /// No further named queue can be created.
    #[error(
        "the target queue cannot be created: delete another queue, or raise `limits.named_queues_max` or \
         `limits.subscriptions_memory_max`"
    )]
    TooManyQueues,
    /// A queue or the disk has no room for the messages of a dead pack.
    #[error("a queue or the disk is full, so a pack cannot be unpacked: tidegate status says which")]
    NoRoomForPack,
    /// A message would expire in the target queue at once.
    #[error("a message is older than the target queue's `age_max`: raise that, or name another queue")]
    TooOld,
    /// A dead pack is still damaged or forbidden.
    #[error("a pack still cannot be unpacked in full: correct what its dead-letter-detail says, or purge it")]
    BadPack,
    /// Nobody would get the messages of a dead pack.
    #[error("nobody would get the messages of a pack: subscribe to them or add an out rule, or purge it")]
    UnwantedPack,
    /// The rights of a dead pack's publisher are not known.
    #[error("the ACL of a pack's publisher applies, so it must be connected: try again when it is")]
    PublisherOffline,
    /// The store has to write or read first. The job continues with the next call.
    #[error("the store is busy: try again")]
    Busy,
}

impl OperateError {
    /// Whether the error concerns only one message, so that others of the same queue may still be moved.
    pub fn is_of_one_message(&self) -> bool {
        matches!(
            self,
            Self::NoOrigin
                | Self::Denied(_)
                | Self::NoSuchBridge
                | Self::NoSuchSubscription
                | Self::NotCovered
                | Self::SameQueue
                | Self::TooOld
                | Self::AlreadySent
                | Self::BadPack
                | Self::UnwantedPack
                | Self::PublisherOffline
        )
    }
}
