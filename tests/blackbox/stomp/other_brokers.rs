//! What programs for RabbitMQ and ActiveMQ send.

use crate::harness::GatewayOptions;
use crate::stomp::client::{Stomp, assert_has};
use crate::stomp::{gateway, stomp};

#[test]
fn their_spellings_are_served_and_receivers_read_ours() {
    let gateway = gateway();
    let cases =
        [("a.b-c_1", "/queue/a.b-c_1"), ("/amq/queue/q", "/queue/q"), ("/exchange/amq.topic/t", "/topic/t")];
    for (theirs, ours) in cases {
        let mut client = Stomp::open(stomp(&gateway));
        client.subscribe_to("s", theirs, "durable:True\nactivemq.subscriptionName:s\n");
        client.send(format!("SEND\ndestination:{theirs}\n\nx\0"));
        assert_eq!(client.message().header("destination"), ours);
    }
}

#[test]
fn pythons_booleans_reject_a_job_and_delete_a_subscription() {
    let gateway = gateway();
    let mut client = Stomp::open(stomp(&gateway));
    client.put("jobs", "job");
    client.subscribe("w", "jobs", "client");
    let job = client.message();
    client.answer("NACK", &job, "requeue:False\n");
    assert_has(stomp(&gateway), "dead-letters", ["job"]);
    client.subscribe_to("d", "/topic/t", "durable:True\n");
    client.send("UNSUBSCRIBE\nid:d\ndurable:True\nreceipt:u\n\n\0");
    client.receipt("u");
    client.send("SUBSCRIBE\nid:again\ndestination:/dsub/d\n\n\0");
    client.error();
}

#[test]
fn replies_arrive_without_a_subscribe_until_the_client_subscribes_itself() {
    let gateway = gateway();
    let mut server = Stomp::open(stomp(&gateway));
    server.subscribe("s", "requests", "auto");
    let mut caller = server.another();
    let mut call = |caller: &mut Stomp, queue: &str| {
        caller.send(format!("SEND\ndestination:/queue/requests\nreply-to:/temp-queue/{queue}\n\n\0"));
        let request = server.message();
        server.send(format!("SEND\ndestination:{}\n\n{queue}\0", request.header("reply-to")));
    };
    for queue in ["a", "b"] {
        call(&mut caller, queue);
        assert_eq!(caller.message().header("subscription"), format!("/temp-queue/{queue}"));
    }
    caller.subscribe_to("own", "/temp-queue/a", "");
    for _ in 0..2 {
        call(&mut caller, "b");
        call(&mut caller, "a");
        let reply = caller.message();
        assert_eq!((reply.header("subscription"), reply.text().as_str()), ("own", "a"));
    }
}

#[test]
fn a_header_without_effect_stays_data_and_is_logged_once() {
    let mut gateway = gateway();
    for _ in 0..3 {
        let mut client = Stomp::open(stomp(&gateway));
        client.subscribe_to("s", "/topic/t", "");
        client.send("SEND\ndestination:/topic/t\nexpiration:0\n\nx\0");
        assert_eq!(client.message().header("expiration"), "0");
    }
    assert!(!gateway.get("/api/v1/overview").1.contains("expiration"));
    gateway.stop();
    assert_eq!(gateway.log().matches("expiration").count(), 1);
}

#[test]
fn a_worker_that_acknowledges_under_ack_auto_keeps_its_connection_and_is_logged_once() {
    let mut gateway = gateway();
    let mut office = Stomp::open(stomp(&gateway));
    let mut worker = office.another();
    worker.subscribe("w", "jobs", "auto");
    for command in ["ACK", "NACK", "ACK"] {
        office.put("jobs", command);
        let job = worker.message();
        assert_eq!(job.text(), command);
        worker.send(format!("{command}\nid:{}\nreceipt:r\n\n\0", job.header("message-id")));
        worker.receipt("r");
    }
    // A client that has got no such message has none to lose.
    office.subscribe("o", "results", "auto");
    office.send("ACK\nid:undefined\n\n\0");
    office.error();
    worker.disconnect();
    gateway.stop();
    assert_eq!(gateway.log().matches("ack:auto").count(), 1);
}

#[test]
fn a_name_that_only_activemq_would_fill_gets_an_error_with_what_to_use_instead() {
    let gateway = gateway();
    for (name, instead) in [
        ("jobs?consumer.exclusive=true", "plain name"),
        ("jobs?consumer.prefetchSize=1", "plain name"),
        ("Consumer.billing.VirtualTopic.orders", "[[queue_def]]"),
    ] {
        let mut worker = Stomp::open(stomp(&gateway));
        worker.send(format!("SUBSCRIBE\nid:w\ndestination:/queue/{name}\n\n\0"));
        assert!(worker.error().header("message").contains(instead), "{name}");
        gateway.await_line(&["is disconnected", instead]);

        Stomp::open(stomp(&gateway)).put(name, "meant literally");
        let mut worker = Stomp::open(stomp(&gateway));
        worker.subscribe("w", name, "auto");
        assert_eq!(worker.message().text(), "meant literally");
    }
}

#[test]
fn a_declared_queue_stands_in_for_a_virtual_topic() {
    let config = "[[queue_def]]\nname = 'Consumer.billing.VirtualTopic.orders'\nbind = ['VirtualTopic.orders']\n\
                  [[queue_def]]\nname = 'jobs?consumer.exclusive=true'\n";
    let gateway = GatewayOptions::new().config(config).start();
    let mut client = Stomp::open(stomp(&gateway));
    client.subscribe("j", "jobs?consumer.exclusive=true", "auto");
    client.subscribe("w", "Consumer.billing.VirtualTopic.orders", "auto");
    client.send("SEND\ndestination:/topic/VirtualTopic.orders\n\norder\0");
    assert_eq!(client.message().text(), "order");
}
