//! Why a backlog file is unavailable, and the remedy.

use std::path::Path;

use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::shell::quoted;

use crate::error::StoreError;

/// Why a backlog file is not in use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnavailableReason {
    /// There is no file, and the store has used one.
    #[error("the file is not there")]
    Missing,
    /// The file has another identity than the one that the store has used.
    #[error("another file is in its place")]
    Exchanged,
    /// The file is that of another backlog, which has messages in it.
    #[error("the file of the backlog \"{0}\" is in its place, with messages in it")]
    Taken(Box<str>),
    /// The store has seen a newer state of the file.
    #[error("the file is an older copy of itself")]
    Stale,
    /// The file was used with a newer state of the store.
    #[error("the file was used with a newer state of the store than this one")]
    Ahead,
    /// The file belongs to another store.
    #[error("the file belongs to another store")]
    Foreign,
    /// A call to its disk has timed out.
    #[error("its disk does not answer")]
    Hangs,
    /// An IO error or damage.
    #[error("{0}")]
    Failed(String),
}

impl From<StoreError> for UnavailableReason {
    fn from(error: StoreError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl UnavailableReason {
    /// The name of this state in the status.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Exchanged | Self::Taken(_) => "exchanged",
            Self::Stale => "stale",
            Self::Ahead => "ahead",
            Self::Foreign => "foreign",
            Self::Hangs | Self::Failed(_) => "failed",
        }
    }

    /// The remedy for the operator. `name` is the file's name in the configuration.
    pub fn remedy(&self, name: &str, path: &Path) -> Remedy {
        let path = path.display();
        let forget = format!("tidegate store forget {}", quoted(name));
        let or_discard = |repair: String| {
            Remedy::from(repair).run("To discard its messages, stop the gateway and run", &forget)
        };
        match self {
            Self::Missing => or_discard(format!("Mount its disk, or bring {path} back; it is reopened automatically.")),
            Self::Exchanged | Self::Stale => or_discard(format!("Bring the right disk or file back to {path}; it is reopened automatically.")),
            Self::Taken(other) => Remedy::from(format!(
                "Mount both disks where they were, or give \"{name}\" a `file` other than that of \"{other}\". \
                 Nothing is lost."
            )),
            Self::Ahead => Remedy::from(format!(
                "Bring the newer store back, or, if this one is to stay, move {path} away: a new file is created."
            ))
            .run("If messages wait in it, first stop the gateway and run", &forget),
            Self::Foreign => format!("Move {path} away, and a new file is created, or give `file` another path.").into(),
            Self::Hangs => or_discard(format!(
                "Check the disk of {path} and its cable (dmesg). The file is reopened automatically when the \
                 disk answers."
            )),
            Self::Failed(_) => or_discard(format!(
                "Check the disk of {path}; the file is tried again. If a part of it cannot be read, restart the \
                 gateway: it copies everything else."
            )),
        }
    }
}
