//! Searches of a backlog: with filters they find what they find without, and read less.
//!
//! `TIDEGATE_SELECTORS` sets the number of random selectors, `TIDEGATE_FILTER_MESSAGES` the length of the
//! backlog whose figures are printed, `TIDEGATE_SEED` the seed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidegate_model::Random;
use tidegate_model::message::skip_condition::SegmentSkipCondition;
use tidegate_model::selector::Selector;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::storage::*;
use tidegate_model::{Message, MessageHead, Properties, Qos, Wall};

use super::backlogs::{IMAGES, open, with_card};
use super::support::*;

pub(super) fn env(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

pub(super) fn with_headers(topic: &str, published: u64, user: Vec<(&str, String)>) -> Message {
    let user = user.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    let properties = Some(Box::new(Properties { user, ..Properties::default() }));
    let head = MessageHead {
        qos: Qos::AtLeastOnce,
        published: Wall(published),
        properties,
        ..MessageHead::default()
    };
    Message::new(topic, b"{\"temperature\":21.5}", head)
}

/// A new queue that is asked for these names.
pub(super) fn ask(run: &mut Driver, queue: u32, names: &[&str]) {
    let mut indexed = IndexedHeaders::default();
    indexed.record_use(names.iter().copied());
    let row = Op::Put {
        space: RowSpace::Broker,
        key: IndexedHeaders::key(QueueId(queue)),
        value: indexed.encode(),
    };
    run.commit(vec![row]);
}

/// What a selector finds by pages, and how many messages it looked at.
fn search(
    run: &mut Driver,
    queue: u32,
    selector: &Selector,
    probe: Option<SegmentSkipCondition>,
) -> (Vec<Seq>, usize) {
    let tail = run.tail(queue);
    search_until(run, queue, tail, selector, probe)
}

/// As [`search`], but only below the sequence number `tail`.
fn search_until(
    run: &mut Driver,
    queue: u32,
    tail: Seq,
    selector: &Selector,
    probe: Option<SegmentSkipCondition>,
) -> (Vec<Seq>, usize) {
    let mut found = vec![];
    let mut looked = 0;
    let mut from = 1;
    while from < tail {
        let page = run.page_for(queue, from, probe.clone().map(Arc::new));
        assert!(page.next > from, "a page moves on");
        looked += page.entries.len();
        found.extend(
            page.entries.iter().filter(|entry| selector.selects(&entry.message)).map(|entry| entry.seq),
        );
        from = page.next;
    }
    (found, looked)
}

const KEYS: u64 = 40;

fn number(random: &mut Random) -> String {
    let n = random.below(40) as i64 - 10;
    match random.below(6) {
        0 => format!("{n}.0"),
        1 => format!("{n}.5"),
        2 => format!("{}e1", n / 10),
        3 => format!("{}{n}", if n < 0 { "" } else { "+" }),
        _ => n.to_string(),
    }
}

/// A message with headers in all spellings, some missing, some twice.
fn any_message(n: u64, random: &mut Random) -> Message {
    let mut user = vec![];
    if !random.one_in(10) {
        // Some keys come in a part of the backlog only.
        user.push(("key", format!("k{}", (n / 300 + random.below(4)) % KEYS)));
    }
    for name in ["size", "size", "order"] {
        if random.one_in(2) {
            user.push((name, number(random)));
        }
    }
    if random.one_in(3) {
        user.push(("urgent", ["true", "TRUE", "false", "yes"][random.below(4) as usize].to_owned()));
    }
    with_headers(["plant/1", "plant/2", "10"][random.below(3) as usize], 1000 + n, user)
}

/// A condition of random parts.
fn any_selector(random: &mut Random, depth: u32) -> String {
    if depth > 0 && random.one_in(2) {
        let one = any_selector(random, depth - 1);
        let other = any_selector(random, depth - 1);
        return match random.below(4) {
            0 => format!("NOT ({one})"),
            1 => format!("({one} OR {other})"),
            _ => format!("({one} AND {other})"),
        };
    }
    let name = ["key", "size", "order", "urgent", "topic", "nobody", "timestamp"][random.below(7) as usize];
    let key = random.below(KEYS + 5);
    let number = number(random).replace('+', "");
    match random.below(14) {
        0 => format!("{name} = {number}"),
        1 => format!("{number} = {name}"),
        2 => format!("{name} = '{number}'"),
        3 => format!("{name} {} {number}", ["<", "<=", ">", ">="][random.below(4) as usize]),
        4 => format!("{name} BETWEEN {number} AND {}", random.below(30)),
        5 => format!("{name} NOT BETWEEN {number} AND {}", random.below(30)),
        6 => format!("key IN ('k{key}', 'k3', {number})"),
        7 => format!("key NOT IN ('k{key}')"),
        8 => format!("{name} IS {}NULL", ["", "NOT "][random.below(2) as usize]),
        9 => format!("{name} <> 'k{key}'"),
        10 => ["urgent", "urgent = TRUE", "urgent = 'true'"][random.below(3) as usize].to_owned(),
        11 => format!("timestamp > {}", 1000 + random.below(8000)),
        12 => format!("size + 1 = {number}"),
        _ => format!("key = 'k{key}'"),
    }
}

#[test]
#[ignore = "slow"]
fn random_selectors_find_the_same_with_filters_and_without() {
    let seed = env("TIDEGATE_SEED", 1);
    let count = env("TIDEGATE_SELECTORS", 150);
    println!("seed {seed}");
    let mut random = Random(seed);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let mut run = Driver::open(options(&path)).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    let messages: Vec<Message> = (1..=7000).map(|n| any_message(n, &mut random)).collect();
    for (seq, message) in (1..).zip(&messages) {
        if seq == 2000 {
            // What is older gets its filters from whoever reads it.
            ask(&mut run, 1, &["key", "size", "urgent", "timestamp"]);
        }
        run.submit(vec![enqueue(1, seq, message.clone())], seq % 100 == 0);
    }
    // Holes change nothing.
    for seq in (10..6000).step_by(7) {
        run.submit(vec![settle(1, seq, 1, u64::from(messages[seq as usize - 1].size()))], seq % 100 == 0);
    }
    run.store.close().unwrap();
    let mut run = Driver::open(options(&path)).unwrap();
    let waits = |seq: &Seq| *seq < 10 || *seq >= 6000 || !(seq - 10).is_multiple_of(7);
    for _ in 0..count {
        let text = any_selector(&mut random, 3);
        let Ok(selector) = Selector::parse(&text) else { continue };
        let all = (1..=7000).filter(|seq| waits(seq) && selector.selects(&messages[*seq as usize - 1]));
        let expected: Vec<Seq> = all.collect();
        let probe = selector.skip_condition();
        let (found, looked) = search(&mut run, 1, &selector, probe);
        assert_eq!(found, expected, "seed {seed}: {text} looked at {looked}");
    }
    let counters = run.store.counters();
    let read = &counters.segments_read;
    let skipped = &counters.segments_skipped;
    let read = read.load(Ordering::Relaxed);
    let skipped = skipped.load(Ordering::Relaxed);
    println!("{read} segments read, {skipped} skipped");
    assert!(skipped > read / 20, "{read} segments read, {skipped} skipped");
}

/// Keys by their ranks, as often as Zipf says.
pub(super) struct Zipf(Vec<f64>);

impl Zipf {
    pub(super) fn new(keys: u32) -> Self {
        let mut sum = 0.0;
        Self(
            (1..=keys)
                .map(|rank| {
                    sum += 1.0 / f64::from(rank);
                    sum
                })
                .collect(),
        )
    }

    pub(super) fn rank(&self, random: &mut Random) -> usize {
        let all = self.0[self.0.len() - 1];
        let at = random.below(1 << 40) as f64 / (1u64 << 40) as f64 * all;
        self.0.partition_point(|sum| *sum <= at) + 1
    }
}

/// Processor time that this process has taken.
pub(super) fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.cast_unsigned(), u32::try_from(time.tv_nsec).expect("less than a second"))
}

