//! The end of connections and of sessions.

use smallvec::SmallVec;
use tidegate_model::api::SessionExpiry;
use tidegate_model::api::table::{GroupKey, QueueKey, SessionKey};
use tidegate_model::link::LINK_PREFIX;
use tidegate_model::storage::{Seq, Space};
use tidegate_model::time::{Mono, Now};

use crate::Broker;
use crate::journal::Moment;
use crate::queue::window::{Entry, entry_memory};
use crate::queue::{Load, Owner};
use crate::router::Sink;
use crate::session::inflight::{Slot, Stage};
use crate::session::rows::{numbered_key, qos2_key};
use crate::tick::Timer;

impl Broker {
    /// The client said goodbye.
    pub(crate) fn disconnect(
        &mut self,
        key: SessionKey,
        with_will: bool,
        expiry: Option<SessionExpiry>,
        now: Now,
    ) {
        let session = &self.sessions[key];
        let client_id = session.client_id.clone();
        if !with_will {
            self.cancel_will(&client_id);
        }
        // A session that was to end with its connection cannot be kept after all [MQTT-3.14.2.2.2].
        if let Some(expiry) = expiry.map(|asked| self.granted_expiry(asked))
            && self.sessions[key].expiry != SessionExpiry::WithConnection
        {
            self.sessions[key].expiry = expiry;
        }
        self.drop_connection(key, now);
    }

    /// The connection is gone; the will, if there still is one, is published now or after its delay.
    pub(crate) fn drop_connection(&mut self, key: SessionKey, now: Now) {
        let client_id = self.sessions[key].client_id.clone();
        self.detach(key, now);
        self.connection_lost_will(&client_id, now);
        self.journal.split_point();
    }

    /// Takes the connection off the session. Unsettled deliveries wait again: in the session's own queue
    /// under their identifiers, in a shared subscription's queue for other members. A transient session ends.
    pub(crate) fn detach(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        if let Some(conn) = session.conn.take() {
            self.conns.remove(&conn);
        }
        session.open = false;
        session.congested = false;
        session.waiting = 0;
        session.held = 0;
        session.disconnected = now.wall;
        self.no_room.remove(&key);
        self.drop_unreported(key);
        self.abort_all(key);
        let touched = self.return_deliveries(key, now);
        let session = &self.sessions[key];
        let ends = session.expiry == SessionExpiry::WithConnection;
        if ends {
            self.end_session(key, now);
        } else {
            self.put_session_row(key);
            self.start_session_timer(key, now);
            self.note_absence(self.sessions[key].queue, now);
        }
        for group in touched {
            self.pump_group(group, now);
            self.idle_group(group, now);
        }
    }

    /// Gives back what is in flight; returns the groups that may have work now.
    fn return_deliveries(&mut self, key: SessionKey, now: Now) -> SmallVec<[GroupKey; 1]> {
        let mut touched = self.sessions[key].groups.clone();
        self.end_consumers(key);
        let session = &mut self.sessions[key];
        let mut slots: Vec<Slot> = session
            .inflight
            .iter()
            .filter(|slot| matches!(slot.stage, Stage::AwaitAck | Stage::AwaitReceived))
            .cloned()
            .collect();
        slots.sort_unstable_by_key(|slot| slot.seq);
        let own = session.queue;
        session.sent_below = session.sent_below.max(self.queues[own].handed_to());
        let mut first: Option<Seq> = None;
        for slot in slots {
            if slot.queue.key == own && slot.held.is_none() {
                first = first.or(Some(slot.seq));
                let session = &mut self.sessions[key];
                session.inflight.set_stage(slot.id, Stage::Parked, slot.stored_at);
                session.resend.insert(slot.seq, slot.id);
            } else {
                self.sessions[key].inflight.remove(slot.id);
                touched.extend(self.give_back(slot, now));
            }
        }
        let queue = &mut self.queues[own];
        if queue.is_lasting() {
            queue.rewind(first, &mut self.budget);
        }
        self.sessions[key].inflight.shrink();
        touched.sort_unstable();
        touched.dedup();
        touched
    }

