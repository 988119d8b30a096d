//! Queues present values and deletions for the gaps that stay open, and all values for a sweep.
//!
//! They go a slice at a time, each behind everything that waited when the slice before was queued. So a gap
//! gets its chance to close by itself, subscribers at the central broker see the present value last, and new
//! messages are never held up for long.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidegate_model::api::table::SessionKey;
use tidegate_model::link::priority::Priority;
use tidegate_model::message::{DeliveryOptions, Message, MessageHead, Qos};
use tidegate_model::storage::Seq;
use tidegate_model::time::{Mono, Now};
use tidegate_model::topic;

use super::LinkAt;
use super::gaps::CentralId;
use crate::dispatch::Dispatcher;
use crate::queue::QueueRef;

/// Time between two slices, in milliseconds.
const SLICE_PAUSE_MILLIS: u64 = 200;
/// Messages of one slice.
const SLICE_MESSAGES_MAX: usize = 1024;
/// Bytes of one slice; one message is always queued.
const SLICE_BYTES_MAX: u64 = 256 << 10;
/// Scans of the retained table for one slice of a sweep.
const SLICE_SCANS_MAX: usize = 16;
/// Time for a message that was not queued to reach the connection, in milliseconds. Its wait for a pack
/// is added.
const GRACE_MILLIS: u64 = 1_000;
/// A value that was queued so often on one connection without being sent waits for the next connection, or
/// for [`RETRY_MILLIS`].
const RESENDS_MAX: u8 = 3;
/// Time after which such values are tried again, in milliseconds.
const RETRY_MILLIS: u64 = 3_600_000;

/// The open gaps that a connected link is responsible for.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Opened or changed since `due` was filled.
    recent: BTreeSet<Arc<str>>,
    /// To be queued from `due_at` on.
    due: BTreeSet<Arc<str>>,
    due_at: Mono,
    /// The next slice waits until these queues have settled everything before these places.
    tails: Vec<(SessionKey, QueueRef, Seq)>,
    /// When the gaps that have reached [`RESENDS_MAX`] are scheduled again.
    retry_at: Option<Mono>,
}

impl Schedule {
    pub(super) fn remove(&mut self, topic: &str) {
        self.recent.remove(topic);
        self.due.remove(topic);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.recent.retain(|topic| keep(topic));
        self.due.retain(|topic| keep(topic));
    }

    fn retry_later(&mut self, topic: &str, now: Mono) {
        self.remove(topic);
        self.retry_at.get_or_insert(now.plus_millis(RETRY_MILLIS));
    }

    fn postpone(&mut self, topic: Arc<str>) {
        self.due.remove(&topic);
        self.recent.insert(topic);
    }
}

/// What a slice has queued.
#[derive(Debug, Default)]
struct Slice {
    messages: usize,
    bytes: u64,
}

impl Slice {
    fn is_full(&self) -> bool {
        self.messages >= SLICE_MESSAGES_MAX || self.bytes >= SLICE_BYTES_MAX
    }
}

impl Dispatcher {
    /// Does what is due: follows changed lists of brokers, keeps the bound, queues slices.
    pub(crate) fn sync_retained(&mut self, now: Now) {
        if self.retained_sync.deadline.take_if(|at| *at <= now.mono).is_none() {
            return;
        }
        self.expire_marker(now);
        let bytes_max = self.retained_sync.bytes_max();
        for bridge in 0..self.retained_sync.bridges.len() {
            self.follow_placement(bridge, None, now);
            let state = &mut self.retained_sync.bridges[bridge];
            if state.gaps.bytes() > bytes_max {
                state.shrink(bytes_max / 4 * 3, &mut self.journal);
            }
            for link in 0..state.links.len() {
                if let Some(at) = self.sync_link(LinkAt { bridge, link }, now) {
                    self.retained_sync.wake_at(at);
                }
            }
        }
    }

    /// The link is to close this gap if it is connected to `central`.
    pub(super) fn schedule_resend(&mut self, at: LinkAt, central: CentralId, topic: &str, now: Now) {
        let bridge = &mut self.retained_sync.bridges[at.bridge];
        let link = &mut bridge.links[at.link];
        let is_there = link.target().central == central;
        let Some(connection) = link.connection.as_mut().filter(|_| is_there) else { return };
        if let Some(topic) = bridge.gaps.topic(central, topic) {
            connection.schedule.postpone(topic);
        }
        self.retained_sync.wake_at(now.mono.plus_millis(GRACE_MILLIS));
    }

