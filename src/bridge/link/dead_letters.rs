//! Carries out what the [rejections](super::rejections) decide, and hands dead letters to the local broker.
//!
//! If the dead-letter queue is full, the local broker keeps the message in the bridge's queue, outside of the
//! window, and hands it out again when there is room.

use tidegate_model::api::{ClientCommand, LinkCommand};
use tidegate_model::link::priority::Priority;
use tidegate_model::message::dead_letter::{DETAIL, UPSTREAM};
use tidegate_model::time::{Mono, Now};

use super::rejections::Action;
use super::window::Entry;
use super::{Link, Notice};
use crate::orders::{Refused, Tag};
use crate::progress::Refusal;

impl Link {
    pub(super) fn on_refused(&mut self, tag: Tag, how: Refused, why: &str, now: Now) {
        if !self.answered(tag, now) {
            return;
        }
        self.counters.refusals += 1;
        if let Some(topic) = self.window.sent(tag).map(|entry| entry.message().topic().to_owned()) {
            self.note_refusal(topic, why.to_owned());
        }
        if how == Refused::TooMuch {
            self.rate_probe.too_much(now.mono);
        }
        self.rejections.rejected(tag, (how, why), &mut self.window, now.mono);
        self.act_on_rejections();
    }

    #[inline]
    pub(super) fn act_on_rejections(&mut self) {
        while let Some(action) = self.rejections.poll_action() {
            match action {
                Action::Report { topic, why } => self.note_refusal(topic, why),
                Action::RestoreRate => self.rate_probe.take_back(),
                Action::DeadLetter { entry, why } => self.dead_letter_logged(&entry, &why),
                Action::SetAside(entry) => {
                    let command = LinkCommand::SetAside { delivery: entry.delivery() };
                    self.locals.push_back((entry.priority(), ClientCommand::Link(command)));
                }
                Action::Reattach => {
                    let disconnect = ClientCommand::Disconnect { with_will: true, expiry: None };
                    self.locals.push_back((Priority::Normal, disconnect));
                }
            }
        }
    }

    /// Keeps for operators why a message was not accepted.
    pub(super) fn note_refusal(&mut self, topic: String, reason: String) {
        self.refusals_noted += 1;
        self.last_refusal = Some(Refusal { topic, reason, at: Mono::default(), acked: self.counters.acked });
    }

    /// A message that was sent becomes a dead letter.
    pub(super) fn dead_letter_logged(&mut self, entry: &Entry, why: &str) {
        let (topic, bytes) = (entry.message().topic().to_owned(), entry.message().payload().len());
        self.note_refusal(topic.clone(), why.to_owned());
        self.notice(Notice::DeadLetter { topic, bytes, why: why.to_owned() });
        self.dead_letter(entry, why);
    }

    /// In the status, it shares the reason of the last rejection. The local broker adds further properties.
    pub(super) fn dead_letter(&mut self, entry: &Entry, why: &str) {
        if let Some(refusal) = self.last_refusal.take() {
            self.note_refusal(entry.message().topic().to_owned(), refusal.reason);
        }
        self.counters.parked += 1;
        let mut properties = entry.message().properties().cloned().unwrap_or_default();
        properties.user.retain(|(name, _)| ![UPSTREAM, DETAIL].contains(&&**name));
        properties
            .user
            .push((UPSTREAM.into(), self.config.url(self.address).unwrap_or_default().as_str().into()));
        properties.user.push((DETAIL.into(), why.into()));
        let message = entry.message().with_properties(properties);
        let command = LinkCommand::DeadLetter { delivery: entry.delivery(), message };
        self.locals.push_back((entry.priority(), ClientCommand::Link(command)));
    }
}
