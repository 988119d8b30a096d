//! The mounts of this machine: where an overlay keeps its changes, and which disks are in `/etc/fstab` but not
//! mounted, such as a USB disk that comes late.
//!
//! A store created below the mount point of such a disk would be hidden by it later, with all that it has
//! acknowledged.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

const MOUNTINFO: &str = "/proc/self/mountinfo";

/// A disk that is listed in `/etc/fstab` but not mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingDisk {
    /// The mount point.
    pub point: PathBuf,
    /// Whether files are already stored below the mount point, which mounting the disk will hide.
    pub is_used: bool,
}

impl MissingDisk {
    /// The missing disk for this folder, which need not exist yet.
    pub fn of(folder: &Path) -> Option<Self> {
        let folder = std::path::absolute(folder).ok()?;
        let there = folder.ancestors().find(|part| part.exists())?;
        let folder = there.canonicalize().ok()?.join(folder.strip_prefix(there).ok()?);
        let wanted = fs::read_to_string("/etc/fstab").ok()?;
        let point = missing_in(&wanted, &fs::read_to_string(MOUNTINFO).ok()?, &folder)?;
        Some(Self { is_used: is_used(&point, &folder), point })
    }
}

/// Where the overlay that holds the real path `path` keeps its changes. `None`: no overlay holds it.
///
/// # Errors
/// If the list of mounts cannot be read.
pub fn upper_folder(path: &Path) -> io::Result<Option<PathBuf>> {
    Ok(upper_folder_in(&fs::read_to_string(MOUNTINFO)?, path))
}

fn upper_folder_in(mounted: &str, path: &Path) -> Option<PathBuf> {
    let containing = mounted.lines().filter_map(Mount::read).filter(|mount| path.starts_with(&mount.point));
    // Take the longest mount point. Of two equal ones `max_by_key` takes the later, which is on top.
    let innermost = containing.max_by_key(|mount| mount.point.as_os_str().len())?;
    innermost.options.split(',').find_map(|option| option.strip_prefix("upperdir=")).map(unescaped)
}

/// Whether the mount point holds more than the path to the folder.
fn is_used(point: &Path, folder: &Path) -> bool {
    let way = folder.strip_prefix(point).unwrap_or(Path::new(""));
    let mut place = point.to_owned();
    for part in way.iter().map(Some).chain([None]) {
        let Ok(entries) = fs::read_dir(&place) else { return false };
        if entries.flatten().any(|entry| Some(&*entry.file_name()) != part) {
            return true;
        }
        place.extend(part);
    }
    false
}

/// The mount point of `folder` according to `wanted`, a text of fstab(5), if it is not in `mounted`, a text
/// of "mountinfo" in proc(5).
fn missing_in(wanted: &str, mounted: &str, folder: &Path) -> Option<PathBuf> {
    let wanted = wanted.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = wanted.filter_map(|line| line.split_whitespace().nth(1)).map(unescaped);
    let point =
        points.filter(|point| folder.starts_with(point)).max_by_key(|point| point.as_os_str().len())?;
    let mounts: Vec<Mount> = mounted.lines().filter_map(Mount::read).collect();
    let is_mounted = mounts.iter().any(|mount| mount.point == point && !mount.is_self_bind_mount(&mounts));
    (!is_mounted && point != Path::new("/")).then_some(point)
}

/// A line of "mountinfo".
#[derive(Debug)]
struct Mount<'a> {
    id: &'a str,
    /// The id of the parent mount.
    parent: &'a str,
    device: &'a str,
    /// The mounted folder of the device.
    root: PathBuf,
    point: PathBuf,
    /// The options of the file system, with commas between them.
    options: &'a str,
}

impl<'a> Mount<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let mut words = line.split(' ');
        let id = words.next()?;
        let parent = words.next()?;
        let device = words.next()?;
        let root = unescaped(words.next()?);
        let point = unescaped(words.next()?);
        Some(Self { id, parent, device, root, point, options: words.next_back()? })
    }

    /// Whether this is a bind mount of a folder on itself, as systemd makes for a service.
    fn is_self_bind_mount(&self, all: &[Self]) -> bool {
        let below = all.iter().find(|mount| mount.id == self.parent && mount.device == self.device);
        below.is_some_and(|below| {
            self.point.strip_prefix(&below.point).is_ok_and(|way| below.root.join(way) == self.root)
        })
    }
}

