//! Where things are in the file, and the superblock.
//!
//! ```text
//! 0       superblock, slot 0            4 KiB each; the valid one with the larger sequence counts
//! 4096    superblock, slot 1
//! 8192    copy of redb's page 0, slot 0 the page and a trailer block each, see cold::database
//! 16384   copy of redb's page 0, slot 1
//! 32768   write-ahead log, a whole number of blocks, filled with zeroes when the file is made
//! ...     spare pages: copies of vital pages, see cold::database::page_copies
//! ...     ballast: a hole whose blocks are reserved, see space
//! ...     redb, to the end of the file
//! ```

use std::ops::Range;

use super::Media;
use crate::error::StoreError;

/// The unit of everything in the file: what a disk or a file system writes at once.
pub const BLOCK_BYTES: u64 = 4096;

/// The format that this program writes; it brings older ones up to this one, see [`crate::cold::upgrade`].
///
/// 1: the first. 2: shared blocks of messages that several queues want. 3: compressed segments.
pub(crate) const FORMAT_VERSION: u32 = 3;

/// The format of backlog files, and of a main file that has messages in them. Older releases would take these
/// messages for lost, so they must refuse it.
pub(crate) const FORMAT_WITH_BACKLOGS: u32 = 4;

/// Where the two copies of redb's first page are.
pub(crate) const HEADER_COPY_AT: [u64; 2] = [8192, 16384];

/// The epoch of a new file.
pub(crate) const FIRST_EPOCH: u64 = 1;
/// Where the WAL begins.
pub const WAL_AT: u64 = 32768;

/// Smallest WAL: a record, its reserve and a checkpoint must fit beside each other.
pub(crate) const WAL_BYTES_MIN: u64 = 64 << 10;

/// Largest WAL.
pub(crate) const WAL_BYTES_MAX: u64 = 1 << 30;

/// Largest ballast.
pub(crate) const BALLAST_BYTES_MAX: u64 = 2 << 30;

/// The spare pages get the ballast's size divided by this number. Their blocks are not reserved.
const SPARE_DIVISOR: u64 = 16;

/// The smallest useful area of spare pages. A file whose area would be smaller has none.
const SPARE_BYTES_MIN: u64 = 64 << 10;

/// The largest area of spare pages, enough for a hundred thousand queues.
const SPARE_BYTES_MAX: u64 = 4 << 20;

const MAGIC: &[u8; 8] = b"tidegate";
const SUPERBLOCK_BYTES: usize = 64;

/// The file's header: its format, its identity and the sizes of its regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// Format of the file.
    pub version: u32,
    /// The number of superblock writes so far. The slot with the larger number is the current one.
    pub sequence: u64,
    /// A random input to every record's checksum, so that a client's payload cannot be mistaken for a record.
    pub salt: u64,
    /// Incremented at each opening, to distinguish this run's records from leftovers of an earlier run.
    pub epoch: u64,
    /// Size of the WAL.
    pub wal_bytes: u64,
    /// Size of the ballast.
    pub ballast_bytes: u64,
}

impl Superblock {
    /// Where the ballast begins.
    pub(crate) fn ballast_at(&self) -> u64 {
        WAL_AT + self.wal_bytes
    }

    /// Where spare pages are: at the beginning of the ballast.
    pub(crate) fn spare_pages(&self) -> Range<u64> {
        let bytes = (self.ballast_bytes / SPARE_DIVISOR / BLOCK_BYTES * BLOCK_BYTES).min(SPARE_BYTES_MAX);
        let at = self.ballast_at();
        at..at + if bytes < SPARE_BYTES_MIN { 0 } else { bytes }
    }

    /// Where redb begins.
    pub(crate) fn cold_at(&self) -> u64 {
        self.ballast_at() + self.ballast_bytes
    }

    /// Writes the superblock to its slot: the one that does not hold its predecessor. The caller syncs.
    pub fn write(&self, media: &dyn Media) -> std::io::Result<()> {
        let slot = self.sequence % 2;
        let mut block = self.encode();
        crate::media::live_copy::stamp(&mut block, media);
        media.write_at(slot * BLOCK_BYTES, &block)
    }

