//! Chooses what to resend: present values and deletions for gaps that stay open, all values for a sweep.
//!
//! They go a slice at a time, each behind everything that waited when the slice before was queued. So a gap
//! gets its chance to close by itself, subscribers at the central broker see the present value last, and new
//! messages are never held up for long.
//!
//! A budget can pause the queue of low priority for weeks. So only the values that join that queue wait for
//! it, in a [`LowSchedule`].
//!
//! The order of calls: `start_round`; for each bridge `maintain`; for each of its links `start_slice`, then
//! `next_value` and `record_queued` or `postpone` in turn, then `end_slice`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use tidegate_model::{Message, MessageHead, Mono, Priority, Qos, Seq, SessionKey, Wall};

use super::bridge::BridgeSync;
use super::gaps::CentralId;
use super::{LinkIndex, RetainedSync, SyncContext};
use crate::state::queue::QueueRef;
use crate::state::session::queues::SessionQueues;

/// The pause between two portions of retained values that a link resends.
const SLICE_PAUSE_MILLIS: u64 = 200;
/// The most retained values that a link queues for resending at a time.
const SLICE_MESSAGES_MAX: usize = 1024;
/// A link stops queueing retained values for resending when one portion reaches this size. One value is
/// always queued.
const SLICE_BYTES_MAX: u64 = 256 << 10;
/// The most retained values that are examined at a time, while all values are being resent.
const SLICE_SCANNED_MAX: usize = 16 * SLICE_MESSAGES_MAX;
/// The least time for which a changed retained value is not resent, so that the original message can reach
/// the connection first. A link that packs adds its wait for a pack.
const GRACE_MILLIS: u64 = 1_000;
/// A retained value that was queued this often on one connection without being sent waits for the next
/// connection, or for [`RETRY_MILLIS`].
const RESENDS_MAX: u8 = 3;
/// The pause before retained values are tried again that were queued [`RESENDS_MAX`] times without being
/// sent.
const RETRY_MILLIS: u64 = 3_600_000;

/// The topics whose retained values a connected link has to resend unless they are confirmed first, and when.
#[derive(Debug, Default)]
pub(super) struct ResendSchedule {
    /// Topics that were scheduled since `due` was filled. They move there once `due` is empty.
    recent: BTreeSet<Arc<str>>,
    /// Topics whose retained values are to be queued for resending from `due_at` on.
    due: BTreeSet<Arc<str>>,
    due_at: Mono,
    /// Positions in the link's queues, except that of low priority. No more retained values are resent until
    /// all messages before them are settled.
    tails: Vec<QueueTail>,
    low: LowSchedule,
    /// When the retained values that were queued [`RESENDS_MAX`] times without being sent are tried again.
    retry_at: Option<Mono>,
}

/// The topics of low priority whose retained values are due for resending, but wait for older messages in
/// that queue.
#[derive(Debug, Default)]
struct LowSchedule {
    /// Topics whose resend was postponed after the queue's end was recorded in `tails`. They wait for the
    /// next such end.
    recent: BTreeSet<Arc<str>>,
    /// Topics whose values are to be queued once all messages before `tails` are settled.
    due: BTreeSet<Arc<str>>,
    tails: Vec<QueueTail>,
}

impl ResendSchedule {
    pub(super) fn remove(&mut self, topic: &str) {
        self.low.recent.remove(topic);
        self.low.due.remove(topic);
        self.recent.remove(topic);
        self.due.remove(topic);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.low.recent.retain(|topic| keep(topic));
        self.low.due.retain(|topic| keep(topic));
        self.recent.retain(|topic| keep(topic));
        self.due.retain(|topic| keep(topic));
    }
}

/// The end of a link's queue at some earlier time, kept to tell when all messages that waited then have left.
#[derive(Debug)]
pub(super) struct QueueTail {
    session: SessionKey,
    queue: QueueRef,
    seq: Seq,
}

