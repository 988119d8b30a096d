//! Rejected clients, as status and routes report them.

use serde::{Deserialize, Serialize};
use tidegate_model::text::remedy::{Remedy, RemedyStep};

/// A client that was rejected, limited or disconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectionView {
    /// The stable code of the cause, such as `wrong_password`.
    pub cause: String,
    /// Client identifier; empty: not known.
    pub client: String,
    /// User name; empty: not known.
    pub user: String,
    /// The client's address; `None`: not known, several addresses, or this machine.
    pub address: Option<String>,
    /// What was rejected, such as a topic; empty if the cause says all.
    pub detail: String,
    /// The latest topic or filter that the ACL has denied. `None`: the cause is another one, or the topic has
    /// more than 160 bytes.
    pub topic: Option<String>,
    /// The time of the first rejection, in milliseconds since 1970.
    pub first: u64,
    /// The time of the last rejection, in milliseconds since 1970.
    pub last: u64,
    /// When an accepted login or a change of the ACL resolved the rejection; `None`: it is unresolved.
    pub ended: Option<u64>,
    /// Whether something has changed since the last rejection that may have resolved it, such as the user's
    /// password. `hint` then names the change.
    pub may_be_resolved: bool,
    /// The number of rejections.
    pub count: u64,
    /// What happened: a sentence.
    pub text: String,
    /// The remedy as one text for a person, made from `steps`.
    pub hint: String,
    /// The remedy, step by step.
    pub steps: Vec<RemedyStep>,
}

impl RejectionView {
    /// The remedy that `steps` make up.
    pub fn remedy(&self) -> Remedy {
        Remedy::from_steps(&self.steps)
    }
}
