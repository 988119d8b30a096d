//! Where a bridge needs its path mark, because its messages could otherwise loop between brokers. Sans-IO.

use tidegate_model::topic;

use super::kind::ProtocolKind;
use super::rules::{local_filter, remote_filter};
use super::{LinkConfig, MqttVersion, Rule};

/// Why the messages of `link` could loop with `mark_path = false`, if they could. `links` are all links of the
/// gateway, because a message can leave through one bridge and return through another.
pub fn loop_risk(link: &LinkConfig, links: &[LinkConfig]) -> Option<String> {
    // Skip all protocols but MQTT 5.0, which alone can carry the path mark.
    if link.kind != ProtocolKind::Mqtt || link.protocol != MqttVersion::V5 {
        return None;
    }
    let is_deciding =
        |(at, rule): &(usize, &Rule)| !link.out[..*at].iter().any(|earlier| hides(earlier, rule));
    let out: Vec<&Rule> = link.out.iter().enumerate().filter(is_deciding).map(|(_, rule)| rule).collect();

    let overlaps = |inbound: &Rule, filter: fn(&Rule) -> String| {
        out.iter().any(|out| topic::overlap(&filter(out), &filter(inbound)))
    };
    let comes_back = link.inbound.iter().any(|inbound| overlaps(inbound, remote_filter));
    if comes_back || links.iter().flat_map(|it| &it.inbound).any(|inbound| overlaps(inbound, local_filter)) {
        return Some("an in rule overlaps its out rules".to_owned());
    }

    let keeps_topic = |out: &&Rule| out.remote_topic.is_none() && out.remote_prefix == out.local_prefix;
    Some(format!("its out rule {} has no remote_prefix", out.into_iter().find(keeps_topic)?.filter))
}

/// Whether `earlier` gives all topics of `rule` their names, so that `rule` can only add a priority. A rule
/// passes over the parent of `#` if that lacks its prefix.
fn hides(earlier: &Rule, rule: &Rule) -> bool {
    let filter = local_filter(rule);
    let shortest = filter.strip_suffix("/#").unwrap_or(&filter);
    let has_prefix = earlier.local_prefix == rule.local_prefix || shortest.starts_with(&earlier.local_prefix);
    has_prefix && topic::covers(&local_filter(earlier), &filter)
}
