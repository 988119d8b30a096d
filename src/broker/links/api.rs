//! What the driver asks of the broker about its bridges while it runs.

use std::collections::BTreeSet;

use tidegate_model::api::{ConnId, Note};
use tidegate_model::link::is_answer;
use tidegate_model::link::ledger::{BridgeLedger, DropCause, Outflow};
use tidegate_model::message::{DeliveryOptions, Message};
use tidegate_model::time::Now;

use super::Links;
use super::sharding::ShardingStatus;
use super::unmatched::Unmatched;
use crate::{Broker, SessionStatus};

/// What the broker knows of one bridge.
#[derive(Debug)]
pub struct BridgeReport {
    /// The bridge's name, and where its messages went.
    pub ledger: BridgeLedger,
    /// The local filters of its `out` rules.
    pub filters: Vec<String>,
    /// What waits, or may wait, for a removed rule.
    pub unmatched: Option<Unmatched>,
    /// Deletions of retained values that a central broker may never get, because too many were pending.
    pub retained_deletions_missed: u64,
}

impl Broker {
    /// The state of the bridges that needs no queue.
    #[inline]
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// As [`links`](Self::links).
    pub fn links_mut(&mut self) -> &mut Links {
        &mut self.links
    }

    /// Sets the random part of this run's message IDs, before anything is published.
    pub fn set_id_run(&mut self, run: u64) {
        self.dispatcher.ids_mut().set_run(run);
    }

    /// All bridges by name, removed ones for which messages wait included.
    pub fn bridges(&self) -> impl Iterator<Item = BridgeReport> {
        let (dispatcher, tables) = (&self.dispatcher, self.dispatcher.session_queues());
        dispatcher.ledgers().sums(tables.queues, |queue| dispatcher.oldest_of(queue)).map(move |ledger| {
            BridgeReport {
                filters: dispatcher.ledgers().filters(&ledger.bridge, tables),
                unmatched: self.links.unmatched(&ledger.bridge, tables),
                retained_deletions_missed: dispatcher.retained_sync().deletions_missed(&ledger.bridge),
                ledger,
            }
        })
    }

    /// The bridges whose topics are shared by several central brokers.
    pub fn sharings(&self) -> impl Iterator<Item = ShardingStatus> {
        self.links.sharding.status(self.dispatcher.session_queues())
    }

    /// The central brokers of a bridge that need a link now, whether or not the configuration still lists
    /// them: topics belong to them, or messages wait for them.
    pub fn brokers_in_use(&self, bridge: &str) -> BTreeSet<Box<str>> {
        self.links.sharding.brokers_in_use(bridge, self.dispatcher.session_queues())
    }

    /// All queues of the link whose own queue is called `link`.
    pub fn queues_of_link(&self, link: &str) -> Vec<SessionStatus<'_>> {
        let sessions = &self.dispatcher.sessions;
        sessions.all_of_link(link).filter_map(|key| self.session(&sessions[key].client_id)).collect()
    }

    /// Replaces a note of a bridge that has a session. Without texts it is removed.
    pub fn renew_link_note(&mut self, about: Note, client_id: &str, texts: &[String]) {
        if self.dispatcher.sessions.of_client(client_id).is_some() {
            self.links.notes.renew(about, client_id, texts, &mut self.dispatcher.journal);
        }
    }

    /// Has the bridge with this name, or each one, send all its retained values again, behind its backlog.
    /// Returns the names of those that forward retained values.
    pub fn resend_retained(&mut self, name: Option<&str>, now: Now) -> Vec<String> {
        self.dispatcher.with_retained_sync(now, |sync, cx| sync.sweep(name, cx))
    }

    /// Gives a bridge the answer to a [remote request](super::remote_requests). It is lost if the central
    /// broker is offline. Its topic begins with `ANSWERS`.
    pub fn answer_ask(&mut self, link: &str, answer: &Message) {
        let sessions = &self.dispatcher.sessions;
        if let Some(key) = sessions.of_client(link).filter(|key| sessions[*key].kind.is_bridge()) {
            self.dispatcher.deliver_unqueued(key, answer, DeliveryOptions::default());
        }
    }

    /// A QoS 0 message for the bridge on `conn` found no room on the way there.
    pub fn count_undelivered(&mut self, conn: ConnId, message: &Message) {
        if let Some(key) = self.dispatcher.sessions.of_conn(conn).filter(|_| !is_answer(message)) {
            let queue = &mut self.dispatcher.queues[self.dispatcher.sessions[key].queue];
            queue.unqueued_left_with(Outflow::Dropped(DropCause::Qos0Congested), 1, message);
        }
    }
}
