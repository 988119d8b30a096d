//! The ranges of ids against a plain set.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;

use crate::message::MessageId;
use crate::pack::SeenIds;

#[derive(Default)]
struct Rows(BTreeMap<[u8; 8], Vec<u8>>);

impl Rows {
    /// Returns the bytes that were written.
    fn commit(&mut self, seen: &mut SeenIds) -> usize {
        let mut written = 0;
        for (key, value) in seen.take_changes() {
            written += value.as_ref().map_or(0, Vec::len);
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
        written
    }

    fn restart(&self, memory_bytes_max: usize) -> SeenIds {
        let mut seen = SeenIds::new(memory_bytes_max);
        for (key, value) in self.0.iter().rev() {
            seen.restore(key, value).unwrap();
        }
        seen
    }
}

fn id(number: u64) -> MessageId {
    MessageId { run: 1, number }
}

proptest! {
    #![proptest_config(crate::testing::proptest_config())]

    #[test]
    fn only_inserted_ids_are_seen_and_all_of_them_while_there_is_room(
        steps in vec((0..2usize, 0..2usize, 0..2u64, 0..40u64, 0..30), 1..300),
        memory_bytes_max in prop_oneof![0..2000usize, Just(usize::MAX)],
    ) {
        let mut seen = SeenIds::new(memory_bytes_max);
        let mut rows = Rows::default();
        let mut model = BTreeSet::new();
        for (topic, queue, run, number, restart) in steps {
            let id = MessageId { run, number: number.wrapping_sub(10) };
            let topic = ["a/p", "b/p"][topic];
            let queue = ["dc", "dc:high"][queue];
            let is_seen = seen.contains(topic, queue, id);
            let is_new = model.insert((topic, queue, id));
            prop_assert!(is_seen != is_new || (!is_seen && memory_bytes_max < usize::MAX));
            if !is_seen {
                seen.insert(topic, queue, id);
            }
            prop_assert!(seen.memory() <= memory_bytes_max);
            if restart < 10 {
                rows.commit(&mut seen);
            }
            if restart == 0 {
                seen = rows.restart(memory_bytes_max);
            }
        }
    }
}

#[test]
fn a_run_without_gaps_is_one_small_row() {
    let mut seen = SeenIds::new(1000);
    let mut rows = Rows::default();
    for number in 1..=100_000 {
        seen.insert("a/p", "dc", id(number));
    }
    assert!(rows.commit(&mut seen) < 20);
    assert!(seen.contains("a/p", "dc", id(1)) && !seen.contains("a/p", "dc", id(100_001)));
}

#[test]
fn a_queue_with_every_third_id_remembers_the_last_100_000_and_writes_little() {
    let mut seen = SeenIds::new(usize::MAX);
    let mut rows = Rows::default();
    for pack in 0..2000 {
        for n in 0..100 {
            seen.insert("a/p", "dc", id(3 * (100 * pack + n)));
        }
        assert!(rows.commit(&mut seen) < 1024);
    }
    let seen = rows.restart(usize::MAX);
    assert!(seen.memory() < 400_000 && rows.0.len() == 512, "{}", seen.memory());
    for number in (300_000..600_000).step_by(101) {
        assert_eq!(seen.contains("a/p", "dc", id(number)), number % 3 == 0, "{number}");
    }
    assert!(!seen.contains("a/p", "dc", id(0)));
}

#[test]
fn shuffled_ids_are_looked_up_together() {
    let mut seen = SeenIds::new(usize::MAX);
    let shuffled = |n: u64| id(n * 7_919 % 100_003 * 2);
    for n in 0..30_000 {
        seen.insert("a/p", "dc", shuffled(n));
    }
    let other_run = MessageId { run: 2, number: 0 };
    let asked = (28_000..32_000).chain([28_000]).map(shuffled).chain([other_run]).collect();
    let expected: BTreeSet<_> = (28_000..30_000).map(shuffled).collect();
    assert_eq!(seen.among("a/p", "dc", asked), Vec::from_iter(expected));
}

#[test]
fn a_topic_with_many_runs_does_not_displace_the_others() {
    let mut seen = SeenIds::new(10_000);
    seen.insert("quiet/p", "dc", id(1));
    for run in 0..1000 {
        seen.insert("loud/p", "dc", MessageId { run, number: 1 });
    }
    assert!(seen.contains("quiet/p", "dc", id(1)) && seen.memory() <= 10_000);
}

#[test]
fn the_stored_row_is_frozen() {
    let row = b"\x03a/p\x02dc\x01\x01\x0a\x01\x07\x00";
    let mut seen = SeenIds::new(1000);
    for number in [5, 6, 2] {
        seen.insert("a/p", "dc", id(number));
    }
    assert_eq!(seen.take_changes(), [(1u64.to_be_bytes(), Some(row.to_vec()))]);
    assert!(seen.restore(&[0; 8], &row[..row.len() - 1]).is_err());
}
