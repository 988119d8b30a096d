//! Cutting a cache down when memory is short. What leaves it is loaded again when it is needed.
//!
//! A page brings everything that is unsettled. So the cursor moves back behind a message in flight only if
//! that is remembered as [taken out of turn](super::out_of_turn).

use tidegate_model::Seq;

use super::Queue;
use super::cache::MemoryBudget;

impl Queue {
    /// Drops entries from the cache's end until it holds at most `memory_max` bytes. Entries below something
    /// that is handed out stay.
    pub fn trim(&mut self, memory_max: usize, budget: &mut MemoryBudget) {
        let floor = if self.unsettled == 0 && self.postponed.is_none() { 0 } else { self.handed_to };
        self.trim_from(floor, memory_max, budget);
    }

    /// Empties the cache, with the messages that consumers have returned. It does nothing until each message
    /// in flight was [kept out of turn](Self::keep_out_of_turn).
    pub(crate) fn trim_returned(&mut self, budget: &mut MemoryBudget) {
        if self.postponed.is_none() && self.taken_count() >= self.unsettled as usize {
            self.trim_from(0, 0, budget);
        }
    }

    /// Counts all messages of a volatile queue as memory that trimming cannot free.
    pub(crate) fn count_as_volatile(&self, budget: &mut MemoryBudget) {
        if self.is_volatile() {
            budget.count_as_volatile(&self.cache);
        }
    }

    /// The number of the last message in the cache.
    pub(crate) fn last_in_cache(&self) -> Option<Seq> {
        self.cache.back().map(|entry| entry.seq)
    }

    fn trim_from(&mut self, floor: Seq, memory_max: usize, budget: &mut MemoryBudget) {
        if self.is_volatile() {
            return;
        }
        let mut to = self.loaded_to;
        while self.cache.memory() > memory_max && self.cache.back().is_some_and(|entry| entry.seq >= floor) {
            let Some(entry) = self.cache.pop_back(budget, false) else { break };
            to = entry.seq;
            self.date_spilled_by(&entry);
        }
        if to < self.loaded_to {
            self.cache.shrink();
            self.move_back(to);
            self.handed_to = self.handed_to.min(to);
        }
    }
}
