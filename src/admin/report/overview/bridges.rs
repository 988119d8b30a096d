//! Bridges that are connected and still do not forward: stuck, refused, behind, without a subscriber, or
//! without a matching rule.
//!
//! The first sentence of each problem's text serves as a headline.

use serde::{Deserialize, Serialize};
use tidegate_model::refusals::text::word;
use tidegate_model::text::{cause, counted, messages, name, span, topic, waiting};

use super::trend::Published;
use super::{Facts, Problem, Severity, Watch, links_of, losses, now_of};
use crate::report::ledger::{BridgeStatus, LastRefusal, Terms};
use crate::report::status::{LinkSnapshot, Status};

/// A message that has waited for so long is late, and a connection without progress for so long is stuck.
pub(crate) const LATE_MILLIS: u64 = 10_000;
/// A rejection is reported for this long, even if other messages are acknowledged.
const REFUSAL_MILLIS: u64 = 600_000;
/// Rules that have matched before are reported after this long without a match.
const NO_MATCH_MILLIS: u64 = 3_600_000;
/// Acknowledgements without a subscriber are reported for this long after the last one.
const NO_SUBSCRIBERS_MILLIS: u64 = 3_600_000;
/// Filters that a sentence names.
const FILTERS_NAMED_MAX: usize = 4;

/// A bridge in the overview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BridgeView {
    /// From the configuration.
    pub name: String,
    /// Messages since the start.
    pub ledger: Terms,
    /// Age of the oldest message that is to be sent.
    pub oldest_ms: Option<u64>,
    /// How fast the backlog grows; negative if it shrinks. `None`: offline, or not known yet.
    pub backlog_per_s: Option<f64>,
    /// When the backlog is sent if it goes on like this. `None`: it does not shrink.
    pub drain_s: Option<u64>,
}

impl BridgeView {
    pub(crate) fn new(bridge: &BridgeStatus, watch: &Watch) -> Self {
        let change = watch.trends.of(bridge).and_then(|trend| trend.change());
        Self {
            name: bridge.name.clone(),
            ledger: bridge.ledger.clone(),
            oldest_ms: bridge.oldest_ms,
            backlog_per_s: change.map(|change| change.per_s()),
            drain_s: change.and_then(|change| change.drain_s()).filter(|_| bridge.backlog() > 0),
        }
    }
}

/// Of all bridges.
pub(crate) fn problems(status: &Status, facts: &Facts, watch: &Watch) -> Vec<Problem> {
    let mut found = Vec::new();
    for bridge in &status.bridges {
        found.extend(losses::problems(bridge, status, watch));
        if links_of(status, &bridge.name).next().is_none() {
            found.extend(removed(bridge));
            continue;
        }
        let of_link = |link| {
            awaits_subscriber(link)
                .or_else(|| refused(link, bridge, facts))
                .or_else(|| stuck(link, status, watch))
        };
        found.extend(links_of(status, &bridge.name).filter_map(of_link));
        found.extend(links_of(status, &bridge.name).filter_map(receive_maximum));
        found.extend(links_of(status, &bridge.name).filter_map(throttled));
        found.extend(links_of(status, &bridge.name).filter_map(|link| no_subscribers(link, bridge)));
        found.extend(no_rule(bridge));
        found.extend(set_aside(bridge, status));
        found.extend(deletions_missed(bridge));
        found.extend(growing(bridge, status, watch));
        found.extend(nothing_matches(bridge, status, facts, watch));
    }
    found
}

/// For so long the messages of a bridge may wait for a pack.
pub(super) fn pack_within_ms(status: &Status, bridge: &str) -> u64 {
    links_of(status, bridge).map(|link| link.progress.pack_within_ms()).max().unwrap_or(0)
}

fn warning(code: &str, subject: &str, count: u64, text: String, hint: &str) -> Problem {
    let (code, subject, hint) = (code.to_owned(), name(subject).into(), hint.to_owned());
    Problem { code, severity: Severity::Warn, subject, count, text, hint, ..Problem::default() }
}

