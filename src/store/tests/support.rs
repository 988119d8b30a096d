//! Helpers of the store's tests: batches, a driver that waits for events, and a small generator of random
//! numbers.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tidegate_model::Random;
use tidegate_model::message::skip_condition::SegmentSkipCondition;
use tidegate_model::storage::*;
use tidegate_model::{BrokerConfig, DeliveryOptions, Message, MessageHead, Qos, Wall};

use crate::backlogs::{BacklogLocation, MediaInitializer};
use crate::media::simulated::SimMedia;
use crate::state::EventNotifier;
use crate::{Media, Store, StoreError, StoreOptions};

/// Long enough for any event on a busy machine.
const EVENT_WAIT: Duration = Duration::from_secs(60);

/// Waits for a state of which the store sends no event.
pub fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + EVENT_WAIT;
    while !is_so() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub fn options(path: &Path) -> StoreOptions {
    let limits = BrokerConfig { disk_reserve_bytes: 0, store_linger_millis: 20, ..BrokerConfig::default() };
    StoreOptions { wal_bytes: 1 << 20, ..StoreOptions::new(path.to_owned(), &limits) }
}

pub fn message(topic: &str, payload: &[u8]) -> Message {
    Message::new(topic, payload, MessageHead { qos: Qos::AtLeastOnce, ..MessageHead::default() })
}

pub fn numbered(n: u64, len: usize) -> Message {
    let mut payload = n.to_le_bytes().to_vec();
    payload.resize(len.max(8), n as u8);
    message("plant/7/temperature", &payload)
}

/// Like [`numbered`], of bytes that no two messages share: nothing can be compressed.
pub fn noise(n: u64, len: usize) -> Message {
    let mut random = Random(n);
    let mut payload = n.to_le_bytes().to_vec();
    while payload.len() < len {
        payload.extend_from_slice(&random.number().to_le_bytes());
    }
    payload.truncate(len.max(8));
    message("plant/7/temperature", &payload)
}

pub fn enqueue(queue: u32, seq: Seq, message: Message) -> Op {
    let options = DeliveryOptions { qos: Qos::AtLeastOnce, ..DeliveryOptions::default() };
    Op::Enqueue {
        message,
        targets: [EnqueueTarget { queue: QueueId(queue), seq, options }].into_iter().collect(),
    }
}

pub fn settle(queue: u32, first: Seq, count: u64, bytes: u64) -> Op {
    Op::Settle { queue: QueueId(queue), first, count, bytes }
}

/// A simulated medium as the place of a file for backlogs: an empty one has none.
#[derive(Debug)]
pub struct SimPlace(pub Arc<SimMedia>);

impl BacklogLocation for SimPlace {
    fn path(&self) -> PathBuf {
        "/card/backlog.db".into()
    }

    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError> {
        let is_there = self.0.size().is_ok_and(|size| size > 0);
        Ok(is_there.then(|| self.0.clone() as Arc<dyn Media>))
    }

    fn make(&self, fill: MediaInitializer<'_>) -> Result<Arc<dyn Media>, StoreError> {
        // It has its name only once it is complete.
        let made = Arc::new(SimMedia::default());
        fill(&(made.clone() as Arc<dyn Media>))?;
        self.0.become_like(&made).map_err(StoreError::io("make a file"))?;
        Ok(self.0.clone())
    }

    fn replace(&self, fill: MediaInitializer<'_>) -> Result<PathBuf, StoreError> {
        self.make(fill).map(|_| "/card/backlog.db.damaged-1".into())
    }

    fn is_elsewhere(&self) -> bool {
        true
    }
}

/// An open store and the events it has sent.
pub struct Driver {
    pub store: Store,
    pub recovered: RecoveredState,
    wakeup: Receiver<()>,
    events: VecDeque<StoreEvent>,
    next_batch: u64,
    pub durable: BatchId,
    capacity: Option<Capacity>,
    /// Of a file for backlogs, as it was last told.
    pub backlog_capacity: Option<Capacity>,
    failed: Option<String>,
}

impl Driver {
    pub fn open(options: StoreOptions) -> Result<Self, StoreError> {
        Self::open_with(|notify| Store::open(options, notify))
    }

    pub fn open_on(media: Arc<dyn Media>, options: StoreOptions) -> Result<Self, StoreError> {
        Self::open_with(|notify| Store::open_on(media, options, notify))
    }

    pub fn open_with(
        open: impl FnOnce(EventNotifier) -> Result<(Store, RecoveredState), StoreError>,
    ) -> Result<Self, StoreError> {
        let (tx, wakeup) = sync_channel(1);
        let tx = Mutex::new(tx);
        let notify = Arc::new(move || {
            // One pending wakeup is enough.
            let _ = tx.lock().unwrap().try_send(());
        });
        let (store, recovered) = open(notify)?;
        Ok(Self {
            store,
            recovered,
            wakeup,
            events: VecDeque::new(),
            next_batch: 0,
            durable: BatchId(0),
            capacity: None,
            backlog_capacity: None,
            failed: None,
        })
    }

    /// The capacity that was last told.
    pub fn seen_capacity(&self) -> Option<Capacity> {
        self.capacity
    }

    /// Returns at once if the store has reported this already.
    pub fn wait_for_capacity(&mut self, wanted: Capacity) {
        while self.capacity != Some(wanted) {
            self.wait();
        }
    }

    pub fn wait_failed(&mut self) -> String {
        loop {
            if let Some(reason) = self.failed.take() {
                return reason;
            }
            self.wakeup.recv_timeout(EVENT_WAIT).expect("the store answers");
            self.poll();
        }
    }

