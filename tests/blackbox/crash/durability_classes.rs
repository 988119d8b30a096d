//! Topics of all kinds of safety that wait for one session: what a kill takes of each, and what a stop does.
//!
//! `TIDEGATE_KIND_KILLS` sets the number of kills.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Packet, Random, SHORT, Version};

const CONFIG: &str = r#"
[[topic_rule]]
filter = "kinds/group"
durability = "group"
within = "20ms"

[[topic_rule]]
filter = "kinds/relaxed"
durability = "relaxed"
within = "200ms"
"#;

/// The topics, and within which time what was acknowledged last may be lost.
const KINDS: [(&str, Option<Duration>); 3] =
    [("kinds/sync", None), ("kinds/group", None), ("kinds/relaxed", Some(Duration::from_millis(200)))];

/// Unacknowledged messages of each publisher.
const WINDOW: usize = 10;

/// Longest time between a start and the kill, in milliseconds.
const LIFE_MS: u64 = 400;

/// A message of this round.
struct Sent {
    at: Instant,
    /// When its publisher had heard that it was accepted.
    heard: Option<Instant>,
}

/// Publishes messages that are numbered from `first` on until the gateway is gone.
fn publish(address: SocketAddr, topic: &str, first: u64) -> Vec<Sent> {
    let mut all = vec![];
    let mut open = BTreeMap::new();
    let Ok(mut client) = Login::fresh(Version::V5, &topic.replace('/', "-")).open(address) else {
        return all;
    };
    loop {
        while open.len() < WINDOW {
            let number = first + all.len() as u64;
            let message = Message { id: client.next_id(), ..Message::new(topic, number.to_string(), 1) };
            open.insert(message.id, all.len());
            all.push(Sent { at: Instant::now(), heard: None });
            if client.send(&message).is_err() {
                return all;
            }
        }
        match client.poll(SHORT) {
            Ok(Some(Packet::Puback { id, reason })) => {
                assert!(reason < 0x80, "{topic}: PUBACK 0x{reason:02x}");
                all[open.remove(&id).expect("it was sent")].heard = Some(Instant::now());
            }
            Ok(None) => {}
            // DISCONNECT, or the end of the connection.
            Ok(Some(_)) | Err(_) => return all,
        }
    }
}

/// What waits for the consumer after this round, by topic; what it took before may come again.
fn take_all(gateway: &Gateway, round: u64, firsts: &BTreeMap<&str, u64>) -> BTreeMap<String, Vec<u64>> {
    let end = format!("end of round {round}");
    let mut witness = Login::fresh(Version::V5, "witness").open(gateway.address()).unwrap();
    witness.publish(&Message::new("kinds/end", &end, 1)).unwrap();
    let mut consumer = Login::persistent(Version::V5, "consumer").open(gateway.address()).unwrap();
    assert!(consumer.connack.session_present);
    let mut found: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for message in consumer.messages_until(&end).unwrap() {
        let Some(first) = firsts.get(&*message.topic) else { continue };
        let number: u64 = message.text().parse().unwrap();
        if number >= *first {
            found.entry(message.topic).or_default().push(number);
        }
    }
    consumer.disconnect().unwrap();
    found
}

/// Compares what was sent with what is there; returns how many acknowledged messages are lost.
fn judge(topic: &str, within: Option<Duration>, sent: &[Sent], found: &[u64], first: u64) -> usize {
    assert!(
        found.iter().copied().eq(first..first + found.len() as u64),
        "{topic}: from {first} on came {found:?}"
    );
    let lost = || sent[found.len()..].iter().filter_map(|sent| Some((sent.at, sent.heard?)));
    let Some(first_heard) = lost().map(|(_, heard)| heard).min() else { return 0 };
    let within =
        within.unwrap_or_else(|| panic!("{topic}: {} acknowledged messages are lost", lost().count()));
    let last_sent = lost().map(|(at, _)| at).max().expect("there is one");
    let span = last_sent.saturating_duration_since(first_heard);
    assert!(span <= within, "{topic}: what was acknowledged in {span:?} is lost");
    lost().count()
}

#[test]
fn a_kill_takes_of_relaxed_topics_what_was_acknowledged_last_and_nothing_of_others() {
    let mut random = Random::for_test("kinds");
    let kills: u64 = std::env::var("TIDEGATE_KIND_KILLS").map_or(6, |text| text.parse().unwrap());
    let mut gateway =
        GatewayOptions::new().config(CONFIG).set("store.ring=1MiB").set("limits.packet_max=64KiB").start();
    let login = Login::persistent(Version::V5, "consumer");
    login.open(gateway.address()).unwrap().subscribe("kinds/#", 1).unwrap();
    let mut firsts: BTreeMap<&str, u64> = KINDS.map(|(topic, _)| (topic, 0)).into();
    let mut acknowledged = 0;
    let mut lost = 0;
    for round in 0..kills {
        let stops = round % 5 == 4;
        let address = gateway.address();
        let life = random.below(LIFE_MS);
        let sent = std::thread::scope(|scope| {
            let publishers = KINDS.map(|(topic, _)| {
                let first = firsts[topic];
                scope.spawn(move || publish(address, topic, first))
            });
            std::thread::sleep(Duration::from_millis(life));
            if stops {
                assert!(gateway.stop().success());
            } else {
                gateway.kill();
            }
            publishers.map(|publisher| publisher.join().unwrap())
        });
        gateway.restart();
        let found = take_all(&gateway, round, &firsts);
        for ((topic, within), sent) in KINDS.into_iter().zip(&sent) {
            let numbers = found.get(topic).map_or(&[][..], |numbers| numbers);
            let may_lose = if stops { None } else { within };
            lost += judge(topic, may_lose, sent, numbers, firsts[topic]);
            acknowledged += sent.iter().filter(|sent| sent.heard.is_some()).count();
            *firsts.get_mut(topic).unwrap() += sent.len() as u64;
        }
    }
    eprintln!(
        "{kills} kills and stops: of {acknowledged} acknowledged messages {lost} relaxed ones are lost"
    );
    assert!(acknowledged > 0 && (kills < 100 || lost > 0), "the kills come at all moments");
}
