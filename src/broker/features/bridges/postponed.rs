//! Messages that a central broker rejects while there is no room for their dead letters.
//!
//! A move frees as much disk space as it takes, but only at the next checkpoint. So on a full disk a rejected message
//! *waits* in the link's window until its dead letter fits, which slows the link to the pace of the checkpoints.
//!
//! If no room comes, or the dead-letter queue is at its limit, the message is *postponed*: it was acknowledged, so it
//! stays in the link's queue, and it leaves the window, so that the link continues. Once a minute the broker checks
//! whether there is room for such messages. Then the link attaches anew and gets them again. The same check resumes
//! the postponed jobs of named queues.

use tidegate_model::rejections::RejectionCause;
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{DeliveryId, Message, Now, Outflow, Seq, SessionKey};

use super::BridgeServices;
use super::waiting_rejections::RejectedDelivery;
use crate::core::deliver::acks::AckOutcome;
use crate::core::named::dead_letters::{DeadLetterReason, dead_letter};
use crate::core::space::{DeadLetterRoom, RejectedBy};
use crate::core::{CoreView, Dispatcher};
use crate::state::queue::QueueRef;
use crate::state::session::Session;
use crate::state::session::in_flight::{AwaitedAck, DeliverySlot};

/// Time between two checks, in milliseconds.
const CHECK_MILLIS: u64 = 60_000;

impl BridgeServices {
    /// Moves a message that a bridge can never forward to the dead-letter queue, as soon as there is room.
    pub(crate) fn reject_poison(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: DeliveryId,
        message: &Message,
        now: Now,
    ) {
        dispatcher.with_retained(now, |retained, cx| retained.on_rejection(key, message, cx));
        let Some(target) = dead_letter_target(dispatcher.view(), key, id) else {
            return self.remove_rejected(dispatcher, key, id, message, None, now);
        };
        if dispatcher.view().misses_dead_letter(&target, message, RejectedBy::CentralBroker, now) {
            dispatcher.record_dropped_topic(key, Outflow::settled(false), message);
            return self.settle_rejected(dispatcher, key, id, Outflow::settled(false), now);
        }

        let rejected = RejectedDelivery {
            session: key,
            conn: dispatcher.view().sessions[key].conn(),
            id,
            place: place_of(&dispatcher.view().sessions[key], id),
            message: message.clone(),
            displaces_leftovers: dispatcher.view().dead_letter_room(&target) != DeadLetterRoom::Taken,
            target,
        };
        self.waiting_rejections.push(rejected);
        self.resume_rejections(dispatcher, now);
    }

    /// Makes dead letters of the waiting messages as far as the disk has room, and postpones them if none comes.
    #[inline(never)]
    pub(crate) fn resume_rejections(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        while let Some(rejected) = self.waiting_rejections.pop() {
            let RejectedDelivery { session: key, conn, id, place, ref message, ref target, .. } = rejected;
            // Skip a message that is no longer in flight: a link that has attached anew gets it again.
            let is_in_flight = |session: &Session| session.conn() == conn && place_of(session, id) == place;
            if !dispatcher.view().sessions.get(key).is_some_and(is_in_flight) {
                continue;
            }

            if dispatcher.view().dead_letter_room(target) == DeadLetterRoom::Free {
                self.waiting_rejections.on_room();
                self.remove_rejected(dispatcher, key, id, message, Some(target), now);
                if let Some((queue, _)) = place {
                    dispatcher.record_moved_out(queue.key, message.size());
                }
                dispatcher.journal.split_point();
                continue;
            }

            if rejected.displaces_leftovers {
                dispatcher.claim_dead_letter_room(target);
            }
            if self.waiting_rejections.on_no_room(now.mono) {
                return self.waiting_rejections.put_back(rejected);
            }
            self.postpone_rejected(dispatcher, key, id, target, now);
        }
    }

    /// Removes a rejected message from its queue, as a dead letter if it has a `target`. If that queue is full, the
    /// message is postponed.
    fn remove_rejected(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: DeliveryId,
        message: &Message,
        target: Option<&str>,
        now: Now,
    ) {
        if let Some(job) = dispatcher.view().job_in_flight(key, id) {
            self.postponed_check_at.get_or_insert(now.mono.plus_millis(CHECK_MILLIS));
            return dispatcher.reject_job(key, job, message, now);
        }

        let outflow = if target.is_some() { Outflow::DeadLetter } else { Outflow::settled(false) };
        dispatcher.record_dropped_topic(key, outflow, message);
        if let Some(name) = target {
            let date = dispatcher.calendar.date(now.wall);
            let bridge = dispatcher.view().sessions[key].client_id();
            let letter = dead_letter(message, bridge, DeadLetterReason::Poison, 0, date);
            if !dispatcher.put_dead_letter(&format!("{QUEUE_PREFIX}{name}"), letter, message.qos(), now) {
                return self.postpone_rejected(dispatcher, key, id, name, now);
            }
        }
        self.settle_rejected(dispatcher, key, id, outflow, now);
    }