impl QueueTail {
    /// The ends of those queues of the link in which messages wait.
    pub(super) fn all_of(link: &str, tables: SessionQueues<'_>) -> Vec<Self> {
        let mut tails = Vec::new();
        for session in tables.sessions.all_of_link(link) {
            let keys = tables.session(session).queues(tables.groups);
            for key in keys.filter(|key| tables.queues[*key].messages() > 0) {
                tails.push(Self {
                    session,
                    queue: tables.queues.reference(key),
                    seq: tables.queues[key].tail(),
                });
            }
        }
        tails
    }

    /// The ends of the link's non-empty queues in two lists: those above low priority, and those of low
    /// priority.
    fn by_priority(link: &str, tables: SessionQueues<'_>) -> (Vec<Self>, Vec<Self>) {
        Self::all_of(link, tables).into_iter().partition(|tail| {
            let priority = Priority::split(tables.session(tail.session).client_id());
            priority.is_none_or(|(_, priority)| priority != Priority::Low)
        })
    }

    /// Whether no message before this end still waits or is in flight. Messages that the link has skipped,
    /// as for a full dead-letter queue, do not count.
    pub(super) fn is_reached(&self, tables: SessionQueues<'_>) -> bool {
        let queue = tables.queues.current(self.queue);
        let (Some(queue), Some(session)) = (queue, tables.sessions.get(self.session)) else { return true };
        !queue.waits_before(self.seq)
            && !session.in_flight().iter().any(|slot| slot.queue == self.queue && slot.seq < self.seq)
    }
}

/// One portion of retained values that a link resends. Its size is limited, so that new messages are not held
/// up for long.
#[derive(Debug, Default)]
pub(crate) struct ResendSlice {
    /// The link's client identifier.
    pub(crate) link: Box<str>,
    /// Whether the link sends packs, so that each value needs a new ID.
    pub(crate) packs: bool,
    at: LinkIndex,
    stage: Stage,
    messages: usize,
    bytes: u64,
    /// The number of retained values examined for this portion, while all values are being resent.
    scanned: usize,
    /// When the link's delayed resend of all retained values starts, if one is scheduled.
    sweep_at: Option<Mono>,
    /// The link's session of low priority, if messages wait there.
    low_backlog: Option<SessionKey>,
    /// Whether the older messages of low priority have left, so that the retained values that waited behind
    /// them may be resent.
    is_low_due: bool,
}

/// Where the next retained value to resend comes from. In this order: single topics that may differ at the
/// central broker, such topics that were postponed for their low priority, and the pass over all values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Gaps,
    LowGaps,
    Sweep,
    Done,
}

impl ResendSlice {
    /// Whether a value for `session` must be postponed, because older messages of low priority wait in its
    /// queue.
    pub(crate) fn waits_for(&self, session: SessionKey) -> bool {
        self.low_backlog == Some(session) && self.stage != Stage::LowGaps
    }

    /// Moves on to the next source of retained values to resend, in the order of [`Stage`].
    fn end_stage(&mut self) {
        self.stage = match self.stage {
            Stage::Gaps if self.is_low_due => Stage::LowGaps,
            Stage::Gaps | Stage::LowGaps => Stage::Sweep,
            Stage::Sweep | Stage::Done => Stage::Done,
        };
    }

    fn is_at_gaps(&self) -> bool {
        matches!(self.stage, Stage::Gaps | Stage::LowGaps)
    }

    fn is_full(&self) -> bool {
        self.messages >= SLICE_MESSAGES_MAX || self.bytes >= SLICE_BYTES_MAX
    }
}

impl RetainedSync {
    /// Begins a round of resending retained values, and clears the deadlines that asked for it. Returns the
    /// indexes of the bridges to visit.
    pub(crate) fn start_round(&mut self, cx: &mut SyncContext<'_>) -> Range<usize> {
        self.deadline = None;
        for bridge in &mut self.bridges {
            bridge.deadline = None;
        }
        self.expire_marker(cx);
        0..self.bridges.len()
    }

    /// Prepares the bridge `at` for resending retained values: adopts a changed list of central brokers, and
    /// enforces the memory limit for differing topics. Returns the bridge's links.
    pub(crate) fn maintain(&mut self, at: usize, cx: &mut SyncContext<'_>) -> Vec<LinkIndex> {
        let bridge = &mut self.bridges[at];
        bridge.follow_placement(None, cx);
        if bridge.gaps.bytes() > bridge.gap_bytes_max {
            bridge.shrink(cx.journal);
        }
        (0..bridge.links.len()).map(|link| LinkIndex { bridge: at, link }).collect()
    }

