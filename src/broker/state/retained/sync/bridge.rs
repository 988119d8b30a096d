//! What one bridge knows about the retained values of its central brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use smallvec::SmallVec;
use tidegate_model::api::ReplayScope;
use tidegate_model::bridge::placement::fnv;
use tidegate_model::bridge::retained::RetainedRule;
use tidegate_model::bridge::sharding::BrokerList;
use tidegate_model::storage::RowSpace;
use tidegate_model::{Message, Mono, Priority, Wall};

use super::gaps::{CentralId, Gaps, RetainedChange};
use super::prepare::target_of;
use super::reports::SyncConnection;
use super::restored::RestoredAt;
use super::sweep_pause::SweepPause;
use super::{SyncContext, rows};
use crate::state::journal::Journal;
use crate::state::session::Session;

/// The delay of a resend of all retained values to a central broker that only may have lost the session.
const SUSPICION_DELAY: Duration = Duration::from_secs(3600);
/// While all retained values are being resent, the most topics that are remembered as already confirmed by
/// the central broker. The values of further ones are sent twice.
const SWEEP_SKIPS_MAX: usize = 32_768;

/// One bridge that forwards retained values.
#[derive(Debug, Default)]
pub(super) struct BridgeSync {
    pub(super) name: Box<str>,
    pub(super) rules: Vec<RetainedRule>,
    /// How many of the first `rules` are exclusions.
    pub(super) exclusions: usize,
    /// The list of central brokers that the bridge last sharded its topics over. When the list in force
    /// differs, the retained values of the moved topics are resent.
    pub(super) list: BrokerList,
    pub(super) links: Vec<LinkSync>,
    pub(super) gaps: Gaps,
    /// The most memory for the bridge's list of topics whose retained value may differ at a central broker.
    pub(super) gap_bytes_max: usize,
    /// Forwarded topics whose current retained value came in over this bridge, and so is not sent back.
    pub(super) inbound: BTreeSet<Box<str>>,
    /// Hashes of the forwarded topics whose stored retained value was published locally since the start. A
    /// restart would find these topics, so their further changes need not each wait for the disk.
    pub(super) known: BTreeSet<u64>,
    pub(super) deletions_missed: u64,
    /// When the store was last restored from a backup or found damaged. The same for all bridges.
    pub(super) restored_at: RestoredAt,
    /// The bridge's encoded state as it was last written to the store, kept to skip writes that change
    /// nothing.
    pub(super) stored: Box<[u8]>,
    /// The serial number of the last message that a link of the bridge has reported as sent.
    pub(super) serial: u64,
    /// When the bridge next checks for retained values to resend.
    pub(super) deadline: Option<Mono>,
}

/// One link of a bridge, which connects to one central broker at a time, as far as retained values are
/// concerned.
#[derive(Debug, Default)]
pub(super) struct LinkSync {
    pub(super) client_id: Box<str>,
    /// Set if the link gets no new messages, and only drains its queues.
    pub(super) is_over: bool,
    /// How long a message may wait for a pack, in milliseconds. `None`: it sends no packs.
    pub(super) pack_within_millis: Option<u64>,
    /// Set if the link sends packs or has a data budget.
    pub(super) is_metered: bool,
    pub(super) primary: CentralBrokerSync,
    /// The standby that the link was connected to last. `None` if that was the primary.
    pub(super) standby: Option<CentralBrokerSync>,
    pub(super) connection: Option<SyncConnection>,
    /// Set while copies of the central broker's retained values may arrive.
    pub(super) replay: Option<ReplayScope>,
}

/// What a link knows about one central broker, to decide when that broker needs all retained values again.
#[derive(Debug, Default)]
pub(super) struct CentralBrokerSync {
    pub(super) central: CentralId,
    /// The progress of resending all retained values to this central broker. `None`: no such resend is
    /// running.
    pub(super) sweep: Option<SweepProgress>,
    /// Set if the central broker has lost the session, and the resend of all retained values has not begun
    /// yet. It may wait for the end of `pause`.
    pub(super) is_deferred: bool,
    /// Set if the central broker has resumed a session before, so that a lost session means that it may have
    /// lost values too.
    pub(super) resumes: bool,
    /// The pause after the last resend of all retained values that a lost session has caused.
    pub(super) pause: SweepPause,
    /// Set if the central broker has said that it keeps no retained values.
    pub(super) lacks_retain: bool,
    /// When all retained values are to be resent because a login got no response. That login may have made a
    /// new session, which the next login cannot tell from the old one.
    pub(super) sweep_due: Option<Wall>,
    /// Set if a resend of all retained values is scheduled only in case the current login gets no response. The
    /// response then cancels the resend.
    pub(super) awaits_response: bool,
}

