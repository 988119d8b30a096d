//! Queues that end with the process: order, settling, a full disk, and that nothing is left of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidegate_model::Random;
use tidegate_model::storage::*;
use tidegate_model::{DeliveryOptions, Message};

use super::support::*;
use crate::cold::read::ColdQuery;
use crate::media::Media;
use crate::media::simulated::SimMedia;
use crate::state::scratch_read::read_scratch;

const SCRATCH: u32 = 1;
const LASTING: u32 = 2;

fn create() -> Vec<Op> {
    vec![Op::CreateScratch { queue: QueueId(SCRATCH) }, Op::CreateQueue { queue: QueueId(LASTING) }]
}

fn both(seq: Seq, message: Message) -> Op {
    let target = |queue| EnqueueTarget { queue: QueueId(queue), seq, options: DeliveryOptions::default() };
    Op::Enqueue { message, targets: [target(SCRATCH), target(LASTING)].into_iter().collect() }
}

fn numbers(entries: &[PageEntry]) -> Vec<Seq> {
    entries.iter().map(|entry| entry.seq).collect()
}

#[test]
fn nothing_of_a_scratch_queue_is_synced_or_left_behind() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store");
    let mut run = Driver::open(options(&path)).unwrap();
    run.commit(create());
    let before = run.store.counters().ring_bytes.load(Ordering::Relaxed);
    for n in 1..=3000 {
        run.submit(vec![enqueue(SCRATCH, n, noise(n, 1000))], false);
    }
    let read = run.read_all(SCRATCH, 1);
    assert_eq!(numbers(&read), (1..=3000).collect::<Vec<_>>());
    assert!(read.iter().all(|entry| entry.message.payload() == noise(entry.seq, 1000).payload()));
    assert_eq!(run.store.counters().ring_bytes.load(Ordering::Relaxed), before);
    run.commit(vec![both(3001, noise(7, 1000))]);
    let names: Vec<_> =
        std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["store"], "the file has no name");
    drop(run);

    let mut run = Driver::open(options(&path)).unwrap();
    let queues: Vec<_> = run.recovered.queues.iter().map(|queue| (queue.queue.0, queue.messages)).collect();
    assert_eq!(queues, [(LASTING, 1)]);
    assert_eq!(run.read_all(LASTING, 1)[0].message.payload(), noise(7, 1000).payload());
    run.store.close().unwrap();
}

#[test]
#[ignore = "slow"]
fn scratch_queues_give_back_what_they_got_whatever_is_settled_and_deleted() {
    for seed in 0..12 {
        let mut random = Random(seed);
        let folder = tempfile::tempdir().unwrap();
        let mut run = Driver::open(options(&folder.path().join("store"))).unwrap();
        let mut model: BTreeMap<u32, (Seq, BTreeMap<Seq, Message>)> = BTreeMap::new();
        let mut next_queue = 1;
        for _ in 0..300 {
            let mut ops = Vec::new();
            if model.len() < 3 {
                ops.push(Op::CreateScratch { queue: QueueId(next_queue) });
                model.insert(next_queue, (1, BTreeMap::new()));
                next_queue += 1;
            }
            for _ in 0..random.below(20) {
                let len = if random.one_in(40) { random.below(700_000) } else { random.below(9000) };
                let message = noise(random.number(), len as usize);
                let targets = model.iter_mut().filter(|_| !random.one_in(3)).map(|(queue, (tail, live))| {
                    *tail += 1;
                    live.insert(*tail - 1, message.clone());
                    EnqueueTarget {
                        queue: QueueId(*queue),
                        seq: *tail - 1,
                        options: DeliveryOptions::default(),
                    }
                });
                let targets: EnqueueTargets = targets.collect();
                if !targets.is_empty() {
                    ops.push(Op::Enqueue { message, targets });
                }
            }
            for (queue, (_, live)) in &mut model {
                for _ in 0..random.below(25) {
                    // Mostly from the front.
                    let at = if random.one_in(4) { random.below(live.len() as u64 + 1) } else { 0 };
                    let Some(seq) = live.keys().nth(at as usize).copied() else { break };
                    let size = live.remove(&seq).unwrap().size();
                    ops.push(settle(*queue, seq, 1, size.into()));
                }
            }
            if random.one_in(60) {
                let (queue, _) = model.pop_first().unwrap();
                ops.push(Op::DeleteQueue { queue: QueueId(queue) });
            }
            let urgent = random.one_in(3);
            run.submit(ops, urgent);
            let (queue, (_, live)) = model
                .iter()
                .nth(random.below(model.len().max(1) as u64) as usize)
                .unwrap_or_else(|| panic!("seed {seed}"));
            let from = random.below(live.keys().next_back().copied().unwrap_or(1)) + 1;
            let page = run.page(*queue, from, 1 + random.below(200_000) as u32);
            let expected: Vec<Seq> = live.range(from..page.next.max(from)).map(|(seq, _)| *seq).collect();
            assert_eq!(
                numbers(&page.entries),
                expected,
                "seed {seed}, queue {queue} from {from} to {}",
                page.next
            );
            assert!(page.entries.iter().all(|entry| entry.message.payload() == live[&entry.seq].payload()));
            assert!(!expected.is_empty() || live.range(from..).next().is_none(), "a page moves on");
        }
        for (queue, (_, live)) in &model {
            assert_eq!(numbers(&run.read_all(*queue, 1)), live.keys().copied().collect::<Vec<_>>());
        }
        run.store.close().unwrap();
    }
}

