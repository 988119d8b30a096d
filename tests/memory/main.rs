//! The stated worst case of memory against a counting allocator.
//!
//! Each load asks for far more of one kind of thing than small limits allow. Then hub and broker must take no
//! more than the parts of the sum that are to count this kind, and a start on the same store no more than the
//! run. A new kind of state needs a load in [`loads`]. The module `store` holds the store against its parts.
//! The sockets are not here: `soak::limits` measures the whole process.

mod backlogs;
mod loads;
mod packets;
mod packs;
mod rig;
#[cfg(feature = "simulation")]
mod store;

use tidegate_access::{RuleSet, Users};
use tidegate_broker::AccessRules;
use tidegate_model::limits::{CONNECTION_BYTES, SESSION_BYTES, WHOLE_DISK};
use tidegate_model::selector::Selector;
use tidegate_model::{BrokerConfig, ConnId, Durability, Protocol, Random, RecoveredState, TopicRule};

use loads::Load;
use rig::{Rig, memory_of, start};

const MIB: u64 = 1 << 20;
/// The store's part of a session: a place in its table of queues, which may be half empty.
const STORE_QUEUE_BYTES: u64 = 640;
/// The hub's spare buffers and lists, which do not grow with the load.
const BASE_BYTES: u64 = 256 << 10;

const SUBSCRIPTIONS_BYTES: u64 = 2 * MIB;
const RETAINED_BYTES: u64 = 2 * MIB;
const STATE_BYTES: u64 = 5 * MIB;
/// For the operations and answers of a burst of messages, which wait for the store: see [`loads::bursts`].
const WAITING_BYTES: u64 = 512 << 10;
const WINDOWS_BYTES: u64 = 128 << 10;

fn limits() -> BrokerConfig {
    BrokerConfig {
        connections_max: 500,
        sessions_max: 2_000,
        client_id_bytes_max: 10_000,
        session_state_bytes_max: STATE_BYTES,
        subscriptions_bytes_max: SUBSCRIPTIONS_BYTES,
        retained_bytes_max: RETAINED_BYTES,
        queue_memory_bytes_max: WINDOWS_BYTES,
        store_queue_bytes_max: WAITING_BYTES,
        ..BrokerConfig::default()
    }
}

/// Holds the rig's memory against its sessions, its connections and `parts_bytes`. Returns what
/// [`Rig::stop`] does.
fn assert_run_within(rig: Rig, parts_bytes: u64) -> (u64, RecoveredState) {
    let gauges = rig.hub.broker().gauges();
    let store = rig.store.applied.queues.len() as u64 * STORE_QUEUE_BYTES;
    let fixed = gauges.sessions as u64 * SESSION_BYTES + rig.hub.connections() as u64 * CONNECTION_BYTES;
    let (memory, recovered) = rig.stop();
    let stated = BASE_BYTES + fixed + parts_bytes;
    eprintln!("{} KiB of {} KiB, with {} sessions", (memory + store) >> 10, stated >> 10, gauges.sessions);
    assert!(memory + store <= stated, "{} bytes are more than the stated {stated}", memory + store);
    assert!(memory + store >= stated / 8, "the load is too small to show anything");
    (memory, recovered)
}

/// The same. Then it starts the rig again.
fn assert_within(rig: Rig, parts_bytes: u64) {
    let retained = rig.hub.broker().gauges().retained;
    let (memory, recovered) = assert_run_within(rig, parts_bytes);
    let (broker, peak) = start(&limits(), recovered);
    assert_eq!(broker.gauges().retained, retained);
    let restored = memory_of(broker);
    eprintln!(
        "a start takes {} KiB at most and {} KiB at its end, the run {} KiB",
        peak >> 10,
        restored >> 10,
        memory >> 10
    );
    assert!(restored <= memory + BASE_BYTES, "{restored} bytes after a start, {memory} before");
    // This allocator copies a table that is resized, where the system remaps it.
    assert!(peak <= memory + memory / 2 + BASE_BYTES, "{peak} bytes during a start, {memory} before");
}