/// The progress of resending all retained values to one central broker. A restart begins it anew.
#[derive(Debug, Default)]
pub(super) struct SweepProgress {
    /// The last topic whose retained value was resent or skipped. The resend continues after it.
    pub(super) after: Option<Box<str>>,
    /// Hashes of the topics that need no resend, because the central broker has confirmed their retained
    /// values in the meantime.
    confirmed: BTreeSet<u64>,
    /// Set if only a lost session has caused the resend. The central broker has had each value then, so any
    /// other value that it retains is newer.
    is_repeat: bool,
}

impl SweepProgress {
    pub(super) fn confirm(&mut self, topic: &str) {
        if self.confirmed.len() < SWEEP_SKIPS_MAX {
            self.confirmed.insert(fnv(topic.as_bytes()));
        }
    }

    /// Whether the resend has yet to reach the topic, whose value the central broker may never have had.
    pub(super) fn owes(&self, topic: &str) -> bool {
        let is_ahead = self.after.as_deref().is_none_or(|after| topic.split('/').gt(after.split('/')));
        !self.is_repeat && is_ahead && !self.is_confirmed(topic)
    }

    pub(super) fn is_confirmed(&self, topic: &str) -> bool {
        self.confirmed.contains(&fnv(topic.as_bytes()))
    }
}

impl CentralBrokerSync {
    /// The state for a newly seen central broker, which is to be sent all retained values.
    pub(super) fn new(central: CentralId) -> Self {
        Self { central, sweep: Some(SweepProgress::default()), ..Self::default() }
    }

    /// Whether a resend of all retained values to this central broker is pending, and has made no progress
    /// yet.
    pub(super) fn awaits_everything(&self) -> bool {
        self.sweep.as_ref().is_some_and(|sweep| sweep.after.is_none() && sweep.confirmed.is_empty())
    }

    /// Schedules a resend of all retained values, because the central broker may have lost its state and
    /// begun a new session unnoticed. The resend is delayed, so that a bad uplink causes few of them.
    pub(super) fn suspect_new_session(&mut self, now: Wall) {
        self.awaits_response = false;
        if !self.awaits_everything() {
            self.sweep_due.get_or_insert(now.plus_secs(SUSPICION_DELAY.as_secs()));
        }
    }

    /// Schedules a resend of all retained values in case the login that starts now gets no response.
    pub(super) fn start_login(&mut self, now: Wall) {
        let was_sure = self.sweep_due.is_none();
        self.suspect_new_session(now);
        self.awaits_response = was_sure;
    }

    /// Records that a login has got a response, and cancels the resend of retained values that was scheduled in
    /// case it got none.
    pub(super) fn end_login(&mut self) {
        if std::mem::take(&mut self.awaits_response) {
            self.sweep_due = None;
        }
    }

    /// Records that the central broker has accepted a login. Unless the session is resumed, all retained
    /// values are resent.
    pub(super) fn login(&mut self, is_resumed: bool, is_metered: bool, now: Wall) {
        self.end_login();
        self.resumes |= is_resumed;
        self.is_deferred |= !is_resumed && !self.awaits_everything();
        self.start_deferred(is_metered, now);
    }

    /// The milliseconds until all retained values may be resent, if a lost session or a login without a response
    /// calls for that.
    pub(super) fn deferred_millis(&self, is_metered: bool, now: Wall) -> Option<u64> {
        let due = if self.is_deferred { now } else { self.sweep_due? };
        // Pause between resends if the central broker never resumes a session, or each reconnect would cause one.
        let pause_end = if self.resumes { None } else { self.pause.end(is_metered) };
        Some(due.max(pause_end.unwrap_or(now)).millis_since(now))
    }

