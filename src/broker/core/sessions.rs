//! The life of a session: it is created or restored, gets and loses connections, and is removed.

use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_access::Identity;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::status::UndeliveredCause;
use tidegate_model::storage::RowSpace;
use tidegate_model::{
    ConnId, ConnectRequest, GroupKey, Now, QueueKey, Seq, SessionExpiry, SessionKey, SharedSort,
};

use super::Dispatcher;
use crate::state::queue::QueueOwner;
use crate::state::queue::group::named::DeliveryAttempt;
use crate::state::session::Session;
use crate::state::session::rows::{SessionRow, qos2_key};

/// How a client has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// With a DISCONNECT that reports no error.
    Orderly,
    Abrupt,
    /// An operator deletes its session.
    Deleted,
}

impl Dispatcher {
    /// Adds a session without a connection, and its queue.
    pub(crate) fn create_session(&mut self, client_id: &Arc<str>, expiry: SessionExpiry) -> SessionKey {
        let key = self.sessions.next_key();
        let durable = expiry != SessionExpiry::WithConnection;
        let queue = self.create_queue(QueueOwner::Session(key), durable, client_id);
        let number = self.queues[queue].id();
        let session = Session::new(client_id.clone(), queue, number, &self.pools);
        self.sessions.insert(session);
        key
    }

    /// Adds the offline session that `row` describes, and starts its expiry timer. `queue` must have been
    /// created for the next session key.
    pub(crate) fn restore_session(&mut self, client_id: &str, row: SessionRow, queue: QueueKey, now: Now) {
        let key = self.sessions.next_key();
        let tail = self.queues[queue].tail();
        let session = Session::restore(client_id.into(), row, queue, tail, &self.pools, now.wall);
        self.sessions.insert(session);
        self.plan_session_end(key, now);
    }

    /// Gives the session its connection, and the identity and the rights of that client.
    pub(crate) fn connect_session(
        &mut self,
        key: SessionKey,
        conn: ConnId,
        request: &ConnectRequest,
        identity: Identity,
    ) {
        self.sessions.connect(key, conn, request, &self.limits);
        self.timers.set_session_end(key, &mut self.sessions[key], None);

        let has_backlog = self.session_queues().has_backlog(key);
        let session = &mut self.sessions[key];
        if self.access.log_in(session, identity) {
            self.access.refresh(session, has_backlog, &self.groups, &self.limits);
        }
    }

    /// Stores that the session is connected. Returns whether CONNACK has to wait until that is durable: a crash could lose
    /// a session that `is_at_risk` because it is new or near its end, or a new expiry interval. Queued messages would be
    /// resent without the DUP flag.
    ///
    /// Any other session would only expire as if this login had not happened. Its row is ahead of all that
    /// the connection stores, so an acknowledged message makes it durable too.
    pub(crate) fn store_connected(
        &mut self,
        key: SessionKey,
        expiry: SessionExpiry,
        is_at_risk: bool,
    ) -> bool {
        let session = &mut self.sessions[key];
        let has_changed = session.grant_expiry(expiry);
        session.store(&mut self.journal);
        let has_messages = self.queues[session.queue()].messages() > 0;
        session.is_durable() && (is_at_risk || has_changed || has_messages)
    }

    /// Sets how many deliveries the session may have in flight, and sends those that now fit.
    pub(crate) fn resize_window(&mut self, key: SessionKey, messages: u16, now: Now) {
        self.sessions[key].resize_window(messages);
        self.pump_session(key, now);
    }

    /// Applies the expiry of a DISCONNECT, which is stored when the connection ends.
    pub(crate) fn revise_expiry(&mut self, key: SessionKey, expiry: SessionExpiry) {
        self.sessions[key].revise_expiry(expiry);
    }

    /// Takes the connection off the session. A bridge can no longer report on its unqueued QoS 0 messages.
    pub(crate) fn disconnect_session(&mut self, key: SessionKey, now: Now) {
        self.sessions.disconnect(key, now.wall);
        self.queues[self.sessions[key].queue()].drop_unreported();
    }

