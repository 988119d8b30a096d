//! The IP bytes of one TCP connection, from its first SYN to its close. Pure.
//!
//! The total is the kernel's last reading, an estimate for the reads and writes since, and the close, which
//! is counted in advance. Estimates err upward, so a reading usually lowers the total.
//!
//! No counter shows what was lost on the way down, which the carrier has counted already. The loss is taken
//! to be the same in both directions.

use std::time::Duration;

use crate::WireBytes;
use crate::io::sock_diag::TcpCounters;

const IPV4_HEADER_BYTES: u64 = 20;
const IPV6_HEADER_BYTES: u64 = 40;
const TCP_HEADER_BYTES: u64 = 20;
const TIMESTAMP_BYTES: u64 = 12;
/// The options of a SYN: segment size, SACK, timestamp and window scale.
const SYN_OPTION_BYTES: u64 = 20;
/// The option with one SACK block.
const SACK_BYTES: u64 = 12;
/// Acknowledgements with a SACK block for each lost segment.
const SACKS_PER_LOSS: u64 = 3;
/// The payload of a segment in an estimate: what the smallest MTU of IPv6 carries.
const SEGMENT_BYTES: u64 = 1208;
/// An ICMP error adds its own headers to the packet that it quotes.
const ICMP_HEADER_BYTES: u64 = 8;
/// Segments that a close takes in each direction: a FIN, and an acknowledgement or a reset.
const CLOSE_SEGMENTS: u64 = 2;
/// Caps the estimated loss at one byte for this many that have arrived. More retransmissions than that are an
/// outage, in which nothing is sent down either.
const ARRIVED_PER_LOST_MIN: u64 = 4;
/// When Linux 6.5 and later send their SYNs, in seconds. Older kernels send fewer.
const SYN_SECONDS: [u64; 11] = [0, 1, 2, 3, 4, 5, 7, 11, 19, 35, 67];

/// The count of one connection.
#[derive(Clone, Debug)]
pub struct ConnectionTally {
    ip_header_bytes: u64,
    /// The IP and TCP headers of one segment, with the options that each segment has.
    header_bytes: u64,
    /// What has crossed the uplink: read from the kernel, and estimated since.
    crossed: WireBytes,
    close_segments: u64,
    /// Retransmitted SYNs. They show that the uplink was down, not how much it loses.
    repeated_syns: u64,
    /// The last reading, without `repeated_syns`, and with counts of segments that do not wrap around. Its
    /// unread bytes shrink as they are read.
    counters: TcpCounters,
}

impl ConnectionTally {
    /// The tally of a connection that has not sent its SYN yet.
    pub fn new(is_ipv4: bool) -> Self {
        let ip_header_bytes = if is_ipv4 { IPV4_HEADER_BYTES } else { IPV6_HEADER_BYTES };
        Self {
            ip_header_bytes,
            header_bytes: ip_header_bytes + TCP_HEADER_BYTES + TIMESTAMP_BYTES,
            crossed: WireBytes::default(),
            close_segments: 0,
            repeated_syns: 0,
            counters: TcpCounters::default(),
        }
    }

    /// What the connection has cost, and will cost if it is closed now.
    pub fn total(&self) -> WireBytes {
        let headers = self.headers_of(self.counters.unsent_bytes) + self.close_segments * self.header_bytes;
        WireBytes {
            sent: self.crossed.sent + self.counters.unsent_bytes + headers,
            received: self.crossed.received + headers,
        }
    }

    /// Counts a TCP handshake that has succeeded after `elapsed`.
    pub fn handle_connected(&mut self, elapsed: Duration) {
        let sent = syns_within(elapsed) * self.syn_bytes() + self.header_bytes;
        self.crossed = WireBytes { sent, received: self.syn_bytes() };
        self.close_segments = CLOSE_SEGMENTS;
        self.repeated_syns = syns_within(elapsed) - 1;
    }

    /// Counts a TCP handshake that a reset or an ICMP error has ended after `elapsed`.
    pub fn handle_rejected(&mut self, elapsed: Duration) {
        let received = self.ip_header_bytes + ICMP_HEADER_BYTES + self.syn_bytes();
        self.crossed = WireBytes { sent: syns_within(elapsed) * self.syn_bytes(), received };
    }