    /// Starts to resend all retained values if a lost session or a login without a response calls for it. Returns
    /// the milliseconds to wait if such a resend is scheduled but not yet due.
    pub(super) fn start_deferred(&mut self, is_metered: bool, now: Wall) -> Option<u64> {
        let wait_millis = self.deferred_millis(is_metered, now)?;
        if wait_millis > 0 {
            return Some(wait_millis);
        }

        let is_repeat = self.sweep.as_ref().is_none_or(|sweep| sweep.is_repeat);
        self.start_sweep(SweepProgress { is_repeat, ..SweepProgress::default() });
        self.pause.begin(now);
        None
    }

    /// Starts to resend all retained values from the first one. That makes a scheduled resend needless.
    fn start_sweep(&mut self, sweep: SweepProgress) {
        self.sweep = Some(sweep);
        self.is_deferred = false;
        self.sweep_due = None;
    }
}

impl LinkSync {
    pub(super) fn new(client_id: Box<str>, primary: CentralBrokerSync) -> Self {
        Self { client_id, primary, ..Self::default() }
    }

    /// Records that the resend of all retained values has got as far as `topic`.
    pub(super) fn advance_sweep(&mut self, topic: &str) {
        if let Some(sweep) = &mut self.target_mut().sweep {
            sweep.after = Some(topic.into());
        }
    }

    /// The milliseconds until the link resends all retained values. `None`: it is not connected, or no such
    /// resend is waiting for its time.
    pub(super) fn resend_millis(&self, now: Wall) -> Option<u64> {
        if self.is_over || self.connection.is_none() {
            return None;
        }
        self.target().deferred_millis(self.is_metered, now).filter(|millis| *millis > 0)
    }

    pub(super) fn packs(&self) -> bool {
        self.pack_within_millis.is_some()
    }

    /// The central broker in use, or used last.
    pub(super) fn target(&self) -> &CentralBrokerSync {
        self.standby.as_ref().unwrap_or(&self.primary)
    }

    pub(super) fn target_mut(&mut self) -> &mut CentralBrokerSync {
        self.standby.as_mut().unwrap_or(&mut self.primary)
    }

    /// The central brokers whose retained values the link tracks: its primary, and its standby if it used one
    /// last.
    pub(super) fn targets(&self) -> impl Iterator<Item = &CentralBrokerSync> {
        std::iter::once(&self.primary).chain(&self.standby)
    }

    pub(super) fn targets_mut(&mut self) -> impl Iterator<Item = &mut CentralBrokerSync> {
        std::iter::once(&mut self.primary).chain(&mut self.standby)
    }
}

impl BridgeSync {
    pub(super) fn new(name: &str, restored_at: RestoredAt) -> Self {
        Self { name: name.into(), gaps: Gaps::new(name), restored_at, ..Self::default() }
    }

    pub(super) fn wake_at(&mut self, at: Mono) {
        self.deadline = Mono::earliest([self.deadline, Some(at)]);
    }

    /// The index of the link that the session belongs to.
    pub(super) fn link_of(&self, session: &Session) -> Option<usize> {
        let (client_id, _) = Priority::split(session.client_id())?;
        self.links.iter().position(|link| *link.client_id == *client_id)
    }

    /// The index of the link that forwards this topic now.
    pub(super) fn owner(&self, topic: &str, cx: &SyncContext<'_>) -> Option<usize> {
        let owner = cx.placements.link_for(&self.name, topic, cx.queues.sessions);
        self.links.iter().position(|link| owner.map_or(!link.is_over, |owner| *link.client_id == *owner))
    }

    /// The central broker that the link uses, or used last.
    pub(super) fn central(&self, link: usize) -> CentralId {
        self.links[link].target().central
    }

    /// Whether the bridge's rules forward the topic with RETAIN.
    pub(super) fn forwards(&self, topic: &str) -> bool {
        target_of(&self.rules, topic).is_some()
    }

    /// Whether the bridge would forward the topic with RETAIN if it excluded nothing.
    pub(super) fn has_rule(&self, topic: &str) -> bool {
        target_of(self.rules.get(self.exclusions..).unwrap_or_default(), topic).is_some()
    }

    /// Whether the bridge keeps the topic's value in sync: it forwards the topic, and the present value did
    /// not come in over it.
    pub(super) fn syncs(&self, topic: &str) -> bool {
        self.forwards(topic) && !self.inbound.contains(topic)
    }

