//! Whether a bridge's user name may be shown.

use super::credentials::password;
use crate::config::LinkConfig;
use crate::redact::{HIDDEN, token_username};

/// The user name, if it is a token. Reads `password_file`: an empty one is no password.
pub fn secret_username(config: &LinkConfig) -> Option<&str> {
    let given = password("password_file", config.password.as_ref(), config.password_file.as_deref());
    token_username(config, config.generates_passwords() || !given.is_ok_and(|text| text.is_empty()))
}

/// The user name as others may see it.
pub fn shown_username(config: &LinkConfig) -> Option<&str> {
    secret_username(config).map(|_| HIDDEN).or(config.username.as_deref())
}
