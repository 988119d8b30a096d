//! The model of topics and sessions. It knows only what the clients have seen.
//!
//! A message is *owed* to a session from its acknowledgement until the client receives it, if the session
//! certainly existed and was subscribed from before the message was sent until it was acknowledged. In every
//! uncertain case nothing is owed. Each payload carries the number of its message.

mod arrivals;
mod audit;
pub mod keep_qos0;
mod losses;

use std::collections::{BTreeMap, BTreeSet};

use crate::kit::CheckResult;
use crate::kit::commands::number;
use crate::single::action::Draft;
use crate::single::jobs::JOBS_FROM;
use crate::single::roles::{
    BRIDGE, CLIENTS, DURABLE_FILTER, DURABLE_SUB, GROUP, ROLES, is_durable, is_lossy, is_member, matches,
    name,
};

/// Number of a message; the first one is 1.
pub type Number = u64;

/// By so many milliseconds the model's end of a session may differ from the gateway's.
const EXPIRY_SLACK_MILLIS: u64 = 2_000;
/// The longest that the row of a login waits in a held batch.
const LOGIN_HELD_MILLIS_MAX: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Open,
    Accepted,
    Refused,
    /// Its publisher will get no answer.
    Abandoned,
}

#[derive(Clone, Debug)]
pub struct Sent {
    pub source: usize,
    pub draft: Draft,
    /// Its position among the messages of its publisher.
    order: u64,
    pub attempts: u32,
    pub outcome: Outcome,
    /// How many messages the gateway had refused before this one was sent.
    refusals: u64,
    /// An attempt may have been refused without an answer reaching the publisher.
    maybe_refused: bool,
    /// The will of a connection that has had no CONNACK. A crash may bring back the will before it.
    is_unconfirmed_will: bool,
    step: usize,
    /// Wall time from which on it may be dropped.
    expires: Option<u64>,
    /// Sessions that it will be owed to.
    candidates: BTreeSet<usize>,
    /// The transaction that publishes it: its order is that of commits.
    tx: Option<usize>,
    /// When it was first sent, and when its acknowledgement arrived.
    sent_at: u64,
    acknowledged_at: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SubState {
    Sure,
    Maybe,
    /// Certainly unsubscribed, since this step.
    Gone(usize),
}

#[derive(Clone, Copy, Debug)]
struct Sub {
    qos: u8,
    state: SubState,
}

/// What is known of a session.
#[derive(Clone, Debug, Default)]
struct Session {
    must_exist: bool,
    may_exist: bool,
    last_connected: u64,
    /// While a crash may undo the last login: `last_connected` before it, and the elapsed time at it.
    unstored_login: Option<(u64, u64)>,
    subs: BTreeMap<String, Sub>,
    /// The last message sent before the last SUBSCRIBE.
    subscribed_after: Number,
    owed: BTreeSet<Number>,
    seen: BTreeSet<Number>,
    seen_qos2: BTreeSet<Number>,
    /// What an operator has purged in this process.
    purged: BTreeSet<Number>,
    last: BTreeMap<(usize, String, u8, u8), u64>,
}

/// A PUBLISH as a client got it.
#[derive(Clone, Debug)]
pub struct Arrival<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    pub qos: u8,
    pub retain: bool,
    /// QoS 2: the same identifier is known and not released.
    pub again: bool,
    /// It came on this connection before.
    pub same_connection: bool,
}

/// The values that a retained topic may have.
#[derive(Clone, Debug, Default)]
struct Retained {
    /// In the order of sending; `None` removes it.
    values: Vec<Option<Number>>,
    /// The last one acknowledged.
    acknowledged: usize,
}

pub struct TopicModel {
    sent: Vec<Sent>,
    sessions: Vec<Session>,
    retained: BTreeMap<String, Retained>,
    /// Deletions of retained values that are in flight. Their empty payload carries no number.
    clears: BTreeMap<Number, (String, usize)>,
    /// The gateway's time now, and the latest that it ever was.
    wall: u64,
    wall_max: u64,
    pub step: usize,
    /// Messages that the gateway has refused so far.
    pub refusals: u64,
    pub received: u64,
    /// Transactions of which something was received.
    pub txs_seen: Vec<usize>,
    /// Jobs that came to an MQTT client, with their QoS and whether each was a resend.
    pub jobs_seen: Vec<(u64, u8, bool)>,
    /// The worker and subscription that have got a message which the durable subscription was owed.
    pub durable_holders: BTreeMap<Number, (usize, u32)>,
    /// Milliseconds that have passed, whatever the clocks say.
    pub elapsed: u64,
    has_rules: bool,
    was_shut_down: bool,
    kept: keep_qos0::Kept,
}