    /// Records whether a topic's current retained value came in over this bridge, and so must not be sent
    /// back.
    pub(super) fn set_inbound(&mut self, topic: &str, is_inbound: bool, cx: &mut SyncContext<'_>) {
        if !is_inbound && self.inbound.remove(topic) {
            cx.journal.delete(RowSpace::Broker, rows::inbound_key(&self.name, topic));
        } else if is_inbound && !self.inbound.contains(topic) {
            self.inbound.insert(topic.into());
            if cx.is_stored(topic) {
                cx.journal.put(
                    RowSpace::Broker,
                    rows::inbound_key(&self.name, topic),
                    [rows::VERSION].into(),
                );
            }
        }
    }

    /// Records that the central brokers of the link `owner` lack the new retained value in `message`, and
    /// schedules a resend in case the message does not arrive.
    pub(super) fn open_changed(
        &mut self,
        owner: usize,
        message: &Message,
        change: RetainedChange,
        cx: &mut SyncContext<'_>,
    ) {
        let topic = message.topic();
        let has_room = self.has_room_for_gap(cx);
        let in_use = self.central(owner);
        for central in self.centrals_to_tell(owner, change.is_deletion) {
            // Record the queue only for the central broker in use, the only one that a queued message reaches.
            let queue = if central == in_use { change.queue } else { None };
            let change = RetainedChange { queue, ..change };
            self.open(central, topic, change, has_room, cx.journal);
            if let Some(gap) = self.gaps.get_mut(central, topic) {
                gap.record_queued(message);
            }
        }
        self.schedule_resend(owner, in_use, topic, cx.now.mono);
    }

    /// Schedules a resend of the topic's retained value or deletion, because `central` may retain something
    /// else although the value here has not changed.
    pub(super) fn reopen(&mut self, central: CentralId, topic: &str, cx: &mut SyncContext<'_>) {
        if !self.syncs(topic) || self.restored_at.is_value_outdated(topic, cx) {
            return;
        }
        if self.gaps.get(central, topic).is_none() {
            let is_deletion = cx.values.get(topic).is_none();
            let change = RetainedChange { is_deletion, is_stored: cx.is_stored(topic), queue: None };
            let has_room = self.has_room_for_gap(cx);
            self.open(central, topic, change, has_room, cx.journal);
        }
        if let Some(owner) = self.owner(topic, cx) {
            self.schedule_resend(owner, central, topic, cx.now.mono);
        }
    }

    /// Schedules a resend of the topic's retained value to the link's central brokers, because an older value
    /// may have arrived there after all that the link has sent or queued.
    pub(super) fn reopen_overtaken(&mut self, link: usize, topic: &str, cx: &mut SyncContext<'_>) {
        let centrals: Vec<_> = self.links[link].targets().map(|target| target.central).collect();
        for central in centrals {
            self.reopen(central, topic, cx);
            self.gaps.record_overtaken(central, topic, cx.journal);
        }
    }

    /// Whether there is memory to record one more topic whose retained value may differ at a central broker.
    /// Above the limit, this also schedules a clean-up.
    pub(super) fn has_room_for_gap(&mut self, cx: &SyncContext<'_>) -> bool {
        let bytes = self.gaps.bytes();
        let bytes_max = self.gap_bytes_max;
        if bytes > bytes_max {
            self.wake_at(cx.now.mono);
        }
        // Add no gap to an atomic step that fills half of the write-ahead log: it must fit into one record.
        let fills_record =
            cx.journal.atomic_step().is_some() && cx.journal.memory() as u64 > cx.limits.wal_bytes / 2;
        bytes <= bytes_max + bytes_max / 4 && !fills_record
    }

    /// The central brokers for which a changed retained value of this link must be tracked: the link's own,
    /// and for a deletion also others that may still retain the topic. Those get all values again before they
    /// are used, but that brings no deletions.
    fn centrals_to_tell(&self, link: usize, is_deletion: bool) -> SmallVec<[CentralId; 4]> {
        let link = &self.links[link];
        let own = link.targets().filter(|target| !target.lacks_retain).map(|target| target.central);
        let is_other = |id: CentralId| link.targets().all(|target| target.central != id);
        let others =
            self.gaps.centrals().filter(|(id, has_strays)| is_deletion && *has_strays && is_other(*id));
        own.chain(others.map(|(id, _)| id)).collect()
    }

