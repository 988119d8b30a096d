//! The state machine of one bridge. Pure: no socket, no clock, no thread; random numbers come from a seed.
//!
//! It knows no protocol: it gives [`Order`]s and handles [`Outcome`]s, which `upstream` turns into bytes and
//! back. So another kind of central broker is one more folder there.
//!
//! ```text
//! Idle -> Resolving -> Connecting -> Handshake [-> Subscribing] -> Up
//!            ^                 any failure, at any point            |
//!            +------------------- Backoff <-------------------------+
//! ```
//! A driver calls, in this order and for ever: a `handle_*` for whatever happened; then
//! [`Link::poll_transport`], [`Link::poll_local`], [`Link::poll_send`] (as long as its write buffer has room)
//! and [`Link::poll_notice`] until each says `None`; then it waits for the next event, at most until
//! [`Link::next_deadline`], and reads the socket only while [`Link::wants_read`].
//!
//! Invariants: a delivery is settled on the upstream's acknowledgement or dead-lettered or dropped and
//! counted, never otherwise; nothing is published before the upstream has answered for all filters; an
//! inbound message is acknowledged after the local broker answered; an answer to nothing changes nothing.
//!
//! Bounds: the window, the inbound window, `QOS0_WAITING_MAX` messages of QoS 0, [`NOTICES_MAX`] notices,
//! [`LOCAL_COMMANDS_HIGH`] commands plus what one read brings.

pub mod backoff;
mod connection;
mod dead_letters;
mod failover;
mod inbound;
mod inflow;
mod learned;
mod ledger;
mod live_first;
mod notice;
mod outflow;
mod packing;
mod rate_limit;
mod rate_probe;
mod reconnect;
mod rejections;
mod renewal;
mod report;
mod retained;
mod send_queue;
mod subscribe_first;
mod subscribers;
#[cfg(test)]
mod tests;
mod timeouts;
pub(crate) mod window;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use heapless::Deque;
use tidegate_model::api::{ClientCommand, CloseReason, Delivery, LinkCommand, Note, Refusal};
use tidegate_model::link::priority::Priority;
use tidegate_model::text::units::duration;
use tidegate_model::time::{Calendar, Mono, Now};

use crate::config::LinkConfig;
use crate::config::rules::{Direction, RuleSet};
use crate::orders::{Cause, Memory, Order, Outcome, Receipt, SessionTerms, Terms};
use crate::progress;
use crate::status::{LinkCounters, LinkStage, LinkState};
use crate::targets::Home;
use backoff::Backoff;
use connection::{Connection, Probe};
use inbound::Inbound;
use learned::Learned;
pub use notice::Notice;
use packing::Packer;
use rate_limit::RateLimit;
use rate_probe::RateProbe;
use rejections::Rejections;
pub(crate) use send_queue::AHEAD_BYTES_MIN;
use subscribe_first::SubscribeFirst;
use subscribers::Subscribers;
use window::Window;
use window::priority_queue::PriorityQueue;

/// Notices that wait for the log; beyond it new ones are dropped.
pub const NOTICES_MAX: usize = 64;
/// Commands for the local broker that wait for a place in its port, from which on the upstream is not read.
pub const LOCAL_COMMANDS_HIGH: usize = 1024;
/// Sentences about the upstream that the status shows.
const REMARKS_MAX: usize = 8;

/// What to do with the upstream connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Give up whatever is there and open a connection to the address with this index.
    Connect(usize),
    /// Give up whatever is there.
    Close,
    /// The same, once all that was written has left.
    Leave,
}

/// Why the attachment to the local broker is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detached {
    /// The session was refused.
    Refused(Refusal),
    /// The broker ended it.
    Closed(CloseReason),
}

