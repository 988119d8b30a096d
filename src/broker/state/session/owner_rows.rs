//! How the owners of wills and prepared transactions are stored, and that a session's owner has a password:
//! in rows of the space `Broker`.
//!
//! ```text
//! by-password/ client identifier -> 1 | user name
//! will-owner/ client identifier  -> 1 | proof u8 (0 other, 1 password, 2 token with rules) | user name
//!                                or 2 | proof u8 | listener's name | NUL | user name (empty: anonymous)
//! txn-owner/ number u32 BE       -> 1 | user name
//! ```
//!
//! An anonymous owner has no row, unless its listener has a name.

use std::sync::Arc;

use super::access::{LoginProof, WillOwner};
use super::rows::take_listener;

const VERSION: u8 = 1;
const WITH_LISTENER: u8 = 2;
const BY_PASSWORD: &[u8] = b"by-password/";
const WILL: &[u8] = b"will-owner/";
const TRANSACTION: &[u8] = b"txn-owner/";

pub(crate) fn password_key(client_id: &str) -> Box<[u8]> {
    [BY_PASSWORD, client_id.as_bytes()].concat().into()
}

/// Decodes a `by-password/` row into client ID and user. `None` for another kind of row.
pub(crate) fn read_password<'a>(key: &'a [u8], value: &[u8]) -> Option<(&'a str, Arc<str>)> {
    Some((std::str::from_utf8(key.strip_prefix(BY_PASSWORD)?).ok()?, read_user(value)?))
}

pub(crate) fn will_key(client_id: &str) -> Box<[u8]> {
    [WILL, client_id.as_bytes()].concat().into()
}

/// Encodes the owner of a will. `None` for an anonymous client of an unnamed listener, which needs no row.
pub(crate) fn will_row(owner: &WillOwner) -> Option<Box<[u8]>> {
    let proof = match owner.proof {
        LoginProof::Other => 0,
        LoginProof::Password => 1,
        LoginProof::TokenRules(_) => 2,
    };
    let user = owner.user.as_deref().map(str::as_bytes);
    let row = match &owner.listener {
        Some(name) => [&[WITH_LISTENER, proof][..], name.as_bytes(), &[0], user.unwrap_or_default()].concat(),
        None => [&[VERSION, proof][..], user?].concat(),
    };
    Some(row.into())
}

/// Decodes a `will-owner/` row into client ID and owner. `None` for another kind of row.
pub(crate) fn read_will<'a>(key: &'a [u8], value: &[u8]) -> Option<(&'a str, WillOwner)> {
    let client_id = std::str::from_utf8(key.strip_prefix(WILL)?).ok()?;
    let [version @ (VERSION | WITH_LISTENER), proof, rest @ ..] = value else { return None };
    let mut rest = rest;
    let listener = (*version == WITH_LISTENER).then(|| take_listener(&mut rest)).transpose().ok()?;
    let user = std::str::from_utf8(rest).ok()?;
    let proof = match proof {
        1 => LoginProof::Password,
        2 => LoginProof::TokenRules(None),
        _ => LoginProof::Other,
    };
    Some((client_id, WillOwner { user: (!user.is_empty()).then(|| user.into()), proof, listener }))
}

pub(crate) fn transaction_key(number: u32) -> Box<[u8]> {
    [TRANSACTION, &number.to_be_bytes()[..]].concat().into()
}

pub(crate) fn user_row(user: &str) -> Box<[u8]> {
    [&[VERSION][..], user.as_bytes()].concat().into()
}

/// Decodes a `txn-owner/` row into transaction number and user. `None` for another kind of row.
pub(crate) fn read_transaction(key: &[u8], value: &[u8]) -> Option<(u32, Arc<str>)> {
    let number = u32::from_be_bytes(key.strip_prefix(TRANSACTION)?.try_into().ok()?);
    Some((number, read_user(value)?))
}

fn read_user(value: &[u8]) -> Option<Arc<str>> {
    Some(std::str::from_utf8(value.strip_prefix(&[VERSION])?).ok()?.into())
}
