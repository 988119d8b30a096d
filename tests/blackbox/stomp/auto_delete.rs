//! The header `auto-delete` of SUBSCRIBE.

use crate::harness::{Gateway, PATIENCE, eventually};
use crate::stomp::client::{Stomp, assert_has};
use crate::stomp::{gateway, stomp};

fn consumer(gateway: &Gateway, queue: &str) -> Stomp {
    let mut client = Stomp::open(stomp(gateway));
    client.subscribe_to("s", &format!("/queue/{queue}"), "ack:client\nauto-delete:true\n");
    client
}

fn await_queues(gateway: &Gateway, count: u64) {
    eventually("the queues", PATIENCE, || match gateway.status()["work"]["named_queues"].as_u64() {
        Some(found) if found == count => Ok(()),
        found => Err(format!("{found:?} in place of {count}")),
    });
}

#[test]
fn a_queue_that_this_subscribe_has_made_ends_with_its_last_consumer() {
    let gateway = gateway();
    let mut first = consumer(&gateway, "tab");
    let mut second = consumer(&gateway, "tab");
    first.send("UNSUBSCRIBE\nid:s\nreceipt:u\n\n\0");
    first.receipt("u");
    first.put("tab", "x");
    assert_eq!(second.message().text(), "x");
    second.reset();
    await_queues(&gateway, 0);

    let mut third = consumer(&gateway, "tab");
    await_queues(&gateway, 1);
    third.send("UNSUBSCRIBE\nid:s\nreceipt:u\n\n\0");
    third.receipt("u");
    await_queues(&gateway, 0);
}

#[test]
fn a_queue_that_was_there_stays_and_a_restart_deletes_the_others() {
    let mut gateway = gateway();
    Stomp::open(stomp(&gateway)).put("orders", "x");
    consumer(&gateway, "orders").reset();
    let _open = consumer(&gateway, "tab");
    await_queues(&gateway, 2);
    gateway.kill();
    gateway.restart();
    await_queues(&gateway, 1);
    assert_has(stomp(&gateway), "orders", ["x"]);
}
