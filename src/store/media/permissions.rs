//! Permissions of the store's files and folders: messages are not for other users of the machine.
//!
//! Changing them is best effort, because FAT has neither modes nor owners.

use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;

/// The mode of a new file, before the umask.
pub(super) const FILE_MODE: u32 = 0o640;
/// The mode of a new folder, before the umask.
const FOLDER_MODE: u32 = 0o750;
/// The permission bits of users other than the file's owner and group.
const OTHERS: u32 = 0o007;

/// Creates a folder and its parents. One that exists keeps its mode: it may be shared.
pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path)
}

/// Removes all permissions of other users. An existing store may be readable by everybody.
pub(super) fn close_to_others(file: &File) {
    if let Some(meta) = file.metadata().ok().filter(|meta| meta.mode() & OTHERS != 0) {
        let _ = file.set_permissions(Permissions::from_mode(meta.mode() & !OTHERS));
    }
}

/// Gives a file the owner, group and mode of the one that it replaces.
pub(super) fn copy(from: &File, to: &File) {
    let Ok(meta) = from.metadata() else { return };
    let _ = fchown(to, None, Some(meta.gid()));
    let _ = fchown(to, Some(meta.uid()), None);
    let _ = to.set_permissions(meta.permissions());
}
