//! Logins: from a client's credentials to a session or a refusal.
//!
//! An adapter returns `Step::Login`. The hub adds the connection's [`Origin`] and asks the [`Gate`]. It then
//! passes the request to the broker with an identity, or has the adapter encode a refusal.
//!
//! A password that must be hashed waits for a job that the driver runs on another thread
//! ([`Hub::next_login_job`], [`Hub::login_done`]). The login timeout is suspended meanwhile, because a client
//! that timed out would only rejoin the end of the queue. Packets behind the login wait unread.
//!
//! Bounds: those of the [`Gate`], which accounts for each connection's request.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use tidegate_access::logins::{Begin, Done, Job, Verdict, address_key};
use tidegate_access::policy::Access;
use tidegate_access::roles::Operators;
use tidegate_access::{AddressKey, Denied, Gate, Identity, Login, Method, Policy, Users};
use tidegate_model::api::{ClientEvent, ConnId, ConnectRequest, Refusal};
use tidegate_model::limits::Limits;
use tidegate_model::refusals::{Cause, Who};
use tidegate_model::time::{Mono, Now};

use super::Hub;
use super::operator_logins::OperatorLogins;
use crate::adapter::Credentials;
use crate::origin::{Origin, PeerAddress};

/// What a pair of texts takes beside them.
const PAIR_BYTES: usize = size_of::<(Box<str>, Box<str>)>();

/// A connection request that is not authenticated yet.
#[derive(Debug)]
pub(super) struct PendingLogin {
    pub(super) request: Box<ConnectRequest>,
    /// The user name that it gives.
    pub(super) user: Option<Box<str>>,
}

/// The logins of a hub.
#[derive(Debug)]
pub(super) struct Logins {
    pub(super) gate: Gate,
    anonymous: Vec<bool>,
    /// Connection requests whose login waits for a job, or for the client's next message.
    pub(super) waiting: HashMap<ConnId, PendingLogin>,
    /// The last messages of extended authentications, for clients that have passed them and are not let in
    /// yet.
    pub(super) last_messages: HashMap<ConnId, Vec<u8>>,
    /// Start times of re-authentications, oldest first; finished ones may still be listed.
    pub(super) reauthentications: VecDeque<(Mono, ConnId)>,
    /// How long that may take, in milliseconds.
    pub(super) reauthentication_millis_max: u64,
    /// When the tokens of connections expire.
    ends: BinaryHeap<Reverse<(Mono, ConnId)>>,
    ready: Vec<(u64, Verdict)>,
    pub(super) operator_logins: OperatorLogins,
    pub(super) operators: Operators,
}

impl Logins {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            gate: Gate::new(Policy::default(), &[0; 32]),
            anonymous: Vec::new(),
            waiting: HashMap::new(),
            last_messages: HashMap::new(),
            reauthentications: VecDeque::new(),
            reauthentication_millis_max: limits.login_millis_max.into(),
            ends: BinaryHeap::new(),
            ready: Vec::new(),
            operator_logins: OperatorLogins::default(),
            operators: Operators::default(),
        }
    }

    fn takes_anonymous(&self, origin: Option<&Origin>) -> bool {
        origin.is_none_or(|origin| self.anonymous.get(usize::from(origin.listener)).copied().unwrap_or(true))
    }

    /// The next time at which a token ends.
    pub(super) fn next_end(&self) -> Option<Mono> {
        self.ends.peek().map(|Reverse((at, _))| *at)
    }
}

impl Hub {
    /// Sets the random, secret key of the password cache. Must precede the first login.
    pub fn set_login_seed(&mut self, seed: &[u8; 32]) {
        let policy = self.logins.gate.policy().clone();
        self.logins.gate = Gate::new(policy, seed);
    }

    /// So many login jobs may be in progress at a time; 1 at first.
    pub fn set_login_threads(&mut self, threads: usize) {
        self.logins.gate.set_threads(threads);
    }

    /// Applies new access settings, and ends connections whose login is no longer valid.
    pub fn set_access(&mut self, access: Access, now: Now) {
        let Access { policy, rules, anonymous, password_file, roles } = access;
        self.logins.operators = Operators {
            roles,
            users: policy.users.clone(),
            rules: rules.rules.clone(),
            password_file: password_file.clone(),
        };
        self.refusals.set_password_file(password_file);
        self.logins.anonymous = anonymous;
        let old = self.logins.gate.policy();
        let mut over: Vec<ConnId> = self
            .broker
            .logins()
            .filter(|(conn, identity)| !self.is_login_valid(*conn, *identity, old, &policy))
            .map(|(conn, _)| conn)
            .collect();
        over.sort_unstable();
        self.logins.gate.set_policy(policy);
        self.broker.set_access_and_end(rules, &over, now);
        self.finish_turn(now);
    }

