//! The choice of an address, driven by hand, and a year of it.

mod year;

use super::*;
use crate::config::Rule;
use crate::config::address::Address;

const SECOND: u64 = 1_000;

fn config(addresses: usize) -> LinkConfig {
    let address = |n| Address { host: format!("host{n}"), port: 1883, tls: false };
    LinkConfig { addresses: (0..addresses).map(address).collect(), ..LinkConfig::default() }
}

fn at(millis: u64) -> Mono {
    Mono::default().plus_millis(millis)
}

/// The primary does not answer from second 100 on, and standby 1 does: in use from second 130 on.
fn at_standby(config: &LinkConfig, memory: SessionPresence) -> Failover {
    let mut failover = Failover::new(config);
    assert!(failover.on_login_accepted(SessionPresence::New, at(0)));
    failover.begin_use(at(0));
    assert_eq!(failover.ended(AttemptOutcome::Worked, at(100 * SECOND)), NextAttempt::Again);
    assert_eq!(failover.ended(AttemptOutcome::Unreached, at(130 * SECOND)), NextAttempt::Other);
    assert!(!failover.on_login_accepted(memory, at(130 * SECOND)), "the primary is asked once more");
    assert_eq!(
        (failover.address(), failover.ended(AttemptOutcome::Unreached, at(130 * SECOND))),
        (0, NextAttempt::Other)
    );
    assert!(failover.on_login_accepted(memory, at(130 * SECOND)));
    assert!(failover.begin_use(at(130 * SECOND)));
    failover
}

/// Looks at the primary until it has answered for long enough; when that is.
fn probe_until_returning(failover: &mut Failover, from: u64) -> u64 {
    let mut now = from;
    while !failover.is_returning() {
        now = failover.next_deadline().unwrap().as_millis().max(now);
        assert!(failover.poll_health_check(at(now)).is_some());
        failover.record_health_check(true, at(now));
    }
    now
}

#[test]
fn a_standby_is_used_when_primary_has_had_its_time_and_fails_once_more() {
    let failover = at_standby(&config(2), SessionPresence::New);
    assert_eq!(
        (failover.address(), failover.in_use(), failover.offline_since()),
        (1, 1, Some(at(100 * SECOND)))
    );
}

#[test]
fn a_primary_that_answers_when_it_is_asked_once_more_stays_in_use() {
    let mut failover = Failover::new(&config(3));
    failover.ended(AttemptOutcome::Unreached, at(0));
    assert_eq!(failover.failover_at(at(5 * SECOND)), Some(at(30 * SECOND)));
    assert_eq!(failover.ended(AttemptOutcome::Unreached, at(30 * SECOND)), NextAttempt::Other);
    assert_eq!(
        (failover.address(), failover.ended(AttemptOutcome::Unreached, at(31 * SECOND))),
        (1, NextAttempt::Other)
    );
    assert!(!failover.on_login_accepted(SessionPresence::New, at(31 * SECOND)));
    assert!(failover.on_login_accepted(SessionPresence::Kept, at(31 * SECOND)));
    assert_eq!((failover.address(), failover.begin_use(at(31 * SECOND))), (0, false));
}

#[test]
fn all_standbys_are_tried_before_the_link_pauses_and_primary_is_the_next_one() {
    let mut failover = Failover::new(&LinkConfig { down_after_millis: 0, ..config(3) });
    let mut tried = vec![];
    for _ in 0..6 {
        tried.push((failover.address(), failover.ended(AttemptOutcome::Unreached, at(0))));
    }
    let round = [(0, NextAttempt::Other), (1, NextAttempt::Other), (2, NextAttempt::Primary)];
    assert_eq!(tried, [round, round].concat());
}

#[test]
fn a_primary_that_takes_logins_and_nothing_else_gives_way_to_a_standby_without_being_asked() {
    let mut failover = Failover::new(&config(2));
    for second in [0, 10, 20] {
        assert!(failover.on_login_accepted(SessionPresence::Unwanted, at(second * SECOND)));
        assert_eq!(failover.ended(AttemptOutcome::Useless, at(second * SECOND)), NextAttempt::Again);
    }
    assert_eq!(failover.ended(AttemptOutcome::Useless, at(30 * SECOND)), NextAttempt::Other);
    assert!(failover.on_login_accepted(SessionPresence::Unwanted, at(30 * SECOND)));
    assert_eq!(failover.address(), 1);
}

#[test]
fn a_standby_whose_connection_breaks_is_tried_first_and_then_primary() {
    let mut failover = at_standby(&config(3), SessionPresence::New);
    assert_eq!(
        (failover.ended(AttemptOutcome::Worked, at(200 * SECOND)), failover.address()),
        (NextAttempt::Again, 1)
    );
    assert_eq!(
        (failover.ended(AttemptOutcome::Unreached, at(201 * SECOND)), failover.address()),
        (NextAttempt::Primary, 0)
    );
    assert_eq!(
        (failover.ended(AttemptOutcome::Unreached, at(202 * SECOND)), failover.address()),
        (NextAttempt::Other, 1)
    );
}

