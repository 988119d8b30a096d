//! The ways out of [`RedeliveryDelays`](super::delays::RedeliveryDelays): back into a named queue, to a durable
//! subscription, or out of the queue for a limit or an operator.

use tidegate_model::{DropCause, Mono, Now, Outflow, QueueKey, Seq, SessionKey};

use crate::core::classes::is_memory_group;
use crate::core::{CoreView, Dispatcher, Timer};
use crate::state::journal::CommitPoint;
use crate::state::queue::QueueOwner;
use crate::state::queue::cache::QueueEntry;
use crate::state::session::OutgoingMessage;
use crate::state::session::in_flight::RedeliveryCopy;

impl Dispatcher {
    /// Delays a job that a consumer has returned to the named queue `key`.
    pub(in crate::core) fn delay_job(
        &mut self,
        key: QueueKey,
        seq: Seq,
        redelivery_copy: Box<RedeliveryCopy>,
        until: Mono,
    ) {
        if self.delays.has_room(key, &redelivery_copy, &self.budget) {
            // Mark the job as out of turn, so that it is not loaded a second time if the cache is evicted meanwhile.
            self.queues[key].keep_out_of_turn(seq);
            self.delays.insert(key, seq, redelivery_copy, until, &mut self.timers, &mut self.budget);
        } else {
            self.put_back(key, redelivery_copy.into_entry(seq));
            self.delays.delay_in_place(key, until, &mut self.timers);
        }
    }

    /// Ends the delays of the jobs that wait in the queue itself, if any, and resumes its deliveries.
    pub(crate) fn end_delays_in_place(&mut self, key: QueueKey, now: Now) {
        self.delays.end_in_place(key, &mut self.timers);
        self.resume_queue(key, now);
    }

    /// Handles [`Timer::DelayEnd`].
    pub(crate) fn end_delay(&mut self, key: QueueKey, seq: Seq, now: Now) {
        if self.owners().is_subscriber(&self.queues[key]) {
            self.delays.make_due(key, seq, &self.budget);
        } else if let Some(redelivery_copy) = self.take_delayed(key, seq) {
            self.put_back(key, redelivery_copy.into_entry(seq));
        }
        self.resume_queue(key, now);
    }

    /// Delivers what the queue's consumers can take now, if it still exists.
    pub(crate) fn resume_queue(&mut self, key: QueueKey, now: Now) {
        let Some(queue) = self.queues.get(key) else { return };
        match queue.owner() {
            QueueOwner::Session(session) => {
                self.reread_if_due(session, now);
                self.pump_session(session, now);
            }
            QueueOwner::Group(group) if is_memory_group(&self.groups[group]) => self.pump_memory(group, now),
            QueueOwner::Group(group) => {
                self.pump_group(group, now);
                self.idle_group(group, now);
            }
        }
    }

    /// Sends the due messages of the queue `key` to its durable subscription, as far as that has room. Returns
    /// whether the queue's other messages may follow.
    #[inline(never)]
    pub(in crate::core) fn redeliver_due(&mut self, session: SessionKey, key: QueueKey, now: Now) -> bool {
        while let Some((seq, redelivery_copy)) = self.delays.first_due(key) {
            if self.has_expired(
                &self.queues[key],
                &redelivery_copy.message,
                &redelivery_copy.options,
                now.wall,
            ) {
                self.discard_delayed(key, seq, Outflow::Expired);
            } else if !self.sessions[session].may_receive(&redelivery_copy.message) {
                self.discard_delayed(key, seq, Outflow::Dropped(DropCause::Denied));
            } else if self.sessions[session]
                .takes(redelivery_copy.message.size(), self.limits.inflight_bytes_max)
            {
                self.send_due(session, key, seq);
            } else {
                return false;
            }
        }
        !self.delays.is_paused(key)
    }

