//! What a link has learned about the primary, kept while a standby is in use: its blocked topics and its rate
//! limit. Neither applies to another central broker, and nothing is kept about a standby. Pure.

use super::rate::RateDiscovery;
use super::rejections::BlockedTopics;

/// The primary broker's blocked topics and detected rate limit, kept while the link uses a standby.
#[derive(Debug, Default)]
pub(super) struct PrimaryBrokerLimits {
    topics: BlockedTopics,
    rate: RateDiscovery,
}

impl PrimaryBrokerLimits {
    /// Replaces `topics` and `rate`, which describe the address `from`, with what is known about the address
    /// `to`. Address 0 is the primary.
    pub(super) fn moved(
        &mut self,
        from: usize,
        to: usize,
        topics: &mut BlockedTopics,
        rate: &mut RateDiscovery,
    ) {
        let mut known = if to == 0 { std::mem::take(self) } else { Self::default() };
        std::mem::swap(topics, &mut known.topics);
        std::mem::swap(rate, &mut known.rate);
        if from == 0 {
            *self = known;
        }
    }

    pub(super) fn forget(&mut self) {
        self.topics.clear();
        self.rate.forget();
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::Mono;

    use super::*;

    #[test]
    fn only_the_rate_of_primary_is_remembered() {
        let (mut primary_state, mut topics, mut rate): (PrimaryBrokerLimits, _, RateDiscovery) =
            Default::default();
        let known = [(0, 1), (1, 2), (2, 0), (0, 1)].map(|(from, to)| {
            rate.on_rate_exceeded(Mono(0));
            primary_state.moved(from, to, &mut topics, &mut rate);
            rate.rate().is_some()
        });
        assert_eq!(known, [false, false, true, false]);
    }
}
