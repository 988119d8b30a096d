//! The health report that a gateway publishes. Fields are only ever added; unknown values are `null`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tidegate_model::status::DataUsage;
use tidegate_model::text::{counted, some_of};

use crate::report::overview::problems::DISK_FULL;

/// Version of the format.
pub const VERSION: u32 = 1;
/// The most problems in a report.
pub(crate) const PROBLEMS_MAX: usize = 8;
/// The longest text of a problem, in bytes.
pub(crate) const PROBLEM_BYTES_MAX: usize = 64;
/// The most bridges that a report names. The ledgers and data usage of further ones are summed up under
/// [`OTHER_BRIDGES`].
pub(crate) const LEDGERS_MAX: usize = 4;
/// The name for the sum of all bridges beyond [`LEDGERS_MAX`]. No real bridge has it.
pub(crate) const OTHER_BRIDGES: &str = "*";
/// The code of the problem that expected devices have not published in time.
const DEVICES_OVERDUE: &str = "devices_overdue";
/// The `state` of a gateway that needs attention.
pub(crate) const DEGRADED: &str = "degraded";

/// The payload of `TOPIC/GATEWAY/health`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthReport {
    /// The format's version.
    pub v: u32,
    /// When the report was made, in seconds since 1970.
    pub at: u64,
    /// The longest time until the next report, in seconds.
    pub every_s: u64,
    /// The program's version.
    pub version: String,
    /// Seconds since the gateway started.
    pub up_s: u64,
    /// `ready`, or `degraded`.
    pub state: String,
    /// When the gateway entered `state`, in seconds since 1970.
    pub since: u64,
    /// The gateway's problems, each as its code and subject, such as `login_refused:pump-3`.
    pub problems: Vec<String>,
    /// A local topic of the messages that a central broker denies, and that stay queued. Absent otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denied_and_queued: Option<String>,
    /// The number of expected devices that are overdue. Absent if there are none.
    #[serde(skip_serializing_if = "is_zero")]
    pub overdue: u64,
    /// The names of the devices that became overdue last, at most ten. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overdue_names: Vec<String>,
    /// Messages from clients in a second.
    pub r#in: Option<f64>,
    /// Messages that wait.
    pub waiting: u64,
    /// Age of the oldest waiting message in seconds.
    pub oldest_s: Option<u64>,
    /// Messages that bridges and full queues have dropped since the start.
    pub dropped: u64,
    /// Messages that matched no bridge and no subscriber since the start.
    pub unmatched: u64,
    /// The ledger of each bridge, by its name. Counters that are 0 are left out, since uplinks are metered.
    pub bridges: BTreeMap<String, BTreeMap<String, u64>>,
    /// Messages lost to damage of the store; `None`: an unknown number.
    pub lost: Option<u64>,
    /// Days until the disk is full, at the rate of the last hour. Also 0 if it is nearly full.
    pub full_in_d: Option<u64>,
    /// Megabytes written to the disk in the last 24 hours.
    pub written_mb_d: u64,
    /// Devices that are connected.
    pub devices: u64,
    /// Seconds that the bridge was offline in the last 24 hours.
    pub away_s_d: u64,
    /// The data usage of each bridge, by its name.
    pub data_kb: BTreeMap<String, DataKilobytes>,
}

/// IP bytes of a bridge in both directions, in units of 1,000. The traffic of other programs is not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataKilobytes {
    /// Kilobytes since 00:00 UTC.
    pub today: u64,
    /// Kilobytes in this period: the month of the budget, or else the calendar month.
    pub period: u64,
    /// Kilobytes expected by the end of this period.
    pub forecast: u64,
    /// The data budget including grants, in kilobytes. Absent without a budget, and under `*`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<u64>,
}

impl DataKilobytes {
    /// Adds the usage of a bridge, but not its budget.
    pub(crate) fn add(&mut self, usage: &DataUsage) {
        self.today += kilobytes(usage.today_bytes);
        self.period += kilobytes(usage.period_bytes);
        self.forecast += kilobytes(usage.forecast_bytes);
    }
}

/// Converts to units of 1,000 bytes, rounding up.
pub(crate) fn kilobytes(bytes: u64) -> u64 {
    bytes.div_ceil(1000)
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl HealthReport {
    /// The overdue devices in words: `3 overdue devices (a, b and 1 more)`.
    pub(crate) fn overdue_devices(&self) -> String {
        let devices = counted(self.overdue, "overdue device", "overdue devices");
        format!("{devices} ({})", some_of(&self.overdue_names, self.overdue))
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.has(DISK_FULL)
    }

    /// Whether the gateway has a problem with this code.
    pub(crate) fn has(&self, code: &str) -> bool {
        self.codes().any(|own| own == code)
    }

    /// The problems except that of overdue devices, whose subject changes with their number.
    pub(crate) fn other_problems(&self) -> impl Iterator<Item = &String> {
        self.problems.iter().filter(|problem| problem.split(':').next() != Some(DEVICES_OVERDUE))
    }

    /// The problems without their subjects.
    pub(crate) fn codes(&self) -> impl Iterator<Item = &str> {
        self.problems.iter().filter_map(|problem| problem.split(':').next())
    }

    /// Serializes the report.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain fields are always written")
    }
}
