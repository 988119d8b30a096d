//! The bridge figures of a status.

use tidegate_admin::report::ledger::{
    BridgeStatus, LastRefusal, LinkProgress, NoRule, NoSubscribers, PackStatus, Unacknowledged,
};
use tidegate_admin::report::status::ByCause;
use tidegate_bridge::status::LinkSnapshot;
use tidegate_broker::Broker;
use tidegate_broker::links::BridgeReport;
use tidegate_model::time::Now;

/// The ledger of each bridge.
pub(super) fn ledgers(broker: &Broker, now: Now) -> Vec<BridgeStatus> {
    let one = |BridgeReport { ledger: counted, filters, unmatched, retained_deletions_missed }| {
        let oldest = counted.waiting_since.map(|since| broker.calendar().age_millis(since, now.wall));
        let no_rule = unmatched.map(|left| NoRule {
            filters: left.filters.into_iter().collect(),
            messages: left.messages,
            at_least: left.is_counting,
        });
        BridgeStatus { no_rule, retained_deletions_missed, ..BridgeStatus::new(&counted, filters, oldest) }
    };
    broker.bridges().map(one).collect()
}

/// How a connection gets on.
pub(super) fn progress(link: &LinkSnapshot, now: Now) -> LinkProgress {
    let progress = &link.progress;
    let unacknowledged = progress.unacknowledged.as_ref().map(|first| Unacknowledged {
        topic: first.topic.clone(),
        age_ms: now.mono.as_millis().saturating_sub(first.sent_at.as_millis()),
    });
    let last_refusal = progress.refusal.as_ref().map(|refusal| LastRefusal {
        topic: refusal.topic.clone(),
        reason: refusal.reason.clone(),
        age_ms: now.mono.millis_since(refusal.at),
        acknowledged_since: link.counters.acked.saturating_sub(refusal.acked),
    });
    let counters = serde_json::to_value(link.counters).and_then(serde_json::from_value::<ByCause>);
    LinkProgress {
        offline_ms: progress.offline_since.map(|since| now.mono.millis_since(since)),
        last_outage_ms: progress.last_outage_millis,
        unacknowledged,
        last_refusal,
        transmitted_ms: progress.transmitted_at.map(|at| now.mono.millis_since(at)),
        receive_maximum: progress.receive_maximum,
        throttled_per_min: progress.throttled_per_min,
        subscriber_wait_ms: progress.subscriber_wait_until.map(|until| until.millis_since(now.mono)),
        no_subscribers: progress.no_subscribers.map(|last| NoSubscribers {
            age_ms: now.mono.millis_since(last.at),
            routed_ms: last.routed_at.map(|at| now.mono.millis_since(at)),
            had_subscribers: last.had_subscribers,
        }),
        pack: link.pack.as_ref().map(|pack| PackStatus {
            topic: pack.topic.clone(),
            within_ms: pack.within_millis,
            packs: link.counters.packs,
            bytes_before: link.counters.pack_bytes_before,
            bytes_after: link.counters.pack_bytes_after,
        }),
        counters: counters.expect("counters are numbers with names"),
    }
}
