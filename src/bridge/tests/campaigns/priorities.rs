//! What leaves first: urgent messages among many others, through cuts of the uplink and kills of the gateway.

use super::world::{URGENT, config, with_urgent};
use super::*;

#[test]
#[ignore = "slow"]
fn urgent_messages_leave_within_a_second_though_a_hundred_thousand_others_wait() {
    let thin = LinkConfig { bytes_per_second_max: Some(20_000), ..config(100, 0) };
    for (config, latency) in [(config(100, 0), 100_000), (config(20, 0), 300_000), (thin, 100_000)] {
        let mut world = World::new(with_urgent(config), Habits::default(), 100_000, &[]);
        world.latency = latency;
        world.size(200);
        for n in 0..20 {
            let published = world.now;
            world.publish(Priority::High);
            world.run(published + 5 * SECOND);
            let taken = world.cloud.taken_at[&(URGENT + n)];
            // The first one waits for the connection too.
            let most = if n == 0 { 2 * SECOND } else { SECOND };
            assert!(taken - published <= most, "{latency} µs, message {n}: {} µs", taken - published);
        }
        assert!(world.cloud.order.len() > 1_000 && order(&world, URGENT, false).is_sorted());
    }
}

#[test]
#[ignore = "slow"]
fn each_priority_keeps_its_order_and_nothing_is_lost_through_cuts_and_kills() {
    keep_both_orders(
        |window| with_urgent(config(window, 0)),
        Priority::High,
        URGENT,
        40,
        50_000,
        order_runs(),
    );
}

#[test]
fn urgent_messages_without_an_end_leave_every_sixteenth_place_to_the_others() {
    let mut world = World::new(with_urgent(config(20, 0)), Habits::default(), 10_000, &[]);
    world.latency = 10_000;
    for _ in 0..10_000 {
        world.publish(Priority::High);
    }
    world.run(world.now + 5 * SECOND);
    let urgent = order(&world, URGENT, true).len();
    let others = order(&world, URGENT, false).len();
    assert!(urgent > 1_000, "only {urgent} urgent messages have left");
    assert!(others >= urgent / 16 && others <= urgent / 10, "{urgent} urgent, {others} others");
}
