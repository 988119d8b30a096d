//! What the driver asks of the broker about its bridges while it runs.

use std::collections::BTreeSet;

use tidegate_model::api::SavedStateKind;
use tidegate_model::bridge::{BRIDGE_PREFIX, is_fleet_response};
use tidegate_model::status::{BridgeStatus, ForwardedQueue, LinkSnapshot, UpstreamsStatus};
use tidegate_model::{ConnId, DeliveryOptions, DropCause, Message, Now, SessionKey, Wall};

use super::BridgeServices;
use crate::Broker;
use crate::state::placement::bridge_name;

impl Broker {
    /// The state of the bridges that needs no queue.
    #[inline]
    pub fn bridge_services(&self) -> &BridgeServices {
        &self.bridges
    }

    /// Mutable access to the state of the bridges that needs no queue.
    pub fn bridge_services_mut(&mut self) -> &mut BridgeServices {
        &mut self.bridges
    }

    /// Sets the random part of the message IDs from now on.
    pub fn set_id_run(&mut self, run: u64) {
        self.dispatcher.ids_mut().set_run(run);
    }

    /// All bridges by name, removed ones for which messages wait included.
    pub fn bridges(&self, now: Wall) -> impl Iterator<Item = BridgeStatus> {
        let view = self.view();
        let tables = view.session_queues();
        let ledgers = view.ledgers.sums(tables.queues, move |queue| view.oldest_of(queue));
        ledgers.map(move |ledger| {
            let sessions = || view.ledgers.sessions(&ledger.bridge, tables.queues);
            let jobs: Vec<_> = sessions().flat_map(|key| view.job_backlogs(key)).collect();
            let oldest = jobs.iter().filter_map(|jobs| jobs.since).chain(ledger.waiting_since).min();
            let filters = view.ledgers.filters(&ledger.bridge, tables);
            let retained = view.retained.bridge_status(&ledger.bridge, now);
            BridgeStatus {
                named_queues: filters.iter().filter_map(|filter| self.forwarded_queue(filter, now)).collect(),
                filters,
                no_rule: self.bridges.unmatched(&ledger.bridge, tables),
                set_aside: ledger.postponed + jobs.iter().map(|jobs| jobs.postponed).sum::<u64>(),
                held: sessions().map(|key| self.awaiting_unmetered(key)).sum(),
                has_blocked_jobs: jobs.iter().any(|jobs| jobs.is_blocked),
                oldest_ms: oldest.map(|since| self.calendar().age_millis(since, now)),
                retained_deletions_missed: retained.deletions_missed,
                retained_resend_ms: retained.resend_millis,
                awaits_unpacker: retained.awaits_unpacker,
                ..BridgeStatus::new(&ledger)
            }
        })
    }

    /// The messages and jobs of a bridge's session that wait for an unmetered link, and for nothing else.
    fn awaiting_unmetered(&self, key: SessionKey) -> u64 {
        if !self.view().sessions[key].awaits_unmetered() {
            return 0;
        }
        let queues = self.view().session_queues().of(key);
        let queued = queues.map(|queue| queue.messages_to_send().saturating_sub(queue.messages_postponed()));
        let jobs = self.view().job_backlogs(key).map(|jobs| jobs.messages.saturating_sub(jobs.postponed));
        queued.chain(jobs).sum()
    }

    /// The named queue that an `out` rule with this local `filter` forwards, if any.
    fn forwarded_queue(&self, filter: &str, now: Wall) -> Option<ForwardedQueue> {
        let view = self.view();
        let queue = &view.queues[view.group_named(filter)?.queue()];
        Some(ForwardedQueue {
            name: filter.to_owned(),
            messages: queue.messages(),
            bytes: queue.bytes(),
            oldest_ms: view.oldest_of(queue).map(|since| self.calendar().age_millis(since, now)),
        })
    }

