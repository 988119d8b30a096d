//! The format of a backup: a store with an empty WAL, the messages of all backlog files, and one more table
//! for the passwords set in the web UI. One more row says that it is a backup. Releases that know neither
//! open it all the same.

use std::sync::{Arc, MutexGuard};

use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableError};

use crate::backlogs::BacklogFile;
use crate::cold::FILES;
use crate::cold::begin_write;
use crate::cold::copy::{add_backlog, copy_tables, drop_backlog_references, mark_as_backup};
use crate::cold::create::FileSettings;
use crate::cold::{DatabaseGuard, redb_error};
use crate::error::StoreError;
use crate::media::Media;
use crate::media::layout::FIRST_EPOCH;
use crate::state::SharedState;

const PASSWORDS_KEY: &str = "passwords";

/// The passwords of the web UI in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BackupPasswords {
    /// Not recorded: the backup lacks that table, or is a store.
    #[default]
    Unknown,
    /// No passwords were set when the backup was made.
    Absent,
    /// The content of the password file.
    File(Vec<u8>),
}

/// One checkpoint of a store and of its backlog files.
pub(crate) struct BackupSource<'a> {
    /// The main file.
    pub own: ReadTransaction,
    /// The backlog files.
    pub others: Vec<ReadTransaction>,
    /// Nobody may compact or reopen a database under its transaction.
    _accesses: Vec<DatabaseGuard<'a>>,
}

impl<'a> BackupSource<'a> {
    /// Opens the last checkpoint. `_alone` is [`SharedState::checkpoint_lock`], so that all files show the same
    /// one.
    pub fn begin(
        shared: &'a SharedState,
        files: &'a [Arc<BacklogFile>],
        _alone: MutexGuard<'_, ()>,
    ) -> Result<Self, StoreError> {
        let all = std::iter::once(&shared.cold).chain(files.iter().map(|file| &file.cold));
        let accesses = all.map(|cold| cold.access()).collect::<Result<Vec<_>, _>>()?;
        let begun = accesses.iter().map(|access| access.begin_read().map_err(redb_error("begin")));
        let mut others = begun.collect::<Result<Vec<_>, _>>()?;
        Ok(Self { own: others.remove(0), others, _accesses: accesses })
    }

    /// Writes the content of all files to an empty medium as one store, and syncs it.
    pub fn write(
        &self,
        media: &Arc<dyn Media>,
        settings: &FileSettings,
        passwords: &BackupPasswords,
    ) -> Result<(), StoreError> {
        crate::cold::create::create(media, settings)?;
        let target = crate::cold::create::open_for_copy(media, settings)?;
        copy_tables(&self.own, &*target.access()?, Some(FIRST_EPOCH))?;
        for other in &self.others {
            add_backlog(other, &*target.access()?)?;
        }
        if !self.others.is_empty() {
            drop_backlog_references(&*target.access()?)?;
        }
        mark_as_backup(&*target.access()?)?;
        put_passwords(&*target.access()?, passwords)?;
        target.close()?;
        media.sync_data().map_err(StoreError::io("sync the copy"))
    }

    /// The passwords, if this is a backup.
    pub fn passwords(&self) -> Result<BackupPasswords, StoreError> {
        let files = match self.own.open_table(FILES) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(BackupPasswords::Unknown),
            other => other.map_err(redb_error("open a table"))?,
        };
        let file = files.get(PASSWORDS_KEY).map_err(redb_error("read"))?;
        Ok(file.map_or(BackupPasswords::Absent, |file| BackupPasswords::File(file.value().to_vec())))
    }
}

fn put_passwords(target: &Database, passwords: &BackupPasswords) -> Result<(), StoreError> {
    if *passwords == BackupPasswords::Unknown {
        return Ok(());
    }
    let tx = begin_write(target)?;
    {
        let mut files = tx.open_table(FILES).map_err(redb_error("open a table"))?;
        if let BackupPasswords::File(content) = passwords {
            files.insert(PASSWORDS_KEY, content.as_slice()).map_err(redb_error("write"))?;
        }
    }
    tx.commit().map_err(redb_error("commit"))
}