    /// A shared queue's message comes back from a member.
    pub(crate) fn give_back(&mut self, mut slot: Slot, now: Now) -> Option<GroupKey> {
        let held = slot.held.take()?;
        self.budget.sub(entry_memory(&held.message), false);
        let queue = self.queues.get(slot.queue.key)?;
        if queue.serial() != slot.queue.serial {
            return None;
        }
        self.stats.returned += 1;
        if let Owner::Group(group) = queue.owner()
            && let Some(named) = self.groups[group].as_named_mut()
        {
            let count = named.count_return(slot.seq);
            if self.bury(group, &slot, &held, count, now) {
                return Some(group);
            }
        }
        let queue = &mut self.queues[slot.queue.key];
        queue.give_back(
            Entry { seq: slot.seq, message: held.message, options: held.options },
            &mut self.budget,
        );
        match queue.owner() {
            Owner::Group(group) => {
                self.groups[group].look_again(slot.seq, queue.spilled_from());
                Some(group)
            }
            Owner::Session(_) => None,
        }
    }

    fn start_session_timer(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        if let SessionExpiry::After(seconds) = session.expiry {
            let at = now.mono.plus_millis(u64::from(seconds) * 1000);
            session.end_at = Some(at);
            self.timers.insert((at, Timer::SessionEnd(key)));
        }
    }

    pub(crate) fn stop_session_timer(&mut self, key: SessionKey, at: Option<Mono>) {
        if let Some(at) = at {
            self.timers.remove(&(at, Timer::SessionEnd(key)));
        }
    }

    /// Ends a session without a connection: its subscriptions, its queue and its rows go in one batch. A will
    /// that was to wait longer is published [MQTT-3.1.2-8].
    pub(crate) fn end_session(&mut self, key: SessionKey, now: Now) {
        let end_at = self.sessions[key].end_at.take();
        self.stop_session_timer(key, end_at);
        self.delete_session_row(key);
        self.end_subscriptions(key, now);
        self.forget_selector(key);
        self.end_memory_queue(key, now);
        let session = self.sessions.remove(key);
        assert!(session.conn.is_none(), "a session ends after its connection");
        self.clients.remove(&session.client_id);
        if let Some(number) = session.number {
            for tag in session.inbound.tags() {
                self.journal.delete_leftover(Space::InboundQos2, qos2_key(number, tag.0));
            }
            for slot in session.inflight.iter().filter(|slot| slot.has_row) {
                self.journal.delete_leftover(Space::OutboundQos2, qos2_key(number, slot.id.get()));
            }
        }
        self.remove_queue(session.queue);
        self.session_ended_will(&session.client_id, now);
    }

    /// From here on a restart knows nothing of the session. Its other rows may be more than one record of the
    /// store takes.
    fn delete_session_row(&mut self, key: SessionKey) {
        let client_id = self.sessions[key].client_id.clone();
        if client_id.starts_with(LINK_PREFIX) {
            self.forget_link_notes(&client_id);
        }
        if self.sessions[key].number.is_some() {
            self.journal.delete(Space::Session, client_id.as_bytes().into());
        }
    }

    fn end_subscriptions(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        let number = session.number;
        let subscriptions = std::mem::take(&mut session.subscriptions);
        for (filter, subscription) in subscriptions {
            self.forget_subscription(key, &filter);
            match subscription.group {
                Some(group) => {
                    self.leave_group(key, group, None, now);
                    self.journal.split_point();
                }
                None => {
                    self.router.unsubscribe(&filter, Sink::Session(key));
                }
            }
            if let Some(number) = number {
                self.journal.delete_leftover(Space::Subscription, numbered_key(number, filter.as_bytes()));
            }
        }
        self.tell_demand(Moment::PAST);
    }

    /// Removes a queue with everything in it.
    pub(crate) fn remove_queue(&mut self, key: QueueKey) {
        self.cancel_pass(key);
        let mut queue = self.queues.remove(key);
        self.ledgers.close(key, &mut queue);
        self.stats.dropped_with_session += queue.messages();
        queue.release(&mut self.budget);
        if let Load::Asked { reserved, .. } = queue.load() {
            self.budget.unreserve(reserved);
            self.loads -= 1;
        }
        if let Some(id) = queue.id() {
            self.queue_keys.remove(&id);
            self.journal.delete_queue(id);
        }
        // Its page may have been the last one in flight, for which others wait.
        self.serve_wanted();
    }
}
