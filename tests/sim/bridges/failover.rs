//! Which missing acknowledgements make a bridge leave its primary.

use super::*;
use crate::kit::scripted::Rejection;

#[test]
fn a_primary_that_accepts_logins_and_acknowledges_nothing_is_left_until_it_works_again() {
    for (pack, readings) in [(None, 2), (Some(packs::within(0)), 1)] {
        let mut world = site("a,b", &LinkConfig { pack, ..default_bridge() });
        world.central("a").broker.behaviour.when_full = Rejection::Discard;
        world.central("a").broker.full_until = NEVER;
        world.add_backlog("s/reading", readings);
        world.run(MINUTE);
        assert_eq!(world.arrivals("b").len() as u64, readings);

        world.central("a").broker.full_until = 0;
        world.run(3 * MINUTE);
        world.send("s/reading", "fresh", QOS1);
        assert_eq!(world.arrivals("a"), ["s/reading=fresh"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_lone_ignored_message_and_those_that_others_have_passed_cause_no_failover() {
    for (ignored, answered) in [(1, 0), (3, 1)] {
        let mut world = site("a,b", &default_bridge());
        world.central("a").broker.behaviour.when_forbidden = Rejection::Discard;
        world.add_backlog("s/forbidden", ignored);
        world.add_backlog("s/reading", answered);
        world.run(10 * MINUTE);
        assert!(world.central("a").broker.logins.len() > 3);
        assert_eq!(world.central("b").broker.logins, []);
    }
}
