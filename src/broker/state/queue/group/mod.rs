//! A queue with competing consumers: a shared subscription or a named queue.
//!
//! Each message goes to one member that is connected and has room. A shared subscription exists for its
//! members; a [named] queue outlives them. The members of the highest priority take turns. While a member is
//! exclusive, only the first such member gets anything.
//!
//! Bound: the members are subscriptions of sessions, each at most once, and consumers, of which the broker
//! bounds the number.

mod consumer;
pub(crate) mod named;
mod postponed;
pub(crate) mod scan;
pub(crate) mod table;
pub(crate) mod unused;

use tidegate_model::SessionExpiry;
use tidegate_model::api::ConsumerId;
use tidegate_model::{BrokerConfig, Calendar, DeliveryOptions, GroupKey, Qos, QueueKey, SessionKey};

use super::Queue;
use super::cache::{MemoryBudget, QueueEntry};
use super::table::Queues;
use crate::state::journal::{CommitPoint, Journal};
use crate::state::session::Session;
use crate::state::session::in_flight::RedeliveryCopy;
use crate::state::session::share::BridgeShare;
use crate::state::session::table::Sessions;
pub(crate) use consumer::Consumer;
use named::NamedQueueState;
use postponed::PostponedJobs;

/// What decides whether a member can get a message now.
#[derive(Clone, Copy)]
pub(crate) struct DeliveryConditions<'a> {
    sessions: &'a Sessions,
    budget: &'a MemoryBudget,
    calendar: &'a Calendar,
    in_flight_bytes_max: u32,
    is_paused: bool,
}

impl<'a> DeliveryConditions<'a> {
    #[inline]
    pub(crate) fn new(
        sessions: &'a Sessions,
        budget: &'a MemoryBudget,
        calendar: &'a Calendar,
        limits: &BrokerConfig,
    ) -> Self {
        Self { sessions, budget, calendar, in_flight_bytes_max: limits.inflight_bytes_max, is_paused: false }
    }

    /// Sets whether the queue pauses for its delayed messages. Bridges and browsers go on, since no message
    /// fails at them.
    #[inline]
    pub(crate) fn with_pause(self, is_paused: bool) -> Self {
        Self { is_paused, ..self }
    }
}

/// Who gets the first message of a group's queue.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MemberPick {
    /// The member with this index.
    Member(usize),
    /// No member wants it or has room.
    Nobody,
    /// Nobody, and the ACL denies its topic to a member.
    Denied,
}

/// A subscription or a consumer that gets messages of a group.
#[derive(Debug)]
pub struct Member {
    pub session: SessionKey,
    /// The highest QoS that the member gets.
    pub qos: Qos,
    /// Whether deliveries keep the publisher's RETAIN flag.
    pub retain_as_published: bool,
    /// Subscription identifier to send along.
    pub subscription_id: Option<u32>,
    /// `None` if the member is a subscription.
    pub consumer: Option<Box<Consumer>>,
}

impl Member {
    /// The member for a consumer, which gets each message with its original QoS.
    pub(crate) fn consumer(session: SessionKey, consumer: Consumer) -> Self {
        let consumer = Some(Box::new(consumer));
        Self { session, qos: Qos::ExactlyOnce, retain_as_published: false, subscription_id: None, consumer }
    }

    pub(crate) fn id(&self) -> (SessionKey, Option<ConsumerId>) {
        (self.session, self.consumer.as_ref().map(|consumer| consumer.id))
    }

    fn priority(&self) -> i32 {
        self.consumer.as_ref().map_or(0, |consumer| consumer.priority)
    }

    fn is_exclusive(&self) -> bool {
        self.consumer.as_ref().is_some_and(|consumer| consumer.exclusive && consumer.browse.is_none())
    }

    /// Whether the member only gets copies, and leaves the messages in the queue.
    pub(crate) fn browses(&self) -> bool {
        self.consumer.as_ref().is_some_and(|consumer| consumer.browse.is_some())
    }

    /// The QoS with which this member gets `entry`. With QoS 2 a message moves into the member's `session`,
    /// so a job of a named queue would be lost with one that ends with its connection. A bridge settles each
    /// job, so that one of QoS 0 stays queued until it leaves.
    #[inline]
    pub(crate) fn qos_for(&self, entry: &QueueEntry, is_job: bool, session: &Session) -> Qos {
        match entry.options.qos.min(self.qos) {
            _ if self.consumer.is_some() => Qos::AtLeastOnce,
            Qos::AtMostOnce if is_job && session.kind().is_bridge() => Qos::AtLeastOnce,
            Qos::ExactlyOnce if is_job && session.expiry() == SessionExpiry::WithConnection => {
                Qos::AtLeastOnce
            }
            qos => qos,
        }
    }

