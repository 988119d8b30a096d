//! Permitted messages whose sizes multiply, so that one step of the broker exceeds a record of the WAL.

use serde_json::json;

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Random, Version};
use crate::stomp::client::Stomp;

fn open(gateway: &Gateway, login: &Login) -> Client {
    login.open(gateway.address()).unwrap()
}

/// A payload that cannot be compressed.
fn picture(number: u64, bytes: usize) -> Vec<u8> {
    Random(number).bytes(bytes)
}

#[test]
fn persistent_subscribers_get_retained_pictures_that_together_exceed_a_record() {
    // A record takes 768 KiB, and eight pictures fit into one batch.
    let mut gateway = Gateway::with(&["store.ring=1MiB", "limits.packet_max=256KiB"]);
    let pictures: Vec<_> = (0..10).map(|number| picture(number, 120_000)).collect();
    let mut camera = open(&gateway, &Login::fresh(Version::V5, "camera"));
    for (number, payload) in pictures.iter().enumerate() {
        assert!(camera.publish(&Message::retained(&format!("camera/{number}"), payload, 1)).unwrap() < 0x80);
    }

    for name in ["recorder", "archive"] {
        let mut subscriber = open(&gateway, &Login::persistent(Version::V5, name));
        subscriber.subscribe("camera/#", 1).unwrap();
        for payload in &pictures {
            assert!(subscriber.message().unwrap().payload == *payload);
        }
        gateway.assert_serves();
        gateway.kill();
        gateway.restart();
    }
}

#[test]
fn one_picture_of_qos_2_reaches_seven_shared_subscriptions() {
    let gateway = Gateway::start();
    let mut services = Vec::new();
    for number in 0..7 {
        let mut service = open(&gateway, &Login::persistent(Version::V5, &format!("service-{number}")));
        service.subscribe(&format!("$share/group-{number}/camera"), 2).unwrap();
        services.push(service);
    }

    let mut camera = open(&gateway, &Login::fresh(Version::V5, "camera"));
    for number in 0..2 {
        let payload = picture(number, 1_000_000);
        assert_eq!(camera.publish(&Message::new("camera", &payload, 2)).unwrap(), 0);
        for service in &mut services {
            assert!(service.message().unwrap().payload == payload);
        }
    }
}

#[test]
fn a_transaction_makes_more_dead_letters_than_a_record_takes() {
    const JOBS: usize = 20;
    let mut gateway =
        Gateway::with(&["store.ring=1MiB", "limits.packet_max=64KiB", "limits.transaction_bytes_max=256KiB"]);
    let mut office = Stomp::open(gateway.stomp_address());
    // The store could split the batch if it also created the queue.
    office.put("dead-letters", "an older one");
    let mut random = Random::for_test("large rejection");
    for _ in 0..JOBS {
        office.put("jobs", &random.text(45_000));
    }

    let mut worker = Stomp::open(gateway.stomp_address());
    worker.subscribe_to("1", "/queue/jobs", "ack:client-individual\nprefetch-bytes:1000000\n");
    let jobs = worker.messages(JOBS);
    worker.send("BEGIN\ntransaction:t\n\n\0");
    for job in &jobs {
        worker.answer("NACK", job, "transaction:t\nrequeue:false\n");
    }
    worker.send("COMMIT\ntransaction:t\nreceipt:done\n\n\0");
    worker.await_receipt("done");

    gateway.kill();
    gateway.restart();
    let count = |queue| gateway.run(&["queue", "export", queue]).output.lines().count();
    assert_eq!(["jobs", "dead-letters"].map(count), [0, JOBS + 1]);
}

#[test]
fn an_import_refuses_an_overlong_topic_and_takes_what_can_be_stored() {
    let gateway = Gateway::start();
    let file = gateway.folder().join("lines");
    let import = |line: serde_json::Value| {
        std::fs::write(&file, line.to_string()).unwrap();
        gateway.run(&["queue", "import", "jobs", file.to_str().unwrap()])
    };
    let long = "t".repeat(70_000);

    let refused = import(json!({ "topic": long, "payload": "camera/1" }));
    assert_eq!(refused.status.code(), Some(1));
    assert!(refused.output.contains("line 1: its topic has 70000 bytes"), "{}", refused.output);

    // MQTT 5.0 has no room for this property, but a consumer of MQTT 3.1.1 gets the message without it.
    let odd =
        json!({ "topic": "a", "payload": "kept", "properties": [["note", long]], "published": u64::MAX });
    assert!(import(odd).status.success());
    let mut worker = open(&gateway, &Login::fresh(Version::V311, "worker"));
    worker.subscribe("$queue/jobs", 1).unwrap();
    assert_eq!(worker.message().unwrap().payload, b"kept");
}

#[test]
fn the_remedy_for_a_retained_message_that_is_too_large_for_an_older_store_works() {
    let mut gateway =
        GatewayOptions::new().config("store.ring = '1MiB'\nlimits.packet_max = '256KiB'").start();
    assert!(gateway.stop().success());
    gateway.use_config("store.ring = '2MiB'\nlimits.packet_max = '512KiB'");
    gateway.restart();
    let said_by = |gateway: &Gateway, command| {
        gateway.run(&[command]).output.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let publish = |gateway: &Gateway, message: &Message| {
        open(gateway, &Login::fresh(Version::V5, "camera")).publish(message).unwrap()
    };

    let retained = Message::retained("camera/1", picture(1, 400_000), 1);
    assert!(publish(&gateway, &retained) >= 0x80);
    assert!(publish(&gateway, &Message { retain: false, ..retained.clone() }) < 0x80);
    gateway.await_line(&["cannot retain a message on camera/1", "at most 360,448 bytes", "store.ring"]);
    for command in ["check", "why"] {
        let said = said_by(&gateway, command);
        assert!(said.contains("360,448 bytes") && said.contains("store restore COPY"), "{said}");
        assert!(!said.contains("is lowered") && !said.contains("Raise limits.retained"), "{said}");
    }

    // The configured ring is large enough. Three times the message would be too small for limits.packet_max.
    assert!(said_by(&gateway, "why").contains("raise store.ring if it is below three times"));

    assert!(gateway.stop().success());
    let copy = gateway.folder().join("copy.db");
    for command in ["backup", "restore"] {
        assert!(gateway.run(&["store", command, copy.to_str().unwrap()]).status.success());
    }
    gateway.restart();
    assert!(!said_by(&gateway, "check").contains("a retained message may have only"));
    assert!(publish(&gateway, &retained) < 0x80);
}
