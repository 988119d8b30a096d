//! Which topics cause the writes to the disk, for the operator.
//!
//! One message of each batch is sampled, and stands for the batch's bytes and the block that its commit
//! costs. Topics are grouped by their first level, and a group is named by what its topics have in common.
//! The counts are halved every hour.
//!
//! Bound: [`GROUPS_MAX`] groups. A new one takes over the count of the smallest (the Space-Saving algorithm),
//! so a share is overstated by at most one part in so many.

use tidegate_model::storage::{Batch, Op, RowSpace};
use tidegate_model::{Mono, SharedSort};

use super::Journal;

const GROUPS_MAX: usize = 32;
/// Topics that cause a smaller percentage of the disk writes are not reported.
const SHARE_PERCENT_MIN: u64 = 10;
/// The least that one commit writes to the disk.
const BLOCK_BYTES: u64 = 4096;
const HALF_LIFE_MILLIS: u64 = 3_600_000;

#[derive(Debug)]
struct Group {
    /// The levels that all topics of the group begin with.
    levels: String,
    /// Set if a topic of the group is longer than `levels`.
    has_more: bool,
    bytes: u64,
}

impl Group {
    fn include(&mut self, topic: &str) {
        let pairs = self.levels.split('/').zip(topic.split('/'));
        let common: usize =
            pairs.take_while(|(ours, its)| ours == its).map(|(level, _)| level.len() + 1).sum();
        self.has_more |= self.levels != topic;
        self.levels.truncate(common.saturating_sub(1));
    }
}

/// An estimate of the bytes that each group of topics writes to the disk.
#[derive(Debug, Default)]
pub(super) struct WearByTopic {
    groups: Vec<Group>,
    halved: Mono,
}

impl WearByTopic {
    /// Charges a batch that goes to the store to the topic of one of its messages.
    pub(super) fn sample(&mut self, batch: &Batch, now: Mono) {
        // Pick the sample by a multiplicative hash of the batch ID, so that it does not follow a publisher's rhythm.
        let start = (batch.id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize % batch.ops.len().max(1);
        let (before, from) = batch.ops.split_at(start);
        let Some((topic, size)) = from.iter().chain(before).find_map(topic_and_size) else { return };
        if now.millis_since(self.halved) >= HALF_LIFE_MILLIS {
            for group in &mut self.groups {
                group.bytes /= 2;
            }
            self.halved = now;
        }
        let commit_bytes = if batch.urgent { BLOCK_BYTES } else { 0 };
        self.count(topic, size * batch.ops.len() as u64 + commit_bytes);
    }

    /// Adds `bytes` of disk writes to the group of topics that have the same first level as `topic`.
    fn count(&mut self, topic: &str, mut bytes: u64) {
        let first = topic.split('/').next();
        if let Some(group) = self.groups.iter_mut().find(|group| group.levels.split('/').next() == first) {
            group.bytes += bytes;
            if group.levels != topic {
                group.include(topic);
            }
            return;
        }
        if self.groups.len() == GROUPS_MAX
            && let Some(smallest) = (0..self.groups.len()).min_by_key(|at| self.groups[*at].bytes)
        {
            // The new group replaces the smallest and inherits its count (the Space-Saving algorithm).
            bytes += self.groups.swap_remove(smallest).bytes;
        }
        self.groups.push(Group { levels: topic.to_owned(), has_more: false, bytes });
    }

    /// A topic filter for each group that causes a notable part of the disk writes, with its percentage, the
    /// largest first.
    fn shares(&self) -> Vec<(String, u8)> {
        let total = self.groups.iter().map(|group| group.bytes).sum::<u64>().max(1);
        let share = |group: &Group| {
            let percent = group.bytes * 100 / total;
            if percent < SHARE_PERCENT_MIN {
                return None;
            }
            Some((format!("{}{}", group.levels, if group.has_more { "/#" } else { "" }), percent as u8))
        };
        let mut shares: Vec<_> = self.groups.iter().filter_map(share).collect();
        shares.shared_sort_by_key(|(_, percent)| std::cmp::Reverse(*percent));
        shares
    }
}

fn topic_and_size(op: &Op) -> Option<(&str, u64)> {
    match op {
        Op::Enqueue { message, .. } => Some((message.topic(), message.size().into())),
        Op::Put { space: RowSpace::Retained, key, value } => {
            Some((str::from_utf8(key).ok()?, value.len() as u64))
        }
        _ => None,
    }
}

impl Journal {
    /// The topic filters that cause most of the writes, each with its share in percent, the largest first.
    pub(crate) fn write_shares(&self) -> Vec<(String, u8)> {
        self.wear.shares()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavy_topics_are_named_by_their_common_levels_among_any_number_of_light_ones() {
        let mut wear = WearByTopic::default();
        for number in 0..1000 {
            wear.count(&format!("plant/hall/{number}/power"), 60);
            wear.count("camera/door", 30);
            wear.count(&format!("device-{number}"), 10);
        }
        assert_eq!(wear.shares(), [("plant/hall/#".to_owned(), 60), ("camera/door".to_owned(), 30)]);
        assert_eq!(wear.groups.len(), GROUPS_MAX);
    }
}
