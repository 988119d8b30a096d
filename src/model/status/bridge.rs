//! The ledger of each bridge, and how several central brokers share its topics.
//!
//! [`Terms::entered`] and [`Terms::left`] name every term once. The terminal, the metrics and the fleet's
//! health report are made from these lists, so none of them can miss a term.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ByCause;
use crate::link::ledger::{BridgeLedger, DropCause, Inflow, Ledger, Outflow};
use crate::link::sharding::BrokerList;

/// One bridge, with all its queues and central brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BridgeStatus {
    /// From the configuration. A removed bridge is listed while messages wait for it, or if it has dropped
    /// some.
    pub name: String,
    /// The local filters of its `out` rules.
    pub filters: Vec<String>,
    /// Messages since the start.
    pub ledger: Terms,
    /// The topic of the last dropped message, by cause.
    pub dropped_topics: BTreeMap<String, String>,
    /// Waiting messages that are in memory only.
    pub in_memory: u64,
    /// Waiting messages that the central broker refused and the dead-letter queue has no room for.
    pub set_aside: u64,
    /// Waiting messages that no rule matches any more.
    pub no_rule: Option<NoRule>,
    /// Age of the oldest of the other waiting messages.
    pub oldest_ms: Option<u64>,
    /// Deletions of retained messages that may never reach the central broker.
    pub retained_deletions_missed: u64,
    /// Packing was turned off, and the unpacker has not confirmed that it has sent all its retained values.
    pub awaits_unpacker: bool,
}

/// See [`BridgeStatus::no_rule`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NoRule {
    /// The local filters of the rules that were removed.
    pub filters: Vec<String>,
    /// How many wait for them.
    pub messages: u64,
    /// The queue is still being read, so there may be more.
    pub at_least: bool,
}

/// The terms of a [ledger](crate::link::ledger). The first four add up to the rest, without
/// `no_subscribers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// Found in the store.
    pub waiting_at_start: u64,
    /// Published on a topic of an `out` rule.
    pub matched: u64,
    /// Moved or imported by an operator.
    pub moved_in: u64,
    /// Retained values that the central broker may have lacked.
    pub retained_resent: u64,
    /// Acknowledged by the central broker.
    pub acknowledged: u64,
    /// Of these: with PUBACK 0x10, no matching subscribers. It is no term of the equation.
    pub no_subscribers: u64,
    /// Sent with QoS 0.
    pub sent_qos0: u64,
    /// Queued or in flight now.
    pub waiting: u64,
    /// Moved to a dead-letter queue.
    pub dead_letters: u64,
    /// Not sent within their expiry interval.
    pub expired: u64,
    /// Removed by an operator.
    pub purged: u64,
    /// Moved to another queue by an operator.
    pub moved_out: u64,
    /// Lost, by [`DropCause::code`].
    pub dropped: ByCause,
}

/// How several central brokers share the topics of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamsStatus {
    /// The name of the bridge.
    pub bridge: String,
    /// Topics are shared by this list.
    pub brokers: Vec<BrokerShare>,
    /// Since when, in milliseconds since the Unix epoch.
    pub since: u64,
    /// The list of the configuration, while it waits until fewer messages do. Empty: it is in force.
    pub next: Vec<BrokerShare>,
    /// Messages that wait in all queues of the bridge.
    pub messages: u64,
    /// New messages wait just now until those from before a change have left.
    pub pauses: bool,
    /// For so long they have done so since the start, in milliseconds.
    pub paused_ms: u64,
}

/// One of several central brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerShare {
    /// Its name. Empty: the only broker of the bridge until lately.
    pub name: String,
    /// Its weight.
    pub weight: u8,
}

impl BrokerShare {
    /// One for each broker of the list.
    pub fn list(list: &BrokerList) -> Vec<Self> {
        list.iter().map(|(name, weight)| Self { name: name.to_string(), weight: *weight }).collect()
    }
}

