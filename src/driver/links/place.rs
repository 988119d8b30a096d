//! Which thread handles the messages of a link.
//!
//! On the event thread, a forwarded message and its acknowledgement wake no second thread. But the link's turns
//! there come between those of the local clients, so only a few links with short turns get that place.

use tidegate_bridge::config::LinkConfig;

/// The most links on the event thread. The turns of all that drain at once add up for each local message.
const EVENT_THREAD_LINKS_MAX: usize = 2;

/// A link keeps its place while it runs, since a move would end its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkPlacement {
    /// With the broker and the local clients.
    EventThread,
    /// With the admin interface.
    BackgroundThread,
}

/// The place for a link that starts while others run at the places `taken`.
pub(super) fn place_for(link: &LinkConfig, taken: impl Iterator<Item = LinkPlacement>) -> LinkPlacement {
    // Count packs and shards as long turns: compressing a pack is slow, and all shards drain at once.
    let has_long_turns = link.pack.is_some() || link.upstream.is_some();
    let is_full =
        taken.filter(|place| *place == LinkPlacement::EventThread).count() >= EVENT_THREAD_LINKS_MAX;
    if has_long_turns || is_full { LinkPlacement::BackgroundThread } else { LinkPlacement::EventThread }
}

#[cfg(test)]
mod tests {
    use tidegate_bridge::config::pack::PackConfig;

    use super::LinkPlacement::{BackgroundThread, EventThread};
    use super::*;

    #[test]
    fn packs_and_shards_stay_off_the_event_thread() {
        let packs = LinkConfig { pack: Some(PackConfig::default()), ..LinkConfig::default() };
        let shard = LinkConfig::default().for_broker("east", 1);
        for link in [packs, shard] {
            assert_eq!(place_for(&link, [].into_iter()), BackgroundThread);
        }
    }

    #[test]
    fn the_event_thread_takes_two_links() {
        let place = |taken: &[LinkPlacement]| place_for(&LinkConfig::default(), taken.iter().copied());
        assert_eq!(place(&[BackgroundThread, EventThread, BackgroundThread]), EventThread);
        assert_eq!(place(&[EventThread, EventThread]), BackgroundThread);
    }
}
