//! The window counts its entries by their [`SuspicionState`], and does not send those that are suspended. They keep their
//! slots, so that they go first when they are tried again.

use super::{Entry, Window};
use crate::config::LinkConfig;
use crate::link::rejections::SuspicionState;
use crate::requests::MessageTag;

/// Once the window's entries use `inflight_bytes_max` divided by this, the local broker may be withholding a
/// large message that does not fit. Fewer bytes seldom keep a message out.
const FULL_BYTES_DIVISOR: u64 = 16;

impl Window {
    /// The number of entries that are sent alone or in small groups, to find the one that causes failures.
    pub(crate) fn isolating(&self) -> usize {
        self.isolating
    }

    pub(crate) fn deferred(&self) -> usize {
        self.deferred.len()
    }

    pub(crate) fn quarantined(&self) -> usize {
        self.quarantined
    }

    /// Whether the local broker may be withholding further deliveries until some in the window are
    /// acknowledged.
    pub fn is_full(&self, config: &LinkConfig) -> bool {
        let bytes: u64 = self.entries().map(|(_, entry)| u64::from(entry.message.size())).sum();
        self.unsettled() - self.quarantined >= config.window.into()
            || bytes * FULL_BYTES_DIVISOR >= self.bytes_max
    }

    /// Applies `change` to the state of the entry with this tag, and returns the new state.
    pub(crate) fn change_state(
        &mut self,
        tag: MessageTag,
        change: impl FnOnce(SuspicionState) -> SuspicionState,
    ) -> Option<&SuspicionState> {
        let index = self.index_of(tag)?;
        let before = std::mem::take(&mut self.slots.get_mut(index)?.as_mut()?.state);
        self.uncount(tag, &before);
        let after = change(before);
        self.count(tag, &after);
        // Restart the search for sendable entries at the oldest, since the new state may have unblocked some.
        self.next = self.base;
        let entry = self.slots[index].as_mut()?;
        entry.state = after;
        Some(&entry.state)
    }

    /// Adds a failed delivery again that was left in the local broker's queue while later ones were tried.
    /// `first_sequence` is the send number of its original first send.
    pub(crate) fn push_returned(&mut self, entry: Entry, state: SuspicionState, first_sequence: u64) {
        self.unsettled[entry.priority as usize] += 1;
        self.waiting[entry.priority as usize] += 1;
        self.count(MessageTag(self.end()), &state);
        self.slots.push_back(Some(Entry { state, first_sequence, ..entry }));
    }

    /// Lets later messages overtake those on their topics that are suspended after repeated failures, until
    /// another message is suspended. Returns `false` if overtaking was already allowed.
    pub(crate) fn release_topics(&mut self) -> bool {
        self.next = self.base;
        std::mem::take(&mut self.blocks_topics)
    }

    /// Adds the entry with this tag to the window's totals of suspect and suspended messages, as `state`
    /// says.
    fn count(&mut self, tag: MessageTag, state: &SuspicionState) {
        if state.is_isolating() {
            self.isolating += 1;
        }
        if state.is_in_quarantine() {
            self.quarantined += 1;
        }
        if *state == SuspicionState::Deferred {
            self.deferred.push(tag);
            self.blocks_topics = true;
        }
    }

    #[inline(never)]
    pub(super) fn uncount(&mut self, tag: MessageTag, state: &SuspicionState) {
        if state.is_isolating() {
            self.isolating -= 1;
        }
        if state.is_in_quarantine() {
            self.quarantined -= 1;
        }
        self.deferred.retain(|other| *other != tag);
    }

    /// Whether `entry` cannot be sent now: it is in flight, suspended after repeated failures, or must stay
    /// behind a suspended message of its topic.
    #[inline]
    pub(super) fn must_wait(&self, entry: &Entry) -> bool {
        entry.is_in_flight
            || entry.state.is_suspended()
            || (!self.deferred.is_empty() && self.is_behind_deferred(entry))
    }

    #[inline(never)]
    fn is_behind_deferred(&self, entry: &Entry) -> bool {
        let mut deferred = self.deferred.iter().filter_map(|tag| self.get(*tag));
        (self.blocks_topics && !entry.state.is_retry())
            && deferred.any(|other| other.message.topic_bytes() == entry.message.topic_bytes())
    }
}