/// One link.
#[derive(Debug)]
pub struct Link {
    config: LinkConfig,
    calendar: Arc<Calendar>,
    out_rules: RuleSet,
    in_rules: RuleSet,
    state: LinkState,
    /// Where an attempt is, or where the last one failed.
    stage: Option<LinkStage>,
    home: Home,
    /// Why each address has failed last.
    errors: BTreeMap<usize, String>,
    /// The address of the last attempt.
    address: usize,
    /// When it was chosen.
    address_since: Option<Mono>,
    backoff: Backoff,
    window: Window,
    /// `None`: it sends no packs.
    packer: Option<Box<Packer>>,
    inbound: Inbound,
    qos0: PriorityQueue<(Priority, Delivery)>,
    connection: Connection,
    /// What the connection before said, so that nothing is logged twice.
    before: Connection,
    phase_deadline: Option<Mono>,
    /// The configured `ack_timeout`, or a multiple of it after connections without any answer.
    ack_timeout_millis: u64,
    /// The longest time that an answer has taken lately.
    answer_micros: u64,
    /// What an answer takes on average.
    usual_micros: u64,
    rejections: Rejections,
    /// When an attempt last failed before the login was accepted.
    unreachable_at: Option<Mono>,
    rate_probe: RateProbe,
    /// What is known of home while the link is elsewhere.
    of_home: Learned,
    /// The last address that has taken the login.
    met: usize,
    /// The next message is one of QoS 0, if there is one.
    is_qos0_turn: bool,
    /// What has waited for the upstream follows beside what is new.
    is_catching_up: bool,
    /// Lists of filters that the local broker has not made durable yet.
    notes: u32,
    subscribe_first: SubscribeFirst,
    subscribers: Subscribers,
    /// When messages that wait for their time go on.
    resume_at: Option<Mono>,
    receipts: VecDeque<Receipt>,
    locals: VecDeque<(Priority, ClientCommand)>,
    transport: Option<Transport>,
    /// What was written last has to leave first.
    is_leaving: bool,
    notices: Box<Deque<Notice, NOTICES_MAX>>,
    counters: LinkCounters,
    last_error: Option<String>,
    /// Its time is set when it is reported.
    last_refusal: Option<progress::Refusal>,
    /// How often it was set.
    refusals_noted: u64,
    closing: bool,
    disconnect: Option<Order>,
}

impl Link {
    /// A link that is not attached yet. `seed` feeds the jitter of its pauses, and the ids in its packs.
    #[must_use]
    pub fn new(config: LinkConfig, seed: u64) -> Self {
        let backoff = Backoff::new(
            config.backoff_min_millis,
            config.backoff_max_millis,
            config.stable_after_millis,
            seed,
        );
        Self {
            calendar: Arc::default(),
            out_rules: RuleSet::new(Direction::Out, &config.out),
            in_rules: RuleSet::new(Direction::In, &config.inbound),
            state: LinkState::Idle,
            stage: None,
            home: Home::new(&config),
            errors: BTreeMap::new(),
            address: 0,
            address_since: None,
            backoff,
            window: Window::new(&config),
            packer: Packer::new(&config, seed),
            inbound: Inbound::new(config.inbound_window, config.inflight_bytes_max),
            qos0: PriorityQueue::default(),
            connection: Connection::default(),
            before: Connection::default(),
            phase_deadline: None,
            ack_timeout_millis: config.ack_timeout_millis,
            answer_micros: 0,
            usual_micros: 0,
            rejections: Rejections::default(),
            unreachable_at: None,
            rate_probe: RateProbe::new(RateLimit::new(config.rate_max, config.bytes_per_second_max)),
            of_home: Learned::default(),
            met: 0,
            is_qos0_turn: true,
            is_catching_up: false,
            notes: 0,
            subscribe_first: SubscribeFirst::default(),
            subscribers: Subscribers::new(if config.tells_of_subscribers() {
                config.subscriber_wait_millis
            } else {
                0
            }),
            resume_at: None,
            receipts: VecDeque::new(),
            locals: VecDeque::new(),
            transport: None,
            is_leaving: false,
            notices: Box::default(),
            counters: LinkCounters::default(),
            last_error: None,
            last_refusal: None,
            refusals_noted: 0,
            closing: false,
            disconnect: None,
            config,
        }
    }

    /// The upstream's name is resolved; the connection is being opened.
    pub fn handle_connecting(&mut self) {
        if matches!(self.state, LinkState::Resolving | LinkState::Connecting) {
            self.state = LinkState::Connecting;
            self.stage = Some(LinkStage::Connect);
        }
    }

    /// The TCP connection is open; the TLS session is being opened.
    pub fn handle_securing(&mut self) {
        if self.state == LinkState::Connecting {
            self.stage = Some(LinkStage::Tls);
        }
    }

    /// The connection is open, TLS included. The upstream's protocol logs in now.
    pub fn handle_connected(&mut self, now: Now) {
        if !matches!(self.state, LinkState::Resolving | LinkState::Connecting) {
            return;
        }
        self.state = LinkState::Handshake;
        self.stage = Some(LinkStage::Login);
        self.connection.opened_at = now.mono;
        let packed = self.packer.as_ref().map_or(0, |packer| packer.messages().0);
        self.subscribers
            .login_started(self.config.broker_id(self.address), self.window.unsettled() + packed > 0);
        self.remember_subscribers();
        self.phase_deadline = Some(now.mono.plus_millis(self.config.connect_timeout_millis));
    }