fn check(name: &str, load: Load, parts_bytes: u64) {
    let mut rig = Rig::new(&limits());
    load(&mut rig, &mut Random::for_test(name));
    assert_within(rig, parts_bytes);
}

macro_rules! within {
    ($($load:ident: $parts_bytes:expr;)+) => {
        mod stays_within_its_part {
            use super::*;
            $(#[test]
            fn $load() {
                check(stringify!($load), loads::$load, $parts_bytes);
            })+
        }
    };
}

within! {
    sessions: 0;
    connections: 0;
    long_names: STATE_BYTES / 5 * 2;
    wills: STATE_BYTES / 5 * 2;
    topic_aliases: STATE_BYTES / 5 * 2 + SUBSCRIPTIONS_BYTES / 4;
    unreleased_qos2: STATE_BYTES / 5 + WAITING_BYTES;
    bursts: WAITING_BYTES;
    subscription_identifiers: SUBSCRIPTIONS_BYTES / 4 + WINDOWS_BYTES;
    redelivery_counts: SUBSCRIPTIONS_BYTES / 4 * 3 + WINDOWS_BYTES + WAITING_BYTES;
    unacknowledged_deliveries: STATE_BYTES / 5 * 2 + WINDOWS_BYTES;
    subscriptions: SUBSCRIPTIONS_BYTES;
    equal_subscriptions: SUBSCRIPTIONS_BYTES;
    deep_subscriptions: SUBSCRIPTIONS_BYTES;
    shared_subscriptions: SUBSCRIPTIONS_BYTES;
    named_queues: SUBSCRIPTIONS_BYTES + WINDOWS_BYTES;
    routes: SUBSCRIPTIONS_BYTES;
    selectors_on_topics: SUBSCRIPTIONS_BYTES;
    selectors_on_queues: SUBSCRIPTIONS_BYTES;
    stomp_subscribers: SUBSCRIPTIONS_BYTES;
    stomp_transactions: SUBSCRIPTIONS_BYTES;
    one_stomp_transaction_each: 0;
    stomp_unacknowledged_qos0: SUBSCRIPTIONS_BYTES;
    retained: RETAINED_BYTES + SUBSCRIPTIONS_BYTES / 8;
    retained_with_properties: RETAINED_BYTES + SUBSCRIPTIONS_BYTES / 8;
}

#[test]
#[ignore = "slow"]
fn all_kinds_together_stay_within_the_sum() {
    let mut rig = Rig::new(&limits());
    let mut random = Random::for_test("all kinds");
    for load in &loads::ALL {
        load(&mut rig, &mut random);
    }
    let parts = STATE_BYTES + SUBSCRIPTIONS_BYTES + RETAINED_BYTES + WINDOWS_BYTES + WAITING_BYTES;
    let fixed = 2_000 * SESSION_BYTES + 500 * CONNECTION_BYTES;
    assert!(parts + fixed <= limits().memory_worst_case());
    assert_within(rig, parts);
}

#[test]
fn a_selector_of_any_shape_counts_for_the_memory_that_it_takes() {
    let repeated = |part: &str| part.repeat(4_000 / part.len());
    for text in [
        "a".to_owned(),
        "kind = 'alarm' AND level > 3".to_owned(),
        format!("a{}>1", repeated("+a")),
        format!("{}a", repeated("''<'b'OR ")),
        format!("a IN ({}'')", repeated("'b',")),
        format!("{}a", repeated("a LIKE '%b_c%' OR ")),
    ] {
        let selector = Box::new(Selector::parse(&text).expect("it is valid"));
        let stated = selector.memory() as u64;
        let memory = memory_of(selector);
        assert!(memory <= stated, "{memory} bytes, {stated} are stated: {text}");
    }
}

