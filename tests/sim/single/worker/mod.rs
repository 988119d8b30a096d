//! A STOMP client that sends jobs to named queues and consumes them, also in transactions.

mod durable;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tidegate_model::ConnId;
use tidegate_stomp::client::{Client, ExtraHeaders, Login};
use tidegate_stomp::{AckMode, Command, DecodeLimits, FrameWriter, HeartBeat, Version};

use super::delays::Nacks;
use super::frames::{self, Incoming};
use super::jobs::transaction::{DONE, NOTHING};
use super::jobs::{Answer, Delivered, JobModel};
use super::queue_action::{Consume, JobDraft};
use super::queues::QUEUES;
use super::roles::{CLIENTS, DURABLE_FILTER, DURABLE_SUB};
use super::topics::{Arrival, Number, TopicModel};
use super::wire::Wire;
use crate::kit::CheckResult;
use crate::kit::commands::{number, payload};

pub const WORKERS: usize = 4;
const VERSIONS: [Version; WORKERS] = [Version::V12, Version::V11, Version::V12, Version::V11];
/// The most requests that wait for an answer.
const REQUESTS_MAX: usize = 24;
/// Subscriptions of a worker.
const SUBS_MAX: usize = 6;

/// What a receipt is for.
#[derive(Clone, Debug)]
enum Request {
    Send(u64),
    SendTopic(Number),
    Answers(Vec<(u64, usize)>, Answer),
    Commit(usize),
    Prepare(usize),
    Decide(usize, bool),
    SubscribeDurably,
    Disconnect,
    Other,
}

#[derive(Clone, Copy, Debug)]
struct Sub {
    /// `None`: the durable subscription.
    queue: Option<usize>,
    mode: AckMode,
    browses: bool,
    selects: bool,
    /// UNSUBSCRIBE was sent. Messages in flight still arrive.
    ended: bool,
}

/// A delivery that is not answered.
#[derive(Clone, Debug)]
struct Unacked {
    job: u64,
    sub: u32,
    queue: Option<usize>,
    ack_ids: frames::AckIds,
    /// Answered in the open transaction.
    within: bool,
}

pub struct Worker {
    pub number: usize,
    pub wire: Option<Wire>,
    open: bool,
    pub stalled: bool,
    pub acks_at_once: bool,
    client: Client,
    requests: BTreeMap<u32, Request>,
    last: u32,
    subs: BTreeMap<u32, Sub>,
    taken: VecDeque<Unacked>,
    tx: Option<usize>,
    /// What came to the durable subscription on this connection.
    durable_seen: BTreeSet<Number>,
    nacks: Nacks,
}

impl Worker {
    pub fn new(number: usize) -> Self {
        Self {
            number,
            wire: None,
            open: false,
            stalled: false,
            acks_at_once: false,
            client: Client::new(DecodeLimits::default()),
            requests: BTreeMap::new(),
            last: 0,
            subs: BTreeMap::new(),
            taken: VecDeque::new(),
            tx: None,
            durable_seen: BTreeSet::new(),
            nacks: Nacks::default(),
        }
    }

    pub fn is_open(&self) -> bool {
        self.open && self.wire.as_ref().is_some_and(|wire| !wire.ended)
    }

    fn is_busy(&self) -> bool {
        !self.is_open() || self.requests.len() >= REQUESTS_MAX
    }

    /// It consumes all of this queue, with acknowledgements.
    pub fn consumes(&self, queue: usize) -> bool {
        let takes = |sub: &Sub| !sub.ended && !sub.browses && !sub.selects && sub.mode != AckMode::Auto;
        self.subs.values().any(|sub| sub.queue == Some(queue) && takes(sub))
    }

    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    pub fn connect(&mut self, id: ConnId) {
        self.client = Client::new(DecodeLimits::default());
        let mut wire = Wire::new(id);
        let mut bytes = vec![];
        let login = Login {
            versions: &[VERSIONS[self.number]],
            host: "h",
            login: None,
            heart_beat: HeartBeat { send_ms: 0, receive_ms: 0 },
        };
        self.client.connect(&mut bytes, &login).expect("it can be encoded");
        wire.up.extend(bytes);
        self.wire = Some(wire);
        self.stalled = false;
    }

