//! The differences that `docs/mosquitto.md` lists under "What differs". No other is excused.

use super::compare::{Difference, Kind};
use super::record::{Ending, Record};
use super::site::{Device, Setup, Side, Site, WillKind};
use crate::harness::pages;

/// Words from the manual's sentence.
pub type Excuse = &'static str;

const WILL_AT_TAKEOVER: Excuse = "takes over its own persistent session";
const WILL_AT_SESSION_END: Excuse = "A will's delay ends with its session";
const WILL_AT_STOP: Excuse = "A restart of the gateway publishes no will";
const HOURLY_REPLAY: Excuse = "asks for retained values at most once an hour";
const RETAIN_WITH_311: Excuse = "a live message comes down without its RETAIN flag";
const NOT_SENT_BACK: Excuse = "never sends back a retained value that came down";
const HOURLY_RESEND: Excuse = "resends the site's retained values at most once an hour";
pub const LATE_SUBSCRIPTION: Excuse = "subscribes to its `both` topics up to 60 seconds late";

const ALL: &[Excuse] = &[
    WILL_AT_TAKEOVER,
    WILL_AT_SESSION_END,
    WILL_AT_STOP,
    HOURLY_REPLAY,
    RETAIN_WITH_311,
    NOT_SENT_BACK,
    HOURLY_RESEND,
    LATE_SUBSCRIPTION,
];

pub fn find(site: &Site, difference: Difference, record: &Record) -> Option<Excuse> {
    let sent = &record.sent[difference.number];
    if let Some((device, ending)) = sent.will {
        return for_will(&site.devices[device], ending, difference.kind);
    }
    let speaks_311 = site.bridge.speaks_311();
    match (difference.kind, sent.from, difference.side) {
        // A consumer that subscribes later does not find it.
        (Kind::Missing, Side::Central, Side::Local) if speaks_311 && sent.met_cut && !sent.in_outage => {
            sent.retain.then_some(RETAIN_WITH_311)
        }
        (Kind::NotRetained, Side::Central, Side::Local) if speaks_311 && !sent.replayable => {
            Some(RETAIN_WITH_311)
        }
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
        (Kind::Missing | Kind::NotRetained, Side::Local, Side::Central) => {
            let needs_resend = sent.retain && sent.forgotten;
            (needs_resend && record.losses_before_resume > 1).then_some(HOURLY_RESEND)
        }
        _ => None,
    }
}

fn for_will(device: &Device, ending: Ending, kind: Kind) -> Option<Excuse> {
    let is_delayed = device.will == Some(WillKind::Delayed);
    match (kind, ending) {
        (Kind::Missing, Ending::GatewayStopped) => Some(WILL_AT_STOP),
        (Kind::Surplus(1), Ending::TakenOver) if device.persistent && !is_delayed => Some(WILL_AT_TAKEOVER),
        (Kind::Surplus(1), _) if is_delayed && !device.persistent => Some(WILL_AT_SESSION_END),
        _ => None,
    }
}

#[test]
fn each_excuse_is_a_sentence_of_the_manual() {
    let page = pages().into_iter().find(|page| page.name == "docs/mosquitto.md").unwrap();
    for excuse in ALL {
        assert!(page.section("What differs").contains(excuse), "the manual lacks: {excuse}");
    }
}