    /// The options of a delivery to this member.
    pub(crate) fn options(&self, qos: Qos, retain: bool) -> DeliveryOptions {
        let subscription_ids = self.subscription_id.map(|id| [id].into());
        DeliveryOptions { qos, retain: retain && self.retain_as_published, subscription_ids }
    }
}

/// A shared subscription or a named queue. Members are addressed by their index, which is valid until one
/// leaves.
#[derive(Debug)]
pub struct Group {
    name: Box<str>,
    filter: Box<str>,
    queue: QueueKey,
    members: Vec<Member>,
    next: usize,
    qos_max: Qos,
    /// Whether members differ in priority, or one is exclusive.
    is_ranked: bool,
    /// The number of members that [scan] the queue.
    scanners: usize,
    /// The [number](RedeliveryCopy::number) of the latest delivery.
    last_delivery: u64,
    postponed: Option<Box<PostponedJobs>>,
    named: Option<Box<NamedQueueState>>,
}

impl Group {
    /// A group without members yet. `name` is the whole filter as subscribed to, `filter` the part that
    /// selects topics.
    pub fn new(name: &str, filter: &str, queue: QueueKey) -> Self {
        Self {
            name: name.into(),
            filter: filter.into(),
            queue,
            members: Vec::new(),
            next: 0,
            qos_max: Qos::AtMostOnce,
            is_ranked: false,
            scanners: 0,
            last_delivery: 0,
            postponed: None,
            named: None,
        }
    }

    /// `$share/<group>/<filter>` or `$queue/<name>`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The topic filter, without `$share/<group>/`.
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// The queue that the members share.
    pub fn queue(&self) -> QueueKey {
        self.queue
    }

    /// The members, in the order they joined.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The highest quality of service that any member takes.
    #[inline]
    pub fn qos_max(&self) -> Qos {
        self.qos_max
    }

    /// Whether the group is a named queue, which outlives its members and accepts every message.
    #[inline]
    pub fn is_named(&self) -> bool {
        self.named.is_some()
    }

    /// Whether the group is a shared subscription that is deleted when one more member leaves.
    pub(crate) fn ends_with_next_member(&self) -> bool {
        !self.is_named() && self.members.len() == 1
    }

    /// Whether the group is deleted when `session` ends: it has no other member, and is a shared subscription
    /// or an `auto-delete` queue.
    pub(crate) fn ends_with(&self, session: SessionKey) -> bool {
        let needs_members = self.named.as_ref().is_none_or(|named| named.auto_delete);
        needs_members && self.members.iter().all(|member| member.session == session)
    }

    /// The sessions of the bridges that forward this named queue.
    pub(crate) fn bridges(&self, sessions: &Sessions) -> impl Iterator<Item = SessionKey> {
        let members = if self.is_named() { &self.members[..] } else { &[] };
        members.iter().map(|member| member.session).filter(|key| sessions[*key].kind().is_bridge())
    }

    /// Whether `session` has a subscription or a consumer in the group.
    pub(crate) fn has_member(&self, session: SessionKey) -> bool {
        self.members.iter().any(|member| member.session == session)
    }

    /// Whether a member has a connection.
    pub(crate) fn is_connected(&self, sessions: &Sessions) -> bool {
        self.members.iter().any(|member| sessions[member.session].conn().is_some())
    }

    /// Whether a connected client is a member, and has no message in flight.
    pub(crate) fn has_idle_member(&self, sessions: &Sessions) -> bool {
        self.members.iter().any(|member| {
            let session = &sessions[member.session];
            let in_flight = member.consumer.as_ref().map_or(session.in_flight().count(), |it| it.in_flight);
            let consumes = session.conn().is_some() && session.kind().is_client() && !member.browses();
            consumes && in_flight == 0
        })
    }

    /// Adds a member, or changes its options.
    fn join(&mut self, member: Member) {
        match self.members.iter_mut().find(|other| other.id() == member.id()) {
            Some(other) => *other = member,
            None => self.members.push(member),
        }
        self.recount();
    }

    fn leave(&mut self, session: SessionKey, consumer: Option<ConsumerId>) {
        if let Some(at) = self.members.iter().position(|member| member.id() == (session, consumer)) {
            self.members.remove(at);
            if self.members.len() < self.members.capacity() / 4 {
                self.members.shrink_to_fit();
            }
            if self.next > at {
                self.next -= 1;
            }
        }
        self.recount();
    }

