//! The configured password file, and the one that the web UI writes.

use std::path::{Path, PathBuf};

/// Where passwords stand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordFiles {
    /// `access.password_file`.
    pub configured: PathBuf,
    /// What the page writes, because the other folder may be closed to the gateway. It wins.
    pub own: PathBuf,
}

impl PasswordFiles {
    /// The page's own file, if it is there and is another one than the configured.
    #[must_use]
    pub fn second(self) -> Option<PathBuf> {
        (self.own.exists() && !self.are_one()).then_some(self.own)
    }

    /// Both are the same file.
    #[must_use]
    pub fn are_one(&self) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        real(&self.configured) == real(&self.own)
    }
}
