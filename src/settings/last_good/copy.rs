//! The *copy*: one private file with the last good texts, for a start whose files are refused.
//!
//! It is replaced atomically, and only if it differs. If that fails it is deleted, because an older copy would
//! bring revoked users back. A mosquitto.conf gets none, since root loads that file, and must not trust what the
//! gateway's lesser user has written.
//!
//! The format is TOML, and each release reads those of its predecessors. Bound: [`COPY_BYTES_MAX`].

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use tidegate_files::{edit, rights, text};

use super::{AccessTexts, ConfigTexts, FileText};
use crate::ACCESS_FILE_BYTES_MAX;

/// The name of the copy.
pub const COPY_NAME: &str = "last-good";
/// The largest copy: it has room for three access files of the largest size, and as much for the configuration.
pub const COPY_BYTES_MAX: u64 = 4 * ACCESS_FILE_BYTES_MAX;

const HEAD: &str =
    "# The files that were last in force. The gateway starts on them if those on disk are refused.\n";

/// The content of the copy.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Content {
    config: Vec<FileText>,
    passwords: Vec<FileText>,
    web_ui_passwords: Vec<FileText>,
    acl: Vec<FileText>,
}

/// Why the copy is not that of the texts in force.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message documents its variant")]
pub enum CopyError {
    #[error("cannot be written, so a mistake in the files would stop the next start: {0}")]
    NotWritten(io::Error),
    #[error("is outdated, and a start on it could admit revoked users; delete it: {0}")]
    NotDeleted(io::Error),
}

/// The copy at `path`. `None`: there is none, it is damaged, or another user could have written it.
pub fn read(path: &Path) -> Option<ConfigTexts> {
    parse(&read_private(path)?)
}

/// Why a start with the configuration `file` ignores the copy at `path`. `None`: it does not, or there is none.
pub fn why_ignored(path: &Path, file: Option<&Path>) -> Option<String> {
    path.symlink_metadata().ok()?;
    let why = match read(path) {
        Some(texts) if texts.are_of(file) => return None,
        Some(_) => "it was made for another configuration file".to_owned(),
        None if open(path).is_some_and(|file| is_private(&file)) => "it is damaged".to_owned(),
        None => {
            let user = rights::user_name(rustix::process::geteuid().as_raw());
            format!("it is trusted only as a regular file of user {user} with mode 600")
        }
    };
    Some(format!("{}, the copy of the last good files, is ignored: {why}", path.display()))
}

/// The configuration in the copy at `path`, whoever has written it. It may only serve to find that gateway.
pub fn read_untrusted_config(path: &Path) -> Vec<FileText> {
    let text = open(path).and_then(|file| text::read_from(file, COPY_BYTES_MAX).ok());
    text.and_then(|text| parse(&text)).map(|texts| texts.config).unwrap_or_default()
}

/// The text of a file that only this user can have written.
pub fn read_private(path: &Path) -> Option<String> {
    text::read_from(open(path).filter(is_private)?, COPY_BYTES_MAX).ok()
}

/// Makes the file at `path` the copy of `texts`.
///
/// # Errors
/// See [`CopyError`].
pub fn keep(texts: &ConfigTexts, path: &Path) -> Result<(), CopyError> {
    if texts.is_mosquitto_conf || (texts.config.is_empty() && *texts.access == AccessTexts::default()) {
        return delete(path).map_err(CopyError::NotDeleted);
    }
    let Err(error) = write(texts, path) else { return Ok(()) };
    delete(path).map_err(CopyError::NotDeleted)?;
    Err(CopyError::NotWritten(error))
}

/// Deletes the copy at `path` durably, if there is one.
///
/// # Errors
/// Those of the system.
pub fn delete(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_err() {
        return Ok(());
    }
    fs::remove_file(path)?;
    File::open(edit::folder_of(path))?.sync_all()
}

fn write(texts: &ConfigTexts, path: &Path) -> io::Result<()> {
    let AccessTexts { passwords, web_ui_passwords, acl } = (*texts.access).clone();
    let content = Content { config: texts.config.clone(), passwords, web_ui_passwords, acl };
    let text = HEAD.to_owned() + &toml_edit::ser::to_string_pretty(&content).map_err(io::Error::other)?;
    if text.len() as u64 > COPY_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    if read_private(path).as_ref() == Some(&text) {
        return Ok(());
    }

    edit::replace(path, &text, |file| match is_private(file) {
        true => Ok(()),
        false => Err(io::Error::other("this file system has no private files")),
    })
}

fn parse(text: &str) -> Option<ConfigTexts> {
    let Content { config, passwords, web_ui_passwords, acl } = toml_edit::de::from_str(text).ok()?;
    let access = Arc::new(AccessTexts { passwords, web_ui_passwords, acl });
    Some(ConfigTexts { config, access, ..ConfigTexts::default() })
}

/// Opens a regular file. Another user may have put a link or a pipe in its place.
fn open(path: &Path) -> Option<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty()).ok()?);
    file.metadata().ok()?.is_file().then_some(file)
}

fn is_private(file: &File) -> bool {
    const OTHERS_RIGHTS: u32 = 0o077;
    let user = rustix::process::geteuid().as_raw();
    file.metadata().is_ok_and(|it| it.uid() == user && it.mode() & OTHERS_RIGHTS == 0)
}