impl BridgeStatus {
    /// With the fields that come from the ledger.
    pub fn new(counted: &BridgeLedger) -> Self {
        let topic = |cause: DropCause| {
            Some((cause.code().to_owned(), counted.ledger.last_dropped(cause)?.to_owned()))
        };
        Self {
            name: counted.bridge.to_string(),
            ledger: Terms::new(&counted.ledger, counted.waiting),
            dropped_topics: DropCause::ALL.into_iter().filter_map(topic).collect(),
            in_memory: counted.in_memory,
            set_aside: counted.set_aside,
            ..Self::default()
        }
    }

    /// Waiting messages that the bridge sends when it can.
    pub fn backlog(&self) -> u64 {
        self.ledger
            .waiting
            .saturating_sub(self.set_aside + self.no_rule.as_ref().map_or(0, |left| left.messages))
    }
}

impl Terms {
    fn new(ledger: &Ledger, waiting: u64) -> Self {
        let dropped = |cause: DropCause| (cause.code().to_owned(), ledger.left(Outflow::Dropped(cause)));
        Self {
            waiting_at_start: ledger.entered(Inflow::Restored),
            matched: ledger.entered(Inflow::Matched),
            moved_in: ledger.entered(Inflow::MovedIn),
            retained_resent: ledger.entered(Inflow::RetainedResent),
            acknowledged: ledger.left(Outflow::Acknowledged) + ledger.left(Outflow::NoSubscribers),
            no_subscribers: ledger.left(Outflow::NoSubscribers),
            sent_qos0: ledger.left(Outflow::SentQos0),
            waiting,
            dead_letters: ledger.left(Outflow::DeadLetter),
            expired: ledger.left(Outflow::Expired),
            purged: ledger.left(Outflow::Purged),
            moved_out: ledger.left(Outflow::MovedOut),
            dropped: DropCause::ALL.into_iter().map(dropped).collect(),
        }
    }

    /// The left side of the equation, by the names of the fields.
    pub fn entered(&self) -> [(&'static str, u64); 4] {
        [
            ("waiting_at_start", self.waiting_at_start),
            ("matched", self.matched),
            ("moved_in", self.moved_in),
            ("retained_resent", self.retained_resent),
        ]
    }

    /// The right side, but for what waits and what was dropped.
    pub fn left(&self) -> [(&'static str, u64); 6] {
        [
            ("acknowledged", self.acknowledged),
            ("sent_qos0", self.sent_qos0),
            ("dead_letters", self.dead_letters),
            ("expired", self.expired),
            ("purged", self.purged),
            ("moved_out", self.moved_out),
        ]
    }

    /// Every term that is not 0. Drops are called `dropped_CAUSE`.
    pub fn flat(&self) -> ByCause {
        let terms = self
            .entered()
            .into_iter()
            .chain(self.left())
            .chain([("waiting", self.waiting), ("no_subscribers", self.no_subscribers)]);
        let terms = terms.map(|(name, count)| (name.to_owned(), count));
        let dropped = self.dropped.iter().map(|(cause, count)| (format!("dropped_{cause}"), *count));
        terms.chain(dropped).filter(|(_, count)| *count > 0).collect()
    }

    /// Messages that went to the central broker.
    pub fn forwarded(&self) -> u64 {
        self.acknowledged + self.sent_qos0
    }

    /// Messages dropped for one of these causes.
    pub fn dropped_for(&self, causes: &[DropCause]) -> u64 {
        causes.iter().filter_map(|cause| self.dropped.get(cause.code())).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_terms_name_every_field_with_its_value() {
        let serde_json::Value::Object(mut fields) = serde_json::to_value(Terms::default()).unwrap() else {
            panic!("it is a struct")
        };
        fields.remove("dropped");
        let mut expected: ByCause = fields.keys().cloned().zip(1..).collect();
        let mut terms: Terms = serde_json::from_value(serde_json::to_value(&expected).unwrap()).unwrap();
        terms.dropped = [("queue_full".to_owned(), 99), ("no_rule".to_owned(), 0)].into();
        expected.insert("dropped_queue_full".to_owned(), 99);
        assert_eq!(terms.flat(), expected);
    }
}
