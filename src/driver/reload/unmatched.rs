//! What a reload reports of messages that wait for removed rules.

use std::time::{Duration, Instant};

use tidegate_admin::request::reload::UnmatchedMessages;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::queue_names::UNMATCHED_SUFFIX;
use tidegate_model::status::RemovedRuleBacklog;

use crate::reactor::Reactor;

/// How long the response waits for the count. A longer one goes on in the background, and the status shows its
/// result.
const COUNT_TIME_MAX: Duration = Duration::from_millis(1500);
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Counts the waiting messages that match no rule any more, for each bridge that has or may have some.
pub(super) async fn counted(reactor: &Reactor) -> Vec<UnmatchedMessages> {
    let began = Instant::now();
    loop {
        let bridges: Vec<UnmatchedMessages> = {
            let hub = reactor.hub.borrow();
            hub.broker()
                .bridges(reactor.now().wall)
                .filter_map(|bridge| Some(reported(&bridge.name, bridge.no_rule?)))
                .collect()
        };
        if bridges.iter().all(|bridge| !bridge.counting) || began.elapsed() > COUNT_TIME_MAX {
            return bridges;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

fn reported(bridge: &str, no_rule: RemovedRuleBacklog) -> UnmatchedMessages {
    let RemovedRuleBacklog { filters, messages, at_least } = no_rule;
    let queue = format!("{BRIDGE_PREFIX}{bridge}{UNMATCHED_SUFFIX}");
    UnmatchedMessages { queue, filters, messages, counting: at_least }
}