impl TopicModel {
    pub fn new() -> Self {
        Self {
            sent: vec![],
            sessions: vec![Session::default(); DURABLE_SUB + 1],
            retained: BTreeMap::new(),
            clears: BTreeMap::new(),
            wall: 0,
            wall_max: 0,
            step: 0,
            refusals: 0,
            received: 0,
            txs_seen: vec![],
            jobs_seen: vec![],
            durable_holders: BTreeMap::new(),
            elapsed: 0,
            has_rules: false,
            was_shut_down: false,
            kept: keep_qos0::Kept::default(),
        }
    }

    pub fn sent(&self, n: Number) -> Option<&Sent> {
        self.sent.get((n as usize).checked_sub(1)?)
    }

    fn sent_mut(&mut self, n: Number) -> &mut Sent {
        &mut self.sent[n as usize - 1]
    }

    pub fn messages(&self) -> usize {
        self.sent.len()
    }

    // Sessions.

    /// The client sends CONNECT.
    pub fn connecting(&mut self, client: usize, clean: bool) {
        self.kept.connecting(client, self.sent.len() as Number);
        let session = &mut self.sessions[client];
        if clean || !is_durable(client) {
            session.must_exist = false;
            // The client drops its state, whether the gateway gets the CONNECT or not.
            let seen_qos2 = std::mem::take(&mut session.seen_qos2);
            session.seen.clear();
            session.last.clear();
            if is_member(client) {
                self.sessions[GROUP].seen_qos2.retain(|n| !seen_qos2.contains(n));
            }
            self.forget(client);
        }
        self.sessions[client].may_exist = true;
    }

    /// The session may have expired.
    pub fn may_be_over(&self, client: usize) -> bool {
        self.sessions[client].may_exist && !self.sessions[client].must_exist
    }

    /// The session may be lost, so nothing is owed to it.
    fn forget(&mut self, client: usize) {
        let session = &mut self.sessions[client];
        session.owed.clear();
        for sub in session.subs.values_mut().filter(|sub| sub.state == SubState::Sure) {
            sub.state = SubState::Maybe;
        }
        if is_member(client) {
            // What had moved to this member alone is gone with it.
            let qos2: Vec<Number> = self.sessions[GROUP]
                .owed
                .iter()
                .copied()
                .filter(|n| self.sent[*n as usize - 1].draft.qos == 2)
                .collect();
            for n in &qos2 {
                self.sessions[GROUP].owed.remove(n);
            }
            for sent in self.sent.iter_mut().filter(|sent| sent.draft.qos == 2) {
                sent.candidates.remove(&GROUP);
            }
        }
        self.recheck_candidates(client);
    }

    /// CONNACK came.
    pub fn connected(&mut self, client: usize, present: bool) -> CheckResult {
        let who = name(client);
        let session = &mut self.sessions[client];
        if session.must_exist && !present {
            return Err(format!("the session of {who} is lost"));
        }
        if !present {
            let may_exist = true;
            let last_connected = session.last_connected;
            *session = Session { may_exist, last_connected, ..Session::default() };
            self.forget(client);
        }
        let session = &mut self.sessions[client];
        session.must_exist = is_durable(client);
        let before = session.unstored_login.map_or(session.last_connected, |(before, _)| before);
        session.unstored_login = present.then_some((before, self.elapsed));
        session.last_connected = self.wall;
        Ok(())
    }

    /// The store has written all that it was given.
    pub fn store_has_caught_up(&mut self) {
        for session in &mut self.sessions {
            session.unstored_login.take_if(|(_, at)| *at + LOGIN_HELD_MILLIS_MAX <= self.elapsed);
        }
    }

    /// The client is still connected, or disconnects now.
    pub fn note_connected(&mut self, client: usize) {
        self.sessions[client].last_connected = self.wall;
    }

    /// Forgets the sessions that may have expired.
    pub fn pass_time(&mut self, wall: u64) {
        self.wall = wall;
        self.wall_max = self.wall_max.max(wall);
        for (client, expiry) in ROLES.iter().map(|role| role.expiry).enumerate() {
            let session = &self.sessions[client];
            let over = session.last_connected + u64::from(expiry) * 1000;
            if session.must_exist && expiry != u32::MAX && self.wall_max + EXPIRY_SLACK_MILLIS >= over {
                self.sessions[client].must_exist = false;
                self.forget(client);
            }
        }
    }

