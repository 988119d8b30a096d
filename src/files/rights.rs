//! Why a file cannot be opened or an address cannot be bound, and the command that changes it.
//!
//! People run these commands without a second look, and the file may be a private key. So a command gives
//! access to the user that lacks it and to nobody else, and never to other files than the one that is needed.
//! It also leaves a service that reads the file through its group, such as Mosquitto, able to do so.

use std::fs;
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgroups};
use tidegate_model::rejections::text::word;

use crate::accounts::{self, Group};
use crate::mounts::MissingDisk;
use crate::sudo::{self, run_as_root};

/// The group of the packaged service.
const SERVICE_GROUP: &str = "tidegate";

/// The name of a user, or the number of one without a name.
pub fn user_name(id: u32) -> String {
    let found = accounts::users(Path::new("/")).into_iter().find(|user| user.uid == id);
    found.map_or_else(|| id.to_string(), |user| user.name)
}

/// The name of a group, or the number of one without a name.
pub(crate) fn group_name(id: u32) -> String {
    let found = accounts::groups(Path::new("/")).into_iter().find(|group| group.gid == id);
    found.map_or_else(|| id.to_string(), |group| group.name)
}

/// What is wrong with a file that cannot be opened or read, and what to do. Follows the name of the file.
pub fn cannot_read(path: &Path, error: &Error) -> String {
    match error.kind() {
        ErrorKind::PermissionDenied => format!("cannot be opened: {error}; {}", remedy(path, false)),
        ErrorKind::NotFound => match missing_folder(path) {
            Some(folder) => {
                format!("cannot be opened: {error}; there is no folder {}", folder.display())
            }
            None => format!("cannot be opened: {error}"),
        },
        ErrorKind::IsADirectory => "is a folder; name the file in it".to_owned(),
        _ => format!("cannot be read: {error}"),
    }
}

fn missing_folder(path: &Path) -> Option<PathBuf> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty())?;
    (!folder.exists()).then(|| folder.to_owned())
}

/// Describes the owner and mode that deny access, and the command that grants it.
pub fn remedy(path: &Path, to_write: bool) -> String {
    let user = user_name(geteuid().as_raw());
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    // Look for a parent folder that this user may not enter: it hides the owner and mode of the file.
    let closed =
        path.ancestors().skip(1).find(|folder| fs::metadata(folder.join(".")).is_err() && folder.exists());
    let shown = closed.unwrap_or(&path);
    let Ok(found) = fs::metadata(shown) else {
        return format!("user {user} may not enter its folder");
    };
    let whose = format!(
        "{} belongs to user {} and group {} with mode {:o}, and this is user {user}",
        if found.is_dir() { format!("the folder {}", shown.display()) } else { "it".to_owned() },
        user_name(found.uid()),
        group_name(found.gid()),
        found.mode() & 0o7777,
    );
    let group = group_name(getegid().as_raw());
    if !geteuid().is_root() && group != SERVICE_GROUP && group_name(found.gid()) == SERVICE_GROUP {
        return format!("{whose}; it is the service's, so run this command with sudo");
    }
    let commands = if closed.is_some() {
        grant(shown, &found, "x")
    } else if to_write {
        hand_over(shown, &found)
    } else {
        grant(shown, &found, if found.is_dir() { "rx" } else { "r" })
    };
    format!("{whose}; {}", as_root(&commands))
}

/// How to close a file to other users, so that this process can still read it. `None` if it is closed.
pub fn close_to_others(path: &Path) -> Option<String> {
    let found = fs::metadata(path).ok().filter(|found| found.is_file() && found.mode() & 0o007 != 0)?;
    let path = std::path::absolute(path).ok()?;
    let mut groups = getgroups().unwrap_or_default().into_iter().chain([getegid()]);
    let is_member = groups.any(|group| group.as_raw() == found.gid());
    let name = shell_word(&path);
    let close = vec![format!("chmod o= {name}")];
    // Grant this user access before closing the file to others, so that a failed grant closes nothing.
    let commands = if geteuid().is_root() || geteuid().as_raw() == found.uid() || is_member {
        close
    } else if may_change_group(&found) {
        grant(&path, &found, "r")
    } else {
        [grant(&path, &found, "r"), close].concat()
    };
    Some(as_root(&commands))
}

/// A path as one word of a shell command.
pub fn shell_word(path: &Path) -> String {
    word(&path.to_string_lossy(), "PATH")
}

