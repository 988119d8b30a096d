//! What a link costs without messages: months of idling behind a NAT, days of rejections, a lossy uplink.
//! The network takes no time here.

mod attempts;

use bytes::BytesMut;
use tidegate_model::api::SavedStateKind;
use tidegate_model::{
    ClientCommand, ClientEvent, Delivery, DeliveryId, LinkCommand, Message, MessageHead, Mono, Now, Priority,
    Qos, Wall,
};

use super::world::{SECOND, config};
use crate::config::budget::{BudgetConfig, CONNECTION_BYTES, PING_BYTES};
use crate::config::standbys::StandbyKind;
use crate::config::{AUTO_KEEP_ALIVE_SECS, LinkConfig, MqttVersion};
use crate::link::{TcpProgress, TransportCommand, WireBytes};
use crate::presence::PresenceConfig;
use crate::requests::{Credentials, DisconnectCause};
use crate::status::{LinkSnapshot, LinkStage, LinkState};
use crate::targets::HealthCheckDepth;
use crate::uplink::Uplink;

const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const MONTH: u64 = 31 * DAY;
/// A lookup and four SYNs.
const UNREACHED_BYTES: u64 = 600;

/// What an address does with an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Accepts,
    /// With this code of CONNACK.
    Rejects(u8),
    Closes,
    Unreachable,
}

/// A login as the central broker has seen it.
#[derive(Clone, Copy, Debug)]
struct Login {
    at: u64,
    address: usize,
    is_clean: bool,
}

struct Site {
    now: u64,
    config: LinkConfig,
    uplink: Uplink,
    /// By address.
    answers: Vec<Answer>,
    /// The connection is forgotten after so long a silence.
    nat: u64,
    /// MQTT 5.0 is told so, and MQTT 3.1.1 is rejected above it.
    keep_alive_max: u16,
    /// When the open connection last carried bytes.
    active_at: Option<u64>,
    is_black_hole: bool,
    /// What the kernel says.
    tcp: TcpProgress,
    unacked: usize,
    logins: Vec<Login>,
    probes: u64,
    /// The bytes of all attempts and probes so far.
    attempt_bytes: u64,
    pings: u64,
    arrived: u64,
    published: u16,
}

fn auto() -> LinkConfig {
    LinkConfig { is_keep_alive_auto: true, keep_alive_secs: AUTO_KEEP_ALIVE_SECS, ..config(100, 0) }
}

fn with_standby(mut config: LinkConfig) -> LinkConfig {
    config.addresses.push(config.addresses[0].clone());
    config
}

fn of_tls(mut config: LinkConfig) -> LinkConfig {
    config.addresses[0].tls = true;
    config
}

fn with_budget(bytes: u64) -> LinkConfig {
    LinkConfig { budget: Some(BudgetConfig { bytes, renews: 1 }), ..auto() }
}

impl Site {
    fn new(config: LinkConfig, answers: &[Answer]) -> Self {
        let mut uplink = Uplink::new(config.clone(), 7);
        uplink.link.handle_attached();
        Self {
            now: 0,
            config,
            uplink,
            answers: answers.to_vec(),
            nat: u64::MAX,
            keep_alive_max: u16::MAX,
            active_at: None,
            is_black_hole: false,
            tcp: TcpProgress::default(),
            unacked: 0,
            logins: Vec::new(),
            probes: 0,
            attempt_bytes: 0,
            pings: 0,
            arrived: 0,
            published: 0,
        }
    }

    fn behind_nat(secs: u64) -> Self {
        Self { nat: secs * SECOND, ..Self::new(auto(), &[Answer::Accepts]) }
    }

    fn at(&self) -> Now {
        Now { mono: Mono(self.now), wall: Wall(1_700_000_000_000 + self.now / 1000) }
    }

    fn status(&self) -> LinkSnapshot {
        let mut snapshot = LinkSnapshot::default();
        self.uplink.link.report(&mut snapshot, self.at());
        snapshot
    }

    fn is_up(&self) -> bool {
        self.uplink.link.state() == LinkState::Up
    }

