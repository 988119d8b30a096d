//! Whether the job that a worker holds when it leaves has failed.

use std::net::Shutdown;

use tidegate_mqtt::ReasonCode;

use crate::harness::{Gateway, GatewayOptions, Login, PATIENCE, Version};
use crate::stomp::client::{Stomp, assert_empty, assert_has};
use crate::stomp::stomp;

/// `JOB` stands for the `ack` header of the first job.
const ACK: &str = "ACK\nid:JOB\n\n\0";
const BEGIN_AND_ACK: &str = "BEGIN\ntransaction:t\n\n\0ACK\nid:JOB\ntransaction:t\n\n\0";
const COMMIT: &str = "COMMIT\ntransaction:t\n\n\0";
const SUBSCRIBE: &str = "SUBSCRIBE\nid:w\ndestination:/queue/jobs\nack:client\nprefetch-count:1\n\n\0";
const UNSUBSCRIBE: &str = "UNSUBSCRIBE\nid:w\n\n\0";
const DISCONNECT: &str = "DISCONNECT\n\n\0";

/// A gateway with two jobs, at which one failure makes a dead letter.
fn with_two_jobs() -> Gateway {
    let gateway = GatewayOptions::new().config("[[queue_def]]\nname = '*'\nredeliveries_max = 0\n").start();
    let mut producer = Stomp::open(stomp(&gateway));
    producer.put("jobs", "first");
    producer.put("jobs", "second");
    gateway
}

/// A worker takes the first job. It sends each of `writes` in one piece and awaits its receipt. Then it sends
/// `last`, and closes.
fn work(gateway: &Gateway, writes: &[&[&str]], last: &[&str]) {
    let mut worker = Stomp::open(stomp(gateway));
    worker.send(SUBSCRIBE);
    let job = worker.message();
    let text = |frames: &[&str]| frames.concat().replace("JOB", job.header("ack"));
    for frames in writes {
        worker.send(format!("{}receipt:r\n\n\0", text(frames).strip_suffix("\n\0").unwrap()));
        worker.await_receipt("r");
    }
    worker.send(text(last));
    worker.shut_down(Shutdown::Write);
    worker.rest_within(PATIENCE);
}

#[track_caller]
fn assert_second_job_waits(writes: &[&[&str]], last: &[&str]) {
    let gateway = with_two_jobs();
    work(&gateway, writes, last);
    assert_empty(stomp(&gateway), "dead-letters");
    let mut next = Stomp::open(stomp(&gateway));
    next.send(SUBSCRIBE);
    let job = next.message();
    assert_eq!((job.text().as_str(), job.header("redelivered")), ("second", "true"));
}

#[track_caller]
fn assert_fails(job: &str, writes: &[&[&str]], last: &[&str]) {
    let gateway = with_two_jobs();
    work(&gateway, writes, last);
    assert_has(stomp(&gateway), "dead-letters", [job]);
}

#[test]
fn a_worker_that_has_done_a_job_disconnects_without_a_failure() {
    assert_second_job_waits(&[&[ACK], &[DISCONNECT]], &[]);
    assert_second_job_waits(&[], &[ACK, DISCONNECT]);
    assert_second_job_waits(&[&[BEGIN_AND_ACK, COMMIT]], &[DISCONNECT]);
}

#[test]
fn a_worker_that_has_done_a_job_may_unsubscribe_first() {
    assert_second_job_waits(&[&[ACK], &[UNSUBSCRIBE]], &[DISCONNECT]);
    assert_second_job_waits(&[&[ACK, UNSUBSCRIBE]], &[DISCONNECT]);
    assert_second_job_waits(&[], &[ACK, UNSUBSCRIBE, DISCONNECT]);
}

#[test]
fn the_job_fails_at_which_a_worker_gives_up_or_crashes() {
    assert_fails("first", &[], &[DISCONNECT]);
    assert_fails("first", &[&[UNSUBSCRIBE]], &[DISCONNECT]);
    assert_fails("first", &[&[BEGIN_AND_ACK]], &[DISCONNECT]);
    assert_fails("second", &[&[ACK]], &[]);
    assert_fails("second", &[&[ACK], &[UNSUBSCRIBE]], &[]);
}

#[test]
fn a_job_fails_that_a_worker_skips() {
    let gateway = with_two_jobs();
    let mut worker = Stomp::open(stomp(&gateway));
    worker.subscribe("w", "jobs", "client-individual");
    let jobs = worker.messages(2);
    worker.ack(&jobs[1]);
    worker.disconnect();
    assert_has(stomp(&gateway), "dead-letters", ["first"]);
}

#[test]
fn a_returned_job_counts_by_when_it_was_sent_and_not_by_its_place_in_the_queue() {
    for skips in [false, true] {
        let gateway = with_two_jobs();
        let mut leaving = Stomp::open(stomp(&gateway));
        leaving.subscribe_to("w", "/queue/jobs", "ack:client-individual\n");
        let early = leaving.messages(2);
        leaving.ack(&early[0]);
        let mut worker = Stomp::open(stomp(&gateway));
        worker.subscribe_to("w", "/queue/jobs", "ack:client-individual\nexclusive:true\n");
        leaving.put("jobs", "third");
        leaving.put("jobs", "fourth");
        for job in worker.messages(2).iter().skip(usize::from(skips)) {
            worker.ack(job);
        }
        leaving.disconnect();
        assert_eq!(worker.message().text(), "second");
        worker.disconnect();
        assert_has(stomp(&gateway), "jobs", ["second"]);
        if skips {
            assert_has(stomp(&gateway), "dead-letters", ["third"]);
        }
    }
}

#[test]
fn a_job_that_was_done_for_another_queue_excuses_nothing() {
    let gateway = with_two_jobs();
    let mut worker = Stomp::open(stomp(&gateway));
    worker.put("other", "easy");
    worker.subscribe("o", "other", "client");
    let easy = worker.message();
    worker.ack(&easy);
    worker.send(SUBSCRIBE);
    worker.message();
    worker.disconnect();
    assert_has(stomp(&gateway), "dead-letters", ["first"]);
}

#[test]
fn the_same_holds_for_an_mqtt_worker_unless_its_disconnect_reports_an_error() {
    for (reason, queue) in
        [(ReasonCode::NORMAL_DISCONNECTION, "jobs"), (ReasonCode::UnspecifiedError, "dead-letters")]
    {
        let gateway = with_two_jobs();
        let mut worker = Login::fresh(Version::V5, "worker").open(gateway.address()).unwrap();
        worker.subscribe("$queue/jobs", 1).unwrap();
        worker.message().unwrap();
        worker.take().unwrap();
        worker.disconnect_with(reason, None).unwrap();
        assert_has(stomp(&gateway), queue, ["second"]);
    }
}
