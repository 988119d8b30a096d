//! The gateway ends a connection whose client has done nothing wrong. Many libraries exit at an ERROR, so
//! only a producer whose frames are discarded gets one.

use crate::broker::access::{Place, passwd, reload};
use crate::harness::{Gateway, GatewayOptions, PATIENCE};
use crate::stomp::client::{Stomp, assert_has};
use crate::stomp::{gateway, stomp};

const SMALL_QUEUE: &str = "[[queue_def]]\nname = \"small\"\nmessages_max = 1\n";

fn login(user: &str, password: &str) -> String {
    format!("CONNECT\naccept-version:1.2\nhost:h\nlogin:{user}\npasscode:{password}\n\n\0")
}

/// Lets the client hold the only job of the queue `jobs`.
fn hold_job(client: &mut Stomp) {
    client.put("jobs", "job");
    client.subscribe("s", "jobs", "client-individual");
    client.message();
}

/// Lets a SEND of the client, which asks for no receipt, wait for room in [`SMALL_QUEUE`].
fn wait_for_room(gateway: &Gateway, client: &mut Stomp) {
    client.put("small", "fits");
    client.send("SEND\ndestination:/queue/small\n\nwaits\0");
    gateway.await_status("a publisher that waits", |status| {
        (status["traffic"]["waiting_for_room"] == 1).then_some(())
    });
}

fn renew_password_of_ann(gateway: &Gateway) {
    passwd(gateway.folder(), &["passwords", "--batch"], "ann:renewed\n");
    reload(gateway);
}

#[test]
fn a_stop_closes_connections_without_a_frame() {
    let mut gateway = gateway();
    let mut worker = Stomp::open(stomp(&gateway));
    hold_job(&mut worker);
    let mut subscriber = worker.another();
    subscriber.subscribe_to("d", "/topic/news", "durable:true\n");

    assert!(gateway.stop().success());
    worker.end();
    subscriber.end();

    gateway.restart();
    assert_has(stomp(&gateway), "jobs", ["job"]);
}

#[test]
fn a_stop_sends_an_error_to_a_producer_whose_message_waits() {
    let mut gateway = GatewayOptions::new().config(SMALL_QUEUE).start();
    let mut producer = Stomp::open(stomp(&gateway));
    producer.subscribe_to("d", "/topic/news", "durable:true\n");
    wait_for_room(&gateway, &mut producer);
    let mut idle = producer.another();

    assert!(gateway.stop().success());
    assert_eq!(producer.error().header("message"), "the server is shutting down");
    idle.end();
}

#[test]
fn an_ended_login_closes_without_a_frame_and_its_next_connect_is_told() {
    let gateway = Place::new().users_stored_with(&["ann", "bob"], &[]).start();
    let mut worker = Stomp::with(stomp(&gateway), &login("ann", "ann"));
    hold_job(&mut worker);
    let mut colleague = Stomp::with(stomp(&gateway), &login("bob", "bob"));
    colleague.subscribe("s", "jobs", "auto");

    renew_password_of_ann(&gateway);
    worker.end();
    assert_eq!(colleague.message().text(), "job");
    gateway.await_line(&["ann", "its login is no longer valid"]);

    let mut again = Stomp::raw(stomp(&gateway));
    again.send(login("ann", "ann"));
    assert_eq!(again.error().header("message"), "the login is rejected");
}

#[test]
fn an_ended_login_sends_an_error_to_a_producer_whose_message_waits() {
    let gateway = Place::new().users_stored_with(&["ann"], &[]).config(SMALL_QUEUE).start();
    let mut producer = Stomp::with(stomp(&gateway), &login("ann", "ann"));
    wait_for_room(&gateway, &mut producer);

    renew_password_of_ann(&gateway);
    assert_eq!(producer.error().header("message"), "the login is no longer valid");
}

#[test]
fn a_late_heart_beat_closes_without_a_frame() {
    let gateway = gateway();
    let mut office = Stomp::open(stomp(&gateway));
    office.put("jobs", "job");
    let mut worker = Stomp::raw(stomp(&gateway));
    worker.send(
        "CONNECT\naccept-version:1.2\nhost:h\nheart-beat:1000,0\n\n\0\
         SUBSCRIBE\nid:s\ndestination:/queue/jobs\nack:client\n\n\0",
    );
    worker.connected();
    worker.message();

    assert_eq!(worker.rest_within(PATIENCE).trim_ascii(), b"");
    office.subscribe("s", "jobs", "auto");
    assert_eq!(office.message().text(), "job");
    assert!(gateway.run(&["why"]).output.contains("heart-beat"));
}

#[test]
fn an_operator_disconnects_a_program_by_the_name_of_its_durable_subscription() {
    let gateway = gateway();
    let mut program = Stomp::open(stomp(&gateway));
    program.subscribe_to("news", "/topic/news", "durable:true\n");
    let mut other = program.another();
    other.subscribe_to("alarms", "/topic/alarms", "durable:true\n");

    let disconnected = gateway.run(&["session", "disconnect", "dsub/news"]);
    assert!(disconnected.status.success(), "{}", disconnected.output);
    program.end();

    let ended = gateway.run(&["session", "end", "dsub/news"]);
    assert!(ended.status.success(), "{}", ended.output);
    other.send("SEND\ndestination:/topic/alarms\n\nfire\0");
    assert_eq!(other.message().text(), "fire");
}
