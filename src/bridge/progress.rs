//! What a bridge reports beside its counters: outages, the message that it waits for, the last refusal. Pure.

use tidegate_model::time::Mono;

use crate::link::window::Entry;
use crate::orders::Tag;

/// A part of the link's snapshot, which the link renews after each turn.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// When the last connection ended. `None`: there is one, or there was none yet.
    pub offline_since: Option<Mono>,
    /// Length of the last outage that is over.
    pub last_outage_millis: u64,
    /// The first message that was sent and is not settled.
    pub unacknowledged: Option<Unacknowledged>,
    /// The last message that the central broker refused.
    pub refusal: Option<Refusal>,
    /// Changes with each refusal.
    pub(crate) refusals_noted: u64,
    /// When the peer's TCP last took bytes of the oldest message in flight, if that message was slow to
    /// cross.
    pub transmitted_at: Option<Mono>,
    /// The central broker's Receive Maximum, if it has held a backlog up on this connection.
    pub receive_maximum: Option<u16>,
    /// When the wait for a subscriber ends, while it keeps messages queued.
    pub subscriber_wait_until: Option<Mono>,
    /// Set if the last acknowledgement was PUBACK 0x10.
    pub no_subscribers: Option<NoSubscribers>,
    /// Messages a minute to which the bridge limits itself, because the central broker has not taken more.
    pub throttled_per_min: Option<u64>,
}

/// See [`Progress::no_subscribers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoSubscribers {
    /// When it came.
    pub at: Mono,
    /// When the last PUBACK 0x00 of this central broker came.
    pub routed_at: Option<Mono>,
    /// It has had subscribers, and the bridge is configured to wait for them.
    pub had_subscribers: bool,
}

/// See [`Progress::unacknowledged`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unacknowledged {
    tag: Tag,
    /// Its local topic.
    pub topic: String,
    /// When it was sent; resending it does not change that.
    pub sent_at: Mono,
}

/// See [`Progress::refusal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Its local topic.
    pub topic: String,
    /// What the central broker said or did.
    pub reason: String,
    /// When.
    pub at: Mono,
    /// Messages that had been acknowledged by then.
    pub acked: u64,
}

impl Progress {
    /// Messages flow from now on, or no longer.
    pub(crate) fn note_connection(&mut self, is_up: bool, now: Mono) {
        if !is_up {
            self.offline_since = Some(now);
        } else if let Some(since) = self.offline_since.take() {
            self.last_outage_millis = now.millis_since(since);
        }
    }

    /// `first` is the oldest message of the window that was sent.
    pub(crate) fn note_first(&mut self, first: Option<(Tag, &Entry)>) {
        if self.unacknowledged.as_ref().map(|known| known.tag) == first.map(|(tag, _)| tag) {
            return;
        }
        let mut topic = self.unacknowledged.take().map(|known| known.topic).unwrap_or_default();
        if let Some((tag, entry)) = first {
            entry.message().topic().clone_into(&mut topic);
            self.unacknowledged = Some(Unacknowledged { tag, topic, sent_at: entry.sent_at() });
        }
    }
}
