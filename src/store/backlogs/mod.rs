//! Files for backlogs: what waits long for some queues lies on another medium than the store.
//!
//! Everything is committed to the one ring. A checkpoint moves what still waits to the file that its queue
//! names, makes that durable, and only then commits to the store's own file, which refers to it (invariant
//! I10). So whatever was committed together is there together, whichever files it ends up in. A file that is
//! full or away takes nothing, and the store's own file takes its place. A queue may have messages in several
//! files; each segment is older or newer than all of the others.
//!
//! Bound: [`BACKLOGS_MAX`](tidegate_model::limits::BACKLOGS_MAX) files.

mod file;
mod forget;
mod monitor;
mod place;
mod read;
mod salvage;
mod timed;
mod timed_file;
mod unavailable;
mod write;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use tidegate_model::storage::{Capacity, StoreEvent};

use crate::cold::backlog_ids::{self, BacklogRecord, Owner};
use crate::cold::create::Settings;
use crate::cold::write::Written;
use crate::counters::{add, set};
use crate::error::StoreError;
use crate::hot::Snapshot;
use crate::media::Media;
use crate::media::layout::{FORMAT_WITH_BACKLOGS, Superblock};
use crate::state::Shared;
use salvage::note_damage;
use write::{Portion, write_portion};

pub use file::{BacklogFile, fill_empty, survive};
pub use place::{BacklogLocation, FilePlace, Fill};
pub use read::{ColdReader, QueryResult};
#[cfg(test)]
pub use timed::TimedDisk;
#[cfg(test)]
pub use timed_file::TimedFile;
pub use unavailable::Unavailable;

/// redb's page cache for each of them, in bytes.
pub const CACHE_BYTES: u64 = 1 << 20;

/// How to find a file for backlogs.
#[derive(Clone, Debug)]
pub struct BacklogOptions {
    /// Its name in the configuration.
    pub name: Box<str>,
    /// Where it is.
    pub place: Arc<dyn BacklogLocation>,
    /// Its largest size; `None`: what the disk has.
    pub disk_bytes_max: Option<u64>,
}

/// How a file for backlogs is, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BacklogStatus {
    /// Its name in the configuration.
    pub name: Box<str>,
    /// Where it is.
    pub path: std::path::PathBuf,
    /// Why it is not in use; `None`: it is.
    pub away: Option<Unavailable>,
    /// It takes no more.
    pub is_full: bool,
    /// Messages in it, as they are stored, in bytes.
    pub stored_bytes: u64,
    /// Space that the file takes, in bytes.
    pub file_bytes: u64,
    /// Bytes written to it since the start.
    pub written_bytes: u64,
    /// Queues with messages in it.
    pub queues: u64,
}

/// All of them.
#[derive(Debug, Default)]
pub struct Backlogs {
    /// The salt of the store's own file.
    store: u64,
    /// What that file knew when it was opened.
    known: Vec<BacklogRecord>,
    list: OnceLock<Box<[Backlog]>>,
    /// The store's row of them is out of date.
    is_news: AtomicBool,
    /// The store's own file has the format that older programs refuse.
    is_marked: AtomicBool,
    /// How often one of them was taken up.
    returns: AtomicU64,
}

/// One of them, in use or not.
#[derive(Debug)]
pub struct Backlog {
    name: Box<str>,
    number: u8,
    /// Its place in the configuration; `None`: it has left it, and is only emptied.
    index: Option<u8>,
    place: Arc<dyn BacklogLocation>,
    settings: Settings,
    file: RwLock<Option<Arc<BacklogFile>>>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// To this state of the file the store's own file refers.
    known: Option<BacklogRecord>,
    /// To this one it will, once the checkpoint in progress is durable there.
    written: Option<BacklogRecord>,
    away: Option<Unavailable>,
    capacity: Capacity,
    next_look: Instant,
    /// Between two looks at a file that fails again and again.
    pause: Duration,
}

impl State {
    /// The store refers to nothing in the file.
    fn forget(&mut self) {
        (self.known, self.written) = (None, None);
    }
}

/// What a checkpoint has done in all of them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moved {
    /// The lowest number that no pack has.
    pub next_pack: u64,
    /// Settled segments are left.
    pub again: bool,
}

impl Backlogs {
    /// For a store whose own file has this salt, and knows these files.
    #[must_use]
    pub fn new(store: u64, known: Vec<BacklogRecord>) -> Self {
        Self { store, known, ..Self::default() }
    }

