//! How attempts begin and how connections end: what the end means, which address comes next, and after which
//! pause.

use tidegate_model::api::{ClientCommand, LinkCommand, RetainedReport};
use tidegate_model::link::ledger::{DropCause, Outflow};
use tidegate_model::link::priority::Priority;
use tidegate_model::time::{Mono, Now};

use super::backoff::Ended;
use super::rejections::Disconnect;
use super::{Connection, Link, Notice, Probe, Transport};
use crate::orders::Cause;
use crate::status::{LinkStage, LinkState};
use crate::targets::{End, Next};

/// A central broker that was unreachable so recently may be starting, and close connections for no reason.
/// Reconnects are slower by this factor then, so that this is not held against a message.
const STARTING_MILLIS: u64 = 20_000;
const STARTING_FACTOR: u64 = 3;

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
        let is_idle = self.window.in_flight() == 0 && !self.rejections.expects_disconnect(now);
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
                self.unreachable_at = Some(now.mono);
            }
            return;
        };
        if matches!(cause, Cause::TooMuch | Cause::Unanswered) {
            self.rate_probe.too_much(now.mono);
        }
        if cause.is_close() && self.rejections.closed_after_rejection(now.mono) {
            return;
        }
        self.judge_packs(cause, why, now.mono);
        let connection = &self.connection;
        let end = Disconnect {
            cause,
            why,
            is_alive: matches!(connection.probe, Probe::Alive(_)),
            crossing: connection.crossing,
            answer_micros: if self.usual_micros > 0 {
                self.usual_micros
            } else {
                connection.send_queue.rtt_micros()
            },
        };
        let is_explained = self.rejections.disconnected(end, &mut self.window, now.mono);
        self.act_on_rejections();
        if cause.is_close() && self.window.in_flight() > 0 && !is_explained {
            self.rate_probe.closed(self.connection.answered, now.mono.millis_since(accepted_at), now.mono);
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
                    && !self.rejections.accepts_nothing() =>
            {
                let is_starting =
                    self.unreachable_at.is_some_and(|at| now.millis_since(at) < STARTING_MILLIS);
                let pause = if is_starting { STARTING_FACTOR * shortest } else { shortest };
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
        self.window.disconnected();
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
