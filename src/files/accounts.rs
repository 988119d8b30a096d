//! The users and groups in the files of passwd(5) and group(5).
//!
//! The files are read directly, which also works in a static program, and below the root of an image.

use std::path::{Path, PathBuf};

use crate::text;

/// A line of `/etc/passwd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The login name.
    pub name: String,
    /// The user ID.
    pub uid: u32,
    /// The ID of the primary group.
    pub gid: u32,
    /// The home folder.
    pub home: PathBuf,
}

/// A line of `/etc/group`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group's name.
    pub name: String,
    /// The group ID.
    pub gid: u32,
    /// The users that have it as a supplementary group.
    pub members: Vec<String>,
}

/// The users of the system below `root`; none if its file cannot be read.
pub fn users(root: &Path) -> Vec<User> {
    entries(&root.join("etc/passwd"), |fields| {
        let [name, _, uid, gid, rest @ ..] = fields else { return None };
        let home = rest.get(1).map(PathBuf::from).unwrap_or_default();
        Some(User { name: (*name).to_owned(), uid: uid.parse().ok()?, gid: gid.parse().ok()?, home })
    })
}

/// The groups of the system below `root`; none if its file cannot be read.
pub fn groups(root: &Path) -> Vec<Group> {
    entries(&root.join("etc/group"), |fields| {
        let [name, _, gid, rest @ ..] = fields else { return None };
        let members = rest.iter().flat_map(|list| list.split_terminator(',')).map(str::to_owned).collect();
        Some(Group { name: (*name).to_owned(), gid: gid.parse().ok()?, members })
    })
}

fn entries<T>(file: &Path, parse: impl Fn(&[&str]) -> Option<T>) -> Vec<T> {
    // Tolerate bytes that are not UTF-8: a user's full name may be in any code page.
    let text = text::searchable(&text::read_bytes(file, text::FILE_BYTES_MAX).unwrap_or_default());
    text.lines().filter_map(|line| parse(&line.split(':').collect::<Vec<_>>())).collect()
}
