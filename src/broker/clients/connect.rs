//! Opening and resuming sessions.

use std::sync::Arc;

use tidegate_access::Identity;
use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{
    ClientEvent, CloseReason, ConnId, ConnectRequest, Connected, Note, Refusal, SessionExpiry, Will,
};
use tidegate_model::link::{is_own_state, is_state};
use tidegate_model::storage::Space;
use tidegate_model::time::{Now, Wall};

use crate::dispatch::backpressure::Handled;
use crate::dispatch::effects::Effect;
use crate::journal::Moment;
use crate::queue::Owner;
use crate::session::Session;
use crate::session::access::identity_bytes;
use crate::session::inflight::WINDOW_MESSAGES_MAX;
use crate::session::rows::SessionRow;
use crate::wills::will_bytes;
use crate::{Broker, Phase};

impl Broker {
    /// Opens a session for a client that has proved who it is.
    pub fn connect_as(
        &mut self,
        conn: ConnId,
        request: ConnectRequest,
        identity: Identity,
        now: Now,
    ) -> Handled {
        if self.phase != Phase::Running {
            self.dispatcher.stats.commands_ignored += 1;
            return Handled::Done;
        }
        let Some(key) = self.dispatcher.sessions.of_conn(conn) else {
            return self.open_session(conn, request, identity, now);
        };
        self.violation(key, now);
        Handled::Done
    }

    fn open_session(
        &mut self,
        conn: ConnId,
        mut request: ConnectRequest,
        identity: Identity,
        now: Now,
    ) -> Handled {
        if request.kind.has_client_limits() {
            request.expiry = self.granted_expiry(request.expiry);
        }
        let assigned = request.client_id.is_empty().then(|| self.make_client_id());
        let client_id: Arc<str> = Arc::from(&**assigned.as_ref().unwrap_or(&request.client_id));
        if request
            .will
            .as_ref()
            .is_some_and(|will| self.dispatcher.sessions.is_state_of_a_link(&client_id, &will.topic))
        {
            request.will = None;
        }
        let checked = self
            .check_connect(&request, &client_id)
            .and_then(|()| {
                self.dispatcher.access().check_login(
                    &request,
                    &identity,
                    &client_id,
                    &self.dispatcher.sessions,
                )
            })
            .and_then(|()| self.check_memory(&request, &identity, &client_id));
        if let Err(refusal) = checked {
            self.dispatcher.stats.connects_refused += 1;
            self.dispatcher.notice_connect(conn, &request, &identity, refusal);
            let event = ClientEvent::Refused(refusal);
            self.dispatcher.effects.push(Effect::Client(conn, event.clone()));
            return Handled::Refused(Box::new(event));
        }
        self.take_over(&client_id, request.clean_start, now);
        if request.clean_start
            && let Some(key) = self.dispatcher.sessions.of_client(&client_id)
        {
            self.end_session(key, now);
        }
        self.wills.cancel(&mut self.dispatcher, &client_id);
        let present = self.dispatcher.sessions.by_client().contains_key(&client_id);
        let mut after = Moment::PAST;
        let key = match self.dispatcher.sessions.by_client().get(&client_id) {
            Some(&key) => {
                // What an earlier connection asked for and was not told yet, the session itself perhaps: once
                // it is durable it may be answered as something known when it is repeated.
                after = self.dispatcher.journal.all_of(key);
                key
            }
            None => self.create_session(&client_id, request.expiry),
        };
        self.attach(key, conn, &request);
        self.dispatcher.set_identity(key, identity);
        if self.write_session_row(key, request.expiry, !present) {
            after = self.dispatcher.journal.moment();
        }
        if let Some(will) = request.will
            && self.wills.keep(&mut self.dispatcher, key, will)
        {
            after = self.dispatcher.journal.moment();
        }
        self.dispatcher.stats.connects += 1;
        self.dispatcher.stats.connected_max =
            self.dispatcher.stats.connected_max.max(self.dispatcher.sessions.by_conn().len() as u64);
        self.acknowledge_connect(key, after, present, assigned, now);
        Handled::Done
    }

