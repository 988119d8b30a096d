//! The store: one file with two tiers. See [`Store`] for how to drive it, and `DURABILITY.md` for the
//! contract.
//!
//! The write-ahead log (WAL) commits each group of batches with one write and one sync; its content is also
//! in memory. A checkpoint moves the messages that are still unsettled to redb, in the same file, and frees
//! their space in the WAL. So a message that is consumed quickly is written once.
//!
//! | module | owns |
//! |---|---|
//! | `media` | the file, its layout and its space |
//! | `wal` | the write-ahead log and its records |
//! | `hot` | the in-memory index of the WAL |
//! | `cold` | the redb tables: segments, shared blocks, filters, rows |
//! | `state` | what the threads share, losses, the scratch file |
//! | `repair` | verification and salvage |
//! | `backlogs` | cold messages on other disks |
//! | `engine` | threads, recovery, backup and restore |
//!
//! Invariants: a receipt follows a successful sync; a batch is atomic between its split points; WAL space is
//! reused only after a durable checkpoint; after a failed write or sync, other than on a full disk, nothing
//! is acknowledged. Memory is bounded by [`StoreOptions`] and the rows, whatever the backlog.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backlogs;
mod cold;
mod counters;
mod engine;
mod error;
mod hot;
mod media;
mod repair;
#[cfg(feature = "simulation")]
pub mod simulation;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod wal;

pub use backlogs::{BacklogOptions, BacklogStatus, UnavailableReason};
pub use cold::database::catch_panic::panic_is_caught;
pub use counters::Counters;
pub use engine::backup::BackupPasswords;
pub use engine::read_only::verify_file;
pub use engine::restore::{PasswordFile, RestoreReport, restore};
pub use engine::tools::StoreTools;
pub use engine::verify::Verification;
pub use engine::{Store, StoreOptions};
pub use error::StoreError;
pub use media::file_systems::{BlockAllocation, VolatileStorage, volatile};
pub use media::sizes::{EmptyStoreSize, room_for_new, wal_bytes_of, was_left_open};
pub use media::{Media, is_in_use};
pub use state::loss::{DamageCause, Loss};
