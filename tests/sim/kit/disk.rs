//! The disks of a machine, across kills and power cuts.

use std::sync::Arc;

use tidegate_model::storage::RecoveredQueue;
use tidegate_model::{BrokerConfig, Message, PageRequest, RecoveredState};
use tidegate_store::simulation::{InlineStore, PowerCutStyle, Sabotage, SimMedia};
use tidegate_store::{StoreError, StoreOptions};

use super::Random;
use super::card::Card;

/// A recovery makes about so many writes and syncs.
pub const RECOVERY_OPERATIONS: u64 = 14;

pub struct Disks {
    /// The store's own file.
    pub own: Arc<SimMedia>,
    pub card: Option<Card>,
    pub options: StoreOptions,
    /// Planted faults of the store.
    pub sabotage: Sabotage,
}

/// Why a gateway did not start.
#[derive(Debug)]
pub enum NotStarted {
    /// The power or the disk has failed.
    Store(StoreError),
    /// A check has failed.
    Bad(String),
}

pub fn options(limits: &BrokerConfig) -> StoreOptions {
    StoreOptions::new("simulated".into(), limits)
}

impl Disks {
    /// With an empty store.
    pub fn new(options: StoreOptions) -> Self {
        let own = Arc::default();
        InlineStore::create(&own, &options).unwrap();
        Self { own, card: None, options, sabotage: Sabotage::default() }
    }

    pub fn holding(file: SimMedia, options: StoreOptions) -> Self {
        Self { own: Arc::new(file), card: None, options, sabotage: Sabotage::default() }
    }

    /// Mounts an empty card, unless there is one.
    pub fn add_card(&mut self) -> &mut Card {
        self.card.get_or_insert_with(|| Card::new(&self.own))
    }

    pub fn open(&self) -> Result<(InlineStore, RecoveredState), StoreError> {
        let backlogs = self.card.iter().map(Card::options).collect();
        InlineStore::open(self.own.clone(), &StoreOptions { backlogs, ..self.options.clone() }, self.sabotage)
    }

    /// The process is killed. The next one finds all that was written.
    pub fn kill(&mut self) {
        self.survive(SimMedia::after_kill);
    }

    /// The power fails, if it has not yet. What was not synced is written, lost or garbled.
    pub fn lose_power(&mut self, random: &mut Random) {
        let style = PowerCutStyle { grain: *random.pick(&[512, 4096]), garbage: random.one_in(2) };
        self.lose_power_as(style, random);
    }

    pub fn lose_power_as(&mut self, style: PowerCutStyle, random: &mut Random) {
        self.own.cut_power();
        self.survive(|file| file.after_power_cut(style, &mut || random.number()));
    }

    /// The power fails while the store is opened, or right after that.
    pub fn lose_power_in_recovery(&mut self, random: &mut Random) {
        self.own.cut_power_after(1 + random.below(RECOVERY_OPERATIONS));
        if let Err(error) = self.open() {
            assert!(self.own.is_off(), "only the power may fail: {error}");
        }
        self.lose_power(random);
    }

    fn survive(&mut self, mut left: impl FnMut(&SimMedia) -> SimMedia) {
        self.own = Arc::new(left(&self.own));
        if let Some(card) = &mut self.card {
            card.renew(&self.own, &mut left);
        }
    }
}

/// Reads a queue of a store that was just opened, and compares it with the counts from recovery. `None`: its
/// backlog file is missing.
pub fn read_queue(
    store: &mut InlineStore,
    queue: &RecoveredQueue,
) -> Result<Option<Vec<Message>>, NotStarted> {
    let bad = |what: String| Err(NotStarted::Bad(format!("queue {}: {what}", queue.queue.0)));
    let mut messages = Vec::new();
    let mut last = 0;
    let mut from = 1;
    while from < queue.tail {
        let bytes_max = 4000;
        let messages_max = 16;
        let request = PageRequest {
            queue: queue.queue,
            from,
            bytes_max,
            messages_max,
            skip_condition: None,
            is_browse: false,
        };
        let page = store.page(&request).map_err(NotStarted::Store)?;
        if page.is_unavailable {
            return Ok(None);
        }
        if page.next <= from {
            return bad(format!("a page from {from} leads to {}", page.next));
        }
        from = if page.entries.is_empty() { queue.tail } else { page.next };
        for entry in page.entries {
            if entry.seq <= last || !(queue.head..queue.tail).contains(&entry.seq) {
                return bad(format!("message {} after {last} in {}..{}", entry.seq, queue.head, queue.tail));
            }
            last = entry.seq;
            messages.push(entry.message);
        }
    }
    let found = (messages.len() as u64, messages.iter().map(|message| u64::from(message.size())).sum());
    match (queue.messages, queue.bytes) {
        counted if counted == found => Ok(Some(messages)),
        counted => bad(format!("{counted:?} messages and bytes are counted, {found:?} are there")),
    }
}
