//! What a link has learned about its upstream: which topics it takes, and how much. Each central broker has
//! its own likes, so none of it holds for another one. What is known of home is kept while a standby is in
//! use; a standby is met anew each time.

use super::Link;
use super::rate_probe::RateProbe;
use super::rejections::BlockedTopics;

#[derive(Debug, Default)]
pub(super) struct Learned {
    topics: BlockedTopics,
    rate_probe: RateProbe,
}

impl Link {
    /// The upstream has taken the login. It may be another one than before.
    pub(super) fn meet_upstream(&mut self) {
        let before = std::mem::replace(&mut self.met, self.address);
        if before == self.address {
            return;
        }
        self.rejections.moved(&mut self.window);
        let known = if self.address == 0 { std::mem::take(&mut self.of_home) } else { Learned::default() };
        let of_other = self.know(known);
        if before == 0 {
            self.of_home = of_other;
        }
    }

    /// Takes this for true, and returns what was. What the configuration allows stays.
    fn know(&mut self, mut known: Learned) -> Learned {
        std::mem::swap(self.rate_probe.rate_limit(), known.rate_probe.rate_limit());
        std::mem::swap(&mut self.rate_probe, &mut known.rate_probe);
        std::mem::swap(self.rejections.topics(), &mut known.topics);
        known
    }

    /// An operator may have changed what the central brokers accept.
    pub(super) fn forget_limits(&mut self) {
        self.rejections.topics().clear();
        self.of_home.topics.clear();
        self.rate_probe.forget();
        self.of_home.rate_probe.forget();
    }
}
