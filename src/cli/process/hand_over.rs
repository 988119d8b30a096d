//! Makes the user that root changes to the owner of the store.
//!
//! That user may be able to write these folders already. So everything is opened without following symbolic
//! links, and a file with a second hard link keeps its owner: that link may be one of root's files.

use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Dir, Mode, OFlags, fchmod, fchown, openat};
use tidegate_files::links::{self, LinkError};
use tidegate_settings::Settings;
use tidegate_settings::last_good::copy::COPY_NAME;

use crate::setup::service::OsAccount;

/// The mode of a new data folder: other users must not read the messages.
const FOLDER_MODE: u32 = 0o750;
/// A folder of this name belongs to the gateway, whatever else lies in it.
const OWN_FOLDER: &str = "tidegate";
/// The one entry of a newly formatted file system. It does not count as another program's file.
const LOST_AND_FOUND: &str = "lost+found";

/// Gives `account` the store's folder and files, and the backlog files. Returns a warning for each failure:
/// the user may be able to write them all the same.
pub(super) fn store(settings: &Settings, account: &OsAccount) -> Vec<String> {
    let mut results = vec![(&settings.data_dir, data_folder(settings, account))];
    for backlog in &settings.limits.backlogs {
        if backlog.path.exists() {
            results.push((&backlog.path, backlog_file(&backlog.path, account)));
        }
    }
    let failures = results.into_iter().filter_map(|(path, result)| Some((path, result.err()?)));
    failures
        .map(|(path, error)| format!("{} is not handed to user {}: {error}", path.display(), account.name))
        .collect()
}

/// Creates the folder of the PID file. A failure shows as a warning about that file.
pub(super) fn run_folder(path: &Path, account: Option<&OsAccount>) {
    if let Ok(folder) = links::create_folder(path)
        && let Some(account) = account
    {
        let _warned_later = give(&folder, account);
    }
}

fn data_folder(settings: &Settings, account: &OsAccount) -> Result<(), LinkError> {
    let is_new = !settings.data_dir.exists();
    let folder = links::create_folder(&settings.data_dir)?;
    if is_new {
        let _fat_has_no_modes = fchmod(&folder, Mode::from_raw_mode(FOLDER_MODE));
    }
    let store = settings.store_path.file_name().unwrap_or_default();
    // Keep the owner if a running gateway has locked the store, or it could not open it at its next start.
    if plain_file(&folder, store).is_some_and(|file| file.try_lock().is_err()) {
        return Ok(());
    }
    let own = [&settings.store_path, &settings.access.web_ui_password_file, &settings.admin.socket];
    let mut names: Vec<&OsStr> = own.iter().filter_map(|path| path.file_name()).collect();
    names.push(COPY_NAME.as_ref());
    let has_other_files = give_files(&folder, &names, account)?;
    if !has_other_files || settings.data_dir.ends_with(OWN_FOLDER) {
        give(&folder, account)?;
    }
    Ok(())
}

fn backlog_file(path: &Path, account: &OsAccount) -> Result<(), LinkError> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    give_files(&links::open_folder(parent)?, &[name], account).map(drop)
}

/// Makes `account` the owner of the files with these `names`, also with a suffix such as `.scratch`. Returns
/// whether the folder contains anything else.
fn give_files(folder: &OwnedFd, names: &[&OsStr], account: &OsAccount) -> Result<bool, LinkError> {
    let mut has_other_files = false;
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if !names.iter().any(|own| is_named(name, own)) {
            has_other_files |= ![".", "..", LOST_AND_FOUND].iter().any(|usual| name == *usual);
        } else if let Some(file) = plain_file(folder, name) {
            give(&file.into(), account)?;
        }
    }
    Ok(has_other_files)
}

fn is_named(name: &OsStr, own: &OsStr) -> bool {
    name.as_bytes().strip_prefix(own.as_bytes()).is_some_and(|rest| rest.is_empty() || rest.starts_with(b"."))
}

/// Opens `name`, if it is a regular file with a single hard link.
fn plain_file(folder: &OwnedFd, name: &OsStr) -> Option<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat(folder, name, flags, Mode::empty()).ok()?);
    let found = file.metadata().ok()?;
    (found.is_file() && found.nlink() == 1).then_some(file)
}

fn give(opened: &OwnedFd, account: &OsAccount) -> Result<(), LinkError> {
    // Change the owner only if it differs, to avoid a write to the flash at each start.
    if rustix::fs::fstat(opened)?.st_uid != account.uid.as_raw() {
        fchown(opened, Some(account.uid), Some(account.gid))?;
    }
    Ok(())
}
