//! The ledger of each bridge: the sum of what its queues have counted, those that no longer exist included.
//!
//! Bounds: the queues of the configured bridges, and `REMOVED_MAX` bridges that were removed with drops.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::bridge::FLEET_RESPONSE_PREFIX;
use tidegate_model::bridge::ledger::{BridgeLedger, Ledger};
use tidegate_model::{DropCause, Outflow, QueueKey, SessionKey, Wall};

use crate::state::placement::bridge_name;
use crate::state::queue::table::Queues;
use crate::state::queue::{Queue, QueueOwner};
use crate::state::session::queues::SessionQueues;

/// The most removed bridges whose ledgers are kept, because they show drops.
const REMOVED_MAX: usize = 16;

/// The queues of each bridge, by the bridge's name, for summing their counts of what became of each message.
#[derive(Debug, Default)]
pub(crate) struct BridgeLedgers(BTreeMap<Box<str>, BridgeQueues>);

#[derive(Debug, Default)]
struct BridgeQueues {
    open: Vec<QueueKey>,
    /// The sum of the ledgers of the bridge's removed queues.
    closed: Ledger,
}

impl BridgeLedgers {
    /// Starts a ledger in the new queue of the session `client_id`, if that session belongs to a bridge.
    pub(crate) fn open(&mut self, client_id: &str, key: QueueKey, queue: &mut Queue) {
        let Some(bridge) = bridge_name(client_id) else { return };
        debug_assert!(queue.ledger().is_none(), "I11: a queue's ledger is opened once");
        queue.open_ledger();
        self.0.entry(bridge.into()).or_default().open.push(key);
    }

    /// Adds the ledger of a queue that is removed to its bridge's sum. Stored messages in it count as purged,
    /// since only an operator removes such a queue.
    pub(crate) fn close(&mut self, key: QueueKey, queue: &mut Queue) {
        let rest = if queue.is_volatile() { Outflow::Dropped(DropCause::NoRule) } else { Outflow::Purged };
        let Some(ledger) = queue.close_ledger(rest) else { return };
        debug_assert!(ledger.balances(0), "I11: all that has entered a removed queue has left it");
        let has_room = self.0.values().filter(|queues| queues.open.is_empty()).count() < REMOVED_MAX;
        self.0.retain(|_, queues| {
            let Some(at) = queues.open.iter().position(|open| *open == key) else { return true };
            queues.open.remove(at);
            queues.closed.add(&ledger);
            !queues.open.is_empty() || (has_room && queues.closed.dropped() > 0)
        });
    }

    /// The ledger of each bridge, by name. `oldest` tells since when the first message of a queue waits.
    pub(crate) fn sums(
        &self,
        queues: &Queues,
        oldest: impl Fn(&Queue) -> Option<Wall>,
    ) -> impl Iterator<Item = BridgeLedger> {
        self.0.iter().map(move |(bridge, own)| {
            let mut sum = BridgeLedger {
                bridge: bridge.clone(),
                ledger: own.closed.clone(),
                ..BridgeLedger::default()
            };
            for queue in own.open.iter().map(|key| &queues[*key]) {
                let Some((ledger, waiting)) = queue.ledger() else { continue };
                sum.ledger.add(ledger);
                sum.waiting += waiting;
                sum.in_memory += if queue.is_persistent() { waiting - queue.messages() } else { waiting };
                sum.postponed += queue.messages_postponed();
                sum.waiting_since = sum.waiting_since.into_iter().chain(oldest(queue)).min();
            }
            sum
        })
    }

    /// The sessions of all links of a bridge.
    pub(crate) fn sessions(&self, bridge: &str, queues: &Queues) -> impl Iterator<Item = SessionKey> {
        let own = self.0.get(bridge).into_iter().flat_map(|queues| &queues.open);
        own.filter_map(|key| match queues[*key].owner() {
            QueueOwner::Session(session) => Some(session),
            QueueOwner::Group(_) => None,
        })
    }

    /// The local filters of a bridge's `out` rules.
    pub(crate) fn filters(&self, bridge: &str, tables: SessionQueues<'_>) -> Vec<String> {
        let filters =
            self.sessions(bridge, tables.queues).flat_map(|key| tables.session(key).subscriptions().keys());
        let filters: BTreeSet<_> =
            filters.filter(|filter| !filter.starts_with(FLEET_RESPONSE_PREFIX)).collect();
        filters.into_iter().map(ToString::to_string).collect()
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::BrokerConfig;
    use tidegate_model::api::table::Key;
    use tidegate_model::bridge::ledger::Inflow;

    use super::*;

    #[derive(Default)]
    struct Tables {
        ledgers: BridgeLedgers,
        queues: Queues,
    }

    impl Tables {
        /// Opens the queue of a session that has `unreported` QoS 0 messages on their way.
        fn open(&mut self, client_id: &str, unreported: u64) -> QueueKey {
            let queue =
                Queue::new(QueueOwner::Session(SessionKey::at(0)), 1, None, BrokerConfig::default().queue);
            let key = self.queues.insert(queue);
            self.ledgers.open(client_id, key, &mut self.queues[key]);
            for _ in 0..unreported {
                self.queues[key].unqueued_entered(Inflow::Matched);
            }
            key
        }

        fn close(&mut self, key: QueueKey) {
            self.ledgers.close(key, &mut self.queues[key]);
        }

        /// Name, waiting and dropped messages of each bridge.
        fn sums(&self) -> Vec<(String, u64, u64)> {
            let sums = self.ledgers.sums(&self.queues, |_| None);
            sums.inspect(|sum| assert!(sum.ledger.balances(sum.waiting), "{sum:?}"))
                .map(|sum| (sum.bridge.into(), sum.waiting, sum.ledger.dropped()))
                .collect()
        }
    }

    #[test]
    fn a_ledger_sums_the_queues_of_its_bridge_and_keeps_what_a_removed_one_counted() {
        let mut tables = Tables::default();
        let high = tables.open("$bridge/dc/a:high", 2);
        tables.open("$bridge/dc/b", 3);
        tables.open("device", 7);
        assert_eq!(tables.sums(), [("dc".into(), 5, 0)]);
        tables.close(high);
        assert_eq!(tables.sums(), [("dc".into(), 3, 2)]);
    }

    #[test]
    fn only_a_bounded_number_of_removed_bridges_with_drops_is_kept() {
        let mut tables = Tables::default();
        let clean = tables.open("$bridge/clean", 0);
        tables.close(clean);
        assert!(tables.sums().is_empty());
        for number in 0..=REMOVED_MAX {
            let key = tables.open(&format!("$bridge/b{number}"), 1);
            tables.close(key);
        }
        assert_eq!(tables.sums().len(), REMOVED_MAX);
    }
}
