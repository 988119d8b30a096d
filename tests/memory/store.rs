//! The store with messages that take far more memory than their records: many user properties, or long lists
//! of subscription identifiers.

use std::sync::Arc;

use allocation_counter::measure;
use tidegate_model::storage::{Batch, BatchId, EnqueueTarget, EnqueueTargets, Op};
use tidegate_model::{
    BrokerConfig, DeliveryOptions, Message, MessageHead, PageRequest, Properties, QueueId, Random,
    StoreEvent, Wall,
};
use tidegate_store::StoreOptions;
use tidegate_store::simulation::{InlineStore, Sabotage, SimMedia};

use crate::MIB;
use crate::rig::{BLOCK_BYTES, memory_of};

const QUEUE: QueueId = QueueId(1);
const WAL_BYTES: u64 = MIB;
const PAGE_CACHE_BYTES: u64 = MIB / 4;
const READ_CACHE_BYTES: u64 = 2 * MIB;
const BATCH_MESSAGES: u64 = 10;
const PAGE: PageRequest = PageRequest {
    queue: QUEUE,
    from: 1,
    bytes_max: 256 << 10,
    messages_max: 512,
    skip_condition: None,
    is_browse: false,
};

/// Makes a message and its options.
type Kind = fn() -> (Message, DeliveryOptions);

fn many_properties() -> (Message, DeliveryOptions) {
    let properties = Properties { user: vec![("a".into(), "b".into()); 128], ..Properties::default() };
    let head = MessageHead { properties: Some(Box::new(properties)), ..MessageHead::default() };
    (Message::new("t", b"", head), DeliveryOptions::default())
}

fn many_identifiers() -> (Message, DeliveryOptions) {
    let options = DeliveryOptions { subscription_ids: Some([1; 1_000].into()), ..DeliveryOptions::default() };
    (Message::new("t", b"", MessageHead::default()), options)
}

fn options() -> StoreOptions {
    let limits = BrokerConfig {
        wal_bytes: WAL_BYTES,
        store_cache_bytes: PAGE_CACHE_BYTES,
        disk_reserve_bytes: 0,
        ..BrokerConfig::default()
    };
    StoreOptions::new("simulated".into(), &limits)
}

fn open(media: &Arc<SimMedia>) -> InlineStore {
    InlineStore::open(media.clone(), &options(), Sabotage::default()).expect("the store opens").0
}

fn new_media() -> Arc<SimMedia> {
    let media = Arc::new(SimMedia::default());
    InlineStore::create(&media, &options()).expect("the disk has room");
    media
}

/// Submits the batch of this number, from 0. `false`: it waits for a checkpoint.
fn write(store: &mut InlineStore, kind: Kind, number: u64) -> bool {
    let enqueue = |at| {
        let (message, options) = kind();
        let target = EnqueueTarget { queue: QUEUE, seq: number * BATCH_MESSAGES + at, options };
        Op::Enqueue { message, targets: EnqueueTargets::from_elem(target, 1) }
    };
    let create = (number == 0).then_some(Op::CreateQueue { queue: QUEUE });
    let ops = create.into_iter().chain((1..=BATCH_MESSAGES).map(enqueue)).collect();
    store.submit(Batch { id: BatchId(number + 1), ops, urgent: true, wall: Wall(1), memory: 1 });
    store.turn(true);
    store.pending_memory() == 0
}

#[test]
fn the_wal_stays_within_its_part_while_a_checkpoint_is_slow() {
    for kind in [many_properties, many_identifiers] {
        let media = new_media();
        let mut store = open(&media);
        assert!(!(0..1_000).all(|number| write(&mut store, kind, number)), "the WAL gets full");
        let memory = memory_of(store);
        let stated = 2 * WAL_BYTES + PAGE_CACHE_BYTES;
        eprintln!("{} KiB of {} KiB", memory >> 10, stated >> 10);
        assert!((stated / 8..=stated).contains(&memory), "{memory} bytes, {stated} are stated");
    }
}

#[test]
#[ignore = "slow"]
fn pages_and_the_read_cache_stay_within_their_parts() {
    const BATCHES: u64 = 120;
    for kind in [many_properties, many_identifiers] {
        let media = new_media();
        let mut store = open(&media);
        for number in 0..BATCHES {
            write(&mut store, kind, number);
            store.run_checkpoint(None);
        }
        assert!(store.close().expect("the disk works"));
        let mut store = open(&media);
        let mut from = 1;
        let read = measure(|| {
            while from <= BATCHES * BATCH_MESSAGES {
                let page = store.page(&PageRequest { from, ..PAGE }).expect("the disk works");
                assert_eq!(page.next - from, page.entries.len() as u64, "nothing is left out");
                from = page.next;
            }
        });
        // What the broker reserves for the page.
        let reserved = u64::from(PAGE.bytes_max + PAGE.messages_max * 256);
        let peak = read.bytes_max + read.count_max * BLOCK_BYTES;
        let stated = reserved + READ_CACHE_BYTES + PAGE_CACHE_BYTES;
        eprintln!("{} KiB of {} KiB", peak >> 10, stated >> 10);
        assert!((stated / 8..=stated).contains(&peak), "{peak} bytes, {stated} are stated");
    }
}

#[test]
fn pages_that_wait_for_the_broker_stay_within_their_reservations_and_their_part() {
    const PAGES: u64 = 64;
    let limits = BrokerConfig { packet_bytes_max: 128 << 10, ..BrokerConfig::default() };
    let mut random = Random::for_test("large pages");
    let mut store = open(&new_media());
    for seq in 1..=PAGES {
        let message =
            Message::new("t", &vec![7; random.between(60_000, 130_000) as usize], MessageHead::default());
        let targets = EnqueueTargets::from_elem(
            EnqueueTarget { queue: QUEUE, seq, options: DeliveryOptions::default() },
            1,
        );
        let create = (seq == 1).then_some(Op::CreateQueue { queue: QUEUE });
        let ops = create.into_iter().chain([Op::Enqueue { message, targets }]).collect();
        store.submit(Batch { id: BatchId(seq), ops, urgent: true, wall: Wall(1), memory: 1 });
        store.turn(true);
        store.run_checkpoint(None);
    }
    let small = PageRequest { bytes_max: 4096, messages_max: 16, ..PAGE };
    for from in 1..=PAGES {
        store.load(PageRequest { from, ..small.clone() });
    }
    let mut pages = 0;
    for _ in 0..PAGES {
        let mut events = Vec::new();
        store.turn(true);
        store.serve_loads();
        store.poll_events(&mut events);
        pages += events.iter().filter(|event| matches!(event, StoreEvent::Page(_))).count() as u64;
        // The other half is for the pages that the broker has taken.
        let memory = memory_of(events);
        let stated = PAGES * small.memory() + limits.pages_excess_bytes_max() / 2;
        assert!(memory <= stated, "{memory} bytes, {stated} are stated");
    }
    assert_eq!(pages, PAGES);
}

#[test]
fn a_page_from_the_wal_ends_at_its_reservation() {
    let mut store = open(&new_media());
    assert!((0..4).all(|number| write(&mut store, many_properties, number)));
    let request = PageRequest { bytes_max: 64 << 10, messages_max: 64, ..PAGE };
    let page = store.page(&request).expect("the disk works");
    let last = page.entries.last().expect("there are messages");
    assert!(page.memory() - last.memory() < request.memory(), "{} bytes", page.memory());
    assert_eq!(page.next, last.seq + 1);
}
