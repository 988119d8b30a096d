//! Publishers without credit, whose consumers may be quicker than the disk.

use super::*;

const LOOP: Habit = Habit::Waits { window: 1, pause_millis: 0 };
const FIRST_PUBLISHER: ConnId = ConnId(10);
/// Long enough to spend the free commits, and for the estimate of the consumer to fall.
const SETTLE_MILLIS: u64 = 1_500;

fn looping(hold: AckHold, commit_millis: u64, round_trip_millis: u64) -> Site {
    Site { commit_millis, ..Site::new(hold, 1, LOOP, Some(round_trip_millis)) }
}

/// What a second yields once the estimates have settled.
fn settled(site: &mut Site) -> Outcome {
    site.run(SETTLE_MILLIS);
    site.run(1000)
}

#[test]
fn a_publisher_that_waits_has_the_pace_of_a_consumer_that_is_quicker_than_the_disk() {
    for (commit_millis, round_trip) in [(2, 1), (10, 1), (10, 2), (50, 2)] {
        let mut site = looping(AckHold::Auto, commit_millis, round_trip);
        site.run(40 * commit_millis);
        let outcome = settled(&mut site);
        assert_eq!(outcome.commits, 0, "{commit_millis} ms, {round_trip} ms");
        assert_eq!(outcome.slowest_millis, round_trip, "{commit_millis} ms");
    }
}

#[test]
fn a_client_that_asks_for_receipts_has_the_pace_of_a_quick_consumer() {
    let mut site = looping(AckHold::Auto, 10, 1);
    site.world.command(FIRST_PUBLISHER, ClientCommand::NoAutoHold);
    let outcome = settled(&mut site);
    assert_eq!((outcome.commits, outcome.slowest_millis), (0, 1));
}

#[test]
fn the_first_message_of_a_new_connection_is_held_for_a_quick_consumer() {
    let mut site = looping(AckHold::Auto, 10, 1);
    settled(&mut site);

    site.world.connect(ConnId(11), SessionExpiry::WithConnection);
    site.publishers.push(Publisher::default());
    let outcome = site.run(10);
    assert!(site.publishers[1].offered > 1);
    assert_eq!(outcome.commits, 0);
}

#[test]
#[ignore = "slow"]
fn no_consumer_costs_a_publisher_that_waits_a_quarter_of_its_rate() {
    for commit_millis in [2, 10, 20, 50] {
        for round_trip in [1, 2, 3, 9, 10, 11, 19, 21, 60] {
            let [off, auto] = [AckHold::OFF, AckHold::Auto].map(|hold| {
                let mut site = looping(hold, commit_millis, round_trip);
                site.run(2000);
                site.run(4000)
            });
            let case = format!("{commit_millis} ms, {round_trip} ms: {auto:?}, {off:?}");
            assert!(auto.acknowledged * 4 >= off.acknowledged * 3, "{case}");
        }
    }
}

#[test]
fn a_consumer_that_hangs_delays_one_acknowledgement_by_one_commit() {
    let mut site = looping(AckHold::Auto, 10, 1);
    site.world.command(FIRST_PUBLISHER, ClientCommand::NoAutoHold);
    settled(&mut site);

    site.round_trip_millis = None;
    assert_eq!(site.run(30).slowest_millis, 20);
    assert_eq!(site.run(1000).slowest_millis, 10);
}

#[test]
fn a_disk_that_has_become_quicker_than_the_consumer_sets_the_pace_again() {
    let mut site = looping(AckHold::Auto, 20, 15);
    site.world.command(FIRST_PUBLISHER, ClientCommand::NoAutoHold);
    assert!(settled(&mut site).commits < 10);

    site.commit_millis = 2;
    site.run(400);
    assert_eq!(site.run(1000).slowest_millis, 2);
}

#[test]
fn a_program_that_consumes_only_between_its_publishes_keeps_its_rate() {
    for commit_millis in [1, 10] {
        let [off, auto] = [AckHold::OFF, AckHold::Auto].map(|hold| {
            let mut site = Site { consumer_is_publisher: true, ..looping(hold, commit_millis, 0) };
            site.world.command(FIRST_PUBLISHER, ClientCommand::NoAutoHold);
            settled(&mut site)
        });
        assert!(auto.acknowledged * 100 >= off.acknowledged * 95, "{commit_millis} ms: {auto:?}, {off:?}");
    }
}

#[test]
fn a_persistent_publisher_of_qos_2_does_not_wait_for_a_quick_consumer() {
    let mut site = Site { qos: Qos::ExactlyOnce, ..looping(AckHold::Auto, 10, 1) };
    site.world.command(FIRST_PUBLISHER, ClientCommand::Lost);
    site.world.connect(FIRST_PUBLISHER, SessionExpiry::Never);
    site.world.command(FIRST_PUBLISHER, ClientCommand::NoAutoHold);
    site.world.commit();

    // One commit for PUBREC, and one for PUBCOMP.
    assert_eq!(settled(&mut site).slowest_millis, 2 * 10 + LAN_MILLIS);
}

#[test]
fn a_short_hold_asks_for_no_tcp_acknowledgement_of_its_own() {
    let mut site = looping(AckHold::Auto, 10, 2);
    settled(&mut site);
    for _ in 0..3 {
        site.run(1);
        assert!(!site.world.broker.is_holding(FIRST_PUBLISHER));
    }
    assert!(probed().broker.is_holding(PUBLISHER));
}

/// Runs for a second, at whose start the consumer answers 15 ms later than usual.
fn second_with_a_late_consumer(site: &mut Site) -> [Outcome; 2] {
    let usual = site.round_trip_millis;
    site.round_trip_millis = usual.map(|millis| millis + 15);
    let while_late = site.run(50);

    site.round_trip_millis = usual;
    [while_late, site.run(950)]
}

#[test]
#[ignore = "slow"]
fn a_steady_stream_has_credit_left_when_its_quick_consumer_is_late() {
    for (commit_millis, round_trip, interval) in [(20, 15, 20), (10, 9, 20), (10, 8, 30), (20, 15, 50)] {
        // The stream begins in the debt of a tight loop.
        let mut site = looping(AckHold::Auto, commit_millis, round_trip);
        settled(&mut site);
        site.habit = Habit::Every(interval, 1);
        site.run(2 * WARM_MILLIS);

        let outcomes = (0..10).flat_map(|_| second_with_a_late_consumer(&mut site));
        let commits: u64 = outcomes.map(|outcome| outcome.commits).sum();
        assert!(commits <= 2, "{commit_millis}, {round_trip}, {interval} ms: {commits} commits");
    }
}

#[test]
fn a_late_consumer_causes_no_probe_of_a_tight_loop() {
    let mut site = looping(AckHold::Auto, 10, 2);
    settled(&mut site);
    for outcome in (0..5).flat_map(|_| second_with_a_late_consumer(&mut site)) {
        assert!(outcome.slowest_millis <= 20, "{outcome:?}");
    }
}
