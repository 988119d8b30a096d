//! Connections that are not read until the store has caught up.
//!
//! The acks that wait for the store have two marks. Above the first, a connection that adds one is paused
//! until that ack is durable, or the acks are few again. The command has been carried out, so a pause
//! needs no timeout and ends with a commit, also on a full disk. A consumer's PUBACK and a QoS 0 message have
//! no ack, and pause nobody. Above the second mark no socket is read.
//!
//! One read can cause thousands of copies for each of its messages. So a connection is also paused in front
//! of its next packet while the broker [is saturated](tidegate_broker::Broker::is_saturated).

use std::collections::VecDeque;

use tidegate_broker::CommitPoint;
use tidegate_model::ConnId;

/// The paused connections. Each is here once.
#[derive(Debug, Default)]
pub(super) struct PausedConnections {
    /// The paused connections, oldest first, each with the moment at which its acks are durable.
    list: VecDeque<(ConnId, CommitPoint)>,
    /// Whether the last turn ended although the first connection could have been resumed.
    has_more: bool,
}

impl PausedConnections {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn add(&mut self, id: ConnId, until: CommitPoint) {
        self.list.push_back((id, until));
    }

    /// The moment that must be durable before the first connection is resumed.
    pub(super) fn first(&self) -> Option<CommitPoint> {
        self.list.front().map(|(_, until)| *until)
    }

    pub(super) fn take_first(&mut self) -> Option<ConnId> {
        self.list.pop_front().map(|(id, _)| id)
    }

    pub(super) fn has_more(&self) -> bool {
        self.has_more && !self.list.is_empty()
    }

    pub(super) fn set_has_more(&mut self, has_more: bool) {
        self.has_more = has_more;
    }

    pub(super) fn forget(&mut self, id: ConnId) {
        self.list.retain(|(other, _)| *other != id);
    }
}
