//! Differences between file systems: the largest file, holes, copy-on-write, and whether files survive a
//! power cut.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{
    FallocateFlags, IFlags, StatFs, fallocate, fstatfs, ioctl_getflags, ioctl_setflags, statfs,
};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tidegate_files::mounts::upper_folder;

/// Numbers by which the kernel names file systems, see statfs(2).
const MSDOS: u64 = 0x4d44;
const EXFAT: u64 = 0x2011_bab0;
const FUSE: u64 = 0x6573_5546;
const BTRFS: u64 = 0x9123_683e;
const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58f6;
const OVERLAY: u64 = 0x794c_7630;

/// Kernel arguments of distributions that keep all changes of the root file system in memory.
const OVERLAY_WORDS: [&str; 2] = ["boot=overlay", "overlayroot=tmpfs"];

/// How a file gets its blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockAllocation {
    /// Only what is written or reserved takes blocks, and `st_blocks` counts them.
    Sparse,
    /// The whole length takes blocks, as on FAT and exFAT.
    ByLength,
    /// `st_blocks` only repeats the length, and each write needs free space, as on UBIFS.
    ByWrite,
}

/// A place that loses its files in a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolatileStorage {
    /// A file system in RAM.
    Tmpfs,
    /// A read-only file system whose changes are kept in RAM.
    Overlay,
}

impl VolatileStorage {
    /// A warning about `path`, which the configuration's `key` has put in this place.
    pub fn warning(self, path: &Path, key: &str) -> String {
        let (place, hint) = match self {
            Self::Tmpfs => ("a file system in memory (tmpfs)", ""),
            Self::Overlay => (
                "a read-only system whose changes are kept in memory (overlay)",
                " outside of the overlay, which also covers the disks in /etc/fstab unless \
                 overlayroot=tmpfs:recurse=0 is set",
            ),
        };
        let loss = "acknowledged messages are lost when the power fails";
        format!("{} is in {place}: {loss}; put {key} on a disk{hint}", path.display())
    }
}

/// How a store's file gets its blocks. This goes by behaviour, since FUSE and overlays hide the file system.
pub(crate) fn blocks(file: &File) -> BlockAllocation {
    // Return `Sparse` for a file with a hole. Its unwritten ballast is one, unless `fallocate` has filled it.
    let Some(whole) = file.metadata().ok().filter(|of| of.blocks() * 512 >= of.len()) else {
        return BlockAllocation::Sparse;
    };
    // Test for hole support by punching one byte behind the end of the file, which frees nothing.
    let punched = fallocate(file, FallocateFlags::KEEP_SIZE | FallocateFlags::PUNCH_HOLE, whole.len(), 1);
    if punched != Err(Errno::OPNOTSUPP) {
        return BlockAllocation::Sparse;
    }
    match fstatfs(file).map(|found| kind(&found)) {
        Ok(MSDOS | EXFAT | FUSE) => BlockAllocation::ByLength,
        _ => BlockAllocation::ByWrite,
    }
}

/// The largest length that the file may have: `ulimit -f`, and 4 GiB less one byte on FAT.
pub(crate) fn file_bytes_max(file: &File) -> Option<u64> {
    let fat = fstatfs(file).is_ok_and(|found| kind(&found) == MSDOS).then_some(u64::from(u32::MAX));
    [getrlimit(Resource::Fsize).current, fat].into_iter().flatten().min()
}

/// Disables copy-on-write on btrfs. The WAL relies on overwrites needing no new space, and far less is
/// written. This also disables btrfs's checksums; records and pages have their own. It works only on an empty
/// file.
pub(crate) fn write_in_place(file: &File) {
    if fstatfs(file).is_ok_and(|found| kind(&found) == BTRFS) {
        // Ignore a failure to set NOCOW: the file then stays copy-on-write.
        let _ = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
    }
}

/// Why `path` would be lost in a power cut; `None` if it appears to be persistent. It need not exist yet.
pub fn volatile(path: &Path) -> Option<VolatileStorage> {
    let path = std::path::absolute(path).ok()?;
    let there = path.ancestors().find(|path| path.exists())?;
    match kind(&statfs(there).ok()?) {
        TMPFS | RAMFS => Some(VolatileStorage::Tmpfs),
        OVERLAY if is_overlay_in_memory(there).unwrap_or(false) => Some(VolatileStorage::Overlay),
        _ => None,
    }
}

fn kind(found: &StatFs) -> u64 {
    // Keep the low 32 bits of the file system's magic number: `f_type` is a signed machine word.
    found.f_type as u64 & u64::from(u32::MAX)
}

fn is_overlay_in_memory(path: &Path) -> io::Result<bool> {
    let upper = upper_folder(&path.canonicalize()?)?;
    if let Some(found) = upper.and_then(|upper| statfs(upper).ok()) {
        return Ok(matches!(kind(&found), TMPFS | RAMFS));
    }
    // Fall back to the kernel's arguments: an upper folder that was mounted before the root is not visible.
    let words = std::fs::read_to_string("/proc/cmdline")?;
    Ok(words.split_whitespace().any(|word| OVERLAY_WORDS.iter().any(|known| word.starts_with(known))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_in_memory_is_named_as_such_before_it_exists() {
        assert!(volatile(Path::new("/dev/shm/tidegate/not/yet")).is_some());
        assert_eq!(volatile(Path::new("/proc/self")), None);
    }
}
