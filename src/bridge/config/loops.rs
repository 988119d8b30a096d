//! Where a bridge needs its path mark, because its messages could otherwise loop between brokers. Sans-IO.

use tidegate_model::topic;

use super::kind::Kind;
use super::rules::{local_filter, remote_filters_overlap};
use super::{LinkConfig, Protocol, Rule};

/// Why the messages of `link` could loop with `mark_path = false`, if they could. `links` are all links of the
/// gateway, because a message can leave through one bridge and return through another.
pub fn loop_risk(link: &LinkConfig, links: &[LinkConfig]) -> Option<String> {
    // Only MQTT 5.0 can carry the mark.
    if link.kind != Kind::Mqtt || link.protocol != Protocol::V5 {
        return None;
    }
    let is_forwarded = |inbound: &Rule| {
        link.out.iter().any(|out| topic::overlap(&local_filter(out), &local_filter(inbound)))
    };
    if remote_filters_overlap(link) || links.iter().flat_map(|it| &it.inbound).any(is_forwarded) {
        return Some("an in rule overlaps its out rules".to_owned());
    }
    let keeps_topic = |out: &&Rule| out.remote_topic.is_none() && out.remote_prefix == out.local_prefix;
    Some(format!("its out rule {} has no remote_prefix", link.out.iter().find(keeps_topic)?.filter))
}