    /// The connection is lost. What is still in its socket was never read.
    pub fn lose(&mut self, job_model: &mut JobModel, model: &mut TopicModel) -> CheckResult {
        let Some(mut wire) = self.wire.take() else { return Ok(()) };
        let input = wire.take_input();
        let mut at = 0;
        while let Ok(Some((frame, used))) = frames::decode(&mut self.client, &input[at..]) {
            at += used;
            if let Some(Incoming::Message(message)) = frame
                && self.subs.get(&message.sub).is_some_and(|sub| sub.mode == AckMode::Auto && !sub.browses)
            {
                job_model.settled_unseen(number(&message.body).unwrap_or(0));
            }
        }
        self.open = false;
        for taken in self.taken.drain(..).filter(|taken| taken.queue.is_some()) {
            job_model.release(taken.job);
        }
        for request in std::mem::take(&mut self.requests).into_values() {
            match request {
                Request::SendTopic(n) => model.abandon(n),
                Request::Prepare(tx) => job_model.txs[tx].settled = true,
                _ => {}
            }
        }
        self.subs.clear();
        self.nacks = Nacks::default();
        self.durable_seen.clear();
        match self.tx.take() {
            Some(tx) => job_model.narrow(tx, NOTHING, "its connection ended before it"),
            None => Ok(()),
        }
    }

    fn next(&mut self) -> u32 {
        self.last += 1;
        self.last
    }

    fn write(&mut self, encode: impl FnOnce(&Client, &mut Vec<u8>)) {
        let mut bytes = vec![];
        encode(&self.client, &mut bytes);
        if let Some(wire) = self.wire.as_mut().filter(|wire| !wire.ended) {
            wire.up.extend(bytes);
        }
    }

