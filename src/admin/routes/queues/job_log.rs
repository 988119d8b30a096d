//! Logs a purge or a move as one action, although its caller makes a request for each step.
//!
//! The log gets the first step that changes something, and the total if more follow. A job ends with its last step,
//! with an error, or once its caller has sent no step for [`IDLE_MAX`].
//!
//! Bound: [`JOBS_MAX`]. One more ends the job that has been idle the longest.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tidegate_model::rejections::text::plain;
use tidegate_model::status::QueueName;
use tidegate_model::text::messages;
use tracing::info;

use super::{NAME_BYTES_MAX, call};
use crate::http::actor::AUDIT;
use crate::request::queues::{QueueAction, QueueRequest, QueueResponse};
use crate::request::{RequestError, Requester};

/// The most jobs whose steps are added up.
const JOBS_MAX: usize = 16;
/// After this time without a step, a job counts as abandoned.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// How often abandoned jobs are looked for, while there are any jobs.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The purges and moves that have begun and not ended. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(in crate::routes) struct JobLog(Arc<Mutex<Jobs>>);

#[derive(Debug, Default)]
struct Jobs {
    /// The one that has been idle the longest comes first.
    running: Vec<Job>,
    /// Whether a task looks for abandoned jobs.
    has_sweeper: bool,
}

/// What tells one job from another.
#[derive(Clone, Debug, PartialEq, Eq)]
struct JobKey {
    by: String,
    queue: QueueName,
    action: QueueAction,
}

#[derive(Debug)]
struct Job {
    key: JobKey,
    /// The messages of the step that was logged.
    logged: u64,
    total: u64,
    last_step: Instant,
}

impl JobLog {
    /// Sends a request. If it is a step of a purge or a move, it counts as done `by` this user.
    pub(in crate::routes) async fn step(
        &self,
        broker: &Requester,
        request: QueueRequest,
        by: &str,
    ) -> Result<QueueResponse, RequestError> {
        let Some(key) = JobKey::new(&request, by) else { return call(broker, request, by).await };
        let result = call(broker, request, by).await;
        let (done, is_last) = match &result {
            Ok(QueueResponse::Progress(done, left)) => (*done, *left == 0),
            Ok(QueueResponse::Found(part)) => (part.done, part.next.is_none()),
            _ => (0, true),
        };

        let mut jobs = self.jobs();
        if let Some(line) = jobs.record(key, done, is_last, Instant::now()) {
            info!(target: AUDIT, "{line}");
        }
        if jobs.running.len() > JOBS_MAX
            && let Some(line) = jobs.running.remove(0).total_line()
        {
            info!(target: AUDIT, "{line}");
        }
        debug_assert!(jobs.running.len() <= JOBS_MAX, "a step adds at most one job");
        if !jobs.running.is_empty() && !jobs.has_sweeper {
            jobs.has_sweeper = true;
            tokio::spawn(self.clone().sweep());
        }
        result
    }

    /// Logs the totals of abandoned jobs, until no job is left.
    async fn sweep(self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let mut jobs = self.jobs();
            debug_assert!(jobs.has_sweeper, "only the one sweeper clears its flag");
            for line in jobs.end_idle(Instant::now()) {
                info!(target: AUDIT, "{line}");
            }
            if jobs.running.is_empty() {
                jobs.has_sweeper = false;
                return;
            }
        }
    }

    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        // Ignore a poisoned lock: the jobs are consistent between any two calls.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Jobs {
    /// Counts a step that has moved or removed `done` messages. Returns the line for the log, if one is due.
    fn record(&mut self, key: JobKey, done: u64, is_last: bool, now: Instant) -> Option<String> {
        let Some(at) = self.running.iter().position(|job| job.key == key) else {
            if done == 0 {
                return None;
            }
            if is_last {
                return Some(key.line(done));
            }
            let line = format!("{} so far", key.line(done));
            self.running.push(Job { key, logged: done, total: done, last_step: now });
            return Some(line);
        };

        let mut job = self.running.remove(at);
        job.total += done;
        job.last_step = now;
        if is_last {
            return job.total_line();
        }
        self.running.push(job);
        None
    }

    /// Ends the abandoned jobs. Returns the lines for the log.
    fn end_idle(&mut self, now: Instant) -> Vec<String> {
        let idle = self.running.extract_if(.., |job| now.duration_since(job.last_step) >= IDLE_MAX);
        idle.filter_map(|job| job.total_line()).collect()
    }
}

impl Job {
    /// `None`: the line of the first step has the total.
    fn total_line(&self) -> Option<String> {
        (self.total > self.logged).then(|| format!("{} in all", self.key.line(self.total)))
    }
}

impl JobKey {
    /// `None`: the request is no step of a purge or a move.
    fn new(request: &QueueRequest, by: &str) -> Option<Self> {
        let (queue, action) = match request {
            QueueRequest::Purge(queue, _) => (queue, QueueAction::Purge),
            QueueRequest::Move(queue, to, _) => (queue, QueueAction::Move(to.clone())),
            QueueRequest::Search(search) if search.action.is_change() => {
                (&search.queue, search.action.clone())
            }
            _ => return None,
        };
        Some(Self { by: by.to_owned(), queue: queue.clone(), action })
    }

    fn line(&self, count: u64) -> String {
        let by = &self.by;
        let what = format!("{} of {}", messages(count), plain(&self.queue, NAME_BYTES_MAX));
        match &self.action {
            QueueAction::Move(Some(to)) => format!("{by} has moved {what} to {}", plain(to, NAME_BYTES_MAX)),
            QueueAction::Move(None) => format!("{by} has moved {what} back to their origin"),
            _ => format!("{by} has deleted {what}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn purge(by: &str) -> JobKey {
        JobKey { by: by.to_owned(), queue: "jobs".into(), action: QueueAction::Purge }
    }

    #[test]
    fn each_user_gets_a_line_for_the_first_step_and_one_for_the_total() {
        let mut jobs = Jobs::default();
        let steps =
            [("ann", 0, false), ("ann", 5, false), ("olga", 2, true), ("ann", 5, false), ("ann", 1, true)];
        let lines = steps.map(|(by, done, is_last)| jobs.record(purge(by), done, is_last, Instant::now()));
        assert_eq!(
            Vec::from_iter(lines.into_iter().flatten()),
            [
                "ann has deleted 5 messages of $queue/jobs so far",
                "olga has deleted 2 messages of $queue/jobs",
                "ann has deleted 11 messages of $queue/jobs in all",
            ]
        );
        assert!(jobs.running.is_empty());
    }

    #[test]
    fn the_total_of_an_abandoned_job_is_logged_once_it_is_idle() {
        let mut jobs = Jobs::default();
        let began = Instant::now();
        jobs.record(purge("ann"), 5, false, began);
        jobs.record(purge("ann"), 5, false, began + IDLE_MAX / 2);

        assert!(jobs.end_idle(began + IDLE_MAX).is_empty());
        assert_eq!(
            jobs.end_idle(began + 2 * IDLE_MAX),
            ["ann has deleted 10 messages of $queue/jobs in all"]
        );
        assert!(jobs.running.is_empty());
    }
}
