//! What the dispatcher records for operators: counters, watched messages and the topics of each client.
//! No decision depends on any of it.

pub(crate) mod stats;
pub mod tap;
pub(super) mod topics;