fn removed(bridge: &BridgeStatus) -> Option<Problem> {
    let count = Some(bridge.ledger.waiting).filter(|count| *count > 0)?;
    let text = format!("{} for the removed bridge {}.", waiting(count), name(&bridge.name));
    let mut hint = "Add the bridge again, or delete them: tidegate queue purge ".to_owned();
    word(&format!("$bridge/{}", bridge.name), "QUEUE", &mut hint);
    Some(warning("bridge_removed", &bridge.name, count, text, &hint))
}

fn no_rule(bridge: &BridgeStatus) -> Option<Problem> {
    let left = bridge.no_rule.as_ref().filter(|left| left.messages > 0)?;
    let text = format!(
        "{}{} for a removed rule of {}. They are sent when a rule for {} is restored.",
        if left.at_least { "At least " } else { "" },
        waiting(left.messages),
        name(&bridge.name),
        listed(&left.filters)
    );
    let mut hint = "Restore the rule and reload, or delete them: tidegate queue purge ".to_owned();
    word(&format!("$bridge/{}:unmatched", bridge.name), "QUEUE", &mut hint);
    Some(warning("no_rule", &bridge.name, left.messages, text, &hint))
}

fn listed(filters: &[String]) -> String {
    let mut shown: Vec<_> = filters.iter().take(FILTERS_NAMED_MAX).map(|filter| topic(filter)).collect();
    shown.extend((filters.len() > FILTERS_NAMED_MAX).then(|| "…".into()));
    shown.join(", ")
}

fn describe(refusal: &LastRefusal) -> String {
    let (on, ago) = (topic(&refusal.topic), span(refusal.age_ms / 1000));
    format!("The last one was on {on}, {ago} ago: {}.", cause(&refusal.reason))
}

/// The central broker refuses the message in front, has refused the last one, or refuses some among others.
fn refused(link: &LinkSnapshot, bridge: &BridgeStatus, facts: &Facts) -> Option<Problem> {
    let refusal = link.progress.last_refusal.as_ref()?;
    let awaited = link.progress.unacknowledged.as_ref();
    let is_blocked =
        awaited.is_some_and(|first| first.topic == refusal.topic && first.age_ms >= refusal.age_ms);
    let has_dead_letters = link.parked > 0 && facts.dead_letters.iter().any(|(_, waiting)| *waiting > 0);
    let is_last_word = refusal.acknowledged_since == 0 && (has_dead_letters || bridge.ledger.waiting > 0);
    let is_recent = has_dead_letters && refusal.age_ms < REFUSAL_MILLIS;
    if !(is_blocked || is_last_word || is_recent) {
        return None;
    }
    let text = format!("{} rejects messages. {}", name(&link.name), describe(refusal));
    let hint = "Check the ACL, the quotas and the size limit of the central broker.";
    let severity = if is_blocked || is_last_word { Severity::Warn } else { Severity::Info };
    Some(Problem { severity, ..warning("link_refused", &link.name, link.parked, text, hint) })
}

/// The bridge keeps its messages, because the central broker has lost its subscribers.
fn awaits_subscriber(link: &LinkSnapshot) -> Option<Problem> {
    let left = link.progress.subscriber_wait_ms.filter(|_| link.queue_messages > 0)?;
    let text = format!(
        "Waiting for a subscriber at {}. The central broker has lost its sessions and would discard the messages, so they stay queued for up to {} more.",
        name(&link.name),
        span(left.div_ceil(1000))
    );
    let hint = "Start the consumer. To wait longer, raise subscriber_wait of the bridge and reload.";
    Some(warning("link_awaits_subscriber", &link.name, link.queue_messages, text, hint))
}

