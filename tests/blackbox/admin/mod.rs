//! The admin interface of a real process: HTTP API, logins to the web UI, and the overview.

mod alerts;
mod check_warnings;
mod http_api;
mod overview;
mod remote;
mod retained_messages;
pub mod web_access;
mod web_logins;
