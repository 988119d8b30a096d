//! Problems of a bridge's data budget.

use tidegate_model::status::{
    BridgeStatus, BudgetHold, BudgetStatus, DataUsage, LinkSnapshot, Status, TopPublisher,
};
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{name, span, volume};

use super::HeadlineRank::Blocked;
use super::{Diagnosis, argument, join};
use crate::report::overview::Severity::Warn;

const DAY_MILLIS: u64 = 86_400_000;
/// What a message of a backlog costs beside its stored bytes, without packs.
const MESSAGE_OVERHEAD_BYTES: u64 = 60;
/// The size of packs relative to their messages, until one was sent.
const PACK_RATIO: f64 = 0.3;
/// The factor by which the headers of TCP segments enlarge a backlog on the uplink.
const WIRE_FACTOR: f64 = 1.1;
/// A budget with its part for high priority, relative to one without.
const RESERVE_FACTOR: f64 = 1.125;

/// The budget is exceeded, or holds messages back.
#[derive(Debug)]
pub(super) struct BudgetFault {
    usage: DataUsage,
    budget: BudgetStatus,
    held: Option<BudgetHold>,
    /// What the backlog is expected to cost.
    backlog_bytes: u64,
    /// Whether most of the usage came from the central broker, and includes messages of `in` rules.
    is_inbound: bool,
    /// Whether the bridge is connected over an unmetered uplink, so that the budget stops nothing now.
    is_unmetered: bool,
    /// Set if high priority has used more than its part.
    overrun_by: Option<TopPublisher>,
}

/// How long the messages of a bridge may wait without counting as late. Unlimited while its data budget holds
/// them back.
pub(crate) fn allowed_wait_ms(status: &Status, bridge: &str) -> u64 {
    let of_link = |link: &LinkSnapshot| match link.usage.budget {
        Some(BudgetStatus { held: Some(_), .. }) => u64::MAX / 2,
        budget => budget.map_or(0, |budget| budget.pack_delay_ms),
    };
    status.pack_within_ms(bridge) + status.links_of(bridge).map(of_link).max().unwrap_or(0)
}

pub(super) fn find(bridge: &BridgeStatus, status: &Status) -> Option<BudgetFault> {
    let links = status.links_of(&bridge.name);
    let usage = links.clone().map(|link| link.usage).max_by_key(|usage| usage.period_bytes)?;
    let waiting = links.clone().filter(|link| link.backlog() > 0);
    let held = waiting.filter_map(|link| link.usage.held()).min_by_key(|held| held.only_low);
    let budget = usage.budget?;
    if held.is_none() && usage.overrun_bytes() == 0 {
        return None;
    }
    let is_inbound =
        usage.period_received_bytes > usage.period_bytes / 2 && links.clone().any(|link| link.received > 0);
    let publishers = links.clone().filter_map(|link| link.progress.high_priority_overrun.as_ref());
    let overrun_by = publishers.max_by_key(|publisher| publisher.bytes).cloned();
    let is_unmetered = links.clone().all(|link| link.unmetered);
    let backlog_bytes = links.map(backlog_bytes).sum();
    Some(BudgetFault { usage, budget, held, backlog_bytes, is_inbound, is_unmetered, overrun_by })
}

fn backlog_bytes(link: &LinkSnapshot) -> u64 {
    let queued_bytes = link.queue_bytes.saturating_sub(link.held_bytes);
    let bytes = match &link.progress.pack {
        Some(pack) if pack.bytes_before > 0 => {
            queued_bytes as f64 * pack.bytes_after as f64 / pack.bytes_before as f64
        }
        Some(_) => queued_bytes as f64 * PACK_RATIO,
        None => (queued_bytes + link.backlog() * MESSAGE_OVERHEAD_BYTES) as f64,
    };
    (bytes * WIRE_FACTOR) as u64
}