    /// Returns the bytes of the pings and the connections in that time.
    fn run(&mut self, micros: u64) -> u64 {
        let spent = |site: &Self| site.pings * PING_BYTES + site.logins.len() as u64 * CONNECTION_BYTES;
        let until = self.now + micros;
        let before = spent(self);
        let mut turns = 0;
        while self.pump() {}
        while let Some(at) = self.uplink.next_deadline().filter(|at| at.0 <= until) {
            turns = if at.0 > self.now { 0 } else { turns + 1 };
            assert!(turns < 10, "the link asks for the time again and again: {:?}", self.status());
            self.now = self.now.max(at.0);
            self.uplink.handle_timeout(self.at());
            while self.pump() {}
        }
        self.now = until;
        spent(self) - before
    }

    fn publish(&mut self) {
        self.published += 1;
        let qos = Qos::AtLeastOnce;
        let delivery = Delivery {
            id: DeliveryId::new(self.published),
            message: Message::new("out/alarm", b"1", MessageHead { qos, ..MessageHead::default() }),
            qos,
            retain: false,
            duplicate: false,
            subscription_ids: None,
            consumer: None,
            redeliveries: 0,
        };
        self.uplink.handle_event(Priority::Normal, ClientEvent::Deliver(delivery), self.at()).unwrap();
    }

    /// Whether a message arrives at once.
    fn alarm(&mut self) -> bool {
        let before = self.arrived;
        self.publish();
        self.run(SECOND);
        self.arrived > before
    }

    /// `false`: there was nothing to do.
    fn pump(&mut self) -> bool {
        let now = self.at();
        let mut is_busy = false;
        while let Some(transport) = self.uplink.poll_transport() {
            self.active_at = None;
            self.is_black_hole = false;
            self.unacked = 0;
            is_busy = true;
            let TransportCommand::Connect(address) = transport else { continue };
            self.uplink.link.handle_connecting();
            self.charge(address);
            if self.answers[address] == Answer::Unreachable {
                self.uplink.link.handle_unreachable("no route".into(), now);
            } else {
                self.active_at = Some(self.now);
                self.sample();
                self.uplink.handle_connected(Credentials::default(), now);
            }
        }
        while let Some((priority, command)) = self.uplink.link.poll_local() {
            is_busy = true;
            let event = match command {
                ClientCommand::Connect(_) => ClientEvent::Connected(Box::default()),
                ClientCommand::Sync { tag } | ClientCommand::Link(LinkCommand::Echo { tag }) => {
                    ClientEvent::Synced { tag }
                }
                ClientCommand::Link(LinkCommand::SaveState { kind: SavedStateKind::Pings, texts }) => {
                    self.config.saved_ping_intervals = texts.iter().map(ToString::to_string).collect();
                    continue;
                }
                _ => continue,
            };
            self.uplink.handle_event(priority, event, now).unwrap();
        }
        while self.uplink.link.poll_notice().is_some() {}
        if let Some(depth) = self.uplink.link.poll_health_check(now) {
            is_busy = true;
            self.probes += 1;
            let cause = match self.answers[0] {
                Answer::Accepts => None,
                Answer::Rejects(_) => {
                    (depth == HealthCheckDepth::Login).then_some(DisconnectCause::LoginRejected)
                }
                Answer::Closes => (depth == HealthCheckDepth::Login).then_some(DisconnectCause::Unavailable),
                Answer::Unreachable => Some(DisconnectCause::Unreachable),
            };
            let bytes = self.charge(0);
            self.uplink.link.handle_health_check(cause.map(|cause| (cause, String::new())), bytes, now);
        }
        is_busy | self.carry()
    }

    /// Counts an attempt at `address`, and returns its bytes.
    fn charge(&mut self, address: usize) -> u64 {
        let is_reached = self.answers[address] != Answer::Unreachable;
        let sent = if is_reached { CONNECTION_BYTES } else { UNREACHED_BYTES };
        self.attempt_bytes += sent;
        self.uplink.link.handle_wire_bytes(WireBytes { sent, received: 0 }, self.at());
        sent
    }

    fn sample(&mut self) {
        self.uplink.handle_send_queue(Some(self.unacked), self.at());
        self.uplink.handle_tcp_progress(self.tcp, self.at());
    }

    fn carry(&mut self) -> bool {
        let Some(active_at) = self.active_at else { return false };
        if self.uplink.wants_send_queue(self.at()) {
            self.sample();
        }
        let mut out = BytesMut::new();
        self.uplink.fill(&mut out, self.at());
        if out.is_empty() {
            return false;
        }
        self.is_black_hole |= self.now - active_at > self.nat;
        self.active_at = Some(self.now);
        while !out.is_empty() {
            let packet = out.split_to(2 + usize::from(out[1]));
            if packet[0] == 0xc0 {
                self.pings += 1;
            }
            if self.is_black_hole {
                self.unacked += packet.len();
            } else {
                self.answer(&packet);
            }
        }
        true
    }

