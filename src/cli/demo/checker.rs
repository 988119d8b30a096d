//! The demo's bookkeeping: which messages were published, acknowledged and received at the central broker.
//!
//! Each device numbers its messages from 1. A message that arrives again is a duplicate, which at-least-once
//! allows. One that first arrives after a later one is out of order. One that was acknowledged and never
//! arrived is lost. Memory: one byte per message, at most [`MESSAGES_MAX`] per device.

use std::time::{Duration, Instant};

/// The most messages that one device publishes.
pub const MESSAGES_MAX: u32 = 1_000_000;

const ACKNOWLEDGED: u8 = 1;
const ARRIVED: u8 = 2;

/// The state of every message of every simulated device.
#[derive(Debug, Default)]
pub struct DeliveryChecker {
    devices: Vec<DeviceRecord>,
    published: u64,
    acknowledged: u64,
    arrived: u64,
    unsettled: u64,
    duplicates: u64,
    out_of_order: u64,
    foreign: u64,
    resent: u64,
    reconnects: u64,
    drain: Option<Drain>,
}

/// The backlog that waited when the uplink returned.
#[derive(Debug)]
struct Drain {
    began: Instant,
    /// The messages that had been published by then.
    published: u64,
    /// The time until as many had arrived.
    took: Option<Duration>,
}

#[derive(Debug, Default)]
struct DeviceRecord {
    marks: Vec<u8>,
    newest_arrived: u32,
}

/// The counts so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageCounts {
    /// Distinct messages that the devices have published.
    pub published: u64,
    /// Published messages that the gateway has acknowledged.
    pub acknowledged: u64,
    /// Published messages that reached the central broker at least once.
    pub arrived: u64,
    /// Acknowledged and not seen at the central broker: in flight while the demo runs, lost at its end.
    pub missing: u64,
    /// Arrivals beyond the first.
    pub duplicates: u64,
    /// First arrivals behind a later message of the same device.
    pub out_of_order: u64,
    /// Arrivals that no device has published.
    pub foreign: u64,
    /// Messages that devices sent again after a lost connection.
    pub resent: u64,
    /// Connections of devices beyond the first of each.
    pub reconnects: u64,
}

impl MessageCounts {
    /// Whether every published message was acknowledged and has arrived.
    pub fn is_drained(&self) -> bool {
        self.acknowledged == self.published && self.arrived == self.published
    }
}

impl DeliveryChecker {
    /// For `devices` devices that have not published anything.
    pub fn new(devices: usize) -> Self {
        Self { devices: (0..devices).map(|_| DeviceRecord::default()).collect(), ..Self::default() }
    }

    /// Records the device's next message and returns its number. `None` if the device has reached
    /// [`MESSAGES_MAX`] or does not exist.
    pub fn publish(&mut self, device: usize) -> Option<u32> {
        let track = self.devices.get_mut(device)?;
        let number = u32::try_from(track.marks.len()).ok()? + 1;
        if number > MESSAGES_MAX {
            return None;
        }
        track.marks.push(0);
        self.published += 1;
        Some(number)
    }

    /// Records that the gateway acknowledged a message.
    pub fn acknowledge(&mut self, device: usize, number: u32) {
        let Some(mark) = self.mark(device, number) else {
            self.foreign += 1;
            return;
        };
        let before = *mark;
        *mark |= ACKNOWLEDGED;
        if before & ACKNOWLEDGED == 0 {
            self.acknowledged += 1;
            if before & ARRIVED == 0 {
                self.unsettled += 1;
            }
        }
    }

    /// Records that a message reached the central broker.
    pub fn arrive(&mut self, device: usize, number: u32) {
        let Some(mark) = self.mark(device, number) else {
            self.foreign += 1;
            return;
        };
        let before = *mark;
        *mark |= ARRIVED;
        if before & ARRIVED != 0 {
            self.duplicates += 1;
            return;
        }
        self.arrived += 1;
        if before & ACKNOWLEDGED != 0 {
            self.unsettled -= 1;
        }
        let track = &mut self.devices[device];
        if number < track.newest_arrived {
            self.out_of_order += 1;
        }
        track.newest_arrived = track.newest_arrived.max(number);
    }

    /// Records that the uplink has returned.
    pub(crate) fn begin_drain(&mut self, now: Instant) {
        self.drain = Some(Drain { began: now, published: self.published, took: None });
        self.check_drain(now);
    }

    /// Ends the drain if the whole backlog has arrived. Called after each arrival.
    pub(crate) fn check_drain(&mut self, now: Instant) {
        if let Some(drain) = &mut self.drain
            && self.arrived >= drain.published
        {
            drain.took.get_or_insert(now - drain.began);
        }
    }

