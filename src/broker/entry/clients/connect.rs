//! Opening and resuming sessions.

use std::sync::Arc;

use tidegate_access::Identity;
use tidegate_model::api::{ConnectAck, SavedStateKind, SessionKind};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::{ClientEvent, CloseReason, ConnId, ConnectRequest, Now, SessionExpiry, SessionKey};
use tracing::warn;

use super::admission;
use crate::core::observe::notices::RejectionReason;
use crate::core::observe::verbose;
use crate::core::publish::backpressure::CommandOutcome;
use crate::core::sessions::Departure;
use crate::features::ack_watch::AckLimit;
use crate::features::durable_subscriptions::{DurableError, DurableName};
use crate::state::journal::CommitPoint;
use crate::{Broker, Phase};

impl Broker {
    /// Opens a session for a client that has proved who it is.
    pub fn connect_as(
        &mut self,
        conn: ConnId,
        request: ConnectRequest,
        identity: Identity,
        now: Now,
    ) -> CommandOutcome {
        if self.phase != Phase::Running {
            self.dispatcher.stats.commands_ignored += 1;
            return CommandOutcome::Done;
        }
        let Some(key) = self.view().sessions.of_conn(conn) else {
            return self.open_session(conn, request, identity, now);
        };
        self.violation(key, now);
        CommandOutcome::Done
    }

    /// Opens the session of a durable STOMP subscription, and creates it if `wanted` has a filter. `prefetch`
    /// limits its unacknowledged deliveries, as long as it acknowledges some.
    ///
    /// # Errors
    /// [`DurableError`]; nothing has changed then.
    pub fn open_durable_subscription(
        &mut self,
        conn: ConnId,
        wanted: DurableName,
        prefetch: Option<u16>,
        identity: Identity,
        now: Now,
    ) -> Result<CommandOutcome, DurableError> {
        let prefetch = prefetch.filter(|messages| *messages < self.dispatcher.limits.inflight_messages_max);
        let request = ConnectRequest {
            client_id: self.durable_subscriptions.client_id_for(&wanted, self.view().sessions)?,
            clean_start: false,
            expiry: SessionExpiry::Never,
            receive_max: prefetch.unwrap_or(u16::MAX),
            will: None,
            kind: SessionKind::Client,
            lacks_reason_codes: false,
        };
        let handled = self.connect_as(conn, request, identity, now);
        if let Some(key) = self.view().sessions.of_conn(conn) {
            let number = self.view().sessions[key].number();
            if self.durable_subscriptions.claim(wanted, key, number, &mut self.dispatcher.journal) {
                self.dispatcher.delay_subscribe_ack(key);
            }
            if let Some(messages) = prefetch {
                self.ack_watch.watch(key, conn, AckLimit::Prefetch(messages), now.mono);
            }
        }
        Ok(handled)
    }

    /// The connection that has this durable subscription open, if any.
    pub fn connection_of_durable(&self, wanted: &DurableName) -> Option<ConnId> {
        let client_id = self.durable_subscriptions.client_id_for(wanted, self.view().sessions);
        self.connection_of(&client_id.ok()?)
    }

    /// Watches whether a STOMP subscriber fills its window and acknowledges nothing.
    #[inline(never)]
    pub(crate) fn watch_acks(&mut self, key: SessionKey, now: Now) {
        if let Some(conn) = self.view().sessions[key].conn() {
            self.ack_watch.watch(key, conn, AckLimit::Window, now.mono);
        }
    }

    pub(crate) fn warn_of_missing_acks(&self, key: SessionKey) {
        let client: &str = self.view().sessions[key].client_id();
        warn!(
            client,
            "this STOMP client has sent no ACK for a topic's messages in a minute, so further ones wait; \
             if it never acknowledges, let it subscribe with ack:auto"
        );
    }

    /// Gives a stalled durable subscription the usual window, for the rest of its connection.
    pub(crate) fn end_prefetch(&mut self, key: SessionKey, now: Now) {
        let client: &str = self.view().sessions[key].client_id();
        warn!(client, "this subscription has sent no ACK for a minute, so its prefetch no longer applies");
        self.dispatcher.resize_window(key, self.dispatcher.limits.inflight_messages_max, now);
        self.watch_acks(key, now);
    }

