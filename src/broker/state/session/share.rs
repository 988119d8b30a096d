//! How a bridge's messages are divided among its sessions: by priority, and by central broker.

use tidegate_model::bridge::priority::PriorityFilter;
use tidegate_model::{Seq, SessionKey};

/// The part of a bridge's messages that one of its several sessions gets.
#[derive(Clone, Debug)]
pub struct BridgeShare {
    /// The session that publishes the link's inbound messages. No session of the bridge gets those back.
    pub main_session: SessionKey,
    /// Set if the link's rules have other priorities than the session's.
    pub priority: Option<PriorityFilter>,
    /// If set, the session gets messages only while this equals [`leads`](Self::leads) of the main session.
    pub live: Option<bool>,
    /// Whether new messages currently join the link's live queue. Set only in the main session's share.
    pub leads: bool,
    /// The index of the session's bridge among the sharded bridges.
    pub upstreams: Option<usize>,
    /// The sequence number from which stored messages wait for older ones in other queues, or [`Seq::MAX`].
    pub blocked_from: Seq,
    /// Like `blocked_from`, for the session's queue of `memory` topics.
    pub memory_blocked_from: Seq,
}

impl BridgeShare {
    /// A share that includes every message.
    pub fn of(main_session: SessionKey) -> Self {
        Self {
            main_session,
            priority: None,
            live: None,
            leads: false,
            upstreams: None,
            blocked_from: Seq::MAX,
            memory_blocked_from: Seq::MAX,
        }
    }

    /// Whether a message on `topic` may join the session's queue. `leads` comes from the main session's
    /// share. `was_high` says whether the message had high priority in its pack.
    pub fn has(&self, topic: &str, leads: bool, was_high: bool) -> bool {
        self.live.is_none_or(|live| live == leads)
            && self.priority.as_ref().is_none_or(|filter| filter.admits(topic, was_high))
    }
}