    /// The current users.
    #[must_use]
    pub fn users(&self) -> Option<Arc<Users>> {
        self.logins.gate.policy().users.clone()
    }

    fn is_login_valid(&self, conn: ConnId, identity: Option<&Identity>, old: &Policy, new: &Policy) -> bool {
        let origin = self.origin(conn);
        let stored =
            |policy: &Policy, user: &Arc<str>| policy.users.as_ref().and_then(|u| u.find(user).cloned());
        match identity.map_or((Method::Anonymous, None), |identity| (identity.method, identity.user.as_ref()))
        {
            _ if origin.is_none() => true,
            (Method::Password | Method::Scram, Some(user)) => stored(old, user) == stored(new, user),
            (Method::Token, _) => old.tokens == new.tokens,
            (Method::Certificate, _) => true,
            (Method::Anonymous | Method::Password | Method::Scram, _) => self.logins.takes_anonymous(origin),
        }
    }

    /// A client wants to log in.
    pub(super) fn log_in(
        &mut self,
        key: usize,
        credentials: Credentials,
        request: Box<ConnectRequest>,
        now: Now,
    ) {
        if let Some((method, message)) = credentials.extended {
            return self.open_exchange(key, method, message, request, now);
        }
        let slot = &self.slots[key];
        let (id, origin) = (slot.id, slot.origin.as_ref());
        let asked = PendingLogin { request, user: credentials.user.clone() };
        let login = Login {
            user: credentials.user,
            password: credentials.password,
            certificate_user: origin.and_then(|origin| origin.user.as_deref()).map(Arc::from),
            address: origin.map_or(AddressKey(None), |origin| key_of(origin.peer)),
            anonymous_allowed: self.logins.takes_anonymous(origin),
        };
        match self.logins.gate.begin(id.0, login, kept_bytes(&asked), now.mono) {
            Begin::Done(verdict) => self.decide(id, asked, verdict, now),
            Begin::Wait => {
                self.logins.waiting.insert(id, asked);
            }
        }
    }

    /// The next login to check on another thread, if one more job may run. Logins that need no check any more
    /// are completed at once.
    pub fn next_login_job(&mut self, now: Now) -> Option<Job> {
        let mut ready = std::mem::take(&mut self.logins.ready);
        let job = self.logins.gate.next_job(&mut ready, now.mono);
        for (id, verdict) in ready.drain(..) {
            self.decide_waiting(ConnId(id), verdict, now);
        }
        self.logins.ready = ready;
        self.finish_turn(now);
        job
    }

    /// A job has ended.
    pub fn login_done(&mut self, done: Done, now: Now) {
        if let Some((id, verdict)) = self.logins.gate.finish(done, now.mono) {
            self.decide_waiting(ConnId(id), verdict, now);
            self.finish_turn(now);
        }
    }

    /// Whether logins wait for a job.
    #[must_use]
    #[inline]
    pub fn has_login_jobs(&self) -> bool {
        self.logins.gate.waiting() > 0
    }

    /// Logins that wait, or are being checked.
    #[must_use]
    pub fn logins_waiting(&self) -> usize {
        self.logins.waiting.len()
    }

    /// Whether the client has sent its whole login, and waits for a hash or the store.
    pub(super) fn awaits_login_result(&self, key: usize) -> bool {
        let slot = &self.slots[key];
        let id = slot.id;
        let in_line =
            || self.logins.waiting.contains_key(&id) && self.logins.gate.challenged_since(id.0).is_none();
        !slot.peer.is_open() && (slot.attached || in_line())
    }

    fn decide_waiting(&mut self, id: ConnId, verdict: Verdict, now: Now) {
        match self.logins.waiting.remove(&id) {
            Some(asked) => self.decide(id, asked, verdict, now),
            None => self.logins.operator_logins.decide(id.0, verdict),
        }
    }

