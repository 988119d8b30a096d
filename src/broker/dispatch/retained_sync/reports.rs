//! What the reports of a link mean for its gaps.
//!
//! Bound: [`SENT_MAX`] unconfirmed messages for each link.

use std::collections::VecDeque;
use std::sync::Arc;

use tidegate_model::api::table::SessionKey;
use tidegate_model::api::{ConnId, RetainedReport};
use tidegate_model::message::Message;
use tidegate_model::time::Now;

use super::LinkAt;
use super::bridge::Target;
use super::gaps::{CentralId, Change};
use super::resend::Schedule;
use crate::dispatch::Dispatcher;
use crate::dispatch::publish::is_sys;

/// Unconfirmed messages of a link that are remembered. Beyond it the oldest counts as lost.
const SENT_MAX: usize = 16_384;

/// A link's connection to a central broker.
#[derive(Debug)]
pub(super) struct Connection {
    /// The link's attachment to this broker. The connection ends with it.
    pub(super) conn: ConnId,
    /// Unconfirmed messages, oldest first. `None` stands for one that tells nothing about a gap.
    sent: VecDeque<Option<Sent>>,
    /// Unconfirmed messages that are older than those.
    forgotten: u64,
    pub(super) schedule: Schedule,
}

#[derive(Debug)]
struct Sent {
    topic: Arc<str>,
    /// `None`: the topic had no gap, and the message opened none.
    serial: Option<u64>,
}

impl Dispatcher {
    pub(crate) fn take_retained_report(&mut self, key: SessionKey, report: RetainedReport, now: Now) {
        let session = &self.sessions[key];
        let at = self.retained_sync.link_of(&session.client_id).filter(|_| session.internal);
        let (Some(at), Some(conn)) = (at, session.conn) else { return };
        match report {
            RetainedReport::LoginStarted { standby } => self.on_login_started(at, standby, now),
            RetainedReport::LoginRefused { standby } => {
                self.change_target(at, standby, Target::end_login);
            }
            RetainedReport::Login { standby, is_resumed } => self.on_login(at, standby, is_resumed, now),
            RetainedReport::Up { standby, retains } => self.on_up(at, conn, standby, retains, now),
            RetainedReport::Sent(message) => self.on_sent(at, &message, now),
            RetainedReport::Confirmed { messages } => self.on_confirmed(at, messages, now),
            RetainedReport::Down => self.on_down(at, now),
        }
    }

    pub(super) fn connection_mut(&mut self, at: LinkAt) -> Option<&mut Connection> {
        self.retained_sync.bridges[at.bridge].links[at.link].connection.as_mut()
    }

    /// `true`: the bridge's row has changed.
    fn change_target(
        &mut self,
        at: LinkAt,
        standby: Option<CentralId>,
        change: impl FnMut(&mut Target),
    ) -> bool {
        let bridge = &mut self.retained_sync.bridges[at.bridge];
        let link = &mut bridge.links[at.link];
        let target = match standby {
            None => Some(&mut link.home),
            // Any other standby gets a sweep anyway.
            Some(central) => link.standby.as_mut().filter(|target| target.central == central),
        };
        target.into_iter().for_each(change);
        bridge.save(&mut self.journal)
    }

    fn on_login_started(&mut self, at: LinkAt, standby: Option<CentralId>, now: Now) {
        let bridge = &self.retained_sync.bridges[at.bridge];
        // Without a value there is nothing to lose, and a login costs no write.
        if self.retained.values().iter_after(None).any(|value| bridge.syncs(value.topic())) {
            self.change_target(at, standby, |target| target.start_login(now.wall));
        }
    }

    fn on_login(&mut self, at: LinkAt, standby: Option<CentralId>, is_resumed: bool, now: Now) {
        if self.change_target(at, standby, |target| target.login(is_resumed, now.wall)) && !is_resumed {
            // The next login finds the new session, so a restart would never learn of the loss.
            self.journal.make_urgent();
        }
    }

    fn on_up(&mut self, at: LinkAt, conn: ConnId, standby: Option<CentralId>, retains: bool, now: Now) {
        self.on_down(at, now);
        let bridge = &mut self.retained_sync.bridges[at.bridge];
        let link = &mut bridge.links[at.link];
        let has_moved = link.standby.as_ref().map(|target| target.central) != standby;
        if has_moved {
            link.standby = standby.map(Target::new);
        }
        if standby.is_some() {
            // Probes log in at the main address from now on, and their answers may get lost.
            link.home.doubt(now.wall);
        }
        let target = link.target_mut();
        target.lacks_retain = !retains;
        bridge.gaps.add_central(target.central, retains && standby.is_some());
        if retains {
            let (sent, schedule) = (VecDeque::new(), Schedule::default());
            link.connection = Some(Connection { conn, sent, forgotten: 0, schedule });
        } else {
            *target = Target { lacks_retain: true, ..Target::new(target.central) };
        }
        if bridge.save(&mut self.journal) {
            // A restart must know every central broker that has got values.
            self.journal.make_urgent();
        }
        if has_moved {
            self.drop_needless_gaps(at.bridge);
        }
        self.schedule_all(at, now);
    }

    fn on_sent(&mut self, at: LinkAt, message: &Message, now: Now) {
        let sent = self.note_sent(at, message, now);
        let Some(connection) = self.connection_mut(at) else { return };
        connection.sent.push_back(sent);
        if connection.sent.len() > SENT_MAX {
            connection.forgotten += 1;
            let oldest = connection.sent.pop_front().flatten();
            self.count_as_lost(at, oldest, now);
        }
    }

