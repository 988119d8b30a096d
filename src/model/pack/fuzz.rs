//! The entry point of the fuzz target `pack`. A property test calls it too.

use super::reader::read_text;
use super::{PACK_BYTES_MAX, Pack, Receipt, WriteError, Writer, read};
use crate::time::Wall;

/// Reads `bytes` as a receipt, as a pack, and as the text of one: random bytes rarely pass gzip's checksum.
///
/// # Panics
/// If a pack that was accepted is not the same after it was written and read again.
pub fn read_anything(bytes: &[u8]) {
    if let Some(receipt) = Receipt::decode(bytes) {
        let again = Receipt::decode(&receipt.encode());
        assert!(again.is_none_or(|again| again == receipt), "{receipt:?}");
    }
    for pack in [read(bytes), read_text(bytes)].into_iter().flatten() {
        write_again(&pack);
        for entry in pack.entries {
            assert_eq!(entry.clone().into_message(Wall(1), 0).payload(), entry.payload);
        }
    }
}

fn write_again(pack: &Pack) {
    let mut writer = Writer::new(&pack.head);
    for entry in &pack.entries {
        match writer.push(&entry.as_item()) {
            Ok(()) => {}
            Err(WriteError::Full) => break,
            Err(WriteError::Unfit) => panic!("the reader has accepted what the writer refuses: {entry:?}"),
        }
    }
    if let Some(packed) = writer.finish(PACK_BYTES_MAX) {
        let again = read(&packed.bytes).expect("the reader accepts what the writer makes");
        assert_eq!((&again.head, &again.entries[..]), (&pack.head, &pack.entries[..packed.messages]));
    }
}
