//! The configurations of the links that run, and how a reload changes them.
//!
//! A link to a central broker that has left the configuration runs on until nothing waits for it. While there
//! is one, [`RunningLinks::check_after`] asks for a call of [`RunningLinks::end_idle`].

use std::cell::RefCell;
use std::time::Duration;

use tidegate_admin::request::reload::{BridgeChange, RemovedBridgeBacklog};
use tidegate_bridge::config::LinkConfig;
use tidegate_model::Now;
use tidegate_net::hub::Hub;
use tracing::info;

use super::tasks::LinkRegistry;
use super::{ReloadPlan, configured, has_idle, unconfigured_links, unsubscribe_old_sessions};

/// Time between two checks whether a link that is not in the configuration any more has become idle.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(5);
/// The time between those checks while a link that drains an old session still gets the same messages as its
/// successor.
const DRAIN_CHECK_EVERY: Duration = Duration::from_millis(100);

/// The links of this process, as they were started.
#[derive(Debug)]
pub struct RunningLinks {
    links: LinkRegistry,
    configs: Vec<LinkConfig>,
}

impl RunningLinks {
    /// Starts links that were [prepared](super::prepare).
    pub async fn start(links: LinkRegistry, configs: Vec<LinkConfig>) -> Self {
        links.start(configs.clone(), &names(&configs)).await;
        Self { links, configs }
    }

    /// When to call [`end_idle`](Self::end_idle). `None`: all links are in the configuration.
    pub fn check_after(&self) -> Option<Duration> {
        let is_waiting = |link: &LinkConfig| link.drains_old_session() && !link.must_unsubscribe();
        let pause = if self.configs.iter().any(is_waiting) { DRAIN_CHECK_EVERY } else { IDLE_CHECK_EVERY };
        self.configs.iter().any(LinkConfig::is_removed).then_some(pause)
    }

    /// Ends the links that are not in the configuration, and for which nothing waits any more.
    pub async fn end_idle(&mut self, hub: &RefCell<Hub>, clock: impl Fn() -> Now) {
        if unsubscribe_old_sessions(&self.links, &mut self.configs) {
            return;
        }
        let now = clock().mono;
        if has_idle(hub.borrow().broker(), &self.configs, |name| self.links.has_drained_primary(name, now)) {
            self.change(hub, clock, &configured(&self.configs)).await;
        }
    }

    /// Makes the links that pause between connection attempts retry at once, after a reload.
    pub fn end_pauses(&self) {
        for link in &self.links.all() {
            link.on_reload();
        }
    }

    /// Replaces the running links by those of `new`, without disturbing unchanged ones. Returns the changes,
    /// and the queues of removed links. The hub's output must be flushed afterwards.
    pub async fn change(
        &mut self,
        hub: &RefCell<Hub>,
        clock: impl Fn() -> Now,
        new: &[LinkConfig],
    ) -> (Vec<BridgeChange>, Vec<RemovedBridgeBacklog>) {
        let links = &self.links;
        let now = clock().mono;
        let has_drained = |name: &str| links.has_drained_primary(name, now);
        let unconfigured = unconfigured_links(hub.borrow().broker(), &self.configs, new, has_drained);
        let mut plan = ReloadPlan::new(&self.configs, &[new, &unconfigured].concat());
        if plan.is_idle() {
            self.configs = plan.links;
            return (plan.changes, Vec::new());
        }
        let for_good = plan.ending_for_good(&self.configs);
        links.end(std::mem::take(&mut plan.ending), &for_good).await;
        let now = clock();
        let waiting = plan.prepare_broker(hub.borrow_mut().broker_mut(), now);
        hub.borrow_mut().finish_turn(now);
        links.reconfigure(plan.links_of(&plan.reconfigured));
        links.start(plan.links_of(&plan.starting), &names(&plan.links)).await;
        for BridgeChange { name, change } in &plan.changes {
            info!(bridge = name, "the bridge is {change}");
        }
        self.configs = plan.links;
        (plan.changes, waiting)
    }
}

fn names(configs: &[LinkConfig]) -> Vec<String> {
    configs.iter().map(|link| link.name.clone()).collect()
}
