//! The data budget of a bridge, and estimates of what a connection costs without any message. Sans-IO.
//!
//! All amounts are IP bytes in both directions, as a carrier counts them.

use std::ops::RangeInclusive;

use tidegate_model::Priority;

use super::LinkConfig;
use crate::targets::HealthCheckDepth;

/// The smallest and the largest budget.
pub const BUDGET_BYTES: RangeInclusive<u64> = 100_000..=10_000_000_000_000;
/// A PINGREQ and its PINGRESP over TLS, with TCP's acknowledgement.
pub const PING_BYTES: u64 = 204;
/// A connection: DNS, TCP, a full TLS handshake with a usual certificate chain, the login and the close.
pub const CONNECTION_BYTES: u64 = 6_000;
/// The part of a budget that is reserved for high priority, in percent.
pub const HIGH_PERCENT: u64 = 10;
/// The part of a budget that is reserved for errors of the estimates, in percent.
pub const MARGIN_PERCENT: u64 = 1;
/// A fleet report and the online state, with their acknowledgements.
const REPORT_BYTES: u64 = 1_500;
/// Connections in a day on a mobile uplink that works.
const RECONNECTS_PER_DAY: u64 = 2;
/// Additional connections in a day for a bridge whose password expires.
const RENEWALS_PER_DAY: u64 = 2;
const DAY_SECS: u64 = 86_400;

/// What a bridge may send and receive in a month, over all its central brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetConfig {
    /// The IP bytes of one period, within [`BUDGET_BYTES`].
    pub bytes: u64,
    /// The day of the month on which a period begins, at 00:00 UTC: 1 to 31. In a shorter month its last day.
    pub renews: u8,
}

impl Default for BudgetConfig {
    fn default() -> Self {
        Self { bytes: 0, renews: 1 }
    }
}

impl BudgetConfig {
    /// The bytes that are reserved for high priority.
    pub fn high_bytes(&self) -> u64 {
        self.bytes / 100 * HIGH_PERCENT
    }

    /// The bytes that the fixed costs and the messages of normal and low priority share.
    pub fn shared_bytes(&self) -> u64 {
        self.bytes / 100 * (100 - HIGH_PERCENT - MARGIN_PERCENT)
    }
}

impl LinkConfig {
    /// Whether the bytes that leave by this network interface are free.
    pub fn is_unmetered(&self, interface: &str) -> bool {
        self.unmetered.iter().any(|name| name == interface)
    }

    /// Whether the messages of `priority` wait for an unmetered interface.
    pub fn awaits_unmetered(&self, priority: Priority) -> bool {
        self.hold_low && priority == Priority::Low
    }

    /// The settings of a test connection to the address `index`, and how far it goes. A captive portal accepts
    /// bare TCP, so without TLS the test logs in, under a client ID of its own and without a session.
    pub fn route_probe_config(&self, index: usize) -> Option<(Self, HealthCheckDepth)> {
        let address = self.addresses.get(index)?.clone();
        let depth = if address.tls { HealthCheckDepth::Connect } else { HealthCheckDepth::Login };
        let config = Self {
            addresses: vec![address],
            websockets: vec![self.websocket(index).map(str::to_owned)],
            client_id: format!("{}-test", self.client_id),
            session_expiry_secs: 0,
            inbound: Vec::new(),
            upstream: None,
            ..self.clone()
        };
        Some((config, depth))
    }
}

/// What one link costs in a day without any message: a ping each `ping_secs`, fleet reports, usual
/// reconnects and token renewals.
pub fn fixed_bytes_per_day(config: &LinkConfig, ping_secs: u16) -> u64 {
    let pings = DAY_SECS / u64::from(ping_secs.max(1));
    let reporting = config.presence.as_ref().filter(|presence| presence.health.is_some());
    let reports = reporting.map_or(0, |presence| DAY_SECS.div_ceil(presence.every.as_secs().max(1)));
    let connections = RECONNECTS_PER_DAY + if config.generates_passwords() { RENEWALS_PER_DAY } else { 0 };
    pings * PING_BYTES + reports * REPORT_BYTES + connections * CONNECTION_BYTES
}
