//! Messages that the central broker does not take, while it is unknown whether it takes anything.
//!
//! A full queue or a used-up quota looks the same as a poison message, until another message is acknowledged.
//! So a suspect is *deferred*: it stays in the window, holds up its own topic, and others go first, one at a
//! time. When they are acknowledged, the suspect gets a last try. When no other is left, the oldest suspect
//! is retried with backoff, and the connection stays open in between.
//!
//! A message overtakes suspects on its own topic only when there is no other topic, and only [`PASSES_MAX`]
//! try it. So a full queue gets its messages in order, unless it recovers at one of these.
//!
//! Suspects may fill all that the local broker hands out. Then the bridge *looks ahead*: the local broker
//! sets them aside and hands out what is behind them. Afterwards the bridge attaches anew, and they all come
//! back in their order.
//!
//! Bounds: the window, and [`TOPICS_MAX`] topics while looking ahead.

use tidegate_model::api::{ClientCommand, LinkCommand};
use tidegate_model::link::priority::Priority;
use tidegate_model::time::Mono;

use super::quarantine::Quarantine;
use crate::link::Link;
use crate::link::window::Entry;
use crate::orders::Tag;

/// Suspects that may be overtaken on their own topic. One more for each [`RETRIES_PER_PASS`].
const PASSES_MAX: u32 = 16;
const RETRIES_PER_PASS: u32 = 16;
/// So many acknowledged messages prove that the central broker works, however many suspects there are.
pub(super) const PROOF_MAX: u64 = 32;
/// How long a false suspicion is remembered, in milliseconds.
const CONGESTED_MILLIS: u64 = 600_000;
/// Suspects that are remembered while they are set aside.
const TOPICS_MAX: usize = 1024;
/// The least time for which the bridge looks ahead, in milliseconds.
const LOOK_AHEAD_MILLIS_MIN: u64 = 5_000;
/// Retries between two times of looking ahead, once they have stopped doubling.
const LOOK_AHEAD_RETRIES_MAX: u32 = 64;
/// Suspects that take less of `inflight_bytes_max` than this part seldom hide other messages.
const HIDING_BYTES_DIVISOR: u64 = 16;

/// Whether the local broker has set suspects aside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LookAhead {
    #[default]
    No,
    /// It has. They come back at this time, unless another message is being tried.
    Until(Mono),
    /// The bridge has ended its attachment to get them back.
    Returning,
}

/// What is known about the deferred messages as a whole.
#[derive(Debug, Default)]
pub struct Suspects {
    /// Deferred messages on topics that the central broker has taken before. Each needs one of `taken`.
    familiar: u64,
    /// Messages acknowledged since the first one was deferred.
    taken: u64,
    /// The last message that was tried was acknowledged.
    is_last_taken: bool,
    passes: u32,
    retries: u32,
    retry_at: Mono,
    /// When a message was last acknowledged that had been refused.
    acquitted_at: Option<Mono>,
    look_ahead: LookAhead,
    /// The topic of each suspect that is set aside.
    aside: Vec<Box<str>>,
    /// The same, after another message was acknowledged: they get their last try when they come back.
    outdone: Vec<Box<str>>,
    /// So many messages were acknowledged when the link last went on to another central broker.
    taken_at_move: Option<u64>,
    pub(crate) quarantine: Quarantine,
}

impl Suspects {
    /// The central broker refuses messages and takes them later, as a full queue with a slow consumer does.
    /// Then only [`PROOF_MAX`] acknowledgements in a row speak against a suspect.
    pub(super) fn is_congested(&self, now: Mono) -> bool {
        self.acquitted_at.is_some_and(|at| now.millis_since(at) < CONGESTED_MILLIS)
    }

    /// Nothing may be sent: the attachment is about to end.
    pub(crate) fn is_returning(&self) -> bool {
        self.look_ahead == LookAhead::Returning
    }