fn as_root(commands: &[String]) -> String {
    let uses_acl = commands.iter().any(|command| command.starts_with("setfacl"));
    let needs = if uses_acl { "with the package acl installed, " } else { "" };
    format!("{needs}{}", run_as_root(commands))
}

/// The commands that give this user the `rights`, such as `rx`, to the file or folder `found` at `path`.
fn grant(path: &Path, found: &fs::Metadata, rights: &str) -> Vec<String> {
    let name = shell_word(path);
    let user = user_name(geteuid().as_raw());
    if may_change_group(found) {
        vec![format!("chgrp {user} {name}"), format!("chmod 640 {name}")]
    } else {
        vec![format!("setfacl -m u:{user}:{rights} {name}")]
    }
}

/// Whether this user's group can get the file, without anybody else gaining or losing access.
fn may_change_group(found: &fs::Metadata) -> bool {
    // Keep the group of a folder, whose other files it may protect, and of a file that its group reads.
    let needs_its_group = found.is_dir() || (found.gid() != 0 && found.mode() & 0o040 != 0);
    let user = user_name(geteuid().as_raw());
    !needs_its_group && has_own_group(&user, getegid().as_raw(), Path::new("/"))
}

/// The commands that let this user write the file or folder `found` at `path`, and a store in that folder.
fn hand_over(path: &Path, found: &fs::Metadata) -> Vec<String> {
    let name = shell_word(path);
    // Name the group explicitly: `chown USER:` fails for a user that has only a number.
    let owner = format!("{}:{}", user_name(geteuid().as_raw()), group_name(getegid().as_raw()));
    let option = if contains_store_and_no_key(path) { "-R " } else { "" };
    let mut commands = vec![format!("chown {option}{owner} {name}")];
    let needed = if found.is_dir() { 0o700 } else { 0o600 };
    if found.mode() & needed != needed {
        commands.push(format!("chmod u+rwX {name}"));
    }
    if found.is_dir() && fs::read_dir(path).is_err() {
        // Change the owner of only the store's files: the folder cannot be listed, and may contain a key.
        commands
            .push(format!("find -H {name} -maxdepth 1 -name 'tidegate.db*' -exec chown -h {owner} {{}} +"));
    }
    commands
}

/// Whether the folder contains a store but no key, PEM file or subfolder, so that `chown -R` is safe.
fn contains_store_and_no_key(folder: &Path) -> bool {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    let has = |extension: &str| files.iter().any(|file| file.extension().is_some_and(|it| it == extension));
    has("db") && !has("key") && !has("pem") && !files.iter().any(|file| file.is_dir())
}

/// Whether the group `gid` has the user's name and no other member, in the system below `root`. Groups such as
/// `users` and `nogroup` are shared.
fn has_own_group(user: &str, gid: u32, root: &Path) -> bool {
    let is_own = |group: &Group| group.name == user && group.members.iter().all(|member| member == user);
    let is_of_another = accounts::users(root).iter().any(|other| other.name != user && other.gid == gid);
    accounts::groups(root).iter().any(|group| group.gid == gid && is_own(group)) && !is_of_another
}

/// What to do about an address that cannot be bound.
pub fn cannot_listen(error: &Error, addr: SocketAddr) -> String {
    let port = addr.port();
    let sudo = sudo::prefix();
    match Errno::from_io_error(error) {
        Some(Errno::ADDRINUSE) => format!(
            "another program listens there ({sudo}ss -ltnp 'sport = :{port}' names it): stop it, or choose \
             another port"
        ),
        Some(Errno::ACCESS) => format!(
            "this user may not open ports below 1024: choose a higher port than {port}, or run \
             {sudo}systemctl edit tidegate and write [Service], AmbientCapabilities=CAP_NET_BIND_SERVICE and \
             CapabilityBoundingSet=CAP_NET_BIND_SERVICE, each on its line"
        ),
        Some(Errno::ADDRNOTAVAIL) => {
            "this machine does not have the address: ip address shows which ones it has".to_owned()
        }
        Some(Errno::AFNOSUPPORT) => {
            "this machine has no IPv6: write an IPv4 address, 0.0.0.0 for all of them".to_owned()
        }
        _ => "choose another address".to_owned(),
    }
}

/// The message for a Unix socket whose folder is missing.
pub fn no_folder(path: &Path) -> String {
    format!("there is no folder {} yet", path.parent().unwrap_or(path).display())
}

/// A message if the path exists and is not a socket.
pub fn not_a_socket(path: &Path) -> Option<&'static str> {
    let meta = fs::symlink_metadata(path).ok()?;
    (!meta.file_type().is_socket()).then_some("the path exists and is not a socket: choose another one")
}

