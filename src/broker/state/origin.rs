//! Where a message comes from, and what that means if it finds no room.
//!
//! Whoever publishes or checks a message names its [`MessageOrigin`]. The functions here are the only ones that
//! decide by it whether the message is rejected, dropped, or accepted beyond a limit. They are pure, and each
//! names all origins, so that a new origin must be decided for each obstacle.
//!
//! Dead letters and what an operator moves are not routed, and have no origin: see `core/named/transfer`.

use std::collections::BTreeMap;

use tidegate_model::{DropCause, Message, Overflow, Qos, SessionKey};

use crate::state::demand::ShortageCause;
use crate::state::journal::CommitPoint;
use crate::state::queue::QueueRef;
use crate::state::queue::overflow::OverflowOutcome::{self, Accept, DropNew, Reject};

/// Where a message comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MessageOrigin<'a> {
    /// A client or an operator. It is told of a rejection, and keeps its message or its whole transaction.
    Client(SessionKey),
    /// A bridge. It keeps a rejected message with all behind it, so it must not wait for room that never comes.
    Bridge(SessionKey),
    /// A will, or another message whose publisher cannot be told of a rejection.
    Internal,
    /// The state of an expected device. A queue without room gets it later, so it needs no reserve.
    State,
    /// A retained message from Mosquitto's database. The import reports a rejection.
    Import,
    /// A delivery report. A subscriber without room misses it, and only a full disk makes it wait.
    Report,
    /// A prepared transaction that is checked for its commit. Its queues had room when it was prepared.
    PreparedCheck,
    /// A pack that is checked before it is unpacked. If it is rejected, all later packs of its site wait.
    PackCheck(PackSender),
    /// A transaction or a pack that has passed its check as a whole, and cannot be rejected any more.
    Committed {
        commit: CommitKind<'a>,
        /// A queue that has accepted a part of the commit since then accepts the rest too.
        since: CommitPoint,
    },
}

/// What is published in atomic steps.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CommitKind<'a> {
    /// A transaction that is committed in one phase.
    Transaction {
        /// `None` if the client has left.
        client: Option<SessionKey>,
        skipping: &'a SkippingQueues,
    },
    /// A prepared transaction, which has promised to take effect whatever has changed since.
    Prepared(Option<SessionKey>),
    Pack(PackSender),
}

/// The `drop-tail` queues that take nothing of a transaction, each with its reason. The others take all of it.
pub(crate) type SkippingQueues = BTreeMap<QueueRef, DropCause>;

/// Who has brought a pack.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PackSender {
    Client(SessionKey),
    /// The pack's messages count as published here, so that the same bridge may forward them.
    Bridge,
    /// An operator has retried a dead letter that no client has published.
    Operator,
}

/// One copy of a message, for which its queue or its disk has no room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExcessCopy {
    pub(crate) overflow: Overflow,
    /// What that policy does with the copy.
    pub(crate) by_policy: OverflowOutcome,
    /// Whether the copy has QoS 0, and is queued only because of `keep_qos0`.
    pub(crate) is_kept: bool,
    /// Whether the queue has accepted an earlier part of the same commit.
    pub(crate) has_begun: bool,
}

/// The state of a queue whose `bytes_max` a message exceeds by itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OversizeQueueState {
    /// Whether the queue is within its limits without the message.
    pub(crate) is_within_limits: bool,
    /// Whether the queue has `drop-head`, and no consumer takes the message at once. It would drop all that waits,
    /// and still exceed its limit.
    pub(crate) displaces_in_vain: bool,
}

/// Why a message cannot be retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotRetained {
    /// The limits of retained messages are reached. Room there may never come.
    Limit,
    /// Only the store is full, which gets room again automatically.
    StoreFull,
}