#[test]
#[ignore = "slow"]
fn unreleased_qos2_without_bursts_needs_only_its_own_pool() {
    let mut rig = Rig::new(&limits());
    loads::unreleased_qos2_by(&mut rig, &mut Random::for_test("no bursts"), 32);
    assert_within(rig, STATE_BYTES / 5);
}

#[test]
#[ignore = "slow"]
fn subscription_identifiers_in_flight_count_for_topics_in_memory() {
    let rule =
        TopicRule { filter: "a/#".into(), durability: Durability::Memory(1_000), disk_part: WHOLE_DISK };
    let mut rig = Rig::new(&BrokerConfig { topic_rules: vec![rule], ..limits() });
    loads::subscription_identifiers_for(&mut rig, packets::KEPT);
    assert_run_within(rig, SUBSCRIPTIONS_BYTES / 4 + WINDOWS_BYTES);
}

const LARGE_BYTES: u64 = 20_000;

/// With an overshoot of 1 MiB, about 50 large messages.
fn small_packets() -> BrokerConfig {
    BrokerConfig { packet_bytes_max: 32 << 10, ..limits() }
}

/// The queue `a` has a backlog of large messages, and `count` consumers that acknowledge nothing.
fn with_slow_consumers(
    count: usize,
    protocol: Protocol,
    login: impl Fn(usize) -> Vec<u8>,
) -> (Rig, Vec<ConnId>) {
    let mut rig = Rig::new(&small_packets());
    let publisher = rig.open(Protocol::Mqtt, &packets::connect("publisher", &[])).expect("there is room");
    for id in 1..=200 {
        let payload = [7; LARGE_BYTES as usize];
        rig.send(publisher, &packets::publish(packets::QOS_1, id, "$queue/a", &[], &payload));
    }
    let consumers = (0..count).filter_map(|n| rig.open(protocol, &login(n))).collect();
    (rig, consumers)
}

/// The same with consumers of MQTT, of STOMP, and with a selector.
fn with_each_kind_of_slow_consumers(count: usize) -> [(Rig, Vec<ConnId>); 3] {
    let mqtt =
        |n| [packets::connect(&format!("c{n}"), &[]), packets::subscribe(["$queue/a".into()])].concat();
    let stomp = |header: &str| {
        let frame = format!("SUBSCRIBE\nid:1\ndestination:/queue/a\nack:client\n{header}\n\0");
        with_slow_consumers(count, Protocol::Stomp, |_| [loads::STOMP_CONNECT, frame.as_bytes()].concat())
    };
    [with_slow_consumers(count, Protocol::Mqtt, mqtt), stomp(""), stomp("selector:a IS NULL\n")]
}

#[test]
fn consumers_of_a_backlog_that_acknowledge_nothing_hold_one_message_each_beyond_the_windows() {
    for (mut rig, consumers) in with_each_kind_of_slow_consumers(10) {
        let delivered = |rig: &Rig| rig.hub.broker().stats().delivered[1];
        let before = delivered(&rig);
        assert!((10..20).contains(&before), "{before}: each has a message");
        assert!(rig.hub.broker().gauges().queue_memory as u64 <= WINDOWS_BYTES + 12 * LARGE_BYTES);
        for conn in &consumers[..9] {
            rig.close(*conn);
        }
        assert!(delivered(&rig) >= before + 3, "the last one gets more once there is memory");
    }
}

#[test]
fn many_consumers_that_acknowledge_nothing_stay_within_the_overshoot() {
    for (mut rig, consumers) in with_each_kind_of_slow_consumers(150) {
        let before = rig.hub.broker().stats().delivered[1];
        for conn in &consumers[..20] {
            rig.close(*conn);
        }
        let after = rig.hub.broker().stats().delivered[1];
        assert_run_within(rig, WINDOWS_BYTES + small_packets().overshoot_bytes_max());
        assert!(after >= before + 20, "others get what came back: {before}, then {after}");
    }
}

