//! Replaces a small text file atomically and durably.

use std::fs::{self, File, OpenOptions};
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
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let folder = File::open(folder)?;
    flock(&folder, FlockOperation::LockExclusive)?;
    let text = change(&read(path, bytes_max)?);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let fresh = path.with_file_name(format!(".{name}.{}", std::process::id()));
    let written = write(&fresh, &text).and_then(|()| fs::rename(&fresh, path));
    if written.is_err() {
        let _nothing_to_lose = fs::remove_file(&fresh);
    }
    written.and_then(|()| folder.sync_all())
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

fn write(fresh: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(MODE).open(fresh)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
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
