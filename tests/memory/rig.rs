//! Hub and broker with a store in memory, and what they take of the allocator.

use std::sync::Arc;

use allocation_counter::measure;
use tidegate_access::RuleSet;
use tidegate_broker::{AccessRules, Broker};
use tidegate_model::storage::fake::FakeStore;
use tidegate_model::{BrokerConfig, ConnId, Now, Protocol, RecoveredState, StoreEvent};
use tidegate_net::hub::{Hub, PendingOutput};
use tidegate_net::origin::{ConnectionOrigin, PeerAddress};

/// What glibc adds to a block on average: its header, and rounding to 16 bytes.
pub const BLOCK_BYTES: u64 = 16;
/// One read of a socket.
const READ_BYTES: usize = 16 << 10;

/// The memory that dropping `value` frees.
pub fn memory_of<T>(value: T) -> u64 {
    let freed = measure(|| drop(value));
    freed.bytes_current.unsigned_abs() + freed.count_current.unsigned_abs() * BLOCK_BYTES
}

/// A gateway without sockets and threads.
pub struct Rig {
    pub hub: Hub,
    pub store: FakeStore,
    /// Nothing becomes durable.
    pub is_stalled: bool,
    /// Pages are read, and do not arrive.
    pub holds_pages: bool,
    pages: Vec<StoreEvent>,
    now: Now,
}

impl Rig {
    pub fn new(limits: &BrokerConfig) -> Self {
        Self {
            hub: Hub::new(Broker::new(limits.clone(), 1), limits.clone()),
            store: FakeStore::default(),
            is_stalled: false,
            holds_pages: false,
            pages: Vec::new(),
            now: Now::default(),
        }
    }

    /// Puts an ACL into force. Returns it, so that the caller can keep it out of the count.
    pub fn set_acl(&mut self, text: &str) -> Arc<RuleSet> {
        let rules = Arc::new(RuleSet::parse("acl", text, true).expect("the test's rules are valid"));
        let access = AccessRules { rules: Some(Arc::clone(&rules)), ..AccessRules::default() };
        self.hub.broker_mut().set_access(access, &[], self.now);
        rules
    }

    /// Opens a connection and sends its first bytes. `None`: it is refused.
    pub fn open(&mut self, protocol: Protocol, bytes: &[u8]) -> Option<ConnId> {
        let conn = self.hub.open(protocol, ConnectionOrigin::plain(PeerAddress::Local), self.now)?;
        self.send(conn, bytes).then_some(conn)
    }

    /// `false`: the connection has ended.
    pub fn send(&mut self, conn: ConnId, bytes: &[u8]) -> bool {
        for part in bytes.chunks(READ_BYTES) {
            self.hub.received(conn, part, self.now);
            self.settle();
            if self.hub.is_ending(conn) {
                self.close(conn);
                return false;
            }
        }
        true
    }

    pub fn close(&mut self, conn: ConnId) {
        self.hub.closed(conn, self.now);
        self.settle();
    }

    /// Everything becomes durable, and clients read all that they are sent. They acknowledge nothing.
    pub fn settle(&mut self) {
        loop {
            self.hub.finish_turn(self.now);
            if let Some(batch) = self.hub.take_batch(self.now) {
                self.store.submit(batch);
            }
            self.pages.extend(self.hub.take_loads().map(|load| StoreEvent::Page(self.store.page(load))));
            let mut events = if self.holds_pages { Vec::new() } else { std::mem::take(&mut self.pages) };
            if !self.is_stalled {
                events.extend(self.store.commit(usize::MAX).map(StoreEvent::Committed));
            }
            let is_idle = events.is_empty() && !self.hub.has_work();
            for event in events {
                self.hub.store_event(event, self.now);
            }
            while let Some(conn) = self.hub.next_dirty() {
                while let Some(bytes) = self.hub.output(conn).map(|output| match output {
                    PendingOutput::Single(bytes) => bytes.len(),
                    PendingOutput::Many(slices) => slices.iter().map(|slice| slice.len()).sum(),
                }) {
                    self.hub.wrote(conn, bytes, self.now);
                }
            }
            self.hub.take_unblocked().for_each(drop);
            self.hub.take_keep_alives().for_each(drop);
            if is_idle {
                return;
            }
        }
    }

    /// The power fails. Returns the memory of hub and broker, and what the next start finds.
    pub fn stop(mut self) -> (u64, RecoveredState) {
        let recovered = self.store.restart();
        drop(self.store);
        (memory_of(self.hub), recovered)
    }
}

/// Starts a broker. Returns it, and the most memory that it and the store's rows took together meanwhile.
pub fn start(limits: &BrokerConfig, recovered: RecoveredState) -> (Broker, u64) {
    let rows = memory_of((recovered.rows.clone(), recovered.queues.clone()));
    let mut broker = Broker::new(limits.clone(), 1);
    let grown = measure(|| broker.restore(recovered, Now::default()).expect("it reads its own rows"));
    (broker, rows + grown.bytes_max + grown.count_max * BLOCK_BYTES)
}
