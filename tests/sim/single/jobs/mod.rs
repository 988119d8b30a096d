//! The model of named queues. A job is sent once, and must be in exactly one queue until it is consumed.
//!
//! It knows only what workers and operators have seen. What they cannot know is `Maybe`, and is not checked.

pub mod audit;
pub mod transaction;

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::ConnId;

use crate::kit::CheckResult;
use crate::single::jobs::transaction::Transaction;
use crate::single::queues::QUEUES;
use crate::single::topics::Number;

/// Numbers of jobs begin here, so that a payload tells what it is.
pub const JOBS_FROM: u64 = 1 << 40;

/// Whether the clients know that something has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Known {
    No,
    Maybe,
    Yes,
}

/// How a delivery is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Ack,
    Requeue,
    /// It becomes a dead letter, if its queue keeps those.
    Reject,
}

/// A message of a named queue.
#[derive(Clone, Debug)]
pub struct Job {
    /// The connection that sent it.
    source: ConnId,
    pub queue: usize,
    len: usize,
    /// Wall time from which on it may be dropped.
    expires: Option<u64>,
    /// The gateway has accepted it. Transactions are not considered here.
    pub accepted: Known,
    /// A consumer has acknowledged it. Transactions are not considered here.
    pub consumed: Known,
    /// An operator may have removed it.
    pub removable: bool,
    /// The transaction that sends it.
    pub tx: Option<usize>,
    /// Transactions that acknowledge it.
    pub consumed_by: Vec<usize>,
    /// Queues where it may be.
    pub places: BTreeSet<usize>,
    /// Queues where a consumer has seen it since it came there.
    seen: BTreeSet<usize>,
    /// Those of them where it was seen without the `redelivered` flag.
    seen_plain: BTreeSet<usize>,
    /// The connection that saw it last. `None` for the MQTT consumer.
    seen_by: Option<ConnId>,
    /// The connection that it is in flight on.
    holder: Option<ConnId>,
    /// The process that settled it by a delivery with `ack:auto`.
    settled_in: Option<u64>,
    /// An operator may have moved it, which changes the order.
    moved: bool,
    /// It was delivered over MQTT with QoS 2, so it must not be delivered again.
    once: bool,
}

/// A delivery as a worker got it.
#[derive(Clone, Copy, Debug)]
pub struct Delivered {
    pub job: u64,
    pub queue: usize,
    pub conn: ConnId,
    /// The subscription on that connection.
    pub subscription: u32,
    pub len: usize,
    pub redelivered: bool,
    pub browsed: bool,
    /// `ack:auto`: the delivery settles it.
    pub auto: bool,
}

#[derive(Default)]
pub struct JobModel {
    pub jobs: Vec<Job>,
    pub txs: Vec<Transaction>,
    /// Topic messages of decided transactions, and whether those were committed.
    pub decided: Vec<(Number, bool)>,
    /// The gateway's time: now, and the latest that it ever was.
    pub wall: u64,
    pub wall_max: u64,
    /// Milliseconds that have passed, whatever the clocks say.
    pub elapsed: u64,
    /// The `redelivery_delay` of the defined queues and of the durable subscription.
    pub delay_millis: u64,
    /// The queues that an operator has purged or moved from in this process.
    pub operated: BTreeSet<usize>,
    process: u64,
    /// Jobs that operators were told they removed, and those that were found missing.
    pub removed: u64,
    pub vanished: u64,
    /// By connection, subscription and sender: the last job that was delivered for the first time.
    last: BTreeMap<(ConnId, u32, ConnId), u64>,
    pub taken: u64,
}

impl Job {
    fn note_seen(&mut self, delivered: &Delivered) {
        self.seen.insert(delivered.queue);
        self.seen_by = Some(delivered.conn);
        if !delivered.redelivered {
            self.seen_plain.insert(delivered.queue);
        }
    }
}

impl JobModel {
    pub fn job(&self, job: u64) -> Option<&Job> {
        self.jobs.get(usize::try_from(job.checked_sub(JOBS_FROM)?).ok()?)
    }

    pub fn job_mut(&mut self, job: u64) -> &mut Job {
        &mut self.jobs[(job - JOBS_FROM) as usize]
    }

    /// A process has started.
    pub fn started(&mut self) {
        self.process += 1;
        self.last.clear();
        self.operated.clear();
        for job in &mut self.jobs {
            job.holder = None;
        }
    }

    pub fn pass_time(&mut self, wall: u64) {
        self.wall = wall;
        self.wall_max = self.wall_max.max(wall);
        self.time_out_txs();
    }

