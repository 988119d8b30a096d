//! A filter that a wider one of higher QoS covers.

use tidegate_model::Qos;

use super::*;
use crate::config::pack::PackConfig;

const WIDE: &str = "cmnd/#";
const NARROW: &str = "cmnd/door/#";

fn rule(filter: &str, qos: Qos) -> Rule {
    Rule { filter: filter.into(), qos, retain: false, ..Rule::default() }
}

fn overlapping() -> LinkConfig {
    LinkConfig { inbound: vec![rule(NARROW, Qos::AtMostOnce), rule(WIDE, Qos::AtLeastOnce)], ..config(0) }
}

/// A central broker without Subscription Identifiers that keeps the bridge's session.
#[derive(Default)]
struct Central {
    subscriptions: BTreeMap<String, u8>,
    forbidden: Vec<&'static str>,
    /// Whether it closes the connection at a forbidden filter, instead of rejecting that in its SUBACK.
    closes: bool,
    /// The filters that the bridge reports as rejected.
    reported: BTreeSet<String>,
}

impl Central {
    /// Accepts connections until one stays.
    fn connect(&mut self, session: &mut MqttClient) {
        for _ in 0..10 {
            open(session, 0);
            self.send(session, &[0x20, 5, 1, 0, 2, 0x29, 0], 0);
            if self.serve(session, 0) {
                return;
            }
            session.lost("closed".into(), Mono(0));
        }
        panic!("no connection stays");
    }

    /// Responds until the bridge has no more requests. `false`: it closes the connection.
    fn serve(&mut self, session: &mut MqttClient, now: u64) -> bool {
        for _ in 0..20 {
            let Some((kind, body)) = written(session).into_iter().find(|(kind, _)| *kind != 0xc0) else {
                return true;
            };
            let mut codes = Vec::new();
            let mut rest = &body[3..];
            while let [_, length, tail @ ..] = rest {
                let (name, tail) = tail.split_at(usize::from(*length));
                let name = std::str::from_utf8(name).unwrap();
                rest = &tail[usize::from(kind == 0x82)..];
                if kind == 0xa2 {
                    self.subscriptions.remove(name);
                    codes.push(0);
                } else if !self.forbidden.contains(&name) {
                    self.subscriptions.insert(name.to_owned(), tail[0] & 3);
                    codes.push(tail[0] & 3);
                } else if self.closes {
                    return false;
                } else {
                    codes.push(0x87);
                }
            }
            let head = [kind + 0x0e, 3 + codes.len() as u8, body[0], body[1], 0];
            self.send(session, &[&head, &codes[..]].concat(), now);
        }
        panic!("the requests do not end");
    }

    fn send(&mut self, session: &mut MqttClient, packet: &[u8], now: u64) {
        for outcome in receive(session, packet, now) {
            match outcome {
                UpstreamOutcome::FilterRejected { filter, .. } => drop(self.reported.insert(filter)),
                UpstreamOutcome::FilterGranted(filter) => drop(self.reported.remove(&filter)),
                _ => {}
            }
        }
    }

    fn filters(&self) -> Vec<&str> {
        self.subscriptions.keys().map(String::as_str).collect()
    }
}

#[test]
fn a_covered_filter_leaves_a_session_that_has_it() {
    let mut central = Central { subscriptions: [(NARROW.into(), 0)].into(), ..Central::default() };
    central.connect(&mut MqttClient::new(overlapping()));
    assert_eq!(central.filters(), [WIDE]);
}

#[test]
fn a_covered_filter_is_subscribed_for_as_long_as_the_wider_one_is_rejected() {
    for closes in [false, true] {
        for (forbidden, granted) in [(vec![WIDE], &[NARROW][..]), (vec![WIDE, NARROW], &[])] {
            let mut session = MqttClient::new(overlapping());
            let mut central = Central { forbidden, closes, ..Central::default() };
            for _ in 0..2 {
                central.connect(&mut session);
                assert_eq!(central.filters(), granted, "closes: {closes}");
                assert_eq!(Vec::from_iter(&central.reported), central.forbidden);
            }

            central.forbidden.clear();
            session.handle_timeout(Mono(HOUR));
            central.serve(&mut session, HOUR);
            assert_eq!(central.filters(), [WIDE], "closes: {closes}");
            assert_eq!(central.reported, BTreeSet::new());
        }
    }
}

#[test]
fn a_filter_stays_unless_one_of_higher_qos_brings_all_its_messages() {
    let wide = || rule(WIDE, Qos::AtLeastOnce);
    for inbound in [
        vec![wide(), rule(NARROW, Qos::AtLeastOnce)],
        vec![wide(), rule("+/door/#", Qos::AtMostOnce)],
        vec![rule("#", Qos::AtLeastOnce), rule("$SYS/load", Qos::AtMostOnce)],
        vec![Rule { retain: true, ..rule(NARROW, Qos::AtMostOnce) }, wide()],
    ] {
        let mut central = Central::default();
        central.connect(&mut MqttClient::new(LinkConfig { inbound, ..config(0) }));
        assert_eq!(central.filters().len(), 2, "{:?}", central.filters());
    }
}

#[test]
fn the_receipt_topic_stays_beside_a_wider_filter() {
    let pack = Some(PackConfig { topic: "cmnd/pack".into(), ..PackConfig::default() });
    let mut central = Central::default();
    central.connect(&mut MqttClient::new(LinkConfig { pack, ..overlapping() }));
    assert_eq!(central.filters(), [WIDE, "cmnd/pack/receipt"]);
}

#[test]
fn two_rules_with_one_filter_subscribe_with_the_higher_qos() {
    let inbound = vec![rule(WIDE, Qos::AtLeastOnce), rule(WIDE, Qos::AtMostOnce)];
    let mut session = MqttClient::new(LinkConfig { inbound, ..config(0) });
    let mut central = Central { forbidden: vec![WIDE], ..Central::default() };
    central.connect(&mut session);

    central.forbidden.clear();
    central.connect(&mut session);
    assert_eq!(central.subscriptions, [(WIDE.into(), 1)].into());
}