    fn open_session(
        &mut self,
        conn: ConnId,
        mut request: ConnectRequest,
        identity: Identity,
        now: Now,
    ) -> CommandOutcome {
        if request.kind.has_client_limits() {
            request.expiry = admission::granted_expiry(request.expiry, &self.dispatcher.limits);
        }
        let assigned =
            request.client_id.is_empty().then(|| self.client_ids.assign(self.dispatcher.view().sessions));
        let client_id: Arc<str> = Arc::from(&**assigned.as_ref().unwrap_or(&request.client_id));
        // Drop a will on the state topic of one of our bridges, which a client of that name must not overwrite.
        if let Some(will) = &request.will
            && self.view().sessions.is_state_of_a_bridge(&client_id, &will.topic)
        {
            request.will = None;
        }
        let is_dropped = self.dispatcher.view().access.drops_will(&request, &identity, &client_id);
        let dropped_will = if is_dropped { request.will.take() } else { None };
        let checked = admission::check(self.dispatcher.view(), &self.wills, &request, &identity, &client_id);
        if let Err(rejection) = checked {
            self.dispatcher.stats.connects_rejected += 1;
            self.dispatcher.record_rejected_connect(conn, &request, &identity, rejection);
            let event = ClientEvent::Rejected(rejection);
            self.dispatcher.send_now(conn, event.clone());
            return CommandOutcome::Rejected(Box::new(event));
        }
        // Suspect a changed client ID only if this ID has no will yet. Otherwise the device is known by this ID.
        let may_have_new_id = request.will.is_some() && self.wills.of(&client_id).is_none();
        self.take_over(&client_id, request.clean_start, now);
        // Delay CONNACK if the login discards a stored session or will, which a crash would otherwise bring back.
        let mut discards_stored = self.wills.is_stored(&client_id);
        if request.clean_start
            && let Some(key) = self.view().sessions.of_client(&client_id)
        {
            discards_stored |= self.view().sessions[key].is_durable();
            self.dispatcher.record_session_end(key);
            self.end_session(key, now);
        }
        self.wills.cancel(&mut self.dispatcher, &client_id);

        let resumed = self.view().sessions.of_client(&client_id);
        let present = resumed.is_some();
        // Delay CONNACK until all that an earlier connection asked for is durable. A request that the client repeats
        // can then be acknowledged at once.
        let mut after = resumed.map_or(CommitPoint::PAST, |key| self.dispatcher.journal.all_of(key));
        let key = resumed.unwrap_or_else(|| self.dispatcher.create_session(&client_id, request.expiry));
        let is_late = self.view().sessions[key].is_past_half_of_expiry(now.mono);
        self.dispatcher.connect_session(key, conn, &request, identity);
        self.presence.on_login(&mut self.dispatcher, conn, key, now);
        if let Some(will) = dropped_will {
            self.dispatcher.record_rejection(key, "", |_| {
                RejectionReason::denied(RejectionCause::WillDropped, &will.topic, "")
            });
        }
        if self.dispatcher.store_connected(key, request.expiry, !present || is_late) || discards_stored {
            after = self.dispatcher.journal.commit_point();
        }
        if let Some(will) = request.will {
            self.wills.keep(&mut self.dispatcher, key, will, now.mono);
            if may_have_new_id {
                self.wills.withdraw_former(&mut self.dispatcher, &client_id);
            }
            after = after.and(self.wills.connack_after(&client_id, &self.dispatcher.journal));
        }
        self.dispatcher.stats.connects += 1;
        let connected = self.view().sessions.by_conn().len() as u64;
        self.dispatcher.stats.connected_max = self.dispatcher.stats.connected_max.max(connected);
        if request.kind.is_bridge() {
            self.dispatcher.begin_forwarding(key, now);
        }
        self.acknowledge_connect(key, after, present, assigned, now);
        CommandOutcome::Done
    }

    /// Closes another connection with the same client ID. Its will is published at once if it has no delay or
    /// its session ends too [MQTT-3.1.4-3]. Otherwise the session is resumed before the delay has passed.
    fn take_over(&mut self, client_id: &Arc<str>, clean_start: bool, now: Now) {
        let Some(key) = self.view().sessions.of_client(client_id) else { return };
        let Some(conn) = self.view().sessions[key].conn() else { return };
        self.dispatcher.stats.takeovers += 1;
        self.dispatcher.send_now(conn, ClientEvent::Close(CloseReason::TakenOver));
        let due = self.wills.delay_secs(client_id).is_some_and(|delay| delay == 0 || clean_start);
        self.detach(key, Departure::Abrupt, now);
        if due {
            self.wills.publish(&mut self.dispatcher, client_id, now);
        }
    }

    fn acknowledge_connect(
        &mut self,
        key: SessionKey,
        after: CommitPoint,
        session_present: bool,
        assigned_client_id: Option<Box<str>>,
        now: Now,
    ) {
        let session = &self.view().sessions[key];
        let what = if session_present { "is resumed" } else { "begins" };
        verbose::session_changed(session, what, self.view().queues[session.queue()].messages());
        let saved = |kind| match session.kind().is_bridge() {
            true => self.bridges.saved_state.texts(kind, session.client_id()),
            false => Default::default(),
        };
        let connected = ConnectAck {
            session_present,
            assigned_client_id,
            response_information: self.dispatcher.view().access.response_information(session),
            gateway: self.bridges.gateway(),
            unpack_filters: self.dispatcher.limits.unpack.as_slice().into(),
            authentication_data: None,
            expiry: session.expiry(),
            gets_copies: session.gets_copies(),
            unreleased: session.inbound().durable_tags(&self.dispatcher.journal),
            has_backlog: self.view().queues[session.queue()].messages_to_send() > 0,
            age_secs_max: self.view().queues[session.queue()].age_secs_max(),
            saved_subscribers: saved(SavedStateKind::Subscribers).into(),
            saved_logins: saved(SavedStateKind::Logins).into(),
            saved_usage: saved(SavedStateKind::Usage).first().cloned(),
        };
        if self.dispatcher.send_ack(key, after, ClientEvent::Connected(Box::new(connected))) {
            self.dispatcher.open(key, now);
        }
    }
}
