//! The lines above the list: the gateway's state and main figures, as `tidegate status` has them.

use tidegate_admin::Overview;
use tidegate_admin::report::overview::losses_in_words;
use tidegate_admin::report::table::bytes;
use tidegate_model::rejections::text::{grouped, plain};
use tidegate_model::text::table::cut_middle;
use tidegate_model::text::wrap::hanging;
use tidegate_model::text::{counted, span, time_of_day};

use super::screen::{GatewayRates, GatewaySnapshot};
use super::table::rate;

/// A longer name of the gateway or a bridge is shortened in its middle.
const NAME_COLUMNS_MAX: usize = 16;

/// The lines for a screen of `columns`. Only another version and the losses take several.
pub(super) fn lines(
    GatewaySnapshot { overview, rates, other_version, .. }: &GatewaySnapshot,
    columns: usize,
) -> Vec<String> {
    let mut lines = vec![state(overview), figures(overview), self::rates(rates.as_ref(), overview)];
    let losses = &overview.losses;
    let losses = (!losses.is_empty()).then(|| format!("losses since the start: {}", losses_in_words(losses)));
    for text in other_version.iter().chain(&losses) {
        lines.extend(hanging(text, "  ", columns).lines().map(str::to_owned));
    }
    lines
}

fn joined<const N: usize>(parts: [Option<String>; N]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join("  ")
}

fn state(overview: &Overview) -> String {
    let short = |name: &str| cut_middle(&plain(name, 200), NAME_COLUMNS_MAX);
    let offline: Vec<_> = overview.links.iter().filter(|link| link.is_offline()).collect();
    let outage = match &offline[..] {
        [] => None,
        [link] => {
            let time = span(overview.now.saturating_sub(link.since) / 1000);
            Some(format!("bridge {} offline for {time}", short(&link.name)))
        }
        several => Some(format!("{} bridges offline", several.len())),
    };
    let health = overview.health.state.as_str().replace('_', " ");
    joined([Some(short(&overview.gateway.id)), outage.or(Some(health)), Some(time_of_day(overview.now))])
}

fn figures(overview: &Overview) -> String {
    let mut queued = format!("{} local", grouped(overview.queued.local().messages));
    if !overview.links.is_empty() {
        queued = format!("{} for bridges, {queued}", grouped(overview.flow.waiting));
    }
    let full = match overview.health.problems.iter().any(|problem| problem.is_disk_full()) {
        true => Some("disk full".to_owned()),
        false => overview.disk.shown_full_in_s().map(|seconds| format!("disk full in {}", span(seconds))),
    };
    joined([
        Some(counted(overview.clients.connected, "client", "clients")),
        Some(format!("queued copies: {queued}")),
        full,
        Some(format!("RAM {}", bytes(overview.process.memory_bytes))),
    ])
}

fn rates(rates: Option<&GatewayRates>, overview: &Overview) -> String {
    let Some(rates) = rates else { return "measuring rates".to_owned() };
    let out = if overview.links.is_empty() { "delivered" } else { "forwarded" };
    let growth = Some(rates.waiting).filter(|growth| growth.abs() >= 0.05);
    let parts = joined([
        Some(format!("in {}/s", rate(rates.received))),
        Some(format!("{out} {}/s", rate(rates.sent))),
        growth.map(|per_s| format!("queued {}{}/s", if per_s > 0.0 { "+" } else { "-" }, rate(per_s.abs()))),
        Some(format!("cpu {:.1} %", rates.cpu_percent)),
        Some(format!("disk {}/s", bytes(rates.written.max(0.0) as u64))),
    ]);
    format!("last {}: {parts}", span(rates.seconds.round().max(1.0) as u64))
}
