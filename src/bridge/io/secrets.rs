//! User names and passwords. Their files are read anew for each connection, so that they can be changed while
//! the link runs.

use std::path::Path;

use tidegate_files::rights::cannot_read;
use tidegate_files::text;

use crate::config::{LinkConfig, Secret};
use crate::upstream::mqtt::Credentials;

/// What to log in with at the upstream.
///
/// # Errors
/// A sentence about the file.
pub fn credentials(config: &LinkConfig) -> Result<Credentials, String> {
    let password = password("password_file", config.password.as_ref(), config.password_file.as_deref())?;
    Ok(Credentials { username: config.username.clone().unwrap_or_default(), password })
}

/// The password in the file, if there is one; `key` names it in complaints.
///
/// # Errors
/// A sentence about the file.
pub fn password(key: &str, password: Option<&Secret>, file: Option<&Path>) -> Result<String, String> {
    let Some(path) = file else {
        return Ok(password.map(|secret| secret.0.clone()).unwrap_or_default());
    };
    let at = |what: String| format!("{key} {}: {what}", path.display());
    let bytes = std::fs::read(path).map_err(|e| at(cannot_read(path, &e)))?;
    let text = text::decode(&bytes).map_err(|fault| at(fault.to_string()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