    /// Begins a *slice*, the link's next portion of retained values to resend. `None`: the link resends
    /// nothing now.
    pub(crate) fn start_slice(
        &mut self,
        at: LinkIndex,
        store_is_full: bool,
        cx: &mut SyncContext<'_>,
    ) -> Option<ResendSlice> {
        let bridge = &mut self.bridges[at.bridge];
        let now = cx.now;
        let link = &mut bridge.links[at.link];
        if link.is_over {
            return None;
        }
        let connection = link.connection.as_ref()?;
        if cx.queues.sessions.of_conn(connection.conn).is_none() {
            // Mark the link as down: it has disconnected from the local broker without reporting it.
            bridge.on_down(at.link, cx);
        } else if connection.schedule.retry_at.is_some_and(|at| at <= now.mono) {
            // Schedule all gaps anew, so that the values that were queued too often in vain get another try.
            bridge.schedule_all(at.link, cx);
        } else if store_is_full || !connection.schedule.tails.iter().all(|tail| tail.is_reached(cx.queues)) {
            // Wait while the store is full or an older backlog leaves, which may bring the current values by itself.
            bridge.wake_at(now.mono.plus_millis(SLICE_PAUSE_MILLIS));
        } else {
            let is_low_due = connection.schedule.low.tails.iter().all(|tail| tail.is_reached(cx.queues));
            let (_, low_tails) = QueueTail::by_priority(&link.client_id, cx.queues);
            let low_backlog = low_tails.first().map(|tail| tail.session);
            let is_metered = link.is_metered;
            let wait_millis = link.target_mut().start_deferred(is_metered, now.wall);
            let sweep_at = wait_millis.map(|millis| now.mono.plus_millis(millis));
            let packs = link.packs();
            let link = link.client_id.clone();
            return Some(ResendSlice {
                link,
                packs,
                at,
                sweep_at,
                low_backlog,
                is_low_due,
                ..ResendSlice::default()
            });
        }
        None
    }

    /// The next retained value or deletion that a link is to resend in `slice`, its current portion of
    /// limited size. `None`: the portion is full, or nothing more is due.
    pub(crate) fn next_value(
        &mut self,
        slice: &mut ResendSlice,
        cx: &mut SyncContext<'_>,
    ) -> Option<Message> {
        let bridge = &mut self.bridges[slice.at.bridge];
        // First resend the gaps: single topics whose value may differ at the central broker. They come in two
        // stages, the second for those that were postponed for their low priority.
        while slice.is_at_gaps() {
            if !slice.is_full()
                && let Some(value) = bridge.next_due(slice.at.link, slice.stage, cx)
            {
                return Some(value);
            }
            slice.end_stage();
        }
        // Then continue the sweep: the pass over all values, for a central broker that may lack any of them.
        if slice.stage == Stage::Sweep { bridge.next_of_sweep(slice, cx) } else { None }
    }

    /// Records that the retained `value` was queued for resending as `copy`, and keeps its topic scheduled
    /// until the central broker confirms it. `copy` is `None` if the link's queue had no room.
    pub(crate) fn record_queued(
        &mut self,
        slice: &mut ResendSlice,
        value: &Message,
        copy: Option<&Message>,
        cx: &mut SyncContext<'_>,
    ) {
        let Some(copy) = copy else { return slice.end_stage() };
        cx.journal.split_point();
        slice.messages += 1;
        slice.bytes += u64::from(value.size());
        let bridge = &mut self.bridges[slice.at.bridge];
        let link = slice.at.link;
        let topic = value.topic();
        let central = bridge.central(link);
        if slice.is_at_gaps() {
            bridge.schedule_resend(link, central, topic, cx.now.mono);
        } else {
            // Open a gap for the topic before the sweep moves on: the queued message may still be purged, or go
            // to a standby.
            bridge.reopen(central, topic, cx);
            bridge.links[link].advance_sweep(topic);
        }
        if let Some(gap) = bridge.gaps.get_mut(central, topic) {
            if slice.is_at_gaps() {
                gap.resends += 1;
            }
            gap.record_queued(copy);
        }
    }

