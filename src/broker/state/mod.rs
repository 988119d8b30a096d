//! The bottom floor: the tables, data structures and decisions that the core owns and calls. Nothing here knows
//! the `Dispatcher`.

pub(crate) mod ack_delay;
pub(crate) mod delivery_reports;
pub(crate) mod demand;
pub(crate) mod journal;
pub(crate) mod origin;
pub(crate) mod placement;
pub(crate) mod pools;
pub mod queue;
pub(crate) mod retained;
pub mod router;
pub(crate) mod session;
pub(crate) mod topics;
