//! Named queues that bridges forward. Their messages are *jobs*.
//!
//! A job stays in its named queue until the central broker has it. A bridge is a member of that queue, but
//! takes jobs only while it is connected. Those that it has taken stay with it through an outage, because the
//! central broker may have got them.
//!
//! A job that a bridge cannot forward becomes a dead letter of its queue.
//! If it is one already, or the dead-letter queue is full, it
//! is *postponed* like a message of the bridge's own queue: bridges go on behind it, until the dead letters have
//! room or a bridge attaches anew. It keeps its place for local consumers and operators.
//!
//! So no job fails at a bridge, and a `redelivery_delay` applies only to the failures of local consumers. A job
//! that they have delayed is delayed for bridges too. The pause of its queue does not stop them.
//!
//! After a login, a bridge's other messages wait up to a second while jobs of high priority are read from
//! disk.
//!
//! Bound: postponed jobs stay in the queue's cache. Beyond [`POSTPONED_DIVISOR`] they *block* the later ones.

use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{ClientEvent, GroupKey, Message, Now, Outflow, Qos, SessionKey, Wall};

use super::dead_letters::{DeadLetterOutcome, DeadLetterReason};
use crate::core::{CoreView, Dispatcher};
use crate::state::journal::CommitPoint;
use crate::state::queue::PageLoadState;
use crate::state::queue::group::{DeliveryConditions, MemberPick};
use crate::state::session::in_flight::DeliverySlot;
use crate::state::session::share::BridgeShare;

/// The postponed jobs of one queue may take the memory for all queues divided by this number.
const POSTPONED_DIVISOR: usize = 4;

/// What waits for a bridge in one named queue.
pub(crate) struct JobBacklog {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// How many of `messages` wait for room in a dead-letter queue.
    pub(crate) postponed: u64,
    /// Whether the postponed jobs block later ones.
    pub(crate) is_blocked: bool,
    /// When the oldest job that is not postponed was published, as far as it is known.
    pub(crate) since: Option<Wall>,
}

impl Dispatcher {
    /// Prepares the named queues of a bridge's session that has attached.
    pub(crate) fn begin_forwarding(&mut self, key: SessionKey, now: Now) {
        for group in self.view().forwarded_by(key).collect::<Vec<_>>() {
            self.groups[group].resume_postponed();
            // Start an expiry pass, since stored jobs may expire before the bridge connects.
            self.begin_pass(self.groups[group].queue(), now);
            self.pump_group(group, now);
        }
    }

    /// Tells the link with the main session `key` if jobs wait for any of its sessions.
    pub(crate) fn announce_jobs(&mut self, key: SessionKey) {
        let has_jobs = |group: GroupKey| {
            let group = &self.groups[group];
            self.queues[group.queue()].messages() > group.postponed_count()
        };
        let sessions = self.sessions.all_of_link(self.sessions[key].client_id());
        let sessions = sessions.filter(|session| !self.sessions[*session].awaits_unmetered());
        if sessions.flat_map(|session| self.view().forwarded_by(session)).any(has_jobs) {
            self.send_ack(key, CommitPoint::PAST, ClientEvent::JobsWait);
        }
    }

    /// Handles a job that the bridge of the session `key` cannot forward. `explained` is its message with the
    /// reason in its properties.
    pub(crate) fn reject_job(
        &mut self,
        key: SessionKey,
        mut job: DeliverySlot,
        explained: &Message,
        now: Now,
    ) {
        let Some(mut redelivery_copy) = job.redelivery_copy.take() else { return };
        let Some(group) = self.queues.group_of(job.queue) else { return };
        if self.view().is_dead_letter_queue(group) {
            return self.postpone_job(key, &job, now);
        }
        redelivery_copy.message = explained.clone();
        let outflow =
            match self.enqueue_dead_letter(job.queue, &redelivery_copy, DeadLetterReason::Poison, now) {
                DeadLetterOutcome::Enqueued => Outflow::DeadLetter,
                DeadLetterOutcome::NotWanted => Outflow::settled(false),
                DeadLetterOutcome::NoRoom => return self.postpone_job(key, &job, now),
            };
        self.queues[self.sessions[key].queue()].record_dropped_topic(outflow, explained);
        self.settle(key, job.id, outflow, now);
    }

