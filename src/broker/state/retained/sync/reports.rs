//! What the reports of a link mean for its gaps.
//!
//! Bound: [`SENT_MAX`] unconfirmed messages for each link, and as many that are confirmed during a replay.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use tidegate_model::api::RetainedReport;
use tidegate_model::{ConnId, Message, Qos, SessionKey};

use super::bridge::{BridgeSync, CentralBrokerSync};
use super::gaps::CentralId;
use super::resend::ResendSchedule;
use super::{RetainedSync, SyncContext, is_present_value};
use crate::state::journal::Journal;
use crate::state::topics::is_sys;

/// The most sent but unconfirmed retained messages that are remembered for a link. Beyond that the oldest
/// counts as lost.
const SENT_MAX: usize = 16_384;

/// A link's connection to a central broker.
#[derive(Debug)]
pub(super) struct SyncConnection {
    /// The link's connection to the local broker. When that ends, the connection to the central broker counts
    /// as ended too.
    pub(super) conn: ConnId,
    /// Sent but unconfirmed retained messages with the link's numbers for them, oldest first.
    sent: VecDeque<(u64, Sent)>,
    /// Confirmed messages whose gaps stay open until the replay ends: their serial numbers, by topic.
    confirmed_in_replay: BTreeMap<Arc<str>, u64>,
    pub(super) schedule: ResendSchedule,
}

#[derive(Debug)]
struct Sent {
    topic: Arc<str>,
    /// The serial number under which the message was sent. `None`: the topic's retained value was not
    /// recorded as differing at the central broker.
    serial: Option<u64>,
}

impl SyncConnection {
    /// Takes the oldest unconfirmed message that has one of these `numbers`.
    fn take_sent(&mut self, numbers: &Range<u64>) -> Option<Sent> {
        let at = self.sent.partition_point(|(number, _)| *number < numbers.start);
        let (number, _) = self.sent.get(at)?;
        if !numbers.contains(number) {
            return None;
        }
        self.sent.remove(at).map(|(_, sent)| sent)
    }
}

impl RetainedSync {
    /// Updates which retained values a central broker may lack, from a link's report about its connection or
    /// its sent messages. `key` is the link's session.
    pub(crate) fn handle_report(
        &mut self,
        key: SessionKey,
        report: RetainedReport,
        cx: &mut SyncContext<'_>,
    ) {
        let session = cx.queues.session(key);
        if !session.kind().is_bridge() {
            return;
        }
        let Some(at) = self.link_of(session) else { return };
        let Some(conn) = session.conn() else { return };
        let bridge = &mut self.bridges[at.bridge];
        let link = at.link;
        let now = cx.now.wall;
        match report {
            RetainedReport::LoginStarted { standby } => {
                bridge.links[link].replay = None;
                // Record the login only if some value is synced: otherwise nothing can be lost, and it would cost
                // a write.
                if cx.values.iter_after(None).any(|value| bridge.syncs(value.topic())) {
                    bridge.change_target(link, standby, cx.journal, |target| target.start_login(now));
                }
            }
            RetainedReport::LoginRejected { standby } => {
                bridge.change_target(link, standby, cx.journal, CentralBrokerSync::end_login);
            }
            RetainedReport::Login { standby, is_resumed } => {
                let is_metered = bridge.links[link].is_metered;
                let login = |target: &mut CentralBrokerSync| target.login(is_resumed, is_metered, now);
                if bridge.change_target(link, standby, cx.journal, login) && !is_resumed {
                    // Write the lost session at once: the next login resumes the new one, so a restart would not
                    // notice the loss.
                    cx.journal.make_urgent();
                }
            }
            RetainedReport::Up { standby, retains } => {
                bridge.on_up(link, retains.then_some(conn), standby, cx)
            }
            RetainedReport::Sent { message, number } => bridge.on_sent(link, number, &message, cx),
            RetainedReport::Confirmed(numbers) => bridge.on_confirmed(link, &numbers, cx),
            RetainedReport::Rejected(numbers) => bridge.on_rejected(link, &numbers, cx),
            // Await no confirmation for a packed value: packs of several queues are accepted in any order, or never.
            RetainedReport::Packed(message) => {
                let sent = bridge.record_sent(link, &message, cx);
                bridge.count_as_lost(link, sent, cx);
            }
            RetainedReport::Overtaken(message) => bridge.on_overtaken(link, &message, cx),
            RetainedReport::Unpacked(message) => {
                if is_present_value(cx.values, &message)
                    && let Some(sent) = bridge.record_sent(link, &message, cx)
                {
                    bridge.confirm(link, &sent, cx);
                }
            }
            RetainedReport::PacksEnded => bridge.resend_after_unpacker(link, cx),
            RetainedReport::ReplayStarted(scope) => bridge.links[link].replay = Some(scope),
            RetainedReport::ReplayEnded => bridge.on_replay_ended(link, cx),
            RetainedReport::Down => bridge.on_down(link, cx),
        }
    }

