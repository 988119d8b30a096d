//! Fallbacks of the login: none deletes a session, and none outlasts its reason.

use super::*;

const HOUR: u64 = 60 * MINUTE;

fn version_in_use(world: &mut World) -> Option<u8> {
    world.central("a").broker.version_of("gateway")
}

#[test]
#[ignore = "slow"]
fn neither_a_bridge_nor_its_probe_tries_a_clean_session_where_a_persistent_one_was_accepted() {
    for (hosts, restarts) in [("a", false), ("a", true), ("a,b", false), ("a,b", true)] {
        let mut world = site(hosts, &LinkConfig { inbound: vec![rule("commands/#")], ..bridge() });
        world.central("a").broker.forbids_sessions = true;
        world.cut(Some("a"), SECOND);
        if restarts {
            world.kill();
        }
        world.run(3 * HOUR);
        world.central("a").broker.forbids_sessions = false;
        world.run(HOUR);
        assert_eq!(world.central("a").broker.clean_starts, 0, "{hosts}, {restarts}");
        assert_eq!(version_in_use(&mut world), Some(5));
    }
}

#[test]
#[ignore = "slow"]
fn unanswered_logins_lead_to_the_older_version_only_until_the_newer_one_is_accepted() {
    let mut world = site("b", &bridge());
    world.central("a").broker.behaviour.version_min = 4;
    world.central("a").broker.ignores_version = Some(5);
    world.restart(links("a", &bridge()));
    for micros in [MINUTE, 2 * HOUR] {
        world.run(micros);
        assert_eq!(version_in_use(&mut world), Some(4));
    }
    world.central("a").broker.ignores_version = None;
    world.run(2 * HOUR);
    assert_eq!(version_in_use(&mut world), Some(5));

    world.central("a").broker.ignores_version = Some(5);
    world.kill();
    world.run(10 * MINUTE);
    assert_eq!(world.connections().count(), 0);
    assert_eq!(world.central("a").broker.clean_starts, 0);
}