    /// Life after the connection, within the limit.
    pub(super) fn granted_expiry(&self, asked: SessionExpiry) -> SessionExpiry {
        match (asked, self.dispatcher.limits.session_expiry_max_secs) {
            (SessionExpiry::After(0) | SessionExpiry::WithConnection, _) | (_, Some(0)) => {
                SessionExpiry::WithConnection
            }
            (SessionExpiry::Never, Some(max)) => SessionExpiry::After(max),
            (SessionExpiry::After(seconds), Some(max)) => SessionExpiry::After(seconds.min(max)),
            (granted, None) => granted,
        }
    }

    fn make_client_id(&mut self) -> Box<str> {
        loop {
            self.client_id_seed = self.client_id_seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut mixed = self.client_id_seed;
            mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            let id = format!("auto-{:016x}", mixed ^ (mixed >> 31));
            if !self.dispatcher.sessions.by_client().contains_key(&*id) {
                return id.into();
            }
        }
    }

    fn check_connect(&self, request: &ConnectRequest, client_id: &str) -> Result<(), Refusal> {
        let kept = request.expiry != SessionExpiry::WithConnection;
        if client_id.len() > usize::from(self.dispatcher.limits.client_id_bytes_max) {
            return Err(Refusal::ClientIdInvalid);
        }
        if let Some(will) = &request.will
            && !self.will_is_valid(will, client_id, request.kind.may_publish_reserved())
        {
            return Err(Refusal::WillInvalid);
        }
        let old =
            self.dispatcher.sessions.by_client().get(client_id).map(|key| &self.dispatcher.sessions[*key]);
        if old.is_some_and(|session| session.is_durable() && !request.clean_start) {
            return Ok(());
        }
        let others = self.dispatcher.sessions.len() - usize::from(old.is_some());
        if (others >= self.dispatcher.limits.sessions_max as usize && request.kind.has_client_limits())
            || (kept && self.dispatcher.disk().store_is_full() && !old.is_some_and(Session::is_durable))
        {
            return Err(Refusal::QuotaExceeded);
        }
        Ok(())
    }

    /// The client's names, rights and will fit into memory, in place of those of its earlier connection.
    fn check_memory(
        &self,
        request: &ConnectRequest,
        identity: &Identity,
        client_id: &str,
    ) -> Result<(), Refusal> {
        let Self { dispatcher, wills, .. } = self;
        let will = request.will.as_ref().map_or(0, |will| will_bytes(client_id, will, Some(identity)));
        // Rights take long to work out, and little memory: they count only when the pool is half full.
        let pool = &dispatcher.pools.clients;
        if !request.kind.has_client_limits()
            || pool.has_room_above(will + identity_bytes(client_id, Some(identity), None), 2)
        {
            return Ok(());
        }
        let rights =
            dispatcher.access().rights_of(identity.user.as_deref(), client_id, identity.rules.as_ref());
        let new = will + identity_bytes(client_id, Some(identity), rights.as_ref());
        let session = dispatcher.sessions.of_client(client_id).map(|key| &dispatcher.sessions[key]);
        let old = wills.memory_of(client_id) + session.map_or(0, |session| session.identity_charge.bytes());
        if pool.has_room(new.saturating_sub(old)) { Ok(()) } else { Err(Refusal::QuotaExceeded) }
    }

    fn will_is_valid(&self, will: &Will, client_id: &str, may_be_reserved: bool) -> bool {
        let is_own =
            is_own_state(client_id, &will.topic) && is_state(&will.payload, will.properties.as_deref());
        self.dispatcher.topic_is_valid(&will.topic, may_be_reserved || is_own)
    }