#[test]
fn a_queue_that_waits_at_the_ceiling_goes_on_when_another_gives_memory_back() {
    let login = |n, queue: &str| {
        [packets::connect(&format!("c{n}"), &[]), packets::subscribe([format!("$queue/{queue}")])].concat()
    };
    let (mut rig, consumers) = with_slow_consumers(80, Protocol::Mqtt, |n| login(n, "a"));
    let delivered = |rig: &Rig| rig.hub.broker().stats().delivered[1];
    let before = delivered(&rig);
    let other = rig.open(Protocol::Mqtt, &login(80, "b")).expect("there is room");
    rig.send(other, &packets::publish(packets::QOS_1, 1, "$queue/b", &[], b"x"));
    assert_eq!(delivered(&rig), before);
    // Those that remain still exhaust the windows.
    for conn in consumers[20..].iter().rev() {
        rig.close(*conn);
    }
    assert_eq!(delivered(&rig), before + 1);
}

/// 30 clients have a backlog of ten large messages each, the first with QoS 2 and the others with `flags`.
/// The disk stalls when they are connected again.
fn with_stalled_backlogs(flags: u8) -> Rig {
    let mut rig = Rig::new(&small_packets());
    let login = |n| packets::connect(&format!("c{n}"), packets::KEPT);
    let publisher = rig.open(Protocol::Mqtt, &packets::connect("publisher", &[])).expect("there is room");
    for n in 0..30 {
        let topic = format!("t/{n}");
        let conn = rig.open(Protocol::Mqtt, &[login(n), packets::subscribe_qos2(&topic)].concat());
        rig.close(conn.expect("there is room"));
        for at in 0..10 {
            let flags = if at == 0 { packets::QOS_2 } else { flags };
            let id = n * 10 + at + 1;
            rig.send(publisher, &packets::publish(flags, id, &topic, &[], &[7; LARGE_BYTES as usize]));
        }
    }
    rig.holds_pages = true;
    assert!((0..30).all(|n| rig.open(Protocol::Mqtt, &login(n)).is_some()));
    rig.holds_pages = false;
    rig.is_stalled = true;
    rig.settle();
    rig
}

#[test]
fn deliveries_of_a_backlog_that_wait_for_the_disk_stay_within_the_overshoot() {
    for flags in [packets::QOS_2, packets::QOS_1] {
        let rig = with_stalled_backlogs(flags);
        assert_run_within(rig, WINDOWS_BYTES + small_packets().overshoot_bytes_max());

        let mut rig = with_stalled_backlogs(flags);
        rig.is_stalled = false;
        rig.settle();
        assert_eq!(rig.hub.broker().stats().delivered.iter().sum::<u64>(), 300);
    }
}

#[test]
fn a_message_that_waits_for_the_disk_counts_once_for_all_its_subscribers() {
    let mut rig = Rig::new(&small_packets());
    let publisher = rig.open(Protocol::Mqtt, &packets::connect("publisher", &[])).expect("there is room");
    for n in 0..100 {
        let login = packets::connect(&format!("c{n}"), packets::KEPT);
        rig.open(Protocol::Mqtt, &[login, packets::subscribe_qos2("t")].concat());
    }
    let worker = rig.open(Protocol::Mqtt, &packets::connect("worker", &[])).expect("there is room");
    rig.send(worker, &packets::subscribe(["$share/g/s".into()]));
    rig.is_stalled = true;
    rig.send(publisher, &packets::publish(packets::QOS_2, 2, "t", &[], &[7; LARGE_BYTES as usize]));
    rig.send(publisher, &packets::publish(packets::QOS_1, 3, "s", &[], b"x"));
    assert_eq!(rig.hub.broker().stats().delivered[1..], [1, 100]);
}