    /// The link is to close all gaps of its topics at the central broker in use, behind what waits now.
    pub(super) fn schedule_all(&mut self, at: LinkAt, now: Now) {
        let bridge = &self.retained_sync.bridges[at.bridge];
        let central = bridge.links[at.link].target().central;
        let here = bridge.gaps.iter().filter(|(id, topic, _)| *id == central && bridge.forwards(topic));
        let own = here.filter(|(_, topic, _)| self.retained_owner(at.bridge, topic) == Some(at));
        let due: BTreeSet<Arc<str>> = own.map(|(_, topic, _)| topic.clone()).collect();
        let gaps = &mut self.retained_sync.bridges[at.bridge].gaps;
        due.iter().for_each(|topic| gaps.get_mut(central, topic).into_iter().for_each(|gap| gap.resends = 0));
        let tails = self.tails_of(at);
        if let Some(connection) = self.connection_mut(at) {
            connection.schedule = Schedule { due, due_at: now.mono, tails, ..Schedule::default() };
            self.retained_sync.wake_at(now.mono.plus_millis(SLICE_PAUSE_MILLIS));
        }
    }

    /// Queues a slice if it is time. Returns when to come back.
    fn sync_link(&mut self, at: LinkAt, now: Now) -> Option<Mono> {
        let link = &self.retained_sync.bridges[at.bridge].links[at.link];
        let connection = link.connection.as_ref().filter(|_| !link.is_over)?;
        if !self.sessions.by_conn().contains_key(&connection.conn) {
            self.on_down(at, now);
            return None;
        }
        if connection.schedule.retry_at.is_some_and(|at| at <= now.mono) {
            self.schedule_all(at, now);
            return None;
        }
        let grace_millis = GRACE_MILLIS + link.pack_within_millis.unwrap_or(0);
        let mut tails = connection.schedule.tails.iter();
        if self.disk.store_is_full()
            || !tails.all(|(key, queue, tail)| self.has_settled_before(*key, *queue, *tail))
        {
            return Some(now.mono.plus_millis(SLICE_PAUSE_MILLIS));
        }
        let target = self.retained_sync.bridges[at.bridge].links[at.link].target_mut();
        let deferred = target.start_deferred(now.wall).map(|millis| now.mono.plus_millis(millis));
        let mut slice = Slice::default();
        self.resend_due(at, &mut slice, now);
        let is_sweeping = self.sweep(at, &mut slice, now);
        self.retained_sync.bridges[at.bridge].save(&mut self.journal);
        let tails = self.tails_of(at);
        let schedule = &mut self.connection_mut(at)?.schedule;
        if schedule.due.is_empty() {
            schedule.due = std::mem::take(&mut schedule.recent);
            schedule.due_at = now.mono.plus_millis(grace_millis);
        }
        let soon = now.mono.plus_millis(SLICE_PAUSE_MILLIS);
        let due = (!schedule.due.is_empty()).then_some(schedule.due_at.max(soon));
        let next = Mono::earliest([is_sweeping.then_some(soon), due]);
        schedule.tails = if next.is_some() { tails } else { Vec::new() };
        next.or(Mono::earliest([deferred, schedule.retry_at]))
    }

    fn resend_due(&mut self, at: LinkAt, slice: &mut Slice, now: Now) {
        while !slice.is_full()
            && let Some(Schedule { due, due_at, .. }) = self.connection_mut(at).map(|open| &mut open.schedule)
            && *due_at <= now.mono
            && let Some(topic) = due.first().cloned()
        {
            if !self.resend(at, &topic, slice, now) {
                return;
            }
        }
    }

    /// Takes a topic off the due ones, queueing its value if need be. `false`: its queue has no room now.
    fn resend(&mut self, at: LinkAt, topic: &str, slice: &mut Slice, now: Now) -> bool {
        let bridge = &self.retained_sync.bridges[at.bridge];
        let central = bridge.links[at.link].target().central;
        let gap = bridge.gaps.get(central, topic).copied().filter(|_| !bridge.inbound.contains(topic));
        let message = self.retained.values().get(topic).cloned().or_else(|| {
            let head = MessageHead {
                qos: Qos::AtLeastOnce,
                retain: true,
                published: now.wall,
                ..MessageHead::default()
            };
            gap.filter(|gap| gap.is_deletion()).map(|_| Message::new(topic, b"", head))
        });
        let (Some(gap), Some(message)) = (gap, message) else {
            self.retained_sync.bridges[at.bridge].close(central, topic, &mut self.journal);
            return true;
        };
        if gap.in_flight.is_none() && gap.resends >= RESENDS_MAX {
            self.connection_mut(at).into_iter().for_each(|open| open.schedule.retry_later(topic, now.mono));
            return true;
        }
        if gap.in_flight.is_none() && !message.is_expired(&self.calendar, now.wall) {
            let Some(copy) = self.queue_value(at, &message, slice, now) else { return false };
            if let Some(gap) = self.retained_sync.bridges[at.bridge].gaps.get_mut(central, topic) {
                gap.resends += 1;
                gap.note_queued(&copy);
            }
        }
        self.schedule_resend(at, central, topic, now);
        true
    }