    /// All of them, once [`set_up`](Self::set_up) was called.
    #[must_use]
    pub fn all(&self) -> &[Backlog] {
        self.list.get().map(|list| &**list).unwrap_or_default()
    }

    /// Those in use.
    #[must_use]
    pub fn files(&self) -> Vec<Arc<BacklogFile>> {
        self.all().iter().filter_map(Backlog::file).collect()
    }

    /// The one to which queues refer by this number, if it is in use.
    #[must_use]
    pub fn file(&self, number: u8) -> Option<Arc<BacklogFile>> {
        self.all().iter().find(|backlog| backlog.number == number)?.file()
    }

    /// How often a file was taken up: whoever finds one away can tell whether it has come back since.
    #[must_use]
    pub fn returns(&self) -> u64 {
        self.returns.load(Ordering::Acquire)
    }

    /// Moves what belongs to other files there, durably. What one of them does not take stays in the
    /// snapshot, for the store's own file.
    pub fn write(&self, shared: &Shared, snapshot: &mut Snapshot) -> Moved {
        let mut moved = Moved { next_pack: shared.meta().next_pack, again: false };
        for file in self.files() {
            moved.next_pack = moved.next_pack.max(file.meta().next_pack);
        }
        let owner = Owner { salt: self.store, serial: shared.meta().serial + 1, referred: None };
        for backlog in self.all() {
            if backlog.write(shared, snapshot, owner, &mut moved) {
                self.is_news.store(true, Ordering::Release);
            }
        }
        if self.is_news.swap(false, Ordering::AcqRel) {
            let newest = |backlog: &Backlog| {
                let state = backlog.state();
                state.written.clone().or_else(|| state.known.clone())
            };
            let known: Vec<BacklogRecord> = self.all().iter().filter_map(newest).collect();
            snapshot.known = Some(backlog_ids::encode(&known));
        }
        moved
    }

    /// The checkpoint that wrote to them has ended in the store's own file. `is_durable`: that refers to what
    /// was written.
    pub fn end_checkpoint(&self, is_durable: bool) {
        for backlog in self.all() {
            let mut state = backlog.state();
            if let Some(written) = state.written.take().filter(|_| is_durable) {
                state.known = Some(written);
            }
        }
    }

    /// The store's own file does not refer to what the last checkpoint has written.
    pub fn leave_untidy(&self, shared: &Shared) {
        self.is_news.store(true, Ordering::Release);
        for file in self.files() {
            file.is_untidy.store(true, Ordering::Release);
            shared.hot().wants_standing = true;
        }
    }

    /// From now on older programs refuse the store's own file: they would miss what is in the others. To be
    /// called before it refers to them.
    ///
    /// # Errors
    /// Of the medium.
    pub fn mark_format(&self, media: &dyn Media) -> Result<(), StoreError> {
        if self.is_marked.load(Ordering::Acquire) {
            return Ok(());
        }
        let found = Superblock::read(media)?;
        if found.version < FORMAT_WITH_BACKLOGS {
            let failed = "write its superblock";
            let next = Superblock { version: FORMAT_WITH_BACKLOGS, sequence: found.sequence + 1, ..found };
            next.write(media).map_err(StoreError::io(failed))?;
            // The ring's handle is in use beside this.
            media.sync_database().map_err(StoreError::io(failed))?;
        }
        self.is_marked.store(true, Ordering::Release);
        Ok(())
    }

    /// Closes all of them cleanly. One that fails has what was made durable there.
    pub fn close(&self) {
        for backlog in self.all() {
            let Some(file) = backlog.take_file() else { continue };
            if let Err(error) = survive(|| file.close()) {
                tracing::warn!(backlog = &*backlog.name, %error, "the file could not be closed cleanly; what it holds is safe");
            }
        }
    }
}

impl Backlog {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The file, if it is in use.
    #[must_use]
    pub fn file(&self) -> Option<Arc<BacklogFile>> {
        self.file.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Its place in the configuration; `None`: it has left it.
    #[must_use]
    pub fn index(&self) -> Option<u8> {
        self.index
    }

    /// It takes no more: what the ring holds for it goes to the store's own file.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.state().capacity == Capacity::Full
    }

