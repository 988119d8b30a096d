//! ACK and NACK for a message that another connection got, as after a reconnect during a job.

use crate::harness::Gateway;
use crate::stomp::client::{C0, C1, C2, Frame, Stomp, assert_empty, assert_has};
use crate::stomp::{gateway, stomp};

/// ACK or NACK, with the headers by which the version of `login` names a message, and further `lines`.
fn answer(login: &str, command: &str, message: &Frame, lines: &str) -> String {
    let id = message.header("message-id");
    let naming = match login {
        C0 => format!("message-id:{id}"),
        C1 => format!("message-id:{id}\nsubscription:s"),
        _ => format!("id:{id}"),
    };
    format!("{command}\n{naming}\n{lines}\n\0")
}

/// A new connection, with the next job of the queue `jobs`.
fn take_job(gateway: &Gateway, login: &str) -> (Stomp, Frame) {
    let mut worker = Stomp::with(stomp(gateway), login);
    worker.subscribe("s", "jobs", "client");
    let job = worker.message();
    (worker, job)
}

#[test]
fn a_worker_that_answers_for_its_job_from_before_a_kill_goes_on_with_the_redelivery() {
    let mut gateway = gateway();
    for login in [C0, C1, C2] {
        Stomp::open(stomp(&gateway)).put("jobs", "job");
        let (_lost, old) = take_job(&gateway, login);
        gateway.kill();
        gateway.restart();

        let (mut worker, new) = take_job(&gateway, login);
        worker.send(answer(login, "ACK", &old, ""));
        worker.send(answer(login, "NACK", &old, "requeue:false\n"));
        // It would get an ERROR if one of those had settled the redelivery.
        worker.send(answer(login, "ACK", &new, "receipt:r\n"));
        worker.receipt("r");
        worker.disconnect();
        assert_empty(stomp(&gateway), "jobs");
        assert_empty(stomp(&gateway), "dead-letters");
    }
}

#[test]
fn a_stale_ack_with_a_receipt_or_in_a_transaction_is_an_error_also_after_a_message_under_auto() {
    let gateway = gateway();
    Stomp::open(stomp(&gateway)).put("jobs", "job");
    let (holder, job) = take_job(&gateway, C2);

    for login in [C0, C1, C2] {
        for lines in ["receipt:r\n", "transaction:t\n"] {
            let mut worker = Stomp::with(stomp(&gateway), login);
            worker.subscribe_to("news", "/topic/news", "");
            worker.send("BEGIN\ntransaction:t\n\n\0SEND\ndestination:/topic/news\n\nnews\0");
            worker.message();

            worker.send(answer(login, "ACK", &job, lines));
            worker.error();
        }
    }
    holder.disconnect();
    assert_has(stomp(&gateway), "jobs", ["job"]);
}

#[test]
fn the_ack_of_a_reply_that_an_earlier_connection_got_is_ignored() {
    let gateway = gateway();
    let mut caller = Stomp::with(stomp(&gateway), C0);
    caller.send("SEND\ndestination:/temp-queue/a\nreply-to:/temp-queue/a\n\nreply\0");
    let reply = caller.message();
    caller.disconnect();

    let mut caller = Stomp::with(stomp(&gateway), C0);
    caller.send(answer(C0, "ACK", &reply, ""));
    caller.put("requests", "the next one");
}

#[test]
fn a_pool_that_acknowledges_on_the_wrong_connection_is_counted_and_logged_once() {
    let mut gateway = gateway();
    let mut writer = Stomp::open(stomp(&gateway));
    writer.put("jobs", "job");
    let (_reader, job) = take_job(&gateway, C2);
    for _ in 0..3 {
        writer.send(answer(C2, "ACK", &job, "").repeat(20));
        writer.put("results", "result");
    }

    let why = gateway.run(&["why"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(why.contains("that another connection got") && why.contains("60 times"), "{why}");
    // Each reconnect of a sound worker has such an ACK.
    assert!(!gateway.run(&["status"]).output.contains("ACK"));
    gateway.stop();
    assert_eq!(gateway.log().matches("that another connection got").count(), 1);
}
