//! What tests and simulations need of the core's private fields.

use tidegate_model::Mono;

use super::Dispatcher;

impl Dispatcher {
    /// The number of page requests that the store has not completed yet.
    pub(crate) fn loads_in_flight(&self) -> u32 {
        self.loads.in_flight()
    }

    pub(crate) fn spend_free_commits(&mut self, now: Mono) {
        self.ack_delay.spend_free_commits(now);
    }

    /// Drops the first waiting message of each bridge queue without counting it in the ledger.
    pub(crate) fn drop_uncounted(&mut self) {
        for (_, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.ledger().is_some()) {
            let lost = queue.without_ledger(|queue| {
                queue.discard(&mut self.budget, tidegate_model::Outflow::Purged, |_| true)
            });
            if lost.is_some() {
                self.stats.purged += 1;
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn set_budget(&mut self, budget: crate::state::queue::cache::MemoryBudget) {
        self.budget = budget;
    }
}