/// Each client has a SUBACK that waits for the disk, and sends `request` until it is not read any more.
fn ask_for_answers(request: &[u8]) -> (Rig, Vec<ConnId>) {
    let mut rig = Rig::new(&limits());
    let login = |n| packets::connect(&format!("asks-{n}"), packets::KEPT);
    let clients: Vec<_> = (0..20).filter_map(|n| rig.open(Protocol::Mqtt, &login(n))).collect();
    rig.is_stalled = true;
    let read = request.repeat(((8 << 10) / request.len()).max(1));
    for &conn in &clients {
        rig.send(conn, &packets::subscribe(["b".to_owned()]));
        for _ in 0..100 {
            if rig.hub.is_blocked(conn) {
                break;
            }
            assert!(rig.send(conn, &read));
        }
    }
    (rig, clients)
}

#[test]
#[ignore = "slow"]
fn answers_that_wait_for_the_disk_stay_within_their_part() {
    let filters = Random::for_test("answers").between(2_000, 4_000) as usize;
    for request in [packets::unsubscribe(1), packets::unsubscribe(filters)] {
        let (rig, _) = ask_for_answers(&request);
        assert!(!rig.hub.pending_acks_are_full(), "others are still read");
        let read_buffers = rig.hub.buffered().1;
        assert_run_within(rig, limits().pending_acks_bytes_max() + read_buffers);

        let (mut rig, clients) = ask_for_answers(&request);
        rig.is_stalled = false;
        rig.settle();
        assert!(!clients.iter().any(|conn| rig.hub.is_blocked(*conn) || rig.hub.is_ending(*conn)));
        assert!(memory_of(rig.hub) <= BASE_BYTES + limits().pending_acks_bytes_max());
    }
}

#[test]
fn stomp_clients_are_paused_for_their_answers_too() {
    let (mut rig, clients) = ask_for_receipts(&limits(), 1);
    let memory = rig.hub.broker().pending_acks_memory();
    assert!(
        (limits().pending_acks_bytes_high()..=limits().pending_acks_bytes_max()).contains(&memory),
        "{memory}"
    );
    rig.is_stalled = false;
    rig.settle();
    assert!(!clients.iter().any(|conn| rig.hub.is_blocked(*conn) || rig.hub.is_ending(*conn)));
}

/// A hundred STOMP clients ask for receipts with identifiers of this length until they are not read any more.
/// Nothing becomes durable.
fn ask_for_receipts(limits: &BrokerConfig, id_bytes: u64) -> (Rig, Vec<ConnId>) {
    let frame = format!("SEND\ndestination:/queue/a\nreceipt:{}\n\n\0", "r".repeat(id_bytes as usize));
    let mut rig = Rig::new(limits);
    let clients: Vec<_> = (0..100).filter_map(|_| rig.open(Protocol::Stomp, loads::STOMP_CONNECT)).collect();
    rig.is_stalled = true;
    for &conn in &clients {
        while !rig.hub.is_blocked(conn) && rig.send(conn, frame.as_bytes()) {}
    }
    (rig, clients)
}

#[test]
fn stomp_receipts_that_wait_for_the_disk_stay_within_their_part() {
    let (rig, _) = ask_for_receipts(&limits(), Random::for_test("receipts").between(4_000, 16_000));
    let read_buffers = rig.hub.buffered().1;
    assert_within(rig, SUBSCRIPTIONS_BYTES + WAITING_BYTES + read_buffers);
}

#[test]
fn clients_with_short_receipts_wait_for_memory_and_are_not_refused() {
    // The pool is used up before the answers are many.
    let (mut rig, clients) =
        ask_for_receipts(&BrokerConfig { store_queue_bytes_max: 16 * MIB, ..limits() }, 200);
    let used = |rig: &Rig| rig.hub.broker().pools().subscriptions.used() as u64;
    assert!((SUBSCRIPTIONS_BYTES / 2..SUBSCRIPTIONS_BYTES).contains(&used(&rig)));
    rig.is_stalled = false;
    rig.settle();
    assert_eq!(rig.hub.connections(), clients.len());
    assert!(!clients.iter().any(|conn| rig.hub.is_blocked(*conn)) && used(&rig) < 16 << 10);
}

