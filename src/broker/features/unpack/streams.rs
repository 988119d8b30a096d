//! Keeps the order of packs that ask for receipts.
//!
//! A pack is taken if it is first, or follows the one that was taken last from its stream. Nothing of this is
//! stored. A stream that is forgotten costs its gateway the packs in flight, and never the order.
//!
//! Bounds: [`STREAMS_MAX`] streams, and [`STREAMS_PER_TOPIC_MAX`] of one pack topic, so that no site
//! displaces the others.

use std::collections::BTreeMap;

use tidegate_model::SharedSort;
use tidegate_model::limits::unpack::{STREAMS_MAX, STREAMS_PER_TOPIC_MAX};
use tidegate_model::pack::PackSequence;

use super::order::digest;

/// How a pack's number relates to the last accepted pack of its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PackOrder {
    /// The pack is in order, and may be accepted.
    Next,
    /// The pack was accepted before, or a later one was.
    Repeated,
    /// An earlier pack is missing.
    Gap,
}

#[derive(Clone, Copy, Debug)]
struct Last {
    number: u64,
    /// The value of [`PackStreams::taken`] when the pack was accepted. The lowest marks the longest idle stream.
    at: u64,
}

/// The number of the latest accepted pack in each stream (a gateway's numbered series of packs), by the hash
/// of the pack topic and the stream's ID.
#[derive(Debug, Default)]
pub(super) struct PackStreams {
    last: BTreeMap<(u64, u64), Last>,
    /// The number of packs accepted so far. It serves as a clock to find the stream that has been idle
    /// longest.
    taken: u64,
}

impl PackStreams {
    pub(super) fn order_of(
        &self,
        topic: &str,
        PackSequence { stream, number, first, .. }: PackSequence,
    ) -> PackOrder {
        match self.last.get(&(digest(topic), stream)) {
            Some(last) if number <= last.number => PackOrder::Repeated,
            Some(last) if number - 1 == last.number => PackOrder::Next,
            _ if first => PackOrder::Next,
            _ => PackOrder::Gap,
        }
    }

    /// Records an accepted pack. At a limit, the streams that have been idle longest are forgotten.
    pub(super) fn advance(&mut self, topic: &str, PackSequence { stream, number, .. }: PackSequence) {
        let topic = digest(topic);
        self.taken += 1;
        if self.last.insert((topic, stream), Last { number, at: self.taken }).is_some() {
            return;
        }
        let of_topic = self.last.range((topic, 0)..=(topic, u64::MAX));
        if of_topic.clone().count() > STREAMS_PER_TOPIC_MAX
            && let Some((&idle, _)) = of_topic.min_by_key(|(_, last)| last.at)
        {
            self.last.remove(&idle);
        }
        if self.last.len() > STREAMS_MAX {
            let mut times: Vec<u64> = self.last.values().map(|last| last.at).collect();
            times.shared_sort();
            self.last.retain(|_, last| last.at > times[STREAMS_MAX / 4]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(stream: u64, number: u64) -> PackSequence {
        PackSequence { stream, number, first: false, last: false }
    }

    #[test]
    fn a_site_with_many_streams_displaces_only_its_own_and_all_together_are_bounded() {
        let mut streams = PackStreams::default();
        streams.advance("quiet/p", at(1, 0));
        for stream in 0..2 * STREAMS_MAX as u64 {
            streams.advance("loud/p", at(stream, 0));
        }
        assert_eq!(streams.order_of("quiet/p", at(1, 1)), PackOrder::Next);
        assert_eq!(streams.last.len(), 1 + STREAMS_PER_TOPIC_MAX);

        for site in 0..STREAMS_MAX {
            streams.advance(&format!("{site}/p"), at(1, 0));
        }
        assert!(streams.last.len() <= STREAMS_MAX);
        assert_eq!(streams.order_of("quiet/p", at(1, 1)), PackOrder::Gap);
        assert_eq!(streams.order_of(&format!("{}/p", STREAMS_MAX / 2), at(1, 1)), PackOrder::Next);
    }
}