#[test]
fn a_full_disk_keeps_what_came_in_memory_and_room_is_found_again_as_it_is_settled() {
    let media = Arc::new(SimMedia::default());
    let dynamic: Arc<dyn Media> = media.clone();
    let mut run = Driver::open_on(dynamic, options("unused".as_ref())).unwrap();
    run.commit(create());
    run.commit(vec![enqueue(SCRATCH, 1, noise(1, 1000))]);
    media.fill_up();
    run.submit((2..=400).map(|n| enqueue(SCRATCH, n, noise(n, 1000))).collect(), true);
    run.wait_for_capacity(Capacity::Full);
    assert_eq!(numbers(&run.read_all(SCRATCH, 1)), (1..=400).collect::<Vec<_>>());
    // A durable queue is settled and read as ever.
    let bytes = (1..=400).map(|n| u64::from(noise(n, 1000).size())).sum();
    media.set_capacity(None);
    run.commit(vec![settle(SCRATCH, 1, 400, bytes)]);
    run.wait_for_capacity(Capacity::Free);
    run.commit(vec![both(401, noise(401, 1000))]);
    assert_eq!(numbers(&run.read_all(SCRATCH, 1)), [401]);
    run.store.close().unwrap();
}

#[test]
fn without_a_scratch_file_messages_wait_in_memory_until_it_can_be_made() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store");
    let in_its_place = folder.path().join("store.scratch");
    std::fs::create_dir(&in_its_place).unwrap();
    let mut run = Driver::open(options(&path)).unwrap();
    run.commit(create());
    run.commit((1..=100).map(|n| enqueue(SCRATCH, n, noise(n, 1000))).collect());
    assert_eq!(run.seen_capacity(), Some(Capacity::Full));
    assert_eq!(numbers(&run.read_all(SCRATCH, 1)), (1..=100).collect::<Vec<_>>());
    std::fs::remove_dir(&in_its_place).unwrap();
    run.wait_for_capacity(Capacity::Free);
    assert_eq!(numbers(&run.read_all(SCRATCH, 1)), (1..=100).collect::<Vec<_>>());
    run.store.close().unwrap();
}

#[test]
fn a_flipped_bit_in_the_scratch_file_stops_the_store_before_it_is_delivered() {
    // The second byte of the message's length, and a byte of its payload.
    for (at, what) in [(1, "a length"), (500, "a checksum")] {
        let media = Arc::new(SimMedia::default());
        let mut run = Driver::open_on(media.clone(), options("unused".as_ref())).unwrap();
        run.commit(create());
        run.commit(vec![both(1, noise(1, 1000))]);

        let scratch = media.unlinked_now().expect("the message was written");
        scratch.write_at(at as u64, &[scratch.image()[at] ^ 0x40]).unwrap();
        let reason = run.failure_of_page(SCRATCH, 1);
        assert!(reason.contains("scratch file") && reason.contains(what), "{reason}");
        drop(run);

        assert!(!media.has_unreadable_marker(), "the main file is sound");
        let mut run = Driver::open_on(media, options("unused".as_ref())).unwrap();
        assert_eq!(run.read_all(LASTING, 1)[0].message.payload(), noise(1, 1000).payload());
    }
}

#[test]
fn a_large_message_comes_back_from_the_scratch_file_between_its_neighbours() {
    let media = Arc::new(SimMedia::default());
    let mut run = Driver::open_on(media.clone(), options("unused".as_ref())).unwrap();
    run.commit(create());
    let messages = [noise(1, 100), noise(2, 100_000), noise(3, 100)];
    run.commit((1..).zip(&messages).map(|(seq, message)| both(seq, message.clone())).collect());
    assert!(media.unlinked_now().expect("the messages were written").image().len() > 100_000);

    let found = run.read_all(SCRATCH, 1);
    assert!(found.iter().map(|entry| entry.message.payload()).eq(messages.iter().map(Message::payload)));
}

#[test]
fn a_page_that_was_planned_before_its_queue_was_deleted_is_empty_and_no_failure() {
    let mut run = Driver::open_on(Arc::new(SimMedia::default()), options("unused".as_ref())).unwrap();
    run.commit(create());
    run.commit(vec![both(1, numbered(1, 1000))]);
    let shared = run.store.shared();
    let query = ColdQuery {
        queue: QueueId(SCRATCH),
        from: 1,
        until: 2,
        runs: Vec::new(),
        parts: Vec::new(),
        is_browse: false,
        bytes_max: 4096,
        messages_max: 1,
        skip_condition: None,
        indexed: None,
    };
    let written = 0..shared.hot().queues[&query.queue].extents.as_ref().unwrap().end();
    let read = || read_scratch(&shared, &query, written.clone()).map(|(page, next)| (numbers(&page), next));
    assert_eq!(read().unwrap(), (vec![1], 2));

    run.commit(vec![Op::DeleteQueue { queue: query.queue }, enqueue(LASTING, 2, numbered(2, 10))]);
    assert_eq!(read().unwrap(), (vec![], 1));
}
