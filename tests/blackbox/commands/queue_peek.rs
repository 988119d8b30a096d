//! The bounds of `tidegate queue peek`.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Gateway, Login, Message, Version};

const CONDITIONS: [&[&str]; 2] = [&[], &["--since", "1h"]];

fn with_jobs(count: usize, job: &Message) -> Gateway {
    let gateway = Gateway::start();
    let mut producer = Login::fresh(Version::V5, "producer").open(gateway.address()).unwrap();
    producer.publish_all(std::iter::repeat_n(job.clone(), count), 10).unwrap();
    gateway
}

/// The number of messages that a peek shows, and the total that it gives.
fn peek(gateway: &Gateway, count: &str, condition: &[&str]) -> (usize, u64) {
    let ended = gateway.run(&[&["queue", "peek", "jobs", "--json", "--count", count], condition].concat());
    let answer: Value = serde_json::from_str(&ended.output).expect(&ended.output);
    (answer["messages"][0].as_array().unwrap().len(), answer["messages"][1].as_u64().unwrap())
}

#[test]
fn a_peek_at_no_message_gives_the_length_of_the_queue() {
    let gateway = with_jobs(7, &Message::new("$queue/jobs", "job", 1));
    for condition in CONDITIONS {
        assert_eq!(peek(&gateway, "0", condition), (0, 7));
    }
}

#[test]
fn a_peek_stops_at_4_mib_of_properties() {
    let user = vec![("trace".to_owned(), "v".repeat(60_000)); 2];
    let gateway = with_jobs(50, &Message { user, ..Message::new("$queue/jobs", "job", 1) });
    for condition in CONDITIONS {
        let (shown, total) = peek(&gateway, "50", condition);
        // The step that passes the bound is shown whole.
        assert!(shown <= 38 && total == 50, "{shown} of {total}");
    }
}

#[test]
fn large_payloads_do_not_shorten_a_peek() {
    let gateway = with_jobs(50, &Message::new("$queue/jobs", "v".repeat(120_000), 1));
    for condition in CONDITIONS {
        assert_eq!(peek(&gateway, "50", condition), (50, 50));
    }
}

#[test]
fn a_peek_at_nothing_but_expired_commands_shows_an_empty_queue() {
    let gateway = Gateway::start();
    let mut valve = Login::persistent(Version::V5, "valve").open(gateway.address()).unwrap();
    valve.subscribe("open", 1).unwrap();
    valve.disconnect().unwrap();
    let mut sender = Login::fresh(Version::V5, "sender").open(gateway.address()).unwrap();
    // The second batch expires behind the first, in a queue that is too long to be searched at each expiry.
    for seconds in [1, 2] {
        sender.publish_all(vec![Message::new("open", "now", 1).with_expiry(seconds); 40], 40).unwrap();
    }
    std::thread::sleep(Duration::from_millis(3_100));

    let ended = gateway.run(&["queue", "peek", "valve", "--json"]);
    let answer: Value = serde_json::from_str(&ended.output).expect(&ended.output);
    assert_eq!(answer["messages"], json!([[], 0]));
}
