//! The end of the budgets of a run: the count is compared with the uplink's, and an operator grants plenty.

use super::world::World;
use crate::kit::{CheckResult, SECOND};

const PLENTY_BYTES: u64 = 10_000_000_000;
/// A crash takes the part of the count that was not written yet.
const COUNTED_PERCENT_MIN: u64 = 90;

impl World {
    /// All gateways run.
    pub fn lift_budgets(&mut self) -> CheckResult {
        for (index, site) in
            self.setup.sites.clone().iter().enumerate().filter(|(_, site)| site.budget.is_some())
        {
            self.run(5 * SECOND)?;
            let process = self.gateways[index].process.as_mut().unwrap();
            let is_held = process.links.iter().any(|link| link.status.snapshot().usage.held().is_some());
            self.tally.count("budget: holds messages", u64::from(is_held));
            // several-brokers.md: a change of the list waits only some minutes for a backlog that stands still.
            let changed_at = self.sites[index].list_changed_at.filter(|_| is_held);
            for message in self.model.sent(index).filter(|message| message.sent_at < changed_at) {
                message.excuses.order = true;
            }
            let now = process.now(&self.net);
            let (usage, _) = process.links[0].status.account().grant(PLENTY_BYTES, now.wall).unwrap();
            for driver in &mut process.links {
                driver.uplink.link.handle_retry(now);
            }
            // The gateway does not see what a peer sends to a connection that it has closed.
            let carried = self.net.carried_while_open(site.host);
            // uplink-details.md: a restored store has the count of its backup.
            if usage.period_bytes * 100 < carried * COUNTED_PERCENT_MIN && !self.sites[index].was_restored {
                return Err(format!(
                    "count: site {index} has {usage:?}, and its uplink has carried {carried}"
                ));
            }
        }
        Ok(())
    }
}
