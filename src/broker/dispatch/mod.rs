//! The path of a message: routing, admission, queues, delivery and acknowledgement.

pub(crate) mod access;
mod acks;
mod backlogs;
pub(crate) mod backpressure;
pub(crate) mod classes;
mod deliver;
pub(crate) mod effects;
pub(crate) mod expiry;
mod flow_control;
pub(crate) mod ids;
mod keep_qos0;
pub(crate) mod named;
pub(crate) mod notices;
mod paging;
pub(crate) mod publish;
mod retained;
pub(crate) mod space;
mod spill;
