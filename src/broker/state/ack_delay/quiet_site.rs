//! Recognizes a hold that would be for nothing: no consumer can settle the message in time, and nobody is
//! likely to share its commit. Such a message is written at once, so a battery sensor can go back to sleep.
//!
//! Messages that must be written form a *burst*, which ends after [`QUIET_MILLIS`] without such a message and
//! without the end of a hold. The first message of a burst is not held. Neither are those that its publisher
//! adds promptly, since a sensor often sends several values and waits for each acknowledgement. Anything else
//! shows a site on which holds gather messages, so the rest of the burst is held.
//!
//! Bound: [`LONE_MESSAGES_MAX`] commits without a hold for each burst.

use tidegate_model::{Mono, SessionKey};

/// After this long without a message that must be written, the site counts as quiet, and the next one may be
/// written without delay. Twice the longest hold.
const QUIET_MILLIS: u64 = 500;
/// The longest silence between a sensor's messages for which they count as one wake-up, and so are written
/// without delay.
const PROMPT_MILLIS_MAX: u64 = 100;
/// The most messages in quick succession that count as one sensor's, and are written without delay. More come
/// from a poller, or from many devices that send at the same time.
const LONE_MESSAGES_MAX: u32 = 16;
/// For this long after a poller's run of messages, the next run is expected to be a poll too, so even its
/// first message waits to share a disk write.
const POLL_MILLIS_MAX: u64 = 10_000;

/// Recognizes a sensor that publishes alone. Its messages are written without delay, because no others would
/// come to share the write.
#[derive(Debug, Default)]
pub(super) struct QuietSite {
    /// When the site counts as quiet again, unless another message that must be written comes first.
    quiet_from: Mono,
    messages: u32,
    /// The only session that has published since the site was last quiet. Its messages are written without
    /// delay. `None`: the traffic is such that a delay would gather several messages into one write.
    lone: Option<SessionKey>,
}

impl QuietSite {
    /// Records a message that must be written, whose publisher has been silent for `silent_millis`. Returns
    /// whether to write it without delay, because it comes from a lone sensor and nobody would share the
    /// write.
    #[inline]
    pub(super) fn on_message(&mut self, publisher: SessionKey, silent_millis: u64, now: Mono) -> bool {
        if now >= self.quiet_from {
            // Hold even the first message after a recent burst: pollers and synchronized devices should share a
            // commit.
            let is_next_poll =
                self.messages > LONE_MESSAGES_MAX && now.millis_since(self.quiet_from) < POLL_MILLIS_MAX;
            self.lone = if is_next_poll { None } else { Some(publisher) };
            self.messages = 0;
        } else if self.lone != Some(publisher)
            || silent_millis > PROMPT_MILLIS_MAX
            || self.messages >= LONE_MESSAGES_MAX
        {
            // Hold the rest of the burst: a second device, a steady stream or a poller lets messages share a commit.
            self.lone = None;
        }
        self.messages = self.messages.saturating_add(1);
        self.quiet_from = now.plus_millis(QUIET_MILLIS);
        self.lone.is_some()
    }

    /// Records that a delayed batch was written. The site is thus not quiet, and the next messages wait to
    /// share a write too.
    pub(super) fn on_held_commit(&mut self, now: Mono) {
        self.lone = None;
        self.quiet_from = now.plus_millis(QUIET_MILLIS);
    }
}