    /// The attachment has ended. `true`: the bridge has ended it itself, and keeps what it knows.
    pub(crate) fn detached(&mut self) -> bool {
        let is_own = self.is_returning();
        if is_own {
            (self.look_ahead, self.familiar) = (LookAhead::No, 0);
            self.aside.clear();
            if self.retries > LOOK_AHEAD_RETRIES_MAX {
                // The same suspects come back. If they counted twice, no later message would ever be tried.
                self.passes = 0;
            }
        } else {
            *self = Self::default();
        }
        is_own
    }

    /// The link has gone on to another central broker, with `taken` messages acknowledged so far. `true`: the
    /// suspects go first there. They do not if the broker before has taken nothing either, or a message that
    /// all of them reject would be the only one ever tried.
    pub(crate) fn moved(&mut self, taken: u64) -> bool {
        self.taken_at_move.replace(taken) != Some(taken)
    }

    fn may_pass(&self, now: Mono) -> bool {
        self.passes <= PASSES_MAX + self.retries / RETRIES_PER_PASS && !self.is_congested(now)
    }

    fn start_over(&mut self) {
        (self.familiar, self.taken, self.is_last_taken, self.passes, self.retries) = (0, 0, false, 0, 0);
    }
}

impl Link {
    /// Defers a message that is in flight.
    pub(super) fn defer(&mut self, tag: Tag, now: Mono) {
        let has_other_topics = self.window.has_other_topics(tag);
        let may_pass = self.suspects.may_pass(now);
        let Some(entry) = self.window.sent(tag) else { return };
        if !entry.was_deferred || entry.is_outdone {
            self.suspects.familiar += u64::from(self.poison_topics.is_familiar(&entry.message, entry.retain));
            self.suspects.passes += u32::from(!has_other_topics && may_pass);
        }
        self.suspects.is_last_taken = false;
        if self.suspects.is_congested(now) {
            self.suspects.taken = 0;
        }
        self.suspects.retry_at = now.plus_millis(self.retry_millis());
        self.poison.not_taken();
        self.keep_alone(tag);
        self.window.defer(tag, has_other_topics || !self.suspects.may_pass(now));
    }

    fn retry_millis(&self) -> u64 {
        let factor = 1u64.checked_shl(self.suspects.retries).unwrap_or(u64::MAX);
        self.config.backoff_min_millis.saturating_mul(factor).min(self.config.backoff_max_millis)
    }

    /// The central broker has acknowledged `entry`: suspects may have their proof.
    #[inline]
    pub(crate) fn note_taken(&mut self, entry: &Entry, now: Mono) {
        if entry.was_deferred || entry.refusals > 0 {
            self.note_acquittal(entry, now);
        }
        if self.window.quarantined() > 0 {
            self.note_taken_in_quarantine(entry, now);
        }
        if let LookAhead::Until(_) = self.suspects.look_ahead {
            if !self.suspects.is_congested(now) {
                self.suspects.outdone = std::mem::take(&mut self.suspects.aside);
            }
            self.suspects.start_over();
            self.reattach();
        } else if self.window.deferred() > 0 {
            self.suspects.taken += 1;
            self.suspects.is_last_taken = true;
            let needed = if self.suspects.is_congested(now) {
                PROOF_MAX
            } else {
                self.suspects.familiar.min(PROOF_MAX)
            };
            if self.suspects.taken >= needed {
                self.resume_suspects(true);
            }
        }
    }

    /// The central broker has acknowledged a message that it had refused.
    pub(super) fn note_acquittal(&mut self, entry: &Entry, now: Mono) {
        self.suspects.acquitted_at = Some(now);
        self.suspects.outdone.clear();
        if entry.was_deferred {
            self.lift_quarantine();
            self.window.iter_mut().for_each(|other| other.is_outdone = false);
            self.resume_suspects(false);
        }
    }

    /// The suspects go next. `is_outdone`: others were acknowledged, so this is their last try.
    fn resume_suspects(&mut self, is_outdone: bool) {
        self.window.resume(is_outdone);
        self.suspects.start_over();
    }

    /// Nothing is in flight, and the window has nothing to send. `true`: now it may have.
    #[inline]
    pub(crate) fn retry_held(&mut self, now: Mono) -> bool {
        if self.has_suspects() {
            self.retry_suspects(now)
        } else {
            self.window.quarantined() > 0 && self.review_quarantine(now)
        }
    }

