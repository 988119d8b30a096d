//! tidegate: a durable edge message broker. See `src/README.md` for how the house is built.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub use tidegate_core::{
    access, api, broker, files, journal, ledger, limits, message, net, port, queue, refusals, router,
    selector, session, store, time, topic, varint, websocket,
};

pub mod admin;
pub mod bridge;
pub mod cli;
pub mod driver;
pub mod fleet;
pub mod import;
pub mod logging;
#[cfg(test)]
mod random_tests;
pub mod settings;
pub mod system_clock;
