//! The running links. The broker's thread requests their starts and ends through [`LinkRegistry`], and [`serve`] carries
//! those requests out on the background thread. It gives each link its [place](super::place).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidegate_admin::fleet::HealthReporter;
use tidegate_admin::fleet::notify::publish_reports;
use tidegate_admin::report::bridge::LinkSetup;
use tidegate_admin::request::Requester;
use tidegate_bridge::SharedBudgetAccount;
use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::io::port::PortRequests;
use tidegate_bridge::io::{LinkClock, LinkThreads, RuntimeThread, run_link};
use tidegate_bridge::status::{LinkSnapshot, LinkState, LinkStatus};
use tidegate_model::{Mono, SharedSort};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tracing::debug;

use super::place::{LinkPlacement, place_for};

/// Requests that may wait for the background thread.
const REQUESTS_MAX: usize = 4;
/// How long a link that sends fleet reports waits for the first one before it connects.
const FIRST_REPORT_MAX: Duration = Duration::from_secs(2);
/// The silence after which a central broker is assumed to have sent all that waited there.
const SILENCE_MIN: Duration = Duration::from_secs(9);

/// A request from the broker thread to the background thread, which starts and ends the links.
#[derive(Debug)]
pub enum LinkTaskRequest {
    /// Start these links.
    Start(Vec<(LinkConfig, Arc<LinkStatus>)>),
    /// End the links with these names, and reply when they have ended.
    End(Vec<String>, oneshot::Sender<()>),
}

/// All links of this process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LinkRegistry {
    statuses: Arc<Mutex<Vec<Arc<LinkStatus>>>>,
    setups: Arc<Mutex<Vec<LinkSetup>>>,
    requests: mpsc::Sender<LinkTaskRequest>,
    /// Is notified when any link loses its connection.
    pub(crate) outages: Arc<tokio::sync::Notify>,
}

/// Creates the [`LinkRegistry`] for the broker thread, and the receiver of its requests for [`serve`].
pub fn links_channel() -> (LinkRegistry, mpsc::Receiver<LinkTaskRequest>) {
    let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
    (
        LinkRegistry { statuses: Arc::default(), setups: Arc::default(), requests, outages: Arc::default() },
        receiver,
    )
}

