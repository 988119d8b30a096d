//! One process of the real program: store, hub, broker, links, reloads and status. Only what the crate
//! `driver` does with sockets, threads and timers is written again here.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use tidegate_admin::Overview;
use tidegate_bridge::config::LinkConfig;
use tidegate_broker::Broker;
use tidegate_driver::StatusReporter;
use tidegate_driver::links::tasks::{LinkTaskRequest, links_channel};
use tidegate_driver::links::{self, RunningLinks};
use tidegate_model::time::{StartupClocks, SystemDate};
use tidegate_model::{ClientEvent, ConnId, Mono, Now, Protocol, RecoveredState, Timeline};
use tidegate_net::hub::Hub;
use tidegate_settings::Settings;
use tidegate_store::simulation::InlineStore;
use tokio::sync::{mpsc, oneshot};

use super::link::{Io, LinkDriver, LinkFaults};
use super::net::{Host, Net, Read, Socket};
use super::{Random, hub};

/// How long a batch that nobody waits for may linger, in milliseconds.
const LINGER_MILLIS: u64 = 500;
/// The longest commit, in microseconds.
pub const COMMIT_MICROS_MAX: u64 = 30_000;
/// Rounds at one instant after which the process counts as spinning.
const ROUNDS_MAX: usize = 100_000;

/// The running links with the time of their next idle check, or the reload that owns them meanwhile.
enum Reloader {
    Idle(RunningLinks, Option<Mono>),
    Busy(Pin<Box<dyn Future<Output = RunningLinks>>>),
}

pub struct Process {
    pub store: InlineStore,
    pub links: Vec<LinkDriver>,
    /// Events for the ports that a simulation has opened itself, until it takes them.
    pub port_events: Vec<ClientEvent>,
    /// Why the store has failed.
    pub failure: Option<String>,
    /// The status is sampled no more often, in milliseconds. For runs of months.
    pub sample_millis_min: u64,
    /// The hub's timers wake it no sooner after a step, since a resend of retained values polls behind a backlog.
    pub timer_millis_min: u64,
    host: Host,
    hub: Rc<RefCell<Hub>>,
    /// When it was started, in the time of the network.
    started: u64,
    timeline: Timeline,
    now: Rc<Cell<Now>>,
    random: Random,
    sockets: BTreeMap<ConnId, Socket>,
    reporter: StatusReporter,
    reloader: Option<Reloader>,
    reload: Option<Vec<LinkConfig>>,
    requests: mpsc::Receiver<LinkTaskRequest>,
    ending: Option<(Vec<String>, oneshot::Sender<()>)>,
    commit_at: Option<Mono>,
    sample_at: Mono,
    is_stopping: bool,
}

impl Process {
    pub fn start(
        (host, net): (Host, &mut Net),
        mut settings: Settings,
        (store, recovered): (InlineStore, RecoveredState),
        clocks: StartupClocks,
        mut random: Random,
    ) -> Self {
        let mut broker = Broker::new(settings.limits.clone(), random.number());
        broker.set_id_run(random.number());
        let timeline = broker.resume_time(&recovered, clocks);
        let now = timeline.at(Mono(0));
        broker.restore(recovered, now).expect("what was stored can be read");
        links::recall(&broker, &mut settings.bridges);
        links::prepare(&mut broker, &mut settings.bridges, now);
        broker.set_expected(settings.expected_devices(&Default::default()), now);
        broker.set_presence(&settings.limits, now);
        let (links, requests) = links_channel();
        let reporter = StatusReporter::without_io(&settings, links.clone());
        let Poll::Ready(running) = poll(pin!(RunningLinks::start(links, settings.bridges))) else {
            unreachable!("the first order finds room")
        };
        net.listen(host);
        Self {
            store,
            links: Vec::new(),
            port_events: Vec::new(),
            failure: None,
            sample_millis_min: 0,
            timer_millis_min: 0,
            host,
            hub: Rc::new(RefCell::new(Hub::new(broker, settings.limits))),
            started: net.now,
            timeline,
            now: Rc::new(Cell::new(now)),
            random,
            sockets: BTreeMap::new(),
            reporter,
            reloader: Some(Reloader::Idle(running, None)),
            reload: None,
            requests,
            ending: None,
            commit_at: None,
            sample_at: Mono(0),
            is_stopping: false,
        }
    }

    pub fn now(&self, net: &Net) -> Now {
        self.timeline.at(Mono(net.now - self.started))
    }