    /// Reads both slots and takes the newer valid one.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] when neither slot is valid, [`StoreError::NewerFormat`] when a newer release
    /// wrote them.
    pub fn read(media: &dyn Media) -> Result<Self, StoreError> {
        let mut best: Option<Self> = None;
        let mut damage = String::from("it is too short");
        let size = media.size().map_err(StoreError::io("read its file's length"))?;
        for slot in 0..2u64 {
            let mut block = [0; BLOCK_BYTES as usize];
            if size < (slot + 1) * BLOCK_BYTES {
                continue;
            }
            media.read_at(slot * BLOCK_BYTES, &mut block).map_err(StoreError::io("read its superblock"))?;
            match Self::decode(&block) {
                Ok(found) if best.is_none_or(|b| b.sequence < found.sequence) => best = Some(found),
                Ok(_) => {}
                Err(StoreError::Damaged(text)) => damage = text,
                Err(other) => return Err(other),
            }
        }
        best.ok_or(StoreError::Damaged(damage))
    }

    fn encode(&self) -> [u8; BLOCK_BYTES as usize] {
        let mut block = [0; BLOCK_BYTES as usize];
        block[..8].copy_from_slice(MAGIC);
        block[8..12].copy_from_slice(&self.version.to_le_bytes());
        block[12..16].copy_from_slice(&(BLOCK_BYTES as u32).to_le_bytes());
        let numbers = [self.sequence, self.salt, self.epoch, self.wal_bytes, self.ballast_bytes];
        for (place, number) in block[16..56].chunks_exact_mut(8).zip(numbers) {
            place.copy_from_slice(&number.to_le_bytes());
        }
        let crc = crc32c::crc32c(&block[..SUPERBLOCK_BYTES - 4]);
        block[SUPERBLOCK_BYTES - 4..SUPERBLOCK_BYTES].copy_from_slice(&crc.to_le_bytes());
        block
    }

    fn decode(block: &[u8]) -> Result<Self, StoreError> {
        let damaged = |text: &str| StoreError::Damaged(text.to_owned());
        if &block[..8] != MAGIC {
            return Err(damaged("it does not begin like a tidegate store"));
        }
        if le32(&block[SUPERBLOCK_BYTES - 4..]) != crc32c::crc32c(&block[..SUPERBLOCK_BYTES - 4]) {
            return Err(damaged("its superblock's checksum is wrong"));
        }
        let version = le32(&block[8..]);
        if version > FORMAT_WITH_BACKLOGS {
            return Err(StoreError::NewerFormat { found: version, known: FORMAT_WITH_BACKLOGS });
        }
        let found = Self {
            version,
            sequence: le64(&block[16..]),
            salt: le64(&block[24..]),
            epoch: le64(&block[32..]),
            wal_bytes: le64(&block[40..]),
            ballast_bytes: le64(&block[48..]),
        };
        let is_wal_valid = (WAL_BYTES_MIN..=WAL_BYTES_MAX).contains(&found.wal_bytes)
            && found.wal_bytes.is_multiple_of(BLOCK_BYTES);
        let is_ballast_valid =
            found.ballast_bytes <= BALLAST_BYTES_MAX && found.ballast_bytes.is_multiple_of(BLOCK_BYTES);
        let sane = version > 0 && is_wal_valid && is_ballast_valid;
        if sane { Ok(found) } else { Err(damaged("its parts have impossible sizes")) }
    }
}

/// The little-endian number at the front of `bytes`, which must hold at least four.
pub(crate) fn le32(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes[..4].try_into().expect("four bytes"))
}

/// The little-endian number at the front of `bytes`, which must hold at least eight.
pub(crate) fn le64(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: Superblock = Superblock {
        version: FORMAT_VERSION,
        sequence: 3,
        salt: 4,
        epoch: 5,
        wal_bytes: 8 << 20,
        ballast_bytes: 1 << 20,
    };

    #[test]
    fn a_superblock_round_trips_and_one_flipped_bit_is_noticed() {
        let block = SAMPLE.encode();
        assert_eq!(Superblock::decode(&block).unwrap(), SAMPLE);
        for at in 0..SUPERBLOCK_BYTES {
            let mut bad = block;
            bad[at] ^= 1;
            assert!(Superblock::decode(&bad).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_newer_format_is_named_as_such() {
        let mut block = SAMPLE.encode();
        block[8..12].copy_from_slice(&(FORMAT_WITH_BACKLOGS + 1).to_le_bytes());
        let crc = crc32c::crc32c(&block[..SUPERBLOCK_BYTES - 4]);
        block[SUPERBLOCK_BYTES - 4..SUPERBLOCK_BYTES].copy_from_slice(&crc.to_le_bytes());
        let found = FORMAT_WITH_BACKLOGS + 1;
        let result = Superblock::decode(&block);
        assert!(
            matches!(result, Err(StoreError::NewerFormat { found: f, known: FORMAT_WITH_BACKLOGS }) if f == found)
        );
    }
}
