//! What the local broker stores about a link's subscribers, so that a restart of the gateway changes nothing.
//!
//! The saved texts are `at` with the central broker's identifier in hexadecimal; `subscribed`, `discarded` and
//! `waiting`, each with a number of milliseconds; `short` and `deferring`. A link that knows nothing saves no
//! text.

use super::wait::WaitLength;

/// How often within `subscriber_wait` the time without a subscriber is written to disk. Seldom, to limit
/// wear.
const STEPS: u64 = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SavedSubscriberState {
    /// Identifies the central broker of the last accepted login.
    pub central: u64,
    /// How long each PUBACK has said "no matching subscribers" since there last was one. `None`: no
    /// subscribers are known.
    pub unrouted_millis: Option<u64>,
    /// How long the current wait for a subscriber has run. `None`: there is no wait.
    pub waited_millis: Option<u64>,
    pub length: WaitLength,
    /// Whether that wait hides `in` filters from its probes. Its text is `deferring`.
    pub hides_filters: bool,
    /// The time since the last discard. `None`: there was none for `subscriber_wait`.
    pub since_discard_millis: Option<u64>,
}

impl SavedSubscriberState {
    /// Parses the stored knowledge about subscribers, and ignores unknown texts.
    pub(super) fn parse(texts: &[Box<str>]) -> Self {
        let mut saved = Self::default();
        let identifier = |hex: &str| u64::from_str_radix(hex, 16).unwrap_or_default();
        for text in texts {
            match text.split(' ').collect::<Vec<_>>()[..] {
                ["at", central] => saved.central = identifier(central),
                ["subscribed", millis] => saved.unrouted_millis = millis.parse().ok(),
                ["waiting", millis] => saved.waited_millis = millis.parse().ok(),
                ["short"] => saved.length = WaitLength::Short,
                ["deferring"] => saved.hides_filters = true,
                ["discarded", millis] => saved.since_discard_millis = millis.parse().ok(),
                // Also parse the older stored format, which has one text for each address.
                [central, state @ ("subscribed" | "lost" | "waiting"), ..] => {
                    saved.central = identifier(central);
                    saved.unrouted_millis = Some(0);
                    if state != "subscribed" {
                        saved.waited_millis = Some(0);
                    }
                }
                _ => {}
            }
        }
        saved
    }

    /// Serializes the knowledge about subscribers for the store. Empty if nothing is known.
    pub(super) fn texts(&self) -> Box<[Box<str>]> {
        if self.is_empty() {
            return Box::default();
        }
        let texts = [
            Some(format!("at {:x}", self.central)),
            self.unrouted_millis.map(|millis| format!("subscribed {millis}")),
            self.waited_millis.map(|millis| format!("waiting {millis}")),
            (self.length == WaitLength::Short).then(|| "short".to_owned()),
            self.hides_filters.then(|| "deferring".to_owned()),
            self.since_discard_millis.map(|millis| format!("discarded {millis}")),
        ];
        texts.into_iter().flatten().map(Into::into).collect()
    }

    /// Whether this state is worth a disk write in place of `stored`: the broker has changed, or a time has
    /// started, ended or entered another tenth of its limit.
    pub(super) fn outdates(&self, stored: &Self, wait_millis: u64) -> bool {
        let step = |millis: u64| millis / (wait_millis / STEPS).max(1);
        let wait_step = |millis: u64| millis / (self.length.millis(wait_millis) / STEPS).max(1);
        (self.central != stored.central && !self.is_empty())
            || self.unrouted_millis.map(step) != stored.unrouted_millis.map(step)
            || self.waited_millis.map(wait_step) != stored.waited_millis.map(wait_step)
            || self.length != stored.length
            || self.hides_filters != stored.hides_filters
            || self.since_discard_millis.map(step) != stored.since_discard_millis.map(step)
    }

    pub(super) fn has_full_wait(&self) -> bool {
        self.waited_millis.is_some() && self.length == WaitLength::Full
    }

    fn is_empty(&self) -> bool {
        self.unrouted_millis.is_none() && self.waited_millis.is_none()
    }
}
