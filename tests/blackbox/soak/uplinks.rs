//! Central brokers that hang up at a message, or take only so many a second: what arrives, how late, and what
//! becomes of the rest.
//!
//! Small runs have one bad message for each way to refuse. `TIDEGATE_SOAK_REFUSED` sets how many lie among
//! `TIDEGATE_SOAK_MESSAGES`.

use std::time::{Duration, Instant};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};
use crate::soak::central::{Central, Dislike, Habits, Refusal};
use crate::soak::parameter;

/// The first messages behind a bad one that must arrive within [`WAIT_SECONDS_MAX`].
const BEHIND: u32 = 1_000;
const WAIT_SECONDS_MAX: f64 = 30.0;
/// Good messages at the end, more than the largest window. If all that follows a bad message is in flight
/// already, nothing can end its quarantine, and it is retried for two minutes.
const TAIL: u32 = 1_100;
/// Longest wait for everything.
const PATIENCE: Duration = Duration::from_secs(400);

const PLAIN: Habits = Habits {
    version: 5,
    dislike: Dislike::Topic,
    refusal: Refusal::Close,
    close_millis: 0,
    ack_millis: 0,
    limit: None,
};

/// Each way to refuse, early and late, in both versions.
fn ways() -> Vec<(&'static str, Habits)> {
    let size = Habits { dislike: Dislike::Size, ..PLAIN };
    let retain = Habits { dislike: Dislike::Retain, ..PLAIN };
    vec![
        ("closes at a topic", PLAIN),
        ("closes at a topic, 3.1.1, batches", Habits { version: 4, ack_millis: 40, ..PLAIN }),
        ("closes at a size, 3.1.1", Habits { version: 4, ..size }),
        ("closes at RETAIN, late", Habits { close_millis: 1_500, ..retain }),
        ("DISCONNECT at a topic", Habits { refusal: Refusal::Disconnect(0x90), ..PLAIN }),
        ("DISCONNECT at a size", Habits { refusal: Refusal::Disconnect(0x95), ..size }),
        ("DISCONNECT at RETAIN", Habits { refusal: Refusal::Disconnect(0x9a), close_millis: 300, ..retain }),
        ("PUBACK with an error", Habits { refusal: Refusal::PubAck(0x87), ..PLAIN }),
        ("PUBACK with no clear error", Habits { refusal: Refusal::PubAck(0x80), ..PLAIN }),
    ]
}

fn gateway(central: &Central, version: u8) -> Gateway {
    let config = format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nprotocol = {version}\n\n\
         [[bridge.out]]\nfilter = \"out/#\"\n",
        central.address()
    );
    GatewayOptions::new().config(&config).start()
}

fn message(number: u32, is_bad: bool, dislike: Dislike) -> Message {
    let topic = if is_bad && dislike == Dislike::Topic { "out/bad/x" } else { "out/good" };
    let mut payload = format!("{number:08}").into_bytes();
    if is_bad && dislike == Dislike::Size {
        payload.resize(60_000, b'x');
    }
    let retain = is_bad && dislike == Dislike::Retain;
    Message { retain, ..Message::new(topic, payload, 1) }
}

/// Lets a backlog flow to a central broker and returns the longest wait behind a bad message, in seconds.
fn flow(name: &str, habits: Habits, count: u32, bad: &[u32]) -> f64 {
    let (central, listener) = Central::bind();
    let gateway = gateway(&central, habits.version);
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let messages = (0..count).map(|n| message(n, bad.contains(&n), habits.dislike));
    device.publish_all(messages, 200).unwrap();
    central.open(listener, habits);
    let started = Instant::now();
    let good = count as usize - bad.len();
    while central.seen().taken.len() < good {
        assert!(started.elapsed() < PATIENCE, "{name}: {} of {good} arrived", central.seen().taken.len());
        std::thread::sleep(Duration::from_millis(20));
    }
    let mut worker = Login::fresh(Version::V5, "worker").open(gateway.address()).unwrap();
    worker.subscribe("$queue/dead-letters", 1).unwrap();
    for number in bad {
        let letter = worker.message_within(PATIENCE).unwrap().expect("a dead letter");
        assert!(letter.payload.starts_with(format!("{number:08}").as_bytes()), "{name}");
        let told = |key: &str| letter.user.iter().any(|(name, value)| name == key && !value.is_empty());
        assert!(told("dead-letter-detail") && told("dead-letter-upstream"), "{name}: {:?}", letter.user);
    }
    let seen = central.seen();
    assert!(seen.taken.is_sorted_by_key(|(number, _)| *number), "{name}: in order");
    for (number, (_, times)) in &seen.arrivals {
        let most = if bad.contains(number) { 6 } else { 3 };
        assert!(*times <= most, "{name}: message {number} came {times} times");
    }
    let wait = |bad: &u32| {
        let behind = seen.taken.iter().filter(|(number, _)| (bad + 1..=bad + BEHIND).contains(number));
        let last = behind.map(|(_, at)| *at).max();
        // After eight rejections a topic's messages are not sent any more. Then the one before counts.
        let (_, (sent_at, _)) = seen.arrivals.range(..=bad).next_back().expect("the first one is sent");
        last.map_or(0.0, |at| at.saturating_duration_since(*sent_at).as_secs_f64())
    };
    bad.iter().map(wait).fold(0.0, f64::max)
}