    /// Records that `central` may lack a change of the topic's retained value. If there is no room for the
    /// record, all values are resent instead, and a deletion is counted as missed.
    pub(super) fn open(
        &mut self,
        central: CentralId,
        topic: &str,
        change: RetainedChange,
        has_room: bool,
        journal: &mut Journal,
    ) {
        if has_room || self.gaps.get(central, topic).is_some() {
            self.gaps.open(central, topic, change, journal);
        } else if change.is_deletion {
            // Count the deletion as missed only if it is in no queue: a queued one still reaches the central broker.
            if change.queue.is_none() {
                self.deletions_missed += 1;
            }
        } else {
            self.restart_sweeps(|other| other == central);
            self.save(journal);
        }
    }

    /// Forgets that the topic's retained value may differ at `central`, and cancels its resend.
    pub(super) fn close(&mut self, central: CentralId, topic: &str, journal: &mut Journal) {
        self.gaps.close(central, topic, journal);
        for link in self.links.iter_mut().filter(|link| link.target().central == central) {
            if let Some(connection) = &mut link.connection {
                connection.schedule.remove(topic);
            }
        }
    }

    pub(super) fn close_everywhere(&mut self, topic: &str, journal: &mut Journal) {
        let open = self.gaps.centrals().map(|(id, _)| id).filter(|id| self.gaps.get(*id, topic).is_some());
        for central in open.collect::<SmallVec<[CentralId; 4]>>() {
            self.close(central, topic, journal);
        }
    }

    /// Cuts the *gaps*, the records of topics whose retained value may differ at a central broker, to three
    /// quarters of their memory limit.
    ///
    /// Gaps of topics without a rule go first. Then one resend of all values replaces the gaps for values. Of
    /// the deletions, those go first that wait in a queue anyway, then those for central brokers that are not
    /// in use.
    pub(super) fn shrink(&mut self, journal: &mut Journal) {
        let rules = &self.rules;
        let bytes = self.gap_bytes_max / 4 * 3;
        self.deletions_missed +=
            self.gaps.shed(bytes, journal, |_, topic, _| target_of(rules, topic).is_none());
        if self.gaps.bytes() <= bytes {
            return;
        }
        let values = self.gaps.iter().filter(|(_, _, gap)| !gap.is_deletion());
        let lacking: BTreeSet<CentralId> = values.map(|(central, _, _)| central).collect();
        self.restart_sweeps(|central| lacking.contains(&central));
        self.save(journal);
        self.gaps.retain(journal, |_, _, gap| gap.is_deletion());
        self.gaps.shed(bytes, journal, |_, _, gap| gap.queue().is_some());
        let in_use: Vec<CentralId> = self.links.iter().map(|link| link.target().central).collect();
        self.deletions_missed += self.gaps.shed(bytes, journal, |central, _, _| !in_use.contains(&central));
        self.deletions_missed += self.gaps.shed(bytes, journal, |_, _, _| true);
        for link in &mut self.links {
            let central = link.target().central;
            let Some(connection) = &mut link.connection else { continue };
            connection.schedule.retain(|topic| self.gaps.get(central, topic).is_some());
        }
    }

    /// Starts to resend all retained values to each central broker. `false`: no rule forwards retained
    /// values.
    pub(super) fn sweep_everywhere(&mut self, journal: &mut Journal) -> bool {
        if self.rules.iter().all(|rule| rule.target.is_none()) {
            return false;
        }
        self.restart_sweeps(|_| true);
        if self.save(journal) {
            journal.make_urgent();
        }
        true
    }

    fn restart_sweeps(&mut self, is_meant: impl Fn(CentralId) -> bool) {
        let targets = self.links.iter_mut().flat_map(LinkSync::targets_mut);
        for at in targets.filter(|target| is_meant(target.central)) {
            at.start_sweep(SweepProgress::default());
        }
    }

    /// Writes the bridge's state to the store if it has changed. Returns whether it has changed.
    pub(super) fn save(&mut self, journal: &mut Journal) -> bool {
        let row = rows::encode_bridge(self);
        let has_changed = row != self.stored;
        if has_changed {
            journal.put(RowSpace::Broker, rows::bridge_key(&self.name), row.clone());
            self.stored = row;
        }
        has_changed
    }
}