    /// A job is sent, in a transaction or by itself.
    pub fn send(
        &mut self,
        source: ConnId,
        queue: usize,
        len: usize,
        ttl_millis: Option<u64>,
        tx: Option<usize>,
    ) -> u64 {
        let number = JOBS_FROM + self.jobs.len() as u64;
        self.jobs.push(Job {
            source,
            queue,
            len,
            expires: ttl_millis.map(|millis| self.wall + millis),
            accepted: Known::Maybe,
            consumed: Known::No,
            removable: false,
            tx,
            consumed_by: vec![],
            places: std::iter::once(queue).chain(QUEUES[queue].dead_letters).collect(),
            seen: BTreeSet::new(),
            seen_plain: BTreeSet::new(),
            seen_by: None,
            holder: None,
            settled_in: None,
            moved: false,
            once: false,
        });
        if let Some(tx) = tx {
            self.txs[tx].sends.push(number);
        }
        number
    }

    /// Its sender learns whether it was accepted.
    pub fn answered(&mut self, job: u64, accepted: bool) -> CheckResult {
        let job_of = self.job_mut(job);
        if accepted {
            job_of.accepted = Known::Yes;
            return Ok(());
        }
        let was_seen = !job_of.seen.is_empty();
        job_of.accepted = Known::No;
        if was_seen { Err(format!("job {} was delivered and then refused", job - JOBS_FROM)) } else { Ok(()) }
    }

    pub fn accepted(&self, job: &Job) -> Known {
        match job.tx {
            Some(tx) => self.txs[tx].is_done(),
            None => job.accepted,
        }
    }

    pub fn consumed(&self, job: &Job) -> Known {
        let by_txs = job.consumed_by.iter().map(|tx| self.txs[*tx].is_done()).max();
        job.consumed.max(by_txs.unwrap_or(Known::No))
    }

    /// The job's delay in this queue, as far as it is certain. A move ends it, and so can any purge or move
    /// in its queue while memory is short (the head of `src/broker/core/named/delays.rs`).
    pub fn delay_of(&self, job: u64, queue: usize) -> u64 {
        let is_delayed = QUEUES[queue].defined
            && !self.operated.contains(&queue)
            && self.job(job).is_some_and(|job| !job.moved);
        if is_delayed { self.delay_millis } else { 0 }
    }

    pub fn may_expire(&self, job: &Job) -> bool {
        job.expires.is_some_and(|at| self.wall_max >= at)
    }

    /// It may disappear without being consumed.
    pub fn may_vanish(&self, job: &Job) -> bool {
        job.removable || self.may_expire(job)
    }

    /// A consumer gets a job. `lives` tells whether the gateway still has a connection.
    pub fn delivered(&mut self, delivered: &Delivered, lives: &dyn Fn(ConnId) -> bool) -> CheckResult {
        let n = delivered.job.wrapping_sub(JOBS_FROM);
        let queue = QUEUES[delivered.queue].name;
        let Some(job) = self.job(delivered.job).cloned() else { return Err(format!("nobody sent job {n}")) };
        let bad = |what: &str| Err(format!("job {n} came from queue {queue} {what}: {job:?}"));
        if delivered.len != job.len.max(8) || !job.places.contains(&delivered.queue) {
            return bad("changed or from the wrong place");
        }
        if let Some(tx) = job.tx {
            self.tx_is_done(tx)?;
        }
        if self.accepted(&job) == Known::No {
            return bad("although it was refused");
        }
        // What a closed connection left in its socket is read after later deliveries to others.
        let lives_on = lives(delivered.conn);
        let elsewhere = job.holder.is_some_and(|holder| holder != delivered.conn && lives(holder));
        if delivered.browsed {
            return Ok(());
        }
        let seen = if lives_on { &job.seen } else { &job.seen_plain };
        if seen.contains(&delivered.queue) && !delivered.redelivered {
            return bad("again without saying so");
        }
        let is_last = job.seen_by == Some(delivered.conn);
        if !lives_on && !is_last && (elsewhere || self.consumed(&job) == Known::Yes) {
            let job = self.job_mut(delivered.job);
            let last = job.seen_by;
            job.note_seen(delivered);
            job.seen_by = last;
            return Ok(());
        }
        if self.consumed(&job) == Known::Yes {
            return bad("although it was taken");
        }
        if job.once {
            return bad("although it was delivered exactly once");
        }
        if job.settled_in == Some(self.process) {
            return bad("again in the process that settled it");
        }
        if elsewhere {
            return bad("while it was in flight to another consumer");
        }
        for tx in &job.consumed_by {
            self.tx_did_not_consume(*tx)?;
        }
        self.in_order(delivered, &job)?;
        self.note_delivered(delivered, lives_on);
        Ok(())
    }