#[test]
#[ignore = "slow"]
fn a_message_at_which_the_central_broker_hangs_up_is_a_dead_letter_and_the_rest_flows_on() {
    let count = parameter("TIDEGATE_SOAK_MESSAGES").unwrap_or(400);
    let refused: u32 = parameter("TIDEGATE_SOAK_REFUSED").unwrap_or(1);
    let bad: &Vec<u32> = &(0..refused).map(|n| count / refused / 2 + n * (count / refused)).collect();
    let count = count + TAIL;
    std::thread::scope(|scope| {
        let runs: Vec<_> = ways()
            .into_iter()
            .map(|(name, habits)| (name, scope.spawn(move || flow(name, habits, count, bad))))
            .collect();
        for (name, run) in runs {
            let seconds = run.join().unwrap();
            println!("{name}: {refused} of {count} refused; {BEHIND} behind one within {seconds:.1} s");
            assert!(seconds <= WAIT_SECONDS_MAX, "{name}: {seconds}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_central_broker_that_throws_away_what_is_over_its_limit_gets_nearly_as_much_as_it_takes() {
    let seconds: u32 = parameter("TIDEGATE_SOAK_LIMIT_SECONDS").unwrap_or(15);
    for limit in [10, 100] {
        let started = Instant::now();
        let habits = Habits { limit: Some(limit), ..PLAIN };
        flow("a limit", habits, seconds * limit, &[]);
        let rate = f64::from(seconds * limit) / started.elapsed().as_secs_f64();
        println!("{limit} a second allowed: {rate:.1} a second arrive");
        // In a short run the start weighs more.
        let least = if seconds >= 100 { 0.8 } else { 0.6 };
        assert!(rate >= least * f64::from(limit), "{limit}: {rate}");
    }
}

#[test]
#[ignore = "slow"]
fn a_metered_link_sends_as_many_bytes_as_it_is_allowed() {
    const ALLOWED: u64 = 20_000;
    let seconds: u64 = parameter("TIDEGATE_SOAK_METERED_SECONDS").unwrap_or(4);
    let (central, listener) = Central::bind();
    let config = format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nbytes_per_second_max = {ALLOWED}\n\n\
         [[bridge.out]]\nfilter = \"out/#\"\n",
        central.address()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let count = (ALLOWED * (seconds + 2) / 100) as u32;
    device
        .publish_all((0..count).map(|n| Message::new("out/good", format!("{n:08}{:60}", ""), 1)), 200)
        .unwrap();
    central.open(listener, PLAIN);
    let started = Instant::now();
    std::thread::sleep(Duration::from_secs(seconds));
    let bytes = central.seen().bytes as f64;
    let took = started.elapsed().as_secs_f64();
    let rate = bytes / took;
    println!("{ALLOWED} bytes a second allowed: {rate:.0} a second arrive in {took:.1} s");
    // Half a second's worth may leave at once at the start.
    assert!(bytes <= ALLOWED as f64 * (took + 0.6), "{rate}");
    let least = if seconds >= 60 { 0.95 } else { 0.3 };
    assert!(rate >= least * ALLOWED as f64, "{rate}");
    assert!(central.seen().taken.is_sorted_by_key(|(number, _)| *number));
}
