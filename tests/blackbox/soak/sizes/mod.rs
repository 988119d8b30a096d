//! Sizes that multiply. A seed draws a board, a configuration of the manual and two or three quantities near
//! their limits, and crosses them with subscriptions, reloads, kills and moves on the real program.
//!
//! The gateway never exits, its memory stays within the total of `tidegate check` and its documented omissions,
//! and each acknowledged message arrives whole or is counted as lost. In the campaign, a small client also never
//! waits for [`WAIT_MAX`].

mod clients;
mod plan;
mod probe;
mod site;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use super::{mib, parameter};
use crate::harness::{PATIENCE, eventually};
use clients::{Cameras, Consumer, Role, each_at_once};
use plan::{Action, Plan, retained_within};
use probe::Probe;
use site::Site;

const WAIT_MAX: Duration = Duration::from_secs(5);
/// The seeds of the small form. They have each configuration, and the last one has many retained pictures.
const SUITE_SEEDS: std::ops::Range<u64> = 5..9;
/// Offline consumers that log in at a time.
const VISITORS_MAX: usize = 25;

/// One seed's gateway with its clients.
struct Run {
    plan: Plan,
    probe: Probe,
    site: Site,
    cameras: Cameras,
    online: Vec<Consumer>,
    offline: Vec<Consumer>,
    /// The numbers of the acknowledged messages, which each consumer is owed.
    owed: Vec<u64>,
    /// The numbers of the acknowledged retained messages. `None` until they are published.
    retained: Option<Vec<u64>>,
}

