//! One upstream for each service whose habits are known, with bad messages and a forbidden filter where it
//! has such things.

use super::cloud::{Over, Refusal};
use super::world::config;
use super::*;

const BAD: [u32; 3] = [70, 71, 400];

/// What the services document, and what real brokers did.
fn services() -> Vec<(&'static str, Habits, usize)> {
    let old = Habits { version: 4, ..Habits::default() };
    let forbidden = |filter: &str| vec![filter.to_owned()];
    vec![
        (
            "AWS IoT Core",
            Habits {
                keeps_sessions: false,
                limit: Some(100),
                filters_max: 8,
                receive_max: 100,
                ..Habits::default()
            },
            20,
        ),
        ("Azure IoT Hub", Habits { filters_max: 5, ..old.clone() }, 0),
        (
            "Azure Event Grid",
            Habits { refusal: Refusal::Disconnect(0x87), receive_max: 100, ..Habits::default() },
            2,
        ),
        ("EMQX Serverless", Habits { limit: Some(10), over: Over::Discard, ..Habits::default() }, 0),
        (
            "HiveMQ Cloud",
            Habits { refusal: Refusal::Disconnect(0x87), receive_max: 10, ..Habits::default() },
            1,
        ),
        ("Cumulocity", old.clone(), 1),
        ("Mosquitto", Habits { refusal: Refusal::PubAck(0x87), receive_max: 20, ..Habits::default() }, 3),
        (
            "RabbitMQ 3.10",
            Habits {
                is_silent: true,
                ack_millis: 30,
                ack_batch: 10,
                forbidden_filters: forbidden("down/3"),
                ..old.clone()
            },
            9,
        ),
        ("ActiveMQ 5.17", Habits { is_silent: true, ack_millis: 8, ..old.clone() }, 2),
        ("NATS 2.9", Habits { is_silent: true, close_millis: 2, ..old }, 2),
    ]
}

#[test]
fn messages_flow_to_every_service_that_we_know_and_allowed_filters_are_granted() {
    for (name, habits, filters) in services() {
        let forbidden = habits.forbidden_filters.clone();
        let mut world = World::new(config(100, filters), habits, 600, &BAD);
        world.latency = 10_000;
        world.run(600 * SECOND);
        check(&world, &BAD, name);
        let expected: Vec<String> =
            (0..filters).map(|n| format!("down/{n}")).filter(|filter| !forbidden.contains(filter)).collect();
        assert_eq!(world.cloud.filters, expected, "{name}");
        assert_eq!(world.status().refused_filters, forbidden, "{name}");
    }
}
