//! `max_packet_size` and `message_size_limit`, and the store and buffers that such packets need.
//!
//! These lines cost Mosquitto nothing, so guides set them to MQTT's maximum to mean "no limit". Here they
//! size the write-ahead log. A value above 128 MiB is therefore *generous*: it is not taken at its word.

use tidegate_model::BrokerConfig;
use tidegate_model::text::units::Size;
use tidegate_store::EmptyStoreSize;

use super::general::signed;
use super::report::ImportReport;
use super::source::{OptionLine, ParsedConf};
use super::toml::KeyComment;
use super::{ConfigDraft, PathResolver, value};

const MIB: u64 = 1 << 20;
/// Mosquitto 2.1's default for the largest packet, in bytes. Earlier versions had no limit.
const PACKET_BYTES_DEFAULT: u64 = 2_000_000;
const PACKET_LIMIT: &str = "a packet is limited to 2,000,000 bytes (2.0 has no limit)";
/// The lower bound of `limits.packet_max`.
const PACKET_BYTES_LEAST: u64 = 1 << 10;
const PACKET_BYTES_MOST: u64 = 128 * MIB;
/// What a generous value stands for, unless the other line or an existing store allows more.
const GENEROUS_BYTES: u64 = 16 * MIB;
/// The write-ahead log is sized to hold this many packets of the largest size.
const PACKETS_IN_WAL: u64 = 8;
/// The bytes added to a payload limit to get a packet limit: room for the topic, properties and length
/// fields.
const PACKET_BYTES_BESIDE_PAYLOAD: u64 = 8 << 10;
/// The write-ahead log of a mosquitto.conf that sets no size.
pub(crate) const WAL_BYTES_DEFAULT: u64 = wal_bytes_for(PACKET_BYTES_DEFAULT);

/// A line that limits a size.
#[derive(Clone, Copy)]
struct Limit<'a> {
    line: &'a OptionLine,
    bytes: u64,
}

/// The packet size that a store with this write-ahead log was made for, if that is more than a generous
/// value would get in a new store.
pub(super) fn kept_by_store(wal_bytes: u64) -> Option<u64> {
    let of_new_store = wal_bytes_for(packet_bytes_for(GENEROUS_BYTES));
    (wal_bytes > of_new_store).then(|| (wal_bytes / PACKETS_IN_WAL).min(PACKET_BYTES_MOST))
}

/// Sets the packet and payload limits. Warns if no line gives one, because tidegate always limits packets.
/// `kept_bytes` is the result of [`kept_by_store`].
pub(super) fn sizes(
    source: &ParsedConf,
    paths: &PathResolver<'_>,
    kept_bytes: Option<u64>,
    draft: &mut ConfigDraft,
    report: &mut ImportReport,
) {
    let mut packet = Limit::read(source, "max_packet_size", report);
    let mut payload = Limit::read(source, "message_size_limit", report);
    if let Some(zero) = payload.take_if(|limit| limit.bytes == 0) {
        report.same(zero.line.id, "no limit other than the packet size");
    }
    match packet.take_if(|limit| limit.bytes == 0) {
        Some(zero) if payload.is_some() => report.same(zero.line.id, "message_size_limit is the limit"),
        Some(zero) => report.warns(zero.line.id, PACKET_LIMIT),
        None if packet.or(payload).is_none() => {
            report.warns_of_default(&paths.main_name(), "max_packet_size", PACKET_LIMIT);
        }
        None => {}
    }
    // Ignore an oversized ("generous") limit where it would undercut the size that the other line gives.
    let generous_bytes = kept_bytes.unwrap_or(GENEROUS_BYTES);
    if let Some(other) = payload.filter(|limit| limit.bytes >= generous_bytes && !limit.is_generous())
        && let Some(generous) = packet.take_if(|limit| limit.is_generous())
    {
        report.same(generous.line.id, format!("{} is the limit", other.line.name));
    }
    if let Some(other) = packet.filter(|limit| !limit.is_generous())
        && let Some(generous) = payload.take_if(|limit| limit.is_generous())
    {
        report.same(generous.line.id, format!("{} is the limit", other.line.name));
    }
    let packet = packet.map(|limit| limit.effective(kept_bytes, report));
    let payload = payload.map(|limit| limit.effective(kept_bytes, report));
    if let Some(Limit { line, bytes }) = payload {
        report.carried(line.id, format!("limits.payload_max = {bytes}"));
        draft.limits.set("payload_max", signed(bytes), report.origin(line));
    }
    let around_payload = payload.map(|limit| Limit { bytes: packet_bytes_for(limit.bytes), ..limit });
    match packet.or(around_payload) {
        Some(limit) => limit_packets(limit, draft, report),
        None => set_packet_max(PACKET_BYTES_DEFAULT, &"what Mosquitto 2.1 takes".into(), draft),
    }
}

