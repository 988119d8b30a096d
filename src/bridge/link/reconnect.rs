//! How attempts begin and how connections end: what the end means, which address comes next, and after which
//! pause.

use tidegate_model::api::{ClientCommand, LinkCommand, RetainedReport};
use tidegate_model::link::ledger::{DropCause, Outflow};
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;
use tidegate_model::time::{Mono, Now};

use super::backoff::Ended;
use super::poison::quarantine::Failure;
use super::poison::{Evidence, SOON_MILLIS};
use super::{Connection, Link, Notice, Probe, Transport};
use crate::orders::{Cause, Tag};
use crate::status::{LinkStage, LinkState};
use crate::targets::{End, Next};

/// A close belongs to the refusal before it if it follows within this time and two round trips, in
/// milliseconds.
const REFUSAL_CLOSE_MILLIS: u64 = 1_000;

impl Link {
    pub(super) fn start_attempt(&mut self, now: Now) {
        self.state = LinkState::Resolving;
        self.stage = Some(LinkStage::Lookup);
        self.phase_deadline = self.home.failover_at(now.mono);
        if self.address != self.home.address() {
            self.address = self.home.address();
            self.address_since = None;
        }
        self.address_since.get_or_insert(now.mono);
        self.transport = Some(Transport::Connect(self.address));
    }

    pub(super) fn fail(&mut self, cause: Cause, why: String, now: Now) {
        if matches!(self.state, LinkState::Idle | LinkState::Backoff) {
            return;
        }
        self.counters.failures += 1;
        let had_alarm = self.backoff.alarm();
        let ended = self.ended(cause, now.mono);
        let end = self.worth(cause, ended);
        self.judge(cause, &why, now);
        self.close_connection(now);
        self.drop_unqueued_of_packs();
        let pause_millis = self.next_address(cause, ended, end, now.mono);
        if self.backoff.alarm() && !had_alarm {
            self.notice(Notice::Alarm);
        }
        let repeated = self.errors.insert(self.address, why.clone()).as_ref() == Some(&why);
        self.last_error = Some(why.clone());
        self.notice(Notice::Down { why, pause_millis, repeated });
        // It has let the link in, and lacks something else.
        if cause == Cause::Unrelated && self.stage == Some(LinkStage::Login) {
            self.stage = None;
        }
        self.state = LinkState::Backoff;
        self.phase_deadline = Some(now.mono.plus_millis(pause_millis));
    }

    fn ended(&mut self, cause: Cause, now: Mono) -> Ended {
        let Some(accepted_at) = self.connection.accepted_at else { return Ended::Refused };
        let is_idle = self.window.in_flight() == 0
            && !self.poison_qos0.is_unheard()
            && self.just_refused(now).is_none();
        let mut millis = now.millis_since(accepted_at);
        let may_be_expiry = !self.config.password_command.is_empty()
            && matches!(cause, Cause::Closed | Cause::Dismissed | Cause::MessageRefused)
            && (is_idle || self.connection.answered > 0);
        if may_be_expiry && self.backoff.is_token_lifetime(millis) {
            // The connection has lasted as long as it could, even if that is less than `stable_after`.
            millis = millis.max(self.backoff.stable_millis());
        }
        match cause {
            Cause::TakenOver => Ended::TakenOver,
            Cause::Closed if is_idle => Ended::Idle(millis),
            _ if is_idle => Ended::Broken(millis),
            Cause::Closed | Cause::MessageRefused | Cause::TooMuch | Cause::Dismissed | Cause::Unanswered => {
                Ended::Busy(millis)
            }
            _ => Ended::Broken(millis),
        }
    }

    /// Finds out whether the connection ended because of a message, or because the upstream gets too much.
    fn judge(&mut self, cause: Cause, why: &str, now: Now) {
        let Some(accepted_at) = self.connection.accepted_at else {
            if cause != Cause::OtherLogin {
                self.poison.away(now.mono);
            }
            return;
        };
        if matches!(cause, Cause::TooMuch | Cause::Unanswered) {
            self.rate_probe.too_much(now.mono);
        }
        let is_closed =
            matches!(cause, Cause::Closed | Cause::MessageRefused | Cause::Dismissed | Cause::TooMuch);
        if let Some((message, retain)) = self.just_refused(now.mono).filter(|_| is_closed) {
            // Some brokers close the connection after a refusal. What was behind it is not at fault.
            return self.poison_topics.refused_explicitly(&message, retain, now.mono);
        }
        self.judge_packs(cause, why, now.mono);
        let oldest = self.window.oldest();
        if oldest.is_some() {
            self.suspects.quarantine.failed(if is_closed { Failure::Closed } else { Failure::Unanswered });
        }
        let is_found =
            oldest.is_some_and(|(tag, sent_at)| self.judge_oldest(tag, sent_at, cause, why, now.mono));
        if is_closed {
            self.poison_qos0.closed(now.mono);
        }
        if is_closed && oldest.is_some() && !is_found {
            let millis = now.mono.millis_since(accepted_at);
            self.poison.ended(millis);
            self.rate_probe.closed(self.connection.answered, millis, now.mono);
        }
        if is_closed || cause == Cause::Unanswered {
            self.window.suspect();
        }
    }

    /// The message that the upstream has refused for good a moment ago, if that was its last answer, and its
    /// RETAIN flag.
    fn just_refused(&self, now: Mono) -> Option<(Message, bool)> {
        let (message, retain, at) = self.connection.refused.as_ref()?;
        let millis = REFUSAL_CLOSE_MILLIS + self.connection.send_queue.rtt_micros() / 500;
        (now.millis_since(*at) <= millis).then(|| (message.clone(), *retain))
    }

