//! Postponed messages: the consumer cannot accept them now, and they have nowhere else to go. They stay
//! unsettled without blocking later messages, until the queue is rewound.

use tidegate_model::Seq;

use super::Queue;
use super::cache::MemoryBudget;

/// The messages that were postponed since the queue was last rewound.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PostponedMessages {
    /// The oldest postponed message.
    pub(super) first: Option<Seq>,
    pub(super) messages: u64,
    /// How many of `messages` match no `out` rule.
    unmatched: u64,
}

impl Queue {
    /// Whether a message before `seq` has yet to be handed out. Postponed messages do not count.
    pub(crate) fn waits_before(&self, seq: Seq) -> bool {
        let first = if self.is_volatile() { self.next_matched() } else { self.front() };
        let first_waiting = first.map_or(self.spilled_from(), |entry| entry.seq);
        self.messages() > self.messages_postponed() && first_waiting < seq.min(self.tail())
    }

    /// Keeps a message that was handed out in the queue. It is handed out again after the next
    /// [`rewind`](Self::rewind).
    pub(crate) fn postpone(&mut self, seq: Seq) {
        assert!(self.unsettled > 0 && !self.is_volatile(), "only what was handed out and is stored stays");
        self.unsettled -= 1;
        let postponed = self.postponed.get_or_insert_default();
        postponed.messages += 1;
        postponed.first = Some(postponed.first.map_or(seq, |first| first.min(seq)));
    }

    /// Has the postponed messages loaded again while the consumer stays. All that are handed out must have been
    /// [kept out of turn](Self::keep_out_of_turn).
    pub(crate) fn reread_postponed(&mut self, budget: &mut MemoryBudget) {
        let unsettled = self.unsettled;
        assert!(self.taken_count() >= unsettled as usize, "no message is handed out twice");
        self.rewind(None, budget);
        self.unsettled = unsettled;
    }

    /// As [`postpone`](Self::postpone), for a message that no rule of its bridge matches.
    pub(crate) fn postpone_unmatched(&mut self, seq: Seq) {
        self.postpone(seq);
        self.postponed.get_or_insert_default().unmatched += 1;
    }

    /// The number of messages that were postponed because their consumer rejected them.
    pub(crate) fn messages_postponed(&self) -> u64 {
        self.postponed.as_ref().map_or(0, |postponed| postponed.messages - postponed.unmatched)
    }

    /// Whether the queue has room for `wanted` messages or half of its limit, and uses at most half of its
    /// bytes.
    pub(crate) fn has_much_room(&self, wanted: u64) -> bool {
        let fits = |max: Option<u64>, queued: u64| {
            max.is_none_or(|max| queued.saturating_add(wanted.min(max.div_ceil(2))) <= max)
        };
        fits(self.limits.messages_max, self.messages)
            && self.limits.bytes_max.is_none_or(|max| self.bytes <= max / 2)
    }
}
