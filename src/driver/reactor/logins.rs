//! Checks passwords and tokens on separate threads, because a hash takes tens of milliseconds. Each thread
//! reuses its working memory. It is started by the first login that needs it, and has a low priority, so that
//! the broker thread and others get the processor first.
//!
//! Bound: [`THREADS_MAX`]. The hub decides how many work at a time, since it knows the memory of each hash.

use std::io;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use tidegate_access::Login;
use tidegate_access::logins::{LoginJob, LoginJobResult, LoginResult};
use tidegate_access::password::HashMemory;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, warn};

use super::Reactor;

/// Threads that check logins, on a machine with as many processors.
const THREADS_MAX: usize = 4;
/// The nice value of the login threads. Beside a thread of normal priority they get a quarter of a processor.
/// With less, one busy program on the gateway would keep devices from logging in for minutes.
const NICENESS: i32 = 5;

/// The idle time after which a login thread frees its hash memory.
const IDLE: Duration = Duration::from_secs(10);

/// The most hash memory that a thread keeps between checks: enough for hashes that tidegate has made.
/// Costlier ones are checked one at a time, but by varying threads, and all threads together must not keep
/// more than the hub allows.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// How many threads check logins on this machine.
pub fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX)
}

/// The channels to one login thread.
struct Worker {
    jobs: SyncSender<LoginJob>,
    done: mpsc::Receiver<LoginJobResult>,
}

/// Runs the hub's jobs for ever, one at a time. There is one such task for each thread.
pub async fn serve(reactor: Rc<Reactor>) {
    let mut worker: Option<Worker> = None;
    loop {
        reactor.logins.notified().await;
        loop {
            let now = reactor.now();
            let (job, more) = {
                let mut hub = reactor.hub.borrow_mut();
                (hub.next_login_job(now), hub.logins().has_jobs())
            };
            reactor.flush.wake();
            let Some(job) = job else { break };
            if more {
                // Wake another login task for the remaining jobs, in case one is idle.
                reactor.logins.notify_one();
            }
            let done = check(&mut worker, job).await;
            let now = reactor.now();
            reactor.hub.borrow_mut().login_done(done, now);
            reactor.flush.wake();
        }
    }
}

/// Checks the password of a web UI user, as long as the caller waits.
pub(crate) async fn check_operator(
    reactor: Rc<Reactor>,
    login: Login,
    mut reply: oneshot::Sender<LoginResult>,
) {
    let now = reactor.now();
    let number = reactor.hub.borrow_mut().logins_mut().check_operator(login, now.mono);
    reactor.flush.wake();
    loop {
        let flushed = reactor.drained.notified();
        let result = reactor.hub.borrow_mut().logins_mut().take_operator_result(number);
        if let Some(result) = result {
            let _ = reply.send(result);
            return;
        }
        tokio::select! {
            () = flushed => {}
            () = reply.closed() => return reactor.hub.borrow_mut().logins_mut().forget_operator(number),
        }
    }
}

/// Runs a login job on the worker's thread. If no thread can be spawned, the job runs here and blocks all
/// clients.
async fn check(worker: &mut Option<Worker>, job: LoginJob) -> LoginJobResult {
    if worker.is_none() {
        match Worker::start() {
            Ok(started) => *worker = Some(started),
            Err(error) => {
                warn!(%error, "there is no thread for checking passwords; each check blocks all clients")
            }
        }
    }
    let here = job.clone();
    if let Some(thread) = worker
        && thread.jobs.try_send(job).is_ok()
        && let Some(done) = thread.done.recv().await
    {
        return done;
    }
    *worker = None;
    here.run(system_secs(), &mut HashMemory::default())
}

impl Worker {
    fn start() -> io::Result<Self> {
        let (jobs, waiting) = sync_channel(1);
        let (results, done) = mpsc::channel(1);
        std::thread::Builder::new().name("logins".into()).spawn(move || work(&waiting, &results))?;
        Ok(Self { jobs, done })
    }
}

/// The loop of a login thread. It ends when the broker thread drops the channels.
fn work(waiting: &Receiver<LoginJob>, results: &mpsc::Sender<LoginJobResult>) {
    // Lower this thread's priority. On Linux, `setpriority` affects only the calling thread.
    if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
        debug!(%error, "passwords are checked with the usual priority");
    }
    let mut memory = HashMemory::default();
    loop {
        memory.free_if_above(KEPT_BYTES_MAX);
        let job = match waiting.recv_timeout(IDLE) {
            Err(RecvTimeoutError::Timeout) => {
                memory = HashMemory::default();
                waiting.recv().ok()
            }
            received => received.ok(),
        };
        let Some(job) = job else { return };
        if results.blocking_send(job.run(system_secs(), &mut memory)).is_err() {
            return;
        }
    }
}

/// The system time in seconds since 1970, against which tokens are checked.
fn system_secs() -> u64 {
    tidegate_files::system_clock::date().0 / 1000
}