/// Decodes a path in which characters such as spaces are escaped as a backslash and three octal digits.
fn unescaped(text: &str) -> PathBuf {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, more @ ..] = rest {
        let digits = more.get(..3).and_then(|digits| str::from_utf8(digits).ok());
        if *first == b'\\'
            && let Some(digits) = digits
            && let Ok(byte) = u8::from_str_radix(digits, 8)
        {
            bytes.push(byte);
            rest = &more[3..];
        } else {
            bytes.push(*first);
            rest = more;
        }
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: &str = "# <file system> <mount point> <type> <options>\n\
                          PARTUUID=7a-02 / ext4 defaults,noatime 0 1\n\
                          #LABEL=OLD /srv ext4 defaults 0 2\n\
                          LABEL=DATA\t/mnt/usb\text4\tdefaults,nofail 0 2\n\
                          LABEL=MORE /mnt/my\\040disk ext4 defaults,nofail 0 2\n\
                          /swap none swap sw 0 0\n";
    const ROOT: &str = "22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw\n";

    fn missing(mounted: &str, folder: &str) -> Option<PathBuf> {
        missing_in(WANTED, mounted, Path::new(folder))
    }

    #[test]
    fn a_disk_is_missed_until_it_is_mounted() {
        assert_eq!(missing(ROOT, "/mnt/usb/tidegate"), Some("/mnt/usb".into()));
        assert_eq!(missing(ROOT, "/mnt/my disk/tidegate"), Some("/mnt/my disk".into()));
        let mounted = format!("{ROOT}30 22 8:17 / /mnt/usb rw - ext4 /dev/sdb1 rw\n");
        assert_eq!(missing(&mounted, "/mnt/usb/tidegate"), None);
        for elsewhere in ["/var/lib/tidegate", "/srv/tidegate", "/mnt/usb2/tidegate"] {
            assert_eq!(missing(ROOT, elsewhere), None, "{elsewhere}");
        }
    }

    #[test]
    fn a_folder_that_systemd_has_mounted_on_itself_has_no_disk() {
        let wanted = "LABEL=DATA /var/lib/tidegate ext4 defaults,nofail 0 2\n";
        let missing = |mounted: &str| missing_in(wanted, mounted, Path::new("/var/lib/tidegate"));
        let itself = |parent: u8, device: &str, root: &str| {
            format!("60 {parent} {device} {root} /var/lib/tidegate rw shared:36 - ext4 /dev/sda1 rw\n")
        };
        let alone = format!("{ROOT}{}", itself(22, "8:1", "/var/lib/tidegate"));
        assert_eq!(missing(&alone), Some("/var/lib/tidegate".into()));
        // Var on a disk of its own.
        let var = "23 22 8:2 / /var rw - ext4 /dev/sda2 rw\n";
        let on_var = format!("{ROOT}{var}{}", itself(23, "8:2", "/lib/tidegate"));
        assert_eq!(missing(&on_var), Some("/var/lib/tidegate".into()));
        // With the disk, that is what is mounted on itself.
        let disk = "30 22 8:17 / /var/lib/tidegate rw - ext4 /dev/sdb1 rw\n";
        assert_eq!(missing(&format!("{ROOT}{disk}{}", itself(30, "8:17", "/"))), None);
    }

    #[test]
    fn the_folder_of_an_overlay_is_that_of_the_innermost_mount() {
        let mounted = "22 1 0:20 / / rw - overlay overlay rw,lowerdir=/lower,upperdir=/upper/data,workdir=/upper/work\n\
                       30 22 8:1 / /data rw - ext4 /dev/sda1 rw\n\
                       31 22 0:9 / /my\\040lib rw - overlay o ro,lowerdir=/a,upperdir=/run/my\\040up,workdir=/run/w\n";
        let upper = |path: &str| upper_folder_in(mounted, Path::new(path));
        assert_eq!(upper("/home/x"), Some("/upper/data".into()));
        assert_eq!(upper("/data/x"), None);
        assert_eq!(upper("/my lib/tidegate"), Some("/run/my up".into()));
    }

    #[test]
    fn a_mount_point_with_a_store_or_anything_else_in_it_is_used() {
        let point = tempfile::tempdir().unwrap();
        let folder = point.path().join("iot/tidegate");
        assert!(!is_used(point.path(), &folder));
        fs::create_dir_all(&folder).unwrap();
        assert!(!is_used(point.path(), &folder));
        fs::write(folder.join("tidegate.db"), "x").unwrap();
        assert!(is_used(point.path(), &folder));
        fs::remove_file(folder.join("tidegate.db")).unwrap();
        fs::create_dir(point.path().join("log")).unwrap();
        assert!(is_used(point.path(), &folder));
    }
}