    pub(super) fn decide(&mut self, id: ConnId, asked: PendingLogin, verdict: Verdict, now: Now) {
        let Some(key) = self.key(id).filter(|key| !self.slots[*key].ending) else { return };
        match verdict {
            // It may publish its earlier will, and unlike a packet it cannot be paused any more.
            Ok(_)
                if self.broker.is_saturated() && self.broker.will_of(&asked.request.client_id).is_some() =>
            {
                self.deliver(id, ClientEvent::Refused(Refusal::Busy), now);
            }
            Ok(identity) => {
                if let Some(seconds) = identity.lasts_secs {
                    let end = now.mono.plus_millis(seconds.saturating_mul(1000));
                    self.logins.ends.push(Reverse((end, id)));
                }
                self.note_takeover(key, &asked.request.client_id, now);
                self.note_arrival(&asked.request.client_id, now);
                self.slots[key].attached = true;
                self.slots[key].logged_in = now.wall;
                self.broker.connect_as(id, *asked.request, identity, now);
                self.bound_effects(now);
            }
            Err(denied) => {
                self.traffic.denied_logins += 1;
                self.note_denied(key, &asked.request.client_id, asked.user.as_deref(), denied, now);
                self.deliver(id, ClientEvent::Refused(refusal(denied)), now);
            }
        }
    }

    /// Records a denied login. Only the operator learns whether the user exists.
    pub(super) fn note_denied(
        &mut self,
        key: usize,
        client: &str,
        user: Option<&str>,
        denied: Denied,
        now: Now,
    ) {
        let known = |user: &str| self.users().is_some_and(|users| users.find(user).is_some());
        let (cause, detail) = match denied {
            Denied::Anonymous => (Cause::Nobody, String::new()),
            Denied::Credentials if user.is_some_and(known) => (Cause::WrongPassword, String::new()),
            Denied::Credentials => (Cause::UnknownUser, String::new()),
            Denied::Token(bad) => (Cause::Token, bad.to_string()),
            Denied::Method => (Cause::Method, String::new()),
            Denied::Exchange(_) | Denied::OtherUser => (Cause::Scram, denied.to_string()),
            Denied::TooManyFailures => (Cause::TooManyTries, String::new()),
            Denied::Busy => (Cause::Busy, String::new()),
        };
        let who = Who { client: Some(client), user, address: self.address_of(key) };
        self.note_refusal(cause, who, &detail, now);
    }

    /// The connection is over: nobody waits for its login any more.
    pub(super) fn forget_login(&mut self, id: ConnId) {
        let waited = !self.logins.waiting.is_empty() && self.logins.waiting.remove(&id).is_some();
        if waited || self.logins.gate.challenged() > 0 {
            self.logins.gate.forget(id.0);
        }
        self.logins.last_messages.remove(&id);
    }

    /// Ends the connections whose tokens have expired.
    pub(super) fn end_expired_logins(&mut self, now: Now) {
        while let Some(&Reverse((at, id))) = self.logins.ends.peek()
            && at <= now.mono
        {
            self.logins.ends.pop();
            self.broker.end_login(id, now);
        }
        // Connections with tokens come and go long before these end.
        if self.logins.ends.len() > 64 + 2 * self.slots.len() {
            let mut ends = std::mem::take(&mut self.logins.ends);
            ends.retain(|Reverse((_, id))| self.key(*id).is_some());
            self.logins.ends = ends;
        }
    }
}

fn refusal(denied: Denied) -> Refusal {
    match denied {
        Denied::Anonymous | Denied::Exchange(_) | Denied::OtherUser => Refusal::NotAuthorized,
        Denied::Method => Refusal::BadMethod,
        Denied::Credentials | Denied::Token(_) => Refusal::BadCredentials,
        Denied::TooManyFailures | Denied::Busy => Refusal::Busy,
    }
}

pub(super) fn key_of(peer: PeerAddress) -> AddressKey {
    match peer {
        PeerAddress::Ip(address) => match address.ip().to_canonical() {
            IpAddr::V4(ip) => address_key(&ip.octets()),
            IpAddr::V6(ip) => address_key(&ip.octets()),
        },
        PeerAddress::Local => AddressKey(None),
    }
}

/// What a request takes in memory while it waits.
pub(super) fn kept_bytes(asked: &PendingLogin) -> usize {
    let request = &asked.request;
    let will = request.will.as_ref().map_or(0, |will| {
        let texts = will.properties.iter().flat_map(|properties| {
            let pairs = properties.user.iter().map(|(name, value)| name.len() + value.len() + PAIR_BYTES);
            let single = [&properties.content_type, &properties.response_topic];
            let single = single.into_iter().flatten().map(|text| text.len());
            pairs.chain(single).chain(properties.correlation_data.iter().map(|data| data.len()))
        });
        will.topic.len() + will.payload.len() + texts.sum::<usize>()
    });
    let user = asked.user.as_ref().map_or(0, |user| user.len());
    size_of::<ConnectRequest>() + request.client_id.len() + user + will
}