impl<'a> Limit<'a> {
    /// The option `name`, if it is given. An invalid value is reported.
    fn read(source: &'a ParsedConf, name: &str, report: &mut ImportReport) -> Option<Self> {
        let line = source.general.get(name)?;
        let number = value::integer_in(&line.value, 0..=i64::from(u32::MAX));
        let number = number.map_err(|what| report.dropped(line.id, what)).ok()?;
        Some(Self { line, bytes: number.unsigned_abs() })
    }

    fn is_generous(&self) -> bool {
        self.bytes > PACKET_BYTES_MOST
    }

    /// The limit that applies. Reports what a generous value becomes.
    fn effective(self, kept_bytes: Option<u64>, report: &mut ImportReport) -> Self {
        if !self.is_generous() {
            return self;
        }
        let (bytes, reason) = match kept_bytes {
            Some(bytes) => (bytes, "which the existing store allows"),
            None => (GENEROUS_BYTES, "to keep the store small; for larger messages, give their size"),
        };
        let most = PACKET_BYTES_MOST / MIB;
        report.warns(
            self.line.id,
            format!("a value above {most} MiB is taken as {} MiB, {reason}", bytes / MIB),
        );
        Self { bytes, ..self }
    }
}

/// Carries over a limit on packets, and warns of the disk space that a large one takes.
fn limit_packets(limit: Limit<'_>, draft: &mut ConfigDraft, report: &mut ImportReport) {
    let line = limit.line;
    let bytes = limit.bytes.max(PACKET_BYTES_LEAST);
    report.carried(line.id, format!("limits.packet_max = {bytes}"));
    if bytes != limit.bytes {
        report.warns(line.id, format!("the limit on a packet is at least {PACKET_BYTES_LEAST} bytes"));
    }
    if bytes > GENEROUS_BYTES {
        let store =
            EmptyStoreSize { wal_bytes: wal_bytes_for(bytes), queue_bytes_max: bytes.next_multiple_of(MIB) };
        let mib = store.allocated_bytes() / MIB;
        report.warns(line.id, format!("for this size an empty store takes {mib} MiB of the disk"));
    }
    set_packet_max(bytes, &report.origin(line), draft);
}

/// Sets `limits.packet_max`, and enlarges the write-ahead log and the buffers that must hold such a packet.
fn set_packet_max(bytes: u64, origin: &KeyComment, draft: &mut ConfigDraft) {
    let limits = BrokerConfig::default();
    draft.limits.set("packet_max", signed(bytes), origin.clone());
    let ring = wal_bytes_for(bytes);
    if ring > limits.wal_bytes {
        draft.store.set("ring", Size(ring).to_string(), "eight of the largest packets");
    }
    for (name, value) in [
        ("outbox_max", u64::from(limits.outbox_bytes_max)),
        ("outboxes_max", limits.outboxes_bytes_max),
        ("read_buffers_max", limits.read_buffers_bytes_max),
        ("store_queue_max", limits.store_queue_bytes_max),
    ] {
        if bytes > value {
            let size = Size(bytes.next_multiple_of(MIB)).to_string();
            draft.limits.set(name, size, "room for the largest packet");
        }
    }
}

/// The packet limit for a payload limit. An oversized packet disconnects its client, but an oversized payload
/// only loses the message. So the packet limit stays well above the payload limit.
fn packet_bytes_for(payload_bytes: u64) -> u64 {
    (payload_bytes + PACKET_BYTES_BESIDE_PAYLOAD).clamp(PACKET_BYTES_DEFAULT, PACKET_BYTES_MOST)
}

/// The write-ahead log that the import configures for packets of this size.
pub(crate) const fn wal_bytes_for(packet_bytes: u64) -> u64 {
    (packet_bytes * PACKETS_IN_WAL).next_multiple_of(MIB)
}
