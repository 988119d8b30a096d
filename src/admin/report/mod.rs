//! What the gateway reports about itself: status, overview, metrics and `$SYS` topics.
//!
//! The driver assembles one [`Status`](crate::Status), and everything else here is computed from it without
//! IO. Fields and metric names are only ever added. Every list and label set is bounded.

pub mod bridge;
pub mod log_line;
pub mod metrics;
pub mod overview;
pub mod rejections;
pub mod sys_topics;
pub mod table;
pub mod unpack;
pub mod usage;