    /// Records that a message with RETAIN is delivered to a bridge's session again. If another link forwards
    /// the topic now, that link resends the current value: the first sending may have replaced it, and a
    /// restart may have lost the report of that.
    #[inline(never)]
    pub(crate) fn on_redelivery(&mut self, key: SessionKey, topic: &str, cx: &mut SyncContext<'_>) {
        if let Some(at) = self.link_of(cx.queues.session(key)) {
            self.bridges[at.bridge].on_late_arrival(at.link, topic, cx);
        }
    }
}

impl BridgeSync {
    /// Applies `change` to the state of the link's primary, or of `standby` if that is given, and stores the
    /// result. Returns whether the stored state has changed.
    fn change_target(
        &mut self,
        link: usize,
        standby: Option<CentralId>,
        journal: &mut Journal,
        change: impl FnOnce(&mut CentralBrokerSync),
    ) -> bool {
        let link = &mut self.links[link];
        let target = match standby {
            None => Some(&mut link.primary),
            // Change only the standby that was used last: any other one gets a sweep anyway.
            Some(central) => link.standby.as_mut().filter(|target| target.central == central),
        };
        if let Some(target) = target {
            change(target);
        }
        self.save(journal)
    }

    /// Records that the link `at` has connected to its primary or to `standby`, and schedules the retained
    /// values that this central broker may lack. `conn` is `None` if that broker keeps no retained values.
    fn on_up(
        &mut self,
        at: usize,
        conn: Option<ConnId>,
        standby: Option<CentralId>,
        cx: &mut SyncContext<'_>,
    ) {
        self.on_down(at, cx);
        let link = &mut self.links[at];
        let has_moved = link.standby.as_ref().map(|target| target.central) != standby;
        if has_moved {
            link.standby = standby.map(CentralBrokerSync::new);
        }
        if standby.is_some() {
            // Suspect a new session at the primary: health checks log in there now, and their responses may get lost.
            link.primary.suspect_new_session(cx.now.wall);
        }
        let target = link.target_mut();
        if conn.is_none() {
            *target = CentralBrokerSync::new(target.central);
        }
        target.lacks_retain = conn.is_none();
        self.gaps.add_central(target.central, conn.is_some() && standby.is_some());
        link.connection = conn.map(|conn| SyncConnection {
            conn,
            sent: VecDeque::new(),
            confirmed_in_replay: BTreeMap::new(),
            schedule: ResendSchedule::default(),
        });
        if self.save(cx.journal) {
            // Write the state at once: a restart must know every central broker that has got values.
            cx.journal.make_urgent();
        }
        if has_moved {
            self.drop_needless_gaps(cx);
        }
        self.schedule_all(at, cx);
    }

    /// Remembers a retained message that the link has sent singly, until the central broker confirms it.
    fn on_sent(&mut self, link: usize, number: u64, message: &Message, cx: &mut SyncContext<'_>) {
        let Some(sent) = self.record_sent(link, message, cx) else { return };
        let Some(connection) = &mut self.links[link].connection else { return };
        connection.sent.push_back((number, sent));
        if connection.sent.len() > SENT_MAX {
            let oldest = connection.sent.pop_front().map(|(_, sent)| sent);
            self.count_as_lost(link, oldest, cx);
        }
    }

    /// Resends a present value of QoS 0 behind the older `message` that it has overtaken, as a device's
    /// "online" overtakes its will. Subscribers at the central broker would otherwise end with the older one.
    fn on_overtaken(&mut self, link: usize, message: &Message, cx: &mut SyncContext<'_>) {
        let topic = message.topic();
        let is_qos0 = cx.values.get(topic).is_some_and(|value| value.qos() == Qos::AtMostOnce);
        if is_qos0 && !is_present_value(cx.values, message) && self.owner(topic, cx) == Some(link) {
            self.record_sent(link, message, cx);
        }
    }

    /// Updates the topic's *gap*, the record that its retained value may differ at the central broker, for a
    /// sent message. Returns what to remember until the confirmation, or `None` if that would prove nothing.
    fn record_sent(&mut self, link: usize, message: &Message, cx: &mut SyncContext<'_>) -> Option<Sent> {
        let central = self.central(link);
        let topic = message.topic();
        // Ignore unsynced topics, and the statistics below $SYS/, which have RETAIN but are no retained values here.
        if !self.syncs(topic) || (is_sys(topic) && cx.values.get(topic).is_none()) {
            return None;
        }
        let mut is_present = is_present_value(cx.values, message);
        if is_present && !message.payload().is_empty() && cx.values.get(topic).is_none() {
            // Track a message that found no room only if its gap says that it was deleted since. Otherwise
            // nothing can be resent, and its confirmation proves nothing.
            self.gaps.get(central, topic).filter(|gap| gap.is_deletion())?;
            is_present = false;
        }
        if !is_present {
            // Reopen the gap: this older value from the backlog replaces whatever the central broker retains.
            self.reopen(central, topic, cx);
        } else if self.links[link].packs() {
            // Check that unpacking closes the gap: the unpacker also acknowledges a duplicate that it drops.
            let gap = self.gaps.get(central, topic)?;
            if !gap.is_closed_by_unpacking(message) {
                return None;
            }
        }
        self.serial += 1;
        match self.gaps.get_mut(central, topic) {
            None => return is_present.then(|| Sent { topic: topic.into(), serial: None }),
            Some(gap) if is_present => gap.record_sent(self.serial),
            Some(gap) => gap.record_replaced(),
        }
        Some(Sent { topic: self.gaps.topic(central, topic)?, serial: Some(self.serial) })
    }

