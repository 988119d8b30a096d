//! Small file systems on loop devices: disks that fill up for real, and disks that fail.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::needs;

/// A mounted file system; unmounted when it goes away. Keep it longer than what works on it.
#[derive(Debug)]
pub struct Disk {
    /// What lies under the file system, if that is a small one too.
    below: Option<Mount>,
    disk: Mount,
    folder: TempDir,
}

#[derive(Debug)]
struct Mount(PathBuf);

impl Drop for Mount {
    fn drop(&mut self) {
        // Whoever still holds a file there keeps it until then.
        run("umount", &["--lazy".as_ref(), self.0.as_ref()]);
    }
}

/// A disk that hangs until this goes away.
#[derive(Debug)]
pub struct Frozen<'a>(&'a Disk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        run("fsfreeze", &["--unfreeze".as_ref(), self.0.path().as_ref()]);
    }
}

fn run(program: &str, arguments: &[&OsStr]) -> bool {
    let status = Command::new(program).args(arguments).stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

/// Makes an ext4 with `mebibytes` in `image` and mounts it.
fn mount_image(image: &Path, at: PathBuf, mebibytes: u64) -> Option<Mount> {
    // Everything that the file system has to write about itself is written now.
    let eager = "lazy_itable_init=0,lazy_journal_init=0";
    mount_made(&["mkfs.ext4", "-q", "-m0", "-E", eager], "ext4", image, at, mebibytes)
}

/// Has the command make a file system in `image` and mounts it as `kind`.
fn mount_made(make: &[&str], kind: &str, image: &Path, at: PathBuf, mebibytes: u64) -> Option<Mount> {
    std::fs::create_dir(&at).ok()?;
    File::create(image).ok()?.set_len(mebibytes << 20).ok()?;
    let arguments: Vec<&OsStr> = make[1..].iter().map(OsStr::new).chain([image.as_ref()]).collect();
    let made = run(make[0], &arguments);
    let mounted =
        made && run("mount", &["-t".as_ref(), kind.as_ref(), "-oloop".as_ref(), image.as_ref(), at.as_ref()]);
    mounted.then_some(Mount(at))
}

/// Mounts a file system that has no device.
fn mount_virtual(kind: &str, options: &str, at: PathBuf) -> Option<Mount> {
    std::fs::create_dir(&at).ok()?;
    let arguments = ["-t", kind, "-o", options, kind].map(OsStr::new);
    run("mount", &[&arguments[..], &[at.as_ref()]].concat()).then_some(Mount(at))
}

impl Disk {
    /// A disk of that size; `None` where this process may not mount, see [`needs::lack`].
    pub fn mount(mebibytes: u64) -> Option<Self> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let at = folder.path().join("disk");
        let disk = mount_image(&folder.path().join("disk.img"), at, mebibytes);
        Self::or_say(disk.map(|disk| Self { below: None, disk, folder }))
    }

    /// As [`mount`](Self::mount), with btrfs: it writes changed blocks to new places, unless a file says
    /// otherwise.
    pub fn btrfs(mebibytes: u64) -> Option<Self> {
        needs::peer(|| needs::program("mkfs.btrfs"))?;
        let folder = tempfile::tempdir().expect("a temporary folder");
        let image = folder.path().join("disk.img");
        let at = folder.path().join("disk");
        let disk = mount_made(&["mkfs.btrfs", "-q", "--mixed"], "btrfs", &image, at, mebibytes);
        Self::or_say(disk.map(|disk| Self { below: None, disk, folder }))
    }

    /// As [`mount`](Self::mount), with exFAT, which has neither holes nor sockets.
    pub fn exfat(mebibytes: u64) -> Option<Self> {
        needs::peer(|| needs::program("mkfs.exfat"))?;
        needs::peer(|| needs::program("mount.exfat-fuse"))?;
        let folder = tempfile::tempdir().expect("a temporary folder");
        let image = folder.path().join("disk.img");
        let disk = mount_made(&["mkfs.exfat"], "exfat-fuse", &image, folder.path().join("disk"), mebibytes);
        Self::or_say(disk.map(|disk| Self { below: None, disk, folder }))
    }

    /// An overlay that keeps its changes in RAM, or else on an ext4, as that of a container does.
    pub fn overlay(is_in_ram: bool) -> Option<Self> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [changes, lower, at] = ["changes", "lower", "disk"].map(|name| folder.path().join(name));
        let below = match is_in_ram {
            true => mount_virtual("tmpfs", "size=160m", changes),
            false => mount_image(&folder.path().join("disk.img"), changes, 160),
        };
        let Some(below) = below else { return Self::or_say(None) };
        let mut options = Vec::new();
        for (name, path) in
            [("lowerdir", lower), ("upperdir", below.0.join("u")), ("workdir", below.0.join("w"))]
        {
            std::fs::create_dir(&path).expect("a folder in a temporary folder");
            options.push(format!("{name}={}", path.display()));
        }
        let disk = mount_virtual("overlay", &options.join(","), at);
        Self::or_say(disk.map(|disk| Self { below: Some(below), disk, folder }))
    }

    /// A disk that claims to have `mebibytes` and takes nothing in new places once `real_mebibytes` of them
    /// are used. Some systems call that an input/output error, others a full disk: what they were to write
    /// back is lost in either case.
    pub fn failing(mebibytes: u64, real_mebibytes: u64) -> Option<Self> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let below = mount_virtual("tmpfs", &format!("size={real_mebibytes}m"), folder.path().join("below"));
        let Some(below) = below else { return Self::or_say(None) };
        let image = below.0.join("disk.img");
        let disk = mount_image(&image, folder.path().join("disk"), mebibytes);
        Self::or_say(disk.map(|disk| Self { below: Some(below), disk, folder }))
    }

    fn or_say(disk: Option<Self>) -> Option<Self> {
        if disk.is_none() {
            needs::lack("no file system can be mounted here (it takes root, mkfs.ext4 and loop devices)");
        }
        disk
    }

    /// What the failing disk holds is copied to a sound one, which is mounted in its place.
    ///
    /// A second mount of the same image would not do. A test beside this one may have a mount namespace of
    /// its own, which keeps the failed file system alive, and read-only.
    pub fn repair(&mut self) {
        let image = self.below.as_ref().expect("a failing disk").0.join("disk.img");
        let copy = self.folder.path().join("sound.img");
        let at = &self.disk.0;
        // It may fail. Afterwards nothing is left to be written during the copy.
        run("sync", &["--file-system".as_ref(), at.as_ref()]);
        assert!(run("umount", &[at.as_ref()]), "nobody uses the disk");
        assert!(run("cp", &["--sparse=always".as_ref(), image.as_ref(), copy.as_ref()]));
        assert!(run("mount", &["-o".as_ref(), "loop".as_ref(), copy.as_ref(), at.as_ref()]));
    }

    /// Where it is mounted.
    pub fn path(&self) -> &Path {
        &self.disk.0
    }

    /// Every write waits, and none fails. A process that waits so cannot even be killed: drop the result
    /// first.
    pub fn freeze(&self) -> Frozen<'_> {
        assert!(run("fsfreeze", &["--freeze".as_ref(), self.path().as_ref()]), "fsfreeze works");
        Frozen(self)
    }

    /// A new folder whose `data` is on the disk.
    pub fn folder(&self) -> TempDir {
        let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().expect("a temporary folder");
        std::os::unix::fs::symlink(&self.disk.0, folder.path().join("data"))
            .expect("a link in an own folder");
        folder
    }

    /// Somebody else takes the last byte.
    pub fn fill(&self) {
        let mut hog = File::create(self.hog()).expect("a file can still be created");
        for size in [1 << 20, 4096, 1] {
            let piece = vec![1; size];
            while hog.write_all(&piece).is_ok() {}
        }
    }

    /// ... or all but `bytes` ...
    pub fn fill_but(&self, bytes: u64) {
        self.fill();
        let hog = File::options().write(true).open(self.hog()).expect("the file is there");
        hog.set_len(hog.metadata().expect("it has a length").len() - bytes).expect("it can shrink");
        hog.sync_all().expect("the disk works");
    }

    /// ... and gives it all back.
    pub fn give_back(&self) {
        std::fs::remove_file(self.hog()).expect("the file is there");
    }

    fn hog(&self) -> PathBuf {
        self.disk.0.join("hog")
    }
}