    /// Counts a TCP handshake that is abandoned without a response after `elapsed`.
    pub fn handle_no_response(&mut self, elapsed: Duration, counters: Option<&TcpCounters>) {
        let syns = counters.map_or(syns_within(elapsed), |counters| counters.segments_out);
        self.crossed.sent = syns * self.syn_bytes();
    }

    /// Counts `bytes` written to the socket, assuming one acknowledgement for each segment.
    pub fn handle_written(&mut self, bytes: usize) {
        let headers = self.headers_of(bytes as u64);
        self.crossed.sent += bytes as u64 + headers;
        self.crossed.received += headers;
    }

    /// Counts `bytes` read from the socket, except those that the last reading has counted as unread.
    pub fn handle_read(&mut self, bytes: usize) {
        let counted = self.counters.unread_bytes.min(bytes as u64);
        self.counters.unread_bytes -= counted;
        let new = bytes as u64 - counted;
        let headers = self.headers_of(new);
        self.crossed.received += new + headers;
        self.crossed.sent += headers;
    }

    /// The kernel's counters replace all estimates.
    pub fn handle_reading(&mut self, counters: &TcpCounters) {
        self.counters = TcpCounters {
            segments_out: unwrapped(self.counters.segments_out, counters.segments_out),
            segments_in: unwrapped(self.counters.segments_in, counters.segments_in),
            data_segments_out: unwrapped(self.counters.data_segments_out, counters.data_segments_out),
            retransmitted: counters.retransmitted.saturating_sub(self.repeated_syns),
            ..*counters
        };
        let counters = &self.counters;
        let option_bytes = if counters.has_timestamps { TIMESTAMP_BYTES } else { 0 };
        self.header_bytes = self.ip_header_bytes + TCP_HEADER_BYTES + option_bytes;
        let headers = |segments| segments * self.header_bytes + SYN_OPTION_BYTES - option_bytes;
        let sent = counters.sent_bytes + headers(counters.segments_out) + counters.out_of_order * SACK_BYTES;
        let sacks = (counters.retransmitted * SACKS_PER_LOSS).min(counters.segments_in);
        let arrived = counters.received_bytes + headers(counters.segments_in) + sacks * SACK_BYTES;
        self.crossed = WireBytes { sent, received: arrived + lost_of(arrived, counters) };
        // Count one segment less for the close if the peer's FIN has arrived, since the reading includes it.
        self.close_segments = if counters.is_closed_by_peer { CLOSE_SEGMENTS - 1 } else { CLOSE_SEGMENTS };
    }

    /// The peer has reset the connection. Its reset, and an acknowledgement of ours, replace the close.
    pub fn handle_reset(&mut self) {
        self.close_segments = self.close_segments.min(1);
    }

    /// We reset the connection, and the kernel discards what it has not sent.
    pub fn handle_aborted(&mut self) {
        self.counters.unsent_bytes = 0;
    }

    fn headers_of(&self, payload_bytes: u64) -> u64 {
        payload_bytes.div_ceil(SEGMENT_BYTES) * self.header_bytes
    }

    fn syn_bytes(&self) -> u64 {
        self.ip_header_bytes + TCP_HEADER_BYTES + SYN_OPTION_BYTES
    }
}

/// Extends the kernel's 32-bit count of segments, which wraps within days on a busy connection, to 64 bits.
fn unwrapped(before: u64, low_bits: u64) -> u64 {
    before + (low_bits.wrapping_sub(before) & u64::from(u32::MAX))
}

fn syns_within(elapsed: Duration) -> u64 {
    SYN_SECONDS.partition_point(|second| *second <= elapsed.as_secs()) as u64
}