#[test]
fn the_link_goes_back_when_primary_has_answered_for_long_enough_and_the_standby_has_nothing_left() {
    let mut failover = at_standby(&config(2), SessionPresence::New);
    failover.poll_health_check(at(150 * SECOND));
    failover.record_health_check(true, at(150 * SECOND));
    failover.poll_health_check(at(170 * SECOND));
    failover.record_health_check(false, at(170 * SECOND));
    assert_eq!(probe_until_returning(&mut failover, 200 * SECOND), 260 * SECOND);
    let now = at(261 * SECOND);
    assert_eq!(
        failover.next_return_step(false, now),
        ReturnStep::Wait,
        "a message from the standby is on its way into the store"
    );
    assert_eq!(failover.next_return_step(true, now), ReturnStep::Ask);
    failover.handle_pong(false);
    assert_eq!(failover.next_return_step(true, now), ReturnStep::Ask, "something came with the sign of life");
    failover.handle_pong(true);
    assert_eq!(failover.next_return_step(true, now), ReturnStep::Go { forget: true });
    assert_eq!((failover.address(), failover.begin_use(now)), (0, true));
}

#[test]
fn a_standby_that_never_comes_to_rest_is_left_all_the_same_and_keeps_the_session() {
    let mut failover = at_standby(&config(2), SessionPresence::New);
    let now = probe_until_returning(&mut failover, 200 * SECOND);
    assert_eq!(failover.next_return_step(false, at(now)), ReturnStep::Wait);
    let until = failover.next_deadline().unwrap();
    assert_eq!(failover.next_return_step(false, until), ReturnStep::Go { forget: false });
}