/// All that the central broker has acknowledged lately had no subscriber. That is normal for one whose rules
/// consume the messages, so it is a warning only if there were subscribers before.
fn no_subscribers(link: &LinkSnapshot, bridge: &BridgeStatus) -> Option<Problem> {
    let last = link.progress.no_subscribers.as_ref().filter(|last| last.age_ms < NO_SUBSCRIBERS_MILLIS)?;
    let count = bridge.ledger.no_subscribers;
    if count == 0 || last.routed_ms.is_some_and(|millis| millis < LATE_MILLIS) {
        return None;
    }
    let text = format!(
        "Nobody subscribes at {}. The central broker acknowledges messages with \"no matching subscribers\", the last one {} ago. It discards them, unless they are retained or its own rules consume them.",
        name(&link.name),
        span(last.age_ms / 1000)
    );
    let hint = "Start the consumer with a persistent session, and compare its filter with the bridge's remote topics.";
    let severity = if last.had_subscribers { Severity::Warn } else { Severity::Info };
    Some(Problem { severity, ..warning("link_no_subscribers", &link.name, count, text, hint) })
}

fn stuck(link: &LinkSnapshot, status: &Status, watch: &Watch) -> Option<Problem> {
    let connection = watch.connections.of(link);
    if connection.stalled_ms < LATE_MILLIS
        || is_transmitting(link, status)
        || connection.offline_ms.is_some_and(|millis| millis >= LATE_MILLIS)
    {
        return None;
    }
    let pauses = status.upstreams.iter().any(|sharing| sharing.bridge == link.bridge() && sharing.pauses);
    let (millis, at, hint) = match &link.progress.unacknowledged {
        Some(first) => (
            first.age_ms,
            format!("The central broker has not acknowledged a message on {}", topic(&first.topic)),
            "Check the uplink, and the log of the central broker. The message is resent until it is acknowledged.",
        ),
        None if pauses => (
            connection.stalled_ms,
            "Its messages wait until older ones are sent to another central broker".to_owned(),
            "The list of central brokers or the rules have changed. Check the other connections.",
        ),
        None => (
            connection.stalled_ms,
            "It is connected and sends nothing".to_owned(),
            "Check rate_max and bytes_per_second_max of the bridge, and the disk of its queue.",
        ),
    };
    let is_recent = link.connected_since.is_none_or(|since| now_of(status).saturating_sub(since) < millis);
    let error = link.last_error.as_ref().filter(|_| is_recent);
    let error =
        error.map_or_else(String::new, |error| format!(" The last connection ended: {}.", cause(error)));
    let text = format!("{} has been stuck for {}. {at}.{error}", name(&link.name), span(millis / 1000));
    let since = now_of(status).saturating_sub(millis);
    Some(Problem { since, ..warning("link_stuck", &link.name, link.queue_messages, text, hint) })
}

/// The awaited message was first sent on this connection, and its bytes still flow.
fn is_transmitting(link: &LinkSnapshot, status: &Status) -> bool {
    let connected_ms = link.connected_since.map(|since| now_of(status).saturating_sub(since));
    link.progress.transmitted_ms.is_some_and(|millis| millis < LATE_MILLIS)
        && link
            .progress
            .unacknowledged
            .as_ref()
            .is_some_and(|first| Some(first.age_ms) <= connected_ms.map(|millis| millis + 1_000))
}

fn receive_maximum(link: &LinkSnapshot) -> Option<Problem> {
    let most = link.progress.receive_maximum.filter(|most| link.queue_messages > u64::from(*most))?;
    let text = format!(
        "The central broker limits the throughput of {}. Its Receive Maximum allows {} in flight.",
        name(&link.name),
        messages(most.into())
    );
    let hint = "Raise it at the central broker. For Mosquitto: max_inflight_messages 1000";
    let problem = warning("link_receive_maximum", &link.name, link.queue_messages, text, hint);
    Some(Problem { severity: Severity::Info, ..problem })
}

/// The bridge sends no faster than the central broker has taken its messages.
fn throttled(link: &LinkSnapshot) -> Option<Problem> {
    let rate = match link.progress.throttled_per_min? {
        per_min @ ..600 => format!("{} a minute", messages(per_min)),
        per_min => format!("{} a second", messages(per_min / 60)),
    };
    let text = format!("{} sends at most {rate}. The central broker did not take more.", name(&link.name));
    let mut hint =
        "The bridge probes for more by itself. To end the limit now: tidegate queue retry ".to_owned();
    word(link.bridge(), "BRIDGE", &mut hint);
    let problem = warning("link_throttled", &link.name, link.queue_messages, text, &hint);
    Some(Problem { severity: Severity::Info, ..problem })
}

