//! QoS 0 messages that the bridge keeps (`keep_qos0`).
//!
//! Their publishers get no acknowledgement, so the check is at the bridge: the messages of one connection
//! reach it in order, whatever their QoS, and each QoS 0 message that is skipped must be a counted drop.

use std::collections::BTreeSet;

use tidegate_broker::bridges::LinkSessionConfig;
use tidegate_model::api::SubscribeFilter;
use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::{Qos, SubscribeOptions};

use super::{CheckResult, Number, Sent, TopicModel};
use crate::single::roles::{BRIDGE, BRIDGE_FILTER, CLIENTS, matches, name};

#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Each client with the last message before each of its connections.
    connections: BTreeSet<(usize, Number)>,
    arrived: BTreeSet<Number>,
    /// QoS 0 messages that had not arrived when a later one of their connection did.
    passed: BTreeSet<Number>,
}

impl Kept {
    pub(super) fn connecting(&mut self, client: usize, last: Number) {
        self.connections.insert((client, last));
    }
}

/// The bridge's session, with `keep_qos0`.
pub fn bridge_session() -> LinkSessionConfig {
    let options = SubscribeOptions { qos: Qos::ExactlyOnce, ..SubscribeOptions::default() };
    LinkSessionConfig {
        client_id: name(BRIDGE).into(),
        filters: vec![SubscribeFilter { filter: BRIDGE_FILTER.into(), options }],
        exclusions: Vec::new(),
        live: None,
        keep_qos0: TopicFlagRules::new([(BRIDGE_FILTER, true)]),
        best_effort: None,
        last_value_only: None,
        sends_ids: false,
        needs_unmetered: false,
        priority: None,
    }
}

impl TopicModel {
    /// The client gets this message from its queue, with QoS 1, though it was published with QoS 0.
    pub(super) fn is_kept(&self, client: usize, sent: &Sent) -> bool {
        self.has_rules && client == BRIDGE && sent.draft.qos == 0 && matches(BRIDGE_FILTER, &sent.draft.topic)
    }

    /// The bridge receives a message.
    pub(super) fn arrived_at_bridge(&mut self, n: Number, sent: &Sent, qos: u8) -> CheckResult {
        if self.is_kept(BRIDGE, sent) && qos != 1 {
            return Err(format!("the bridge got message {n} with QoS {qos}, past its queue"));
        }
        if self.kept.passed.contains(&n) {
            return Err(format!("the bridge got message {n} of QoS 0 after a later one of its connection"));
        }
        if !self.kept.arrived.insert(n) || sent.attempts > 1 || sent.source >= CLIENTS {
            return Ok(());
        }
        let began = self.kept.connections.range((sent.source, 0)..(sent.source, n)).next_back();
        let earlier =
            (began.map_or(n, |(_, last)| last + 1)..n).filter(|other| !self.kept.arrived.contains(other));
        let is_due = |other: &Sent| {
            other.source == sent.source && other.expires.is_none() && self.is_kept(BRIDGE, other)
        };
        let passed: Vec<Number> = earlier.filter(|other| self.sent(*other).is_some_and(is_due)).collect();
        self.kept.passed.extend(passed);
        Ok(())
    }

    /// The final check. `dropped` is the count of the bridge's queue. Returns how many QoS 0 messages it
    /// forwarded.
    pub fn check_kept(&self, dropped: u64) -> Result<u64, String> {
        if self.kept.passed.len() as u64 > dropped {
            return Err(format!("QoS 0 messages {:?} are lost, and {dropped} are counted", self.kept.passed));
        }
        let arrived = self.kept.arrived.iter().filter_map(|n| self.sent(*n));
        Ok(arrived.filter(|sent| self.is_kept(BRIDGE, sent)).count() as u64)
    }
}
