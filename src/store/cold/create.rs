//! Creates a store's file, and opens its cold tier.

use super::ColdTier;
use super::database::DatabaseRegion;
use super::database::dry_run::restore_header;
use crate::counters::Counters;
use crate::error::StoreError;
use crate::media::Media;
use crate::media::layout::FIRST_EPOCH;
use crate::media::layout::{BLOCK_BYTES, FORMAT_VERSION, Superblock, WAL_AT, WAL_BYTES_MAX, WAL_BYTES_MIN};
use crate::media::sizes::EmptyStoreSize;
use crate::media::space::FileSpace;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// Parameters for creating and opening a store.
#[derive(Clone, Copy, Debug)]
pub struct FileSettings {
    /// Size of a new file's WAL.
    pub wal_bytes: u64,
    /// redb's page cache, in bytes.
    pub cache_bytes: u64,
    /// The largest size of the file; `None` if only the disk limits it.
    pub disk_bytes_max: Option<u64>,
    /// Disk space left to other programs.
    pub disk_reserve_bytes: u64,
    /// Bound on the memory of batches that wait for the writer.
    pub queue_bytes_max: u64,
    /// How long a throttled checkpoint pauses after each step.
    pub pause: Duration,
    /// Salts the record checksums of a new file.
    pub salt: u64,
    /// Bound on the settled runs in memory.
    pub runs_max: usize,
    /// See [`StoreOptions::defers_rows`](crate::StoreOptions::defers_rows).
    pub defers_rows: bool,
}

impl FileSettings {
    /// The WAL's size, rounded up to whole blocks.
    ///
    /// # Errors
    /// [`StoreError::Options`] if the size is out of range.
    pub(crate) fn checked_wal_bytes(&self) -> Result<u64, StoreError> {
        if (WAL_BYTES_MIN..=WAL_BYTES_MAX).contains(&self.wal_bytes) {
            return Ok(self.wal_bytes.next_multiple_of(BLOCK_BYTES));
        }
        Err(StoreError::Options(format!(
            "the write-ahead log's size of {} bytes is not between {WAL_BYTES_MIN} and {WAL_BYTES_MAX}",
            self.wal_bytes
        )))
    }
}

/// The smallest size of redb's region.
const COLD_BYTES_MIN: u64 = 2 << 20;

/// Opens the cold tier of a store that was just made, to be filled.
pub(crate) fn open_for_copy(media: &Arc<dyn Media>, settings: &FileSettings) -> Result<ColdTier, StoreError> {
    let superblock = Superblock::read(&**media)?;
    open_cold(media, &superblock, settings, &Arc::new(Counters::default()))
}

/// Opens a backlog file, which has no WAL to replay.
pub(crate) fn open_beside(
    media: &Arc<dyn Media>,
    settings: &FileSettings,
    counters: &Arc<Counters>,
) -> Result<(Superblock, ColdTier), StoreError> {
    let superblock = read_afresh(&**media)?;
    restore_header(media, superblock.cold_at())?;
    Ok((superblock, open_cold(media, &superblock, settings, counters)?))
}

/// A random number, taken from the standard library's hash seeds, which the operating system provides.
pub(crate) fn random_salt() -> u64 {
    std::hash::RandomState::new().build_hasher().finish()
}

/// Makes an empty store on an empty medium. Everything is durable when it returns.
pub fn create(media: &Arc<dyn Media>, settings: &FileSettings) -> Result<(), StoreError> {
    let wal_bytes = settings.checked_wal_bytes()?;
    let sizes = EmptyStoreSize { wal_bytes, queue_bytes_max: settings.queue_bytes_max };
    let superblock = Superblock {
        version: FORMAT_VERSION,
        sequence: 1,
        salt: settings.salt,
        epoch: FIRST_EPOCH,
        wal_bytes,
        ballast_bytes: sizes.ballast_bytes(),
    };
    create_as(media, superblock, settings)
}

/// As [`create`], with the parts, the salt and the epoch of another store.
pub(crate) fn create_as(
    media: &Arc<dyn Media>,
    superblock: Superblock,
    settings: &FileSettings,
) -> Result<(), StoreError> {
    check_length(&**media, superblock.cold_at() + COLD_BYTES_MIN)?;
    let failed = "create its file";
    let zeroes = vec![0; 1 << 18];
    let end = superblock.ballast_at();
    media.set_len(superblock.cold_at()).map_err(StoreError::io(failed))?;
    // Fill the WAL with zeroes instead of leaving a hole, so that its writes never run out of space.
    let mut at = 0;
    while at < end {
        let n = (end - at).min(zeroes.len() as u64);
        media.write_at(at, &zeroes[..n as usize]).map_err(StoreError::io(failed))?;
        at += n;
    }
    media.sync_data().map_err(StoreError::io(failed))?;
    let counters = Arc::new(Counters::default());
    let cold = open_cold(media, &superblock, settings, &counters)?;
    cold.create_tables()?;
    cold.close()?;
    // Write the superblock last, so that an incomplete file has none.
    superblock.write(&**media).map_err(StoreError::io(failed))?;
    Superblock { sequence: superblock.sequence + 1, ..superblock }
        .write(&**media)
        .map_err(StoreError::io(failed))?;
    media.sync_data().map_err(StoreError::io(failed))
}

/// Fails if files may not be `wanted` bytes long. A write beyond that limit would raise SIGXFSZ.
pub(crate) fn check_length(media: &dyn Media, wanted: u64) -> Result<(), StoreError> {
    match media.size_max() {
        Some(most) if wanted > most => Err(StoreError::Options(format!(
            "the store's file needs {wanted} bytes, and files may have {most} here: raise the limit \
             (LimitFSIZE= in the systemd unit, `ulimit -f` in a shell), or use a disk with a file system \
             other than FAT"
        ))),
        _ => Ok(()),
    }
}

pub(crate) fn open_cold(
    media: &Arc<dyn Media>,
    superblock: &Superblock,
    settings: &FileSettings,
    counters: &Arc<Counters>,
) -> Result<ColdTier, StoreError> {
    let base = superblock.cold_at();
    let max = settings.disk_bytes_max;
    let reserve = settings.disk_reserve_bytes;
    let space = FileSpace::new(media.clone(), superblock, max, reserve);
    let region = DatabaseRegion::new(media.clone(), base, space, counters.clone(), settings.pause)
        .map_err(StoreError::io("read its database"))?;
    let cache = usize::try_from(settings.cache_bytes).unwrap_or(usize::MAX);
    ColdTier::open(Arc::new(region), cache)
}

/// Reads the superblock, and evicts both tiers' headers and the WAL from the page cache, so that recovery
/// sees what is on the disk. Cached pages behind redb's first one belong to no durable commit and can stay,
/// so the cost does not grow with the backlog.
pub(crate) fn read_afresh(media: &dyn Media) -> Result<Superblock, StoreError> {
    media.forget_cached(WAL_AT);
    let superblock = Superblock::read(media)?;
    media.forget_cached(superblock.cold_at() + BLOCK_BYTES);
    Ok(superblock)
}