    fn note_sent(&mut self, at: LinkAt, message: &Message, now: Now) -> Option<Sent> {
        let (bridge, topic) = (&self.retained_sync.bridges[at.bridge], message.topic());
        // The statistics below $SYS/ have the flag, and are no retained values here.
        if !bridge.syncs(topic) || is_sys(topic) && self.retained.values().get(topic).is_none() {
            return None;
        }
        let central = bridge.links[at.link].target().central;
        let is_present = self.is_present_value(message);
        if is_present && bridge.links[at.link].pack_within_millis.is_some() {
            bridge.gaps.get(central, topic).filter(|gap| gap.is_closed_by_unpacking(message))?;
        } else if !is_present {
            self.reopen_gap(at.bridge, central, topic, now);
        }
        self.retained_sync.serial += 1;
        let (serial, gaps) = (self.retained_sync.serial, &mut self.retained_sync.bridges[at.bridge].gaps);
        let Some(gap) = gaps.get_mut(central, topic) else {
            return is_present.then(|| Sent { topic: topic.into(), serial: None });
        };
        match is_present {
            true => gap.note_sent(serial),
            false => gap.note_replaced(),
        }
        Some(Sent { topic: gaps.topic(central, topic)?, serial: Some(serial) })
    }

    fn on_confirmed(&mut self, at: LinkAt, messages: u64, now: Now) {
        let Some(connection) = self.connection_mut(at) else { return };
        let forgotten = connection.forgotten.min(messages);
        connection.forgotten -= forgotten;
        for _ in forgotten..messages {
            match self.connection_mut(at).and_then(|connection| connection.sent.pop_front()) {
                Some(Some(sent)) => self.confirm(at, &sent, now),
                Some(None) => {}
                None => return,
            }
        }
    }

    fn confirm(&mut self, at: LinkAt, sent: &Sent, now: Now) {
        self.note_late_arrival(at, &sent.topic, now);
        let bridge = &mut self.retained_sync.bridges[at.bridge];
        let target = bridge.links[at.link].target_mut();
        let central = target.central;
        let in_flight = bridge.gaps.get(central, &sent.topic).map(|gap| gap.in_flight);
        match (in_flight, sent.serial) {
            // Another link has closed the gap at the same broker, and this message may have come later.
            (None, Some(_)) => return self.reopen_gap(at.bridge, central, &sent.topic, now),
            (None, None) => {}
            (Some(Some(last)), Some(serial)) if last == serial => {}
            (Some(_), _) => return,
        }
        target.sweep.iter_mut().for_each(|sweep| sweep.confirm(&sent.topic));
        bridge.close(central, &sent.topic, &mut self.journal);
    }

    /// What was not confirmed may be lost.
    pub(super) fn on_down(&mut self, at: LinkAt, now: Now) {
        let Some(connection) = self.retained_sync.bridges[at.bridge].links[at.link].connection.take() else {
            return;
        };
        connection.sent.into_iter().for_each(|sent| self.count_as_lost(at, sent, now));
    }

    fn count_as_lost(&mut self, at: LinkAt, sent: Option<Sent>, now: Now) {
        let Some(sent) = sent else { return };
        self.note_late_arrival(at, &sent.topic, now);
        let bridge = &mut self.retained_sync.bridges[at.bridge];
        let central = bridge.links[at.link].target().central;
        if let Some(gap) = bridge.gaps.get_mut(central, &sent.topic) {
            gap.in_flight.take_if(|serial| Some(*serial) == sent.serial);
        }
    }

    /// A message with RETAIN goes to the session again. A restart may have taken the report of the first time.
    #[inline(never)]
    pub(in crate::dispatch) fn note_retained_repeat(&mut self, key: SessionKey, topic: &str, now: Now) {
        if let Some(at) = self.retained_sync.link_of(&self.sessions[key].client_id) {
            self.note_late_arrival(at, topic, now);
        }
    }

    /// A message of this link may have arrived just now. If the topic has moved to another link, nothing
    /// orders the two connections, and it may have replaced whatever that one has sent.
    fn note_late_arrival(&mut self, at: LinkAt, topic: &str, now: Now) {
        if let Some(owner) = self.retained_owner(at.bridge, topic).filter(|owner| *owner != at) {
            self.reopen_overtaken(owner, topic, now);
        }
    }

    /// Nothing that the link has sent or queued so far shows what its central brokers retain on the topic.
    pub(super) fn reopen_overtaken(&mut self, at: LinkAt, topic: &str, now: Now) {
        let targets = self.retained_sync.bridges[at.bridge].links[at.link].targets();
        for central in targets.map(|target| target.central).collect::<Vec<_>>() {
            self.reopen_gap(at.bridge, central, topic, now);
            self.retained_sync.bridges[at.bridge].gaps.note_overtaken(central, topic, &mut self.journal);
        }
    }

    /// A central broker may hold something else than the present value, though that has not changed.
    pub(super) fn reopen_gap(&mut self, bridge: usize, central: CentralId, topic: &str, now: Now) {
        let state = &self.retained_sync.bridges[bridge];
        if !state.syncs(topic) {
            return;
        }
        if state.gaps.get(central, topic).is_none() {
            let is_deletion = self.retained.values().get(topic).is_none();
            let change = Change { is_deletion, is_stored: self.is_stored_topic(topic), queue: None };
            let has_room = self.has_room_for_gap(bridge, now);
            self.retained_sync.bridges[bridge].open(central, topic, change, has_room, &mut self.journal);
        }
        if let Some(owner) = self.retained_owner(bridge, topic) {
            self.schedule_resend(owner, central, topic, now);
        }
    }
}