    fn send_due(&mut self, session: SessionKey, key: QueueKey, seq: Seq) {
        let Some(redelivery_copy) = self.take_delayed(key, seq) else { return };
        self.budget.add_unsettled(redelivery_copy.memory());
        let queue = self.queues.reference(key);
        let message = &redelivery_copy.message.clone();
        let options = redelivery_copy.options.clone();
        self.send(
            session,
            OutgoingMessage {
                queue,
                seq,
                message,
                options,
                redelivery_copy: Some(redelivery_copy),
                after: CommitPoint::PAST,
            },
        );
    }

    /// Removes the message `seq` from its queue and from the store. Returns `false` if it is not delayed.
    pub(crate) fn discard_delayed(&mut self, key: QueueKey, seq: Seq, outflow: Outflow) -> bool {
        // Resume a queue that this message has blocked by a timer, not at once: the caller can be in the middle
        // of a publish.
        let was_blocked = self.delays.is_blocked(key);
        let Some(redelivery_copy) = self.take_delayed(key, seq) else { return false };
        if was_blocked {
            self.timers.set(Mono(0), Timer::Resume(key));
        }

        let left =
            self.queues[key].discard_handed_out(seq, &redelivery_copy.message, outflow, &mut self.budget);
        self.exit(key, left.written());
        true
    }

    /// Ends the delays of a durable subscription whose connection is gone. Its next one begins at the front of
    /// the queue, and counts the failures anew.
    pub(in crate::core) fn end_delays_of(&mut self, session: SessionKey) {
        let own = self.sessions[session].queue();
        self.rereads.forget(own, &mut self.timers);
        // Clear the out-of-turn marks of the messages in flight, which a reread may have set.
        for slot in self.sessions[session].in_flight().iter().filter(|slot| slot.queue.key == own) {
            self.queues[own].returned_out_of_turn(slot.seq);
        }

        for key in self.sessions[session].queues(&self.groups) {
            while let Some(entry) = self.take_oldest_delayed(key) {
                if key == own {
                    self.sessions[session].flag_as_repeated(entry.seq);
                }
                self.put_back(key, entry);
            }
        }
    }

    /// Frees the delayed messages of a queue that is about to be removed.
    pub(in crate::core) fn release_delayed(&mut self, key: QueueKey) {
        self.delays.end_in_place(key, &mut self.timers);
        while self.take_oldest_delayed(key).is_some() {}
    }

    fn take_oldest_delayed(&mut self, key: QueueKey) -> Option<QueueEntry> {
        let (seq, _) = self.delays.next(key, 0)?;
        self.take_delayed(key, seq).map(|redelivery_copy| redelivery_copy.into_entry(seq))
    }

    fn take_delayed(&mut self, key: QueueKey, seq: Seq) -> Option<Box<RedeliveryCopy>> {
        self.delays.take(key, seq, &mut self.timers, &mut self.budget)
    }
}

impl<'a> CoreView<'a> {
    /// The number of the queue's messages in flight to consumers or in prepared transactions.
    #[inline]
    pub(crate) fn in_flight_from(self, key: QueueKey) -> u32 {
        self.queues[key].unsettled() - self.delays.count(key)
    }

    /// The queue's first message in memory from `seq` on that waits or is delayed.
    pub(crate) fn next_queued(self, key: QueueKey, seq: Seq) -> Option<QueueEntry> {
        match self.delayed_in_turn(key, seq) {
            Some((seq, redelivery_copy)) => Some(redelivery_copy.clone().into_entry(seq)),
            None => self.queues[key].next_waiting(seq).cloned(),
        }
    }

    /// The queue's first delayed message from `from` on, unless an earlier one waits in memory or in the store.
    #[inline]
    pub(crate) fn delayed_in_turn(self, key: QueueKey, from: Seq) -> Option<(Seq, &'a RedeliveryCopy)> {
        let (seq, redelivery_copy) = self.delays.next(key, from)?;
        let queue = &self.queues[key];
        let first_waiting = queue.next_waiting(from).map_or(queue.spilled_from(), |entry| entry.seq);
        (seq < first_waiting).then_some((seq, redelivery_copy))
    }
}