/// Refused messages for which the dead-letter queue has no room. Those that a bridge sets aside for a moment,
/// to try the ones behind them, are covered by [`refused`].
fn set_aside(bridge: &BridgeStatus, status: &Status) -> Option<Problem> {
    let count = bridge.set_aside;
    links_of(status, &bridge.name).find(|link| link.parked > 0)?;
    let refusals = links_of(status, &bridge.name).filter_map(|link| link.progress.last_refusal.as_ref());
    let refusal = refusals.min_by_key(|refusal| refusal.age_ms).filter(|_| count > 0)?;
    let text = format!(
        "{} is stuck with {}. The central broker rejects them, and the dead-letter queue is full. {}",
        name(&bridge.name),
        messages(count),
        describe(refusal)
    );
    let hint = "Make room in the dead-letter queue or on the disk. The other messages are sent.";
    Some(warning("link_stuck", &bridge.name, count, text, hint))
}

fn deletions_missed(bridge: &BridgeStatus) -> Option<Problem> {
    let count = Some(bridge.retained_deletions_missed).filter(|count| *count > 0)?;
    let text = format!(
        "{} may retain values that were deleted here. {} could not be recorded for it.",
        name(&bridge.name),
        counted(count, "deletion", "deletions")
    );
    let hint =
        "Compare the retained topics of both brokers, and delete the stale ones at the central broker.";
    Some(warning("retained_deletions_missed", &bridge.name, count, text, hint))
}

fn growing(bridge: &BridgeStatus, status: &Status, watch: &Watch) -> Option<Problem> {
    let change = watch.trends.of(bridge)?.change().filter(|change| change.now > change.before)?;
    bridge.oldest_ms.filter(|age| *age >= LATE_MILLIS + pack_within_ms(status, &bridge.name))?;
    if links_of(status, &bridge.name).any(|link| link.progress.subscriber_wait_ms.is_some()) {
        return None;
    }
    let text = format!(
        "The backlog for {} is growing. It has grown by {} in the last {}.",
        name(&bridge.name),
        messages(change.now - change.before),
        span(change.millis / 1000)
    );
    let hint = "Messages are published faster than they are sent. Check the uplink, and rate_max, bytes_per_second_max and window of the bridge.";
    Some(warning("backlog_growing", &bridge.name, bridge.backlog(), text, hint))
}

/// Clients publish, and no `out` rule matches. That is a problem only if the messages have no other
/// subscriber.
fn nothing_matches(bridge: &BridgeStatus, status: &Status, facts: &Facts, watch: &Watch) -> Option<Problem> {
    let trend = watch.trends.of(bridge).filter(|_| !bridge.filters.is_empty())?;
    let (before, now) = (trend.last_match, Published::of(status));
    let count = now.messages.saturating_sub(before.messages);
    let busiest = facts.busiest_unforwarded.as_ref().filter(|_| count > 0)?;
    if trend.has_matched && now.at.saturating_sub(before.at) < NO_MATCH_MILLIS {
        return None;
    }
    let text = format!(
        "Nothing matches the rules of {}. None of {} in the last {} matched {}. The busiest topic is {}.",
        name(&bridge.name),
        messages(count),
        span(now.at.saturating_sub(before.at).div_ceil(1000)),
        listed(&bridge.filters),
        topic(busiest)
    );
    let hint =
        "Compare filter and local_prefix in [[bridge.out]] with that topic. Filters are case-sensitive.";
    let is_lost = now.unmatched > before.unmatched && !trend.has_matched;
    let severity = if is_lost { Severity::Warn } else { Severity::Info };
    Some(Problem { severity, ..warning("nothing_matches", &bridge.name, count, text, hint) })
}