    /// Another connection with the same client identifier ends. Its will is published at once when there is
    /// nothing to wait for: no delay, or its session ends too [MQTT-3.1.4-3]; otherwise the session is
    /// resumed before the delay has passed.
    fn take_over(&mut self, client_id: &Arc<str>, clean_start: bool, now: Now) {
        let Some(key) = self.dispatcher.sessions.of_client(client_id) else { return };
        let Some(conn) = self.dispatcher.sessions[key].conn else { return };
        self.dispatcher.stats.takeovers += 1;
        self.dispatcher.effects.push(Effect::Client(conn, ClientEvent::Close(CloseReason::TakenOver)));
        let due = self.wills.delay_secs(client_id).is_some_and(|delay| delay == 0 || clean_start);
        self.detach(key, now);
        if due {
            self.wills.publish(&mut self.dispatcher, client_id, now);
        }
    }

    pub(crate) fn create_session(&mut self, client_id: &Arc<str>, expiry: SessionExpiry) -> SessionKey {
        let key = self.dispatcher.sessions.next_key();
        let durable = expiry != SessionExpiry::WithConnection;
        let queue = self.dispatcher.create_queue(Owner::Session(key), durable, client_id);
        let number = self.dispatcher.queues[queue].id();
        let session = Session::new(client_id.clone(), queue, number, &self.dispatcher.pools);
        self.dispatcher.sessions.insert(session);

        key
    }

    fn attach(&mut self, key: SessionKey, conn: ConnId, request: &ConnectRequest) {
        let window = if !request.kind.has_client_limits() {
            u16::MAX
        } else {
            self.dispatcher.limits.inflight_messages_max
        }
        .min(WINDOW_MESSAGES_MAX);
        let session = &mut self.dispatcher.sessions[key];
        session.kind = request.kind;

        session.open = false;
        session.congested = false;
        session.waiting = 0;
        session.held = 0;
        session.window_max = request.receive_max.clamp(1, window.max(1));
        session.disconnected = Wall(0);
        let end_at = session.end_at.take();
        self.dispatcher.sessions.attach(key, conn);
        self.stop_session_timer(key, end_at);
    }

    /// Stores that the session is connected. `true`: the client must not hear of it before it is durable. For
    /// a session whose time runs while it is offline that is so each time: with the old row it might be over
    /// after a restart. The same for one whose messages wait: with the old row they would be sent after a
    /// restart as if for the first time.
    fn write_session_row(&mut self, key: SessionKey, expiry: SessionExpiry, is_new: bool) -> bool {
        let session = &mut self.dispatcher.sessions[key];
        let changed = session.expiry != expiry;
        session.expiry = expiry;
        self.put_session_row(key);
        let runs_out = expiry != SessionExpiry::Never;
        let session = &self.dispatcher.sessions[key];
        let waits = self.dispatcher.queues[session.queue].messages() > 0;
        session.is_durable() && (is_new || changed || runs_out || waits)
    }

    /// Stores the session as it is now, if it is durable.
    pub(crate) fn put_session_row(&mut self, key: SessionKey) {
        let session = &self.dispatcher.sessions[key];
        let Some(queue) = session.number else { return };
        let row = SessionRow {
            queue,
            expiry: session.expiry,
            connected: session.conn.is_some(),
            disconnected: session.disconnected,
            sent_below: session.sent_below,
            owner: self.dispatcher.sessions[key].owner(),
        };
        self.dispatcher.journal.put(Space::Session, session.client_id.as_bytes().into(), row.encode());
    }

    fn acknowledge_connect(
        &mut self,
        key: SessionKey,
        after: Moment,
        session_present: bool,
        assigned_client_id: Option<Box<str>>,
        now: Now,
    ) {
        let session = &self.dispatcher.sessions[key];
        let connected = Connected {
            session_present,
            assigned_client_id,
            response_information: self
                .dispatcher
                .access()
                .response_information(&self.dispatcher.sessions[key]),
            gateway: self.links.gateway(),
            authentication_data: None,
            expiry: session.expiry,
            unreleased: session.inbound.durable_tags(&self.dispatcher.journal),
            subscribers_note: match session.kind.is_bridge() {
                true => self.links.notes.texts(Note::Subscribers, &session.client_id).into(),
                false => Box::default(),
            },
        };
        if self.dispatcher.answer(key, after, ClientEvent::Connected(Box::new(connected))) {
            self.dispatcher.open(key, now);
        }
    }
}