    /// Postpones the resend of a retained `value` of low priority until the older messages of that queue have
    /// left.
    pub(crate) fn postpone(&mut self, slice: &mut ResendSlice, value: &Message, cx: &mut SyncContext<'_>) {
        let bridge = &mut self.bridges[slice.at.bridge];
        let link = slice.at.link;
        let central = bridge.central(link);
        slice.messages += 1;
        if slice.stage == Stage::Sweep {
            // End the sweep's slice if gaps use half of their memory: each postponed topic becomes a gap, and too
            // many would restart the sweep.
            if bridge.gaps.bytes() > bridge.gap_bytes_max / 2 {
                return slice.end_stage();
            }
            bridge.reopen(central, value.topic(), cx);
            bridge.links[link].advance_sweep(value.topic());
            cx.journal.split_point();
        }
        if let Some(topic) = bridge.gaps.topic(central, value.topic())
            && let Some(connection) = &mut bridge.links[link].connection
        {
            connection.schedule.remove(&topic);
            connection.schedule.low.recent.insert(topic);
        }
    }

    /// Ends one portion of resent retained values. Sets when the link's next portion is due, and which queued
    /// messages must leave before it.
    pub(crate) fn end_slice(&mut self, slice: &ResendSlice, cx: &mut SyncContext<'_>) {
        let bridge = &mut self.bridges[slice.at.bridge];
        let now = cx.now.mono;
        bridge.save(cx.journal);
        let link = &mut bridge.links[slice.at.link];
        let is_sweeping = link.target().sweep.is_some();
        let Some(schedule) = link.connection.as_mut().map(|open| &mut open.schedule) else { return };
        if schedule.due.is_empty() {
            // Make the recently changed topics due after a grace time, in which their original messages can arrive.
            schedule.due = std::mem::take(&mut schedule.recent);
            schedule.due_at = now.plus_millis(GRACE_MILLIS + link.pack_within_millis.unwrap_or(0));
        }
        let soon = now.plus_millis(SLICE_PAUSE_MILLIS);
        let due = (!schedule.due.is_empty()).then_some(schedule.due_at.max(soon));
        let next = Mono::earliest([is_sweeping.then_some(soon), due]);
        let (tails, low_tails) = QueueTail::by_priority(&slice.link, cx.queues);
        schedule.tails = if next.is_some() { tails } else { Vec::new() };
        // Schedule values of low priority separately, because a data budget can stop their queue for weeks.
        let low = &mut schedule.low;
        if slice.is_low_due || low.due.is_empty() {
            low.due.append(&mut low.recent);
            low.tails = low_tails;
        }
        let low_at = (!low.due.is_empty()).then_some(now.plus_millis(GRACE_MILLIS));
        if let Some(at) = next.or(Mono::earliest([low_at, slice.sweep_at, schedule.retry_at])) {
            bridge.wake_at(at);
        }
    }
}

impl BridgeSync {
    /// Schedules a resend of the topic's retained value, if it may differ at `central` and the link is
    /// connected there.
    pub(super) fn schedule_resend(&mut self, link: usize, central: CentralId, topic: &str, now: Mono) {
        if self.central(link) != central {
            return;
        }
        let Some(connection) = &mut self.links[link].connection else { return };
        if let Some(topic) = self.gaps.topic(central, topic) {
            connection.schedule.remove(&topic);
            connection.schedule.recent.insert(topic);
        }
        self.wake_at(now.plus_millis(GRACE_MILLIS));
    }

