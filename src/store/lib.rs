//! The store: one file, two tiers.
//!
//! A write-ahead ring takes every batch with one write and one sync; what the ring holds is also in memory. A
//! checkpoint moves what has not been settled meanwhile to redb, in the same file, and frees the ring. Queues
//! may name another file for that, see `backlogs`. What nobody needs after this process waits in a file
//! without a name, see `scratch`. See [`Store`] for how to drive it, `layout` for the file, `record` for the
//! ring's format, `segment` for the cold tier's.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backlogs;
mod cold;
mod counters;
pub mod engine;
mod error;
mod hot;
mod media;
mod repair;
mod ring;
#[cfg(feature = "simulation")]
pub mod simulation;
mod state;
#[cfg(test)]
mod tests;

pub use backlogs::{BacklogOptions, BacklogStatus, Unavailable};
pub use cold::database::catch_panic::panic_is_caught;
pub use counters::Counters;
pub use engine::backup::Passwords;
pub use engine::read_only::verify_file;
pub use engine::restore::{Restored, restore};
pub use engine::tools::StoreTools;
pub use engine::{Store, StoreOptions};
pub use error::StoreError;
pub use media::file_systems::volatile;
pub use media::{Media, RealFile, is_in_use};
pub use repair::loss::{Damage, Loss};
pub use repair::verify::Verification;
