//! Damage of the store, as status and commands report it.

use serde::{Deserialize, Serialize};
use tidegate_store::{Damage, Loss};

/// What damage has cost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LossStatus {
    /// Messages that are lost.
    pub messages: u64,
    /// That is a lower bound.
    pub at_least: bool,
    /// What was damaged: `ring`, `file`, `backlog`, or `copy` for a file that was copied while in use.
    pub causes: Vec<String>,
    /// The same in sentences.
    pub text: String,
    /// What to do about the cause.
    pub remedy: String,
}

impl From<&Loss> for LossStatus {
    fn from(loss: &Loss) -> Self {
        Self {
            messages: loss.messages,
            at_least: loss.at_least,
            causes: loss.causes().map(Damage::code).map(str::to_owned).collect(),
            text: loss.to_string(),
            remedy: loss.remedy().to_owned(),
        }
    }
}
