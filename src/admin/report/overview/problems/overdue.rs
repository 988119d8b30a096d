//! Problems of watching devices: expected ones that have not published in time, and states that find no room.

use tidegate_model::status::OverdueDevices;
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{counted, some_of};

use super::HeadlineRank::{DevicesOverdue, Listed};
use super::{Diagnosis, argument};
use crate::report::overview::Severity::{Info, Warn};

const CODE: &str = "devices_overdue";

/// Describes `overdue`, which has at least one device.
pub(super) fn describe(overdue: &OverdueDevices, now: u64) -> Diagnosis {
    debug_assert!(overdue.count > 0, "at least one device is overdue");
    let diagnosis = if let [device] = &overdue.devices[..] {
        let why = format!("tidegate why {}", argument(&device.name, "NAME"));
        Diagnosis::new(CODE, Warn, DevicesOverdue, format!("The device {} is overdue", device.label()))
            .cause(device.expectation())
            .remedy(Remedy::from("Check its power, network and sensor.").run("For its last connections", why))
            .subject(&device.name)
            .button("Details", "device", &device.name)
    } else {
        let headline = format!("{} overdue", counted(overdue.count, "device is", "devices are"));
        Diagnosis::new(CODE, Warn, DevicesOverdue, headline)
            .cause(format!("No message has come in time from {}.", some_of(&overdue.labels(), overdue.count)))
            .remedy(
                Remedy::from("Check their power, network and sensors.")
                    .run("To list them", "tidegate clients"),
            )
            .button("Show clients", "devices", "")
    };
    diagnosis.count(overdue.count).since(now.saturating_sub(overdue.longest_ms))
}

/// Describes `count` connected clients that have no state of `[presence]`.
pub(super) fn describe_waiting_states(count: u64) -> Diagnosis {
    let headline =
        format!("{} for room", counted(count, "state of [presence] waits", "states of [presence] wait"));
    Diagnosis::new("presence_waiting", Info, Listed, headline)
        .cause("States need room on the disk, and take at most a quarter of each limit on retained messages.")
        .remedy(
            "Narrow presence.client, or raise limits.retained_messages_max and limits.retained_memory_max.",
        )
        .count(count)
}
