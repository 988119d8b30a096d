//! Finds and creates backlog files. Every access to their disk has a timeout, see [`timed`](super::timed).

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tidegate_files::rights::cannot_write;
use tidegate_model::limits::BACKLOG_WAIT_SECONDS_MAX;

use super::timed::{CallSeries, TimedDisk};
use super::timed_file::TimedFile;
use crate::error::StoreError;
use crate::media::old_files::{can_keep_damaged, rename_damaged};
use crate::media::{Media, RealFile, UNFINISHED_SUFFIX, with_suffix};

/// Fills an empty medium.
pub type MediaInitializer<'a> = &'a dyn Fn(&Arc<dyn Media>) -> Result<(), StoreError>;

/// The location of a backlog file.
pub trait BacklogLocation: std::fmt::Debug + Send + Sync {
    /// The path of the file.
    fn path(&self) -> PathBuf;

    /// Opens the file if it exists.
    ///
    /// # Errors
    /// If it cannot be opened or is locked.
    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError>;

    /// Creates a file with what `fill` writes. It gets its name only when complete, and replaces an existing
    /// file.
    fn make(&self, fill: MediaInitializer<'_>) -> Result<Arc<dyn Media>, StoreError>;

    /// As [`make`](Self::make), but keeps the existing file under another name, which is returned.
    fn replace(&self, fill: MediaInitializer<'_>) -> Result<PathBuf, StoreError>;

    /// Whether a name is left for the file that [`replace`](Self::replace) keeps.
    fn can_replace(&self) -> bool {
        true
    }

    /// Whether the location is on a different disk from the main file.
    fn is_elsewhere(&self) -> bool;

    /// Whether a call to the location's disk has timed out and not returned yet.
    fn hangs(&self) -> bool {
        false
    }
}

/// A backlog file in the file system.
#[derive(Clone, Debug)]
pub(crate) struct FileLocation {
    path: PathBuf,
    /// The main file.
    store: PathBuf,
    disk: Arc<TimedDisk>,
}

impl BacklogLocation for FileLocation {
    fn path(&self) -> PathBuf {
        self.path.clone()
    }

    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError> {
        let calls = self.calls()?;
        match self.call(&calls, RealFile::open) {
            Ok(file) => Ok(Some(TimedFile::around(Arc::new(file), &calls))),
            Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn make(&self, fill: MediaInitializer<'_>) -> Result<Arc<dyn Media>, StoreError> {
        let (file, ()) = self.write(fill, |_| Ok(()))?;
        // Clear the old file's damage marker, which would make the next start recover the new file.
        file.set_unreadable_marker(false);
        Ok(file)
    }

    fn replace(&self, fill: MediaInitializer<'_>) -> Result<PathBuf, StoreError> {
        self.write(fill, rename_damaged).map(|(_, renamed_file)| renamed_file)
    }

    fn can_replace(&self) -> bool {
        let outcome = self.calls().and_then(|calls| self.call(&calls, |path| Ok(can_keep_damaged(path))));
        outcome.unwrap_or(false)
    }

    fn is_elsewhere(&self) -> bool {
        let disk = |path: &Path| path.parent().and_then(|folder| folder.metadata().ok()).map(|of| of.dev());
        let ours = self.calls().and_then(|calls| self.call(&calls, move |path| Ok(disk(path))));
        ours.ok().flatten() != disk(&self.store)
    }

    fn hangs(&self) -> bool {
        self.disk.hangs()
    }
}

impl FileLocation {
    /// The file `path` of the store whose own file is `store`.
    pub(crate) fn new(path: &Path, store: &Path) -> Self {
        let disk = TimedDisk::new(Duration::from_secs(BACKLOG_WAIT_SECONDS_MAX));
        Self { path: path.to_owned(), store: store.to_owned(), disk }
    }

    fn calls(&self) -> Result<CallSeries, StoreError> {
        self.disk.calls().map_err(StoreError::io(REACH))
    }

    fn call<T: Send + 'static>(
        &self,
        calls: &CallSeries,
        work: impl FnOnce(&Path) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let path = self.path();
        calls.run(move || work(&path)).map_err(StoreError::io(REACH))?
    }

    /// Writes a whole file, calls `make_way`, and renames the file into place.
    ///
    /// All calls are one series, so a copy that was interrupted by a hang never gets the name: it would be
    /// incomplete.
    fn write<T: Send + 'static>(
        &self,
        fill: MediaInitializer<'_>,
        make_way: fn(&Path) -> Result<T, StoreError>,
    ) -> Result<(Arc<dyn Media>, T), StoreError> {
        let calls = self.calls()?;
        let file = Arc::new(self.call(&calls, create_unfinished)?);
        let media = TimedFile::around(file.clone(), &calls);
        let name = move |path: &Path| {
            let way = make_way(path)?;
            file.rename(path, true).map_err(StoreError::io("rename a backlog file"))?;
            Ok(way)
        };
        let named = fill(&media).and_then(|()| self.call(&calls, name));
        if named.is_err() {
            let unfinished = with_suffix(&self.path, UNFINISHED_SUFFIX);
            let _ = calls.run(move || std::fs::remove_file(unfinished));
        }
        named.map(|way| (media, way))
    }
}

/// Completes "the store cannot".
const REACH: &str = "reach a backlog file";

/// Creates the file under a temporary name. Its folder is not created: it may be a mount point.
fn create_unfinished(path: &Path) -> Result<RealFile, StoreError> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    if !folder.exists() {
        let what = format!("there is no folder {}: mount its disk, or create it", folder.display());
        return Err(StoreError::Options(what));
    }
    if let Some(what) = cannot_write(folder) {
        return Err(StoreError::Options(what));
    }
    RealFile::create(&with_suffix(path, UNFINISHED_SUFFIX))
}