    /// The MQTT client among the consumers gets a job.
    pub fn delivered_over_mqtt(&mut self, number: u64, qos: u8, again: bool) -> CheckResult {
        let n = number.wrapping_sub(JOBS_FROM);
        let Some(job) = self.job(number).cloned() else { return Err(format!("nobody sent job {n}")) };
        if let Some(tx) = job.tx {
            self.tx_is_done(tx)?;
        }
        if again {
            self.job_mut(number).consumed = Known::Maybe;
            return Ok(());
        }
        if self.accepted(&job) == Known::No || self.consumed(&job) == Known::Yes {
            return Err(format!("job {n} came to the MQTT consumer: {job:?}"));
        }
        if job.once {
            return Err(format!("job {n} came twice with QoS 2: {job:?}"));
        }
        for tx in &job.consumed_by {
            self.tx_did_not_consume(*tx)?;
        }
        let job = self.job_mut(number);
        // It acknowledges at some time, and nobody tells it when that is durable.
        job.consumed = Known::Maybe;
        job.holder = None;
        job.seen_by = None;
        job.once = qos == 2;
        Ok(())
    }

    fn in_order(&mut self, delivered: &Delivered, job: &Job) -> CheckResult {
        if delivered.redelivered || job.moved || job.tx.is_some() || delivered.queue != job.queue {
            return Ok(());
        }
        let key = (delivered.conn, delivered.subscription, job.source);
        let last = self.last.insert(key, delivered.job).unwrap_or(0);
        if last > delivered.job {
            let queue = QUEUES[delivered.queue].name;
            let n = delivered.job - JOBS_FROM;
            let last = last - JOBS_FROM;
            return Err(format!("queue {queue} delivers job {n} after {last}"));
        }
        Ok(())
    }

    fn note_delivered(&mut self, delivered: &Delivered, lives: bool) {
        let process = self.process;
        self.taken += u64::from(delivered.auto);
        let job = self.job_mut(delivered.job);
        // The delivery shows that no earlier acknowledgement became durable.
        job.consumed = Known::No;
        job.note_seen(delivered);
        job.holder = if delivered.auto { None } else { Some(delivered.conn) };
        if delivered.auto {
            job.consumed = Known::Maybe;
            // What was still on its way when the gateway ended the connection goes back to its queue.
            job.settled_in = lives.then_some(process);
        }
    }

    /// A job with `ack:auto` was written to the socket, and the client never read it.
    pub fn settled_unseen(&mut self, job: u64) {
        if job >= JOBS_FROM && self.job(job).is_some() {
            let job = self.job_mut(job);
            job.consumed = job.consumed.max(Known::Maybe);
        }
    }

    /// The delivery is no longer in flight.
    pub fn release(&mut self, job: u64) {
        self.job_mut(job).holder = None;
    }

    /// A consumer sends ACK or NACK.
    pub fn answer(&mut self, job: u64, queue: usize, answer: Answer) {
        let dead_letters = QUEUES[queue].dead_letters;
        let job = self.job_mut(job);
        job.holder = None;
        match answer {
            Answer::Ack => job.consumed = job.consumed.max(Known::Maybe),
            Answer::Reject if dead_letters.is_none() => job.consumed = job.consumed.max(Known::Maybe),
            Answer::Reject => job.places.extend(dead_letters),
            Answer::Requeue => {}
        }
    }

    /// The answer is durable.
    pub fn answer_is_durable(&mut self, job: u64, queue: usize, answer: Answer) {
        if answer == Answer::Ack || (answer == Answer::Reject && QUEUES[queue].dead_letters.is_none()) {
            self.job_mut(job).consumed = Known::Yes;
            self.taken += 1;
        }
    }

    // Operators.

    /// `count` jobs were purged from a queue, or deleted with it.
    pub fn removed(&mut self, queue: usize, count: u64, with_queue: bool) {
        self.removed += count;
        for job in self.jobs.iter_mut().filter(|job| count > 0 && job.places.contains(&queue)) {
            job.removable = true;
        }
        if with_queue {
            for job in &mut self.jobs {
                job.seen.remove(&queue);
                job.seen_plain.remove(&queue);
            }
        }
    }

    /// Some jobs were moved to the other queue.
    pub fn moved(&mut self, from: usize, to: usize) {
        for job in self.jobs.iter_mut().filter(|job| job.places.contains(&from)) {
            job.places.insert(to);
            job.places.extend(QUEUES[to].dead_letters);
            job.seen.remove(&to);
            job.seen_plain.remove(&to);
            job.moved = true;
        }
    }
}
