//! The end of connections and of sessions.

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::{Now, SessionExpiry, SessionKey};

use super::admission::granted_expiry;
use crate::core::observe::verbose;
use crate::core::sessions::Departure;
use crate::state::journal::CommitPoint;
use crate::{Broker, Phase};

impl Broker {
    /// Handles a client's DISCONNECT.
    pub(crate) fn disconnect(
        &mut self,
        key: SessionKey,
        with_will: bool,
        expiry: Option<SessionExpiry>,
        now: Now,
    ) {
        let session = &self.view().sessions[key];
        let client_id = session.client_id().clone();
        if !with_will {
            self.wills.cancel(&mut self.dispatcher, &client_id);
        }
        if let Some(asked) = expiry {
            let granted = granted_expiry(asked, &self.dispatcher.limits);
            self.dispatcher.revise_expiry(key, granted);
        }
        let departure = if with_will { Departure::Abrupt } else { Departure::Orderly };
        self.drop_connection(key, departure, now);
    }

    /// Ends the session's connection. Its will, if any, is published now or after its delay.
    pub(crate) fn drop_connection(&mut self, key: SessionKey, departure: Departure, now: Now) {
        let client_id = self.view().sessions[key].client_id().clone();
        self.detach(key, departure, now);
        if self.phase == Phase::Running {
            self.wills.connection_lost(&mut self.dispatcher, &client_id, now);
        }
        self.dispatcher.journal.split_point();
    }

    /// Takes the connection off the session. Unsettled deliveries wait again: in the session's own queue
    /// under their identifiers, in a shared subscription's queue for other members. A transient session ends.
    pub(super) fn detach(&mut self, key: SessionKey, departure: Departure, now: Now) {
        self.dispatcher.disconnect_session(key, now);
        self.bridges.forget_rejected(key);
        self.transactions.abort_all(&mut self.dispatcher, key);
        let touched = self.dispatcher.return_deliveries(key, departure, now);
        let session = &self.view().sessions[key];
        if session.expiry() == SessionExpiry::WithConnection {
            if departure != Departure::Deleted {
                self.dispatcher.record_session_end(key);
            }
            self.end_session(key, now);
        } else {
            let queued = self.view().queues[session.queue()].messages();
            verbose::session_changed(session, "is kept offline", queued);
            self.dispatcher.keep_offline(key, now);
        }
        for group in touched {
            self.dispatcher.pump_group(group, now);
            self.dispatcher.idle_group(group, now);
        }
        self.dispatcher.delete_unused_queues();
    }

    /// Ends a session without a connection: its subscriptions, its queue and its rows go in one batch. A will
    /// that was to wait longer is published [MQTT-3.1.2-8].
    pub(crate) fn end_session(&mut self, key: SessionKey, now: Now) {
        let view = self.dispatcher.view();
        let session = &view.sessions[key];
        verbose::session_ended(session, view.queues[session.queue()].messages());
        for filter in session.subscriptions().keys() {
            self.bridges.demand.remove_subscription(session, filter);
            self.operate.sys.remove_subscription(filter);
        }

        let number = session.number();
        if session.client_id().starts_with(BRIDGE_PREFIX) {
            self.bridges.saved_state.remove_all(&session.client_id().clone(), &mut self.dispatcher.journal);
        }
        self.dispatcher.retire_session(key);
        self.durable_subscriptions.remove(key, number, &mut self.dispatcher.journal);
        self.dispatcher.end_subscriptions(key, now);
        self.bridges.report_demand(&mut self.dispatcher, CommitPoint::PAST);
        let session = self.dispatcher.remove_session(key, now);
        if self.phase == Phase::Running {
            self.wills.session_ended(&mut self.dispatcher, session.client_id(), now);
        }
    }
}
