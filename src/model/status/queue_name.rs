//! The full name of a queue, which says its kind: `$queue/NAME`, `$bridge/NAME`, `$client/ID` or `$share/…`.
//!
//! Only a person's bare name is ambiguous, and it is resolved once, where a command or a request comes in. It means
//! the named queue, or else the bridge of that name, and never a session. So a queue that is made or deleted
//! afterwards cannot turn a purge or a move to another queue.

use std::fmt;
use std::ops::Deref;

use super::{QueueKind, without_queue_prefix};
use crate::bridge::queue_names::BridgeQueueSelector;
use crate::limits::DURABLE_SUBSCRIPTION_PREFIX;
use crate::topic::QUEUE_PREFIX;

/// A name that stands for the queues of one kind. A bridge's may select several, see [`BridgeQueueSelector`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueName(String);

impl QueueName {
    /// The kind and the label in a name that needs no resolving, such as a `dead-letter-origin`. There, a bare name
    /// is always a named queue.
    pub fn split(name: &str) -> (QueueKind, &str) {
        name.strip_prefix(QUEUE_PREFIX)
            .map_or_else(|| QueueKind::parse(name), |label| (QueueKind::Named, label))
    }

    /// Whether the name says its kind, so that no list of queues is needed to resolve it.
    pub fn is_full(name: &str) -> bool {
        Self::split(name).1.len() < name.len()
    }

    /// The named queue with this label.
    pub fn named(label: &str) -> Self {
        Self(QueueKind::Named.broker_name(label))
    }

    /// What a person means by `typed`, given the kind and the API's name of each queue.
    pub fn resolve<'a>(typed: &str, mut queues: impl Iterator<Item = (QueueKind, &'a str)> + Clone) -> Self {
        if Self::is_full(typed) {
            return Self(typed.to_owned());
        }
        let named = Self::named(typed);
        let bridge = Self(QueueKind::Bridge.broker_name(typed));
        if queues.clone().any(|(kind, name)| named.selects(kind, name)) {
            named
        } else if queues.any(|(kind, name)| bridge.selects(kind, name)) {
            bridge
        } else {
            without_queue_prefix(typed).map_or_else(|| typed.into(), Self::named)
        }
    }

    /// As [`resolve`](Self::resolve), for the target of a move. A bare name never means the bridge that the messages
    /// come `from`, unless that was typed alike: one word means one queue.
    pub fn resolve_target<'a>(
        typed: &str,
        from: &str,
        mut queues: impl Iterator<Item = (QueueKind, &'a str)> + Clone,
    ) -> Self {
        let [target, source] = [typed, from].map(|name| Self::resolve(name, queues.clone()));
        let is_source = queues.any(|(kind, name)| target.selects(kind, name) && source.selects(kind, name));
        if is_source && typed != from && !Self::is_full(typed) { Self::named(typed) } else { target }
    }

    /// The kind of the queues. A dead-letter queue is a named one.
    pub fn kind(&self) -> QueueKind {
        Self::split(self).0
    }

    /// The name as lists have it: that of a named queue has no prefix.
    pub fn in_lists(&self) -> &str {
        self.strip_prefix(QUEUE_PREFIX).unwrap_or(self)
    }

    /// Whether this name stands for the queue of this `kind` that lists call `name`.
    pub fn selects(&self, kind: QueueKind, name: &str) -> bool {
        match (self.kind(), kind) {
            (QueueKind::Bridge, QueueKind::Bridge) => {
                BridgeQueueSelector::parse(self).is_some_and(|bridge| bridge.contains(name))
            }
            (own, _) => {
                let is_of_kind = own == kind || (own, kind) == (QueueKind::Named, QueueKind::DeadLetters);
                is_of_kind && self.in_lists() == name
            }
        }
    }
}

/// Reads a name as [`QueueName::split`] does. That of a durable subscription stays bare: as a target, it means that
/// subscription.
impl From<&str> for QueueName {
    fn from(name: &str) -> Self {
        let stays = Self::is_full(name) || name.starts_with(DURABLE_SUBSCRIPTION_PREFIX);
        if stays { Self(name.to_owned()) } else { Self::named(name) }
    }
}

impl Deref for QueueName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::QueueKind::{Bridge, DeadLetters, Named, Session};
    use super::*;

    const QUEUES: [(QueueKind, &str); 9] = [
        (Bridge, "$bridge/dc/a"),
        (Bridge, "$bridge/dc/a:high"),
        (Bridge, "$bridge/dc/b"),
        (Bridge, "$bridge/dc2"),
        (Bridge, "$bridge/jobs"),
        (DeadLetters, "jobs"),
        (Named, "$bridge/dc2"),
        (Named, "/queue/old"),
        (Session, "$client/pump"),
    ];

    #[test]
    fn a_name_selects_queues_of_one_kind() {
        for (typed, full, selected) in [
            ("dc", "$bridge/dc", &QUEUES[..3]),
            ("$bridge/dc:unmatched", "$bridge/dc:unmatched", &QUEUES[..3]),
            ("$bridge/dc/a:normal", "$bridge/dc/a:normal", &QUEUES[..1]),
            ("dc:high", "$bridge/dc:high", &QUEUES[1..2]),
            ("$bridge/dc2", "$bridge/dc2", &QUEUES[3..4]),
            ("$bridge/jobs", "$bridge/jobs", &QUEUES[4..5]),
            ("jobs", "$queue/jobs", &QUEUES[5..6]),
            ("/queue/jobs", "$queue/jobs", &QUEUES[5..6]),
            ("$queue/$bridge/dc2", "$queue/$bridge/dc2", &QUEUES[6..7]),
            ("/queue/old", "$queue//queue/old", &QUEUES[7..8]),
            ("$client/pump", "$client/pump", &QUEUES[8..]),
            ("pump", "$queue/pump", &[]),
            ("$queue/dc", "$queue/dc", &[]),
            ("/queue/dc", "$queue/dc", &[]),
            ("$bridge/dc:hihg", "$bridge/dc:hihg", &[]),
            ("d", "$queue/d", &[]),
        ] {
            let name = QueueName::resolve(typed, QUEUES.into_iter());
            let found: Vec<_> =
                QUEUES.into_iter().filter(|(kind, queue)| name.selects(*kind, queue)).collect();
            assert_eq!((&*name, &found[..]), (full, selected), "{typed}");
        }
    }

    #[test]
    fn a_bare_target_is_not_the_bridge_that_the_messages_leave() {
        for (from, typed, full) in [
            ("$bridge/dc/a", "dc", "$queue/dc"),
            ("$bridge/dc/a", "$bridge/dc", "$bridge/dc"),
            ("$bridge/dc2", "dc", "$bridge/dc"),
            ("dc", "dc", "$bridge/dc"),
            ("$queue/jobs", "jobs", "$queue/jobs"),
        ] {
            assert_eq!(&*QueueName::resolve_target(typed, from, QUEUES.into_iter()), full);
        }
    }
}
