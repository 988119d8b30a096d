//! The health report that a gateway publishes. Fields are only ever added; unknown values are `null`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::report::overview::problems::DISK_FULL;

/// Version of the format.
pub const VERSION: u32 = 1;
/// Problems of one report.
pub(crate) const PROBLEMS_MAX: usize = 8;
/// Bytes of one problem.
pub(crate) const PROBLEM_BYTES_MAX: usize = 64;
/// Ledgers of one report. Those of further bridges are added up under [`OTHER_BRIDGES`].
pub(crate) const LEDGERS_MAX: usize = 4;
/// No bridge has this name.
pub(crate) const OTHER_BRIDGES: &str = "*";
/// The `state` of a gateway that needs attention.
pub(crate) const DEGRADED: &str = "degraded";

/// The payload of `TOPIC/GATEWAY/health`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The format's version.
    pub v: u32,
    /// When it was made, in seconds since 1970.
    pub at: u64,
    /// The next one comes within so many seconds.
    pub every_s: u64,
    /// The program's version.
    pub version: String,
    /// Seconds since the gateway started.
    pub up_s: u64,
    /// `ready`, or `degraded`.
    pub state: String,
    /// Since when, in seconds since 1970.
    pub since: u64,
    /// Why it is degraded: a code, and whom it is about, such as `login_refused:pump-3`.
    pub problems: Vec<String>,
    /// Messages from clients in a second.
    pub r#in: Option<f64>,
    /// Messages that wait.
    pub waiting: u64,
    /// Age of the oldest one in seconds.
    pub oldest_s: Option<u64>,
    /// Messages that bridges and full queues have dropped since the start.
    pub dropped: u64,
    /// Messages that matched no bridge and no subscriber since the start.
    pub unmatched: u64,
    /// The ledger of each bridge, by its name. Terms that are 0 are left out, since uplinks are metered.
    pub bridges: BTreeMap<String, BTreeMap<String, u64>>,
    /// Messages that a damaged store took with it.
    pub lost: Option<u64>,
    /// Days until the disk is full, at the rate of the last hour.
    pub full_in_d: Option<u64>,
    /// Megabytes written to the disk in the last 24 hours.
    pub written_mb_d: u64,
    /// Devices that are connected.
    pub devices: u64,
    /// Seconds that the bridge was offline in the last 24 hours.
    pub away_s_d: u64,
}

impl Report {
    pub(crate) fn is_disk_full(&self) -> bool {
        self.problems.iter().any(|problem| problem == DISK_FULL)
    }

    /// Serializes the report.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain fields are always written")
    }
}
