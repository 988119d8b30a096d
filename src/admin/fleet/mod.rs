//! Fleet monitoring. Each gateway publishes its health to the central broker, where one subscriber sees them
//! all.
//!
//! | file | owns |
//! |---|---|
//! | `report` | the health report, about 250 bytes of JSON |
//! | `reporter` | builds this gateway's reports and decides when one is due; pure |
//! | `notify` | passes them to the bridge |
//! | `listen` | subscribes to all reports, over its own bridge |
//! | `table` | the state of all gateways; pure |
//! | `show`, `alert`, `metrics` | that state for a terminal, for monitors and for Prometheus; pure |
//! | `exporter` | serves those metrics over HTTP |
//! | `request` | the wire format of a remote request and its response; pure |
//! | `fit` | cuts a response to its size; pure |
//! | `requester`, `responder` | send remote requests, and respond to them |
//!
//! Remote requests are read-only and never return payloads. Reports are untrusted input: their sizes are
//! bounded and their texts escaped.

pub mod alert;
pub mod exporter;
pub mod fit;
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

pub use report::HealthReport;
pub use reporter::HealthReporter;
pub use table::FleetTable;
