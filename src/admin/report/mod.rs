//! What the gateway reports about itself: status, overview, metrics and `$SYS` topics.

pub mod ledger;
mod loss;
pub(crate) mod metrics;
pub mod overview;
pub mod refused;

pub mod status;
pub mod sys_topics;
pub mod table;