    /// A process has started; its clock may be behind that of the one before.
    pub fn started(&mut self, wall: u64) {
        for (client, session) in self.sessions.iter_mut().enumerate() {
            // A session may expire as if its last login had not happened; see `store_connected` in the broker.
            let stored = session.unstored_login.take().map_or(session.last_connected, |(before, _)| before);
            session.last_connected = stored.min(wall);
            session.purged.clear();
            // What was dropped to make room may come back.
            if is_lossy(client) {
                session.last.clear();
            }
        }
        self.pass_time(wall);
    }

    // Subscriptions.

    pub fn subscribing(&mut self, client: usize, filter: &str, qos: u8) {
        self.sessions[client].subscribed_after = self.sent.len() as Number;
        let subs = &mut self.sessions[client].subs;
        let sub = subs.entry(filter.to_owned()).or_insert(Sub { qos: 0, state: SubState::Maybe });
        // A change between QoS 1 and 2 leaves no gap.
        if sub.qos == 0 || qos == 0 || sub.state != SubState::Sure {
            sub.state = SubState::Maybe;
        }
        sub.qos = qos;
        self.recheck_candidates(client);
    }

    pub fn subscribed(&mut self, client: usize, filter: &str, code: u8) -> CheckResult {
        let Some(sub) = self.sessions[client].subs.get_mut(filter) else { return Ok(()) };
        if code == sub.qos {
            sub.state = SubState::Sure;
            return Ok(());
        }
        if code < 0x80 {
            return Err(format!("{} asked for QoS {} and was granted {code}", name(client), sub.qos));
        }
        sub.state = SubState::Maybe;
        self.recheck_candidates(client);
        Ok(())
    }

    /// A worker subscribes to the durable subscription, which creates it if need be.
    pub fn subscribing_durably(&mut self) {
        self.sessions[DURABLE_SUB].may_exist = true;
        self.subscribing(DURABLE_SUB, DURABLE_FILTER, 1);
    }

    /// Its receipt has come.
    pub fn subscribed_durably(&mut self) -> CheckResult {
        self.sessions[DURABLE_SUB].must_exist = true;
        self.subscribed(DURABLE_SUB, DURABLE_FILTER, 1)
    }

    pub fn unsubscribing(&mut self, client: usize, filter: &str) {
        if let Some(sub) = self.sessions[client].subs.get_mut(filter)
            && sub.state == SubState::Sure
        {
            sub.state = SubState::Maybe;
        }
        self.recheck_candidates(client);
    }

    pub fn unsubscribed(&mut self, client: usize, filter: &str) {
        let step = self.step;
        if let Some(sub) = self.sessions[client].subs.get_mut(filter) {
            sub.state = SubState::Gone(step);
        }
    }

    fn is_sure(&self, client: usize, topic: &str) -> bool {
        let session = &self.sessions[client];
        let sure = |(filter, sub): (&String, &Sub)| {
            sub.state == SubState::Sure && sub.qos > 0 && matches(filter, topic)
        };
        session.must_exist && session.subs.iter().any(sure)
    }

    fn group_is_sure(&self) -> bool {
        (0..CLIENTS).any(|client| is_member(client) && self.is_sure(client, "t/0"))
    }

    fn recheck_candidates(&mut self, client: usize) {
        let group_is_sure = self.group_is_sure();
        if !group_is_sure {
            self.sessions[GROUP].owed.clear();
        }
        let mut sent = std::mem::take(&mut self.sent);
        for message in sent.iter_mut().filter(|sent| sent.outcome == Outcome::Open) {
            if message.candidates.contains(&client) && !self.is_sure(client, &message.draft.topic) {
                message.candidates.remove(&client);
            }
            if !group_is_sure {
                message.candidates.remove(&GROUP);
            }
        }
        self.sent = sent;
    }

    fn candidates(&self, topic: &str, qos: u8) -> BTreeSet<usize> {
        if qos == 0 {
            return BTreeSet::new();
        }
        let mut all: BTreeSet<usize> = (0..CLIENTS)
            .chain([DURABLE_SUB])
            .filter(|client| !is_lossy(*client) && !is_member(*client) && self.is_sure(*client, topic))
            .collect();
        if topic.starts_with("t/") && self.group_is_sure() {
            all.insert(GROUP);
        }
        all
    }

    // Publishing.