impl MessageOrigin<'_> {
    /// Whether a bridge has found the message beyond its deadline. A STOMP client's message can look the same, but
    /// on a local network that mostly means a wrong clock.
    #[inline]
    pub(crate) fn is_late(self, message: &Message) -> bool {
        matches!(self, Self::Bridge(_)) && message.is_late()
    }

    /// The session that counts as the publisher, for No Local and for statistics.
    #[inline]
    pub(crate) fn publisher(self) -> Option<SessionKey> {
        match self {
            Self::Client(key) | Self::Bridge(key) => Some(key),
            Self::Internal | Self::State | Self::Import | Self::Report | Self::PreparedCheck => None,
            Self::Committed {
                commit: CommitKind::Transaction { client, .. } | CommitKind::Prepared(client),
                ..
            } => client,
            Self::PackCheck(sender) | Self::Committed { commit: CommitKind::Pack(sender), .. } => {
                sender.client()
            }
        }
    }

    /// Decides on a copy whose queue is at its limit. `oversize` is given if the copy alone exceeds that limit.
    pub(crate) fn at_queue_limit(
        self,
        copy: ExcessCopy,
        oversize: Option<OversizeQueueState>,
    ) -> OverflowOutcome {
        match (self, self.without_room(copy)) {
            _ if oversize.is_some_and(|queue| queue.displaces_in_vain) => DropNew,
            (Self::Internal | Self::State | Self::Report | Self::PreparedCheck, Reject) => DropNew,
            // Drop a bridge's oversize message: beyond its limit, the queue would reject the local publishers.
            (Self::Bridge(_), Reject) if oversize.is_some() => DropNew,
            // Accept a pack's oversize message: room for it never comes, and the site deletes what the receipt
            // confirms.
            (Self::PackCheck(_), Reject) if oversize.is_some_and(|queue| queue.is_within_limits) => Accept,
            (Self::Client(_) | Self::Bridge(_) | Self::Import | Self::PackCheck(_), outcome)
            | (
                Self::Internal | Self::State | Self::Report | Self::PreparedCheck | Self::Committed { .. },
                outcome,
            ) => outcome,
        }
    }

    /// Decides on a copy whose disk has no room, for the reason `cause`.
    pub(crate) fn on_full_disk(self, copy: ExcessCopy, cause: ShortageCause) -> OverflowOutcome {
        match (self, self.without_room(copy)) {
            // A will is dropped at its topic's disk limit (`disk_part`), and rejected only by a full disk.
            (Self::Internal | Self::PreparedCheck, Reject) if cause == ShortageCause::Part => DropNew,
            // Drop a device's state for this queue only, so that the queues with room need not wait.
            (Self::State, Reject) => DropNew,
            // Drop a report for a queue that has used up its share, or it would stop the reports of all others.
            (Self::Report, Reject) if matches!(cause, ShortageCause::Part | ShortageCause::Unserved) => {
                DropNew
            }
            (Self::Client(_) | Self::Bridge(_) | Self::Import | Self::PackCheck(_), outcome)
            | (
                Self::Internal | Self::State | Self::Report | Self::PreparedCheck | Self::Committed { .. },
                outcome,
            ) => outcome,
        }
    }

    /// The rules that hold both at a queue's limit and on a full disk.
    fn without_room(self, copy: ExcessCopy) -> OverflowOutcome {
        match (self, copy.by_policy) {
            // Drop a transaction's kept QoS 0 copy: nothing was promised for it, and it must not take others' room.
            (Self::Committed { commit: CommitKind::Transaction { .. }, .. }, Reject | DropNew)
                if copy.is_kept =>
            {
                DropNew
            }
            // Accept a committed message, which can no longer be rejected. A queue may exceed its limits by one
            // commit.
            (Self::Committed { .. }, Reject) => Accept,
            // Accept despite `drop-tail`, since the check before the commit found that the queue takes all of it.
            (Self::Committed { commit: CommitKind::Transaction { .. }, .. }, DropNew)
                if copy.overflow == Overflow::DropTail =>
            {
                Accept
            }
            (Self::Committed { .. }, DropNew) if copy.has_begun => Accept,
            (_, Reject) if copy.is_kept => DropNew,
            (_, by_policy) => by_policy,
        }
    }

    /// Whether the message is retained even by a store that takes no new message. A will replaces its own row, and
    /// a state the state before it.
    pub(crate) fn is_retained_by_full_store(self) -> bool {
        matches!(self, Self::State) || self.may_use_reserve()
    }

    /// Whether the message may use the reserve of a full disk.
    #[inline]
    pub(crate) fn may_use_reserve(self) -> bool {
        match self {
            Self::Internal | Self::PreparedCheck => true,
            Self::State
            | Self::Client(_)
            | Self::Bridge(_)
            | Self::Import
            | Self::Report
            | Self::PackCheck(_) => false,
            Self::Committed {
                commit: CommitKind::Transaction { client, .. } | CommitKind::Prepared(client),
                ..
            } => client.is_none(),
            // Deny the reserve to incoming packs: they keep arriving, and would leave nothing for wills and alarms.
            Self::Committed {
                commit: CommitKind::Pack(PackSender::Client(_) | PackSender::Bridge), ..
            } => false,
            Self::Committed { commit: CommitKind::Pack(PackSender::Operator), .. } => true,
        }
    }

    /// Whether a message is rejected if only stalled sessions would get it, and they miss it.
    pub(crate) fn is_rejected_if_only_for_stalled(self, qos: Qos) -> bool {
        match self {
            // Reject QoS 1 and 2, so that no message is acknowledged and then kept for nobody.
            Self::Client(_) | Self::Import | Self::PackCheck(_) => qos != Qos::AtMostOnce,
            // Never reject a bridge's message, since the commands for all other devices would wait behind it.
            Self::Bridge(_) => false,
            Self::Internal | Self::State | Self::Report | Self::PreparedCheck | Self::Committed { .. } => {
                false
            }
        }
    }

    /// Whether a message that cannot be retained is rejected, rather than delivered without being retained.
    pub(crate) fn is_rejected_if_not_retained(self, qos: Qos, cause: NotRetained) -> bool {
        match (self, cause) {
            (Self::Client(_) | Self::Bridge(_) | Self::PackCheck(_), NotRetained::StoreFull) => true,
            // Reject only QoS 1 and 2. A QoS 0 message would be lost, because its publisher is not told.
            (Self::Client(_), NotRetained::Limit) => qos != Qos::AtMostOnce,
            // Deliver the message without retaining it, since all later messages would wait behind a rejected one.
            (Self::Bridge(_) | Self::PackCheck(_), NotRetained::Limit) => false,
            (Self::Import | Self::Report, _) => true,
            (Self::Internal | Self::State | Self::PreparedCheck | Self::Committed { .. }, _) => false,
        }
    }
}

impl PackSender {
    /// The client that counts as the publisher of the pack's messages.
    #[inline]
    pub(crate) fn client(self) -> Option<SessionKey> {
        match self {
            Self::Client(key) => Some(key),
            Self::Bridge | Self::Operator => None,
        }
    }
}