    /// Returns the deliveries in flight to their queues. The result lists the groups that may now have messages
    /// to deliver.
    pub(crate) fn return_deliveries(
        &mut self,
        key: SessionKey,
        departure: Departure,
        now: Now,
    ) -> SmallVec<[GroupKey; 1]> {
        let mut touched = self.sessions[key].groups().clone();
        // Find the deliveries that do not count as failed attempts. A worker that does some jobs and exits is sent
        // one more after its last acknowledgement. One that has acknowledged nothing, or only later jobs, may have
        // given up at a job, which must become a dead letter in the end.
        let excused = match departure {
            Departure::Orderly => self.sessions[key].take_served(),
            Departure::Abrupt | Departure::Deleted => self.sessions[key].excused_by_nacks(),
        };
        self.end_consumers(key);
        if self.sessions[key].is_durable_subscription() {
            self.end_delays_of(key);
        }

        let session = &mut self.sessions[key];
        let own = session.queue();
        let slots = session.interrupt_deliveries(self.queues[own].handed_to());
        let mut first: Option<Seq> = None;
        let mut of_groups = Vec::new();
        for slot in slots {
            if slot.queue.key == own {
                self.release_kept_message(key, slot.id);
                first = first.or(Some(slot.seq));
                self.sessions[key].plan_resend(&slot);
            } else {
                self.sessions[key].withdraw_delivery(slot.id);
                of_groups.push(slot);
            }
        }
        if departure != Departure::Deleted {
            // Count the deliveries whose shared subscription has ended as undelivered: they have no queue to return to.
            let ended = of_groups.iter().filter(|slot| self.queues.current(slot.queue).is_none()).count();
            self.record_undelivered(own, UndeliveredCause::SessionEnded, ended as u64);
        }
        if self.sessions[key].kind().is_bridge() {
            // Return a bridge's jobs as untried: it detaches for a reload or an operator, not because a job failed.
            for slot in of_groups {
                touched.extend(self.give_back(slot, DeliveryAttempt::Untried, now));
            }
        } else {
            touched.extend(self.give_back_all(of_groups, &excused, now));
        }
        let queue = &mut self.queues[own];
        if queue.is_persistent() {
            queue.rewind(first, &mut self.budget);
        }
        self.sessions[key].shrink_in_flight();
        touched.shared_sort();
        touched.dedup();
        touched
    }

    /// Stores a session that outlives its connection, and starts its expiry and that of its messages.
    pub(crate) fn keep_offline(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        session.store(&mut self.journal);
        if let SessionExpiry::After(seconds) = session.expiry() {
            let at = now.mono.plus_millis(u64::from(seconds) * 1000);
            self.timers.set_session_end(key, session, Some(at));
        }

        let queue = session.queue();
        self.update_grace(queue, now.mono);
        self.on_consumer_absent(queue, now);
    }

    /// Sets the timer of an offline session, from its expiry interval and the end of its connection.
    pub(crate) fn plan_session_end(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        let seconds = match session.expiry() {
            SessionExpiry::WithConnection => 0,
            SessionExpiry::After(seconds) => seconds.into(),
            SessionExpiry::Never => return,
        };
        let due = self.calendar.due(session.disconnected(), session.disconnected().plus_secs(seconds));
        let at = now.mono.plus_millis(due.millis_since(now.wall));
        self.timers.set_session_end(key, session, Some(at));
    }

    /// Begins the end of a session with its timer, its exclusions and its main row. That row goes first, since the
    /// other rows may not fit into the same log record.
    pub(crate) fn retire_session(&mut self, key: SessionKey) {
        let session = &mut self.sessions[key];
        self.timers.set_session_end(key, session, None);
        if session.client_id().starts_with(BRIDGE_PREFIX) {
            self.router.set_exclusions(key, &[]);
        }
        session.delete(&mut self.journal);
    }

    /// Removes a session that has no connection and no subscriptions, with its queues and its remaining rows.
    pub(crate) fn remove_session(&mut self, key: SessionKey, now: Now) -> Session {
        self.forget_selector(key);
        if let Some(group) = self.sessions[key].detach_memory_group() {
            self.leave_group(key, group, None, now);
        }
        let session = self.sessions.remove(key);
        assert!(session.conn().is_none(), "a session ends after its connection");

        if let Some(number) = session.number() {
            for tag in session.inbound().tags() {
                self.journal.delete_leftover(RowSpace::InboundQos2, qos2_key(number, tag.0));
            }
            for slot in session.in_flight().iter().filter(|slot| slot.has_row) {
                self.journal.delete_leftover(RowSpace::OutboundQos2, qos2_key(number, slot.id.get()));
            }
        }
        self.remove_queue(session.queue());
        session
    }
}