    /// Returns a job from the bridge of the session `key` to its place, where bridges skip it.
    pub(crate) fn postpone_job(&mut self, key: SessionKey, job: &DeliverySlot, now: Now) {
        let Some(group) = self.queues.group_of(job.queue) else { return };
        self.groups[group].postpone(job.seq);
        self.requeue_unsent(key, job.id, now);
    }

    /// Delivers the jobs behind the postponed ones to bridges.
    #[cold]
    pub(super) fn pump_behind_postponed(&mut self, key: GroupKey) {
        let queue = self.groups[key].queue();
        loop {
            let group = &mut self.groups[key];
            group.skip_postponed(&self.queues[queue]);
            let Some(next) = group.next_for_bridges(&self.queues[queue]).cloned() else { break };
            let conditions =
                DeliveryConditions::new(&self.sessions, &self.budget, &self.calendar, &self.limits)
                    .with_pause(self.delays.is_blocked(queue));
            let is_its_shard = |share: &BridgeShare, queue: &str| self.placements.is_shard_of(share, queue);
            let MemberPick::Member(at) = group.pick_for(key, &next, &self.queues, conditions, is_its_shard)
            else {
                return;
            };
            let options = group.members()[at].options(Qos::AtLeastOnce, next.options.retain);
            self.queues[queue].hand_out_of_turn(next.seq, &mut self.budget);
            self.send_to_member(key, at, &next, options);
        }
        // Load more jobs only if that evicts nothing: evicted postponed jobs would be read again without end.
        if self.queues[queue].cache_memory() < self.budget.bytes_max() / POSTPONED_DIVISOR {
            self.request_load_if_room(queue);
        }
    }
}

impl CoreView<'_> {
    /// Whether the bridge's session `key` takes jobs, and a queue has delivered none because it is being read.
    pub(crate) fn is_reading_first_jobs(self, key: SessionKey) -> bool {
        let is_reading = |group: GroupKey| {
            let jobs = self.groups[group].queue();
            let queue = &self.queues[jobs];
            let is_asked = matches!(queue.load(), PageLoadState::Wanted | PageLoadState::Asked { .. });
            is_asked && queue.cache_len() == 0 && self.in_flight_from(jobs) == 0
        };
        self.sessions[key].takes_jobs() && self.forwarded_by(key).any(is_reading)
    }

    /// What waits for the bridge's session `key`, in each named queue that it forwards.
    pub(crate) fn job_backlogs(self, key: SessionKey) -> impl Iterator<Item = JobBacklog> {
        self.forwarded_by(key).map(move |group| self.job_backlog(key, group))
    }

    fn job_backlog(self, session: SessionKey, key: GroupKey) -> JobBacklog {
        let session = &self.sessions[session];
        let group = &self.groups[key];
        let queue = &self.queues[group.queue()];
        let next = group.next_for_bridges(queue);
        let has_later = queue.messages() > group.postponed_count() + u64::from(queue.unsettled());
        let has_room = session.takes_jobs() && session.takes(0, self.limits.inflight_bytes_max);
        let waiting_since = match group.has_postponed() {
            // Report no waiting time while the bridge has room: what waits then is left to an exclusive worker.
            _ if has_room => None,
            true => next.map(|job| job.message.published()),
            false => queue.waiting_since(),
        };
        let since = self.oldest_in_flight(session, group.queue()).into_iter().chain(waiting_since).min();
        JobBacklog {
            messages: queue.messages(),
            bytes: queue.bytes(),
            postponed: if self.is_dead_letter_queue(key) { 0 } else { group.postponed_count() },
            is_blocked: group.has_postponed()
                && has_later
                && next.is_none()
                && queue.load() == PageLoadState::Idle,
            since: if session.awaits_unmetered() { None } else { since },
        }
    }

    /// Whether the named queue gets the dead letters of any other.
    pub(crate) fn is_dead_letter_queue(self, key: GroupKey) -> bool {
        let Some(name) = self.groups[key].name().strip_prefix(QUEUE_PREFIX) else { return false };
        self.limits.is_dead_letter_queue(name)
    }

    /// The named queues that a bridge's session forwards. Among shards, each queue has only one such session.
    fn forwarded_by(self, key: SessionKey) -> impl Iterator<Item = GroupKey> {
        let session = &self.sessions[key];
        session.groups().iter().copied().filter(move |group| {
            let group = &self.groups[*group];
            let is_its_shard = |share| self.placements.is_shard_of(share, group.name());
            group.is_named() && session.share().is_none_or(is_its_shard)
        })
    }
}