    /// Sends a frame that asks for a receipt.
    fn ask(&mut self, request: Request, write: impl FnOnce(&Client, &mut Vec<u8>, ExtraHeaders<'_>)) {
        let receipt = self.next();
        self.requests.insert(receipt, request);
        let text = receipt.to_string();
        self.write(|client, out| write(client, out, &[("receipt", &text)]));
    }

    pub fn disconnect(&mut self) {
        if !self.is_busy() {
            let receipt = self.next();
            self.requests.insert(receipt, Request::Disconnect);
            self.write(|client, out| {
                client.disconnect(out, &receipt.to_string()).expect("it can be encoded")
            });
        }
    }

    fn transaction_name(tx: usize) -> String {
        format!("tx-{tx}")
    }

    pub fn send(&mut self, draft: &JobDraft, job_model: &mut JobModel, model: &mut TopicModel) {
        let Some(conn) = self.wire.as_ref().map(|wire| wire.id) else { return };
        if self.is_busy() {
            return;
        }
        let tx = if draft.within { self.tx } else { None };
        let (destination, n, request) = match draft.to {
            Ok(queue) => {
                let job = job_model.send(conn, queue, draft.len, draft.ttl_millis, tx);
                (format!("/queue/{}", QUEUES[queue].name), job, Request::Send(job))
            }
            Err(topic) => {
                let n = model.publish_as_worker(CLIENTS + self.number, topic, draft.len, tx);
                if let Some(tx) = tx {
                    job_model.txs[tx].topics.push(n);
                }
                (format!("/topic/t/{topic}"), n, Request::SendTopic(n))
            }
        };
        // Within a transaction nothing is promised before its end.
        let request = if tx.is_some() { Request::Other } else { request };
        let body = payload(n, draft.len);
        let transaction = tx.map(Self::transaction_name);
        let ttl_millis = if draft.to.is_ok() { draft.ttl_millis } else { None };
        let ttl = ttl_millis.map(|millis| millis.to_string());
        self.ask(request, |client, out, receipt| {
            let mut extra = receipt.to_vec();
            extra.push(("kind", if n % 2 == 0 { "even" } else { "odd" }));
            extra.extend(transaction.as_deref().map(|name| ("transaction", name)));
            extra.extend(ttl.as_deref().map(|ttl| ("ttl", ttl)));
            extra.extend((draft.to.is_ok() && draft.qos == 2).then_some(("qos", "2")));
            client.send(out, &destination, &body, &extra).expect("it can be encoded");
        });
    }

    /// Consumes its share of the queues, and acknowledges everything.
    pub fn take_everything(&mut self, number: usize, job_model: &mut JobModel) {
        if !self.is_open() {
            return;
        }
        for queue in (0..QUEUES.len()).filter(|queue| queue % WORKERS == number) {
            if !self.consumes(queue) {
                let mode = AckMode::ClientIndividual;
                self.consume(&Consume {
                    queue,
                    mode,
                    prefetch: 20,
                    selects: false,
                    browses: false,
                    exclusive: false,
                    priority: 0,
                });
            }
        }
        self.answer(Answer::Ack, usize::MAX, false, job_model);
    }

    pub fn consume(&mut self, how: &Consume) {
        if self.is_busy() || self.subs.values().filter(|sub| !sub.ended).count() >= SUBS_MAX {
            return;
        }
        let id = self.next();
        self.subs.insert(
            id,
            Sub {
                queue: Some(how.queue),
                mode: how.mode,
                browses: how.browses,
                selects: how.selects,
                ended: false,
            },
        );
        let destination = format!("/queue/{}", QUEUES[how.queue].name);
        let prefetch = how.prefetch.to_string();
        let priority = how.priority.to_string();
        self.ask(Request::Other, |client, out, receipt| {
            let mut extra = receipt.to_vec();
            extra.extend([("prefetch-count", prefetch.as_str()), ("consumer-priority", priority.as_str())]);
            extra.extend(how.selects.then_some(("selector", "kind = 'even'")));
            extra.extend(how.browses.then_some(("browser", "true")));
            extra.extend(how.exclusive.then_some(("exclusive", "true")));
            client
                .subscribe(out, &id.to_string(), &destination, how.mode, &extra)
                .expect("it can be encoded");
        });
    }

    /// Ends all subscriptions. What was delivered may still be answered.
    pub fn stop_consuming(&mut self) {
        if self.is_busy() {
            return;
        }
        let live: Vec<u32> = self.subs.iter().filter(|(_, sub)| !sub.ended).map(|(id, _)| *id).collect();
        for id in live {
            self.write(|client, out| {
                client.unsubscribe(out, &id.to_string(), &[]).expect("it can be encoded")
            });
            self.subs.entry(id).and_modify(|sub| sub.ended = true);
        }
    }

    /// Answers deliveries, at most `count`.
    pub fn answer(&mut self, answer: Answer, count: usize, within: bool, job_model: &mut JobModel) {
        for _ in 0..count {
            let Some(at) = self.taken.iter().position(|taken| !taken.within) else { return };
            if self.is_busy() {
                return;
            }
            let taken = self.taken[at].clone();
            let covers = self.covers(at);
            let job = |n: &usize| self.taken[*n].queue.map(|queue| (self.taken[*n].job, queue));
            let jobs: Vec<(u64, usize)> = covers.iter().filter_map(job).collect();
            let tx = if within && taken.queue.is_some() { self.tx } else { None };
            // The durable subscription gets its NACKs from `nack_durable`.
            let answer = if taken.queue.is_some() { answer } else { Answer::Ack };
            if let Some(tx) = tx {
                for (job, queue) in &jobs {
                    job_model.answer_within(tx, *job, *queue, answer);
                }
                for n in &covers {
                    self.taken[*n].within = true;
                }
                self.write_answer(Request::Other, &taken, answer, Some(&Self::transaction_name(tx)));
            } else {
                for (job, queue) in &jobs {
                    job_model.answer(*job, *queue, answer);
                    if answer == Answer::Requeue {
                        self.nacks.note(taken.sub, *job, job_model.elapsed);
                    }
                }
                for n in covers.iter().rev() {
                    drop(self.taken.remove(*n));
                }
                self.write_answer(Request::Answers(jobs, answer), &taken, answer, None);
            }
        }
    }

    /// The deliveries that an answer to the one at `at` covers: with `ack:client`, the earlier ones too.
    fn covers(&self, at: usize) -> Vec<usize> {
        let sub = self.taken[at].sub;
        let cumulative = self.subs.get(&sub).is_some_and(|sub| sub.mode == AckMode::Client && !sub.ended);
        let covered = |n: &usize| {
            let other = &self.taken[*n];
            !other.within && other.sub == sub && (*n == at || cumulative)
        };
        (0..=at).filter(covered).collect()
    }

    fn write_answer(&mut self, request: Request, taken: &Unacked, answer: Answer, transaction: Option<&str>) {
        let command = if answer == Answer::Ack { Command::Ack } else { Command::Nack };
        self.ask(request, |client, out, receipt| {
            let mut frame = FrameWriter::new(out, client.version(), command).expect("a version with NACK");
            taken.ack_ids.write(&mut frame, client.version());
            frame.headers(receipt.iter().copied()).expect("it can be encoded");
            frame.optional("transaction", transaction).expect("it can be encoded");
            frame
                .optional("requeue", (answer == Answer::Reject).then_some("false"))
                .expect("it can be encoded");
            frame.end(b"").expect("it can be encoded");
        });
    }

    // Transactions.

    pub fn begin(&mut self, with_xid: bool, job_model: &mut JobModel) {
        if self.is_busy() || self.tx.is_some() {
            return;
        }
        let tx = job_model.begin(with_xid.then(|| format!("xid-{}", job_model.txs.len())));
        self.tx = Some(tx);
        let xid = job_model.txs[tx].xid.clone();
        self.ask(Request::Other, |client, out, receipt| {
            let mut extra = receipt.to_vec();
            extra.extend(xid.as_deref().map(|xid| ("xid", xid)));
            client.begin(out, &Self::transaction_name(tx), &extra).expect("it can be encoded");
        });
    }

    /// Commits the open transaction, or prepares it if it has an XID.
    pub fn commit(&mut self, prepare: bool, job_model: &mut JobModel) {
        let Some(tx) = self.tx else { return };
        if self.is_busy() {
            return;
        }
        self.tx = None;
        let xid = if prepare { job_model.txs[tx].xid.clone() } else { None };
        job_model.ending(tx, xid.is_some());
        self.taken.retain(|taken| !taken.within);
        let request = if xid.is_some() { Request::Prepare(tx) } else { Request::Commit(tx) };
        self.ask(request, |client, out, receipt| {
            let mut extra = receipt.to_vec();
            extra.extend(xid.is_some().then_some(("phase", "prepare")));
            client.commit(out, &Self::transaction_name(tx), &extra).expect("it can be encoded");
        });
    }

    pub fn abort(&mut self, job_model: &mut JobModel) -> CheckResult {
        let Some(tx) = self.tx else { return Ok(()) };
        if self.is_busy() {
            return Ok(());
        }
        self.tx = None;
        for taken in &mut self.taken {
            taken.within = false;
        }
        self.ask(Request::Other, |client, out, receipt| {
            client.abort(out, &Self::transaction_name(tx), receipt).expect("it can be encoded");
        });
        job_model.narrow(tx, NOTHING, "it was aborted")
    }

    /// Decides a prepared transaction, whoever prepared it.
    pub fn decide(&mut self, tx: usize, commit: bool, job_model: &mut JobModel) {
        let Some(xid) = job_model.txs[tx].xid.clone() else { return };
        if self.is_busy() {
            return;
        }
        job_model.deciding(tx, commit);
        self.ask(Request::Decide(tx, commit), |client, out, receipt| {
            let extra = [receipt, &[("xid", xid.as_str())]].concat();
            let command = if commit { Command::Commit } else { Command::Abort };
            let mut frame = FrameWriter::new(out, client.version(), command).expect("every version has it");
            frame.headers(extra.iter().copied()).expect("it can be encoded");
            frame.end(b"").expect("it can be encoded");
        });
    }

    // Incoming frames.

    /// Reads everything that has arrived.
    pub fn read(
        &mut self,
        job_model: &mut JobModel,
        model: &mut TopicModel,
        lives: &dyn Fn(ConnId) -> bool,
    ) -> CheckResult {
        let Some(wire) = &mut self.wire else { return Ok(()) };
        let mut input = wire.take_input();
        let mut at = 0;
        while let Some((frame, used)) = frames::decode(&mut self.client, &input[at..])? {
            at += used;
            match frame {
                Some(Incoming::Message(message)) => self.message(&message, job_model, model, lives)?,
                Some(Incoming::Connected) => self.open = true,
                Some(Incoming::Receipt(receipt)) => self.receipt(receipt, job_model, model)?,
                Some(Incoming::Error { receipt, text }) => self.error(receipt, &text, job_model, model)?,
                None => {}
            }
        }
        input.drain(..at);
        if let Some(wire) = &mut self.wire {
            wire.half = input;
        }
        Ok(())
    }

    fn message(
        &mut self,
        message: &frames::Message,
        job_model: &mut JobModel,
        model: &mut TopicModel,
        lives: &dyn Fn(ConnId) -> bool,
    ) -> CheckResult {
        if message.is_end_of_browsing {
            return Ok(());
        }
        let Some(sub) = self.subs.get(&message.sub).copied() else {
            return Err(format!("a message for subscription {}, which never was", message.sub));
        };
        let Some(queue) = sub.queue else {
            return self.durable_message(message, job_model.delay_millis, model);
        };
        let job = number(&message.body).unwrap_or(0);
        let auto = sub.mode == AckMode::Auto;
        let conn = self.wire.as_ref().map(|wire| wire.id).unwrap_or_default();
        let delivered = Delivered {
            job,
            queue,
            conn,
            subscription: message.sub,
            len: message.body.len(),
            redelivered: message.redelivered,
            browsed: sub.browses,
            auto,
        };
        job_model.delivered(&delivered, lives)?;
        self.nacks.check(message.sub, job, job_model.delay_of(job, queue), job_model.elapsed)?;
        if sub.browses || auto {
            return Ok(());
        }
        let ack_ids = message.ack_ids.clone();
        self.taken.push_back(Unacked { job, sub: message.sub, queue: Some(queue), ack_ids, within: false });
        if self.acks_at_once {
            self.answer(Answer::Ack, 1, false, job_model);
        }
        Ok(())
    }

    fn receipt(&mut self, receipt: u32, job_model: &mut JobModel, model: &mut TopicModel) -> CheckResult {
        let Some(request) = self.requests.remove(&receipt) else {
            return Err(format!("receipt {receipt} is for nothing"));
        };
        match request {
            Request::Send(job) => job_model.answered(job, true),
            Request::SendTopic(n) => model.answered(n, 0),
            Request::Answers(jobs, answer) => {
                for (job, queue) in &jobs {
                    job_model.answer_is_durable(*job, *queue, answer);
                }
                Ok(())
            }
            Request::Commit(tx) => job_model.narrow(tx, DONE, "it was committed"),
            Request::Prepare(tx) => job_model.prepared(tx),
            Request::Decide(tx, true) => job_model.narrow(tx, DONE, "it was decided"),
            Request::Decide(tx, false) => job_model.narrow(tx, NOTHING, "it was rolled back"),
            Request::SubscribeDurably => model.subscribed_durably(),
            Request::Disconnect | Request::Other => Ok(()),
        }
    }

    fn error(
        &mut self,
        receipt: Option<u32>,
        text: &str,
        job_model: &mut JobModel,
        model: &mut TopicModel,
    ) -> CheckResult {
        let request = receipt.and_then(|receipt| self.requests.remove(&receipt));
        let is_quota = text.contains("rejected") || text.contains("too many") || text.contains("too large");
        match request {
            Some(Request::Send(job)) if is_quota => job_model.answered(job, false),
            Some(Request::SendTopic(n)) if is_quota => model.answered(n, 0x97),
            Some(Request::Commit(tx) | Request::Prepare(tx)) if is_quota || text.contains("no such") => {
                job_model.narrow(tx, NOTHING, text)
            }
            Some(Request::Decide(tx, commit)) => job_model.not_decided(tx, commit, text),
            _ if text.contains("another connection uses this durable subscription") => Ok(()),
            _ if is_quota || text.contains("shutting down") || text.contains("no room") => Ok(()),
            // What was delivered may have come back to its queue meanwhile.
            _ if text.contains("no such transaction") => Ok(()),
            _ => Err(format!("worker {} is told: {text} ({request:?})", self.number)),
        }
    }

    pub fn describe(&self) -> String {
        format!("worker {}: {:?}", self.number, self.requests)
    }
}
