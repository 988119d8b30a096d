//! Many gateways at a glance. Each link tells its upstream how its gateway is; whoever listens there sees
//! them all.
//!
//! | file | owns |
//! |---|---|
//! | `report` | PURE: what a gateway says about itself, as JSON of about 250 bytes |
//! | `reporter` | PURE: makes the reports of this gateway, and knows when one is due |
//! | `tell` | gives the reports to the link |
//! | `table` | PURE: what is known of all gateways |
//! | `show` | PURE: the same as a table for a terminal |
//! | `alert` | PURE: conditions for cron jobs and monitors |
//! | `metrics` | PURE: the same for Prometheus, with the gateway as a label |
//! | `exporter` | serves the metrics over HTTP |
//! | `question` | PURE: what one gateway is asked from the datacenter, and its answer |
//! | `ask` | asks it there, over a link of its own |
//! | `broker` | answers here |
//! | `listen` | hears what they say, over a link of its own |

pub mod alert;
pub mod exporter;
pub mod listen;
pub mod metrics;
pub mod notify;
mod report;
mod reporter;
mod request;
pub mod requester;
pub mod responder;
pub mod show;
mod table;
#[cfg(test)]
mod tests;

pub use report::Report;
pub use reporter::Reporter;
pub use table::Table;
