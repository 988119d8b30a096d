//! The files of a mosquitto.conf as this process has last read them.
//!
//! A gateway that has given up root may be unable to read its configuration again. A reload must still lock
//! out a deleted user, as in Mosquitto, so it uses these texts. Password and ACL files are not kept here: their
//! old text would hide that a change was not applied. One that is refused gets its last good text, as any file.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use tidegate_files::rights::remedy;
use tidegate_settings::last_good::{AccessTexts, ConfigTexts, FileText, file_text, files_in, text_of};

use super::FileSource;
use super::command::DiskFiles;
use super::error::ReadError;

/// The text of each configuration file, by its path. An included folder has an empty text.
#[derive(Default)]
pub(crate) struct ConfTextCache(Mutex<BTreeMap<PathBuf, String>>);

/// The files of this machine for one load, with [`ConfTextCache`] in place of those that this user may not read.
pub(super) struct CachingFileReader<'a> {
    texts: &'a ConfTextCache,
    /// The last good texts that are read in place of their files.
    stand_ins: &'a ConfigTexts,
    unreadable: RefCell<Vec<PathBuf>>,
    /// The files of the configuration that were read.
    config: RefCell<Vec<FileText>>,
    /// The password and ACL files that were read.
    access: RefCell<AccessTexts>,
}

impl ConfTextCache {
    pub(crate) fn has(&self, file: &Path) -> bool {
        self.lock().contains_key(file)
    }

    /// A warning for each of the files and folders that this process may no longer read.
    pub(crate) fn unreadable_warnings(&self) -> Vec<String> {
        let is_unreadable = |path: &&PathBuf| access(*path, Access::READ_OK) == Err(Errno::ACCESS);
        self.lock().keys().filter(is_unreadable).map(|path| unreadable_warning(path)).collect()
    }

    pub(super) fn reader<'a>(&'a self, stand_ins: &'a ConfigTexts) -> CachingFileReader<'a> {
        CachingFileReader {
            texts: self,
            stand_ins,
            unreadable: RefCell::default(),
            config: RefCell::default(),
            access: RefCell::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, String>> {
        self.0.lock().expect("a panic ends the process")
    }
}

impl CachingFileReader<'_> {
    /// A warning for each file or folder that could not be read again.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.unreadable.borrow().iter().map(|path| unreadable_warning(path)).collect()
    }

    /// The texts that were read: of the configuration, and of the password and ACL files.
    pub(super) fn take_texts(&self) -> (Vec<FileText>, AccessTexts) {
        (self.config.take(), self.access.take())
    }

    /// The text of a file of the configuration, or else its former text if reading it is denied.
    fn read_or_recall(&self, path: &Path) -> Result<String, ReadError> {
        match DiskFiles.read(path) {
            Ok(text) => {
                self.texts.lock().insert(path.to_owned(), text.clone());
                Ok(text)
            }
            Err(ReadError::Denied) => {
                self.unreadable.borrow_mut().push(path.to_owned());
                self.texts.lock().get(path).cloned().ok_or(ReadError::Denied)
            }
            Err(error) => Err(error),
        }
    }
}

/// Gets the text of `path` from the `stand_ins` or else from `read`, and adds it to the `record`.
fn recorded(
    path: &Path,
    stand_ins: &[FileText],
    record: &mut Vec<FileText>,
    read: impl FnOnce() -> Result<String, ReadError>,
) -> Result<String, ReadError> {
    let text = match text_of(stand_ins, path) {
        Some(text) => text.to_owned(),
        None => read()?,
    };
    record.push(file_text(path, &text));
    Ok(text)
}

fn unreadable_warning(path: &Path) -> String {
    let remedy = remedy(path, false);
    format!("{} cannot be read again at a reload, so changes in it need a restart: {remedy}", path.display())
}

impl FileSource for CachingFileReader<'_> {
    fn read_conf(&self, path: &Path) -> Result<String, ReadError> {
        recorded(path, &self.stand_ins.config, &mut self.config.borrow_mut(), || self.read_or_recall(path))
    }

    fn read_passwords(&self, path: &Path) -> Result<String, ReadError> {
        let record = &mut self.access.borrow_mut().passwords;
        recorded(path, &self.stand_ins.access.passwords, record, || DiskFiles.read(path))
    }

    fn read_acl(&self, path: &Path) -> Result<String, ReadError> {
        recorded(path, &self.stand_ins.access.acl, &mut self.access.borrow_mut().acl, || DiskFiles.read(path))
    }

    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>, ReadError> {
        if !self.stand_ins.config.is_empty() {
            return Ok(files_in(&self.stand_ins.config, folder));
        }
        match DiskFiles.list(folder) {
            Ok(files) => {
                let mut texts = self.texts.lock();
                texts.retain(|known, _| known.parent() != Some(folder) || files.contains(known));
                texts.insert(folder.to_owned(), String::new());
                Ok(files)
            }
            Err(ReadError::Denied) if self.texts.has(folder) => {
                self.unreadable.borrow_mut().push(folder.to_owned());
                Ok(self.texts.lock().keys().filter(|file| file.parent() == Some(folder)).cloned().collect())
            }
            Err(error) => Err(error),
        }
    }

    fn read(&self, path: &Path) -> Result<String, ReadError> {
        DiskFiles.read(path)
    }

    fn may_exist(&self, path: &Path) -> bool {
        DiskFiles.may_exist(path)
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        DiskFiles.absolute(path)
    }

    fn umask(&self) -> Option<u32> {
        DiskFiles.umask()
    }

    fn hostname(&self) -> Option<String> {
        DiskFiles.hostname()
    }
}