    fn settle_rejected(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: DeliveryId,
        outflow: Outflow,
        now: Now,
    ) {
        // Settle in an atomic step, so that the original's pending write is not cancelled from the open batch.
        dispatcher.atomically(|dispatcher| {
            if dispatcher.settle(key, id, outflow, now) == AckOutcome::Settled {
                self.sharding.on_settled(dispatcher, key, now);
            }
        });
    }

    fn postpone_rejected(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        id: DeliveryId,
        target: &str,
        now: Now,
    ) {
        self.postponed_check_at.get_or_insert(now.mono.plus_millis(CHECK_MILLIS));
        if dispatcher.postpone(key, id, now) {
            warn_postponed(dispatcher, key, target);
        }
    }

    /// The sessions whose postponed messages now fit into the dead-letter queue. The caller makes them
    /// reconnect. Postponed jobs need no new connection, and are resumed here.
    pub(crate) fn check_postponed(&mut self, dispatcher: &mut Dispatcher, now: Now) -> Vec<SessionKey> {
        if self.postponed_check_at.is_none_or(|at| at > now.mono) {
            return Vec::new();
        }
        let has_stuck_jobs = resume_jobs(dispatcher, now);
        let postponed = |queue| dispatcher.view().queues[queue].messages_postponed();
        let bridges = dispatcher.view().sessions.iter().filter(|(_, session)| session.kind().is_bridge());
        let with_postponed = bridges.filter(|(_, session)| postponed(session.queue()) > 0);
        let (free, stuck): (Vec<_>, Vec<_>) = with_postponed
            .map(|(key, _)| key)
            .partition(|key| has_room_for_postponed(dispatcher.view(), *key));
        self.postponed_check_at =
            (has_stuck_jobs || !stuck.is_empty()).then(|| now.mono.plus_millis(CHECK_MILLIS));
        free
    }
}

/// The name of the queue that takes the dead letter of the delivery `id`. `None`: the message makes none.
fn dead_letter_target(view: CoreView<'_>, key: SessionKey, id: DeliveryId) -> Option<Box<str>> {
    if let Some(job) = view.job_in_flight(key, id) {
        let group = view.queues.group_of(job.queue).filter(|group| !view.is_dead_letter_queue(*group))?;
        return view.groups[group].def()?.dead_letter.clone();
    }

    // Make dead letters only from the bridge's stored queue, not of messages on `memory` topics.
    let session = &view.sessions[key];
    let is_stored = |slot: &&DeliverySlot| slot.stage == AwaitedAck::Ack && slot.redelivery_copy.is_none();
    session.in_flight().get(id).filter(is_stored)?;
    view.limits.queue_def(&format!("{QUEUE_PREFIX}{}", session.client_id())).dead_letter
}

fn place_of(session: &Session, id: DeliveryId) -> Option<(QueueRef, Seq)> {
    session.in_flight().get(id).map(|slot| (slot.queue, slot.seq))
}

fn warn_postponed(dispatcher: &mut Dispatcher, key: SessionKey, dead_letters: &str) {
    let what = if dispatcher.view().dead_letter_room(dead_letters) == DeadLetterRoom::Free {
        "queue"
    } else {
        "disk"
    };
    dispatcher.record_any_rejection(key, dead_letters, |_| {
        let so = "messages that the central broker rejects stay in the bridge's queue";
        (RejectionCause::QueueFull, format!("{QUEUE_PREFIX}{dead_letters}: the {what} is full, so {so}"))
    });
}

/// Gives bridges the postponed jobs that now fit among the dead letters. Returns whether others remain.
fn resume_jobs(dispatcher: &mut Dispatcher, now: Now) -> bool {
    let with_postponed = dispatcher.view().groups.iter().filter(|(_, group)| group.has_postponed());
    let with_postponed: Vec<_> = with_postponed.map(|(key, _)| key).collect();
    for &key in &with_postponed {
        let group = &dispatcher.view().groups[key];
        let is_abandoned = group.bridges(dispatcher.view().sessions).next().is_none();
        let has_room = !dispatcher.view().is_dead_letter_queue(key)
            && has_room_for(dispatcher.view(), group.name(), group.postponed_count());
        if has_room || is_abandoned {
            dispatcher.resume_postponed(key);
        }
        // Pump the queue in any case: the jobs behind the postponed ones may have lacked memory until now.
        dispatcher.pump_group(key, now);
    }
    with_postponed.iter().any(|key| dispatcher.view().groups[*key].has_postponed())
}

fn has_room_for_postponed(view: CoreView<'_>, key: SessionKey) -> bool {
    let session = &view.sessions[key];
    let own = format!("{QUEUE_PREFIX}{}", session.client_id());
    has_room_for(view, &own, view.queues[session.queue()].messages_postponed())
}

/// Whether there is room for so many dead letters of the queue with the topic `origin`.
fn has_room_for(view: CoreView<'_>, origin: &str, messages: u64) -> bool {
    let Some(name) = view.limits.queue_def(origin).dead_letter else { return true };
    if view.dead_letter_room(&name) == DeadLetterRoom::Taken {
        return false;
    }
    match view.dead_letter_queue(&name) {
        Some(queue) => queue.has_much_room(messages),
        None => view.may_have_another_queue(),
    }
}