    fn retry_suspects(&mut self, now: Mono) -> bool {
        let look_ahead = self.suspects.look_ahead;
        if self.window.deferred() == 0 {
            match look_ahead {
                LookAhead::Until(until) if until <= now => self.reattach(),
                LookAhead::Until(until) => self.resume_at = Some(until),
                LookAhead::No | LookAhead::Returning => {}
            }
            return false;
        }
        if self.suspects.is_last_taken {
            self.resume_suspects(!self.suspects.is_congested(now));
            return true;
        }
        if look_ahead != LookAhead::No || self.is_look_ahead_due() {
            self.set_suspects_aside(now);
            return false;
        }
        if now < self.suspects.retry_at {
            self.resume_at = Some(self.suspects.retry_at);
            return false;
        }
        self.suspects.retries += 1;
        self.window.resume_oldest();
        true
    }

    fn is_look_ahead_due(&self) -> bool {
        let retries = self.suspects.retries;
        let is_full = |priority| {
            let held = self.window.of_priority(priority);
            // The window grows by what is quarantined, but not in bytes.
            let (count, bytes) = held.fold((0, 0), |(n, bytes), entry| {
                (n + u16::from(!entry.is_quarantined), bytes + u64::from(entry.message.size()))
            });
            count >= self.config.window
                || bytes * HIDING_BYTES_DIVISOR >= self.config.inflight_bytes_max.into()
        };
        (retries > 0 && retries.is_multiple_of(LOOK_AHEAD_RETRIES_MAX))
            || (retries.is_power_of_two() && Priority::ALL.into_iter().any(is_full))
    }

    fn set_suspects_aside(&mut self, now: Mono) {
        if self.suspects.look_ahead == LookAhead::No {
            self.suspects.retries += 1;
        }
        let until = now.plus_millis(self.retry_millis().max(LOOK_AHEAD_MILLIS_MIN));
        (self.suspects.look_ahead, self.resume_at) = (LookAhead::Until(until), Some(until));
        self.poison.relax();
        for entry in self.window.take_all() {
            if entry.is_quarantined {
                // Its verdict is forgotten with it.
                self.poison_topics.acquit(&entry.message, entry.retain);
            }
            if entry.is_deferred || entry.is_quarantined {
                self.suspects.aside.push(entry.message.topic().into());
            }
            self.locals.push_back((
                entry.priority,
                ClientCommand::Link(LinkCommand::SetAside { delivery: entry.delivery }),
            ));
        }
        if self.suspects.aside.len() >= TOPICS_MAX {
            self.suspects.aside.truncate(TOPICS_MAX);
            self.reattach();
        }
    }

    /// A delivery joins the window, unless it has to wait behind a suspect that is set aside.
    #[inline]
    pub(crate) fn admit(&mut self, mut entry: Entry, now: Mono) {
        if self.window.quarantined() > 0 {
            self.retry_ahead();
        }
        let Suspects { aside, outdone, .. } = &mut self.suspects;
        if aside.is_empty() && outdone.is_empty() {
            return self.window.push(entry);
        }
        let topic = entry.message.topic();
        if let Some(at) = outdone.iter().position(|known| **known == *topic) {
            outdone.swap_remove(at);
            (entry.was_deferred, entry.is_outdone) = (true, true);
        } else if aside.iter().any(|known| **known == *topic) && !self.suspects.may_pass(now) {
            return self.locals.push_back((
                entry.priority,
                ClientCommand::Link(LinkCommand::SetAside { delivery: entry.delivery }),
            ));
        }
        self.window.push(entry);
    }

    /// While messages are set aside or deferred, the others go one at a time.
    pub(crate) fn has_suspects(&self) -> bool {
        self.window.deferred() > 0 || self.suspects.look_ahead != LookAhead::No
    }

    /// Ends the attachment. The next one gets all that was set aside.
    fn reattach(&mut self) {
        self.suspects.look_ahead = LookAhead::Returning;
        self.locals
            .push_back((Priority::Normal, ClientCommand::Disconnect { with_will: true, expiry: None }));
    }
}
