//! The demo's script: both brokers, the uplink between them, the devices, and what happens to them one after
//! the other.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use tidegate_model::status::Status;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::DemoArgs;
use super::checker::{DeliveryChecker, MessageCounts};
use super::client::{self, PublishRate};
use super::device::{CentralConsumer, SharedChecker, SimulatedDevice};
use super::display::{DemoDisplay, DemoOutcome, StoreWriteCounters};
use super::picture::ScriptEvent;
use super::process::{BrokerProcess, free_addresses};
use super::proxy::UplinkProxy;

/// Milliseconds that the backlog gets to drain after the devices stopped.
pub(crate) const DRAIN_MILLIS_MAX: u64 = 30_000;

/// Milliseconds that the consumer gets to subscribe, and the bridge to connect for the first time.
const SETUP_MILLIS_MAX: u64 = 10_000;

/// Interval of progress updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// How long the gateway stays down after its kill.
const DOWN: Duration = Duration::from_secs(1);

/// Missing messages that a failure names.
const EXAMPLES_MAX: usize = 10;

/// Shares of the publishing time in percent: all well, uplink cut, gateway restarted with the uplink still
/// cut. The rest follows the uplink's repair.
const NORMAL_PERCENT: u64 = 25;
const CUT_PERCENT: u64 = 25;
const RESTARTED_PERCENT: u64 = 25;

/// Plays the whole script in `folder`, with brokers that are processes of `program`.
///
/// # Errors
/// When something other than the outcome goes wrong: a process does not start or ends by itself, a folder
/// cannot be written.
pub async fn play(args: &DemoArgs, folder: &Path, program: &Path) -> anyhow::Result<DemoOutcome> {
    let mut stage = Stage::set_up(args, folder, program.to_owned()).await?;
    let share = |percent: u64| Duration::from_millis(args.seconds * 10 * percent);
    stage.screen.begin();
    stage.connect_devices(args);
    stage.watch(share(NORMAL_PERCENT), |_| false).await?;
    stage.proxy.cut();
    stage.screen.event(ScriptEvent::Cut);
    stage.watch(share(CUT_PERCENT), |_| false).await?;
    stage.kill_and_restart().await?;
    stage.watch(share(RESTARTED_PERCENT), |_| false).await?;
    stage.proxy.repair();
    stage.screen.event(ScriptEvent::Repaired);
    stage.checker.lock().begin_drain(Instant::now());
    let rest = share(100 - NORMAL_PERCENT - CUT_PERCENT - RESTARTED_PERCENT);
    stage.watch(rest, |_| false).await?;
    stage.publishing.send_replace(false);
    stage.screen.event(ScriptEvent::Stopped);
    let drain_max = Duration::from_millis(DRAIN_MILLIS_MAX);
    stage.watch(drain_max, MessageCounts::is_drained).await?;
    stage.wait_until_empty().await?;
    stage.finish(args).await
}

/// Everything that runs. It all stops on drop.
struct Stage {
    program: PathBuf,
    gateway: BrokerProcess,
    datacenter: BrokerProcess,
    proxy: UplinkProxy,
    clients: JoinSet<()>,
    checker: SharedChecker,
    publishing: watch::Sender<bool>,
    screen: DemoDisplay,
    latest: Option<Status>,
    queued_max: u64,
    written: StoreWriteCounters,
    restart: Duration,
}

impl Stage {
    async fn set_up(args: &DemoArgs, folder: &Path, program: PathBuf) -> anyhow::Result<Self> {
        let [gateway, datacenter] = free_addresses()?;
        let mut datacenter = BrokerProcess::prepare(folder, "datacenter", datacenter, None)?;
        let proxy = UplinkProxy::start(datacenter.address()).await.context("opening the uplink")?;
        let mut gateway = BrokerProcess::prepare(folder, "gateway", gateway, Some(proxy.address()))?;
        let mut screen = DemoDisplay::stdout(args);
        screen.say(&introduction(args, &gateway, &datacenter));
        datacenter.start(&program)?;
        datacenter.wait_until_ready().await?;
        gateway.start(&program)?;
        gateway.wait_until_ready().await?;
        let mut stage = Self {
            program,
            gateway,
            datacenter,
            proxy,
            clients: JoinSet::new(),
            checker: SharedChecker::new(DeliveryChecker::new(usize::from(args.devices))),
            publishing: watch::channel(true).0,
            screen,
            latest: None,
            queued_max: 0,
            written: StoreWriteCounters::default(),
            restart: Duration::ZERO,
        };
        stage.connect_consumer().await?;
        stage.wait_for_bridge().await?;
        Ok(stage)
    }

    async fn connect_consumer(&mut self) -> anyhow::Result<()> {
        let (subscribed, mut granted) = watch::channel(false);
        let consumer = CentralConsumer::new(self.checker.clone(), subscribed);
        self.clients.spawn(client::run(self.datacenter.address(), consumer, None, 0));
        let granted = granted.wait_for(|granted| *granted);
        tokio::time::timeout(Duration::from_millis(SETUP_MILLIS_MAX), granted)
            .await
            .context("the central broker did not grant the consumer's subscription in time")??;
        Ok(())
    }

