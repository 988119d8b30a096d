//! `durability.hold = "auto"`: how long an acknowledgement is delayed, so that messages share a commit.
//!
//! The delay, or *hold*, must not fill the client's window, since some libraries then reject a message:
//!
//! 1. The gateway assumes that a library can have 4 messages in flight, or 10 once it has shown more, and ends the
//!    delay when that window is full, unless the consumers are as quick as a commit.
//! 2. If a connection sends a windowful without a pause of 300 ms, its delays end sooner, so that the largest of
//!    its last 32 bursts still fits.
//! 3. If a slow sync has filled a stream's window, its messages are written about every 75 ms for ten minutes, but
//!    only while they must be written anyway.
//!
//! This part only advises. The [journal](crate::state::journal) sends no acknowledgement before its message is durable or
//! settled, whatever is decided here. So a fault here can cost writes or time, and no acknowledged message.
//!
//! | module | question |
//! |---|---|
//! | `auto_hold` | How long may this publisher be held? |
//! | `lag` | How long does a queue take to settle a message? |
//! | `short_hold` | Are the consumers quicker than the disk? |
//! | `client_window` | Would the hold make the client reject a message? |
//! | `quiet_site` | Would the hold be for nothing? |

mod auto_hold;
mod client_window;
mod lag;
mod quiet_site;
mod short_hold;

use std::time::Duration;

use tidegate_model::limits::AUTO_HOLD_MILLIS_MAX;
use tidegate_model::{Mono, SessionKey};

pub use auto_hold::HoldCredit;
pub(crate) use lag::{LAG_MILLIS_MAX, SettleLag};

use crate::state::journal::{AckPolicy, CommitPoint, Journal};

/// What is known of the whole gateway. Each publisher's part is its [`HoldCredit`].
#[derive(Debug, Default)]
pub(crate) struct AckDelay {
    free_commits: auto_hold::FreeCommits,
    commit_time: short_hold::CommitTime,
    quiet_site: quiet_site::QuietSite,
}

/// How quickly the consumers of a message are expected to settle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConsumerSpeed {
    /// No slower than a commit, which takes this long.
    Quick(Duration),
    /// Within the longest hold, which then spares the message its write.
    WithinHold,
    /// So slowly that the message must be written anyway.
    TooSlow,
}

impl ConsumerSpeed {
    /// The hold that needs no credit.
    #[inline]
    fn short_hold(self) -> Option<Duration> {
        if let Self::Quick(commit_time) = self { Some(commit_time) } else { None }
    }
}

impl AckDelay {
    /// Decides when a stored message is written and acknowledged. Its consumers take `lag_millis` to settle it.
    #[inline]
    pub(crate) fn on_publish(
        &mut self,
        session: SessionKey,
        credit: &mut Option<Box<HoldCredit>>,
        lag_millis: u16,
        now: Mono,
    ) -> AckPolicy {
        let credit = credit.get_or_insert_with(|| Box::new(HoldCredit::new(now)));
        let consumers = match self.commit_time.short_hold(lag_millis) {
            Some(commit_time) => ConsumerSpeed::Quick(commit_time),
            None if u32::from(lag_millis) > AUTO_HOLD_MILLIS_MAX => ConsumerSpeed::TooSlow,
            None => ConsumerSpeed::WithinHold,
        };

        // Do not hold a lone battery sensor in an outage or behind packs: that keeps it awake, and saves no commit.
        let is_lone = consumers == ConsumerSpeed::TooSlow
            && self.quiet_site.on_message(session, credit.silent_millis(now), now);
        credit.on_publish(now, consumers, || is_lone || self.free_commits.take(now))
    }

    /// Records a batch that the store is to write at once. `was_demanded`: somebody could not wait for its holds.
    pub(crate) fn on_submit(&mut self, batch: CommitPoint, was_demanded: bool, now: Mono) {
        self.commit_time.on_submit(batch, now);
        if !was_demanded {
            self.quiet_site.on_held_commit(now);
        }
    }

    /// Records a commit, of which the journal knows already.
    pub(crate) fn on_commit(&mut self, journal: &Journal, now: Mono) {
        self.commit_time.on_receipt(|batch| journal.is_durable(batch), now);
    }

    /// Whether a free commit is left, so that the next message is not held, whoever publishes it.
    pub(crate) fn has_free_commit(&self, now: Mono) -> bool {
        self.free_commits.has_one(now)
    }

    /// Uses up the free commits. Otherwise a short test would never see a hold.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn spend_free_commits(&mut self, now: Mono) {
        while self.free_commits.take(now) {}
    }
}