    fn answer(&mut self, packet: &[u8]) {
        let reply = match packet[0] >> 4 {
            1 => return self.log_in(packet),
            3 if packet[0] & 6 != 0 => {
                self.arrived += 1;
                let id = 4 + usize::from(packet[3]);
                vec![0x40, 2, packet[id], packet[id + 1]]
            }
            12 => vec![0xd0, 0],
            _ => return,
        };
        self.uplink.handle_input(&mut reply[..].into(), self.at());
    }

    fn log_in(&mut self, connect: &[u8]) {
        let address = self.uplink.link.address();
        self.logins.push(Login { at: self.now, address, is_clean: connect[9] & 2 != 0 });
        let is_too_long = u16::from_be_bytes([connect[10], connect[11]]) > self.keep_alive_max;
        let [high, low] = self.keep_alive_max.to_be_bytes();
        let reply = match (self.answers[address], connect[8]) {
            (Answer::Accepts, 5) => vec![0x20, 6, 0, 0, 3, 0x13, high, low],
            (Answer::Accepts, _) => vec![0x20, 2, 0, if is_too_long { 2 } else { 0 }],
            (Answer::Rejects(code), 4) => vec![0x20, 2, 0, code],
            (Answer::Rejects(code), _) => vec![0x20, 3, 0, code, 0],
            _ => return self.uplink.handle_lost("closed".into(), self.at()),
        };
        self.uplink.handle_input(&mut reply[..].into(), self.at());
    }

    /// How long it takes until the link is up.
    fn time_until_up(&mut self) -> u64 {
        let began = self.now;
        while !self.is_up() {
            assert!(self.now < began + DAY, "{:?}", self.status());
            self.run(SECOND);
        }
        self.now - began
    }
}

#[test]
#[ignore = "slow"]
fn a_month_of_idling_costs_as_little_as_the_nat_allows() {
    for (nat_secs, ping_secs, bytes_max) in
        [(86_400, 860, 700_000), (600, 580, 1_100_000), (300, 285, 2_100_000), (30, 25, 22_500_000)]
    {
        let mut site = Site::behind_nat(nat_secs);
        site.run(HOUR);
        assert!(site.logins.len() <= if nat_secs > 55 { 2 } else { 4 }, "{nat_secs}: {:?}", site.logins);
        assert_eq!(site.status().ping_interval_s, Some(ping_secs));
        let bytes = site.run(MONTH);
        assert!(bytes <= bytes_max && site.logins.len() <= 12, "{nat_secs}: {bytes}, {:?}", site.logins);
    }
}

#[test]
fn an_alarm_after_any_pause_arrives_at_once_when_the_interval_is_found_and_after_a_restart() {
    let mut site = Site::behind_nat(300);
    site.run(25 * MINUTE);
    let mut restarted = Site { nat: site.nat, ..Site::new(site.config.clone(), &[Answer::Accepts]) };
    for (site, connections) in [(&mut site, 2), (&mut restarted, 1)] {
        for secs in [10, 280, 310, 570, 1_000] {
            site.run(secs * SECOND);
            assert!(site.alarm(), "after {secs} s");
        }
        assert_eq!(site.logins.len(), connections);
    }
}

#[test]
fn the_interval_follows_a_nat_that_changes_in_either_direction() {
    let mut site = Site::behind_nat(86_400);
    site.run(DAY);
    site.nat = 120 * SECOND;
    site.run(HOUR);
    assert_eq!((site.status().ping_interval_s, site.logins.len()), (Some(110), 4));
    site.run(MONTH);
    site.nat = u64::MAX;
    site.run(8 * DAY);
    assert_eq!(site.status().ping_interval_s, Some(860));
}

#[test]
fn an_outage_is_not_taken_for_a_nat_for_long() {
    let mut site = Site::behind_nat(86_400);
    site.run(5 * MINUTE);
    site.is_black_hole = true;
    site.run(10 * MINUTE);
    assert_eq!(site.status().ping_interval_s, Some(110), "during the search it looks like one");
    site.run(2 * HOUR);
    for _ in 0..5 {
        assert_eq!(site.status().ping_interval_s, Some(860));
        site.is_black_hole = true;
        site.run(HOUR);
    }
}

