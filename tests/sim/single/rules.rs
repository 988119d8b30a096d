//! Rules for topics, and what each of them lets a crash take.

use tidegate_model::{Durability, TopicRule};

/// The durability of each topic with a rule. `t/0` has none.
const ALL: [(&str, Durability); 3] =
    [("t/1", Durability::Relaxed(50)), ("t/2", Durability::Group(40)), ("t/3", Durability::Relaxed(3_000))];

pub fn rules() -> Vec<TopicRule> {
    ALL.into_iter()
        .map(|(filter, durability)| TopicRule { filter: filter.into(), durability, disk_part: 100 })
        .collect()
}

/// A crash may lose what was acknowledged on this topic in the last so many milliseconds. `None`: nothing.
pub fn lost_within(topic: &str) -> Option<u64> {
    ALL.into_iter().find_map(|(filter, durability)| match durability {
        Durability::Relaxed(millis) if filter == topic => Some(millis.into()),
        _ => None,
    })
}