    /// Adds what waits for a link, jobs included, and corrects its dates for steps of the clock.
    pub fn link_status(&self, link: LinkSnapshot, now: Wall) -> LinkSnapshot {
        let name = format!("{BRIDGE_PREFIX}{}", link.name);
        let view = self.view();
        let mut link =
            LinkSnapshot { queue_messages: 0, queue_bytes: 0, held_messages: 0, held_bytes: 0, ..link };
        let mut oldest = None;
        for key in view.sessions.all_of_link(&name) {
            let own = view.session_queues().own(key);
            let jobs = view.job_backlogs(key).map(|jobs| (jobs.messages, jobs.bytes, jobs.since));
            for (messages, bytes, since) in jobs.chain([(own.messages(), own.bytes(), view.oldest_of(own))]) {
                link.queue_messages += messages;
                link.queue_bytes += bytes;
                if view.sessions[key].awaits_unmetered() {
                    link.held_messages += messages;
                    link.held_bytes += bytes;
                }
                oldest = oldest.into_iter().chain(since).min();
            }
        }
        let date = |at: Option<u64>| at.map(|at| self.calendar().date(Wall(at)).0);
        LinkSnapshot {
            connected_since: date(link.connected_since),
            address_since: date(link.address_since),
            home_away_since: date(link.home_away_since),
            home_back_since: date(link.home_back_since),
            next_attempt: date(link.next_attempt),
            queue_oldest_ms: oldest.map(|since| self.calendar().age_millis(since, now)),
            ..link
        }
    }

    /// The bridges whose topics are shared by several central brokers.
    pub(crate) fn sharded_bridges(&self) -> impl Iterator<Item = UpstreamsStatus> {
        self.bridges.sharding.status(self.view().session_queues(), self.calendar())
    }

    /// The central brokers of a bridge that need a link now, whether or not the configuration still lists
    /// them: topics belong to them, or messages wait for them.
    pub fn brokers_in_use(&self, bridge: &str) -> BTreeSet<Box<str>> {
        self.bridges.sharding.brokers_in_use(bridge, self.view().session_queues())
    }

    /// Replaces one kind of saved state of a bridge that has a session. Without texts it is removed.
    pub fn update_saved_state(&mut self, kind: SavedStateKind, client_id: &str, texts: &[String]) {
        if self.view().sessions.of_client(client_id).is_some() {
            self.bridges.saved_state.renew(kind, client_id, texts, &mut self.dispatcher.journal);
        }
    }

    /// Makes the bridge `name`, or every bridge, resend all its retained values behind its backlog, and stop
    /// waiting for an unpacker. Returns the names of the bridges that forward retained values.
    pub fn resend_retained(&mut self, name: Option<&str>, now: Now) -> Vec<String> {
        let awaits_unpacker = |of: &str| self.view().retained.bridge_status(of, now.wall).awaits_unpacker;
        let is_ended = |of: &str| name.is_none_or(|name| name == of) && awaits_unpacker(of);
        let links = self.bridges.saved_state.all(SavedStateKind::Packs).map(|(link, _)| link.to_owned());
        let ended: Vec<String> = links.filter(|link| bridge_name(link).is_some_and(is_ended)).collect();
        let names = self.dispatcher.with_retained(now, |retained, cx| retained.resend_all(name, cx));
        for link in &ended {
            self.update_saved_state(SavedStateKind::Packs, link, &[]);
        }
        names
    }

    /// Gives a bridge the response to a [remote request](super::RemoteRequest). It is lost if the central
    /// broker is offline. Its topic begins with `FLEET_RESPONSE_PREFIX`.
    pub fn respond_to_request(&mut self, link: &str, response: &Message) {
        let sessions = self.view().sessions;
        if let Some(key) = sessions.of_client(link).filter(|key| sessions[*key].kind().is_bridge()) {
            self.dispatcher.deliver_unqueued(key, response, DeliveryOptions::default());
        }
    }

    /// Counts a QoS 0 message as dropped because the channel to the bridge on `conn` was full.
    pub fn count_undelivered(&mut self, conn: ConnId, message: &Message) {
        if let Some(key) = self.view().sessions.of_conn(conn)
            && !is_fleet_response(message)
        {
            self.dispatcher.drop_unqueued(key, DropCause::Qos0Congested, message);
        }
    }
}
