//! The files of a mosquitto.conf as this process has last read them.
//!
//! A gateway that has given up root may be unable to read its configuration again. A reload must still lock
//! out a deleted user, as in Mosquitto, so it uses these texts. Password and ACL files are never kept: their
//! old text would hide that a change was not applied.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use tidegate_files::rights::remedy;

use super::Files;
use super::command::Disk;
use super::error::ReadError;

/// The text of each configuration file, by its path. An included folder has an empty text.
#[derive(Default)]
pub(crate) struct ConfTexts(Mutex<BTreeMap<PathBuf, String>>);

/// The files of this machine for one load, with [`ConfTexts`] in place of those that are closed.
pub(super) struct Reader<'a> {
    texts: &'a ConfTexts,
    closed: RefCell<Vec<PathBuf>>,
}

impl ConfTexts {
    pub(crate) fn has(&self, file: &Path) -> bool {
        self.lock().contains_key(file)
    }

    /// A warning for each of the files and folders that this process may no longer read.
    pub(crate) fn closed_warnings(&self) -> Vec<String> {
        let is_closed = |path: &&PathBuf| access(*path, Access::READ_OK) == Err(Errno::ACCESS);
        self.lock().keys().filter(is_closed).map(|path| closed_warning(path)).collect()
    }

    pub(super) fn reader(&self) -> Reader<'_> {
        Reader { texts: self, closed: RefCell::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, String>> {
        self.0.lock().expect("a panic ends the process")
    }
}

impl Reader<'_> {
    /// A warning for each file or folder that could not be read again.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.closed.borrow().iter().map(|path| closed_warning(path)).collect()
    }
}

fn closed_warning(path: &Path) -> String {
    let remedy = remedy(path, false);
    format!("{} cannot be read again at a reload, so changes in it need a restart: {remedy}", path.display())
}

impl Files for Reader<'_> {
    fn read_conf(&self, path: &Path) -> Result<String, ReadError> {
        match Disk.read(path) {
            Ok(text) => {
                self.texts.lock().insert(path.to_owned(), text.clone());
                Ok(text)
            }
            Err(ReadError::Denied) => {
                self.closed.borrow_mut().push(path.to_owned());
                self.texts.lock().get(path).cloned().ok_or(ReadError::Denied)
            }
            Err(error) => Err(error),
        }
    }

    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>, ReadError> {
        match Disk.list(folder) {
            Ok(files) => {
                let mut texts = self.texts.lock();
                texts.retain(|known, _| known.parent() != Some(folder) || files.contains(known));
                texts.insert(folder.to_owned(), String::new());
                Ok(files)
            }
            Err(ReadError::Denied) if self.texts.has(folder) => {
                self.closed.borrow_mut().push(folder.to_owned());
                Ok(self.texts.lock().keys().filter(|file| file.parent() == Some(folder)).cloned().collect())
            }
            Err(error) => Err(error),
        }
    }

    fn read(&self, path: &Path) -> Result<String, ReadError> {
        Disk.read(path)
    }

    fn may_exist(&self, path: &Path) -> bool {
        Disk.may_exist(path)
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        Disk.absolute(path)
    }

    fn umask(&self) -> Option<u32> {
        Disk.umask()
    }

    fn hostname(&self) -> Option<String> {
        Disk.hostname()
    }
}
