//! What becomes of a message that the upstream does not take: another try, a place behind the others, or the
//! dead letters.
//!
//! An upstream that is sick takes nothing, and then it is not the messages' fault. So after some messages in
//! a row were set apart, and at once when the upstream gives a reason that would not be the message's fault,
//! the next one is only left behind. Messages on other topics go first, or those on its own topic when there
//! are no others. When one of them is taken, the message comes back, and has one more try.

use tidegate_model::api::ClientCommand;
use tidegate_model::message::Message;
use tidegate_model::message::dead_letter::{DETAIL, UPSTREAM};
use tidegate_model::time::{Mono, Now};

use super::ALONE;
use crate::config::REFUSALS_MAX;
use crate::link::window::Entry;
use crate::link::{Link, Notice};
use crate::orders::{Refused, Tag};
use crate::progress::Refusal;

/// A refusal that may be the message's fault counts so much more than one that only says "too much".
const DOUBLE: u8 = 2;
/// An upstream that has taken so many later messages works: what it does not take then is not wanted.
const PASSED_MIN: u64 = 32;
/// Pause after the upstream refused a message that it may take another time, in milliseconds; doubles with
/// each refusal.
const REST_MILLIS: u64 = 500;
/// The same when the upstream takes no message at all.
const REST_MILLIS_IN_DOUBT: u64 = 10_000;

impl Link {
    pub(crate) fn on_refused(&mut self, tag: Tag, how: Refused, why: &str, now: Now) {
        if !self.answered(tag, now) {
            return;
        }
        self.counters.refusals += 1;
        self.note_refusal(tag, why);
        if how == Refused::ForGood {
            return self.park(tag, &format!("the upstream refused it: {why}"));
        }
        if how == Refused::TooMuch {
            self.pace.too_much(now.mono);
        }
        let Some(entry) = self.window.sent(tag) else { return };
        entry.refusals = entry.refusals.saturating_add(if how == Refused::Perhaps { DOUBLE } else { 1 });
        let (refusals, is_outdone) = (entry.refusals, entry.is_outdone);
        if is_outdone || refusals >= DOUBLE * REFUSALS_MAX {
            let why = format!("the upstream refuses it again and again: {why}");
            if self.condemn(tag, how == Refused::Perhaps, &why, now) {
                return;
            }
        }
        if how == Refused::Perhaps {
            let rest = if self.poison.is_upstream_in_doubt() { REST_MILLIS_IN_DOUBT } else { REST_MILLIS };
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
        self.last_refusal = Some(Refusal { topic, reason, at: Mono::default(), acked: self.counters.acked });
    }

    /// The next time the message is the only one in flight.
    fn keep_alone(&mut self, tag: Tag) {
        if let Some(entry) = self.window.sent(tag) {
            if entry.closings == 0 {
                self.poison.add();
            }
            entry.closings = ALONE;
        }
    }

    /// Everything speaks against a message that is in flight. `is_clear`: so does what the upstream says.
    /// `true`: the link goes on without it, for good or for a while.
    pub(crate) fn condemn(&mut self, tag: Tag, is_clear: bool, why: &str, now: Now) -> bool {
        let Some(entry) = self.window.sent(tag) else { return false };
        let (message, retain, is_outdone) = (entry.message.clone(), entry.retain, entry.is_outdone);
        let passed = entry.taken_before.map_or(0, |before| self.poison.taken().saturating_sub(before));
        let is_passed = passed >= PASSED_MIN;
        let is_believed = is_passed || (is_clear && !self.poison.is_upstream_in_doubt());
        let is_only_one = self.window.left() == 0 && !self.window.has_other_topics(tag);
        // When all have been left behind and none was taken, only patience is left, or what the upstream
        // says.
        let is_last = !self.window.has_others();
        if is_outdone || is_believed || (is_clear && (is_only_one || is_last)) {
            if self.poison_topics.refused(&message, retain, now.mono) && !is_passed {
                self.poison.set_apart();
            }
            self.pace.take_back();
            self.park(tag, why);
            return true;
        }
        self.poison.set_apart();
        if is_last {
            self.window.bring_back(false);
            return false;
        }
        self.keep_alone(tag);
        self.window.leave(tag);
        true
    }

    /// The upstream never takes this message: it goes to the dead letters, and the rest flows on.
    pub(crate) fn park(&mut self, tag: Tag, why: &str) {
        self.note_refusal(tag, why);
        if let Some(entry) = self.window.settle(tag) {
            let topic = entry.message.topic().to_owned();
            let bytes = entry.message.payload().len();
            self.notice(Notice::Parked { topic, bytes, why: why.to_owned() });
            self.bury(entry, why);
        }
    }

    /// A message that has left the window goes to the dead letters.
    pub(crate) fn bury(&mut self, entry: Entry, why: &str) {
        self.counters.parked += 1;
        // One that was not even sent shares the reason of those before it.
        if let Some(refusal) = &mut self.last_refusal {
            entry.message.topic().clone_into(&mut refusal.topic);
            refusal.acked = self.counters.acked;
        }
        let upstream = self.config.url(self.address);
        let message = with_story(&entry.message, &upstream.unwrap_or_default(), why);
        self.locals
            .push_back((entry.priority, ClientCommand::DeadLetter { delivery: entry.delivery, message }));
    }
}

/// The message with what the link knows about its death. The local broker adds the rest.
fn with_story(message: &Message, upstream: &str, why: &str) -> Message {
    let mut properties = message.properties().cloned().unwrap_or_default();
    properties.user.retain(|(name, _)| ![UPSTREAM, DETAIL].contains(&&**name));
    properties.user.push((UPSTREAM.into(), upstream.into()));
    properties.user.push((DETAIL.into(), why.into()));
    message.with_properties(properties)
}