    /// From the return of the uplink until its backlog had arrived. `None`: it has not yet.
    pub(crate) fn drain_time(&self) -> Option<Duration> {
        self.drain.as_ref()?.took
    }

    /// Counts an arrival that no simulated device has published.
    pub(crate) fn arrive_foreign(&mut self) {
        self.foreign += 1;
    }

    /// Counts a device's reconnect, and the `messages` that it resent.
    pub fn reconnect(&mut self, messages: usize) {
        self.reconnects += 1;
        self.resent += messages as u64;
    }

    pub fn tally(&self) -> MessageCounts {
        debug_assert!(
            self.unsettled <= self.acknowledged && self.acknowledged.max(self.arrived) <= self.published,
            "only published messages are acknowledged or arrive, and only acknowledged ones are missing"
        );
        MessageCounts {
            published: self.published,
            acknowledged: self.acknowledged,
            arrived: self.arrived,
            missing: self.unsettled,
            duplicates: self.duplicates,
            out_of_order: self.out_of_order,
            foreign: self.foreign,
            resent: self.resent,
            reconnects: self.reconnects,
        }
    }

    /// Up to `count_max` messages, as device and number, that were acknowledged and have not arrived.
    pub(crate) fn examples_of_missing(&self, count_max: usize) -> Vec<(usize, u32)> {
        let marks = self.devices.iter().enumerate().flat_map(|(device, track)| {
            track.marks.iter().zip(1u32..).map(move |(mark, number)| (*mark, device, number))
        });
        marks
            .filter(|(mark, _, _)| *mark == ACKNOWLEDGED)
            .map(|(_, device, number)| (device, number))
            .take(count_max)
            .collect()
    }

    fn mark(&mut self, device: usize, number: u32) -> Option<&mut u8> {
        let place = usize::try_from(number.checked_sub(1)?).ok()?;
        self.devices.get_mut(device)?.marks.get_mut(place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drain_ends_with_the_backlog_although_the_devices_go_on() {
        let mut checker = with_published(1, 2);
        let began = Instant::now();
        checker.begin_drain(began);
        for number in 1..=4 {
            checker.publish(0);
            checker.arrive(0, number);
            checker.check_drain(began + Duration::from_secs(number.into()));
        }
        assert_eq!(checker.drain_time(), Some(Duration::from_secs(2)));
    }

    fn with_published(devices: usize, messages: u32) -> DeliveryChecker {
        let mut checker = DeliveryChecker::new(devices);
        for device in 0..devices {
            for number in 1..=messages {
                assert_eq!(checker.publish(device), Some(number));
            }
        }
        checker
    }

    #[test]
    fn an_acknowledged_message_that_does_not_arrive_is_missing_and_named() {
        let mut checker = with_published(2, 3);
        for number in 1..=3 {
            checker.acknowledge(1, number);
        }
        checker.arrive(1, 1);
        checker.arrive(1, 3);
        assert_eq!(checker.tally().missing, 1);
        assert_eq!(checker.examples_of_missing(10), [(1, 2)]);
        assert!(!checker.tally().is_drained());
    }

    #[test]
    fn a_message_that_arrives_before_its_acknowledgement_is_never_missing() {
        let mut checker = with_published(1, 1);
        checker.arrive(0, 1);
        assert_eq!((checker.tally().missing, checker.tally().is_drained()), (0, false));
        checker.acknowledge(0, 1);
        assert_eq!((checker.tally().missing, checker.tally().is_drained()), (0, true));
    }

    #[test]
    fn a_repetition_is_a_duplicate_and_not_out_of_order() {
        let mut checker = with_published(1, 3);
        for number in [1, 2, 1, 2, 3] {
            checker.arrive(0, number);
        }
        let tally = checker.tally();
        assert_eq!((tally.arrived, tally.duplicates, tally.out_of_order), (3, 2, 0));
    }

    #[test]
    fn a_first_arrival_behind_a_later_message_is_out_of_order_for_its_device_only() {
        let mut checker = with_published(2, 3);
        for (device, number) in [(0, 2), (1, 1), (0, 1), (0, 3)] {
            checker.arrive(device, number);
        }
        assert_eq!(checker.tally().out_of_order, 1);
    }

    #[test]
    fn acknowledging_twice_counts_once() {
        let mut checker = with_published(1, 1);
        checker.acknowledge(0, 1);
        checker.acknowledge(0, 1);
        assert_eq!((checker.tally().acknowledged, checker.tally().missing), (1, 1));
    }

    #[test]
    fn what_nobody_has_published_is_foreign() {
        let mut checker = with_published(1, 1);
        for (device, number) in [(0, 0), (0, 2), (1, 1)] {
            checker.arrive(device, number);
        }
        checker.arrive_foreign();
        assert_eq!((checker.tally().foreign, checker.tally().arrived), (4, 0));
    }
}
