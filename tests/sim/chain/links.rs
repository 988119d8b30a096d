//! Sites that change between a free Wi-Fi and a SIM: uplinks.md, "Several uplinks".
//!
//! The model excuses nothing for a change. The checks read what the links encode, so a message that was in flight
//! at a change is not seen again.

use super::setup::Setup;
use super::world::World;
use super::{FIXED, run_all};
use crate::kit::net::interfaces::{Handover, SIM, WIFI};
use crate::kit::{CheckResult, Random, trace};

/// Seeds of `seeds.txt` that failed before sites drew links. They stay the runs that they were.
const SEEDS_BEFORE_LINKS: [u64; 30] = [
    56, 83, 108, 174, 203, 297, 298, 349, 480, 967, 1049, 1064, 1067, 1079, 1146, 1177, 1179, 1209, 1492,
    1621, 1677, 1755, 1829, 1885, 1945, 20480, 20515, 20710, 21351, 21488,
];
/// The messages on a SIM may take so many days' shares of the budget. A period begins with one share, normal
/// priority may borrow what low priority has spent, and a clock that is set can begin another period.
const DAY_SHARES_MAX: u64 = 3;
const DAYS_MIN: u64 = 28;

/// What a site with two links has.
#[derive(Clone, Copy, Debug)]
pub struct Links {
    /// Its budget names the Wi-Fi as unmetered.
    pub is_priced: bool,
    /// The first levels of the topics that have low priority, under `hold_low`.
    pub held: &'static [&'static str],
    /// The link changes in one of so many seconds.
    changes_one_in: u64,
}

impl Links {
    pub fn holds(&self, topic: &str) -> bool {
        self.held.iter().any(|branch| topic.starts_with(branch))
    }

    /// The further keys of its budget.
    pub fn budget_keys(&self) -> String {
        let keys = format!(", unmetered = [\"{WIFI}\"], hold_low = {}", !self.held.is_empty());
        if self.is_priced { keys } else { String::new() }
    }
}

impl Setup {
    /// Gives some sites two links, from a stream of its own.
    pub fn draw_links(&mut self, seed: u64) {
        if FIXED.contains(&seed) || SEEDS_BEFORE_LINKS.contains(&seed) {
            return;
        }
        let random = &mut Random(seed ^ (61 << 32));
        for site in &mut self.sites {
            if !random.one_in(4) {
                continue;
            }
            let is_priced = !random.one_in(5);
            let held: [&[&str]; 4] = [&[], &["logs"], &["logs", "state"], &["logs", "sensors"]];
            let held = if is_priced { *random.pick(&held) } else { &[] };
            site.links = Some(Links { is_priced, held, changes_one_in: *random.pick(&[8, 30, 70]) });
            if is_priced {
                site.budget = site.budget.or(Some(*random.pick(&[3, 12, 5_000])));
            }
        }
    }
}

impl World {
    /// One second's changes of link.
    pub fn change_links(&mut self, random: &mut Random) -> CheckResult {
        for index in 0..self.sites.len() {
            let Some(links) = self.setup.sites[index].links else { continue };
            self.check_price(index)?;
            if random.one_in(links.changes_one_in) {
                let is_on_wifi = self.net.route_of(self.setup.sites[index].host) == Some(WIFI);
                self.change_link(index, if is_on_wifi { SIM } else { WIFI }, random);
            }

            // Draw from a stream of its own, so that the committed seeds keep their other faults.
            let redials = &mut Random(random.0 ^ ((index as u64 + 1) << 32));
            if redials.one_in(2 * links.changes_one_in) {
                self.redial(index, redials.one_in(2));
            }
        }
        Ok(())
    }

    /// The site loses its route, and gets it back with the same address.
    fn redial(&mut self, index: usize, is_forgotten: bool) {
        let host = self.setup.sites[index].host;
        let Some(process) = &mut self.gateways[index].process else { return };
        let now = process.now(&self.net);
        for driver in &mut process.links {
            driver.lose_routes(now);
        }
        if is_forgotten {
            self.net.forget_connections(host);
        }

        let fate = if is_forgotten { "forgotten" } else { "kept" };
        trace(self.net.now, "world", format_args!("{host} dials again, and its connections are {fate}"));
        self.tally.count(format!("redials: connections {fate}"), 1);
    }