    /// No connection could be opened.
    pub fn handle_unreachable(&mut self, why: String, now: Now) {
        self.fail(Cause::LoginRefused, why, now);
    }

    /// An operator does not want to wait for the end of a pause, and may have mended the upstream: the next
    /// attempt starts now, every message is sent again, and no rate is assumed.
    pub fn handle_retry(&mut self, now: Now) {
        self.subscribers.retry(now.mono);
        self.forget_limits();
        if self.state == LinkState::Backoff {
            self.start_attempt(now);
        }
    }

    /// Something that the upstream has to say.
    pub fn handle_outcome(&mut self, outcome: Outcome, now: Now) {
        if matches!(self.state, LinkState::Idle | LinkState::Backoff) {
            // Left over from a connection that was closed.
            return;
        }
        match outcome {
            Outcome::Welcome(terms) => self.on_welcome(&terms, now),
            Outcome::Ready => self.go_up(now),
            Outcome::FilterRefused { filter, why } => self.on_filter_refused(filter, why),
            Outcome::Remark(text) => self.on_remark(text),
            Outcome::Taken(tag) => self.on_taken(tag, false, now),
            Outcome::Unrouted(tag) => self.on_unrouted(tag, now),
            Outcome::Refused { tag, how, why } if self.is_pack(tag) => {
                self.on_pack_refused(tag, how, &why, now)
            }
            Outcome::Refused { tag, how, why } => self.on_refused(tag, how, &why, now),
            Outcome::Message(message) => self.on_message(message, now),
            Outcome::Unfit { receipt, topic, why } => self.on_unfit(receipt, &topic, &why),
            Outcome::Alive => self.on_alive(now),
            Outcome::Stray => self.counters.stray_acks += 1,
            Outcome::Over { cause, why } => self.fail(cause, why, now),
        }
    }

    fn on_welcome(&mut self, terms: &Terms, now: Now) {
        self.report_login(terms.memory);
        self.subscribers.login_accepted(terms.memory);
        if !self.arrive(terms, now) {
            return;
        }
        self.counters.connects += 1;
        self.inbound
            .connection_began(terms.memory != Memory::Unwanted && self.config.session_expiry_secs > 0);
        self.resume_packs(terms.memory);
        self.meet_upstream();
        let connection = &mut self.connection;
        (connection.accepted_at, connection.no_retain) = (Some(now.mono), terms.no_retain);
        connection.send_queue.set_rtt(now.mono.0.saturating_sub(connection.opened_at.0));
        self.window.connected(terms.window);
        self.rejections.connected();
        for remark in self.rejections.topics().remarks(now.mono) {
            self.on_remark(remark);
        }
        self.state = LinkState::Subscribing;
        self.stage = Some(LinkStage::Subscribe);
        self.phase_deadline = None;
    }

    fn on_filter_refused(&mut self, filter: String, why: String) {
        self.counters.subscribe_refused += 1;
        if self.before.refused_filters.get(&filter) != Some(&why) {
            self.notice(Notice::FilterRefused { filter: filter.clone(), why: why.clone() });
        }
        self.connection.refused_filters.insert(filter, why);
    }

    fn on_remark(&mut self, text: String) {
        let remarks = &mut self.connection.remarks;
        if remarks.len() >= REMARKS_MAX || remarks.contains(&text) {
            return;
        }
        remarks.push(text.clone());
        if !self.before.remarks.contains(&text) {
            self.notice(Notice::Remark(text));
        }
    }

    fn go_up(&mut self, now: Now) {
        let filters = self.in_rules.subscriptions().filter(|(_, rule)| !rule.on_demand).count();
        let is_all = filters == self.in_rules.subscriptions().len();
        if self.out_rules.is_empty()
            && is_all
            && filters > 0
            && self.connection.refused_filters.len() >= filters
        {
            return self.fail(Cause::Unrelated, "the central broker rejected every filter".to_owned(), now);
        }
        self.state = LinkState::Up;
        self.stage = None;
        self.connection.progress_at = now.mono;
        self.subscribers.up(now);
        self.report_up();
        self.begin_catching_up();
        self.prefetch_for_packs();
        self.publish_state(true, now);
        self.note_address(now);
        self.notice(Notice::Up);
    }

