//! Consumers that are there are served from memory: who publishes to them goes at their pace.
//!
//! A queue whose consumer is connected may fill a part of the memory that no other queue needs just now. Once
//! it holds more, it is *awaited*: messages for it are given back, and their connections are not read, until
//! it is well below that again. So nothing is written for the sake of a consumer that keeps up, however fast
//! its publishers are. One that does not get on, or keeps others waiting, *lags*: nobody waits for it, and
//! its queue goes to disk as if it were offline, until it has caught up.
//!
//! Nobody waits for a bridge, nor for a queue that the own connection consumes. Bridges and wills never wait.
//! Who owes acknowledgements waits only a moment at a time, since they stand behind what it publishes: two
//! clients that flood each other would otherwise stop each other.
//!
//! Bounds: the awaited queues and their publishers, by the sessions; how long anybody waits is in
//! `queue::flow`.

use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::api::{ClientCommand, ConnId, PublishRequest};
use tidegate_model::message::{Message, Qos};
use tidegate_model::time::{Mono, Now};
use tidegate_model::topic;

use super::Dispatcher;
use super::classes::Treatment;
use crate::Broker;
use crate::queue::flow_control::{ConsumerState, FlowCheck, Wait};
use crate::queue::window::entry_memory;
use crate::queue::{Owner, Queue, QueueRef};
use crate::router::{Route, Sink};

/// A queue may fill this part of the memory that is free.
const MEMORY_SHARE_PART: usize = 4;
/// A consumer that has lagged has caught up when only this part of that is left.
const LITTLE_PART: usize = 8;
/// Messages above this part of all memory for queues are looked at one by one: a queue that keeps up may hold
/// a tenth of it, and goes to disk with an eighth.
const LARGE_PART: usize = 64;
/// Time between two checks at those who are waited for.
const CHECK_MILLIS: u64 = 10;
/// How long a publisher that owes acknowledgements waits, and how long it does not wait after that.
const OWING_MICROS_MAX: u64 = 20_000;
const OWING_FREE_MICROS: u64 = 200_000;
/// What a publisher has fed so lately it feeds still.
const FED_MICROS: u64 = 1_000_000;
/// What a consumer of a queue on disk settles while it mostly has nothing more to do, until its publishers
/// wait for it to come back to memory: more than fills its window.
const DISK_BOUND_BYTES: u64 = 2 << 20;
/// The same in windows, if that is less.
const DISK_BOUND_WINDOWS: u64 = 8;

impl Broker {
    /// Whoever sent the command that waits continues waiting.
    pub fn keeps_waiting(&mut self, conn: ConnId, wait: &Wait, now: Now) -> bool {
        self.dispatcher.keeps_waiting(conn, wait, now)
    }

    /// The client waits for nobody's consumers for so long, in microseconds.
    pub fn let_through(&mut self, conn: ConnId, micros: u64, now: Now) {
        self.dispatcher.let_through(conn, micros, now);
    }

    /// Checks whether those who are waited for get on, if it is time.
    pub fn check_flow_control(&mut self, now: Now) {
        self.dispatcher.check_flow_control(now);
    }

    /// When [`check_flow_control`](Self::check_flow_control) has to be called next.
    #[must_use]
    pub fn next_flow_control_check(&self) -> Option<Mono> {
        self.dispatcher.budget.waits.check_at
    }

    /// Another number than before: somebody may wait no longer, or has to say again that it does.
    #[must_use]
    pub fn paces_moved(&self) -> u64 {
        self.dispatcher.budget.waits.moved
    }

    /// Deliveries are in flight to the client.
    #[must_use]
    pub fn owes_acknowledgements(&self, conn: ConnId) -> bool {
        self.dispatcher
            .sessions
            .by_conn()
            .get(&conn)
            .is_some_and(|key| self.dispatcher.sessions[*key].inflight.count() > 0)
    }
}

