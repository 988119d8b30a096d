//! After an outage: what is new leaves first, through more outages and kills of the gateway.

use super::world::{LIVE, config};
use super::*;

fn live_first(window: u16) -> LinkConfig {
    LinkConfig { live_first: true, ..config(window, 0) }
}

#[test]
fn new_messages_overtake_what_has_waited_and_that_follows_beside_them() {
    let thin = LinkConfig { bytes_per_second_max: Some(20_000), ..live_first(100) };
    let mut world = World::new(thin, Habits::default(), 5_000, &[]);
    world.latency = 50_000;
    world.size(200);
    world.run(world.now + 2 * SECOND);
    for n in 0..100 {
        let published = world.now;
        world.publish(Priority::Normal);
        world.run(published + SECOND / 5);
        assert!(world.cloud.taken_at.contains_key(&(LIVE + n)), "message {n} has arrived within 0.2 s");
    }
    assert!(!world.is_done() && order(&world, LIVE, false).len() > 100, "what has waited follows beside it");
    world.run(world.now + 3_600 * SECOND);
    assert!(
        world.is_done() && order(&world, LIVE, false).is_sorted() && order(&world, LIVE, true).is_sorted()
    );
}

#[test]
fn after_a_short_outage_everything_leaves_in_the_order_in_which_it_was_published() {
    let mut world = World::new(live_first(100), Habits::default(), 40, &[]);
    world.retain();
    for _ in 0..20 {
        // Connections last.
        let until = world.now + 60 * SECOND;
        world.run(until);
        world.now = until;
        world.cut(SECOND);
        for _ in 0..20 {
            world.publish(Priority::Normal);
        }
    }
    world.run(world.now + 3_600 * SECOND);
    assert!(world.is_done() && world.cloud.order == (0..440).collect::<Vec<_>>());
    assert_eq!(world.cloud.retained.len(), 440);
}

#[test]
#[ignore = "slow"]
fn both_orders_are_kept_and_nothing_is_lost_through_cuts_and_kills() {
    keep_both_orders(live_first, Priority::Normal, LIVE, 60, 100_000, order_runs());
}

#[test]
fn seeds_that_once_broke_the_order_keep_it() {
    keep_both_orders(live_first, Priority::Normal, LIVE, 60, 100_000, [(649, 2_000)]);
}
