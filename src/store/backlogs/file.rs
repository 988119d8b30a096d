//! One file for backlogs: how it is opened, filled and recognised.
//!
//! It is laid out like the store's own file, with the smallest ring, which stays empty, and without queues'
//! rows. It is never made where a file with messages is missing: its disk may come later.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::TableHandle;

use crate::cold::backlog_ids::{OWNER_KEY, Owner};
use crate::cold::create::{FIRST_EPOCH, Settings};
use crate::cold::database::catch_panic::guarded;
use crate::cold::database::pages::Pages;
use crate::cold::filter::pending::FoundFilters;
use crate::cold::{Cold, META, META_KEY, Meta, damaged, redb_error};
use crate::counters::Counters;
use crate::error::StoreError;
use crate::media::Media;
use crate::media::layout::{
    BALLAST_BYTES_MAX, BLOCK_BYTES, FORMAT_WITH_BACKLOGS, RING_BYTES_MIN, Superblock,
};
use crate::media::lenient::Lenient;
use crate::repair::salvage::read_rows;

/// A file that is in use.
#[derive(Debug)]
pub struct BacklogFile {
    /// By this number queues' rows refer to it.
    pub number: u8,
    /// The file.
    pub media: Arc<dyn Media>,
    /// Its tables.
    pub cold: Cold,
    /// Its salt, which no other file has.
    pub salt: u64,
    /// Filters that are not in the file yet.
    pub found: FoundFilters,
    /// What was done here.
    pub counters: Arc<Counters>,
    /// It may hold what the store does not refer to.
    pub is_untidy: AtomicBool,
    /// The last checkpoint here has left some of what is to be removed.
    pub has_rest: AtomicBool,
    /// What must never be: that stays. For the test that must notice.
    #[cfg(test)]
    pub keeps_leftovers: AtomicBool,
    meta: Mutex<Meta>,
}

impl BacklogFile {
    /// Opens the file on a medium.
    ///
    /// # Errors
    /// Of the medium, or when its content is damaged.
    pub fn open(media: Arc<dyn Media>, settings: &Settings, number: u8) -> Result<Self, StoreError> {
        survive(|| Self::open_tables(media, settings, number))
    }

    fn open_tables(media: Arc<dyn Media>, settings: &Settings, number: u8) -> Result<Self, StoreError> {
        let counters = Arc::new(Counters::default());
        let (superblock, cold) = crate::cold::create::open_beside(&media, settings, &counters)?;
        let meta = Mutex::new(cold.meta()?);
        let found = FoundFilters::default();
        let is_untidy = AtomicBool::new(true);
        Ok(Self {
            number,
            media,
            cold,
            salt: superblock.salt,
            found,
            counters,
            is_untidy,
            has_rest: AtomicBool::new(false),
            #[cfg(test)]
            keeps_leftovers: AtomicBool::default(),
            meta,
        })
    }

    /// What the store does not refer to is removed before anything joins it.
    #[must_use]
    pub fn removes_leftovers(&self) -> bool {
        #[cfg(test)]
        if self.keeps_leftovers.load(std::sync::atomic::Ordering::Relaxed) {
            return false;
        }
        true
    }

    /// Its last durable checkpoint.
    pub fn meta(&self) -> MutexGuard<'_, Meta> {
        self.meta.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens it again after an error, in whichever state that has left it: the last checkpoint may be durable
    /// all the same.
    ///
    /// # Errors
    /// Of the medium or of redb.
    pub fn reopen(&self) -> Result<(), StoreError> {
        self.cold.reopen(|| false)?;
        *self.meta() = self.cold.meta()?;
        Ok(())
    }

    /// Closes it cleanly.
    ///
    /// # Errors
    /// Of the medium or of redb.
    pub fn close(&self) -> Result<(), StoreError> {
        self.cold.close()?;
        self.media.sync_database().map_err(StoreError::io("sync a file for backlogs"))
    }
}

impl Drop for BacklogFile {
    fn drop(&mut self) {
        // Closing may find damage once more. After `close` there is nothing left to do.
        guarded(|| drop(self.cold.close()));
    }
}

/// Does something in a file for backlogs. What redb makes of a damaged page is an error like others: it costs
/// the file, never the process.
///
/// # Errors
/// Those of `work`, and damage.
pub fn survive<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    guarded(work).unwrap_or_else(|| Err(damaged("a page")))
}

/// What tells a file from others, and from other states of itself.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    /// No other file has this salt.
    pub salt: u64,
    /// Its newest checkpoint.
    pub serial: u64,
    /// Whose it is; `None`: it is a store by itself.
    pub owner: Option<Owner>,
}

impl Identity {
    /// The store refers to its checkpoint `serial`, and it is in that state: nothing came after it, or what
    /// the store never heard of.
    #[must_use]
    pub fn continues(&self, serial: u64) -> bool {
        match self.owner.and_then(|owner| owner.referred) {
            Some(referred) => self.serial == serial || referred == serial,
            None => self.serial >= serial,
        }
    }

    /// Reads it, and changes nothing of the file. Damage is an answer and no end of the process: the gateway
    /// goes on without the file.
    ///
    /// # Errors
    /// Of the medium, or when its content is damaged.
    pub fn of(media: &Arc<dyn Media>) -> Result<Self, StoreError> {
        let superblock = crate::cold::create::read_afresh(&Lenient(media.clone()))?;
        let (rows, _) = read_rows(&Pages::open(media, superblock.cold_at())?, META.name())?;
        let meta = rows.get(META_KEY.as_bytes()).and_then(|row| Meta::decode(row));
        let meta = meta.ok_or_else(|| damaged("the checkpoint's row"))?;
        let owner = rows.get(OWNER_KEY.as_bytes()).map(|row| Owner::decode(row));
        let owner = owner.map(|owner| owner.ok_or_else(|| damaged("the owner's row"))).transpose()?;
        Ok(Self { salt: superblock.salt, serial: meta.serial, owner })
    }
}

/// Makes an empty file for the store with this salt on an empty medium.
///
/// # Errors
/// Of the medium or of redb.
pub fn fill_empty(media: &Arc<dyn Media>, settings: &Settings, store: u64) -> Result<(), StoreError> {
    // What one checkpoint brings fits in between the looks at the file's size.
    let ballast = settings.ring_bytes.min(BALLAST_BYTES_MAX).next_multiple_of(BLOCK_BYTES);
    let superblock = Superblock {
        version: FORMAT_WITH_BACKLOGS,
        sequence: 1,
        salt: crate::cold::create::random_salt(),
        epoch: FIRST_EPOCH,
        ring_bytes: RING_BYTES_MIN,
        ballast_bytes: ballast,
    };
    crate::cold::create::create_as(media, superblock, settings)?;
    let cold = crate::cold::create::open_for_copy(media, settings)?;
    {
        let access = cold.access()?;
        let mut tx = access.begin_write().map_err(redb_error("begin"))?;
        tx.set_quick_repair(true);
        {
            let mut table = tx.open_table(META).map_err(redb_error("open a table"))?;
            let owner = Owner { salt: store, serial: 0, referred: Some(0) }.encode();
            table.insert(OWNER_KEY, owner.as_slice()).map_err(redb_error("write"))?;
        }
        tx.commit().map_err(redb_error("commit"))?;
    }
    cold.close()?;
    media.sync_data().map_err(StoreError::io("sync a file for backlogs"))
}
