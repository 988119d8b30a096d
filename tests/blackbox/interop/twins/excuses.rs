//! The differences that `docs/reference/mosquitto-differences.md` lists, and a rare one of the login. No
//! other is excused.

use tidegate_mqtt::ReasonCode;

use super::compare::{Difference, Kind};
use super::record::{Ending, Record, Sent};
use super::site::{Setup, Side, Site, WillKind};
use crate::harness::{Packet, pages};

/// Words from the manual's sentence.
pub type Excuse = &'static str;

const WILL_AT_TAKEOVER: Excuse = "takes over its own persistent session";
const WILL_AT_SESSION_END: Excuse = "A will's delay ends with its session";
const WILL_AT_STOP: Excuse = "A restart of the gateway publishes no will";
const DELAY_AT_STOP: Excuse = "A restart does not end a will's delay";
const PREDECESSOR: Excuse = "the values of a replaced gateway";
const UNPACKERS_COPY: Excuse = "until the deletion arrives";
const HOURLY_REPLAY: Excuse = "asks for retained messages at most once an hour";
const NOT_SENT_BACK: Excuse = "never sends back an inbound retained message";
const PAUSED_RESEND: Excuse = "pauses between two resends";
const DISCONNECT_AT_TAKEOVER: Excuse = "gets DISCONNECT 0x8E";
const COMMAND_IN_GAP: Excuse = "ends its subscription to a `both` topic for a moment";
pub const SECOND_LOGIN: Excuse = "tries the configured login once more";

const WHAT_DIFFERS: &[Excuse] = &[
    WILL_AT_TAKEOVER,
    WILL_AT_SESSION_END,
    WILL_AT_STOP,
    DELAY_AT_STOP,
    PREDECESSOR,
    UNPACKERS_COPY,
    HOURLY_REPLAY,
    NOT_SENT_BACK,
    PAUSED_RESEND,
    COMMAND_IN_GAP,
    DISCONNECT_AT_TAKEOVER,
];

pub fn find(site: &Site, difference: Difference, record: &Record) -> Option<Excuse> {
    let sent = &record.sent[difference.number];
    if let Some(excuse) = for_will(site, sent, difference.kind) {
        return Some(excuse);
    }
    match (difference.kind, sent.from, difference.side) {
        (Kind::Missing | Kind::NotRetained, Side::Central, Side::Central) => {
            (sent.retain && sent.forgotten).then_some(NOT_SENT_BACK)
        }
        // Both brokers have lost it, one after the other.
        (Kind::Missing | Kind::NotRetained, Side::Central, Side::Local)
            if sent.forgotten && sent.replaced =>
        {
            sent.retain.then_some(NOT_SENT_BACK)
        }
        (Kind::Missing | Kind::NotRetained, Side::Central, Side::Local) => {
            let needs_replay = sent.retain && sent.in_outage && (sent.qos == 0 || record.central_losses > 0);
            (site.setup == Setup::InitMetered && needs_replay).then_some(HOURLY_REPLAY)
        }
        (Kind::Missing | Kind::NotRetained, Side::Local, _) if sent.missed_resend => Some(PAUSED_RESEND),
        (Kind::Missing | Kind::NotRetained, Side::Local, Side::Central)
            if sent.forgotten_after_replacement =>
        {
            (sent.retain && site.bridge.has_both()).then_some(PREDECESSOR)
        }
        (Kind::Missing | Kind::NotRetained, Side::Local, Side::Central) => {
            (sent.needs_resend() && record.is_resend_late()).then_some(PAUSED_RESEND)
        }
        (Kind::NotDeleted, Side::Local, Side::Central) if site.setup == Setup::InitMetered => {
            (sent.forgotten && record.waiting_deletions.contains(&sent.topic)).then_some(UNPACKERS_COPY)
        }
        _ => None,
    }
}

/// For a message that was published just when tidegate's bridge sent an UNSUBSCRIBE.
pub fn for_gap(site: &Site, difference: Difference, record: &Record) -> Option<Excuse> {
    let is_inbound = record.sent[difference.number].from == Side::Central && difference.side == Side::Local;
    let is_missed = matches!(difference.kind, Kind::Missing | Kind::NotRetained);
    (is_inbound && is_missed && site.bridge.has_both() && record.central_losses > 0).then_some(COMMAND_IN_GAP)
}

/// For a packet of a kind that only tidegate has sent.
pub fn for_packet(packet: &Packet) -> Option<Excuse> {
    let at_takeover = Packet::Disconnect { reason: ReasonCode::SessionTakenOver.byte() };
    (*packet == at_takeover).then_some(DISCONNECT_AT_TAKEOVER)
}

fn for_will(site: &Site, sent: &Sent, kind: Kind) -> Option<Excuse> {
    let (device, ending) = sent.will?;
    let device = &site.devices[device];
    let is_delayed = device.will == Some(WillKind::Delayed);
    match (kind, ending) {
        (Kind::Missing, Ending::GatewayStopped) => Some(WILL_AT_STOP),
        (Kind::Missing, Ending::Lost) if is_delayed && device.persistent && sent.met_restart => {
            Some(DELAY_AT_STOP)
        }
        (Kind::Surplus(1), Ending::TakenOver) if device.persistent && !is_delayed => Some(WILL_AT_TAKEOVER),
        (Kind::Surplus(1), _) if is_delayed && !device.persistent => Some(WILL_AT_SESSION_END),
        _ => None,
    }
}

#[test]
fn each_excuse_is_a_sentence_of_the_manual() {
    let page =
        pages().into_iter().find(|page| page.name == "docs/reference/mosquitto-differences.md").unwrap();
    for excuse in WHAT_DIFFERS {
        assert!(page.text.contains(excuse), "the manual lacks: {excuse}");
    }
    let reference =
        pages().into_iter().find(|page| page.name == "docs/reference/forwarding-details.md").unwrap();
    assert!(
        reference.section("Fallbacks of the login").contains(SECOND_LOGIN),
        "the reference lacks: {SECOND_LOGIN}"
    );
}