#[test]
fn a_primary_that_comes_and_goes_must_answer_twice_as_long_each_time_up_to_an_hour() {
    let mut failover = at_standby(&config(2), SessionPresence::New);
    let mut now = 200 * SECOND;
    let mut waits = vec![];
    for _ in 0..8 {
        failover.poll_health_check(at(now));
        failover.record_health_check(true, at(now));
        let returning = probe_until_returning(&mut failover, now);
        waits.push((returning - now) / (60 * SECOND));
        now = returning;
        failover.next_return_step(true, at(now));
        failover.handle_pong(true);
        failover.next_return_step(true, at(now));
        assert!(failover.on_login_accepted(SessionPresence::Kept, at(now)) && failover.begin_use(at(now)));
        now += SECOND;
        failover.ended(AttemptOutcome::Worked, at(now));
        now += 30 * SECOND;
        failover.ended(AttemptOutcome::Unreached, at(now));
        assert!(!failover.on_login_accepted(SessionPresence::New, at(now)));
        failover.ended(AttemptOutcome::Unreached, at(now));
        assert!(failover.on_login_accepted(SessionPresence::New, at(now)) && failover.begin_use(at(now)));
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
}

#[test]
fn a_failed_return_does_not_shorten_a_configured_wait_of_more_than_an_hour() {
    let back_after_millis = 2 * BACK_AFTER_MILLIS_MAX;
    let mut failover = at_standby(&LinkConfig { back_after_millis, ..config(2) }, SessionPresence::Kept);
    let now = at(probe_until_returning(&mut failover, 200 * SECOND));
    failover.next_return_step(true, now);

    assert_eq!(failover.poll_health_check(now), Some(HealthCheckDepth::Login));
    failover.record_health_check(false, now);
    assert_eq!(failover.back_after_millis(), back_after_millis);
}

#[test]
fn a_standby_that_does_not_know_the_session_of_primary_gets_a_short_one() {
    let failover = at_standby(&config(2), SessionPresence::New);
    assert_eq!(failover.session_mode(), SessionMode::Short);
    let mut failover = failover;
    assert_eq!(failover.poll_health_check(at(1_000 * SECOND)), Some(HealthCheckDepth::Login));
}

#[test]
fn a_standby_that_knows_the_session_counts_as_a_node_of_the_same_cluster() {
    let mut failover = at_standby(&config(2), SessionPresence::Kept);
    assert_eq!(failover.session_mode(), SessionMode::Long);
    assert_eq!(failover.poll_health_check(at(1_000 * SECOND)), Some(HealthCheckDepth::Connect));
    failover.record_health_check(true, at(1_000 * SECOND));
    let now = probe_until_returning(&mut failover, 1_000 * SECOND);
    assert_eq!(failover.next_return_step(true, at(now)), ReturnStep::Wait);
    assert_eq!(
        failover.poll_health_check(at(now)),
        Some(HealthCheckDepth::Login),
        "nothing is in flight, so that it does no harm"
    );
    assert_eq!(
        failover.ended(AttemptOutcome::Worked, at(now)),
        NextAttempt::Other,
        "the login has ended the connection in use"
    );
    assert_eq!((failover.address(), failover.session_mode()), (0, SessionMode::Long));
}

#[test]
fn a_login_at_primary_that_leaves_the_standby_alone_proves_that_each_has_its_own_sessions() {
    let mut failover = at_standby(&config(2), SessionPresence::Kept);
    let now = probe_until_returning(&mut failover, 1_000 * SECOND);
    failover.next_return_step(true, at(now));
    assert_eq!(failover.poll_health_check(at(now)), Some(HealthCheckDepth::Login));
    failover.record_health_check(true, at(now));
    assert_eq!(failover.next_return_step(true, at(now)), ReturnStep::Ask);
    failover.handle_pong(true);
    assert_eq!(failover.next_return_step(true, at(now)), ReturnStep::Go { forget: true });
    let configured = LinkConfig { standbys: StandbyKind::Cluster, ..config(2) };
    let mut failover = at_standby(&configured, SessionPresence::New);
    assert_eq!(
        (failover.session_mode(), failover.poll_health_check(at(now))),
        (SessionMode::Long, Some(HealthCheckDepth::Connect))
    );
}

#[test]
fn a_login_at_primary_that_ends_the_connection_in_use_is_the_last_one_of_its_kind() {
    let mut failover = at_standby(&config(2), SessionPresence::New);
    assert_eq!(failover.poll_health_check(at(200 * SECOND)), Some(HealthCheckDepth::Login));
    failover.record_health_check(true, at(200 * SECOND));
    assert_eq!(failover.ended(AttemptOutcome::TakenOver, at(200 * SECOND)), NextAttempt::Again);
    assert_eq!((failover.address(), failover.session_mode()), (1, SessionMode::Long));
    assert_eq!(failover.poll_health_check(at(300 * SECOND)), Some(HealthCheckDepth::Connect));
}

#[test]
fn nothing_is_subscribed_at_a_standby_that_belongs_to_another_link() {
    let failover = at_standby(
        &LinkConfig { standbys: StandbyKind::OtherShards, ..config(2) },
        SessionPresence::Unwanted,
    );
    assert_eq!(failover.session_mode(), SessionMode::Silent);
}

#[test]
fn what_a_link_has_found_out_about_its_addresses_is_known_when_it_starts_again() {
    let mut failover = at_standby(&config(2), SessionPresence::New);
    let saved_independence = failover.take_saved_state().flatten().map(str::to_owned);
    assert!(saved_independence.is_some() && failover.take_saved_state().is_none());
    let again = LinkConfig { saved_independence: saved_independence.clone(), ..config(2) };
    // The primary is offline at the start, and the standby knows the session of the killed process.
    let mut failover = Failover::new(&again);
    assert_eq!(failover.take_saved_state(), None);
    failover.ended(AttemptOutcome::Unreached, at(0));
    failover.ended(AttemptOutcome::Unreached, at(30 * SECOND));
    assert_eq!((failover.address(), failover.session_mode()), (1, SessionMode::Short));
    let others = Failover::new(&LinkConfig { saved_independence, ..config(3) });
    assert!(!others.are_independent, "these are other addresses");
}

fn with_commands() -> LinkConfig {
    LinkConfig { inbound: vec![Rule::default()], down_after_millis: 0, ..config(3) }
}

#[test]
fn a_standby_gets_a_knock_only_where_a_login_could_take_commands() {
    for (config, may_log_in) in [
        (with_commands(), false),
        (LinkConfig { inbound: vec![], ..with_commands() }, true),
        (LinkConfig { session_expiry_secs: 0, ..with_commands() }, true),
        (LinkConfig { standbys: StandbyKind::OtherShards, ..with_commands() }, true),
    ] {
        let mut failover = Failover::new(&config);
        failover.ended(AttemptOutcome::Unreached, at(0));
        assert_eq!(failover.opened(), may_log_in);
    }
}

#[test]
fn each_outage_has_one_knock_and_after_it_no_resumed_session_is_abandoned() {
    let mut failover = Failover::new(&with_commands());
    failover.ended(AttemptOutcome::Unreached, at(0));
    assert!(!failover.opened());
    assert_eq!(failover.address(), 0, "the uplink may just have come back");
    assert!(failover.opened() && failover.on_login_accepted(SessionPresence::Kept, at(0)));
    assert!(!failover.begin_use(at(0)));

    failover.ended(AttemptOutcome::Worked, at(SECOND));
    assert!(!failover.opened(), "this is another outage");
    for address in [1, 2, 0, 1, 2] {
        failover.ended(AttemptOutcome::Unreached, at(SECOND));
        assert!(failover.opened());
        assert_eq!(failover.address(), address);
    }
    assert!(failover.on_login_accepted(SessionPresence::Kept, at(SECOND)));
    assert_eq!(failover.address(), 2);
}