    /// Waits for the bridge to connect, so that the first phase shows messages passing through. A timeout is
    /// not an error.
    async fn wait_for_bridge(&mut self) -> anyhow::Result<()> {
        let end = Instant::now() + Duration::from_millis(SETUP_MILLIS_MAX);
        while Instant::now() < end {
            self.poll_status().await?;
            let is_up = |status: &Status| status.links.iter().any(|link| link.connected_since.is_some());
            if self.latest.as_ref().is_some_and(is_up) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self.screen.say("the bridge is not connected yet; continuing without it");
        Ok(())
    }

    fn connect_devices(&mut self, args: &DemoArgs) {
        for index in 0..usize::from(args.devices) {
            let device = SimulatedDevice::new(index, self.checker.clone());
            let pace = PublishRate { per_second: args.rate, publishing: self.publishing.subscribe() };
            let seed = u64::from(std::process::id()) << 32 | index as u64;
            self.clients.spawn(client::run(self.gateway.address(), device, Some(pace), seed));
        }
    }

    /// Shows progress until `time` has passed or `done` holds.
    async fn watch(&mut self, time: Duration, done: impl Fn(&MessageCounts) -> bool) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        loop {
            self.poll_status().await?;
            let tally = self.show();
            let left = end.saturating_duration_since(Instant::now());
            if done(&tally) || left.is_zero() {
                return Ok(());
            }
            tokio::time::sleep(left.min(PROGRESS_INTERVAL)).await;
        }
    }

    /// Waits briefly for the gateway's queue to empty. The central broker's last acknowledgements are still
    /// in flight when every message has arrived.
    async fn wait_until_empty(&mut self) -> anyhow::Result<()> {
        let end = Instant::now() + DOWN;
        while self.queued() != Some(0) && Instant::now() < end {
            tokio::time::sleep(PROGRESS_INTERVAL / 4).await;
            self.poll_status().await?;
        }
        self.show();
        Ok(())
    }

    async fn poll_status(&mut self) -> anyhow::Result<()> {
        self.gateway.check_alive()?;
        self.datacenter.check_alive()?;
        self.latest = self.gateway.status().await.ok();
        self.queued_max = self.queued_max.max(self.queued().unwrap_or(0));
        Ok(())
    }

    fn queued(&self) -> Option<u64> {
        self.latest.as_ref().map(|status| status.queues_total.messages)
    }

    fn show(&mut self) -> MessageCounts {
        let tally = self.checker.lock().tally();
        self.screen.progress(tally, self.queued());
        tally
    }

    async fn kill_and_restart(&mut self) -> anyhow::Result<()> {
        self.add_written().await;
        self.gateway.kill().await.context("killing the gateway")?;
        self.latest = None;
        self.show();
        self.screen.event(ScriptEvent::Killed);
        // Keep the gateway down long enough for the user to see it in the picture.
        let end = Instant::now() + DOWN;
        while Instant::now() < end {
            self.show();
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        self.gateway.start(&self.program)?;
        self.restart = self.gateway.wait_until_ready().await?;
        self.poll_status().await?;
        self.show();
        self.screen.event(ScriptEvent::Restarted);
        Ok(())
    }

    /// Adds the store counters of the gateway's current process to `written`.
    async fn add_written(&mut self) {
        if let Ok(status) = self.gateway.status().await {
            self.written.bytes += status.store.bytes_written_total();
            self.written.syncs += status.store.syncs_total();
            self.written.messages += status.store.messages_enqueued;
        }
    }

    async fn finish(mut self, args: &DemoArgs) -> anyhow::Result<DemoOutcome> {
        self.add_written().await;
        let peak_memory = self.gateway.peak_memory();
        // Stop the simulated clients first, so that the counts are final.
        self.clients.shutdown().await;
        self.gateway.kill().await.context("stopping the gateway")?;
        self.datacenter.kill().await.context("stopping the central broker")?;
        let outcome = {
            let checker = self.checker.lock();
            DemoOutcome {
                devices: usize::from(args.devices),
                tally: checker.tally(),
                examples_of_missing: checker.examples_of_missing(EXAMPLES_MAX),
                peak_memory,
                written: self.written,
                queued_max: self.queued_max,
                restart: self.restart,
                drain: checker.drain_time(),
                duration: self.screen.elapsed(),
            }
        };
        self.screen.end(&outcome);
        Ok(outcome)
    }
}

fn introduction(args: &DemoArgs, gateway: &BrokerProcess, datacenter: &BrokerProcess) -> String {
    format!(
        "{} devices send {} messages a second for {} s. Watch the gateway's backlog.\n\
         gateway mqtt://{}  central broker mqtt://{}\n",
        args.devices,
        u64::from(args.devices) * u64::from(args.rate),
        args.seconds,
        gateway.address(),
        datacenter.address(),
    )
}