    fn recount(&mut self) {
        self.qos_max = self.members.iter().map(|member| member.qos).max().unwrap_or_default();
        let consumers = self.members.iter().filter_map(|member| member.consumer.as_ref());
        self.scanners = consumers.filter(|one| one.browse.is_some() || one.selector.is_some()).count();
        let first = self.members.first().map(Member::priority);
        self.is_ranked =
            self.members.iter().any(|member| member.is_exclusive() || Some(member.priority()) != first);
    }

    pub(crate) fn consumer_mut(&mut self, session: SessionKey, id: ConsumerId) -> Option<&mut Consumer> {
        let mut of_session = self.members.iter_mut().filter(|member| member.session == session);
        of_session.find_map(|member| member.consumer.as_deref_mut().filter(|consumer| consumer.id == id))
    }

    /// The next member in turn that `is_able`, of the highest priority that has one.
    pub(crate) fn pick(&mut self, mut is_able: impl FnMut(&mut Member) -> bool) -> Option<usize> {
        let n = self.members.len();
        let only = if self.is_ranked { self.members.iter().position(Member::is_exclusive) } else { None };
        let mut best: Option<usize> = None;
        for step in 0..n {
            let at = (self.next + step) % n;
            let outranked =
                best.is_some_and(|best| self.members[at].priority() <= self.members[best].priority());
            if outranked || self.members[at].browses() || only.is_some_and(|only| only != at) {
                continue;
            }
            if is_able(&mut self.members[at]) {
                best = Some(at);
                if !self.is_ranked {
                    break;
                }
            }
        }
        if let Some(at) = best {
            self.next = (at + 1) % n;
        }
        best
    }

    /// The member that gets `front`: the first message of the queue or, for bridges alone, the first that
    /// they have not postponed. `key` is this group's. `is_its_shard` tells whether a bridge's session leads
    /// to the central broker that gets the queue of that name.
    #[inline]
    pub(crate) fn pick_for(
        &mut self,
        key: GroupKey,
        front: &QueueEntry,
        queues: &Queues,
        conditions: DeliveryConditions<'_>,
        is_its_shard: impl Fn(&BridgeShare, &str) -> bool,
    ) -> MemberPick {
        let DeliveryConditions { sessions, budget, calendar, in_flight_bytes_max, is_paused } = conditions;
        let size = front.message.size();
        let redeliveries = self.returns(front.seq);
        let is_job = self.is_named();
        // Detect a message with another topic than its queue, such as a dead letter: it needs its own ACL check.
        let is_foreign = is_job && front.message.topic_bytes() != self.filter.as_bytes();
        let foreign_in = is_foreign.then(|| self.filter.clone());
        let queue_topic = || foreign_in.as_deref().unwrap_or_else(|| front.message.topic());
        let is_postponed = self.is_postponed(front.seq);
        let is_behind_postponed =
            self.has_postponed() && queues[self.queue].front().is_some_and(|first| first.seq < front.seq);
        let is_for_bridges = is_paused || is_behind_postponed;
        let may_forward = |bridge: &Session| {
            !is_postponed
                && bridge.takes_jobs()
                && bridge.share().is_none_or(|share| is_its_shard(share, queue_topic()))
        };
        let mut otherwise = MemberPick::Nobody;
        let picked = self.pick(|member| {
            let session = &sessions[member.session];
            if !session.takes(size, in_flight_bytes_max) || !session.may_take(key) {
                return false;
            }
            if is_job && (is_for_bridges || session.kind().is_bridge()) && !may_forward(session) {
                return false;
            }
            if let Some(queue) = &foreign_in
                && !session.may_read_from_queue(queue, front.message.topic())
            {
                otherwise = MemberPick::Denied;
                return false;
            }
            let qos = member.qos_for(front, is_job, session);
            match (&mut member.consumer, qos) {
                (Some(consumer), _) => {
                    consumer.wants_front(front, redeliveries, calendar) && consumer.has_room(size, budget)
                }
                (None, Qos::AtMostOnce) => true,
                (None, Qos::AtLeastOnce) => {
                    !budget.is_exhausted() || (session.in_flight().count() == 0 && !budget.is_at_ceiling())
                }
                (None, Qos::ExactlyOnce) => !queues[session.queue()].has_waiting(),
            }
        });
        picked.map_or(otherwise, MemberPick::Member)
    }

    /// A session that gets nothing more from this named queue, because no connected member may read `front`.
    /// `None` if one may, and only lacks room.
    pub(crate) fn stopped_by_acl(&self, front: &QueueEntry, sessions: &Sessions) -> Option<SessionKey> {
        let exclusive = self.members.iter().find(|member| member.is_exclusive());
        let mut stopped = None;
        for member in exclusive.map_or(&self.members[..], std::slice::from_ref) {
            let session = &sessions[member.session];
            let selective = member.consumer.as_ref().filter(|consumer| consumer.selector.is_some());
            let has_skipped = selective.is_some_and(|consumer| consumer.scan > front.seq);
            if session.conn().is_none() || member.browses() || has_skipped {
                continue;
            }
            if session.may_read_from_queue(&self.filter, front.message.topic()) {
                return None;
            }
            // Count only a member without a selector as stopped, since one with a selector skips what it may not
            // read.
            if selective.is_none() {
                stopped.get_or_insert(member.session);
            }
        }
        stopped
    }

