//! The parts from which all simulations are built. See `../README.md`.
//!
//! A gateway, a scripted broker and a client each have `step`, which does what is due at the network's time,
//! and `next_deadline`.

pub mod card;
pub mod client;
pub mod commands;
pub mod core;
pub mod digest;
pub mod disk;
pub mod gateway;
pub mod hub;
pub mod link;
pub mod mqtt;
pub mod net;
pub mod process;
pub mod scripted;
pub mod seeds;
mod sinks;

use std::sync::LazyLock;

pub use seeds::{CheckResult, Tally};
pub use tidegate_model::Random;

/// In microseconds, the unit of all times here.
pub const SECOND: u64 = 1_000_000;
/// Later than any run ends.
pub const NEVER: u64 = 1 << 50;
/// The hosts that a bridge may name.
pub const HOSTS: [net::Host; 5] = ["a", "b", "c", "d", "unpacker"];

/// Prints what happens, if `TIDEGATE_SIM_TRACE` is set.
pub fn trace(now: u64, who: &str, what: std::fmt::Arguments) {
    static IS_ON: LazyLock<bool> = LazyLock::new(|| std::env::var_os("TIDEGATE_SIM_TRACE").is_some());
    if *IS_ON {
        println!("{:9.3} {who}: {what}", now as f64 / SECOND as f64);
    }
}
