//! Rows that opening leaves to the broker's thread.

use std::sync::Arc;

use tidegate_model::storage::*;

use super::support::*;
use crate::media::layout::{BLOCK_BYTES, WAL_AT};
use crate::media::simulated::SimMedia;
use crate::{Media, StoreOptions};

const MARK: &[u8] = b"this record is damaged";

fn received(id: u8) -> Op {
    Op::Put { space: RowSpace::InboundQos2, key: [0, 0, 0, 1, 0, id].into(), value: [1].into() }
}

fn retained(key: &[u8], value: &[u8]) -> Op {
    Op::Put { space: RowSpace::Retained, key: key.into(), value: value.into() }
}

fn open(media: &Arc<SimMedia>) -> Driver {
    let options = StoreOptions { defers_rows: true, ..options("simulated".as_ref()) };
    let mut run = Driver::open_on(media.clone(), options).unwrap();
    assert!(run.recovered.unreleased.is_empty());
    assert!(run.recovered.rows.iter().all(|row| row.0 == RowSpace::Broker));
    run.store.load_deferred_rows(&mut run.recovered).unwrap();
    run
}

/// The checkpoint has the identifiers 1 to 3. The WAL releases 2 and adds 4, and after [`MARK`] it adds 5.
fn killed() -> Arc<SimMedia> {
    let media = Arc::new(SimMedia::default());
    let mut run = open(&media);
    run.commit(vec![received(1), received(2), received(3), retained(b"b", b"old"), retained(b"c", b"old")]);
    run.store.close().unwrap();
    let mut run = open(&media);
    run.commit(vec![
        Op::Delete { space: RowSpace::InboundQos2, key: [0, 0, 0, 1, 0, 2].into() },
        received(4),
    ]);
    run.commit(vec![retained(b"a", MARK)]);
    run.commit(vec![received(5), retained(b"b", b"new")]);
    drop(run);
    Arc::new(SimMedia::from_image(media.image()))
}

fn unreleased(run: &Driver) -> Vec<u8> {
    let mut ids: Vec<u8> = run.recovered.unreleased.iter().map(|key| key[5]).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn deferred_rows_have_the_changes_of_the_wal_and_unreleased_identifiers_are_keys_alone() {
    let run = open(&killed());
    assert_eq!(unreleased(&run), [1, 3, 4, 5]);
    let rows: Vec<_> = run.recovered.rows.iter().map(|(_, key, value)| (key[0], &**value)).collect();
    assert_eq!(rows, [(b'a', MARK), (b'b', b"new"), (b'c', b"old")]);
}

#[test]
fn a_gap_in_the_wal_ends_all_older_unreleased_identifiers() {
    let media = killed();
    let wal = &media.image()[WAL_AT as usize..][..64 * BLOCK_BYTES as usize];
    let at = wal.windows(MARK.len()).position(|bytes| bytes == MARK).unwrap();
    media.write_at(WAL_AT + at as u64, b"?").unwrap();
    assert_eq!(unreleased(&open(&media)), [5]);
}
