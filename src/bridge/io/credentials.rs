//! User names and passwords. Their files are read anew for each connection, so that they can be changed while
//! the bridge runs.

use std::path::{Path, PathBuf};

use tidegate_files::rights::cannot_read;
use tidegate_files::text;

use crate::config::{LinkConfig, Secret};
use crate::orders::Credentials;

/// There is no password for a login.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("{key} {}: {why}", path.display())]
    Unreadable { key: &'static str, path: PathBuf, why: String },
}

/// What to log in with at the central broker.
///
/// # Errors
/// The file cannot be read.
pub fn credentials(config: &LinkConfig) -> Result<Credentials, CredentialsError> {
    let password = password("password_file", config.password.as_ref(), config.password_file.as_deref())?;
    Ok(Credentials { username: config.username.clone().unwrap_or_default(), password })
}

/// The password in the file, if there is one; `key` names it in errors.
///
/// # Errors
/// The file cannot be read.
pub fn password(
    key: &'static str,
    password: Option<&Secret>,
    file: Option<&Path>,
) -> Result<String, CredentialsError> {
    let Some(path) = file else {
        return Ok(password.map(|secret| secret.0.clone()).unwrap_or_default());
    };
    let at = |why| CredentialsError::Unreadable { key, path: path.into(), why };
    let bytes = std::fs::read(path).map_err(|e| at(cannot_read(path, &e)))?;
    let text = text::decode(&bytes).map_err(|fault| at(fault.to_string()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
