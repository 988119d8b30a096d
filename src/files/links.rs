//! Opens paths as root without following a link that another user can have made.
//!
//! Whoever may write a folder can put a link there, and so make root change any file of the machine. Root
//! therefore follows a symbolic link only in a folder that no other user can write.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, fchown, fstat, mkdirat, openat};
use rustix::io::Errno;
use rustix::process::{Gid, Uid, geteuid};

/// The most symbolic links in one path, as on Linux.
const LINKS_MAX: usize = 40;
const GROUP_WRITES: u32 = 0o020;
const OTHERS_READ: u32 = 0o004;
const OTHERS_WRITE: u32 = 0o002;
/// In a folder with this bit, only its owner can replace the entry of another user.
const STICKY: u32 = 0o1000;
/// The mode of a new folder, before the umask.
const FOLDER_MODE: u32 = 0o755;

/// Why a path is not opened.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message documents its variant")]
pub enum LinkError {
    #[error("{} is a link in a folder that another user can write, and root does not follow it", .0.display())]
    Untrusted(PathBuf),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<Errno> for LinkError {
    fn from(errno: Errno) -> Self {
        Self::Io(errno.into())
    }
}

/// The absolute path without symbolic links. Its end need not exist.
///
/// # Errors
/// At the first link that root must not follow.
pub fn resolve(path: &Path) -> Result<PathBuf, LinkError> {
    let mut resolved = PathBuf::new();
    let mut rest = std::path::absolute(path)?;
    let mut links = 0;
    loop {
        let mut parts = rest.iter();
        let Some(name) = parts.next() else { return Ok(resolved) };
        let mut after = parts.as_path().to_owned();
        let next = resolved.join(name);
        match fs::symlink_metadata(&next) {
            _ if name == ".." => {
                resolved.pop();
            }
            Ok(link) if link.is_symlink() => {
                if !is_trusted(&link, &fs::metadata(&resolved)?) {
                    return Err(LinkError::Untrusted(next));
                }
                links += 1;
                if links > LINKS_MAX {
                    return Err(Errno::LOOP.into());
                }
                after = fs::read_link(&next)?.join(after);
            }
            _ => resolved = next,
        }
        rest = after;
    }
}

/// Whether only root can have put the link into the folder.
fn is_trusted(link: &Metadata, folder: &Metadata) -> bool {
    let group_writes = folder.mode() & GROUP_WRITES != 0 && folder.gid() != 0;
    let is_shared = group_writes || folder.mode() & OTHERS_WRITE != 0;
    let is_protected = folder.mode() & STICKY != 0 && link.uid() == 0;
    folder.uid() == 0 && (!is_shared || is_protected)
}

/// Opens a folder as root.
///
/// # Errors
/// As [`resolve`], or if the folder cannot be opened.
pub fn open_folder(path: &Path) -> Result<OwnedFd, LinkError> {
    walk(path, |_, _| {})
}

/// As [`open_folder`], and creates the folders that are missing.
///
/// # Errors
/// As [`open_folder`].
pub fn create_folder(path: &Path) -> Result<OwnedFd, LinkError> {
    walk(path, |parent, name| {
        let _opening_reports_it = mkdirat(parent, name, Mode::from_raw_mode(FOLDER_MODE));
    })
}

/// Opens one folder after the other, so that a link which appears after [`resolve`] is an error too.
fn walk(path: &Path, before_each: impl Fn(&OwnedFd, &Path)) -> Result<OwnedFd, LinkError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut folder = rustix::fs::open("/", flags, Mode::empty())?;
    for name in resolve(path)?.iter().skip(1) {
        before_each(&folder, Path::new(name));
        folder = openat(&folder, name, flags, Mode::empty())?;
    }
    Ok(folder)
}

/// Opens the folder of a file as root, and returns it with the file's name.
fn open_parent(path: &Path) -> Result<(OwnedFd, &Path), LinkError> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(Errno::ISDIR.into());
    };
    Ok((open_folder(parent)?, Path::new(name)))
}

/// Opens a file for reading. Through another user's link, root reads only a file that is public or belongs to
/// the link's owner. Such links are usual: Kubernetes mounts each file of a ConfigMap as one.
///
/// # Errors
/// If the file cannot be opened, or if another user's link leads root to a private file.
pub fn open_to_read(path: &Path) -> Result<File, LinkError> {
    let file = File::open(path)?;
    let target = file.metadata()?;
    let is_public = target.mode() & OTHERS_READ != 0;
    // Skip the link check for other users than root, for public files, and for pipes, which have no path.
    if !geteuid().is_root() || is_public || target.file_type().is_fifo() {
        return Ok(file);
    }
    let owns_target = |link: &Path| link.symlink_metadata().is_ok_and(|link| link.uid() == target.uid());
    let path = match resolve(path) {
        Err(LinkError::Untrusted(link)) if target.uid() != 0 && owns_target(&link) => return Ok(file),
        resolved => resolved?,
    };
    // Reopen the file by its resolved path: the first open may have followed a link that is gone by now.
    let (folder, name) = open_parent(&path)?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(&folder, name, flags, Mode::empty())?.into())
}

/// Opens a file for appending, or creates it with `mode`. A file that root creates belongs to the owner of
/// its folder, so that this user can append to it later.
///
/// # Errors
/// If the file cannot be opened, or if root would reach it through a link of another user.
pub fn append_to(path: &Path, mode: u32) -> Result<File, LinkError> {
    // Open with `O_NONBLOCK`: a named pipe without a reader would block for ever.
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let mode = Mode::from_raw_mode(mode);
    if !geteuid().is_root() {
        return Ok(rustix::fs::open(path, flags | OFlags::CREATE, mode)?.into());
    }
    let path = resolve(path)?;
    let (folder, name) = open_parent(&path)?;
    if let Ok(created) = openat(&folder, name, flags | OFlags::CREATE | OFlags::EXCL, mode) {
        let owner = fstat(&folder)?;
        let _fat_has_no_owners =
            fchown(&created, Some(Uid::from_raw(owner.st_uid)), Some(Gid::from_raw(owner.st_gid)));
        return Ok(created.into());
    }
    let file = File::from(openat(&folder, name, flags | OFlags::CREATE | OFlags::NOFOLLOW, mode)?);
    if file.metadata()?.nlink() > 1 {
        return Err(LinkError::Untrusted(path));
    }
    Ok(file)
}