    fn take_file(&self) -> Option<Arc<BacklogFile>> {
        self.file.write().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Writes what belongs here. `true`: the store has to note that.
    fn write(&self, shared: &Shared, snapshot: &mut Snapshot, owner: Owner, moved: &mut Moved) -> bool {
        let Some(file) = self.file() else { return false };
        if !file.media.is_in_place() {
            self.lose(shared, Unavailable::Missing);
            return false;
        }
        let takes = self.index.filter(|_| !self.is_full());
        let portion = Portion::take(snapshot, self.number, takes);
        let is_untidy = file.is_untidy.load(Ordering::Acquire);
        let standing = snapshot.standing.as_ref().filter(|_| is_untidy);
        let has_filters = snapshot.is_last && !file.found.is_empty();
        // A long backlog of a deleted queue goes in many steps, and nothing of the store refers to it any
        // more.
        let has_rest = file.has_rest.load(Ordering::Acquire);
        let is_uncounted = shared.gauge.is_tight() && file.cold.region().space().is_stale();
        if portion.is_empty() && standing.is_none() && !has_filters && !has_rest && !is_uncounted {
            return false;
        }
        let is_tidied = standing.is_some();
        let referred = self.state().known.as_ref().map_or(0, |known| known.serial);
        let owner = Owner { referred: Some(referred), ..owner };
        let gently = shared.cold.region().trickle.load(Ordering::Relaxed);
        file.cold.region().trickle.store(gently, Ordering::Relaxed);
        file.cold.region().make_room(0, shared.need_of(portion.queues()));
        match survive(|| write_portion(&file, &portion, standing, owner, moved.next_pack)) {
            Ok((written, packed)) => {
                file.is_untidy.fetch_and(!is_tidied, Ordering::AcqRel);
                self.note(shared, &file, &written, moved);
                portion.note(snapshot, self.number, &written, packed);
                true
            }
            Err(error) => {
                portion.give_back(snapshot);
                self.refuse(shared, &file, &error);
                false
            }
        }
    }

    /// A checkpoint is durable in the file.
    fn note(&self, shared: &Shared, file: &BacklogFile, written: &Written, moved: &mut Moved) {
        if written.removed > 0 || written.packed_segments > 0 {
            file.cold.note_thinned();
        }
        *file.meta() = written.meta;
        file.has_rest.store(written.again, Ordering::Release);
        moved.next_pack = moved.next_pack.max(written.meta.next_pack);
        moved.again |= written.again;
        add(&shared.counters.messages_folded, written.messages);
        add(&shared.counters.packs_written, written.packs);
        add(&shared.counters.segments_removed, written.removed);
        add(&shared.counters.segments_packed, written.packed_segments);
        add(&shared.counters.filter_bytes, written.filter_bytes);
        self.note_serial(file);
        file.cold.region().count_pages();
        self.look_at_space(shared, file);
    }

    fn note_serial(&self, file: &BacklogFile) {
        let known = BacklogRecord {
            number: self.number,
            name: self.name.clone(),
            path: self.place.path(),
            salt: file.salt,
            serial: file.meta().serial,
            is_elsewhere: self.place.is_elsewhere(),
        };
        self.state().written = Some(known);
    }

    /// The file did not take what a checkpoint has for it.
    fn refuse(&self, shared: &Shared, file: &BacklogFile, error: &StoreError) {
        file.is_untidy.store(true, Ordering::Release);
        shared.hot().wants_standing = true;
        note_damage(&*file.media, error);
        if error.is_no_space() && survive(|| file.reopen()).is_ok() && self.file().is_some() {
            self.set_capacity(shared, Capacity::Full);
        } else {
            self.lose(shared, Unavailable::Failed(error.to_string()));
        }
    }

    fn look_at_space(&self, shared: &Shared, file: &BacklogFile) {
        file.cold.region().make_room(0, 0);
        let capacity = file.cold.region().space().room(0).capacity();
        // Whoever asks for the status reads this, and never waits for the disk.
        set(&file.counters.file_bytes, file.media.occupied().unwrap_or(0));
        if !file.media.has_hung() {
            self.set_capacity(shared, capacity);
        }
    }

    fn set_capacity(&self, shared: &Shared, now: Capacity) {
        let before = std::mem::replace(&mut self.state().capacity, now);
        if before != now
            && let Some(index) = self.index
        {
            shared.outbox.push(StoreEvent::Backlog(index, now));
        }
    }
}
