//! The parts from which simulations with several machines are built. Each has `step`, which does what is due
//! at the network's time, and `next_deadline`.
//!
//! | part | is |
//! |---|---|
//! | [`net`] | TCP, uplinks and the time |
//! | [`gateway`] | the real program on a simulated disk and clock, configured by its real file |
//! | [`scripted`] | a central broker with the habits of real services |
//! | [`client`] | a device or a consumer |

pub mod client;
pub mod gateway;
mod link;
pub mod mqtt;
pub mod net;
mod process;
mod random;
pub mod scripted;
pub mod seeds;
mod sinks;

use std::sync::LazyLock;

pub use random::Random;
pub use seeds::{Tally, Verdict};

/// In microseconds, the unit of all times here.
pub const SECOND: u64 = 1_000_000;
/// Later than any run ends.
pub const NEVER: u64 = 1 << 50;
/// The hosts that a bridge may name.
pub const HOSTS: [net::Host; 3] = ["a", "b", "unpacker"];

/// Prints what happens, if `TIDEGATE_SIM_TRACE` is set.
pub fn trace(now: u64, who: &str, what: std::fmt::Arguments) {
    static IS_ON: LazyLock<bool> = LazyLock::new(|| std::env::var_os("TIDEGATE_SIM_TRACE").is_some());
    if *IS_ON {
        println!("{:9.3} {who}: {what}", now as f64 / SECOND as f64);
    }
}
