//! The HTTP server below the routes: listeners, TLS, logins, sessions and authorization.
//!
//! Every connection passes `guard`, which bounds their number, the size of a request and the time of an
//! exchange. On the TCP address a request then passes `host` and `authorize`. The Unix socket is protected by
//! its file mode alone. On both, `input` rejects what a route that changes something would ignore.

pub mod actor;
pub(crate) mod authorize;
pub(crate) mod chunks;
pub(crate) mod guard;
pub(crate) mod host;
pub(crate) mod input;
pub mod listener;
pub mod login;

mod sessions;
pub(crate) mod socket;
