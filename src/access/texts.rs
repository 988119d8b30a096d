//! The texts that the users and the ACL in force were read from.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// What a file contained when it was read.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileText {
    /// The file's absolute path.
    pub path: PathBuf,
    /// Its decoded content, which may have secrets.
    pub text: String,
}

/// The texts of the password files and of the ACL. A list is empty without such a file. Only a mosquitto.conf
/// can name several files of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessTexts {
    /// Of `access.password_file`.
    pub passwords: Vec<FileText>,
    /// Of the password file that the web UI writes.
    pub web_ui_passwords: Vec<FileText>,
    /// Of `access.acl_file`.
    pub acl: Vec<FileText>,
}

impl FileText {
    /// The text of the first of `files`; empty if there is none.
    pub fn first_of(files: &[Self]) -> &str {
        files.first().map_or("", |file| &file.text)
    }
}

impl fmt::Debug for FileText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileText").field("path", &self.path).finish_non_exhaustive()
    }
}
