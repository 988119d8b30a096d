//! A restart with an age limit ends a whole backlog at once, while a device and a subscriber go on.

use std::time::{Duration, Instant};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::soak::wire::Wire;
use crate::soak::{mib, parameter};

const PAYLOAD_BYTES: usize = 200;
/// Unacknowledged messages of the publisher.
const WINDOW: u64 = 1000;
const RSS_MAX: u64 = 32 << 20;
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Round trips between two readings of the status and the memory.
const PROBES: usize = 20;
const PATIENCE: Duration = Duration::from_secs(900);

/// A bridge that never connects, a session, and a named queue all collect `plant/#`.
fn config(age_max: &str, dead_letter_expired: bool) -> String {
    format!(
        "[queue]\nage_max = '{age_max}'\n[[queue_rule]]\nclient = 'subscriber'\nage_max = 'never'
        [[queue_def]]\nname = 'history'\nbind = ['plant/#']\ndead_letter_expired = {dead_letter_expired}
        [[bridge]]\nname = 'dc'\nclient_id = 'site'\nurl = 'mqtt://127.0.0.1:{}'\nout = [{{ filter = 'plant/#' }}]",
        free_port()
    )
}

fn restart_with_old_backlog(count: u64, dead_letter_expired: bool) -> Gateway {
    let mut gateway = GatewayOptions::new().config(&config("never", dead_letter_expired)).start();
    let mut absent = Wire::open(gateway.address(), "absent", false).unwrap();
    absent.subscribe("plant/#").unwrap();
    absent.close().unwrap();
    let mut publisher = Wire::open(gateway.address(), "publisher", true).unwrap();
    publisher.publish("plant/7/line/3", 0..count, PAYLOAD_BYTES, WINDOW).unwrap();
    publisher.close().unwrap();

    gateway.stop();
    gateway.use_config(&config("1s", dead_letter_expired));
    gateway.restart();
    gateway
}

fn end_backlog(dead_letter_expired: bool) {
    let large: Option<u64> = parameter("TIDEGATE_SOAK_MESSAGES");
    let count = large.unwrap_or(20_000);
    let gateway = restart_with_old_backlog(count, dead_letter_expired);
    let begun = Instant::now();
    let mut subscriber = Login::fresh(Version::V311, "subscriber").open(gateway.address()).unwrap();
    subscriber.subscribe("probe", 1).unwrap();
    let mut device = Login::fresh(Version::V311, "device").open(gateway.address()).unwrap();

    let dead_letters = if dead_letter_expired { count } else { 0 };
    let mut longest = Duration::ZERO;
    let mut most = 0;
    let status = loop {
        for _ in 0..PROBES {
            let sent = Instant::now();
            device.publish(&Message::new("probe", "x", 1)).unwrap();
            subscriber.message().unwrap();
            longest = longest.max(sent.elapsed());
        }
        most = most.max(gateway.rss());
        let status = gateway.status();
        let has_ended = status["bridges"][0]["ledger"]["expired"] == count
            && status["traffic"]["undelivered"]["expired"] == 2 * count - dead_letters
            && status["queues_total"]["messages"] == dead_letters;
        if has_ended {
            break status;
        }
        assert!(begun.elapsed() < PATIENCE, "{status}");
    };

    println!(
        "3 queues of {count} messages ended in {:.1?}, {dead_letters} as dead letters: a round trip took at most {longest:.1?}; RSS at most {:.1} MiB; syncs {}",
        begun.elapsed(),
        mib(most),
        status["store"]["syncs"]
    );
    assert!(most <= RSS_MAX, "RSS {} MiB", mib(most));
    assert!(large.is_none() || longest <= WAIT_MAX, "{longest:?}");
}

#[test]
#[ignore = "slow"]
fn a_backlog_that_ends_at_once_costs_local_clients_no_time_and_the_gateway_no_memory() {
    end_backlog(false);
}

#[test]
#[ignore = "slow"]
fn a_backlog_that_becomes_dead_letters_at_once_costs_no_time_or_memory_either() {
    end_backlog(true);
}