    /// Hands `entry` to the member `at`. Returns the copy that the member keeps until it settles or returns
    /// the message, and when the delivery may be sent.
    #[inline]
    pub(crate) fn hand_out(
        &mut self,
        at: usize,
        entry: &QueueEntry,
        queue: &Queue,
        journal: &mut Journal,
    ) -> (Box<RedeliveryCopy>, CommitPoint) {
        let consumer = self.members[at].consumer.as_mut().map(|consumer| {
            consumer.add_in_flight(entry.message.size());
            consumer.id
        });
        let after = self.advance_mark(entry.seq, queue, journal).and(queue.joined(entry.seq));
        let message = entry.message.clone();
        let options = entry.options.clone();
        let redeliveries = self.returns(entry.seq);
        self.last_delivery += 1;
        (
            Box::new(RedeliveryCopy { message, options, consumer, redeliveries, number: self.last_delivery }),
            after,
        )
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::api::ConsumeRequest;
    use tidegate_model::api::table::Key;

    use super::consumer::tests::request;
    use super::*;

    pub(super) fn group(members: impl IntoIterator<Item = Member>) -> Group {
        let mut group = Group::new("$share/g/a", "a", QueueKey::at(0));
        for member in members {
            group.join(member);
        }
        group
    }

    pub(super) fn consumer(session: usize, request: ConsumeRequest, tail: u64) -> Member {
        let mut consumer = Consumer::new(request, tail);
        consumer.activate();
        Member::consumer(SessionKey::at(session), consumer)
    }

    fn subscriber(session: usize) -> Member {
        Member { consumer: None, ..consumer(session, request(), 1) }
    }

    fn ranked(session: usize, priority: i32, exclusive: bool) -> Member {
        consumer(session, ConsumeRequest { priority, exclusive, ..request() }, 1)
    }

    /// The session that is picked among those that are `able`.
    fn pick(group: &mut Group, able: &[usize]) -> Option<usize> {
        let at = group.pick(|member| able.contains(&member.session.index()))?;
        Some(group.members[at].session.index())
    }

    #[test]
    fn members_take_turns_and_those_that_cannot_are_passed_over() {
        let mut group = group([1, 2, 3].map(subscriber));
        let able: [&[usize]; 5] = [&[1, 2, 3], &[1, 2, 3], &[1, 2], &[3], &[]];
        assert_eq!(able.map(|able| pick(&mut group, able)), [Some(1), Some(2), Some(1), Some(3), None]);
    }

    #[test]
    fn a_member_that_leaves_does_not_disturb_the_turn_of_the_others() {
        let mut group = group([1, 2, 3].map(subscriber));
        assert_eq!(pick(&mut group, &[1, 2, 3]), Some(1));
        group.leave(SessionKey::at(1), None);
        assert_eq!(pick(&mut group, &[1, 2, 3]), Some(2));
        for session in [2, 3] {
            group.leave(SessionKey::at(session), None);
        }
        assert!(group.members().is_empty());
    }

    #[test]
    fn members_of_the_highest_priority_that_are_able_take_turns() {
        let mut group = group([(1, 0), (2, 5), (3, 5), (4, -1)].map(|(n, rank)| ranked(n, rank, false)));
        assert_eq!([(); 3].map(|()| pick(&mut group, &[1, 2, 3, 4])), [Some(2), Some(3), Some(2)]);
        assert_eq!([pick(&mut group, &[1, 4]), pick(&mut group, &[4])], [Some(1), Some(4)]);
    }

    #[test]
    fn the_first_exclusive_member_gets_everything_until_it_leaves() {
        let mut group = group([subscriber(1), ranked(2, 0, true), ranked(3, 9, true)]);
        assert_eq!([(); 2].map(|()| pick(&mut group, &[1, 2, 3])), [Some(2); 2]);
        assert_eq!(pick(&mut group, &[1, 3]), None);
        group.leave(SessionKey::at(2), Some(ConsumerId(1)));
        assert_eq!(pick(&mut group, &[1, 2, 3]), Some(3));
        group.leave(SessionKey::at(3), Some(ConsumerId(1)));
        assert_eq!(pick(&mut group, &[1, 2, 3]), Some(1));
    }
}
