//! What a link has learned about its upstream: which topics it takes, and how much. Each central broker has its own likes, so none of it holds
//! for another one. What is known of home is kept while a standby is in use; a standby is met anew each time.

use super::Link;
use super::poison::qos0::Whispers;
use super::poison::topics::Tastes;
use super::rate_probe::Pace;

#[derive(Debug, Default)]
pub(super) struct Known {
    tastes: Tastes,
    whispers: Whispers,
    pace: Pace,
}

impl Link {
    /// The upstream has taken the login. It may be another one than before.
    pub(super) fn meet_upstream(&mut self) {
        let before = std::mem::replace(&mut self.met, self.address);
        if before == self.address {
            return;
        }
        let known = if self.address == 0 { std::mem::take(&mut self.of_home) } else { Known::default() };
        let of_other = self.know(known);
        if before == 0 {
            self.of_home = of_other;
        }
    }

    /// Takes this for true, and returns what was. What the configuration allows stays.
    fn know(&mut self, mut known: Known) -> Known {
        std::mem::swap(self.pace.allowance(), known.pace.allowance());
        std::mem::swap(&mut self.pace, &mut known.pace);
        std::mem::swap(&mut self.tastes, &mut known.tastes);
        std::mem::swap(&mut self.whispers, &mut known.whispers);
        known
    }

    /// Somebody may have mended what upstreams did not like.
    pub(super) fn forgive(&mut self) {
        self.tastes.forgive();
        self.of_home.tastes.forgive();
    }
}
