//! A battery device connects for its readings, and is awake until they are acknowledged.

use super::*;

#[test]
fn a_waking_with_a_persistent_session_costs_one_commit_for_each_reading() {
    const SENSOR: ConnId = ConnId(10);
    const READINGS: u16 = 3;
    let habit = Habit::Wakes { values: READINGS, sleep_millis: 60_000 };
    let mut site = Site::new(AckHold::Auto, 1, habit, Some(100));
    site.world.broker.dispatcher.spend_free_commits(site.world.now.mono);

    for waking in 0..4 {
        site.world.command(SENSOR, ClientCommand::Lost);
        site.world.commit();
        site.world.connect(SENSOR, SessionExpiry::Never);
        site.publishers[0].next_at = site.millis;
        let outcome = site.run(3000);
        assert_eq!(outcome.acknowledged, u64::from(READINGS));
        assert!(outcome.slowest_millis <= COMMIT_MILLIS + 1, "waking {waking}: {outcome:?}");
    }
}
