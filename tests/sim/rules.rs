//! Rules for topics, and what each of them lets a crash take.

use tidegate_model::limits::{Durability, TopicRule};

/// Topics and how safe their messages are; `t/0` and all others have no rule.
const ALL: [(&str, Durability); 3] =
    [("t/1", Durability::Relaxed(50)), ("t/2", Durability::Group(40)), ("t/3", Durability::Relaxed(3_000))];

/// For the gateway.
pub fn rules() -> Vec<TopicRule> {
    ALL.into_iter()
        .map(|(filter, durability)| TopicRule { filter: filter.into(), durability, disk_part: 100 })
        .collect()
}

/// Milliseconds within which the last messages on a topic may have been acknowledged for nothing; `None`: no
/// acknowledged one is ever lost.
pub fn lost_within(topic: &str) -> Option<u64> {
    ALL.into_iter().find_map(|(filter, durability)| match durability {
        Durability::Relaxed(millis) if filter == topic => Some(millis.into()),
        _ => None,
    })
}