const DAY_MILLIS: u64 = 86_400_000;
/// When the first message of a day's backlog was published.
const DAWN: u64 = 1_700_000_000_000;

/// Processor time that one search takes, in pairs with filters and without, by turns: the middle one of the
/// ratios.
fn slower_with_filters(run: &mut Driver, selector: &Selector) -> f64 {
    // The machine's pace changes by a tenth within seconds. So the pairs are many and short.
    const PAIRS: usize = 301;
    const MESSAGES: Seq = 50_000;
    let mut timed = |probe| {
        let begun = processor_time();
        search_until(run, 1, MESSAGES, selector, probe);
        (processor_time() - begun).as_secs_f64()
    };
    let mut ratios: Vec<f64> = (0..PAIRS)
        .map(|pair| {
            // Whoever comes second finds warmer caches.
            let first = timed(if pair % 2 == 0 { selector.skip_condition() } else { None });
            let second = timed(if pair % 2 == 1 { selector.skip_condition() } else { None });
            if pair % 2 == 0 { first / second } else { second / first }
        })
        .collect();
    ratios.sort_by(f64::total_cmp);
    ratios[ratios.len() / 2]
}

#[test]
#[ignore = "slow"]
fn a_rare_key_is_found_by_reading_a_small_part_of_the_backlog() {
    let count = env("TIDEGATE_FILTER_MESSAGES", 20_000);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let mut run = Driver::open(crate::StoreOptions { wal_bytes: 8 << 20, ..options(&path) }).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    ask(&mut run, 1, &["key"]);
    let zipf = Zipf::new(5000);
    let mut random = Random(7);
    let mut ranks = vec![0u64; 5001];
    for seq in 1..=count {
        let rank = zipf.rank(&mut random);
        ranks[rank] += 1;
        let published = DAWN + (seq - 1) * DAY_MILLIS / count;
        let message = with_headers("plant/7/line/3", published, vec![("key", format!("machine-{rank}"))]);
        let id = run.submit(vec![enqueue(1, seq, message)], seq % 500 == 0);
        if seq % 500 == 0 {
            // The store bounds what waits for it only by its driver.
            run.wait_durable(id);
        }
    }
    run.store.close().unwrap();
    let mut run = Driver::open(options(&path)).unwrap();
    let filter_bytes = run.store.filter_bytes();
    println!("{count} messages: {:.2} B of filters for each", filter_bytes as f64 / count as f64);
    assert!(filter_bytes * 2 <= count * 3, "{filter_bytes} bytes of filters");
    for rank in [1, 10, 100, 1000, 5000, 5001] {
        let selector = Selector::parse(&format!("key = 'machine-{rank}'")).unwrap();
        let (found, looked) = search(&mut run, 1, &selector, selector.skip_condition());
        let (all, _) = search(&mut run, 1, &selector, None);
        let part = looked as f64 / count as f64;
        println!("rank {rank}: {} found, {:.1} % looked at", found.len(), part * 100.0);
        assert_eq!((found.len() as u64, all), (ranks.get(rank).copied().unwrap_or(0), found.clone()));
        // In a short backlog one bucket is much.
        let buckets = (found.len() + 2) as f64 * 256.0 / count as f64;
        assert!(rank < 1000 || part <= buckets.max(0.05), "rank {rank}: {part}");
    }
    // Tests beside this one take processor time too; a large run is made alone.
    if count >= 1_000_000 {
        let ratio = slower_with_filters(&mut run, &Selector::parse("key = 'machine-1'").unwrap());
        println!("rank 1 takes {ratio:.3} of the processor time that it takes without filters");
        assert!(ratio <= 1.0 / 0.95, "{ratio}");
    }
    drop(run);
    the_last_hour_is_read_and_little_else(&path, count);
}