    fn change_link(&mut self, index: usize, interface: &'static str, random: &mut Random) {
        let host = self.setup.sites[index].host;
        let handover =
            *random.pick(&[Handover::Stay, Handover::Follow, Handover::AreDropped, Handover::LoseAddress]);
        trace(self.net.now, "world", format_args!("{host} changes to {interface}: {handover:?}"));
        self.tally.count(format!("link changes: {handover:?}"), 1);
        self.net.set_route(host, interface, handover);
    }

    /// The budget holds nothing on the Wi-Fi, and what waits for the Wi-Fi has no age.
    fn check_price(&mut self, index: usize) -> CheckResult {
        let Some(process) = &self.gateways[index].process else { return Ok(()) };
        for link in process.links.iter().map(|driver| driver.status.snapshot()) {
            if link.unmetered && link.usage.held().is_some() {
                return Err(format!(
                    "held: the budget of site {index} holds messages on the Wi-Fi: {link:?}"
                ));
            }
        }
        for bridge in process.overview(&self.net).bridges {
            if bridge.held > 0 && bridge.held == bridge.queued() && bridge.oldest_ms.is_some() {
                return Err(format!(
                    "late: site {index} has only messages that wait for the Wi-Fi: {bridge:?}"
                ));
            }
            self.tally.count("hold_low: seconds with held messages", u64::from(bridge.held > 0));
        }
        Ok(())
    }

    /// Checks the messages with these `numbers`, of which a site has just encoded `bytes` for its SIM.
    pub fn check_metered_send(&mut self, index: usize, numbers: &[usize], bytes: u64) -> CheckResult {
        let site = &self.setup.sites[index];
        let Some(links) = site.links.filter(|links| links.is_priced && !numbers.is_empty()) else {
            return Ok(());
        };
        for message in numbers.iter().map(|number| &self.model.messages[*number]) {
            if links.holds(&message.topic) {
                return Err(format!("metered: site {index} sends a held message over its SIM: {message:?}"));
            }
        }
        self.tally.count("SIM: sends checked", 1);

        // uplink-details.md: a restored store has the count of its backup.
        let state = &mut self.sites[index];
        let Some(left) = state.metered_bytes_left.as_mut().filter(|_| !state.was_restored) else {
            return Ok(());
        };
        *left =
            left.checked_sub(bytes).ok_or_else(|| format!("budget: site {index} has overspent its SIM"))?;
        Ok(())
    }

    /// The bytes of messages that a site may send over its SIM until its budget is lifted.
    pub fn metered_bytes_max(&self, index: usize) -> Option<u64> {
        Some(self.setup.sites[index].budget? * 1_000_000 / DAYS_MIN * DAY_SHARES_MAX)
    }

    /// Each site that holds messages gets its Wi-Fi for good.
    pub fn reach_harbour(&mut self, random: &mut Random) {
        for index in 0..self.sites.len() {
            self.sites[index].metered_bytes_left = None;
            if self.setup.sites[index].links.is_none_or(|links| links.held.is_empty()) {
                continue;
            }
            self.change_link(index, WIFI, random);
            // uplinks.md: that ends the pause after a failed test of the Wi-Fi.
            let Some(process) = &mut self.gateways[index].process else { continue };
            let now = process.now(&self.net);
            for driver in &mut process.links {
                driver.uplink.handle_retry(now);
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_site_with_two_links_loses_nothing_and_sends_no_held_message_over_its_sim() {
    let has_links = |seed: &u64| World::new(*seed).setup.sites.iter().any(|site| site.links.is_some());
    run_all((FIXED.end..).filter(has_links).take(24)).require(&[
        "link changes: Stay",
        "link changes: Follow",
        "link changes: AreDropped",
        "link changes: LoseAddress",
        "redials: connections forgotten",
        "redials: connections kept",
        "hold_low: seconds with held messages",
        "SIM: sends checked",
        "budget: holds messages",
        "pack",
        "sharding",
        "retained values compared",
    ]);
}