impl Dispatcher {
    /// Memory that the queue may fill while its consumer keeps up. It shrinks as others fill theirs.
    fn memory_share(&self, queue: &Queue) -> usize {
        let memory_share = self.budget.free(!queue.is_lasting()) / MEMORY_SHARE_PART;
        // Whoever has set a bound for each queue has its publishers wait in time.
        let bound = if self.limits.queue_window_is_set() {
            self.limits.queue_window_bytes_max as usize / 2
        } else {
            memory_share
        };
        memory_share.min(bound)
    }

    /// What the queue may hold in memory if the store has a copy of it.
    pub(super) fn window_max(&self, queue: &Queue) -> usize {
        let is_lent = queue.flow.state == ConsumerState::KeepsUp
            && !self.limits.queue_window_is_set()
            && self.has_client(queue.owner());
        if is_lent { usize::MAX } else { self.limits.queue_window_bytes_max as usize }
    }

    /// A client on site consumes the queue now.
    fn has_client(&self, owner: Owner) -> bool {
        let is_client = |key: SessionKey| {
            let session = &self.sessions[key];
            session.conn.is_some() && session.kind.is_client()
        };
        match owner {
            Owner::Session(key) => is_client(key),
            Owner::Group(key) => self.groups[key].members().iter().any(|member| is_client(member.session)),
        }
    }

    /// A consumer of the queue takes a message of `size` bytes now.
    fn takes_now(&self, owner: Owner, size: u32) -> bool {
        let takes = |key: SessionKey| self.sessions[key].takes(size, self.limits.inflight_bytes_max);
        match owner {
            Owner::Session(key) => takes(key),
            Owner::Group(key) => self.groups[key].members().iter().any(|member| takes(member.session)),
        }
    }

    /// A message has joined the queue and waits in memory.
    #[inline]
    pub(super) fn note_fill(&mut self, key: QueueKey) {
        let queue = &self.queues[key];
        if queue.flow.state == ConsumerState::KeepsUp
            && queue.window_memory() > self.memory_share(queue)
            && self.has_client(queue.owner())
        {
            self.await_queue(key);
        }
    }

    fn await_queue(&mut self, key: QueueKey) {
        let queue_ref = self.queue_ref(key);
        let flow = &mut self.queues[key].flow;
        if flow.state != ConsumerState::Awaited {
            flow.state = ConsumerState::Awaited;
            self.budget.waits.awaited += 1;
        }
        if !std::mem::replace(&mut flow.clocks().listed, true) {
            self.budget.waits.list.push(queue_ref);
        }
    }

    /// The consumer that the publisher of a message has to wait for.
    #[inline(always)]
    pub(crate) fn waits_for_consumers(
        &mut self,
        conn: ConnId,
        command: &ClientCommand,
        now: Now,
    ) -> Option<Wait> {
        let ClientCommand::Publish(PublishRequest { message, .. }) = command else { return None };
        let memory = entry_memory(message);
        let is_easy = memory <= self.budget.bytes_max() / LARGE_PART && self.budget.has_volatile_room(memory);
        if self.budget.waits.awaited == 0 && is_easy {
            return None;
        }
        let is_queued = message.qos() != Qos::AtMostOnce || topic::is_queue(message.topic());
        let key = *self.sessions.by_conn().get(&conn).filter(|_| is_queued)?;
        self.find_awaited(key, message, now.mono)
    }

    #[inline(never)]
    fn find_awaited(&mut self, key: SessionKey, message: &Message, now: Mono) -> Option<Wait> {
        if self.budget.waits.publishers.get(&key).is_some_and(|publisher| now < publisher.free_until) {
            return None;
        }
        let (routes, decides) = self.router.route_and_rule(message.topic());
        let treatment = self.treatment(decides);
        let (mut awaited, mut other) = (None, None);
        // Of several others one at a time is looked at.
        let first = usize::try_from(now.0).unwrap_or(0) % routes.len().max(1);
        for route in routes[first..].iter().chain(&routes[..first]) {
            let Some(queue) = self.queue_to_wait_for(key, route, treatment) else { continue };
            if self.has_to_catch_up(queue, message) {
                awaited = awaited.or(Some(queue));
            } else {
                other = other.or(Some(queue));
            }
        }
        let other = other.map(|queue| self.queue_ref(queue));
        self.budget.waits.check_at.get_or_insert(now.plus_millis(CHECK_MILLIS));
        let Some(queue) = awaited else {
            if let Some(queue) = other {
                self.budget.waits.publishers.entry(key).or_default().fed = Some((queue, now));
            }
            return None;
        };
        let fed = self.budget.waits.publishers.get(&key).and_then(|publisher| publisher.fed);
        let fed = fed.filter(|(_, at)| now.0 - at.0 < FED_MICROS).map(|(queue, _)| queue);
        self.await_queue(queue);
        let clocks = self.queues[queue].flow.clocks();
        (clocks.asked, clocks.other) = (true, other.or(fed));
        Some(Wait { queue: self.queue_ref(queue), since: now, owes: false })
    }

