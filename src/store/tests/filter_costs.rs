//! What filters cost those who publish: the same messages are stored with filters and without, by turns.
//!
//! `TIDEGATE_FILTER_MESSAGES` sets the number of messages of each run; a large one also compares processor
//! time.

use std::time::{Duration, Instant};

use tidegate_model::Random;
use tidegate_model::storage::*;
use tidegate_model::{Message, MessageHead, Properties, Qos, Wall};

use super::filters::{Zipf, ask, env, processor_time};
use super::support::*;
use crate::StoreOptions;

/// Messages of a commit.
const GROUP: u64 = 500;
/// From so many messages on the times are worth a comparison,
const TIMED_FROM: u64 = 100_000;
/// of so many pairs of runs: one alone is up to a tenth wrong.
const PAIRS: usize = 15;

/// What it took to store everything and to move it to the cold tier.
#[derive(Clone, Copy)]
struct Cost {
    processor: Duration,
    time: Duration,
    /// Written by checkpoints.
    bytes: u64,
    filter_bytes: u64,
}

/// A reading as a machine sends it.
fn reading(seq: Seq, machine: usize, random: &mut Random) -> Message {
    let whole = 15 + random.below(16);
    let part = random.below(100);
    let time = 1_700_000_000_000 + seq * 7 + random.below(5);
    let text = format!(
        "{{\"line\":3,\"time\":{time},\"celsius\":{whole}.{part:02},\"ok\":true,\"unit\":\"C\",\"site\":\"north\"}}"
    );
    let user = vec![("key".into(), format!("machine-{machine}").into())];
    let properties = Some(Box::new(Properties { user, ..Properties::default() }));
    let head =
        MessageHead { qos: Qos::AtLeastOnce, published: Wall(time), properties, ..MessageHead::default() };
    Message::new("plant/7/line/3", text.as_bytes(), head)
}

fn publish(count: u64, has_filters: bool) -> Cost {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tidegate.db");
    let mut run = Driver::open(StoreOptions { wal_bytes: 8 << 20, ..options(&path) }).unwrap();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    if has_filters {
        ask(&mut run, 1, &["key"]);
    }
    let zipf = Zipf::new(5000);
    let mut random = Random(7);
    let before = processor_time();
    let begun = Instant::now();
    for group in 0..count / GROUP {
        let ops = (0..GROUP).map(|n| {
            let machine = zipf.rank(&mut random);
            let seq = group * GROUP + n + 1;
            enqueue(1, seq, reading(seq, machine, &mut random))
        });
        let ops = ops.collect();
        run.commit(ops);
    }
    let tools = run.store.tools();
    run.store.close().unwrap();
    let processor = processor_time() - before;
    let time = begun.elapsed();
    let stats = tools.stats();
    let figure = |name: &str| stats.iter().find(|(found, _)| *found == name).expect("a figure").1;
    Cost { processor, time, bytes: figure("cold_bytes"), filter_bytes: figure("filter_bytes") }
}

/// The middle one of the ratios of what it takes with filters and without, between the ends of its 95 %
/// interval: of 15 the 4th and the 12th.
fn ratio(pairs: &[[Cost; 2]], of: impl Fn(&Cost) -> f64) -> [f64; 3] {
    let mut ratios: Vec<f64> = pairs.iter().map(|[with, without]| of(with) / of(without)).collect();
    ratios.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarters| ratios[ratios.len() * quarters / 4])
}

#[test]
fn filters_cost_checkpoints_few_bytes_and_publishers_little_time() {
    let count = env("TIDEGATE_FILTER_MESSAGES", 20_000);
    let is_timed = count >= TIMED_FROM;
    let pairs: Vec<[Cost; 2]> = (0..if is_timed { PAIRS } else { 1 })
        .map(|pair| {
            let first = publish(count, pair % 2 == 0);
            let second = publish(count, pair % 2 == 1);
            if pair % 2 == 0 { [first, second] } else { [second, first] }
        })
        .collect();
    assert!(pairs.iter().all(|[with, without]| with.filter_bytes > count / 4 && without.filter_bytes == 0));
    let [_, bytes, _] = ratio(&pairs, |cost| cost.bytes as f64);
    let [least, processor, most] = ratio(&pairs, |cost| cost.processor.as_secs_f64());
    let [_, time, _] = ratio(&pairs, |cost| cost.time.as_secs_f64());
    println!(
        "with filters {count} messages take {bytes:.3} of the bytes, {processor:.3} ({least:.3} to {most:.3}) of the processor time, {time:.3} of the time"
    );
    // In a short backlog one more table is much.
    assert!(bytes <= if is_timed { 1.05 } else { 1.15 }, "{bytes} of the bytes");
    assert!(!is_timed || processor <= 1.0 / 0.95, "{processor} of the processor time");
}
