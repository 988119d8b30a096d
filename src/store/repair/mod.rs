//! Finds damage, salvages what can be read, and records what was lost.

pub(crate) mod live_copy;
pub(crate) mod loss;
pub(crate) mod ring_gap;
pub(crate) mod salvage;
pub(crate) mod verify;
