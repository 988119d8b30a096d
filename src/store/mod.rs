//! The store: one file, two tiers.
//!
//! A write-ahead ring takes every batch with one write and one sync; what the ring holds is also in memory. A checkpoint moves
//! what has not been settled meanwhile to redb, in the same file, and frees the ring. Queues may name another file for that, see
//! `backlogs`. What nobody needs after this process waits in a file without a name, see `scratch`. See [`Store`] for how to drive it,
//! `layout` for the file, `record` for the ring's format, `segment` for the cold tier's.

pub mod contract;

pub mod asked;
mod backlogs;
mod backup;
mod checkpoint;
mod cold;
mod cold_filter;
mod cold_pack;
mod cold_read;
mod cold_write;
mod copy;
mod counters;
mod error;
mod filter;
mod found;
mod frame;
mod guarded;
mod handle;
mod hot;
mod hot_queue;
mod inbox;
mod known;
mod layout;
mod load_queue;
mod loader;
mod loss;
mod media;
mod offset_backend;
mod origin;
mod oversize;
mod pace;
mod patient;
mod places;
mod probe;
mod record;
mod recover;
mod renew;
mod rescue;
mod restore;
mod ring;
mod room;
mod salvage;
mod scratch;
mod scratch_read;
mod scratch_write;
mod second_copies;
mod segment;
mod share;
mod shared;
mod space;
mod squeeze;
mod sums;
mod threads;
mod tools;
mod trail;
mod upgrade;
mod verify;
mod view;
mod worker;
mod writer;

pub use backlogs::{BacklogOptions, BacklogStatus, Why};
pub use backup::Passwords;
pub use counters::Counters;
pub use error::StoreError;
pub use guarded::panic_is_caught;
pub use handle::{Store, StoreOptions};
pub use loss::{Damage, Loss};
pub use media::{Media, RealFile, is_in_use};
pub use places::volatile;
pub use restore::{Restored, restore};
pub use tools::StoreTools;
pub use verify::Verification;
pub use view::verify_file;

#[cfg(any(test, feature = "simulation"))]
#[cfg_attr(not(test), allow(dead_code, reason = "the tests of the pure modules alone use all of it"))]
pub(crate) mod fake;
#[cfg(any(test, feature = "simulation"))]
mod sim_faults;
#[cfg(any(test, feature = "simulation"))]
mod sim_media;
#[cfg(feature = "simulation")]
pub mod simulation;
#[cfg(test)]
pub(crate) mod tests;
