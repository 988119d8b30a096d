//! `redelivery_delay` on the wire, and under a backlog whose jobs all fail.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version};
use crate::stomp::client::{Stomp, assert_empty};
use crate::stomp::{amount, stomp};

/// The definition that the manual gives to work queues.
pub const SHORT_DELAY: &str = "[[queue_def]]\nname = '*'\nredelivery_delay = '1s'\n";
/// A delay that outlasts each test, and 1 MiB for delayed messages.
pub const LONG_DELAY: &str =
    "[limits]\nqueue_memory_max = '4MiB'\n[[queue_def]]\nname = '*'\nredelivery_delay = '1h'\n";

/// A named queue and a durable subscription, each with the header lines of its SUBSCRIBE.
const DESTINATIONS: [(&str, &str); 2] =
    [("/queue/jobs", ""), ("/topic/bills", "durable-subscription-name:billing\n")];
const DOUBLED_DELAY_MAX: Duration = Duration::from_secs(60);
/// The default of `limits.queue_memory_max`.
const QUEUE_MEMORY_BYTES: u64 = 8 << 20;
const JOB_BYTES: usize = 200;
const PREFETCH: u64 = 100;

/// Under [`LONG_DELAY`], pauses `jobs` and `dsub/billing` with two delayed messages each. Returns their worker.
pub fn pause_queues(gateway: &Gateway) -> Stomp {
    let body = "x".repeat(600_000);
    let mut worker = Stomp::open(stomp(gateway));
    for (destination, lines) in DESTINATIONS {
        worker.subscribe_to(destination, destination, &format!("ack:client-individual\n{lines}"));
        for _ in 0..2 {
            worker
                .send(format!("SEND\ndestination:{destination}\ncontent-length:{}\n\n{body}\0", body.len()));
            let job = worker.message();
            worker.answer("NACK", &job, "");
        }
    }
    worker
}

#[test]
fn a_cumulative_ack_does_not_settle_a_delayed_message() {
    let gateway = GatewayOptions::new().config(SHORT_DELAY).start();
    for (destination, lines) in DESTINATIONS {
        let mut worker = Stomp::open(stomp(&gateway));
        worker.subscribe_to("1", destination, &format!("ack:client\n{lines}"));
        for body in ["fails", "works"] {
            worker.send(format!("SEND\ndestination:{destination}\n\n{body}\0"));
        }
        let jobs = worker.messages(2);

        let failed_at = Instant::now();
        worker.send(format!(
            "NACK\nid:{}\n\n\0ACK\nid:{}\n\n\0",
            jobs[0].header("ack"),
            jobs[1].header("ack")
        ));
        let again = worker.message();
        assert!(failed_at.elapsed() > Duration::from_millis(500));
        assert_eq!([&*again.text(), again.header("redelivery-count")], ["fails", "1"]);
        worker.ack(&again);
    }
    gateway.await_status("empty queues", |status| (status["queues_total"]["messages"] == 0).then_some(()));
}

/// `TIDEGATE_FAILING_JOBS` are queued, and each fails for `TIDEGATE_FAILING_SECONDS`.
#[test]
#[ignore = "slow"]
fn a_backlog_of_failing_jobs_costs_only_its_share_of_memory() {
    let jobs = amount("TIDEGATE_FAILING_JOBS", 10_000);
    let outage = Duration::from_secs(amount("TIDEGATE_FAILING_SECONDS", 5) as u64);
    let memory = format!("limits.queue_memory_max={}KiB", QUEUE_MEMORY_BYTES >> 10);
    let gateway = GatewayOptions::new().config(SHORT_DELAY).set(&memory).start();
    let mut office = Login::fresh(Version::V5, "office").open(gateway.address()).unwrap();
    office
        .publish_all((0..jobs).map(|job| Message::new("$queue/jobs", format!("{job:JOB_BYTES$}"), 1)), 50)
        .unwrap();
    office.subscribe("$queue/other", 1).unwrap();

    let before = gateway.rss();
    let mut worker = Stomp::open(stomp(&gateway));
    worker.subscribe_to("1", "/queue/jobs", &format!("ack:client-individual\nprefetch-count:{PREFETCH}\n"));
    let began = Instant::now();
    let mut grown = 0;
    let mut delayed = 0;
    let mut others_in_pause = 0;
    // A slow machine needs longer delays before the share is full.
    while began.elapsed() < outage || others_in_pause == 0 {
        assert!(began.elapsed() < outage + DOUBLED_DELAY_MAX, "the queue never pauses");
        reject_for(&mut worker, Duration::from_millis(250));
        office.publish(&Message::new("$queue/other", "flows", 1)).unwrap();
        office.message().unwrap();

        let largest = &gateway.status()["queues"][0];
        delayed = delayed.max(largest["delayed"].as_u64().unwrap());
        others_in_pause += u64::from(largest["paused"] == true);
        grown = grown.max(gateway.rss().saturating_sub(before));
    }
    println!("at most {delayed} of {jobs} jobs were delayed, and the process grew by {} KiB", grown >> 10);
    // A job's entry and timer take more than its payload.
    assert!(delayed <= QUEUE_MEMORY_BYTES / 4 / (2 * JOB_BYTES as u64) + PREFETCH);
    assert!(grown <= QUEUE_MEMORY_BYTES);

    let mut done = BTreeSet::new();
    while done.len() < jobs {
        let job = worker.frame_within(DOUBLED_DELAY_MAX + PATIENCE).unwrap().expect("each job comes");
        worker.send(format!("ACK\nid:{}\n\n\0", job.header("ack")));
        assert!(done.insert(job.text().trim().parse::<usize>().unwrap()), "a job is done once");
    }
    assert_empty(stomp(&gateway), "dead-letters");
}

fn reject_for(worker: &mut Stomp, time: Duration) {
    let began = Instant::now();
    while let Some(job) = worker.frame_within(time.saturating_sub(began.elapsed())).unwrap() {
        worker.nack(&job);
    }
}
