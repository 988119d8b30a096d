//! Each kind of thing that clients can make the broker keep, asked for several times beyond its limit.

use tidegate_model::Protocol::{Mqtt, Stomp};
use tidegate_model::{ConnId, Random};

use crate::packets::{
    EXPIRES, KEPT, ONE_AT_A_TIME, QOS_1, QOS_2, RETAIN, TAKES_ALIASES, alias, connect, connect_with_will,
    overlapped_topic, overlapping_filters, publish, subscribe, user_properties,
};
use crate::rig::Rig;

/// Makes things of one kind. Sizes come from the seed.
pub type Load = fn(&mut Rig, &mut Random);

pub const STOMP_CONNECT: &[u8] = b"CONNECT\naccept-version:1.2\nhost:a\n\n\0";

/// A size up to `most`, small as often as large.
fn size(random: &mut Random, most: usize) -> usize {
    let bits = random.between(0, u64::from(most.ilog2()));
    random.between(1 << bits, (2 << bits).min(most as u64)) as usize
}

/// Kept sessions that do something and go offline.
fn visit(rig: &mut Rig, name: &str, count: usize, mut act: impl FnMut(&mut Rig, ConnId, usize)) {
    for n in 0..count {
        if let Some(conn) = rig.open(Mqtt, &connect(&format!("{name}-{n}"), KEPT)) {
            act(rig, conn, n);
            rig.close(conn);
        }
    }
}

pub fn sessions(rig: &mut Rig, _: &mut Random) {
    for n in 0..2_500 {
        // The longest identifier that costs nothing extra.
        if let Some(conn) = rig.open(Mqtt, &connect(&format!("{n:0128}"), KEPT)) {
            rig.close(conn);
        }
    }
}

pub fn connections(rig: &mut Rig, _: &mut Random) {
    for n in 0..300 {
        rig.open(Mqtt, &connect(&format!("idle-{n}"), &[]));
        rig.open(Stomp, STOMP_CONNECT);
    }
}

pub fn long_names(rig: &mut Rig, random: &mut Random) {
    let name = "n".repeat(random.between(4_000, 8_000) as usize);
    visit(rig, &name, 1_000, |_, _, _| {});
}

pub fn wills(rig: &mut Rig, random: &mut Random) {
    let payload = "w".repeat(size(random, 30_000));
    let properties = user_properties(size(random, 128));
    for n in 0..2_000 {
        let conn = rig.open(Mqtt, &connect_with_will(&format!("will-{n}"), &payload, &properties));
        if let Some(conn) = conn {
            rig.close(conn);
        }
    }
}

pub fn topic_aliases(rig: &mut Rig, random: &mut Random) {
    let topic = "t".repeat(size(random, 200) + 40);
    let name = |n: usize| format!("alias-{n}");
    let clients: Vec<_> =
        (0..400).filter_map(|n| rig.open(Mqtt, &connect(&name(n), TAKES_ALIASES))).collect();
    for (n, conn) in clients.into_iter().enumerate() {
        let messages = (1..=32).flat_map(|k| publish(0, 0, &format!("{n}/{k}/{topic}"), &alias(k), b""));
        rig.send(conn, &subscribe([format!("{n}/#")]).into_iter().chain(messages).collect::<Vec<u8>>());
    }
}

pub fn unreleased_qos2(rig: &mut Rig, random: &mut Random) {
    unreleased_qos2_by(rig, random, 1_000);
}

/// Each client sends `burst` messages at a time.
pub fn unreleased_qos2_by(rig: &mut Rig, random: &mut Random, burst: usize) {
    let count = random.between(300, 1_000) as u16;
    let messages: Vec<_> = (1..=count).map(|id| publish(QOS_2, id, "nobody", &[], b"")).collect();
    visit(rig, "qos2", 120, |rig, conn, _| {
        _ = messages.chunks(burst).all(|few| rig.send(conn, &few.concat()))
    });
}

/// The lists of operations, of waiting answers and of effects keep the size of the largest batch. All
/// clients share them.
pub fn bursts(rig: &mut Rig, _: &mut Random) {
    let messages: Vec<u8> = (1..=1_000).flat_map(|id| publish(QOS_1, id, "$queue/burst", &[], b"")).collect();
    visit(rig, "burst", 20, |rig, conn, _| _ = rig.send(conn, &messages));
}