impl LinkRegistry {
    /// The statuses of all links, in the order of the configuration.
    pub fn all(&self) -> Vec<Arc<LinkStatus>> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<LinkStatus>>> {
        // Ignore a poisoned mutex: no code can panic while the list of statuses is half changed.
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The links' configurations, as operators see them.
    pub(crate) fn setups(&self) -> MutexGuard<'_, Vec<LinkSetup>> {
        self.setups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_setup(&self, config: &LinkConfig) {
        let mut setups = self.setups();
        setups.retain(|old| old.name != config.name);
        setups.push(config.into());
    }

    /// Starts links. `names` are those of all links from now on, in their order.
    pub async fn start(&self, configs: Vec<LinkConfig>, names: &[String]) {
        for config in &configs {
            self.record_setup(config);
        }
        self.setups().retain(|setup| names.contains(&setup.name));
        let mut accounts: BTreeMap<String, SharedBudgetAccount> = self
            .all()
            .iter()
            .map(|old| (old.snapshot().bridge().to_owned(), old.account().clone()))
            .collect();
        let started: Vec<_> = configs
            .into_iter()
            .map(|config| {
                let account = accounts.entry(config.bridge().to_owned()).or_default().clone();
                let status = Arc::new(
                    LinkStatus::new(&config.name).with_account(account).notifying(Arc::clone(&self.outages)),
                );
                (config, status)
            })
            .collect();
        let name_of = |status: &Arc<LinkStatus>| status.snapshot().name;
        let mut all = self.all();
        all.retain(|old| !started.iter().any(|(config, _)| config.name == name_of(old)));
        all.extend(started.iter().map(|(_, status)| Arc::clone(status)));
        all.retain(|status| names.contains(&name_of(status)));
        all.shared_sort_by_key(|status| names.iter().position(|name| *name == name_of(status)));
        *self.lock() = all;
        // Ask the background thread to start the links. Ignore a closed channel: the process is shutting down.
        let _ = self.requests.send(LinkTaskRequest::Start(started)).await;
    }

    /// Gives running links new configurations without a restart. Each must be one that its link [can
    /// become](LinkConfig::can_become).
    pub fn reconfigure(&self, configs: impl IntoIterator<Item = LinkConfig>) {
        let all = self.all();
        for config in configs {
            if let Some(link) = all.iter().find(|link| link.snapshot().name == config.name) {
                self.record_setup(&config);
                link.reconfigure(config);
            }
        }
    }

    /// Whether the named link is connected to its primary central broker.
    pub(crate) fn is_at_primary(&self, name: &str) -> bool {
        let is_it = |link: LinkSnapshot| link.name == name && link.state == LinkState::Up && link.at_home;
        self.all().iter().map(|status| status.snapshot()).any(is_it)
    }

    /// Whether the named link is connected to its primary, and has received all messages that waited there.
    pub(crate) fn has_drained_primary(&self, name: &str, now: Mono) -> bool {
        let all = self.all();
        let own = all.iter().find(|link| link.snapshot().name == name);
        self.is_at_primary(name) && own.is_some_and(|link| link.silence(now) >= SILENCE_MIN)
    }

    /// Ends links and waits until they have disconnected. Those in `for_good` also end their session at the
    /// central broker.
    pub async fn end(&self, names: Vec<String>, for_good: &[String]) {
        for status in self.all() {
            if for_good.contains(&status.snapshot().name) {
                status.end_for_good();
            }
        }
        let (ended, response) = oneshot::channel();
        // Ask the background thread to end the links, and wait. A closed channel means that the process is
        // shutting down.
        if self.requests.send(LinkTaskRequest::End(names, ended)).await.is_ok() {
            let _ = response.await;
        }
    }
}

/// What all links share.
#[derive(Debug)]
pub struct LinkContext {
    /// Where links ask for a port.
    pub ports: PortRequests,
    /// The clock for their timers.
    pub clock: LinkClock,
    /// Requests to the broker, for fleet reports.
    pub broker: Requester,
    /// The thread of the broker and the local clients.
    pub event_thread: RuntimeThread,
}

#[derive(Debug)]
struct Running {
    name: String,
    place: LinkPlacement,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Running {
    fn start(
        config: LinkConfig,
        status: Arc<LinkStatus>,
        place: LinkPlacement,
        context: &LinkContext,
    ) -> Self {
        debug!(bridge = config.name, ?place, "the bridge starts");
        let threads = match place {
            LinkPlacement::EventThread => {
                LinkThreads { link: context.event_thread.clone(), background: RuntimeThread::current() }
            }
            LinkPlacement::BackgroundThread => LinkThreads::current(),
        };

        let broker = context.broker.clone();
        let (stop, stopped) = watch::channel(false);
        let name = config.name.clone();
        let reports = config.presence.as_ref().filter(|presence| presence.health.is_some());
        let reporter = reports.map(|presence| HealthReporter::new(name.clone(), presence.every));
        let link = run_link(
            config,
            context.ports.clone(),
            Arc::clone(&status),
            context.clock,
            threads,
            stopped.clone(),
        );
        let task = tokio::task::spawn_local(async move {
            let Some(reporter) = reporter else { return link.await };
            let (first, reported) = oneshot::channel();
            let link = async {
                // Wait briefly for the first health report before connecting, so that it is sent before the backlog.
                let _first_report = tokio::time::timeout(FIRST_REPORT_MAX, reported).await;
                link.await;
            };
            tokio::join!(publish_reports(broker, status, reporter, first, stopped), link);
        });
        Self { name, place, stop, task }
    }
}

/// Stops the links concurrently, and waits until all have ended.
async fn end(links: Vec<Running>) {
    for link in &links {
        // Signal the link to stop. Ignore the error, which means that it has ended already.
        let _ = link.stop.send(true);
    }
    for link in links {
        // Wait for the link's task. Ignore its result, since a panic would have aborted the process.
        let _ = link.task.await;
    }
}

/// Carries requests out until `stop` becomes true; then it ends all links.
pub async fn serve(
    mut requests: mpsc::Receiver<LinkTaskRequest>,
    context: LinkContext,
    mut stop: watch::Receiver<bool>,
) {
    let mut running: Vec<Running> = Vec::new();
    loop {
        let request = tokio::select! {
            request = requests.recv() => request,
            _ = stop.wait_for(|stopped| *stopped) => None,
        };
        match request {
            Some(LinkTaskRequest::Start(links)) => {
                for (config, status) in links {
                    let place = place_for(&config, running.iter().map(|link| link.place));
                    running.push(Running::start(config, status, place, &context));
                }
            }
            Some(LinkTaskRequest::End(names, ended)) => {
                let (over, others) = running.into_iter().partition(|link| names.contains(&link.name));
                running = others;
                end(over).await;
                let _ = ended.send(());
            }
            None => return end(running).await,
        }
    }
}
