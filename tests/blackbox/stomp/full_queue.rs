//! Producers of large jobs wait at a full queue, whose worker answers with large results.

use std::collections::BTreeSet;
use std::thread;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};
use crate::stomp::client::Stomp;
use crate::stomp::stomp;

const PRODUCERS: usize = 14;
const JOBS_EACH: usize = 2;
const BODY_BYTES: usize = 200_000;
const READ_BUFFERS_MAX: u64 = 16 << 20;
const QUEUE: &str = "[[queue_def]]\nname = 'jobs'\nmessages_max = 1\noverflow = 'block'\n";
/// The recipe of docs/limits.md for larger messages.
const RECIPE: &str = "[limits]\npacket_max = '10MiB'\nstore_queue_max = '10MiB'\n[store]\nring = '40MiB'\n";

#[derive(Clone, Copy, Debug)]
enum Form {
    WithoutLength,
    WithLength,
    Mqtt,
}

/// Sends a large message that begins with `name`, and waits until it is accepted.
type Sender = Box<dyn FnMut(&str) + Send>;

fn sender(gateway: &Gateway, form: Form, queue: &'static str) -> Sender {
    let body = |name: &str| format!("{name} {}", "x".repeat(BODY_BYTES - name.len() - 1));
    let length = match form {
        Form::WithoutLength => String::new(),
        Form::WithLength => format!("content-length:{BODY_BYTES}\n"),
        Form::Mqtt => {
            let mut client = Login::fresh(Version::V5, "").open(gateway.address()).unwrap();
            return Box::new(move |name| {
                assert_eq!(
                    client.publish(&Message::new(&format!("$queue/{queue}"), body(name), 1)).unwrap(),
                    0
                );
            });
        }
    };
    let mut client = Stomp::open(stomp(gateway));
    Box::new(move |name| {
        client.send(format!("SEND\ndestination:/queue/{queue}\nreceipt:r\n{length}\n{}\0", body(name)));
        client.receipt("r");
    })
}

/// The producers take turns in `forms`, and the worker uses the first.
fn all_jobs_finish(limits: &str, forms: &[Form]) {
    let gateway = GatewayOptions::new().config(&format!("{limits}{QUEUE}")).start();
    let producers: Vec<_> = (0..PRODUCERS)
        .map(|producer| {
            let mut send = sender(&gateway, forms[producer % forms.len()], "jobs");
            thread::spawn(move || {
                for job in 0..JOBS_EACH {
                    send(&format!("{producer}-{job}"));
                }
            })
        })
        .collect();
    // With the recipe, a frame without a length needs all memory for large packets. So only one is read, and the
    // others wait with their first bytes in the read buffers.
    gateway.await_status("the producers to wait", |status| {
        let for_room = status["traffic"]["waiting_for_room"].as_u64()?;
        let unread = status["memory"]["tracked"]["read_buffers"].as_u64()? / (16 << 10);
        (for_room > 0 && for_room + unread >= 11).then_some(())
    });

    let mut answer = sender(&gateway, forms[0], "results");
    let mut worker = Stomp::open(stomp(&gateway));
    worker.subscribe("1", "jobs", "client-individual");
    let mut done = BTreeSet::new();
    while done.len() < PRODUCERS * JOBS_EACH {
        let job = worker.message();
        let name = job.text().split(' ').next().unwrap().to_owned();
        answer(&name);
        if done.len() % 10 == 0 {
            let buffered = gateway.status()["memory"]["tracked"]["read_buffers"].as_u64().unwrap();
            assert!(buffered <= READ_BUFFERS_MAX, "{buffered} bytes");
        }
        worker.send(format!("ACK\nid:{}\n\n\0", job.header("ack")));
        assert!(done.insert(name));
    }
    for producer in producers {
        producer.join().unwrap();
    }
}

#[test]
fn producers_without_a_length_do_not_stop_their_worker_after_the_recipe_for_larger_messages() {
    all_jobs_finish(RECIPE, &[Form::WithoutLength]);
}

#[test]
#[ignore = "slow"]
fn no_kind_of_producer_stops_its_worker_with_the_defaults_or_the_recipe() {
    let forms = [Form::WithoutLength, Form::WithLength, Form::Mqtt];
    for limits in ["", RECIPE] {
        for forms in forms.chunks(1).chain([&forms[..]]) {
            eprintln!("{forms:?} with {limits:?}");
            all_jobs_finish(limits, forms);
        }
    }
}

#[test]
fn why_says_what_a_producer_waits_for() {
    let limits = "[limits]\npacket_max = '256KiB'\nread_buffers_max = '512KiB'\n";
    let gateway = GatewayOptions::new().config(&format!("{limits}{QUEUE}")).start();
    Stomp::open(stomp(&gateway)).put("jobs", "first");
    let job = Message::new("$queue/jobs", vec![b'x'; BODY_BYTES], 1);

    let mut producers = Vec::new();
    for (name, reason) in [("first", "room in a full queue"), ("second", "limits.read_buffers_max")] {
        let mut producer = Login::fresh(Version::V5, name).open(gateway.address()).unwrap();
        let job = job.clone();
        producers.push(thread::spawn(move || producer.publish(&job).unwrap()));
        let why = || gateway.run(&["why", name]).output.split_whitespace().collect::<Vec<_>>().join(" ");
        gateway.await_status(reason, |_| why().contains(reason).then_some(()));
    }

    let mut worker = Stomp::open(stomp(&gateway));
    worker.subscribe("1", "jobs", "auto");
    worker.messages(3);
    assert!(producers.into_iter().all(|producer| producer.join().unwrap() == 0));
}