/// The bytes that were sent down in addition to those that have `arrived`. A retransmission shows a loss on
/// the way up, or on the way down if the peer had the segment already; the higher of the two rates counts.
/// One duplicate shows nothing: TCP sends it as a tail loss probe when an acknowledgement is late.
fn lost_of(arrived: u64, counters: &TcpCounters) -> u64 {
    let lost =
        counters.retransmitted.saturating_sub(counters.duplicates).max(counters.duplicates.saturating_sub(1));
    let delivered = counters.data_segments_out.saturating_sub(lost).max(lost * ARRIVED_PER_LOST_MIN).max(1);
    (u128::from(arrived) * u128::from(lost) / u128::from(delivered)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The handshake, and 100 pings of two bytes, each with its answer and our acknowledgement of that.
    const PINGS: TcpCounters = TcpCounters {
        sent_bytes: 200,
        received_bytes: 200,
        unsent_bytes: 0,
        unread_bytes: 0,
        segments_out: 202,
        segments_in: 101,
        data_segments_out: 100,
        retransmitted: 0,
        duplicates: 0,
        out_of_order: 0,
        has_timestamps: true,
        is_closed_by_peer: false,
    };

    fn total(is_ipv4: bool, counters: TcpCounters) -> (u64, u64) {
        let mut tally = ConnectionTally::new(is_ipv4);
        tally.handle_reading(&counters);
        (tally.total().sent, tally.total().received)
    }

    #[test]
    fn each_segment_has_the_headers_of_its_ip_version_and_its_options() {
        let with = |header: u64, syn: u64| (200 + syn + 203 * header, 200 + syn + 102 * header);
        assert_eq!(total(true, PINGS), with(52, 60));
        assert_eq!(total(false, PINGS), with(72, 80));
        assert_eq!(total(true, TcpCounters { has_timestamps: false, ..PINGS }), with(40, 60));
    }

    #[test]
    fn without_readings_the_count_errs_upward() {
        let mut tally = ConnectionTally::new(true);
        tally.handle_connected(Duration::ZERO);
        for _ in 0..100 {
            tally.handle_written(2);
            tally.handle_read(2);
        }
        let (sent, received) = total(true, PINGS);
        assert_eq!(tally.total(), WireBytes { sent, received: received + 100 * 52 });
    }

    #[test]
    fn what_comes_down_is_taken_to_be_lost_as_often_as_what_goes_up() {
        let download = TcpCounters { received_bytes: 9_000_000, ..PINGS };
        let megabytes = |retransmitted| total(true, TcpCounters { retransmitted, ..download }).1 / 1_000_000;
        assert_eq!((megabytes(0), megabytes(10), megabytes(99)), (9, 10, 11));
        assert!(total(true, TcpCounters { retransmitted: 1, duplicates: 1, ..download }).1 < 9_010_000);
    }

    #[test]
    fn syns_that_were_repeated_are_no_sign_of_loss() {
        let mut tally = ConnectionTally::new(true);
        tally.handle_connected(Duration::from_millis(3500));
        tally.handle_reading(&TcpCounters { retransmitted: 3, ..PINGS });
        assert_eq!(tally.total().received, total(true, PINGS).1);
    }

    #[test]
    fn bytes_in_the_kernels_buffers_count_once_and_not_at_all_if_they_are_discarded() {
        let mut tally = ConnectionTally::new(true);
        tally.handle_reading(&TcpCounters { unsent_bytes: 1000, unread_bytes: 200, ..PINGS });
        tally.handle_read(200);
        let (sent, received) = total(true, PINGS);
        assert_eq!(tally.total(), WireBytes { sent: sent + 1052, received: received + 52 });
        tally.handle_aborted();
        assert_eq!(tally.total(), WireBytes { sent, received });
    }

    #[test]
    fn the_count_goes_on_when_the_kernels_counter_of_segments_wraps_around() {
        let mut tally = ConnectionTally::new(true);
        tally.handle_reading(&TcpCounters { segments_out: u32::MAX.into(), ..PINGS });
        let before = tally.total().sent;
        tally.handle_reading(&TcpCounters { segments_out: 9, ..PINGS });
        assert_eq!(tally.total().sent, before + 10 * 52);
    }

    #[test]
    fn syns_that_nobody_answers_count() {
        let mut tally = ConnectionTally::new(true);
        tally.handle_no_response(Duration::from_secs(10), None);
        assert_eq!(tally.total(), WireBytes { sent: 7 * 60, received: 0 });
        tally.handle_no_response(Duration::from_secs(10), Some(&TcpCounters { segments_out: 4, ..PINGS }));
        assert_eq!(tally.total(), WireBytes { sent: 4 * 60, received: 0 });
    }
}