impl BudgetFault {
    pub(super) fn describe(&self, bridge: &BridgeStatus, now: u64) -> Diagnosis {
        let shown = name(&bridge.name);
        let usage = &self.usage;
        let over = self.usage.overrun_bytes();
        let held_ms = self.held.map_or(0, |held| held.age_ms);
        let what = if self.held.is_some_and(|held| held.only_low) { "low priority" } else { "messages" };
        let (code, headline, fate) = match over {
            0 => (
                "budget_holds",
                format!("The budget of {shown} has held {what} for {}", span(held_ms / 1000)),
                "",
            ),
            _ => (
                "budget_exceeded",
                format!("{shown} has exceeded its budget by {}", volume(over)),
                match self.is_unmetered {
                    true => "Back on a metered link, only high priority will be sent.",
                    false => "Only high priority is sent.",
                },
            ),
        };
        let used = format!(
            "{} of {} are used, and it renews in {}.",
            volume(usage.period_bytes),
            volume(self.budget.total_bytes()),
            span(usage.period_left_ms / 1000)
        );
        let inbound = self.is_inbound.then(|| {
            format!(
                "The cause is what comes down from the central broker: {}.",
                volume(usage.period_received_bytes)
            )
        });
        let outlook = match &self.overrun_by {
            Some(publisher) => publisher.overrun_text(),
            None if usage.has_forecast => {
                format!("About {} a month would do.", volume(self.enough_bytes(bridge)))
            }
            None => String::new(),
        };
        let amount = self.grant();
        let grant = format!("tidegate bridge grant {} {amount}", argument(&bridge.name, "BRIDGE"));
        let remedy = if self.overrun_by.is_some() {
            "Have that client send less, or give its topics normal priority."
        } else if self.is_inbound {
            "Raise budget.bytes, or narrow the [[bridge.in]] rules."
        } else {
            "Raise budget.bytes, or forward less."
        };
        Diagnosis::new(code, Warn, Blocked, headline)
            .cause(join([fate, &used, &inbound.unwrap_or_default(), &outlook]))
            .remedy(Remedy::from(remedy).run("For more in this period", grant))
            .count(bridge.backlog())
            .since(if over == 0 { now.saturating_sub(held_ms) } else { 0 })
    }

    /// A monthly budget that would pay for the current traffic and for the growth of the backlog. The growth
    /// is averaged over the backlog's age, and at least over a day.
    fn enough_bytes(&self, bridge: &BridgeStatus) -> u64 {
        let grown_ms = self.held.map_or(0, |held| held.age_ms).max(bridge.oldest_ms.unwrap_or(0));
        let growth =
            self.backlog_bytes as f64 * self.usage.period_ms as f64 / grown_ms.max(DAY_MILLIS) as f64;
        let fixed = self.budget.fixed_bytes as f64 * self.usage.period_ms as f64
            / self.usage.period_left_ms.max(1) as f64;
        let now =
            (self.budget.bytes as f64).max(fixed.max(self.usage.forecast_bytes as f64) * RESERVE_FACTOR);
        round_up((now + growth * RESERVE_FACTOR) as u64)
    }

    /// The amount for `tidegate bridge grant` that lets the backlog drain.
    fn grant(&self) -> String {
        let committed = self.usage.period_bytes + self.budget.fixed_bytes;
        let debt = (committed + self.budget.bytes / 9).saturating_sub(self.budget.total_bytes());
        let next = self.held.map_or(0, |held| held.next_bytes);
        volume(round_up(debt + self.backlog_bytes.max(next))).replace(' ', "")
    }
}

/// Rounds up to two significant digits, and to whole kilobytes.
fn round_up(bytes: u64) -> u64 {
    let step = 10u64.pow(bytes.max(10_000).ilog10() - 1);
    bytes.max(1).div_ceil(step).saturating_mul(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(period_bytes: u64, received: u64) -> Option<Diagnosis> {
        let held = Some(BudgetHold { age_ms: 10 * DAY_MILLIS, ..BudgetHold::default() });
        let usage = DataUsage {
            period_bytes,
            period_received_bytes: received,
            forecast_bytes: period_bytes,
            has_forecast: true,
            period_ms: 30 * DAY_MILLIS,
            period_left_ms: 20 * DAY_MILLIS,
            budget: Some(BudgetStatus { bytes: 20_000_000, held, ..BudgetStatus::default() }),
            ..DataUsage::default()
        };
        let queue_messages = 50_000;
        let queue_bytes = 8_000_000;
        let link = LinkSnapshot {
            name: "dc".into(),
            usage,
            received,
            queue_messages,
            queue_bytes,
            ..Default::default()
        };
        let bridge = BridgeStatus { name: "dc".into(), ..BridgeStatus::default() };
        Some(find(&bridge, &Status { links: vec![link], ..Status::default() })?.describe(&bridge, 0))
    }

    #[test]
    fn a_hold_says_since_when_and_what_would_do_and_an_overrun_names_what_came_down() {
        let held = describe(6_000_000, 0).unwrap();
        assert_eq!(held.headline, "The budget of dc has held messages for 10 days");
        assert_eq!(
            held.cause,
            "6 MB of 20 MB are used, and it renews in 20 days. About 61 MB a month would do."
        );
        assert!(held.problem.hint.ends_with("tidegate bridge grant dc 13MB"), "{}", held.problem.hint);
        let over = describe(23_000_000, 19_000_000).unwrap();
        assert_eq!(over.headline, "dc has exceeded its budget by 3 MB");
        assert!(over.cause.contains("what comes down from the central broker: 19 MB"), "{}", over.cause);
    }
}
