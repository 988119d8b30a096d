//! The HTTP server below the routes: listeners, TLS, logins, sessions and authorization.

pub(crate) mod authorize;
pub(crate) mod chunks;
pub(crate) mod guard;
pub(crate) mod host;
pub mod listener;
pub mod login;

mod sessions;
pub(crate) mod socket;
