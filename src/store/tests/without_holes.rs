//! A disk on which the whole length of a file takes blocks, as FAT and exFAT.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidegate_model::storage::*;

use super::support::*;
use crate::media::simulated::SimMedia;
use crate::{BlockAllocation, Media, StoreOptions};

#[derive(Debug)]
struct Fat {
    file: SimMedia,
    /// The bytes that other programs leave to the file.
    room: AtomicU64,
}

impl Media for Fat {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buf)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, data)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if len > self.room.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.set_len(len)
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn reserve(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn release(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn occupied(&self) -> io::Result<u64> {
        self.size()
    }

    fn free_space(&self) -> io::Result<u64> {
        Ok(self.room.load(Ordering::Relaxed).saturating_sub(self.size()?))
    }

    fn blocks(&self) -> BlockAllocation {
        BlockAllocation::ByLength
    }
}

#[test]
#[ignore = "slow"]
fn a_file_that_has_no_free_page_and_no_room_to_double_still_takes_what_is_on_its_way() {
    let media = Arc::new(Fat { file: SimMedia::default(), room: AtomicU64::new(1 << 30) });
    let small =
        StoreOptions { wal_bytes: 256 << 10, queue_bytes_max: 1 << 20, ..options("simulated".as_ref()) };
    let open = || Driver::open_on(media.clone(), small.clone()).unwrap();
    let mut run = open();
    run.commit(vec![Op::CreateQueue { queue: QueueId(1) }]);
    for seq in 1..=200 {
        run.commit(vec![enqueue(1, seq, noise(seq, 32_000))]);
    }
    run.store.close().unwrap();
    // Another program takes most of the disk.
    let closed = media.size().unwrap();
    media.room.store(closed + (4 << 20), Ordering::Relaxed);
    let mut run = open();
    // More than fits into the file as it is.
    let last = closed / 32_000;
    for seq in 201..=last {
        run.commit(vec![enqueue(1, seq, noise(seq, 32_000))]);
    }
    assert!(media.size().unwrap() > closed);
    assert_eq!(run.read_all(1, 1).len() as u64, last);
    assert_eq!(run.store.tools().verify().unwrap().problems, Vec::<String>::new());
}
