//! Reads when the token in `password_file` and the client certificate expire.
//!
//! Bounds: two `stat` calls for each reading. A file is read only when it has changed.

use std::path::{Path, PathBuf};

use tidegate_files::certificates::validity;

use super::credential_watch::{FileState, file_state};
use super::credentials::password;
use super::login_expiry::CredentialExpiries;
use crate::config::LinkConfig;
use crate::token;

pub(super) struct ExpiringFiles {
    password_file: ExpiringFile,
    cert_file: ExpiringFile,
}

impl ExpiringFiles {
    pub(super) fn new(config: &LinkConfig) -> Self {
        Self {
            password_file: ExpiringFile::new(config.password_file.clone()),
            cert_file: ExpiringFile::new(config.tls.as_ref().and_then(|tls| tls.cert_file.clone())),
        }
    }

    /// Looks at the files now.
    pub(super) fn read(&mut self) -> CredentialExpiries {
        self.password_file.refresh(|path| token::expiry(&password("password_file", None, Some(path)).ok()?));
        self.cert_file.refresh(|path| Some(validity(path)?.until));
        CredentialExpiries { token: self.password_file.until, certificate: self.cert_file.until }
    }
}

struct ExpiringFile {
    path: Option<PathBuf>,
    state: FileState,
    /// The expiry of its content, in milliseconds since the Unix epoch.
    until: Option<u64>,
}

impl ExpiringFile {
    fn new(path: Option<PathBuf>) -> Self {
        Self { path, state: None, until: None }
    }

    fn refresh(&mut self, read: impl FnOnce(&Path) -> Option<u64>) {
        let Some(path) = &self.path else { return };
        let state = file_state(path);
        if state != self.state {
            self.state = state;
            // Read only a regular file, since reading a pipe would block.
            self.until = if path.is_file() { read(path) } else { None };
        }
    }
}
