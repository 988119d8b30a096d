//! Rejected clients, as status and routes report them.

use serde::{Deserialize, Serialize};

/// A client that was rejected, limited or disconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Refused {
    /// Why, in one word.
    pub cause: String,
    /// Client identifier; empty: not known.
    pub client: String,
    /// User name; empty: not known.
    pub user: String,
    /// Where it comes from; `None`: not known, several places, or this machine.
    pub address: Option<String>,
    /// What was refused; empty if the cause is enough.
    pub detail: String,
    /// The first time, in milliseconds since 1970.
    pub first: u64,
    /// When it last happened, in milliseconds since 1970.
    pub last: u64,
    /// When it ended, by an accepted login or by a change of the ACL; `None`: it has not.
    pub ended: Option<u64>,
    /// How many times it happened.
    pub count: u64,
    /// What happened: a sentence.
    pub text: String,
    /// What to do about it.
    pub hint: String,
}