impl Run {
    fn begin(plan: Plan) -> Self {
        let site = Site::start(&plan);
        let consumers = |role, count| (0..count).map(move |number| (role, number));
        let online = consumers(Role::Persistent, plan.clients / 2 + 1)
            .chain(consumers(Role::Clean, plan.clients / 2))
            .chain(consumers(Role::Shared, plan.shared))
            .chain(consumers(Role::Datacenter, 1));
        let offline = consumers(Role::Offline, plan.offline).chain(consumers(Role::Worker, plan.queues));
        let consumer = |(role, number)| Consumer::new(role, number, plan.qos, &site);
        let mut online: Vec<_> = online.map(consumer).collect();
        let mut offline: Vec<_> = offline.map(consumer).collect();

        for visitors in offline.chunks_mut(VISITORS_MAX) {
            each_at_once(visitors, Consumer::leave_session);
        }
        each_at_once(&mut online, Consumer::connect);

        let cameras = Cameras::new(&plan, &site);
        let probe = Probe::start(&site);
        Self { plan, probe, site, cameras, online, offline, owed: Vec::new(), retained: None }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Publish => self.publish_to_readers(),
            Action::Stall => self.publish(),
            Action::Subscribe => self.subscribe(),
            Action::Reconnect => {
                self.publish();
                self.reconnect();
            }
            Action::Reload => {
                self.retain();
                self.site.add_bridge();
            }
            Action::Kill => self.kill(),
            Action::Restart => {
                self.probe.pause();
                self.site.stop();
                self.start_again();
            }
            Action::Move => {
                self.site.command(&["queue", "move", "jobs-0", "--to", "aside"]);
                self.site.command(&["queue", "move", "aside", "--to", "jobs-0"]);
            }
        }
        self.catch_up();
    }

    /// Publishes while no consumer reads.
    fn publish(&mut self) {
        let acknowledged = self.cameras.publish(self.plan.burst, &AtomicUsize::new(0));
        assert_eq!(acknowledged.len(), self.plan.burst, "acknowledged messages");
        self.owed.extend(acknowledged);
    }

    fn publish_to_readers(&mut self) {
        let mut readers = std::mem::take(&mut self.online);
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| each_at_once(&mut readers, |reader| reader.read_until(|_| is_over.load(Relaxed))));
            self.publish();
            is_over.store(true, Relaxed);
        });
        self.online = readers;
    }

    /// Publishes the retained messages, once in a run.
    fn retain(&mut self) -> Vec<u64> {
        let retained = self.retained.get_or_insert_with(|| self.cameras.retain(self.plan.retained));
        // A small board has a lower limit than the plan assumes, and rejects the rest.
        let fitting = retained_within(self.site.retained_bytes_max(), self.plan.payload_bytes);
        let expected = self.plan.retained.min(fitting);
        assert!(
            expected == 0 || retained.len() * 2 > expected,
            "only {} messages are retained",
            retained.len()
        );
        retained.clone()
    }

    /// New clients subscribe to all retained messages at once.
    fn subscribe(&mut self) {
        let retained = self.retain();
        let viewer = |number| Consumer::new(Role::Viewer, number, self.plan.qos, &self.site);
        let mut viewers: Vec<_> = (0..self.plan.viewers).map(viewer).collect();
        each_at_once(&mut viewers, |viewer| {
            viewer.connect();
            viewer.read_until(|viewer| viewer.lacks(&retained) == 0);
            assert_eq!(viewer.lacks(&retained), 0, "retained messages that a new subscription lacks");
            viewer.end_session();
        });
    }

    /// Kills the gateway when half of a burst is acknowledged.
    fn kill(&mut self) {
        let progress = AtomicUsize::new(0);
        let burst = self.plan.burst;
        let acknowledged = std::thread::scope(|scope| {
            let publishing = scope.spawn(|| self.cameras.publish(burst, &progress));
            let is_half_done = || (progress.load(Relaxed) * 2 >= burst).then_some(()).ok_or_else(String::new);
            eventually("half of the acknowledgements", PATIENCE, is_half_done);
            self.probe.pause();
            self.site.kill();
            publishing.join().unwrap()
        });
        self.owed.extend(acknowledged);
        self.start_again();
    }

    fn start_again(&mut self) {
        self.site.restart();
        self.probe.follow(&self.site);
        self.reconnect();
    }

    /// Each online consumer loses its connection, with all that it has not read, and connects again.
    fn reconnect(&mut self) {
        each_at_once(&mut self.online, |consumer| {
            consumer.excuse_if_clean(&self.owed);
            consumer.connect();
        });
    }

    fn catch_up(&mut self) {
        let owed = &self.owed;
        each_at_once(&mut self.online, |consumer| consumer.read_until(|consumer| consumer.lacks(owed) == 0));
        self.site.assert_runs();
    }

    /// Lets the offline consumers fetch their messages, and checks the promises. Returns the figures.
    fn finish(mut self, checks_time: bool) -> String {
        let owed = &self.owed;
        for visitors in self.offline.chunks_mut(VISITORS_MAX) {
            each_at_once(visitors, |visitor| {
                visitor.connect();
                visitor.read_until(|visitor| visitor.lacks(owed) == 0);
                visitor.disconnect();
            });
        }
        let missing: usize =
            self.online.iter().chain(&self.offline).map(|consumer| consumer.lacks(owed)).sum();
        self.site.command(&["store", "verify"]);
        let seen = self.probe.finish();
        self.site.stop();

        let counted = self.site.counted_losses();
        assert!(missing as u64 <= counted, "{missing} deliveries are missing, {counted} are counted");
        let allowed = self.site.memory_total() + self.plan.omitted_bytes();
        let figures = format!(
            "{} acknowledged, {missing} missing, {:.0} of {:.0} MiB, longest wait {:.1?}",
            owed.len(),
            mib(seen.memory),
            mib(allowed),
            seen.wait
        );
        assert!(seen.memory > 0 && seen.memory <= allowed, "too much memory: {figures}");
        assert!(!checks_time || seen.wait < WAIT_MAX, "a small client has waited: {figures}");
        figures
    }
}

/// The seeds that `TIDEGATE_SIZE_SEEDS` names as `from..to`.
fn campaign_seeds() -> Option<std::ops::Range<u64>> {
    let text: String = parameter("TIDEGATE_SIZE_SEEDS")?;
    let (from, to) = text.split_once("..").expect("TIDEGATE_SIZE_SEEDS is from..to");
    Some(from.parse().unwrap()..to.parse().unwrap())
}

#[test]
#[ignore = "slow"]
fn no_product_of_permitted_sizes_stops_the_gateway() {
    let campaign = campaign_seeds();
    let is_campaign = campaign.is_some();
    let mut failed = Vec::new();
    for seed in campaign.unwrap_or(SUITE_SEEDS) {
        let plan = Plan::draw(seed);
        eprintln!("seed {seed}: {plan:?}");
        let begun = Instant::now();
        let outcome = std::panic::catch_unwind(|| {
            let actions = plan.actions.clone();
            let mut run = Run::begin(plan);
            for action in actions {
                run.act(action);
            }
            run.finish(is_campaign)
        });
        match outcome {
            Ok(figures) => eprintln!("seed {seed}: {figures}; {:.1?}", begun.elapsed()),
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}
