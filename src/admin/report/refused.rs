//! Rejected clients, as status and routes report them.

use serde::{Deserialize, Serialize};

/// Somebody who was rejected, limited or cut off.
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
    /// What was refused; empty where the cause says all.
    pub detail: String,
    /// The first time, in milliseconds since 1970.
    pub first: u64,
    /// The last time.
    pub last: u64,
    /// How often.
    pub count: u64,
    /// What happened: a sentence.
    pub text: String,
    /// What to do about it.
    pub hint: String,
}
