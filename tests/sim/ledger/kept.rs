//! QoS 0 messages that the link keeps (`keep_qos0`).
//!
//! Nothing is acknowledged to their publishers, so the evidence is at the link: what one connection has
//! published reaches it in that order, whatever its QoS, and each QoS 0 message that is missing before one
//! that arrived is a drop that the gateway has counted.

use std::collections::BTreeSet;

use tidegate_broker::links::LinkSession;
use tidegate_model::api::{SubscribeFilter, SubscribeOptions};
use tidegate_model::link::keep_qos0::KeepQos0;
use tidegate_model::message::Qos;

use super::{Ledger, Number, Sent, Verdict};
use crate::cast::{CLIENTS, LINK, LINK_FILTER, name};
use crate::payload::matches;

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

/// The link's session as its rule makes it.
pub fn link_session() -> LinkSession {
    let options = SubscribeOptions { qos: Qos::ExactlyOnce, ..SubscribeOptions::default() };
    LinkSession {
        client_id: name(LINK).into(),
        filters: vec![SubscribeFilter { filter: LINK_FILTER.into(), options }],
        others: Vec::new(),
        live: None,
        keep_qos0: KeepQos0::new([(LINK_FILTER, true)]),
    }
}

impl Ledger {
    /// The client gets this message from its queue, with QoS 1, though it was published with QoS 0.
    pub(super) fn is_kept(&self, client: usize, sent: &Sent) -> bool {
        self.has_rules && client == LINK && sent.draft.qos == 0 && matches(LINK_FILTER, &sent.draft.topic)
    }

    /// The link receives a message.
    pub(super) fn arrived_at_link(&mut self, n: Number, sent: &Sent, qos: u8) -> Verdict {
        if self.is_kept(LINK, sent) && qos != 1 {
            return Err(format!("the link got message {n} with QoS {qos}, past its queue"));
        }
        if self.kept.passed.contains(&n) {
            return Err(format!("the link got message {n} of QoS 0 after a later one of its connection"));
        }
        if !self.kept.arrived.insert(n) || sent.attempts > 1 || sent.source >= CLIENTS {
            return Ok(());
        }
        let began = self.kept.connections.range((sent.source, 0)..(sent.source, n)).next_back();
        let earlier =
            (began.map_or(n, |(_, last)| last + 1)..n).filter(|other| !self.kept.arrived.contains(other));
        let is_due = |other: &Sent| {
            other.source == sent.source && other.expires.is_none() && self.is_kept(LINK, other)
        };
        let passed: Vec<Number> = earlier.filter(|other| self.sent(*other).is_some_and(is_due)).collect();
        self.kept.passed.extend(passed);
        Ok(())
    }

    /// At the end, when the link's queue has `dropped` so many messages. Returns how many QoS 0 messages it
    /// has forwarded.
    pub fn check_kept(&self, dropped: u64) -> Result<u64, String> {
        if self.kept.passed.len() as u64 > dropped {
            return Err(format!("QoS 0 messages {:?} are lost, and {dropped} are counted", self.kept.passed));
        }
        let arrived = self.kept.arrived.iter().filter_map(|n| self.sent(*n));
        Ok(arrived.filter(|sent| self.is_kept(LINK, sent)).count() as u64)
    }
}
