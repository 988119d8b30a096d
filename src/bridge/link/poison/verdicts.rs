//! What becomes of a message that the central broker does not take: a retry, a deferral, or a dead letter.
//!
//! A message becomes a dead letter only on evidence against it: the central broker has refused it for good,
//! or it takes others meanwhile. Without either it is [deferred](super::suspects). If the only evidence
//! is that others are taken, it is [quarantined](super::quarantine) until that has proved to be no accident.
//! So a bad uplink, a full queue and a used-up quota make no dead letters.
//!
//! What the central broker refuses never fills the window. If the dead-letter queue is full, the local broker
//! keeps the message in the bridge's queue, outside of the window, and hands it out again when there is room.

use tidegate_model::api::{ClientCommand, LinkCommand};
use tidegate_model::message::Message;
use tidegate_model::message::dead_letter::{DETAIL, UPSTREAM};
use tidegate_model::time::{Mono, Now};

use super::quarantine::{COUNTED_PER_ACK, Failure};
use super::suspects::PROOF_MAX;
use super::{ALONE, Evidence};
use crate::config::REFUSALS_MAX;
use crate::link::window::Entry;
use crate::link::{Link, Notice};
use crate::orders::{Refused, Tag};
use crate::progress::Refusal;

/// A refusal that may be the message's fault counts so much more than one that only says "too much".
const DOUBLE: u8 = 2;
/// Pause after the central broker refused a message that it may take another time, in milliseconds; doubles
/// with each refusal.
const REST_MILLIS: u64 = 500;
/// The same when the central broker takes no message at all.
const REST_MILLIS_IN_DOUBT: u64 = 10_000;

/// What the central broker has said about a message that it does not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// That the message is at fault.
    Message,
    /// Nothing definite.
    Unknown,
    /// That it is overloaded or stops, or it has not answered at all.
    Broker,
}

impl Link {
    pub(crate) fn on_refused(&mut self, tag: Tag, how: Refused, why: &str, now: Now) {
        if !self.answered(tag, now) {
            return;
        }
        self.counters.refusals += 1;
        self.note_refusal(tag, why);
        if how == Refused::ForGood {
            self.connection.refused =
                self.window.sent(tag).map(|entry| (entry.message.clone(), entry.retain, now.mono));
            return self.dead_letter_in_flight(tag, &format!("the central broker rejected it: {why}"));
        }
        self.suspects.quarantine.failed(Failure::Refused);
        if how == Refused::TooMuch {
            self.rate_probe.too_much(now.mono);
        }
        let Some(entry) = self.window.sent(tag) else { return };
        entry.refusals = entry.refusals.saturating_add(if how == Refused::Perhaps { DOUBLE } else { 1 });
        entry.failure = Some(Failure::Refused);
        let (refusals, is_outdone) = (entry.refusals, entry.is_outdone);
        let tries = REFUSALS_MAX - u8::from(self.poison.takes_nothing());
        if is_outdone || refusals >= DOUBLE * tries {
            let why = format!("the central broker rejects it repeatedly: {why}");
            let reason = if how == Refused::Perhaps { Reason::Unknown } else { Reason::Broker };
            return self.condemn(tag, reason, &why, now.mono);
        }
        if how == Refused::Perhaps {
            let rest = if self.poison.takes_nothing() { REST_MILLIS_IN_DOUBT } else { REST_MILLIS };
            let times = u32::from(refusals / DOUBLE).clamp(1, u32::from(REFUSALS_MAX));
            self.rest_until = now.mono.plus_millis(rest << (times - 1));
        }
        if how == Refused::Perhaps || refusals >= REFUSALS_MAX {
            // It goes again after the rest, and alone.
            self.keep_alone(tag);
        }
        self.window.put_back(tag);
    }

    /// Keeps for operators why a message that is in flight was not taken.
    fn note_refusal(&mut self, tag: Tag, why: &str) {
        let Some(entry) = self.window.sent(tag) else { return };
        let (topic, reason) = (entry.message.topic().to_owned(), why.to_owned());
        self.refusals_noted += 1;
        self.last_refusal = Some(Refusal { topic, reason, at: Mono::default(), acked: self.counters.acked });
    }

    /// The next time the message is the only one in flight.
    pub(super) fn keep_alone(&mut self, tag: Tag) {
        if let Some(entry) = self.window.sent(tag) {
            if entry.closings == 0 {
                self.poison.add();
            }
            entry.closings = ALONE;
        }
    }

    /// The end of a connection speaks against a message that is in flight. `true`: the bridge goes on without
    /// it, for good or for a while.
    pub(crate) fn weigh(&mut self, tag: Tag, evidence: Evidence, why: &str, now: Mono) -> bool {
        let reason = match evidence {
            Evidence::Told => Reason::Message,
            _ if evidence.is_clear() => Reason::Unknown,
            _ => Reason::Broker,
        };
        if self.is_guilty(tag, evidence, now) {
            if evidence == Evidence::Ignored {
                self.count_ignored(tag, now);
            }
            self.condemn(tag, reason, why, now);
            return true;
        }
        if reason != Reason::Unknown || self.has_proof(tag, reason, now) {
            return false;
        }
        // The last try, after others were acknowledged, completes the evidence and so costs no connection
        // more. But those others overtake the message, so cuts must not get it deferred more easily than
        // found guilty: the end that is missing has to be made up for by one that it shared with a group.
        // After a first poison message the next ones need two ends less.
        let closings = self.window.sent(tag).map_or(0, |entry| entry.closings);
        let ends = match (self.poison.takes_nothing(), self.window.has_other_topics(tag)) {
            (true, _) => u16::MAX,
            (false, true) if self.window.deferred() > 0 => 2,
            (false, true) => u16::from(self.poison.was_narrowed_down(closings)),
            (false, false) => 0,
        };
        let Some((blamed, entry)) = self.poison.take_blamed(ends).zip(self.window.sent(tag)) else {
            return false;
        };
        entry.blamed = Some(Box::new(blamed));
        self.defer(tag, now);
        true
    }

