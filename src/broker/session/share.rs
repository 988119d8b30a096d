//! What the queue of a link leaves to other queues: those of the same link, and those for other central
//! brokers of the same bridge.

use tidegate_model::link::priority::KeepHigh;
use tidegate_model::{Seq, SessionKey, topic};

/// One session of a link that has several, or whose bridge has several links.
#[derive(Clone, Debug)]
pub struct Share {
    /// The session that publishes for all of them. What it publishes comes back to none.
    pub main_session: SessionKey,
    /// Messages on topics that one of these filters matches join another queue of the link.
    pub others: Vec<Box<str>>,
    /// Set if the link forwards messages from packs.
    pub keep_high: Option<KeepHigh>,
    /// It gets messages only while this is equal to [`leads`](Self::leads) of the main session.
    /// `None`: always.
    pub live: Option<bool>,
    /// New messages join the link's live queue for now. Set only in the main session's share.
    pub leads: bool,
    /// The place of its bridge among those whose topics are shared by several central brokers.
    pub upstreams: Option<usize>,
    /// Messages of its queue from here on wait for older ones in other queues. [`Seq::MAX`]: none do.
    pub held_from: Seq,
    /// The same for what it has in memory alone.
    pub memory_held_from: Seq,
}

impl Share {
    /// The session of a link that leaves nothing to others.
    pub fn of(main_session: SessionKey) -> Self {
        Self {
            main_session,
            others: Vec::new(),
            keep_high: None,
            live: None,
            leads: false,
            upstreams: None,
            held_from: Seq::MAX,
            memory_held_from: Seq::MAX,
        }
    }

    /// A message on this topic may join the session's queue. `leads`: that of the main session. `was_high`:
    /// it had high priority in its pack.
    pub fn has(&self, topic: &str, leads: bool, was_high: bool) -> bool {
        self.live.is_none_or(|live| live == leads)
            && !self.others.iter().any(|filter| topic::matches(filter, topic))
            && self.keep_high.as_ref().is_none_or(|keep| keep.admits(topic, was_high))
    }
}