/// Explains why this user cannot or must not write into `folder`, which may not exist yet, and gives the
/// remedy. `None` if the folder can be used.
pub fn cannot_write(folder: &Path) -> Option<String> {
    let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    if let Some(disk) = MissingDisk::of(&folder).filter(|disk| !disk.is_used) {
        let name = folder.display();
        let point = disk.point.display();
        let mount = run_as_root(&[format!("mount {}", shell_word(&disk.point))]);
        return Some(format!(
            "the disk for {point} is not mounted, and {name} belongs on it: {mount} (if \
             there is no such disk any more, remove its line from /etc/fstab)"
        ));
    }
    let there = folder.ancestors().find(|part| fs::metadata(part).is_ok()).unwrap_or(Path::new("/"));
    let error = rustix::fs::access(there, Access::WRITE_OK | Access::EXEC_OK).err()?;
    let name = folder.display();
    let sudo = sudo::prefix();
    Some(match error {
        Errno::ROFS => format!(
            "the folder {name} cannot be written: {error}; mount its disk writable, or, if the systemd unit \
             forbids it, run {sudo}systemctl edit tidegate and write [Service] and ReadWritePaths={name}, \
             each on its line"
        ),
        _ if there == folder => {
            format!("the folder {name} cannot be written: {}; {}", Error::from(error), remedy(&folder, true))
        }
        _ => {
            let user = user_name(geteuid().as_raw());
            format!(
                "the folder {name} does not exist, and user {user} may not create it: {}; {}",
                Error::from(error),
                run_as_root(&[format!("install -d -o {user} {}", shell_word(&folder))])
            )
        }
    })
}

/// Explains why this user cannot read and write an existing file, and gives the remedy. `None` if access is
/// not denied.
pub fn cannot_write_file(path: &Path) -> Option<String> {
    let is_denied = rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK) == Err(Errno::ACCESS);
    (is_denied && path.exists())
        .then(|| format!("{} cannot be written: {}", path.display(), remedy(path, true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_for_an_address_fits_the_error() {
        let of = |code: Errno| cannot_listen(&code.into(), ([10, 0, 0, 1], 80).into());
        assert!(of(Errno::ACCESS).contains("CAP_NET_BIND_SERVICE"));
        assert!(of(Errno::ADDRNOTAVAIL).contains("does not have the address"));
        assert!(of(Errno::AFNOSUPPORT).contains("no IPv6"));
    }

    #[test]
    fn users_have_their_names_and_unknown_ones_their_numbers() {
        assert_eq!((user_name(0).as_str(), group_name(0).as_str()), ("root", "root"));
        assert_eq!(user_name(3_999_999_999), "3999999999");
    }

    #[test]
    fn the_remedy_names_owner_mode_and_command() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.key");
        fs::write(&file, "x").unwrap();
        let said = cannot_read(&file, &Error::from(ErrorKind::PermissionDenied));
        for part in ["belongs to user ", "with mode ", "run as root: "] {
            assert!(said.contains(part), "{said}");
        }
        fs::write(folder.path().join("tidegate.db"), "x").unwrap();
        assert!(!remedy(folder.path(), true).contains("chown -R "), "the key would change hands");
        fs::remove_file(&file).unwrap();
        assert!(remedy(folder.path(), true).contains("run as root: chown -R "));
        let missing = cannot_read(&folder.path().join("no/b"), &Error::from(ErrorKind::NotFound));
        assert!(missing.contains("there is no folder"), "{missing}");
    }

    #[test]
    fn a_file_is_given_to_a_group_only_if_nobody_else_is_in_it() {
        let passwd = "gate:x:900:900::/:/bin/false\npi:x:1000:100::/:/bin/sh\nweb:x:33:33::/:/bin/false\n\
                      db:x:34:34::/:/bin/false\nreports:x:35:34::/:/bin/false\n";
        let groups = "gate:x:900:\nusers:x:100:\nweb:x:33:pi\ndb:x:34:\n";
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("etc")).unwrap();
        fs::write(root.path().join("etc/passwd"), passwd).unwrap();
        fs::write(root.path().join("etc/group"), groups).unwrap();
        assert!(has_own_group("gate", 900, root.path()));
        for (user, gid) in [("pi", 100), ("web", 33), ("db", 34), ("1883", 1883)] {
            assert!(!has_own_group(user, gid, root.path()), "{user}");
        }
    }
}
