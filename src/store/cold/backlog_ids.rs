//! The rows by which the main file and its backlog files recognise each other, and detect an older copy.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use tidegate_model::varint::{put_bytes, put_varint, take_bytes, take_varint};

/// Key in the main file's meta table: the list of [`BacklogRecord`]s.
pub(crate) const KNOWN_KEY: &str = "backlogs";

/// Key in a backlog file's meta table: its [`OwningStore`].
pub(crate) const OWNER_KEY: &str = "owner";

/// The first byte of both rows.
const VERSION: u8 = 1;

/// What the main file records of a backlog file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BacklogRecord {
    /// The number by which queue rows refer to the file. Never 0.
    pub number: u8,
    /// The backlog's name in the configuration.
    pub name: Box<str>,
    /// The file's last known path.
    pub path: PathBuf,
    /// A random number that identifies the file.
    pub salt: u64,
    /// The serial of the file's newest checkpoint that the main file refers to.
    pub serial: u64,
    /// Whether the file was on a different disk from the main file.
    pub is_elsewhere: bool,
}

pub fn encode(list: &[BacklogRecord]) -> Vec<u8> {
    let mut out = vec![VERSION];
    for known in list {
        out.extend_from_slice(&[known.number, u8::from(known.is_elsewhere)]);
        put_bytes(&mut out, known.name.as_bytes());
        put_bytes(&mut out, known.path.as_os_str().as_bytes());
        put_varint(&mut out, known.salt);
        put_varint(&mut out, known.serial);
    }
    out
}

/// Decodes the list of backlog files; `None` if it is malformed.
pub fn decode(raw: &[u8]) -> Option<Vec<BacklogRecord>> {
    let (&VERSION, mut rest) = raw.split_first()? else { return None };
    let mut list = Vec::new();
    while let Some((&[number, is_elsewhere], mut input)) = rest.split_first_chunk() {
        list.push(BacklogRecord {
            number,
            is_elsewhere: is_elsewhere == 1,
            name: std::str::from_utf8(take_bytes(&mut input)?).ok()?.into(),
            path: PathBuf::from(OsString::from_vec(take_bytes(&mut input)?.to_vec())),
            salt: take_varint(&mut input)?,
            serial: take_varint(&mut input)?,
        });
        rest = input;
    }
    rest.is_empty().then_some(list)
}

/// The store to which a backlog file belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwningStore {
    /// The salt of the main file.
    pub salt: u64,
    /// The serial of the main file's checkpoint for which the backlog file was last written.
    pub serial: u64,
    /// The serial of the backlog file's checkpoint that the main file referred to at that write. `None` if the
    /// row lacks it.
    pub referred: Option<u64>,
}

impl OwningStore {
    pub fn encode(self) -> Vec<u8> {
        let mut out = vec![VERSION];
        put_varint(&mut out, self.salt);
        put_varint(&mut out, self.serial);
        if let Some(referred) = self.referred {
            put_varint(&mut out, referred);
        }
        out
    }

    /// Decodes the owner's row; `None` if it is malformed.
    pub fn decode(raw: &[u8]) -> Option<Self> {
        let (&VERSION, mut rest) = raw.split_first()? else { return None };
        let salt = take_varint(&mut rest)?;
        let serial = take_varint(&mut rest)?;
        Some(Self { salt, serial, referred: take_varint(&mut rest) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_known_of_other_files_round_trips_and_a_cut_row_is_none() {
        let known = |number: u8| BacklogRecord {
            number,
            name: format!("card {number}").into(),
            path: PathBuf::from(OsString::from_vec(vec![b'/', number, 0xff])),
            salt: u64::MAX / u64::from(number),
            serial: 7,
            is_elsewhere: number == 2,
        };
        let list = vec![known(1), known(2)];
        let raw = encode(&list);
        assert_eq!(decode(&raw), Some(list.clone()));
        let whole = encode(&list[..1]).len();
        for cut in 0..raw.len() {
            let found = decode(&raw[..cut]);
            assert_eq!(found.is_some(), cut == 1 || cut == whole, "{cut}");
        }
        for referred in [None, Some(0), Some(1 << 50)] {
            let owner = OwningStore { salt: 5, serial: 1 << 40, referred };
            assert_eq!(OwningStore::decode(&owner.encode()), Some(owner));
        }
        assert_eq!(OwningStore::decode(&[VERSION, 5]), None);
    }
}
