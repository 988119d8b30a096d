//! What failed attempts cost, and how soon the link is back after them.

use super::*;

/// With a will, so that a login has several modes.
fn with_will() -> LinkConfig {
    LinkConfig {
        presence: Some(PresenceConfig { online: "online".into(), ..PresenceConfig::default() }),
        ..config(100, 0)
    }
}

#[test]
fn a_rejection_that_lasts_is_followed_by_single_logins_at_long_intervals() {
    for code in [0x85, 0x86, 0x87] {
        let mut site = Site::new(with_will(), &[Answer::Rejects(code)]);
        site.run(2 * HOUR);
        site.logins.clear();
        site.run(22 * HOUR);
        for pair in site.logins.windows(2) {
            assert!((675 * SECOND..=15 * MINUTE).contains(&(pair[1].at - pair[0].at)), "{code}: {pair:?}");
            assert!(!pair[1].is_clean, "what waits at the central broker must stay");
        }
        let status = site.status();
        assert!(site.logins.len() > 80 && status.rejected && status.failed_stage == Some(LinkStage::Login));
        site.answers[0] = Answer::Accepts;
        assert!(site.time_until_up() <= 15 * MINUTE && !site.status().rejected);
    }
}

#[test]
fn a_reload_new_credentials_and_a_retry_each_try_at_once() {
    use crate::link::Link;
    for ask in [Link::handle_reload, Link::handle_new_credentials, Link::handle_retry] {
        let mut site = Site::new(with_will(), &[Answer::Rejects(0x87)]);
        site.run(5 * MINUTE);
        site.answers[0] = Answer::Accepts;
        let now = site.at();
        ask(&mut site.uplink.link, now);
        site.run(0);
        assert!(site.is_up());
    }
}

#[test]
fn an_outage_and_a_short_rejection_end_within_the_usual_pause() {
    let wrong = Answer::Rejects(0x86);
    let busy = Answer::Rejects(0x89);
    for (config, phases) in [
        (with_budget(500_000_000), &[(Answer::Unreachable, DAY)][..]),
        (with_budget(5_000_000), &[(Answer::Unreachable, 5 * MINUTE)]),
        (with_budget(500_000_000), &[(wrong, DAY), (Answer::Unreachable, 3 * HOUR)]),
        (with_budget(20_000_000), &[(busy, 3 * MINUTE)]),
        (with_budget(500_000_000), &[(Answer::Closes, HOUR)]),
        (auto(), &[(wrong, 100 * SECOND)]),
        (auto(), &[(wrong, 5 * SECOND), (Answer::Unreachable, HOUR), (wrong, 70 * SECOND)]),
        (of_tls(auto()), &[(busy, HOUR)]),
        (of_tls(auto()), &[(Answer::Closes, HOUR)]),
    ] {
        let mut site = Site::new(config, &[Answer::Accepts]);
        site.run(MINUTE);
        site.uplink.handle_lost("closed".into(), site.at());
        for (answer, micros) in phases {
            site.answers[0] = *answer;
            site.run(*micros);
            assert_eq!(site.status().rejected, *answer == wrong, "{phases:?}");
        }
        site.answers[0] = Answer::Accepts;
        assert!(site.time_until_up() <= MINUTE, "{phases:?}");
    }
}

#[test]
fn attempts_that_lead_to_nothing_stay_within_the_budget() {
    for answer in [Answer::Rejects(0x87), Answer::Rejects(0x88), Answer::Closes, Answer::Unreachable] {
        for config in [of_tls(with_budget(5_000_000)), with_standby(of_tls(with_budget(5_000_000)))] {
            let mut site = Site::new(config, &[answer; 2]);
            site.run(MONTH);
            let bytes = site.attempt_bytes;
            assert!((1_500_000..3_500_000).contains(&bytes), "{answer:?}: {bytes}");
        }
    }
}

#[test]
fn an_address_that_rejects_does_not_delay_the_other_one() {
    for rejecting in [0, 1] {
        let mut site = Site::new(with_standby(config(100, 0)), &[Answer::Unreachable; 2]);
        site.answers[rejecting] = Answer::Rejects(0x86);
        site.run(DAY);
        assert!(site.logins.len() < 130 && site.logins.iter().all(|login| login.address == rejecting));
        site.answers[1 - rejecting] = Answer::Accepts;
        assert!(site.time_until_up() <= MINUTE, "{rejecting}");
    }
}

