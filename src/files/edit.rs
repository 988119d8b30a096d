//! Replaces a small text file atomically and durably.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use crate::text::{self, TextError};

/// The mode of the new file: only the process's own user may read and write it.
const MODE: u32 = 0o600;

/// Replaces the file's text by what `change` returns; a missing file counts as empty. The folder is locked
/// meanwhile.
///
/// # Errors
/// If the file is longer than `bytes_max`, is no text, or cannot be written. It is then unchanged.
pub fn edit(path: &Path, bytes_max: u64, change: impl FnOnce(&str) -> String) -> io::Result<()> {
    let _until_replaced = lock_folder(path)?;
    replace(path, &change(&read(path, bytes_max)?), |_| Ok(()))
}

/// Locks the folder of `path` until the result is dropped, so that concurrent edits do not undo each other. The
/// file itself cannot carry the lock, because it is replaced.
///
/// # Errors
/// If the folder cannot be opened.
pub fn lock_folder(path: &Path) -> io::Result<File> {
    let folder = File::open(folder_of(path))?;
    flock(&folder, FlockOperation::LockExclusive)?;
    Ok(folder)
}

/// Writes `text` as the file at `path`, which after a power cut has either its old or its new content.
/// `set_access` may change the owner and mode of the new file, before that has any content.
///
/// # Errors
/// Those of the system and of `set_access`. No other file is left behind.
pub fn replace(path: &Path, text: &str, set_access: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let folder = File::open(folder_of(path))?;
    let create = |path: &Path| OpenOptions::new().write(true).create_new(true).mode(MODE).open(path);
    let fresh = tempfile::Builder::new().prefix(".new-").make_in(folder_of(path), create)?;

    let mut file = fresh.as_file();
    set_access(file)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;

    fresh.persist(path)?;
    folder.sync_all()
}

/// The folder that has the file at `path`.
pub fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The decoded text of a file; empty if the file is missing.
///
/// # Errors
/// As [`edit`].
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    match text::read(path, bytes_max) {
        Ok(text) => Ok(text),
        Err(TextError::Io(error)) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(TextError::Io(error)) => Err(error),
        Err(fault) => Err(io::Error::new(io::ErrorKind::InvalidData, fault)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_made_and_changed_and_nothing_else_is_left() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("passwords");
        for expected in ["a", "aa"] {
            edit(&path, 10, |text| format!("{text}a")).unwrap();
            assert_eq!(read(&path, 10).unwrap(), expected);
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_replacement_that_fails_leaves_only_the_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("passwords");
        fs::write(&path, "old").unwrap();
        assert!(replace(&path, "new", |_| Err(io::ErrorKind::PermissionDenied.into())).is_err());
        assert_eq!(read(&path, 10).unwrap(), "old");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn what_is_too_long_or_no_text_stays_as_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store.db");
        for content in [&b"ann:\xff"[..], b"0123456789a"] {
            fs::write(&path, content).unwrap();
            assert!(edit(&path, 10, |_| String::new()).is_err());
            assert_eq!(fs::read(&path).unwrap(), content);
        }
    }
}
