//! What a message passes through: the broker, its queues, its store and the translators of the protocols. It is a crate of its own, which
//! is compiled for speed; the rest of the house is compiled quickly. See `src/README.md`.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
pub mod api;
pub mod broker;
pub mod files;
pub mod journal;
pub mod ledger;
pub mod limits;
pub mod message;
pub mod net;
pub mod port;
pub mod queue;
#[cfg(test)]
mod random_tests;
pub mod refusals;
pub mod router;
pub mod selector;
pub mod session;
pub mod store;
pub mod time;
pub mod topic;
pub mod varint;
pub mod websocket;