    /// Schedules a resend of every retained value of the link `at` that may differ at its central broker,
    /// behind the messages that wait now.
    pub(super) fn schedule_all(&mut self, at: usize, cx: &SyncContext<'_>) {
        let central = self.central(at);
        let here = self.gaps.iter().filter(|(id, topic, _)| *id == central && self.forwards(topic));
        let own = here.filter(|(_, topic, _)| self.owner(topic, cx) == Some(at));
        let due: BTreeSet<Arc<str>> = own.map(|(_, topic, _)| topic.clone()).collect();
        for topic in &due {
            if let Some(gap) = self.gaps.get_mut(central, topic) {
                gap.resends = 0;
            }
        }
        let link = &mut self.links[at];
        if let Some(connection) = &mut link.connection {
            let (tails, _) = QueueTail::by_priority(&link.client_id, cx.queues);
            connection.schedule =
                ResendSchedule { due, due_at: cx.now.mono, tails, ..ResendSchedule::default() };
            self.wake_at(cx.now.mono.plus_millis(SLICE_PAUSE_MILLIS));
        }
    }

    /// The retained value or deletion of the first topic that is due for resending. Due topics that have
    /// nothing to send are forgotten on the way, and those that cannot be sent now are postponed.
    fn next_due(&mut self, link: usize, stage: Stage, cx: &mut SyncContext<'_>) -> Option<Message> {
        let central = self.central(link);
        let now = cx.now;
        loop {
            let schedule = &mut self.links[link].connection.as_mut()?.schedule;
            let topic = match stage {
                Stage::LowGaps => schedule.low.due.first()?.clone(),
                _ if schedule.due_at <= now.mono => schedule.due.first()?.clone(),
                _ => return None,
            };
            // Ignore the gap of a value that came from the central broker, so that it is not sent back.
            let gap = if self.inbound.contains(&*topic) { None } else { self.gaps.get(central, &topic) };
            let deletion = || gap.filter(|gap| gap.is_deletion()).map(|_| deletion_of(&topic, now.wall));
            let Some((gap, value)) = gap.zip(cx.values.get(&topic).cloned().or_else(deletion)) else {
                self.close(central, &topic, cx.journal);
                continue;
            };
            if gap.in_flight.is_none() && gap.resends >= RESENDS_MAX {
                // Stop resending until the retry: each copy has left the queue without being sent, and more would
                // too.
                schedule.remove(&topic);
                schedule.retry_at.get_or_insert(now.mono.plus_millis(RETRY_MILLIS));
            } else if gap.in_flight.is_none() && !value.is_expired(cx.calendar, now.wall) {
                return Some(value);
            } else {
                // Try again later: the value awaits its confirmation, or has expired and will become a deletion.
                self.schedule_resend(link, central, &topic, now.mono);
            }
        }
    }

    /// Continues the *sweep*, the link's pass over all retained values, and returns the next one to resend.
    /// `None`: the pass is complete, or `slice`, the current portion, has reached a limit.
    fn next_of_sweep(&mut self, slice: &mut ResendSlice, cx: &SyncContext<'_>) -> Option<Message> {
        let link = slice.at.link;
        let central = self.central(link);
        let sweep = self.links[link].target().sweep.as_ref()?;
        let mut values = cx.values.iter_after(sweep.after.as_deref());
        let mut skipped = None;
        let needed = loop {
            if slice.scanned == SLICE_SCANNED_MAX {
                break None;
            }
            let Some(value) = values.next() else {
                self.links[link].target_mut().sweep = None;
                return None;
            };
            slice.scanned += 1;
            let topic = value.topic();
            // Skip the values that need no sweep, such as those with a gap, which have their own resend schedule.
            let is_needed = self.syncs(topic)
                && self.gaps.get(central, topic).is_none()
                && !sweep.is_confirmed(topic)
                && !self.restored_at.is_outdated(value, cx.limits)
                && !value.is_expired(cx.calendar, cx.now.wall)
                && self.owner(topic, cx) == Some(link);
            if is_needed {
                break Some(value);
            }
            skipped = Some(value);
        };
        if let Some(value) = skipped {
            self.links[link].advance_sweep(value.topic());
        }
        let value = needed?;
        if slice.is_full() || !self.has_room_for_gap(cx) {
            return None;
        }
        Some(value.clone())
    }
}

fn deletion_of(topic: &str, published: Wall) -> Message {
    let head = MessageHead { qos: Qos::AtLeastOnce, retain: true, published, ..MessageHead::default() };
    Message::new(topic, b"", head)
}