    pub fn submit(&mut self, ops: Vec<Op>, urgent: bool) -> BatchId {
        let (id, batch) = self.batch(ops, urgent);
        self.store.submit(batch);
        id
    }

    /// As the broker does: the batch says how much memory its messages take.
    pub fn submit_weighed(&mut self, ops: Vec<Op>) -> BatchId {
        let memory = |op: &Op| match op {
            Op::Enqueue { message, .. } => message.memory(),
            Op::Put { value, .. } => value.len(),
            _ => 0,
        };
        let memory = ops.iter().map(memory).sum();
        let (id, batch) = self.batch(ops, true);
        self.store.submit(Batch { memory, ..batch });
        id
    }

    fn batch(&mut self, ops: Vec<Op>, urgent: bool) -> (BatchId, Batch) {
        self.next_batch += 1;
        let id = BatchId(self.next_batch);
        let memory = ops.len() * 64;
        (id, Batch { id, ops, urgent, wall: Wall(self.next_batch), memory })
    }

    /// Waits for the receipt; `false`: the store has failed before.
    pub fn settles(&mut self, id: BatchId) -> bool {
        while self.durable < id {
            if self.failed.is_some() {
                return false;
            }
            self.wakeup.recv_timeout(EVENT_WAIT).expect("the store answers");
            self.poll();
            for event in &self.events {
                if let StoreEvent::Committed(receipt) = event {
                    self.durable = self.durable.max(receipt.through());
                }
            }
        }
        true
    }

    pub fn commit(&mut self, ops: Vec<Op>) {
        let id = self.submit(ops, true);
        self.wait_durable(id);
    }

    /// The next event that is no receipt; receipts are noted.
    pub fn next_event(&mut self) -> StoreEvent {
        loop {
            match self.events.pop_front() {
                Some(StoreEvent::Committed(c)) => self.durable = self.durable.max(c.through()),
                Some(event) => return event,
                None => self.wait(),
            }
        }
    }

    pub fn wait_durable(&mut self, id: BatchId) {
        while self.durable < id {
            match self.events.iter().position(|e| matches!(e, StoreEvent::Committed(_))) {
                Some(at) => {
                    if let Some(StoreEvent::Committed(c)) = self.events.remove(at) {
                        self.durable = self.durable.max(c.through());
                    }
                }
                None => self.wait(),
            }
        }
    }

    fn wait(&mut self) {
        self.wakeup.recv_timeout(EVENT_WAIT).expect("the store answers");
        self.poll();
        assert_eq!(self.failed, None, "the store failed");
    }

    fn poll(&mut self) {
        let mut out = vec![];
        self.store.poll_events(&mut out);
        for event in out {
            match event {
                StoreEvent::Failed(reason) => self.failed = Some(reason),
                StoreEvent::Capacity(capacity) => self.capacity = Some(capacity),
                StoreEvent::Backlog(_, capacity) => self.backlog_capacity = Some(capacity),
                StoreEvent::Room(..) | StoreEvent::Footprints(_) | StoreEvent::BacklogAvailable => {}
                other => self.events.push_back(other),
            }
        }
    }

    pub fn page(&mut self, queue: u32, from: Seq, bytes_max: u32) -> Page {
        self.load(PageRequest {
            queue: QueueId(queue),
            from,
            bytes_max,
            messages_max: 10_000,
            skip_condition: None,
            is_browse: false,
        })
    }

    /// Asks for a page that must fail the store, and returns the reason.
    pub fn failure_of_page(&mut self, queue: u32, from: Seq) -> String {
        let queue = QueueId(queue);
        let bytes_max = 1 << 20;
        self.store.load(PageRequest {
            queue,
            from,
            bytes_max,
            messages_max: 1,
            skip_condition: None,
            is_browse: false,
        });
        while self.failed.is_none() {
            self.wakeup.recv_timeout(EVENT_WAIT).expect("the store answers");
            self.poll();
            assert!(!self.events.iter().any(|event| matches!(event, StoreEvent::Page(_))), "a page has come");
        }
        self.wait_failed()
    }

    /// As large as those of consumers that choose.
    pub fn page_for(
        &mut self,
        queue: u32,
        from: Seq,
        skip_condition: Option<Arc<SegmentSkipCondition>>,
    ) -> Page {
        self.load(PageRequest {
            queue: QueueId(queue),
            from,
            bytes_max: 64 << 10,
            messages_max: 256,
            skip_condition,
            is_browse: false,
        })
    }

    /// What an operator sees from `from` on.
    pub fn browse(&mut self, queue: u32, from: Seq) -> Page {
        let queue = QueueId(queue);
        let bytes_max = 1 << 20;
        let messages_max = 10_000;
        self.load(PageRequest { queue, from, bytes_max, messages_max, skip_condition: None, is_browse: true })
    }

    /// The number that the next message of a queue will have.
    pub fn tail(&self, queue: u32) -> Seq {
        self.recovered.queues.iter().find(|found| found.queue.0 == queue).unwrap().tail
    }

    fn load(&mut self, request: PageRequest) -> Page {
        self.store.load(request);
        let mut others = vec![];
        loop {
            match self.next_event() {
                StoreEvent::Page(page) => {
                    self.events.extend(others);
                    return page;
                }
                other => others.push(other),
            }
        }
    }

    /// Everything unsettled from `from` on.
    pub fn read_all(&mut self, queue: u32, mut from: Seq) -> Vec<PageEntry> {
        let mut all = vec![];
        loop {
            let page = self.page(queue, from, 64 << 10);
            if page.entries.is_empty() {
                return all;
            }
            from = page.next;
            all.extend(page.entries);
        }
    }
}