    /// Handles the central broker's confirmation of the link's retained messages with these `numbers`.
    fn on_confirmed(&mut self, link: usize, numbers: &Range<u64>, cx: &mut SyncContext<'_>) {
        while let Some(connection) = &mut self.links[link].connection
            && let Some(sent) = connection.take_sent(numbers)
        {
            self.confirm(link, &sent, cx);
        }
    }

    /// Stops waiting for the confirmation of the link's retained messages with these `numbers`. That makes no
    /// second copy while the link retries them, because a resend waits until they have left the queue.
    fn on_rejected(&mut self, link: usize, numbers: &Range<u64>, cx: &mut SyncContext<'_>) {
        while let Some(connection) = &mut self.links[link].connection
            && let Some(sent) = connection.take_sent(numbers)
        {
            self.count_as_lost(link, Some(sent), cx);
        }
    }

    /// Handles the confirmation of one retained message. If it had the current value and was the last one
    /// sent on its topic, the topic is in sync, and its *gap* (the record of a possible difference) is
    /// closed.
    fn confirm(&mut self, link: usize, sent: &Sent, cx: &mut SyncContext<'_>) {
        self.on_late_arrival(link, &sent.topic, cx);
        let central = self.central(link);
        match (self.gaps.get(central, &sent.topic).map(|gap| gap.in_flight), sent.serial) {
            // Reopen the gap that another link has closed at the same broker: this message may have arrived later.
            (None, Some(_)) => return self.reopen(central, &sent.topic, cx),
            (None, None) => {}
            (Some(Some(last)), Some(serial)) if last == serial => {}
            // Leave the gap open: the message was outdated, or the topic has changed or been sent again since.
            (Some(_), _) => return,
        }
        if let Some(sweep) = &mut self.links[link].target_mut().sweep {
            sweep.confirm(&sent.topic);
        }
        if self.links[link].expects_copy(&sent.topic)
            && let Some(connection) = &mut self.links[link].connection
            && let Some(serial) = sent.serial
            && connection.confirmed_in_replay.len() < SENT_MAX
        {
            connection.confirmed_in_replay.insert(Arc::clone(&sent.topic), serial);
        } else {
            self.close(central, &sent.topic, cx.journal);
        }
    }

    /// Closes the gaps that only the replay has kept open.
    fn on_replay_ended(&mut self, link: usize, cx: &mut SyncContext<'_>) {
        let central = self.central(link);
        self.links[link].replay = None;
        let Some(connection) = &mut self.links[link].connection else { return };
        for (topic, serial) in std::mem::take(&mut connection.confirmed_in_replay) {
            if self.gaps.get(central, &topic).is_some_and(|gap| gap.in_flight == Some(serial)) {
                self.close(central, &topic, cx.journal);
                cx.journal.split_point();
            }
        }
    }

    /// Ends the link's connection, and counts its unconfirmed messages as lost.
    pub(super) fn on_down(&mut self, link: usize, cx: &mut SyncContext<'_>) {
        let Some(ended) = self.links[link].connection.take() else { return };
        // Count the values confirmed during a replay as lost: the next connection may bring the rest of that replay.
        for (topic, serial) in ended.confirmed_in_replay {
            self.count_as_lost(link, Some(Sent { topic, serial: Some(serial) }), cx);
        }
        for (_, sent) in ended.sent {
            self.count_as_lost(link, Some(sent), cx);
        }
    }

    /// Stops waiting for the confirmation of a retained message, so that its topic's value can be resent.
    fn count_as_lost(&mut self, link: usize, sent: Option<Sent>, cx: &mut SyncContext<'_>) {
        let Some(sent) = sent else { return };
        self.on_late_arrival(link, &sent.topic, cx);
        if let Some(gap) = self.gaps.get_mut(self.central(link), &sent.topic) {
            gap.in_flight.take_if(|serial| Some(*serial) == sent.serial);
        }
    }

    /// Has a topic's retained value resent if the topic has moved to another link, and a message of its
    /// former `link` may just have arrived. Nothing orders the two connections, so that message may have
    /// replaced a newer value.
    fn on_late_arrival(&mut self, link: usize, topic: &str, cx: &mut SyncContext<'_>) {
        if let Some(owner) = self.owner(topic, cx).filter(|owner| *owner != link) {
            self.reopen_overtaken(owner, topic, cx);
        }
    }
}
