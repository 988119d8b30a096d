//! How long a metered site waits for its clock.

use super::*;

/// A connected gateway whose clock is not set, 30 s after a reading and an alarm.
fn waiting_site(keys: &str, clock: Clock) -> Site {
    let mut site = Site::new(keys, clock, 1);
    site.publish("sensors/a", 16);
    site.publish("alarms/fire", 16);
    site.run_until(30 * SECOND);
    assert!(site.messages[1].arrived_at.is_some(), "an alarm never waits");
    site
}

#[test]
fn a_reading_waits_only_if_it_can_gain_its_time_and_only_until_the_clock_is_set() {
    for (keys, clock, waiting) in
        [(PACKS, Clock::Timesyncd, 1), (PACKS, Clock::Unmarked, 0), ("", Clock::Timesyncd, 0)]
    {
        let mut site = waiting_site(keys, clock);
        assert_eq!(site.missing().count(), waiting);
        site.gateway.set_date(0);
        site.run_until(45 * SECOND);
        assert_eq!(site.missing().count(), 0);
    }
}

#[test]
fn the_wait_is_two_minutes_of_connection_and_under_a_budget_an_outage_counts_too() {
    for (budget, waiting) in [("", 1), ("budget = { bytes = \"500MB\", renews = 5 }", 0)] {
        let mut site = waiting_site(&format!("backoff_max = \"2s\"\n{PACKS}\n{budget}"), Clock::Timesyncd);
        site.net.cut(HOST, 10 * MINUTE);
        site.run_until(11 * MINUTE + 50 * SECOND);
        assert_eq!(site.missing().count(), waiting);
        site.publish("sensors/a", 16);
        site.run_until(12 * MINUTE + 20 * SECOND);
        assert_eq!(site.missing().count(), 0);
    }
}

#[test]
fn a_reading_of_an_earlier_boot_does_not_wait() {
    let mut site = waiting_site(PACKS, Clock::Timesyncd);
    site.gateway.end(End::PowerCut(1), SECOND, &site.net);
    site.run_until(MINUTE);
    assert_eq!(site.missing().count(), 0);
}

#[test]
fn one_reading_a_second_leaves_while_commands_depend_on_finding_a_subscriber() {
    let keys = format!(
        "{}\n[[bridge.in]]\nfilter = \"#\"\nremote_prefix = \"sites/0/\"",
        "[[bridge.out]]\nfilter = \"timed/#\"\nremote_prefix = \"sites/0/\"\ntime_property = \"time\""
    );
    let mut site = waiting_site(&keys, Clock::Timesyncd);
    for _ in 0..20 {
        site.publish("timed/a", 16);
    }
    site.broker.restart(0, true, &mut site.net);
    site.net.cut(HOST, 5 * SECOND);
    site.run_until(MINUTE);
    assert_eq!(site.broker.filters(HOST).unwrap().len(), 1);
    assert!((18..=20).contains(&site.missing().count()), "{}", site.missing().count());
}
