//! The data usage of bridges: IP bytes in both directions, in the decimal units that carriers use.

use std::cmp::Reverse;

use tidegate_model::status::{DataUsage, Status};
use tidegate_model::text::{duration, instant, volume};

/// The data usage of the bridge `name`. Each of its links has a copy, and the largest is the latest. `None`:
/// the bridge has no link.
pub(crate) fn of_bridge(status: &Status, name: &str) -> Option<DataUsage> {
    let copies = || status.links.iter().filter(|link| link.bridge() == name).map(|link| link.usage);
    let mut usage = copies().max_by_key(|usage| usage.period_bytes)?;
    if let Some(budget) = &mut usage.budget {
        budget.held = copies()
            .filter_map(|usage| usage.held())
            .min_by_key(|held| (held.only_low, Reverse(held.age_ms)));
    }
    Some(usage)
}

/// The lines of `tidegate status --all`.
pub fn lines(usage: &DataUsage) -> Vec<String> {
    let today = volume(usage.today_bytes);
    let period = volume(usage.period_bytes);
    let received = volume(usage.period_received_bytes);
    let forecast = volume(usage.forecast_bytes);
    let end = match usage.period_ends.map(instant) {
        Some(at) => format!("on {}", at.split(' ').next().unwrap_or_default()),
        None => format!("in {}", duration(usage.period_left_ms)),
    };
    let outlook = match usage.has_forecast {
        true => format!("forecast {forecast} when the period ends {end}"),
        false => format!("the period ends {end}; a forecast needs a day of data"),
    };
    let mut lines =
        vec![format!("{today} today, {period} in this billing period, {received} of it inbound"), outlook];
    if let Some(budget) = usage.budget {
        let granted = match budget.granted_bytes {
            0 => String::new(),
            bytes => format!(" and {} granted", volume(bytes)),
        };
        let rest = match usage.overrun_bytes() {
            0 => format!("{} left", volume(budget.total_bytes() - usage.period_bytes)),
            bytes => format!("EXCEEDED by {}", volume(bytes)),
        };
        lines.push(format!("budget {}{granted}, {rest}", volume(budget.bytes)));
        if budget.pack_delay_ms > 0 {
            lines.push(format!("packs wait up to {} longer", duration(budget.pack_delay_ms)));
        }
    }
    lines.push("with protocol overhead, without the traffic of other programs".to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use tidegate_model::status::{BudgetHold, BudgetStatus, LinkSnapshot};

    use super::*;

    fn usage(period_bytes: u64, held: Option<BudgetHold>) -> DataUsage {
        DataUsage {
            today_bytes: 52_000,
            period_bytes,
            period_received_bytes: 1_200_000,
            forecast_bytes: 17_800_000,
            has_forecast: true,
            period_ends: Some(1_798_761_600_000),
            budget: Some(BudgetStatus { bytes: 20_000_000, held, ..BudgetStatus::default() }),
            ..DataUsage::default()
        }
    }

    #[test]
    fn the_lines_give_the_count_the_forecast_and_what_is_left_of_the_budget() {
        assert_eq!(
            lines(&usage(4_500_000, None))[..3],
            [
                "52 kB today, 4.5 MB in this billing period, 1.2 MB of it inbound",
                "forecast 17.8 MB when the period ends on 2027-01-01",
                "budget 20 MB, 15.5 MB left",
            ]
        );
        assert_eq!(lines(&usage(21_500_000, None))[2], "budget 20 MB, EXCEEDED by 1.5 MB");
        let unset = DataUsage { period_left_ms: 3 * 86_400_000, ..DataUsage::default() };
        assert_eq!(lines(&unset)[1], "the period ends in 3 days; a forecast needs a day of data");
        assert!(lines(&unset)[2].contains("other programs"));
    }

    #[test]
    fn the_links_of_one_bridge_have_one_count_and_a_hold_of_any_of_them_shows() {
        let held = Some(BudgetHold { age_ms: 9, ..BudgetHold::default() });
        let link = |name: &str, usage| LinkSnapshot { name: name.into(), usage, ..LinkSnapshot::default() };
        let links =
            vec![link("dc/a", usage(5, held)), link("dc/b", usage(7, None)), link("other", usage(99, None))];
        let status = Status { links, ..Status::default() };
        assert_eq!((of_bridge(&status, "dc"), of_bridge(&status, "removed")), (Some(usage(7, held)), None));
    }
}