    pub fn hub(&self) -> RefMut<'_, Hub> {
        self.hub.borrow_mut()
    }

    /// What `tidegate status` shows.
    pub fn overview(&self, net: &Net) -> Overview {
        let hub = self.hub.borrow();
        hub.broker().check();
        self.reporter.overview(&hub, None, self.now(net))
    }

    /// What `tidegate reload` does with bridges.
    pub fn reload(&mut self, bridges: Vec<LinkConfig>) {
        self.reload = Some(bridges);
    }

    pub fn is_reloading(&self) -> bool {
        self.reload.is_some() || matches!(self.reloader, Some(Reloader::Busy(_)))
    }

    /// SIGTERM.
    pub fn begin_stop(&mut self, net: &Net) {
        let now = self.now(net);
        for link in &mut self.links {
            link.begin_stop(now);
        }
        self.is_stopping = true;
    }

    /// The links have stopped, so that [`finish_stop`](Self::finish_stop) may follow.
    pub fn may_finish_stop(&self) -> bool {
        self.is_stopping && self.links.is_empty()
    }

    /// Disconnects the clients, and submits what is left.
    pub fn finish_stop(&mut self, net: &mut Net) {
        let now = self.now(net);
        self.hub.borrow_mut().shutdown(now);
        while self.flush(net, now) {}
    }

    pub fn sockets(&self) -> impl Iterator<Item = Socket> {
        self.sockets.values().copied().chain(self.links.iter().flat_map(LinkDriver::sockets))
    }

    /// In the time of the network.
    pub fn next_deadline(&self) -> u64 {
        let check = match &self.reloader {
            Some(Reloader::Idle(_, at)) if !self.is_stopping => *at,
            _ => None,
        };
        let soonest = self.now.get().mono.plus_millis(self.timer_millis_min);
        let timer = self
            .hub
            .borrow()
            .next_deadline()
            .map(|at| if self.timer_millis_min > 0 { at.max(soonest) } else { at });
        let own = [timer, self.commit_at, check].into_iter();
        let all = own.chain(self.links.iter().map(LinkDriver::next_deadline)).flatten();
        self.started + all.fold(self.sample_at, Mono::min).0
    }

    /// Does all that can be done at this instant.
    pub fn step(&mut self, net: &mut Net, system: SystemDate, faults: &mut LinkFaults) {
        let now = self.now(net);
        self.now.set(now);
        self.handle_time(system, now);
        for _ in 0..ROUNDS_MAX {
            if !(self.reconfigure(now)
                | self.read(net, now)
                | self.step_links(net, now, faults)
                | self.flush(net, now))
            {
                return;
            }
        }
        panic!("{} spins", self.host);
    }

    fn handle_time(&mut self, system: SystemDate, now: Now) {
        let mut hub = self.hub.borrow_mut();
        hub::follow_date(hub.broker_mut(), system, now);
        if self.sample_at <= now.mono {
            let millis = self.reporter.sample(&mut hub, now).as_millis() as u64;
            self.sample_at = now.mono.plus_millis(millis.max(self.sample_millis_min));
            self.store.check_disk();
        }
        if self.commit_at.take_if(|at| *at <= now.mono).is_some() {
            self.store.turn(true);
            self.store.serve_loads();
            self.store.run_checkpoint(None);
        }
        hub::handle_store_events(&mut hub, &self.store, &mut self.failure, now);
        if hub.next_deadline().is_some_and(|at| at <= now.mono) {
            hub.tick(now);
        }
    }

    /// Goes on with a reload, or with ending links that have left the configuration.
    fn reconfigure(&mut self, now: Now) -> bool {
        if self.is_stopping {
            return false;
        }
        let check_at =
            |running: &RunningLinks| Some(now.mono.plus_millis(running.check_after()?.as_millis() as u64));
        self.reloader = Some(match self.reloader.take().unwrap() {
            Reloader::Idle(mut running, at)
                if self.reload.is_some() || at.is_some_and(|at| at <= now.mono) =>
            {
                let hub = Rc::clone(&self.hub);
                let now = Rc::clone(&self.now);
                let new = self.reload.take();
                self.reloader = Some(Reloader::Busy(Box::pin(async move {
                    match new {
                        Some(new) => drop(running.change(&hub, || now.get(), &new).await),
                        None => running.end_idle(&hub, || now.get()).await,
                    }
                    running
                })));
                return true;
            }
            Reloader::Idle(running, at) => {
                let at = at.or_else(|| check_at(&running));
                Reloader::Idle(running, at)
            }
            Reloader::Busy(mut reload) => match poll(reload.as_mut()) {
                Poll::Ready(running) => {
                    let at = check_at(&running);
                    Reloader::Idle(running, at)
                }
                Poll::Pending => Reloader::Busy(reload),
            },
        });
        self.take_request(now)
    }

    fn take_request(&mut self, now: Now) -> bool {
        let runs = |names: &[String]| self.links.iter().any(|link| names.contains(&link.config.name));
        if let Some((_, ended)) = self.ending.take_if(|(names, _)| !runs(names)) {
            return ended.send(()).is_ok();
        }
        match self.requests.try_recv() {
            Ok(LinkTaskRequest::Start(links)) => {
                let start = |(config, status)| LinkDriver::new(config, status, self.random.number());
                self.links.extend(links.into_iter().map(start));
            }
            Ok(LinkTaskRequest::End(names, ended)) => {
                let ending = self.links.iter_mut().filter(|link| names.contains(&link.config.name));
                for link in ending {
                    link.begin_stop(now);
                }
                self.ending = Some((names, ended));
            }
            Err(_) => return false,
        }
        true
    }

    fn read(&mut self, net: &mut Net, now: Now) -> bool {
        let mut hub = self.hub.borrow_mut();
        while let Some(socket) = net.accept(self.host) {
            let id = hub::open(&mut hub, Protocol::Mqtt, now).unwrap();
            self.sockets.insert(id, socket);
        }
        let mut has_read = false;
        for (id, socket) in &self.sockets {
            if hub.is_blocked(*id) || hub.is_ending(*id) || hub.pending_acks_are_full() {
                continue;
            }
            match net.read(*socket) {
                Read::Bytes(bytes) => drop(hub.received(*id, &bytes, now)),
                Read::Closed => hub.lost(*id, now),
                Read::Nothing => continue,
            }
            has_read |= !hub.is_blocked(*id);
        }
        has_read
    }

    fn step_links(&mut self, net: &mut Net, now: Now, faults: &mut LinkFaults) -> bool {
        let hub = &mut *self.hub.borrow_mut();
        let is_stalled = hub.is_store_behind_at(self.store.pending_memory());
        let mut io = Io { host: self.host, net, hub, now, faults, is_stalled };
        let mut is_busy = false;
        for link in &mut self.links {
            is_busy |= link.step(&mut io);
        }
        self.links.retain(|link| !link.has_stopped());
        hub.finish_turn(now);
        is_busy
    }

    /// Operations go to the store, then bytes to sockets and events to links.
    fn flush(&mut self, net: &mut Net, now: Now) -> bool {
        self.submit(now);
        let mut hub = self.hub.borrow_mut();
        let is_busy = hub.dirty_len() > 0;
        let mut finished = hub.take_finished();
        while let Some(id) = hub.next_dirty() {
            if let Some(link) = self.links.iter_mut().find(|link| link.has_port(id)) {
                link.take_events(id, &mut hub, now);
            }
            self.port_events.extend(std::iter::from_fn(|| hub::next_port_event(&mut hub, id, now)));
            let Some(socket) = self.sockets.get(&id) else { continue };
            while let Some(bytes) = hub::write(&mut hub, id, usize::MAX, now) {
                net.write(*socket, &bytes);
            }
            finished.extend(hub.is_finished(id).then_some(id));
        }
        for (id, socket) in finished.into_iter().filter_map(|id| self.sockets.remove_entry(&id)) {
            net.close(socket);
            hub.closed(id, now);
        }
        hub.finish_turn(now);
        let has_unblocked = hub.take_unblocked().count() > 0;
        is_busy || has_unblocked || hub.has_work()
    }

    fn submit(&mut self, now: Now) {
        let mut hub = self.hub.borrow_mut();
        let is_urgent = hub::submit(&mut hub, &mut self.store, now) | hub.take_hurry();
        if is_urgent || self.store.has_work() {
            let soon = Mono(now.mono.0 + 200 + self.random.below(COMMIT_MICROS_MAX));
            let at = if is_urgent { soon } else { now.mono.plus_millis(LINGER_MILLIS) };
            self.commit_at = Mono::earliest([self.commit_at, Some(at)]);
        }
    }
}

fn poll<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}