    /// The queue that the message joins on this route, if its publisher may wait for the consumer.
    fn queue_to_wait_for(
        &self,
        publisher: SessionKey,
        route: &Route,
        treatment: Treatment,
    ) -> Option<QueueKey> {
        match route.sink {
            Sink::Session(key) if key == publisher || route.grant.qos == Qos::AtMostOnce => None,
            Sink::Session(key) => Some(self.queue_of_session(key, treatment).1),
            Sink::Group(key) => {
                let group = &self.groups[key];
                (!group.has_member(publisher)).then(|| group.queue())
            }
        }
    }

    fn has_to_catch_up(&self, key: QueueKey, message: &Message) -> bool {
        let queue = &self.queues[key];
        match queue.flow.state {
            ConsumerState::Lags => false,
            ConsumerState::Awaited => self.has_client(queue.owner()),
            ConsumerState::KeepsUp => {
                queue.is_volatile()
                    && (queue.window_len() > 0 || !self.takes_now(queue.owner(), message.size()))
                    && self.is_short_of_memory(key, message)
                    && self.has_client(queue.owner())
            }
        }
    }

    pub(crate) fn keeps_waiting(&mut self, conn: ConnId, wait: &Wait, now: Now) -> bool {
        let Some(session) = self.sessions.of_conn(conn) else { return false };
        let queue = self.queues.get_mut(wait.queue.key);
        let queue = queue.filter(|queue| queue.serial() == wait.queue.serial);
        let Some(queue) = queue.filter(|queue| queue.flow.state == ConsumerState::Awaited) else {
            return false;
        };
        queue.flow.clocks().asked = true;
        let owes = wait.owes || self.sessions[session].inflight.count() > 0;
        if owes && now.mono.0 - wait.since.0 >= OWING_MICROS_MAX {
            self.let_through(conn, OWING_FREE_MICROS, now);
            return false;
        }
        true
    }

    fn let_through(&mut self, conn: ConnId, micros: u64, now: Now) {
        if let Some(session) = self.sessions.of_conn(conn) {
            self.budget.waits.publishers.entry(session).or_default().free_until = Mono(now.mono.0 + micros);
        }
    }

    /// The queue's consumer has settled or taken something.
    #[inline]
    pub(super) fn consumer_moved(&mut self, key: QueueKey, now: Now) {
        let queue = &self.queues[key];
        if queue.is_spilled() && queue.flow.state != ConsumerState::Awaited {
            self.may_return_to_memory(key, now.mono);
        } else if queue.flow.state != ConsumerState::KeepsUp {
            self.may_have_caught_up(key, now.mono);
        }
    }

    #[inline(never)]
    fn may_have_caught_up(&mut self, key: QueueKey, now: Mono) {
        let queue = &self.queues[key];
        let lags = queue.flow.state == ConsumerState::Lags;
        let part = if lags { LITTLE_PART } else { 2 };
        let is_behind = queue.is_spilled() || queue.window_memory() > self.memory_share(queue) / part;
        if !is_behind && (!lags || queue.flow.is_rested(now)) {
            self.caught_up(key);
        }
    }

    fn caught_up(&mut self, key: QueueKey) {
        self.waits_no_longer(key);
        self.queues[key].flow.caught_up();
    }