/// Each queued message has a list of its own, with the identifiers of all subscriptions.
pub fn subscription_identifiers(rig: &mut Rig, _: &mut Random) {
    subscription_identifiers_for(rig, &[KEPT, ONE_AT_A_TIME].concat());
}

/// The consumer connects with these properties.
pub fn subscription_identifiers_for(rig: &mut Rig, properties: &[u8]) {
    let consumer = rig.open(Mqtt, &connect("overlaps", properties));
    if let Some(conn) = consumer {
        rig.send(conn, &subscribe(overlapping_filters()));
    }
    visit(rig, "overlapped", 20, |rig, conn, n| {
        let ids = (1..=30).map(|id| n as u16 * 30 + id);
        rig.send(
            conn,
            &ids.flat_map(|id| publish(QOS_1, id, &overlapped_topic(id), &[], b"")).collect::<Vec<u8>>(),
        );
    });
}

/// Consumers take all messages of their queues and leave without acknowledging any. The counts take half of
/// the pool, and the queues themselves less than a quarter.
pub fn redelivery_counts(rig: &mut Rig, _: &mut Random) {
    for n in 0..150 {
        let queue = format!("$queue/returns-{n}");
        let messages = (1..=400).flat_map(|id| publish(QOS_1, id, &queue, &[], b""));
        let Some(conn) = rig.open(Mqtt, &connect("returns", &[])) else { continue };
        rig.send(conn, &subscribe([queue.clone()]).into_iter().chain(messages).collect::<Vec<u8>>());
        rig.close(conn);
    }
}

pub fn unacknowledged_deliveries(rig: &mut Rig, random: &mut Random) {
    let consumers: Vec<_> =
        (0..60).filter_map(|n| rig.open(Mqtt, &connect(&format!("slow-{n}"), KEPT))).collect();
    for conn in &consumers {
        rig.send(*conn, &subscribe(["work".to_owned()]));
    }
    let count = random.between(520, 1_000) as u16;
    let messages: Vec<u8> = (1..=count).flat_map(|id| publish(QOS_1, id, "work", &[], b"")).collect();
    visit(rig, "busy", 1, |rig, conn, _| _ = rig.send(conn, &messages));
    for conn in consumers {
        rig.close(conn);
    }
}

fn subscribe_all(rig: &mut Rig, random: &mut Random, total: usize, filter: impl Fn(usize, usize) -> String) {
    let each = size(random, 500).max(total / 2_000);
    visit(rig, "subscriber", total / each, |rig, conn, n| {
        rig.send(conn, &subscribe((0..each).map(|k| filter(n, k))));
    });
}

pub fn subscriptions(rig: &mut Rig, random: &mut Random) {
    let tail = "s".repeat(size(random, 300));
    subscribe_all(rig, random, 12_000, |n, k| format!("{n}/{k}/{tail}"));
}

pub fn equal_subscriptions(rig: &mut Rig, random: &mut Random) {
    subscribe_all(rig, random, 12_000, |n, k| format!("{}/{k}/#", n / 2));
}

pub fn deep_subscriptions(rig: &mut Rig, random: &mut Random) {
    // Each second filter makes a node of every level of the one before.
    let levels = "/a".repeat(size(random, 120));
    subscribe_all(rig, random, 8_000, |n, k| format!("{n}-{}{levels}/{k}", k / 2));
}

pub fn shared_subscriptions(rig: &mut Rig, random: &mut Random) {
    let tail = "s".repeat(size(random, 300));
    subscribe_all(rig, random, 8_000, |n, k| format!("$share/g/{n}/{k}/{tail}"));
}

fn publish_all(rig: &mut Rig, count: usize, message: impl Fn(usize) -> Vec<u8>) {
    visit(rig, "publisher", 1, |rig, conn, _| {
        _ = rig.send(conn, &(0..count).flat_map(&message).collect::<Vec<u8>>())
    });
}

pub fn named_queues(rig: &mut Rig, random: &mut Random) {
    let name = "q".repeat(size(random, 4_000));
    publish_all(rig, 4_000, |n| publish(0, 0, &format!("$queue/{n}{name}"), &[], b""));
}

