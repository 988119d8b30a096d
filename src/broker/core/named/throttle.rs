//! Groups whose members may have been passed over for lack of memory, until there is more.

use std::collections::BTreeSet;
use std::time::Duration;

use tidegate_model::{GroupKey, Mono};

use crate::core::CoreView;
use crate::state::queue::Queue;
use crate::state::queue::cache::MemoryBudget;

/// The named queues and shared subscriptions whose deliveries resume once more memory is free. A group may be
/// deleted meanwhile, and its key reused.
#[derive(Debug, Default)]
pub(crate) struct ThrottledGroups {
    /// Groups whose deliveries were cut to one message for each member, because the memory budget was used
    /// up.
    throttled: BTreeSet<GroupKey>,
    /// Groups that could deliver nothing, because even the allowed excess over the memory budget was used up.
    /// Empty if `throttled` is.
    blocked: BTreeSet<GroupKey>,
    /// Since when memory has been at the ceiling without a delivery to any member.
    blocked_since: Option<Mono>,
}

impl<'a> CoreView<'a> {
    /// A queue whose idle consumer gets no message because memory is at the ceiling, and for how long no member
    /// of any group has got one.
    pub(crate) fn paused_queue(self, now: Mono) -> Option<(&'a Queue, Duration)> {
        let since = self.throttle.blocked_since?;
        if !self.budget.is_at_ceiling() {
            return None;
        }

        let blocked = self.throttle.blocked.iter().filter_map(|key| self.groups.get(*key));
        let idle = blocked.filter(|group| group.has_idle_member(self.sessions));
        let queue = idle.map(|group| &self.queues[group.queue()]).find(|queue| queue.has_waiting())?;
        Some((queue, now.since(since)))
    }
}

impl ThrottledGroups {
    /// Remembers to resume the group's deliveries later, if memory is short now.
    #[inline]
    pub(super) fn throttle_if_short(&mut self, key: GroupKey, budget: &MemoryBudget, now: Mono) {
        if budget.is_exhausted() {
            self.throttled.insert(key);
            if budget.is_at_ceiling() {
                self.blocked.insert(key);
                self.blocked_since.get_or_insert(now);
            }
        }
    }

    /// Records that a member has got a message. Workers that are merely busy thus never count as paused.
    #[inline]
    pub(super) fn on_delivery(&mut self) {
        self.blocked_since = None;
    }

    /// Takes the next group whose deliveries can resume because memory was freed.
    #[inline]
    pub(super) fn poll(&mut self, budget: &MemoryBudget) -> Option<GroupKey> {
        debug_assert!(self.blocked.len() <= self.throttled.len(), "each blocked group is throttled too");
        if self.throttled.is_empty() || budget.is_at_ceiling() {
            return None;
        }
        self.blocked_since = None;
        let blocked = self.blocked.pop_first();
        if blocked.is_some() || budget.is_exhausted() { blocked } else { self.throttled.pop_first() }
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::table::Key;

    use super::*;

    #[test]
    fn a_group_is_served_again_below_the_ceiling_and_again_below_the_bound() {
        let mut throttle = ThrottledGroups::default();
        let mut budget = MemoryBudget::with_overshoot(10, 10);
        let key = GroupKey::at(3);
        throttle.throttle_if_short(key, &budget, Mono(0));
        assert_eq!(throttle.poll(&budget), None);
        budget.add_unsettled(25);
        throttle.throttle_if_short(key, &budget, Mono(0));
        assert_eq!(throttle.poll(&budget), None);
        for _ in 0..2 {
            budget.sub_unsettled(10);
            assert_eq!([throttle.poll(&budget), throttle.poll(&budget)], [Some(key), None]);
        }
    }
}
