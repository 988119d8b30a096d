//! Logs each MQTT packet and STOMP frame of a bridge, at `trace`.
//!
//! A packet is logged as received when it is decoded, and as sent when it enters the write buffer. Callers
//! ask [`is_on`] first, so that a packet costs one comparison at the other levels.

use std::fmt::Display;

use tidegate_mqtt::Version;
use tidegate_mqtt::summary::PacketSummary;
use tracing::level_filters::LevelFilter;
use tracing::trace;

use crate::config::MqttVersion;

const PACKETS: &str = "tidegate_bridge::packets";

#[inline(always)]
pub(crate) fn is_on() -> bool {
    LevelFilter::current() == LevelFilter::TRACE
}

/// The MQTT packet at the front of `bytes` in words.
pub(super) fn mqtt_summary(protocol: MqttVersion, bytes: &[u8]) -> Option<PacketSummary> {
    match protocol {
        MqttVersion::V4 => PacketSummary::of(Version::V311, bytes),
        MqttVersion::V5 => PacketSummary::of(Version::V5, bytes),
    }
}

pub(super) fn mqtt_packets(bridge: &str, verb: &str, protocol: MqttVersion, mut bytes: &[u8]) {
    while let Some(summary) = mqtt_summary(protocol, bytes) {
        packet(bridge, verb, &summary);
        bytes = bytes.get(summary.packet_bytes()..).unwrap_or_default();
    }
}

#[cold]
pub(super) fn stomp_frames(bridge: &str, verb: &str, bytes: &[u8]) {
    for summary in tidegate_stomp::summary::FrameSummary::all(bytes) {
        packet(bridge, verb, &summary);
    }
}

pub(super) fn packet(bridge: &str, verb: &str, summary: &dyn Display) {
    trace!(target: PACKETS, bridge, "{verb} {summary}");
}