    /// A new message is sent.
    pub fn publish(&mut self, source: usize, draft: &Draft) -> Number {
        let n = self.sent.len() as Number + 1;
        let expires = draft.expiry.map(|secs| self.wall + u64::from(secs) * 1000);
        let candidates =
            if draft.len == 0 { BTreeSet::new() } else { self.candidates(&draft.topic, draft.qos) };
        if draft.retain {
            let values = self
                .retained
                .entry(draft.topic.clone())
                .or_insert_with(|| Retained { values: vec![None], acknowledged: 0 });
            values.values.push((draft.len > 0).then_some(n));
            self.clears.insert(n, (draft.topic.clone(), values.values.len() - 1));
        }
        self.sent.push(Sent {
            source,
            draft: draft.clone(),
            order: n,
            attempts: 1,
            outcome: Outcome::Open,
            refusals: self.refusals,
            maybe_refused: false,
            is_unconfirmed_will: false,
            step: self.step,
            expires,
            candidates,
            tx: None,
            sent_at: self.elapsed,
            acknowledged_at: 0,
        });
        n
    }

    /// A worker sends a message to the topic `t/<topic>`, perhaps in a transaction.
    pub fn publish_as_worker(&mut self, source: usize, topic: u8, len: usize, tx: Option<usize>) -> Number {
        let n = self.publish(
            source,
            &Draft { topic: format!("t/{topic}"), qos: 1, retain: false, len, expiry: None },
        );
        self.sent_mut(n).tx = tx;
        n
    }

    /// A CONNECT with a will is sent.
    pub fn leave_will(&mut self, source: usize, draft: &Draft) -> Number {
        let n = self.publish(source, draft);
        self.sent_mut(n).is_unconfirmed_will = true;
        n
    }

    /// It is resent.
    pub fn publish_again(&mut self, n: Number) {
        let refusals = self.refusals;
        let sent = self.sent_mut(n);
        sent.attempts += 1;
        // Before MQTT 5.0 a refusal is the end of the connection, and nothing overtakes.
        sent.maybe_refused |= refusals > sent.refusals && ROLES[sent.source].version.is_v5();
    }

    /// PUBACK or PUBREC.
    pub fn answered(&mut self, n: Number, reason: u8) -> CheckResult {
        let wall = self.wall_max;
        let elapsed = self.elapsed;
        let sent = self.sent_mut(n);
        sent.acknowledged_at = elapsed;
        if reason >= 0x80 {
            let sure = sent.attempts == 1;
            sent.outcome = if sure { Outcome::Refused } else { Outcome::Abandoned };
            return Ok(());
        }
        sent.outcome = Outcome::Accepted;
        let candidates = std::mem::take(&mut sent.candidates);
        let lives = sent.expires.is_none_or(|at| wall < at);
        if reason == 0x10 && !candidates.is_empty() {
            return Err(format!("message {n} was said to have no subscribers, but has {candidates:?}"));
        }
        for session in candidates {
            let session = &mut self.sessions[session];
            if lives && !session.seen.contains(&n) {
                session.owed.insert(n);
            }
        }
        if let Some((topic, at)) = self.clears.get(&n)
            && let Some(retained) = self.retained.get_mut(topic)
        {
            retained.acknowledged = retained.acknowledged.max(*at);
        }
        Ok(())
    }

    /// Its publisher will get no answer.
    pub fn abandon(&mut self, n: Number) {
        let sent = self.sent_mut(n);
        if sent.outcome == Outcome::Open {
            sent.outcome = Outcome::Abandoned;
            sent.candidates.clear();
        }
    }

    /// A cancelled will, or a message of a transaction that had no effect.
    pub fn must_not_arrive(&mut self, n: Number) {
        self.sent_mut(n).outcome = Outcome::Refused;
    }

    /// The will must have been published by now, so its subscribers must get it.
    pub fn will_is_due(&mut self, n: Number) {
        let candidates = std::mem::take(&mut self.sent_mut(n).candidates);
        self.sent_mut(n).outcome = Outcome::Accepted;
        for session in candidates {
            let session = &mut self.sessions[session];
            if !session.seen.contains(&n) {
                session.owed.insert(n);
            }
        }
    }

    /// A connection that had its CONNACK has ended. Notes who is owed its will if that is published.
    pub fn will_may_come(&mut self, n: Number) {
        let draft = self.sent_mut(n).draft.clone();
        let candidates = self.candidates(&draft.topic, draft.qos);
        let sent = self.sent_mut(n);
        sent.candidates = candidates;
        sent.is_unconfirmed_will = false;
    }
}
