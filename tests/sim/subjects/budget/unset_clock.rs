//! How long a metered site waits for its clock.

use tidegate_admin::report::overview::Severity;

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
fn a_bridge_that_waits_for_the_clock_subscribes_after_a_lost_session_without_spending_a_reading() {
    let keys = format!(
        "{}\n[[bridge.in]]\nfilter = \"#\"\nremote_prefix = \"sites/0/\"",
        "[[bridge.out]]\nfilter = \"timed/#\"\nremote_prefix = \"sites/0/\"\ntime_property = \"time\""
    );
    let mut site = waiting_site(&keys, Clock::Timesyncd);
    let waiting = site.missing().count();
    for _ in 0..20 {
        site.publish("timed/a", 16);
    }
    site.broker.restart(0, true, &mut site.net);
    site.net.cut(HOST, 5 * SECOND);
    site.run_until(MINUTE);
    assert_eq!(site.broker.filters(HOST).unwrap().len(), 1);
    assert_eq!(site.missing().count(), waiting + 20);

    site.gateway.set_date(0);
    site.run_until(3 * MINUTE);
    assert_eq!(site.missing().count(), 0);
}

/// A connected gateway 30 s after a reading and an alarm. A power cut has made it boot with an old date, and
/// nothing says so.
fn rebooted_site(keys: &str) -> Site {
    let mut site = waiting_site(keys, Clock::Unmarked);
    site.gateway.set_date(0);
    site.run_until(MINUTE);
    site.gateway.end(End::PowerCut(1), HOUR, &site.net);
    site.run_until(HOUR + MINUTE + 20 * SECOND);

    site.publish("sensors/a", 16);
    site.publish("alarms/fire", 16);
    run_for(&mut site, 30 * SECOND);
    assert!(site.messages[3].arrived_at.is_some(), "an alarm never waits");
    site
}

fn run_for(site: &mut Site, micros: u64) {
    site.run_until(site.net.now + micros);
}

/// Publishes a reading, and tells whether it still waits long after its pack was due.
fn holds_new_reading(site: &mut Site) -> bool {
    site.publish("sensors/a", 16);
    run_for(site, 30 * SECOND);
    site.missing().count() > 0
}

#[test]
fn a_reading_waits_for_the_jump_of_a_doubted_date_only_if_it_gets_a_time() {
    for (keys, waiting) in [(PACKS, 1), ("", 0)] {
        let mut site = rebooted_site(keys);
        assert_eq!(site.missing().count(), waiting);
        site.gateway.set_date(0);
        run_for(&mut site, 15 * SECOND);
        assert_eq!(site.missing().count(), 0);
    }
}

#[test]
fn a_doubted_date_that_never_jumps_costs_one_wait_with_a_notice() {
    let notice =
        |site: &Site| site.overview().health.problems.into_iter().find(|it| it.code == "clock_unset");
    let mut site = rebooted_site(PACKS);
    assert_eq!(notice(&site).unwrap().severity, Severity::Info);

    run_for(&mut site, 2 * MINUTE);
    assert!(!holds_new_reading(&mut site));
    assert!(notice(&site).is_none());
}

#[test]
fn only_a_bridge_that_starts_within_ten_minutes_of_the_boot_waits_for_a_doubted_date() {
    for is_reload in [false, true] {
        for (minutes, waits) in [(5, true), (10, false)] {
            let mut site = rebooted_site(PACKS);
            run_for(&mut site, minutes * MINUTE);
            if is_reload {
                site.gateway.reload(gateway::load(&config(&format!("window = 8\n{PACKS}"))));
            } else {
                site.gateway.end(End::Orderly, SECOND, &site.net);
            }
            run_for(&mut site, 20 * SECOND);
            assert_eq!(holds_new_reading(&mut site), waits, "after {minutes} minutes, reload: {is_reload}");
        }
    }
}