    /// Continues with the link's sweep. `false`: there is none, or it is complete.
    fn sweep(&mut self, at: LinkAt, slice: &mut Slice, now: Now) -> bool {
        for _ in 0..SLICE_SCANS_MAX {
            let Some(sweep) = &self.retained_sync.bridges[at.bridge].links[at.link].target().sweep else {
                return false;
            };
            let values: Vec<Message> = self
                .retained
                .values()
                .iter_after(sweep.after.as_deref())
                .take(SLICE_MESSAGES_MAX)
                .cloned()
                .collect();
            let done = values.iter().take_while(|value| self.sweep_value(at, value, slice, now)).count();
            let sweep = &mut self.retained_sync.bridges[at.bridge].links[at.link].target_mut().sweep;
            if values.is_empty() {
                *sweep = None;
            } else if let (Some(sweep), Some(last)) = (sweep, values[..done].last()) {
                sweep.after = Some(last.topic().into());
            }
            if done < values.len() {
                break;
            }
        }
        true
    }

    /// Queues a value if the central broker needs it from the sweep. `false`: not in this slice.
    fn sweep_value(&mut self, at: LinkAt, value: &Message, slice: &mut Slice, now: Now) -> bool {
        let (bridge, topic) = (&self.retained_sync.bridges[at.bridge], value.topic());
        let target = bridge.links[at.link].target();
        let central = target.central;
        let is_needed = bridge.syncs(topic)
            && bridge.gaps.get(central, topic).is_none()
            && !target.sweep.as_ref().is_some_and(|sweep| sweep.is_confirmed(topic))
            && !value.is_expired(&self.calendar, now.wall)
            && self.retained_owner(at.bridge, topic) == Some(at);
        if !is_needed {
            return true;
        }
        if slice.is_full() || !self.has_room_for_gap(at.bridge, now) {
            return false;
        }
        let Some(copy) = self.queue_value(at, value, slice, now) else { return false };
        // The message may still be purged, or go to a standby.
        self.reopen_gap(at.bridge, central, topic, now);
        let gaps = &mut self.retained_sync.bridges[at.bridge].gaps;
        gaps.get_mut(central, topic).into_iter().for_each(|gap| gap.note_queued(&copy));
        true
    }

    /// Returns the copy of the message that has joined the link's queue for its topic. `None`: that has no
    /// room now.
    fn queue_value(&mut self, at: LinkAt, message: &Message, slice: &mut Slice, now: Now) -> Option<Message> {
        let takes = |key: &SessionKey| {
            let mut filters = self.sessions[*key].subscriptions.keys();
            filters.any(|filter| topic::matches(filter, message.topic())) && self.may_deliver(*key, message)
        };
        let key = self.sessions_of(at).find(takes);
        let options = DeliveryOptions { qos: Qos::AtLeastOnce, retain: true, subscription_ids: None };
        let packs = self.retained_sync.bridges[at.bridge].links[at.link].pack_within_millis.is_some();
        let copy = if packs { self.ids.resent_copy(message) } else { message.clone() };
        if key.is_some_and(|key| !self.enqueue_retained(key, &copy, options, now)) {
            return None;
        }
        self.journal.split_point();
        slice.messages += 1;
        slice.bytes += u64::from(message.size());
        Some(copy)
    }

    fn sessions_of(&self, at: LinkAt) -> impl Iterator<Item = SessionKey> {
        let link = &self.retained_sync.bridges[at.bridge].links[at.link];
        Priority::ALL
            .into_iter()
            .filter_map(|priority| self.link_session(&priority.queue_of(&link.client_id)))
    }

    /// The ends of the link's queues in which messages wait.
    fn tails_of(&self, at: LinkAt) -> Vec<(SessionKey, QueueRef, Seq)> {
        let queues =
            self.sessions_of(at).flat_map(|key| self.queues_of_session(key).map(move |queue| (key, queue)));
        let queues = queues.filter(|(_, queue)| self.queues[*queue].messages() > 0);
        queues.map(|(key, queue)| (key, self.queue_ref(queue), self.queues[queue].tail())).collect()
    }

    /// Nothing before `tail` waits or is in flight. What was set aside does not count.
    fn has_settled_before(&self, key: SessionKey, queue: QueueRef, tail: Seq) -> bool {
        let exists = self.queues.get(queue.key).is_some_and(|state| state.serial() == queue.serial);
        let Some(session) = self.sessions.get(key).filter(|_| exists) else { return true };
        !self.waits_before(queue.key, tail)
            && !session.inflight.iter().any(|slot| slot.queue == queue && slot.seq < tail)
    }
}