    /// Messages in flight on the topic of an ignored one were ignored as often. To find each of them in turn
    /// would take several times `ack_timeout` for each.
    fn count_ignored(&mut self, tag: Tag, now: Mono) {
        if !self.has_proof(tag, Reason::Unknown, now) {
            return;
        }
        let passed = self.window.sent(tag).map_or(0, |entry| entry.passed(self.poison.taken()));
        let most = usize::try_from(COUNTED_PER_ACK * passed).unwrap_or(usize::MAX);
        for entry in self.window.resent_on_topic_of(tag).take(most) {
            if !self.poison_topics.is_familiar(&entry.message, entry.retain) {
                self.poison_topics.refused(&entry.message, entry.retain, now);
            }
        }
    }

    fn is_guilty(&mut self, tag: Tag, evidence: Evidence, now: Mono) -> bool {
        let Some(entry) = self.window.sent(tag) else { return false };
        entry.failure = Some(self.suspects.quarantine.last_failure());
        if let Some(blamed) = entry.blamed.take() {
            self.poison.resume_blamed(*blamed);
        }
        let after_millis = (evidence == Evidence::Closed).then(|| now.millis_since(entry.sent_at));
        let points = evidence.points(self.poison_topics.is_disliked(&entry.message, entry.retain));
        entry.is_guilty =
            entry.is_guilty || self.poison.blame(tag, points, self.answer_micros / 1000, after_millis, now);
        entry.is_guilty
    }

    /// The central broker does not take a message that is in flight, however often it is sent.
    fn condemn(&mut self, tag: Tag, reason: Reason, why: &str, now: Mono) {
        self.note_refusal(tag, why);
        if !self.has_proof(tag, reason, now) {
            return self.defer(tag, now);
        }
        self.rate_probe.take_back();
        self.suspects.quarantine.explained();
        let is_first = self.window.quarantined() == 0;
        let Some(entry) = self.window.sent(tag) else { return };
        // With nothing in quarantine, only dead letters and unanswered messages count against a topic.
        let is_like_dead_letters = is_first
            && entry.verdict.is_none()
            && entry.failure != Some(Failure::Unanswered)
            && self.poison_topics.is_disliked(&entry.message, entry.retain);
        if reason != Reason::Message && !is_like_dead_letters {
            return self.quarantine(tag, why, now);
        }
        if self.poison_topics.refused(&entry.message, entry.retain, now) && reason == Reason::Message {
            self.poison.not_taken();
        }
        self.dead_letter_in_flight(tag, why);
    }

    /// The fault lies with this message, not with a central broker that takes nothing.
    fn has_proof(&mut self, tag: Tag, reason: Reason, now: Mono) -> bool {
        let Some(entry) = self.window.sent(tag) else { return false };
        let passed = entry.passed(self.poison.taken());
        let is_familiar = self.poison_topics.is_familiar(&entry.message, entry.retain);
        let is_congested = self.suspects.is_congested(now);
        let is_overtaken = self.newest_taken > entry.first_sequence && !is_familiar && !is_congested;
        entry.is_outdone
            || (passed >= PROOF_MAX && !(is_congested && is_familiar))
            || match reason {
                Reason::Broker => false,
                Reason::Message if !self.poison.takes_nothing() => true,
                _ => is_overtaken || self.poison_topics.is_disliked(&entry.message, entry.retain),
            }
    }

    /// The central broker never takes this message, which is in flight: it becomes a dead letter.
    pub(crate) fn dead_letter_in_flight(&mut self, tag: Tag, why: &str) {
        self.note_refusal(tag, why);
        if let Some(entry) = self.window.settle(tag) {
            self.dead_letter_refused(entry, why);
        }
    }

    /// A refused message that has left the window becomes a dead letter, and is logged.
    pub(super) fn dead_letter_refused(&mut self, entry: Entry, why: &str) {
        let (topic, bytes) = (entry.message.topic().to_owned(), entry.message.payload().len());
        self.notice(Notice::DeadLetter { topic, bytes, why: why.to_owned() });
        self.push_dead_letter(entry, why);
    }

    /// A message that has left the window unsent becomes a dead letter.
    pub(crate) fn dead_letter(&mut self, entry: Entry, why: &str) {
        // It shares the reason of those before it.
        if let Some(refusal) = &mut self.last_refusal {
            entry.message.topic().clone_into(&mut refusal.topic);
            refusal.acked = self.counters.acked;
            self.refusals_noted += 1;
        }
        self.push_dead_letter(entry, why);
    }

    fn push_dead_letter(&mut self, entry: Entry, why: &str) {
        self.counters.parked += 1;
        let upstream = self.config.url(self.address);
        let message = with_cause(&entry.message, &upstream.unwrap_or_default(), why);
        self.locals.push_back((
            entry.priority,
            ClientCommand::Link(LinkCommand::DeadLetter { delivery: entry.delivery, message }),
        ));
    }
}

/// The message with what the link knows about its death. The local broker adds the rest.
fn with_cause(message: &Message, upstream: &str, why: &str) -> Message {
    let mut properties = message.properties().cloned().unwrap_or_default();
    properties.user.retain(|(name, _)| ![UPSTREAM, DETAIL].contains(&&**name));
    properties.user.push((UPSTREAM.into(), upstream.into()));
    properties.user.push((DETAIL.into(), why.into()));
    message.with_properties(properties)
}