    /// The queue goes to disk for lack of memory, though its publishers should have waited: some of them
    /// cannot.
    pub(super) fn lags_behind(&mut self, key: QueueKey) {
        self.waits_no_longer(key);
        self.queues[key].flow.state = ConsumerState::Lags;
    }

    fn waits_no_longer(&mut self, key: QueueKey) {
        if self.queues[key].flow.state == ConsumerState::Awaited {
            self.budget.waits.awaited -= 1;
            self.budget.waits.moved += 1;
        }
    }

    /// The queue is on disk, at least in part. If its consumer keeps asking for more than the disk gives, its
    /// publishers may as well wait until it is served from memory again.
    #[inline(never)]
    fn may_return_to_memory(&mut self, key: QueueKey, now: Mono) {
        let queue = &self.queues[key];
        let is_waiting_for_disk = queue.window_len() == 0 && self.takes_now(queue.owner(), 0);
        let settled = queue.settled_bytes();
        // With small windows the disk serves less at a time.
        let enough = DISK_BOUND_BYTES.min(u64::from(self.limits.queue_window_bytes_max) * DISK_BOUND_WINDOWS);
        let flow = &mut self.queues[key].flow;
        if flow.clocks().disk_bound_bytes(settled, is_waiting_for_disk) >= enough
            && flow.is_rested(now)
            && self.has_client(self.queues[key].owner())
        {
            self.await_queue(key);
        }
    }

    pub(crate) fn check_flow_control(&mut self, now: Now) {
        if self.budget.waits.check_at.is_none_or(|at| at > now.mono) {
            return;
        }
        self.budget.waits.moved += 1;
        let mut list = std::mem::take(&mut self.budget.waits.list);
        list.retain(|queue| self.check_consumer(*queue, now.mono));
        self.budget.waits.awaited = list.len();
        self.budget.waits.list = list;
        self.budget.waits.publishers.retain(|_, publisher| {
            let feeds = publisher.fed.is_some_and(|(_, at)| now.mono.0 - at.0 < FED_MICROS);
            feeds || now.mono < publisher.free_until
        });
        let is_over = self.budget.waits.list.is_empty() && self.budget.waits.publishers.is_empty();
        self.budget.waits.check_at = (!is_over).then(|| now.mono.plus_millis(CHECK_MILLIS));
    }

    /// `false`: nobody waits for the queue any more.
    fn check_consumer(&mut self, queue_ref: QueueRef, now: Mono) -> bool {
        let key = queue_ref.key;
        let queue = self.queues.get_mut(key).filter(|queue| queue.serial() == queue_ref.serial);
        let Some(queue) = queue else { return false };
        // A publisher waits behind what is in flight: a large message, say. Only its consumer can change
        // that.
        let is_all_in_flight = queue.window_len() == 0 && queue.unsettled() > 0 && queue.flow.clocks().asked;
        if queue.flow.state == ConsumerState::Awaited {
            let owner = queue.owner();
            if !self.has_client(owner) {
                self.caught_up(key);
            } else if !is_all_in_flight {
                self.may_have_caught_up(key, now);
            }
        }
        let queue = &mut self.queues[key];
        let look = FlowCheck {
            now,
            settled: queue.settled_bytes(),
            on_disk: if queue.is_spilled() { queue.bytes() } else { 0 },
            others_are_idle: false,
        };
        let other = queue.flow.clocks().other;
        let others_are_idle = other.is_some_and(|other| self.is_idle_consumer(other));
        let queue = &mut self.queues[key];
        let stays = queue.flow.state == ConsumerState::Awaited
            && queue.flow.look(FlowCheck { others_are_idle, ..look });
        queue.flow.clocks().listed = stays;
        stays
    }

    /// The queue is there, and its consumer has nothing to do.
    fn is_idle_consumer(&self, queue_ref: QueueRef) -> bool {
        let queue = self.queues.get(queue_ref.key);
        let queue = queue.filter(|queue| queue.serial() == queue_ref.serial && queue.messages() == 0);
        queue.is_some_and(|queue| self.has_client(queue.owner()))
    }
}
