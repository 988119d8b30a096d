//! What a link has learned about its upstream: which topics it takes, and how much. Each central broker has
//! its own likes, so none of it holds for another one. What is known of home is kept while a standby is in
//! use; a standby is met anew each time.

use super::Link;
use super::poison::qos0::PoisonQos0;
use super::poison::topics::PoisonTopics;
use super::rate_probe::RateProbe;

#[derive(Debug, Default)]
pub(super) struct Learned {
    poison_topics: PoisonTopics,
    poison_qos0: PoisonQos0,
    rate_probe: RateProbe,
}

impl Link {
    /// The upstream has taken the login. It may be another one than before.
    pub(super) fn meet_upstream(&mut self) {
        let before = std::mem::replace(&mut self.met, self.address);
        if before == self.address {
            return;
        }
        self.lift_quarantine();
        if self.suspects.moved(self.poison.taken()) {
            self.window.resume(false);
        }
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
        std::mem::swap(&mut self.poison_topics, &mut known.poison_topics);
        std::mem::swap(&mut self.poison_qos0, &mut known.poison_qos0);
        known
    }

    /// Somebody may have mended what upstreams did not like.
    pub(super) fn forgive(&mut self) {
        self.poison_topics.forgive();
        self.of_home.poison_topics.forgive();
        self.rate_probe.forget();
        self.of_home.rate_probe.forget();
    }
}
