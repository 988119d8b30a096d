//! A worker on each STOMP library holds a job while its connection ends, and reconnects as the manual says.
//! With `redelivery_delay` it also outlasts an outage of its database, as does a worker on MQTT.
//!
//! The test steers the worker line by line, so that no timing decides how often a job runs:
//!
//! | the worker | prints |
//! |---|---|
//! | gets a job, and holds it | `got JOB` |
//! | reads `finish`, and acknowledges the oldest job that it holds | `finishes JOB` |
//! | reads `fail`, and rejects that job | `fails JOB` |
//! | reads `password WORD`, and logs in with that from then on | the same line |

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use crate::broker::access::{Place, passwd, reload};
use crate::harness::{Gateway, GatewayOptions, PATIENCE, free_port};
use crate::interop::tools::{
    Clients, has_rx_stomp, has_stompjs, has_stompman, ruby_with_stomp, spawn_script,
};
use crate::stomp::client::Stomp;
use crate::stomp::delays::SHORT_DELAY;

/// The most lines that are read ahead of the test.
const LINES_MAX: usize = 16;
/// How long a worker's database is away.
const OUTAGE: Duration = Duration::from_secs(10);
const JOBS: usize = 20;

#[derive(Clone, Copy)]
enum Transport {
    Tcp,
    WebSocket,
}

impl Transport {
    fn port(self, gateway: &Gateway, web_port: u16) -> u16 {
        match self {
            Self::Tcp => gateway.stomp_address().port(),
            Self::WebSocket => web_port,
        }
    }
}

/// A running worker, which is killed at drop.
struct Worker {
    process: Child,
    lines: Receiver<String>,
}