#[test]
#[ignore = "slow"]
fn days_of_short_connections_leave_frequent_pings_for_an_hour_only() {
    for secs in [30, 120] {
        let mut site = Site::behind_nat(86_400);
        while site.now < 2 * DAY {
            site.time_until_up();
            site.run(secs * SECOND);
            site.uplink.handle_lost("reset".into(), site.at());
        }
        site.run(2 * HOUR);
        assert_eq!(site.status().ping_interval_s, Some(860), "{secs}");
    }
}

#[test]
fn readings_need_no_pings_between_them_and_their_outages_say_nothing_about_a_nat() {
    for secs in [1, 20, 60, 200] {
        let mut site = Site::behind_nat(300);
        for reading in 1..=400 {
            site.is_black_hole |= reading % 100 == 0;
            site.publish();
            site.run(secs * SECOND);
        }
        assert!(site.pings <= 5, "{secs}: {} pings", site.pings);
        assert_eq!(site.status().ping_interval_s, Some(860), "{secs}");
    }
}

#[test]
fn a_central_broker_may_cap_or_reject_a_long_keep_alive() {
    for (protocol, logins) in [(MqttVersion::V5, 1), (MqttVersion::V4, 3)] {
        let mut site = Site::new(LinkConfig { protocol, ..auto() }, &[Answer::Accepts]);
        site.keep_alive_max = 300;
        site.run(HOUR);
        assert_eq!((site.status().ping_interval_s, site.logins.len()), (Some(225), logins));
        assert_eq!(site.run(225 * MINUTE), 60 * PING_BYTES);
    }
}

#[test]
fn a_keep_alive_is_shortened_after_a_lasting_rejection_too_and_grows_back() {
    let mut site = Site::new(LinkConfig { protocol: MqttVersion::V4, ..auto() }, &[Answer::Rejects(4)]);
    site.keep_alive_max = 300;
    site.run(3 * HOUR);
    site.answers[0] = Answer::Accepts;
    assert!(site.time_until_up() <= 16 * MINUTE);
    site.run(HOUR);
    assert_eq!(site.status().ping_interval_s, Some(225));
    site.keep_alive_max = u16::MAX;
    site.uplink.handle_closed("closed".into(), site.at());
    site.run(HOUR);
    assert_eq!(site.status().ping_interval_s, Some(860));
}

#[test]
fn an_orderly_close_counts_as_an_idle_timeout_only_if_it_repeats() {
    let mut site = Site::behind_nat(86_400);
    for ping_secs in [860, 55] {
        site.time_until_up();
        site.run(100 * SECOND);
        site.uplink.handle_closed("closed".into(), site.at());
        assert_eq!(site.status().ping_interval_s, Some(ping_secs));
    }
}

/// For how many seconds a connection survives that carries nothing any more, while `each_second` changes what
/// the kernel says. Before that TCP has recovered from a loss, or not.
fn survives(
    is_lossy: bool,
    timeout_millis: u64,
    has_message: bool,
    each_second: fn(&mut TcpProgress),
) -> u64 {
    let mut site = Site::new(config(100, 0), &[Answer::Accepts]);
    site.tcp.timeout_millis = timeout_millis;
    site.run(SECOND);
    if is_lossy {
        site.tcp.retransmitted += 1;
    }
    site.sample();
    site.tcp.delivered += 1;
    site.sample();
    // Until the first ping is due.
    site.run(43 * SECOND);
    site.is_black_hole = true;
    site.run(if has_message { 0 } else { SECOND });
    has_message.then(|| site.publish());
    let is_alive = |_: &u64| {
        each_second(&mut site.tcp);
        site.run(SECOND);
        site.is_up()
    };
    (0..200).take_while(is_alive).count() as u64 + 1
}

#[test]
fn a_lossy_uplink_gets_the_time_that_tcp_needs_and_a_black_hole_does_not() {
    let retransmits: fn(&mut TcpProgress) = |tcp| tcp.retransmitted += 1;
    for has_message in [true, false] {
        assert_eq!(survives(false, 4_000, has_message, retransmits), 20, "it has never recovered");
        assert_eq!(survives(true, 300, has_message, retransmits), 20, "on a short round trip it would have");
        assert!((64..=66).contains(&survives(true, 4_000, has_message, retransmits)));
        assert!((80..=82).contains(&survives(true, 60_000, has_message, retransmits)));
    }
    assert_eq!(survives(false, 300, true, |tcp| tcp.delivered += 1), 201, "bytes arrive behind a gap");
}