    /// A deadline may have passed.
    pub fn handle_timeout(&mut self, now: Now) {
        self.excuse_upstream(now);
        self.resume_at = self.resume_at.filter(|at| *at > now.mono);
        self.packer.iter_mut().for_each(|packer| packer.handle_timeout(now.mono));
        let due = self.phase_deadline.is_some_and(|at| at <= now.mono);
        match self.state {
            LinkState::Backoff if due => self.start_attempt(now),
            LinkState::Resolving | LinkState::Connecting if due => {
                let why = "no answer yet, so another address is tried";
                self.fail(Cause::LoginRefused, why.to_owned(), now);
            }
            LinkState::Handshake if due => {
                let waited = duration(self.config.connect_timeout_millis);
                let why = format!("the central broker did not answer the login within {waited}");
                self.fail(Cause::LoginRefused, why, now);
            }
            LinkState::Subscribing | LinkState::Up => self.check_liveness(now),
            _ => {}
        }
        self.offer_held(now);
    }

    /// The local broker's answer made room, or a pause is over.
    fn offer_held(&mut self, now: Now) {
        let refused = self.inbound.retry(now.mono);
        if !refused.is_empty() {
            self.locals.push_back((Priority::Normal, ClientCommand::Link(LinkCommand::OfferAgain)));
        }
        for (tag, message) in refused {
            self.publish_local(tag, message);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        let live = matches!(self.state, LinkState::Subscribing | LinkState::Up);
        let stable = self.connection.accepted_at.filter(|_| self.backoff.is_grown());
        [
            self.phase_deadline,
            self.inbound.retry_at(),
            self.answer_deadline().filter(|_| live),
            self.resume_at.filter(|_| live),
            self.packer.as_ref().and_then(|packer| packer.next_deadline()),
            self.home.next_deadline().filter(|_| self.state == LinkState::Up),
            stable.map(|at| at.plus_millis(self.backoff.stable_millis())).filter(|_| live),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// No new message is sent any more; see [`is_quiet`](Self::is_quiet).
    pub fn begin_shutdown(&mut self) {
        self.closing = true;
    }

    /// Nothing is in flight in either direction: stopping now repeats nothing.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        let is_answered = self.window.in_flight() == 0 && !self.connection.retained.awaits_probe();
        self.state != LinkState::Up || (is_answered && self.inbound.waiting() == 0)
    }

    /// Says goodbye on both sides. Only `poll_*` calls may follow. `for_good`: the upstream is to forget the
    /// link.
    pub fn finish_shutdown(&mut self, for_good: bool, now: Now) {
        self.drop_unqueued_of_packs();
        if self.state != LinkState::Idle {
            self.publish_state(false, now);
        }
        for priority in self.config.priorities() {
            self.locals.push_back((priority, ClientCommand::Disconnect { with_will: false, expiry: None }));
        }
        let disconnect = if for_good { Order::Leave { forget: true } } else { Order::Goodbye };
        self.disconnect = matches!(self.state, LinkState::Up | LinkState::Subscribing).then_some(disconnect);
        self.state = LinkState::Idle;
        self.phase_deadline = None;
    }

    /// What to do with the connection.
    pub fn poll_transport(&mut self) -> Option<Transport> {
        if std::mem::take(&mut self.is_leaving) {
            return Some(Transport::Leave);
        }
        self.transport.take()
    }

    /// The next command for the local broker, and which of the link's sessions gives it.
    pub fn poll_local(&mut self) -> Option<(Priority, ClientCommand)> {
        if let Some(note) = self.home.take_note() {
            let texts = note.map(Into::into).into_iter().collect();
            self.locals.push_back((
                Priority::Normal,
                ClientCommand::Link(LinkCommand::Remember { about: Note::Apart, texts }),
            ));
        }
        self.remember_subscribers();
        if self.locals.is_empty()
            && self.state != LinkState::Idle
            && let Some(messages) =
                self.window.poll_resize(self.packer.as_ref().map_or(0, |packer| packer.prefetch()))
        {
            let priorities = self.config.priorities().into_iter();
            self.locals.extend(
                priorities.map(|priority| (priority, ClientCommand::Link(LinkCommand::Window { messages }))),
            );
        }
        self.locals.pop_front()
    }

    /// The next thing to log.
    pub fn poll_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// More from the upstream can be taken now.
    #[must_use]
    pub fn wants_read(&self) -> bool {
        !self.inbound.pauses_reading() && self.locals.len() < LOCAL_COMMANDS_HIGH
    }

    /// Where the link is.
    #[must_use]
    pub fn state(&self) -> LinkState {
        self.state
    }

    /// The index of the address that is in use or tried last.
    #[must_use]
    pub fn address(&self) -> usize {
        self.address
    }

    /// How the upstream there is to treat the link.
    #[must_use]
    pub fn stay(&self) -> SessionTerms {
        self.home.stay()
    }

    fn notice(&mut self, notice: Notice) {
        // When the log is that far behind, the newest notice is dropped.
        drop(self.notices.push_back(notice));
    }
}