#[test]
fn a_primary_that_rejects_is_probed_at_long_intervals_and_soon_after_a_reload() {
    // Separate brokers: each probe is a login.
    let config = LinkConfig { standbys: StandbyKind::OtherShards, ..with_standby(config(100, 0)) };
    let mut site = Site::new(config, &[Answer::Rejects(0x86), Answer::Accepts]);
    site.run(DAY);
    assert!(site.is_up() && (90..110).contains(&site.probes), "{}", site.probes);
    let before = site.probes;
    site.uplink.link.handle_reload(site.at());
    site.run(MINUTE);
    assert_eq!(site.probes, before + 1);

    assert!(site.uplink.link.awaits_credentials());
    site.answers[0] = Answer::Accepts;
    site.uplink.link.handle_new_credentials(site.at());
    site.run(MINUTE + site.config.back_after_millis * 1000);
    assert!(site.status().at_home && !site.uplink.link.awaits_credentials());
}

#[test]
fn with_a_budget_the_bridge_returns_soon_after_an_outage_of_primary() {
    for (outage, probes_max, minutes) in [(5 * MINUTE, 10, 2), (DAY, 160, 20)] {
        let mut site =
            Site::new(with_standby(with_budget(5_000_000)), &[Answer::Unreachable, Answer::Accepts]);
        site.run(outage);
        assert!(!site.status().at_home && site.probes <= probes_max, "{}", site.probes);
        site.answers[0] = Answer::Accepts;
        site.run(minutes * MINUTE + site.config.back_after_millis * 1000);
        assert!(site.status().at_home, "{outage}");
    }
}

#[test]
fn probes_of_a_primary_that_completes_only_handshakes_stay_within_the_budget() {
    for answer in [Answer::Rejects(0x86), Answer::Closes] {
        let mut site = Site::new(with_standby(of_tls(with_budget(5_000_000))), &[answer, Answer::Accepts]);
        site.run(MONTH);
        assert!((1_000_000..3_000_000).contains(&(site.probes * CONNECTION_BYTES)), "{}", site.probes);
    }
}

/// A site with 5 MB whose attempts have got `answer` for so long.
fn in_trouble(answer: Answer, micros: u64) -> Site {
    let mut site = Site::new(of_tls(with_budget(5_000_000)), &[Answer::Accepts]);
    site.run(HOUR);
    site.answers[0] = answer;
    site.uplink.handle_lost("closed".into(), site.at());
    site.run(micros);
    site
}

#[test]
fn a_budget_pauses_for_the_cost_of_an_attempt_and_no_longer_than_the_trouble_has_lasted() {
    for (answer, longest) in
        [(Answer::Unreachable, 20 * MINUTE), (Answer::Rejects(0x88), 3 * HOUR + 20 * MINUTE)]
    {
        for minutes in (2..60).chain([480, 4_000]) {
            let mut site = in_trouble(answer, minutes * MINUTE);
            site.answers[0] = Answer::Accepts;
            assert!(site.time_until_up() <= longest.min(minutes * MINUTE), "{answer:?}, {minutes}");
            assert!(site.alarm(), "the attempts have spent what a reading needs");
        }
    }
}

#[test]
fn the_status_names_a_pause_of_the_budget_and_the_operator_ends_it() {
    assert!(!in_trouble(Answer::Unreachable, 5 * MINUTE).status().is_paused_by_budget);
    let mut site = in_trouble(Answer::Unreachable, DAY);
    assert!(site.status().is_paused_by_budget);
    site.answers[0] = Answer::Accepts;
    site.uplink.handle_retry(site.at());
    site.run(0);
    assert!(site.is_up() && !site.status().is_paused_by_budget);
}

#[test]
fn a_site_with_savings_reconnects_at_once_until_they_are_spent() {
    let mut site = Site::new(of_tls(with_budget(5_000_000)), &[Answer::Accepts]);
    site.run(5 * DAY);
    let mut reconnects = 0;
    while site.time_until_up() <= MINUTE && reconnects < 400 {
        site.run(2 * MINUTE);
        site.uplink.handle_lost("closed".into(), site.at());
        reconnects += 1;
    }
    assert!((100..400).contains(&reconnects), "{reconnects}");
}