#[test]
fn one_read_of_many_messages_for_many_subscribers_takes_little_more_than_the_outboxes() {
    let limits = BrokerConfig { outboxes_bytes_max: MIB, ..limits() };
    let mut rig = Rig::new(&limits);
    for n in 0..300 {
        let login = [packets::connect(&format!("panel-{n}"), &[]), packets::subscribe(["a".to_owned()])];
        rig.open(Protocol::Mqtt, &login.concat()).expect("there is room");
    }
    let device = rig.open(Protocol::Mqtt, &packets::connect("device", &[])).expect("there is room");
    let read = packets::publish(0, 0, "a", &[], b"").repeat(2_500);
    let peak = allocation_counter::measure(|| assert!(rig.send(device, &read))).bytes_max;
    assert!(peak >= MIB / 2, "the load is too small to show anything");
    assert!(peak <= 2 * limits.outboxes_bytes_max + 300 * CONNECTION_BYTES + BASE_BYTES, "{peak} bytes");
}

#[test]
fn sessions_share_the_rules_of_the_acl() {
    let mut rig = Rig::new(&limits());
    let acl: String = (0..1_000).map(|n| format!("allow write plant/line{n}/%c/#\n")).collect();
    let _rules = rig.set_acl(&acl);
    for n in 0..300 {
        rig.open(Protocol::Mqtt, &packets::connect(&format!("device-{n}"), &[])).expect("there is room");
    }
    assert_within(rig, 0);
}

#[test]
fn the_acl_and_the_users_stay_within_their_part_during_a_reload() {
    let mut random = Random::for_test("files");
    let count = random.between(500, 4_000);
    let tail = "n".repeat(random.between(0, 200) as usize);
    let lines = |line: &dyn Fn(u64) -> String| (0..count).map(|n| line(n) + "\n").collect::<String>();
    let members = lines(&|n| format!("group all u{n}{tail}"));
    let hash = format!("$6$c2FsdHNhbHRzYWx0${}==", "A".repeat(86));
    for (acl, passwords) in [
        (lines(&|n| format!("allow all a/{n}{tail}/%c/#")), String::new()),
        (lines(&|n| format!("allow all a user u{n}{tail}")), String::new()),
        (members + &"allow all a group all\n".repeat(random.between(1, 100) as usize), String::new()),
        (String::new(), lines(&|n| format!("u{n}{tail}:{hash}"))),
    ] {
        let read = || AccessRules {
            rules: Some(RuleSet::parse("acl", &acl, false).expect("the rules are valid").into()),
            users: Some(Users::parse(&passwords).expect("the file is valid").into()),
            ..AccessRules::default()
        };
        let stated = read().memory_part().expect("there are files").1;
        let memory = memory_of((read(), read(), acl.clone(), passwords.clone()));
        eprintln!("{} KiB of {} KiB", memory >> 10, stated >> 10);
        assert!((stated / 8..=stated).contains(&memory), "{memory} bytes, {stated} are stated");
    }
}

#[test]
#[ignore = "slow"]
fn a_store_above_the_limits_loads_whole() {
    let mut rig = Rig::new(&limits());
    let mut random = Random::for_test("above the limits");
    let kinds = [loads::retained, loads::unreleased_qos2, loads::shared_subscriptions, loads::wills];
    for load in &kinds {
        load(&mut rig, &mut random);
    }
    let before = rig.hub.broker().gauges();
    let lower = BrokerConfig {
        sessions_max: 10,
        session_state_bytes_max: STATE_BYTES / 10,
        subscriptions_bytes_max: SUBSCRIPTIONS_BYTES / 10,
        retained_bytes_max: RETAINED_BYTES / 2,
        ..limits()
    };
    let after = start(&lower, rig.stop().1).0.gauges();
    assert!(after.retained_bytes > lower.retained_bytes_max);
    assert_eq!(
        (after.sessions, after.subscriptions, after.groups, after.retained, after.wills),
        (before.sessions, before.subscriptions, before.groups, before.retained, before.wills)
    );
}
