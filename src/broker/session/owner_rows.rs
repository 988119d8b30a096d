//! How the owners of wills and prepared transactions are stored: in rows of the space `Broker`, which older
//! programs ignore.
//!
//! ```text
//! will-owner/ client identifier  -> 1 | proof u8 (0 other, 1 password, 2 token with rules) | user name
//! txn-owner/ number u32 BE       -> 1 | user name
//! ```
//!
//! An anonymous owner has no row.

use std::sync::Arc;

use super::access::{Proof, WillOwner};

const VERSION: u8 = 1;
const WILL: &[u8] = b"will-owner/";
const TRANSACTION: &[u8] = b"txn-owner/";

pub(crate) fn will_key(client_id: &str) -> Box<[u8]> {
    [WILL, client_id.as_bytes()].concat().into()
}

/// `None`: the owner is anonymous.
pub(crate) fn will_row(owner: &WillOwner) -> Option<Box<[u8]>> {
    let proof = match owner.proof {
        Proof::Other => 0,
        Proof::Password => 1,
        Proof::TokenRules(_) => 2,
    };
    Some([&[VERSION, proof][..], owner.user.as_ref()?.as_bytes()].concat().into())
}

/// The client identifier and the owner. `None`: it is another kind of row.
pub(crate) fn read_will<'a>(key: &'a [u8], value: &[u8]) -> Option<(&'a str, WillOwner)> {
    let client_id = std::str::from_utf8(key.strip_prefix(WILL)?).ok()?;
    let [VERSION, proof, user @ ..] = value else { return None };
    let proof = match proof {
        1 => Proof::Password,
        2 => Proof::TokenRules(None),
        _ => Proof::Other,
    };
    Some((client_id, WillOwner { user: Some(std::str::from_utf8(user).ok()?.into()), proof }))
}

pub(crate) fn transaction_key(number: u32) -> Box<[u8]> {
    [TRANSACTION, &number.to_be_bytes()[..]].concat().into()
}

pub(crate) fn transaction_row(user: &str) -> Box<[u8]> {
    [&[VERSION][..], user.as_bytes()].concat().into()
}

/// The number of the transaction and its user. `None`: it is another kind of row.
pub(crate) fn read_transaction(key: &[u8], value: &[u8]) -> Option<(u32, Arc<str>)> {
    let number = u32::from_be_bytes(key.strip_prefix(TRANSACTION)?.try_into().ok()?);
    Some((number, std::str::from_utf8(value.strip_prefix(&[VERSION])?).ok()?.into()))
}