    /// `true`: the connection has ended because of the oldest message in flight.
    fn judge_oldest(&mut self, tag: Tag, sent_at: Mono, cause: Cause, why: &str, now: Mono) -> bool {
        let Some(entry) = self.window.sent(tag).filter(|entry| !entry.is_pack) else { return false };
        if entry.was_deferred && !entry.is_outdone {
            self.poison_qos0.excuse();
        }
        let is_unheard = cause == Cause::Silent && matches!(self.connection.probe, Probe::Alive(_));
        let is_passed_over = self.connection.newest > entry.sequence
            || (is_unheard && self.newest_taken > entry.first_sequence);
        let Some(evidence) = self.evidence(cause, is_passed_over, now.millis_since(sent_at) <= SOON_MILLIS)
        else {
            return false;
        };
        // Of two that may be guilty neither is found so. An isolated message has no QoS 0 messages beside it.
        let is_qos0 = self.poison_qos0.may_be_guilty(sent_at, now) && evidence != Evidence::Ignored;
        // The upstream cannot dislike what it has not got yet, unless it says so.
        let is_cut = self.connection.crossing == Some(tag) && evidence != Evidence::Told;
        !is_qos0 && !is_cut && self.weigh(tag, evidence, &explain(evidence, why), now)
    }

    /// What the end of the connection says about the oldest message in flight. `is_passed_over`: the upstream
    /// has answered for later ones. `is_soon`: it was sent just before.
    fn evidence(&self, cause: Cause, is_passed_over: bool, is_soon: bool) -> Option<Evidence> {
        let is_alone = self.window.in_flight() == 1;
        match cause {
            Cause::MessageRefused if is_alone => Some(Evidence::Told),
            Cause::Closed if is_alone && is_soon => Some(Evidence::Closed),
            Cause::Dismissed | Cause::TooMuch if is_alone && is_soon => Some(Evidence::Excused),
            Cause::Closed | Cause::MessageRefused | Cause::Unanswered | Cause::Silent if is_passed_over => {
                Some(Evidence::Ignored)
            }
            Cause::Closed | Cause::MessageRefused if !is_soon => Some(Evidence::Late),
            Cause::Unanswered if is_alone => Some(Evidence::Unheard),
            Cause::Silent if matches!(self.connection.probe, Probe::Alive(_)) => Some(Evidence::Unheard),
            _ => None,
        }
    }

    /// Chooses the next address and the pause before it, in milliseconds.
    fn next_address(&mut self, cause: Cause, ended: Ended, end: End, now: Mono) -> u64 {
        let shortest = self.config.backoff_min_millis;
        if cause == Cause::OtherLogin {
            return shortest;
        }
        match self.home.ended(end, now) {
            Next::Other => 0,
            Next::Home => self.backoff.pause(ended),
            Next::Again => {
                let pause = self.pause_here(ended, now);
                let left = self.home.failover_at(now).map(|until| until.millis_since(now).max(shortest));
                pause.min(left.unwrap_or(u64::MAX))
            }
        }
    }

    /// The pause before another attempt at the same address.
    fn pause_here(&mut self, ended: Ended, now: Mono) -> u64 {
        let shortest = self.config.backoff_min_millis;
        match ended {
            // The upstream works, and the next connection tells more about why this one ended. Connections
            // start at least the shortest pause apart: some upstreams count them.
            Ended::Busy(millis)
                if millis < self.backoff.stable_millis()
                    && !self.backoff.alarm()
                    && !self.poison.takes_nothing() =>
            {
                let pause = if self.poison.has_restarted(now) { 2 * shortest } else { shortest };
                pause.saturating_sub(millis).max(shortest / 20)
            }
            _ => self.backoff.pause(ended),
        }
    }

    pub(super) fn close_connection(&mut self, now: Now) {
        self.recall_packs();
        self.subscribers.down();
        if self.state == LinkState::Up {
            self.report_retained(RetainedReport::Down);
            self.end_catching_up();
            self.publish_state(false, now);
        }
        self.transport = Some(Transport::Close);
        self.receipts.clear();
        while let Some((priority, delivery)) = self.qos0.take() {
            self.account(priority, None, Outflow::Dropped(DropCause::Qos0Offline), &delivery.message);
        }
        self.window.rewind(self.config.window_max());
        self.restart_window();
        if self.inbound.connection_ended() {
            // What found no room comes first on the next connection too.
            self.locals.push_back((Priority::Normal, ClientCommand::Link(LinkCommand::OfferAgain)));
        }
        self.resume_at = None;
        let ended = std::mem::take(&mut self.connection);
        if ended.accepted_at.is_some() {
            self.before = Connection { accepted_at: None, ..ended };
        }
    }
}

/// Why a message is not taken, for people.
fn explain(evidence: Evidence, why: &str) -> String {
    match evidence {
        Evidence::Closed | Evidence::Told | Evidence::Excused => {
            format!("the central broker closes the connection whenever it receives this message: {why}")
        }
        Evidence::Unheard => {
            "the central broker never acknowledges this message, but works otherwise".to_owned()
        }
        Evidence::Ignored => {
            "the central broker never acknowledges this message, but acknowledges later ones".to_owned()
        }
        Evidence::Late => format!("the connection ends repeatedly after this message is sent: {why}"),
    }
}