/// Of the day's backlog only the last hour is wanted.
fn the_last_hour_is_read_and_little_else(path: &std::path::Path, count: u64) {
    let since = DAWN + DAY_MILLIS / 24 * 23;
    let expected: Vec<Seq> =
        (1..=count).filter(|seq| DAWN + (seq - 1) * DAY_MILLIS / count >= since).collect();
    let mut run = Driver::open(options(path)).unwrap();
    let read = |run: &Driver| run.store.counters().segments_read.load(Ordering::Relaxed);
    let every = Selector::parse(&format!("timestamp >= {since}")).unwrap();
    let (found, _) =
        search(&mut run, 1, &every, Some(SegmentSkipCondition::published(Wall(since), Wall(u64::MAX))));
    assert_eq!(found, expected);
    let searched = read(&run);
    drop(run);
    let mut run = Driver::open(options(path)).unwrap();
    assert_eq!(run.read_all(1, expected[0]).len(), expected.len());
    let shown = read(&run);
    println!("the last hour: {} messages of {shown} segments, {searched} were read", found.len());
    assert!(searched <= shown + 2, "{searched} segments were read to show {shown}");
}

#[test]
fn a_key_in_one_bucket_is_found_wherever_that_is_and_filters_go_with_their_segments() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let mut run = Driver::open(options(&path)).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    ask(&mut run, 1, &["key"]);
    let message = |seq: Seq| with_headers("t", seq, vec![("key", format!("k{}", seq / 256))]);
    for seq in 0..4096 {
        run.submit(vec![enqueue(1, seq + 1, message(seq))], seq % 256 == 0);
    }
    run.store.close().unwrap();
    let mut run = Driver::open(options(&path)).unwrap();
    for key in 0..16u64 {
        let selector = Selector::parse(&format!("key = 'k{key}'")).unwrap();
        let (found, looked) = search(&mut run, 1, &selector, selector.skip_condition());
        assert_eq!(found, (key * 256 + 1..=key * 256 + 256).collect::<Vec<_>>());
        // The key's messages may lie in two segments, whose buckets begin anywhere.
        assert!(looked <= 1536, "{looked} looked at for key {key}");
    }
    let bytes = (0..4096).map(|seq| u64::from(message(seq).size())).sum();
    run.commit(vec![settle(1, 1, 4096, bytes)]);
    run.store.close().unwrap();
    let run = Driver::open(options(&path)).unwrap();
    assert_eq!((run.store.filter_bytes(), run.store.tools().verify().unwrap().problem_count), (0, 0));
}

