//! The gate for reading: whether the ACL lets a session's client have a message.
//!
//! Every message passes it when it leaves for the client, so a withdrawn right also stops what waits:
//!
//! | the message comes from | asks |
//! |---|---|
//! | a publisher, a will, a transaction, a pack, the retained values, `$SYS` | [`Session::may_receive`] |
//! | the session's own queue, on disk or in memory | [`Session::may_receive`] |
//! | a shared subscription or a named queue, to the member whose turn it is | [`Session::may_take`] |
//! | a named queue, to a consumer with a selector or to a browser | [`Session::may_read_from_queue`] |
//!
//! Matching the rules for each message is costly. So
//! [`AccessControl`](crate::core::subscriptions::access::AccessControl) works out in advance whether the session
//! may read all that can reach it (`filtered`), and which groups it may not read as a whole (`suspended`).

use tidegate_model::{GroupKey, Message};

use super::Session;

impl Session {
    /// Whether the client may have a message that one of its own subscriptions matches, or has matched.
    #[inline(always)]
    pub(crate) fn may_receive(&self, message: &Message) -> bool {
        !self.filtered || self.may_read(message.topic())
    }

    /// Whether the client may have a message of `group` that matches the group's filter.
    #[inline]
    pub(crate) fn may_take(&self, group: GroupKey) -> bool {
        self.access.as_ref().is_none_or(|access| !access.suspended.contains(&group))
    }

    /// Whether the client may have a message that waits in the named queue `queue`. A dead letter, or a
    /// message that an operator has moved, has another `topic` than its queue.
    pub(crate) fn may_read_from_queue(&self, queue: &str, topic: &str) -> bool {
        self.rights().is_none_or(|rights| rights.reads_from_queue(queue, topic))
    }

    #[cold]
    fn may_read(&self, topic: &str) -> bool {
        self.rights().is_none_or(|rights| rights.read(topic).allowed)
    }
}
