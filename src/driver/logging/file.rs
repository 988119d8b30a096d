//! A log file that follows its rotation.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tidegate_files::links::{self, LinkError};

/// The log file's permissions. The log names clients and their addresses, so other users must not read it.
const MODE: u32 = 0o640;

/// A log file that is reopened by its path after a rotation.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: File,
}

impl LogFile {
    /// Opens or creates the file.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn open(path: &Path) -> Result<Self, LinkError> {
        Ok(Self { path: path.to_owned(), file: links::append_to(path, MODE)? })
    }

    /// Whether the open file was renamed or removed, as by `logrotate`.
    fn is_rotated(&self) -> bool {
        let (Ok(open), Ok(named)) = (self.file.metadata(), self.path.metadata()) else { return true };
        (open.dev(), open.ino()) != (named.dev(), named.ino())
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Reopen the log file after a rotation. If that fails, keep writing to the old file.
        if self.is_rotated()
            && let Ok(file) = links::append_to(&self.path, MODE)
        {
            self.file = file;
        }
        self.file.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
