//! A full scan that compares every counter and every cross-reference between the broker's tables (invariants I2,
//! I4, I5), for tests and simulations.

use std::collections::HashSet;

use tidegate_model::SessionKey;

use crate::Broker;
use crate::core::{Dispatcher, Timer};
use crate::entry::operate::sys::is_sys_filter;
use crate::features::transactions::Transactions;
use crate::state::queue::expiry::ExpiryPass;
use crate::state::queue::{PageLoadState, QueueOwner};
use crate::state::session::Session;
use crate::state::session::in_flight::AwaitedAck;

impl Broker {
    /// Injects a fault that a test must detect: see
    /// [`Journal::trust_disk`](crate::state::journal::Journal::trust_disk).
    pub fn trust_disk(&mut self) {
        self.dispatcher.journal.trust_disk();
    }

    /// See [`AckDelay::spend_free_commits`](crate::state::ack_delay::AckDelay::spend_free_commits).
    pub fn spend_free_commits(&mut self, now: tidegate_model::Now) {
        self.dispatcher.spend_free_commits(now.mono);
    }

    /// Injects a fault that a test must detect: drops the first waiting message of each bridge queue without
    /// counting it in the ledger.
    pub fn drop_uncounted(&mut self) {
        self.dispatcher.drop_uncounted();
    }

    /// See [`Journal::split_every`](crate::state::journal::Journal::split_every).
    pub fn split_every(&mut self, bytes: u64) {
        self.dispatcher.journal.split_every(bytes);
    }

    /// Compares every counter and every cross-reference with a full scan.
    ///
    /// # Panics
    /// When an invariant does not hold.
    pub fn check(&self) {
        check_queues(&self.dispatcher, &self.transactions);
        self.view().check_blockages();
        self.view().reports.check(&self.dispatcher.queues);
        self.bridges.demand.check(&self.dispatcher.sessions, &self.dispatcher.limits);
        for bridge in self.dispatcher.view().ledgers.sums(&self.dispatcher.queues, |_| None) {
            assert!(bridge.ledger.balances(bridge.waiting), "I11: the ledger balances: {bridge:?}");
        }
        let s = &self.dispatcher.stats;
        let gone =
            s.settled + s.settled_rejected + s.dropped_expired + s.dropped_oldest + s.dropped_with_session;
        let gone = gone + s.dropped_denied + s.purged;
        assert_eq!(s.enqueued + s.restored, gone + self.gauges().queued, "I4: every copy is accounted for");
        for (key, session) in self.dispatcher.sessions.iter() {
            check_session(&self.dispatcher, key, session);
        }
        assert_eq!(
            self.dispatcher.sessions.by_client().len(),
            self.dispatcher.sessions.len(),
            "every session has its client identifier"
        );
        for (conn, key) in self.dispatcher.sessions.by_conn() {
            assert_eq!(
                self.dispatcher.sessions[*key].conn(),
                Some(*conn),
                "connections and sessions know each other"
            );
        }
        self.dispatcher.check_subscription_counts();
        let all = self.dispatcher.sessions.iter().flat_map(|(_, session)| session.subscriptions().keys());
        let sys = all.filter(|filter| is_sys_filter(filter)).count();
        assert_eq!(sys, self.operate.sys.subscriptions(), "I4: subscriptions to the broker's own topics");
        self.transactions.check(&self.dispatcher);
        let expiring = self.dispatcher.sessions.iter().filter(|(_, session)| session.end_at().is_some());
        let timers = expiring.count()
            + self.wills.timers().count()
            + self.expected.check(&self.dispatcher.timers)
            + self.presence.check(self.dispatcher.view())
            + self
                .dispatcher
                .queues
                .iter()
                .filter(|(_, queue)| matches!(queue.pass, ExpiryPass::Due(_)))
                .count()
            + self.transactions.prepared_timers()
            + self.unpack.timers();
        let is_count = |(_, timer): &&(_, Timer)| matches!(timer, Timer::CountUnmatched(_));
        let counts = self.dispatcher.timers.all().iter().filter(is_count).count();
        let is_of_delay = |(_, timer): &&(_, Timer)| {
            matches!(timer, Timer::DelayEnd(..) | Timer::PauseEnd(_) | Timer::Resume(_) | Timer::Window(_))
        };
        let of_delays = self.dispatcher.timers.all().iter().filter(is_of_delay).count();
        assert_eq!(timers + counts + of_delays, self.dispatcher.timers.all().len(), "I4: deadlines");
        let uncounted =
            self.dispatcher.queues.iter().filter(|(_, queue)| queue.uncounted().is_some()).count();
        assert!(uncounted <= counts, "unmatched messages are being counted");
        assert!(
            self.wills.timers().all(|timer| self.dispatcher.timers.all().contains(&timer)),
            "a will's deadline is set"
        );
        self.wills.check_indexes();
    }
}

fn check_queues(dispatcher: &Dispatcher, transactions: &Transactions) {
    let mut memory = dispatcher.view().delays.check(&dispatcher.timers);
    let mut loads = 0;
    let mut seen = HashSet::new();
    for (key, queue) in dispatcher.queues.iter() {
        queue.check();
        for entry in queue.cache_entries() {
            let is_first = seen.insert(entry.message.address());
            memory += entry.own_memory() + if is_first { entry.message.memory() } else { 0 };
        }
        if matches!(queue.load(), PageLoadState::Asked { .. }) {
            loads += 1;
        }
        let owned = match queue.owner() {
            QueueOwner::Session(session) => dispatcher.sessions[session].queue(),
            QueueOwner::Group(group) => dispatcher.groups[group].queue(),
        };
        assert_eq!(owned, key, "a queue and its owner know each other");
        let queue_ref = dispatcher.queues.reference(key);
        let slots = dispatcher.sessions.iter().flat_map(|(_, session)| session.in_flight().iter());
        let in_flight = slots
            .chain(transactions.prepared_slots())
            .filter(|slot| matches!(slot.stage, AwaitedAck::Ack | AwaitedAck::Received))
            .filter(|slot| slot.queue == queue_ref)
            .count();
        assert_eq!(in_flight, dispatcher.view().in_flight_from(key) as usize, "I4: deliveries in flight");
    }
    let slots = dispatcher.sessions.iter().flat_map(|(_, session)| session.in_flight().iter());
    memory += slots
        .chain(transactions.prepared_slots())
        .filter_map(|slot| slot.redelivery_copy.as_ref())
        .map(|redelivery_copy| redelivery_copy.memory())
        .sum::<usize>();
    assert_eq!(memory, dispatcher.view().budget.used(), "I4: memory of queued messages");
    assert_eq!(loads, dispatcher.loads_in_flight(), "I4: pages in flight");
}

fn check_session(dispatcher: &Dispatcher, key: SessionKey, session: &Session) {
    session.check_deliveries();
    assert_eq!(
        dispatcher.sessions.by_client().get(session.client_id()),
        Some(&key),
        "a session is found by its client identifier"
    );
    if let Some(conn) = session.conn() {
        assert_eq!(dispatcher.sessions.by_conn().get(&conn), Some(&key), "a session's connection is known");
    }
    if let Some(at) = session.end_at() {
        assert!(session.conn().is_none() && dispatcher.timers.all().contains(&(at, Timer::SessionEnd(key))));
    }
    for group in session.groups() {
        let members = dispatcher.groups[*group].members();
        assert!(members.iter().any(|member| member.session == key), "a group knows its members");
    }
}