#[test]
fn filters_that_are_not_written_yet_are_used_and_a_kill_costs_time_alone() {
    // More than the WAL holds: some of them are in segments.
    const COUNT: u64 = 30_000;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let mut run = Driver::open(options(&path)).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    ask(&mut run, 1, &["key"]);
    let message = |seq: Seq| with_headers("t", seq, vec![("key", format!("k{}", seq / 500))]);
    for group in 0..COUNT / 100 {
        run.commit((1..=100).map(|n| group * 100 + n).map(|seq| enqueue(1, seq, message(seq))).collect());
    }
    let selector = Selector::parse("key = 'k3'").unwrap();
    let expected: Vec<Seq> = (1500..2000).collect();
    let (found, looked) = search_until(&mut run, 1, COUNT + 1, &selector, selector.skip_condition());
    assert_eq!((found, run.store.filter_bytes()), (expected.clone(), 0), "the filters wait");
    assert!(looked < COUNT as usize * 3 / 4, "{looked} looked at");
    // As a kill.
    drop(run);
    let mut run = Driver::open(options(&path)).unwrap();
    assert_eq!(search(&mut run, 1, &selector, selector.skip_condition()).0, expected);
    run.store.close().unwrap();
    let mut run = Driver::open(options(&path)).unwrap();
    assert!(run.store.filter_bytes() > 0, "they were made again");
    let (found, looked) = search(&mut run, 1, &selector, selector.skip_condition());
    assert_eq!(found, expected);
    assert!(looked < 5000, "{looked} looked at");
}

#[test]
fn the_first_search_of_a_second_file_pays_for_those_after_it() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("tidegate.db");
    let card = folder.path().join("card.db");
    let message = |seq: Seq| with_headers("t", seq, vec![("key", format!("k{}", seq / 256))]);
    let mut run = open(with_card(&store, &card));
    for seq in 1..=4096 {
        run.submit(vec![enqueue(IMAGES, seq, message(seq))], seq % 256 == 0);
    }
    run.store.close().unwrap();
    let selector = Selector::parse("key = 'k7'").unwrap();
    let mut run = open(with_card(&store, &card));
    ask(&mut run, IMAGES, &["key"]);
    let (found, looked) = search(&mut run, IMAGES, &selector, selector.skip_condition());
    assert_eq!((found.len(), looked), (256, 4096), "there are no filters yet");
    run.store.close().unwrap();
    let mut run = open(with_card(&store, &card));
    let (found, looked) = search(&mut run, IMAGES, &selector, selector.skip_condition());
    assert!(found.len() == 256 && looked <= 1536, "{looked} looked at");
}

#[test]
fn a_search_among_large_bodies_reads_a_small_part_also_for_a_header_that_is_indexed_later() {
    // The last key is among the segments that the first search leaves in the cache.
    for (body_bytes, count, key) in [(1_000, 2_000, 77), (16_000, 200, 77), (1_000, 2_000, 1_650)] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tidegate.db");
        // A filter's false positives depend on where its segment ends. With a small WAL, the pace of the
        // checkpoint thread would decide that.
        let mut run = Driver::open(crate::StoreOptions { wal_bytes: 8 << 20, ..options(&path) }).unwrap();
        run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
        ask(&mut run, 1, &["other"]);
        for first in (1..=count).step_by(10) {
            let message = |seq: u64| {
                let properties = Properties {
                    user: vec![("key".into(), format!("k{seq}").into())],
                    ..Properties::default()
                };
                let head = MessageHead { properties: Some(Box::new(properties)), ..MessageHead::default() };
                enqueue(1, seq, Message::new("t", &vec![b'x'; body_bytes], head))
            };
            run.commit((first..first + 10).map(message).collect());
        }
        run.store.close().unwrap();
        let mut run = Driver::open(options(&path)).unwrap();
        ask(&mut run, 1, &["other", "key"]);
        let selector = Selector::parse(&format!("key = 'k{key}'")).unwrap();
        assert_eq!(search(&mut run, 1, &selector, selector.skip_condition()).0, [key]);
        let (found, looked) = search(&mut run, 1, &selector, selector.skip_condition());
        assert_eq!(found, [key]);
        assert!(looked as u64 <= count / 10, "{looked} of {count} with {body_bytes} B");
    }
}