pub fn retained(rig: &mut Rig, random: &mut Random) {
    let tail = "r".repeat(size(random, 100));
    let payload = vec![b'x'; size(random, 100)];
    let properties = if random.percent(50) { EXPIRES } else { &[] };
    publish_all(rig, 12_000, |n| publish(RETAIN, 0, &format!("{n:05}{tail}"), properties, &payload));
}

pub fn retained_with_properties(rig: &mut Rig, random: &mut Random) {
    let properties = user_properties(size(random, 128));
    publish_all(rig, 6_000, |n| publish(RETAIN, 0, &format!("p/{n}"), &properties, b"x"));
}

pub fn routes(rig: &mut Rig, random: &mut Random) {
    subscriptions(rig, random);
    let tail = "t".repeat(size(random, 300));
    publish_all(rig, 20_000, |n| publish(0, 0, &format!("route/{}/{tail}", n / 3), &[], b""));
}

fn stomp_subscriptions(rig: &mut Rig, each: usize, headers: impl Fn(usize) -> String) {
    for _ in 0..100 {
        let frames: String = (0..each).map(|k| format!("SUBSCRIBE\nid:{k}\n{}\n\n\0", headers(k))).collect();
        let conn = rig.open(Stomp, STOMP_CONNECT);
        if let Some(conn) = conn {
            rig.send(conn, frames.as_bytes());
        }
    }
}

fn selector(random: &mut Random) -> String {
    format!("selector:a{}>1", "+a".repeat(random.between(500, 1_500) as usize))
}

pub fn selectors_on_topics(rig: &mut Rig, random: &mut Random) {
    let selector = selector(random);
    stomp_subscriptions(rig, 2, |_| format!("destination:/topic/a\n{selector}"));
}

pub fn selectors_on_queues(rig: &mut Rig, random: &mut Random) {
    let selector = selector(random);
    stomp_subscriptions(rig, 2, |_| format!("destination:/queue/a\n{selector}"));
}

pub fn stomp_subscribers(rig: &mut Rig, random: &mut Random) {
    let kind = if random.percent(50) { "topic" } else { "queue" };
    stomp_subscriptions(rig, random.between(100, 300) as usize, |k| format!("destination:/{kind}/{}", k % 7));
}

fn stomp_begin(rig: &mut Rig, connections: usize, each: usize, name: &str) {
    let frames: String =
        (0..each).map(|k| format!("BEGIN\ntransaction:{k}{name}\nxid:{name}\n\n\0")).collect();
    for _ in 0..connections {
        rig.open(Stomp, STOMP_CONNECT).into_iter().for_each(|conn| _ = rig.send(conn, frames.as_bytes()));
    }
}

pub fn stomp_transactions(rig: &mut Rig, random: &mut Random) {
    stomp_begin(rig, 300, 16, &"t".repeat(size(random, 4_000)));
}

/// It is never refused, so it must fit into what a connection and its session count for.
pub fn one_stomp_transaction_each(rig: &mut Rig, _: &mut Random) {
    stomp_begin(rig, 500, 1, &"t".repeat(63));
}

/// The broker's window does not bound messages of QoS 0, but a STOMP client may have to acknowledge them.
pub fn stomp_unacknowledged_qos0(rig: &mut Rig, _: &mut Random) {
    let Some(publisher) = rig.open(Mqtt, &connect("sensor", &[])) else { return };
    for n in 0..150 {
        let Some(conn) = rig.open(Stomp, STOMP_CONNECT) else { continue };
        rig.send(conn, format!("SUBSCRIBE\nid:1\ndestination:/topic/r{n}\nack:client\n\n\0").as_bytes());
        rig.send(publisher, &publish(0, 0, &format!("r{n}"), &[], b"").repeat(600));
        if rig.hub.is_ending(conn) {
            rig.close(conn);
        }
    }
}

/// All of them. Those that make the most sessions come last.
pub const ALL: [Load; 21] = [
    unacknowledged_deliveries,
    unreleased_qos2,
    bursts,
    subscription_identifiers,
    retained,
    retained_with_properties,
    selectors_on_topics,
    selectors_on_queues,
    stomp_subscribers,
    stomp_transactions,
    topic_aliases,
    named_queues,
    shared_subscriptions,
    deep_subscriptions,
    equal_subscriptions,
    subscriptions,
    routes,
    long_names,
    wills,
    connections,
    sessions,
];
