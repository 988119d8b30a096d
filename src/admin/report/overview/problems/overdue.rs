//! The problem of expected devices that have not published in time.

use tidegate_model::status::OverdueDevices;
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{counted, some_of};

use super::HeadlineRank::DevicesOverdue;
use super::{Diagnosis, argument};
use crate::report::overview::Severity::Warn;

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