impl Worker {
    fn start(program: impl AsRef<OsStr>, script: &str, port: u16, library: &str) -> Self {
        let script = format!("{}/tests/blackbox/interop/{script}", env!("CARGO_MANIFEST_DIR"));
        let mut command = Command::new(program);
        command.args([&script, &port.to_string(), "worker", library]);
        let mut process = spawn_script(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = sync_channel(LINES_MAX);
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Self { process, lines }
    }

    #[track_caller]
    fn prints(&self, line: &str) {
        assert_eq!(self.lines.recv_timeout(PATIENCE).as_deref(), Ok(line));
    }

    fn tell(&mut self, line: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    #[track_caller]
    fn gets(&self, job: &str) {
        self.prints(&format!("got {job}"));
    }

    #[track_caller]
    fn finishes(&mut self, job: &str) {
        self.tell("finish");
        self.prints(&format!("finishes {job}"));
    }

    /// The worker has reconnected in the middle of `job`. It finishes that run, and then the redelivery.
    #[track_caller]
    fn finishes_both_runs(&mut self, job: &str) {
        self.gets(job);
        self.finishes(job);
        self.finishes(job);
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Sends a job, and waits until the worker holds it.
#[track_caller]
fn hand_out(gateway: &Gateway, worker: &Worker, job: &str) {
    let login = "CONNECT\naccept-version:1.2\nhost:h\nlogin:office\npasscode:office\n\n\0";
    Stomp::with(gateway.stomp_address(), login).put("jobs", job);
    worker.gets(job);
}

/// Waits until no queue has a message, not even that of dead letters.
fn await_all_done(gateway: &Gateway) {
    gateway.await_status("empty queues", |status| {
        let queues = status["queues"].as_array()?;
        (!queues.is_empty() && queues.iter().all(|queue| queue["messages"] == 0)).then_some(())
    });
}

/// Each job runs exactly twice: a third run would be the next line that the worker prints.
fn assert_lives_on(program: impl AsRef<OsStr>, script: &str, library: &str, transport: Transport) {
    let web_port = free_port();
    let (options, folder) = Place::new().users_stored_with(&["office", "worker"], &[]).options();
    let mut gateway = options.listen(&format!("ws://127.0.0.1:{web_port}")).start_in(folder);
    let port = transport.port(&gateway, web_port);
    let mut worker = Worker::start(program, script, port, library);

    hand_out(&gateway, &worker, "through a restart");
    assert!(gateway.stop().success());
    gateway.restart();
    worker.finishes_both_runs("through a restart");
    await_all_done(&gateway);

    hand_out(&gateway, &worker, "through a kill");
    gateway.kill();
    gateway.restart();
    worker.finishes_both_runs("through a kill");
    await_all_done(&gateway);

    hand_out(&gateway, &worker, "through a new password");
    worker.tell("password renewed");
    worker.prints("password renewed");
    passwd(gateway.folder(), &["passwords", "--batch"], "worker:renewed\n");
    reload(&gateway);
    worker.finishes_both_runs("through a new password");
    await_all_done(&gateway);

    hand_out(&gateway, &worker, "into an outage");
    assert!(gateway.stop().success());
    worker.finishes("into an outage");
    gateway.restart();
    worker.gets("into an outage");
    worker.finishes("into an outage");
    await_all_done(&gateway);

    hand_out(&gateway, &worker, "undisturbed");
    worker.finishes("undisturbed");
    await_all_done(&gateway);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stomp_py_lives_through_the_ends_of_its_connection() {
    let Some(clients) = Clients::find() else { return };
    assert_lives_on(clients.python, "stomp_worker.py", "stomp.py", Transport::Tcp);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stompman_lives_through_the_ends_of_its_connection() {
    let Some(clients) = Clients::find().filter(has_stompman) else { return };
    assert_lives_on(clients.python, "stomp_worker.py", "stompman", Transport::Tcp);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stompit_lives_through_the_ends_of_its_connection() {
    let Some(clients) = Clients::find() else { return };
    assert_lives_on(clients.node, "stomp_worker.js", "stompit", Transport::Tcp);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stompjs_lives_through_the_ends_of_its_connection() {
    let Some(clients) = Clients::find() else { return };
    assert_lives_on(clients.node, "stomp_worker.js", "@stomp/stompjs", Transport::WebSocket);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_the_old_stompjs_lives_through_the_ends_of_its_connection() {
    let Some(clients) = Clients::find().filter(has_stompjs) else { return };
    assert_lives_on(clients.node, "stomp_worker.js", "stompjs", Transport::WebSocket);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_rx_stomp_lives_through_the_ends_of_its_connection() {
    let Some(clients) = Clients::find().filter(has_rx_stomp) else { return };
    assert_lives_on(clients.node, "stomp_worker.js", "rx-stomp", Transport::WebSocket);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_rubys_stomp_lives_through_the_ends_of_its_connection() {
    let Some(ruby) = ruby_with_stomp() else { return };
    assert_lives_on(ruby, "stomp_worker.rb", "stomp", Transport::Tcp);
}

/// Fails each job for [`OUTAGE`] from the first one on, and then finishes all. A dead letter would be missing.
fn work_through_outage(gateway: &Gateway, mut worker: Worker, after_failure: impl Fn(&mut Worker)) {
    let mut open: BTreeSet<String> = (0..JOBS).map(|job| job.to_string()).collect();
    let mut office = Stomp::open(gateway.stomp_address());
    for job in &open {
        office.put("jobs", job);
    }

    let mut began = None;
    while !open.is_empty() {
        let line = worker.lines.recv_timeout(OUTAGE + PATIENCE).expect("each job comes again");
        let job = line.strip_prefix("got ").expect(&line);
        if began.get_or_insert_with(Instant::now).elapsed() < OUTAGE {
            worker.tell("fail");
            worker.prints(&format!("fails {job}"));
            after_failure(&mut worker);
        } else {
            worker.finishes(job);
            assert!(open.remove(job), "job {job} is done once");
        }
    }
    await_all_done(gateway);
}

fn assert_outlasts_outage(program: impl AsRef<OsStr>, script: &str, library: &str, transport: Transport) {
    let web_port = free_port();
    let gateway =
        GatewayOptions::new().config(SHORT_DELAY).listen(&format!("ws://127.0.0.1:{web_port}")).start();
    let worker = Worker::start(program, script, transport.port(&gateway, web_port), library);
    work_through_outage(&gateway, worker, |_| {});
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stomp_py_outlasts_an_outage_of_its_database() {
    let Some(clients) = Clients::find() else { return };
    assert_outlasts_outage(clients.python, "stomp_worker.py", "stomp.py", Transport::Tcp);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stompman_outlasts_an_outage_of_its_database() {
    let Some(clients) = Clients::find().filter(has_stompman) else { return };
    assert_outlasts_outage(clients.python, "stomp_worker.py", "stompman", Transport::Tcp);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stompit_outlasts_an_outage_of_its_database() {
    let Some(clients) = Clients::find() else { return };
    assert_outlasts_outage(clients.node, "stomp_worker.js", "stompit", Transport::Tcp);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_stompjs_outlasts_an_outage_of_its_database() {
    let Some(clients) = Clients::find() else { return };
    assert_outlasts_outage(clients.node, "stomp_worker.js", "@stomp/stompjs", Transport::WebSocket);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_the_old_stompjs_outlasts_an_outage_of_its_database() {
    let Some(clients) = Clients::find().filter(has_stompjs) else { return };
    assert_outlasts_outage(clients.node, "stomp_worker.js", "stompjs", Transport::WebSocket);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_rx_stomp_outlasts_an_outage_of_its_database() {
    let Some(clients) = Clients::find().filter(has_rx_stomp) else { return };
    assert_outlasts_outage(clients.node, "stomp_worker.js", "rx-stomp", Transport::WebSocket);
}

#[test]
#[ignore = "slow"]
fn a_worker_on_rubys_stomp_outlasts_an_outage_of_its_database() {
    let Some(ruby) = ruby_with_stomp() else { return };
    assert_outlasts_outage(ruby, "stomp_worker.rb", "stomp 1.2", Transport::Tcp);
}

#[test]
#[ignore = "slow"]
fn an_mqtt_worker_that_exits_at_each_failure_outlasts_an_outage_of_its_database() {
    let Some(clients) = Clients::find() else { return };
    // Without a delay, even slow restarts would use up so few redeliveries.
    let gateway = GatewayOptions::new().config(&format!("{SHORT_DELAY}redeliveries_max = 5\n")).start();
    let start = || Worker::start(&clients.python, "worker_paho.py", gateway.address().port(), "paho");
    work_through_outage(&gateway, start(), |worker| *worker = start());
}
