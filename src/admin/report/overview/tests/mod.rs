mod history;

use tidegate_model::status::{
    BridgeStatus, LastRejection, LedgerCounts, LinkSnapshot, LinkStage, NoSubscribersAck,
    OldestUnacknowledged, PackStatus, QueueStatus, ReceiptStatus, StoreCapacity,
};

use super::*;
use crate::report::rejections::RejectionView;

const START: u64 = 1_700_000_000_000;
const MINUTE: u64 = 60_000;

/// A gateway with one bridge that is up, after `minutes`.
fn at(minutes: u64) -> Status {
    let mut status = Status { started_wall: START, uptime_ms: minutes * MINUTE, ..Status::default() };
    status.store.room_bytes = Some(1 << 30);
    status.links.push(LinkSnapshot {
        name: "dc".into(),
        connected_since: Some(START),
        ..LinkSnapshot::default()
    });
    let ledger = LedgerCounts { matched: minutes, acknowledged: minutes, ..LedgerCounts::default() };
    status.bridges.push(BridgeStatus { name: "dc".into(), ledger, ..BridgeStatus::default() });
    status
}

/// So many messages wait for the bridge.
fn wait(status: &mut Status, messages: u64, oldest_ms: u64) {
    let link = &mut status.links[0];
    let bridge = &mut status.bridges[0];
    link.queue_messages = messages;
    link.queue_oldest_ms = Some(oldest_ms);
    bridge.ledger.waiting = messages;
    bridge.oldest_ms = Some(oldest_ms);
}

fn told(status: &Status, watch: &mut OverviewSampler) -> HealthView {
    watch.sample_with_rates(status);
    Overview::new(status, &facts(), watch).health
}

fn facts() -> OverviewFacts {
    let clients = ClientCounts { connected: 38, ..ClientCounts::default() };
    OverviewFacts { gateway: "gw".into(), clients, ..OverviewFacts::default() }
}

/// Three minutes of calm, then an outage with 60 messages a minute and 1 MiB of them.
fn outage(minutes: u64) -> (Status, OverviewSampler) {
    let mut watch = OverviewSampler::default();
    let mut last = at(0);
    for minute in 0..minutes {
        let mut status = at(minute);
        status.traffic.messages_in[1] = minute * 60;
        if minute >= 3 {
            let away = minute - 3;
            let link = &mut status.links[0];
            link.connected_since = None;
            link.last_error = Some("no route to host".into());
            status.store.used_bytes = away << 20;
            link.failed_stage = Some(LinkStage::Connect);
            wait(&mut status, away * 60, away * MINUTE);
        }
        watch.record_minute(&status);
        last = status;
    }
    (last, watch)
}

#[test]
fn more_than_two_gigabytes_a_day_are_told_with_their_topics_and_the_key_that_helps() {
    let overview = |kib_per_minute: u64, minutes: u64, hold_is_off| {
        let mut watch = OverviewSampler::default();
        let mut status = at(0);
        for minute in 0..=minutes {
            status = at(minute);
            status.store.bytes_written.insert("ring".into(), (9000 + minute * kib_per_minute) << 10);
            watch.record_minute(&status);
        }
        let write_shares = vec![("plant/#".to_owned(), 80), ("door".to_owned(), 15)];
        Overview::new(&status, &OverviewFacts { write_shares, hold_is_off, ..facts() }, &mut watch)
    };
    assert_eq!(overview(9000, 1, false).disk.written_per_day_bytes, None);
    let light = overview(1024, 10, false);
    assert_eq!((light.disk.written_per_day_bytes, light.health.problems.len()), (Some(1440 << 20), 0));
    for (hold_is_off, key) in
        [(true, "durability.hold = \"auto\""), (false, "[[topic_rule]] with filter = \"plant/#\"")]
    {
        let health = overview(2048, 10, hold_is_off).health;
        let [problem] = &health.problems[..] else { panic!("{:?}", health.problems) };
        let text = "At this rate 3.0 GB a day are written to the disk, which can wear out an ordinary SD card within a few years. Most of it is for plant/# (80 %), door (15 %).";
        assert_eq!((problem.text.as_str(), health.state), (text, HealthState::Ready));
        assert!(problem.hint.contains(key), "{}", problem.hint);
        assert!(problem.hint.ends_with("docs/gateway.md."), "{}", problem.hint);
    }
}

#[test]
fn an_outage_is_told_with_what_waits_and_how_long_there_is_room() {
    let (status, mut watch) = outage(20);
    let overview = Overview::new(&status, &facts(), &mut watch);
    assert_eq!(overview.health.headline, "Bridge dc has been offline for 16 min");
    // A gibibyte of room at a mebibyte a minute.
    assert_eq!(overview.disk.full_in_s, Some(1024 * 60));
    let text = "Cause: no route to host. 960 messages wait on disk, the oldest for 16 min.";
    assert_eq!(overview.health.text, text);
    let [disk, problem] = &overview.health.problems[..] else { panic!("{:?}", overview.health.problems) };
    assert_eq!((disk.short().as_str(), problem.short().as_str()), ("disk_soon", "link_away:dc"));
    assert_eq!(problem.text, "Bridge dc has been offline for 16 min: no route to host.");
    assert_eq!((disk.in_headline, problem.in_headline), (false, true));
    assert_eq!((overview.flow.in_per_s, overview.health.state), (Some(1.0), HealthState::Degraded));
    let history = overview.history.unwrap();
    assert_eq!((history.step_s, history.waiting.len(), history.waiting[19]), (60, 20, 960));
    assert_eq!((history.up[2], history.up[3]), (1, 0));
    assert_eq!(history.offline_s.iter().sum::<u32>(), 16 * 60);
}

#[test]
fn a_bridge_that_waits_for_a_subscriber_is_neither_stuck_nor_slow() {
    let mut watch = OverviewSampler::default();
    let mut health = HealthView::default();
    for second in 1..=60 {
        let mut status = Status { uptime_ms: second * 1000, ..at(1) };
        wait(&mut status, second, second * 1000);
        status.links[0].progress.subscriber_wait_ms = Some(9 * MINUTE);
        health = told(&status, &mut watch);
    }
    assert_eq!(health.headline, "Waiting for a subscriber at dc");
    assert!(health.text.contains("up to 9 min more"), "{}", health.text);
    assert_eq!(Vec::from_iter(health.problems.iter().map(Problem::short)), ["link_awaits_subscriber:dc"]);
}

#[test]
fn a_full_stop_in_a_name_does_not_end_the_headline() {
    let stalled = vec![StalledSession { name: "St. Anna".into(), waiting: 7, ..StalledSession::default() }];
    let overview =
        Overview::new(&at(1), &OverviewFacts { stalled, ..facts() }, &mut OverviewSampler::default());
    assert_eq!(overview.health.headline, "St. Anna is offline and fills the disk with 7 messages");
}

#[test]
fn a_session_with_little_of_the_disk_never_gets_the_command_that_deletes_it() {
    let small = StalledSession {
        remedy: "tidegate session end pump".into(),
        small_among: Some(30),
        ..StalledSession::default()
    };
    assert_eq!(small.problem().text, "30 stalled sessions fill the disk together.");
    for missed in [None, Some(2)] {
        let hint = StalledSession { missed, ..small.clone() }.problem().hint;
        assert!(hint.contains("session list") && !hint.contains("session end"), "{hint}");
    }
}

#[test]
fn a_rate_that_the_bridge_has_chosen_is_named_and_explains_a_backlog() {
    let mut status = at(1);
    status.links[0].progress.throttled_per_min = Some(12);
    let health = told(&status, &mut OverviewSampler::default());
    assert_eq!(Vec::from_iter(health.problems.iter().map(Problem::short)), ["link_throttled:dc"]);
    assert!(!health.headline.contains("at most"), "{}", health.headline);
    wait(&mut status, 500, 5000);
    let health = told(&status, &mut OverviewSampler::default());
    assert_eq!(health.headline, "dc sends at most 12 messages a minute");
    let problem = &health.problems[0];
    assert!(problem.in_headline && problem.hint.contains("tidegate queue retry dc"), "{problem:?}");
}

#[test]
fn acknowledgements_without_a_subscriber_make_the_headline_while_there_are_no_others() {
    for (routed_ms, had_subscribers, headline, state) in [
        (None, false, "Nobody subscribes at dc", HealthState::Ready),
        (Some(MINUTE), true, "Nobody subscribes at dc", HealthState::Degraded),
        (Some(1000), true, "Forwarding to dc", HealthState::Ready),
    ] {
        let mut status = at(9);
        status.bridges[0].ledger.no_subscribers = 7;
        status.links[0].progress.no_subscribers =
            Some(NoSubscribersAck { age_ms: 0, routed_ms, had_subscribers });
        let health = told(&status, &mut OverviewSampler::default());
        assert_eq!((health.headline.as_str(), health.state), (headline, state));
        let end = "Since the start: 7 had no subscriber at the central broker.";
        assert!(health.text.ends_with(end), "{}", health.text);
    }
}

#[test]
fn a_link_that_connects_for_the_first_time_is_no_problem_yet() {
    let seen = |uptime_ms: u64, error: Option<&str>| {
        let mut status = at(0);
        status.uptime_ms = uptime_ms;
        status.links[0].connected_since = None;
        status.links[0].last_error = error.map(Into::into);
        let mut watch = OverviewSampler::default();
        watch.sample_with_rates(&status);
        let health = Overview::new(&status, &facts(), &mut watch).health;
        (health.headline, health.state, health.problems.len())
    };
    assert_eq!(seen(500, None), ("Connecting to dc".into(), HealthState::Ready, 0));
    assert_eq!(seen(500, Some("no route to host")).2, 1);
    assert_eq!(seen(10_000, None), ("Bridge dc has been offline for 10 s".into(), HealthState::Degraded, 1));
}

#[test]
fn a_link_that_a_reload_has_added_is_away_since_then() {
    let mut watch = OverviewSampler::default();
    watch.sample_with_rates(&at(60));
    let mut status = at(60);
    status.uptime_ms += 20_000;
    let refused = Some("no route to host".into());
    status.links.push(LinkSnapshot { name: "new".into(), last_error: refused, ..LinkSnapshot::default() });
    watch.sample_with_rates(&status);
    assert_eq!(
        Overview::new(&status, &facts(), &mut watch).health.headline,
        "Bridge new has been offline for 0 s"
    );
}

#[test]
fn a_broker_that_does_not_let_the_gateway_in_is_told_from_one_that_is_away() {
    let (mut status, mut watch) = outage(20);
    status.links[0].failed_stage = Some(LinkStage::Login);
    status.links[0].rejected = true;
    status.links[0].next_attempt = Some(status.now() + 720_000);
    status.links[0].last_error =
        Some("the upstream refused the connection: bad user name or password".into());
    let secret = Some("/etc/tidegate/dc.password".into());
    let files = BridgeFiles { bridge: "dc".into(), secret, ..BridgeFiles::default() };
    let found = problems(&status, &OverviewFacts { bridge_files: [files].into(), ..facts() }, &mut watch);
    let login = found.iter().find(|problem| problem.code == "link_login").unwrap();
    let text = "Bridge dc has been unable to log in for 16 min: the upstream refused the connection: bad user name or password.";
    assert_eq!((login.text.as_str(), login.subject.as_str()), (text, "dc"));
    let health = told(&status, &mut watch);
    assert_eq!(health.headline, "Bridge dc has been offline for 16 min");
    assert!(
        health.text.starts_with("Cause: the upstream refused the connection: bad user name"),
        "{health:?}"
    );
    assert!(login.hint.contains("A change of /etc/tidegate/dc.password is tried at once"), "{login:?}");
    assert!(!found.iter().any(|problem| problem.code == "link_away"));
    assert!(
        login.hint.ends_with("The next attempt is in 12 min. To try now: tidegate queue retry dc"),
        "{login:?}"
    );
}

#[test]
fn the_problem_of_an_outage_follows_the_last_failure_and_not_the_attempt_in_progress() {
    for (rejected, code, start) in [
        (true, "link_login", "Bridge dc has been unable to log in for"),
        (false, "link_away", "Bridge dc has been offline for"),
    ] {
        for stage in [LinkStage::Credentials, LinkStage::Connect, LinkStage::Login] {
            let (mut status, mut watch) = outage(20);
            let link = &mut status.links[0];
            link.stage = Some(stage);
            link.failed_stage = Some(LinkStage::Login);
            link.rejected = rejected;
            let found = problems(&status, &facts(), &mut watch);
            let outage = found.iter().find(|problem| problem.is_outage_of("dc")).unwrap();
            assert!(outage.code == code && outage.text.starts_with(start), "{stage:?}: {outage:?}");
        }
    }
}

#[test]
fn a_forecast_needs_five_minutes_of_growth() {
    let (status, watch) = outage(7);
    assert_eq!(watch.full_in_s(status.store.room_bytes), None);
    let (status, watch) = outage(9);
    assert_eq!(watch.full_in_s(status.store.room_bytes), Some(1024 * 60));
    assert_eq!(watch.full_in_s(None), None);
    let mut calm = OverviewSampler::default();
    for minute in 0..100 {
        calm.record_minute(&at(minute));
    }
    assert_eq!(calm.full_in_s(Some(1 << 30)), None, "a disk that does not fill");
}

/// The headline after an outage, when the backlog is as given every two seconds.
fn after_outage(backlogs: [u64; 3], sent: u64) -> HealthView {
    let (mut status, mut watch) = outage(20);
    status.links[0].connected_since = Some(START + 19 * MINUTE + 1000);
    for backlog in backlogs {
        status.uptime_ms += 2000;
        status.links[0].acked += sent;
        wait(&mut status, backlog, 16 * MINUTE);
        watch.sample_with_rates(&status);
    }
    told(&status, &mut watch)
}

#[test]
fn a_backlog_is_said_to_shrink_only_when_it_does() {
    let health = after_outage([900, 700, 500], 200);
    assert_eq!(health.headline, "The backlog for dc is shrinking");
    let text = "At this rate it is sent in about 5 s. 500 messages wait on disk, the oldest for 16 min.";
    assert_eq!((health.text.as_str(), health.problems.len()), (text, 0));
    let health = after_outage([900, 1000, 1100], 200);
    assert_eq!((&*health.headline, health.state), ("The backlog for dc is growing", HealthState::Degraded));
    assert!(health.text.starts_with("It has grown by 200 messages in the last 4 s."), "{}", health.text);
    assert_eq!(after_outage([900; 3], 0).headline, "Messages are queued for dc");
}

#[test]
fn one_message_that_is_stuck_among_others_makes_the_headline_with_a_long_reason_in_full() {
    let mut watch = OverviewSampler::default();
    let mut status = at(0);
    for minute in 1..=20 {
        status = at(minute);
        status.links[0].acked = minute;
        let first = OldestUnacknowledged { topic: "alarms/door".into(), age_ms: minute * MINUTE };
        status.links[0].progress.unacknowledged = Some(first);
        wait(&mut status, 1, minute * MINUTE);
        watch.sample_with_rates(&status);
    }
    let health = told(&status, &mut watch);
    assert_eq!((&*health.headline, health.problems[0].since), ("dc has been stuck for 20 min", START));
    assert!(health.text.contains("a message on alarms/door"), "{}", health.text);
    let reason = format!("{}: quota exceeded", "x".repeat(900));
    let refusal =
        LastRejection { topic: "alarms/door".into(), reason, age_ms: 0, acknowledged_since: 3, denial: None };
    status.links[0].progress.last_refusal = Some(refusal);
    let health = told(&status, &mut watch);
    assert!(
        health.headline == "dc rejects messages" && health.text.contains("x: quota exceeded."),
        "{health:?}"
    );
}

#[test]
fn what_was_not_delivered_is_named_for_as_long_as_the_ledger_has_it() {
    type Change = fn(&mut Status);
    let changes: [(Change, &str); 5] = [
        (
            |status| status.bridges[0].ledger.dropped = [("qos0_offline".to_owned(), 1)].into(),
            "1 dropped by bridge dc",
        ),
        (|status| status.bridges[0].ledger.expired = 1, "1 expired while queued for bridge dc"),
        (|status| status.bridges[0].ledger.dead_letters = 1, "1 dead-lettered by bridge dc"),
        (|status| status.bridges[0].ledger.purged = 1, "1 purged from the queue of bridge dc"),
        (|status| status.traffic.unmatched = 1, "1 matched no bridge and no subscriber"),
    ];
    for (change, term) in changes {
        let (cut_off, mut watch) = outage(20);
        // Hours later the problem is over, and the ledger still has the loss.
        for mut status in [cut_off, at(21), at(500)] {
            change(&mut status);
            let text = told(&status, &mut watch).text;
            assert!(text.ends_with(&format!("Since the start: {term}.")), "{text}");
        }
    }
}

#[test]
fn the_status_says_who_has_acknowledged_and_what_nobody_has() {
    let mut status = at(5);
    status.bridges[0].ledger.sent_qos0 = 2;
    let text = told(&status, &mut OverviewSampler::default()).text;
    let start =
        "The central broker has acknowledged 5 messages since the start. 2 messages were sent with QoS 0";
    assert!(text.starts_with(start), "{text}");

    // Without receipts the gateway knows nothing of an unpacker.
    status.links[0].progress.pack = Some(PackStatus::default());
    assert_eq!(told(&status, &mut OverviewSampler::default()).text, text);

    let receipts = Some(ReceiptStatus::default());
    status.links[0].progress.pack = Some(PackStatus { receipts, ..PackStatus::default() });
    let text = told(&status, &mut OverviewSampler::default()).text;
    assert!(text.contains("those in packs once the unpacker had stored them"), "{text}");
}

#[test]
fn a_link_whose_first_address_is_away_says_which_one_it_uses_and_why() {
    let mut status = at(20);
    let link = &mut status.links[0];
    link.address = "mqtt://spare:1883".into();
    link.home_away_since = Some(START + 15 * MINUTE);
    link.home_error = Some("no connection to 10.0.0.1:1883: Connection refused".into());
    let overview = Overview::new(&status, &facts(), &mut OverviewSampler::default());
    assert_eq!(overview.health.headline, "dc uses the standby mqtt://spare:1883");
    let [problem] = &overview.health.problems[..] else { panic!("{:?}", overview.health.problems) };
    assert_eq!((problem.short().as_str(), problem.since), ("link_at_standby:dc", START + 15 * MINUTE));
    assert!(
        problem.text.starts_with("dc uses the standby mqtt://spare:1883. Its primary failed 5 min ago: ")
    );
    assert_eq!(overview.health.state, HealthState::Degraded);
}

#[test]
fn an_outage_goes_on_over_a_restart_unless_its_record_may_be_out_of_date() {
    let (status, mut watch) = outage(20);
    let rows = watch.take_rows(&status);
    let headline = |rows: &[HistoryRow], minutes: u64, waiting_at_start: u64| {
        let mut status = Status { started_wall: START + minutes * MINUTE, uptime_ms: 3000, ..at(0) };
        status.links[0].connected_since = None;
        status.links[0].last_error = Some("no route".into());
        status.bridges[0].ledger.waiting_at_start = waiting_at_start;
        told(&status, &mut OverviewSampler::new(rows, status.started_wall)).headline
    };
    assert_eq!(headline(&rows, 20, 0), "Bridge dc has been offline for 17 min");
    assert_eq!(headline(&rows, 123, 960), "Bridge dc has been offline for 2 h");
    assert_eq!(headline(&rows, 123, 0), "Bridge dc has been offline for 3 s");
    assert_eq!(headline(&[], 123, 960), "Bridge dc has been offline for at least 3 s");
}

#[test]
fn setting_the_date_makes_no_outage_longer() {
    let (mut status, mut watch) = outage(20);
    status.started_wall += 3 * 24 * 60 * MINUTE;
    assert_eq!(told(&status, &mut watch).headline, "Bridge dc has been offline for 16 min");
    assert_eq!(watch.history(status.now()).known, [1; 20]);
}

#[test]
fn a_calm_gateway_says_so_in_one_sentence() {
    let mut watch = OverviewSampler::default();
    let overview = Overview::new(&at(1), &facts(), &mut watch);
    assert_eq!(overview.health.headline, "Forwarding to dc");
    let text = "The central broker has acknowledged 1 message since the start. 38 clients are connected.";
    assert_eq!(overview.health.text, text);
    assert_eq!(overview.health.state, HealthState::Ready);
    assert_eq!(overview.flow.in_per_s, None, "one look tells no rate");
    let fresh = Status { started_wall: START, ..Status::default() };
    let overview = Overview::new(&fresh, &OverviewFacts::default(), &mut watch);
    assert_eq!(overview.health.headline, "Ready, and no client is connected");
}

#[test]
fn a_full_disk_comes_before_a_link_that_is_away() {
    let (mut status, mut watch) = outage(20);
    status.store.capacity = StoreCapacity::Full;
    status.store.room_bytes = Some(0);
    let overview = Overview::new(&status, &facts(), &mut watch);
    assert_eq!(overview.health.headline, "The disk is full");
    assert_eq!(overview.health.problems[0].code, "disk_full");
    let text = &overview.health.text;
    assert!(
        text.starts_with("Queued messages can still leave, but long queues get no more room")
            && !text.contains("has room for"),
        "{text}"
    );
    let end = "960 messages wait on disk, the oldest for 16 min.";
    assert!(text.ends_with(end) && !text.contains("No connection") && !text.contains("tidegate"), "{text}");
    assert_eq!(overview.health.problems[1].code, "link_away");
    assert_eq!(overview.disk.full_in_s, None);
    let hint = &overview.health.problems[0].hint;
    assert!(hint.contains("a larger disk") && hint.ends_with("tidegate queue list"), "{hint}");
}

#[test]
fn a_queue_drops_while_it_is_full_and_its_loss_is_listed_for_an_hour() {
    let mut watch = OverviewSampler::default();
    let mut found = Vec::new();
    for minute in 0..100 {
        let mut status = at(minute);
        if minute >= 10 {
            status.traffic.dropped.insert("queue_full_oldest".into(), 7);
            let dropped = [("queue_full_oldest".to_owned(), 7)].into();
            status.queues.push(QueueStatus {
                name: "$queue/jobs".into(),
                kind: QueueKind::Named,
                dropped,
                is_full: minute < 40,
                ..QueueStatus::default()
            });
        }
        watch.sample_with_rates(&status);
        found.push(problems(&status, &facts(), &mut watch).first().map(|problem| problem.text.clone()));
        watch.record_minute(&status);
    }
    assert_eq!(found[9], None);
    assert_eq!(
        found[10].as_deref(),
        Some("The queue jobs is full and drops messages. 7 were dropped in the last hour.")
    );
    assert_eq!(
        found[60].as_deref(),
        Some("The queue jobs dropped 7 messages. A limit was reached. The last one was 50 min ago.")
    );
    assert_eq!(found[80], None);
}

#[test]
fn a_queue_that_drops_only_its_large_messages_is_a_present_problem_beside_an_idle_full_one() {
    let queue = |name: &str, dropped: u64, is_full| QueueStatus {
        name: format!("$queue/{name}"),
        kind: QueueKind::Named,
        messages: 5,
        dropped: [("queue_full_oldest".to_owned(), dropped)].into(),
        is_full,
        ..QueueStatus::default()
    };
    let mut watch = OverviewSampler::default();
    watch.sample_with_rates(&at(0));
    watch.record_minute(&at(0));

    let mut status = at(1);
    status.traffic.dropped.insert("queue_full_oldest".into(), 48);
    status.queues = vec![queue("idle", 1, true), queue("cam", 47, false)];
    watch.sample_with_rates(&status);
    let text = problems(&status, &facts(), &mut watch).remove(0).text;
    assert!(text.starts_with("The queue cam is full and drops messages"), "{text}");
}

#[test]
fn who_is_rejected_is_a_problem_until_it_is_here() {
    let rejection = RejectionView {
        cause: "wrong_password".into(),
        client: "<img src=x onerror=alert(1)>".into(),
        count: 28,
        first: START,
        last: START + 14 * MINUTE,
        text: "It is rejected.".into(),
        steps: tidegate_model::text::remedy::Remedy::from("Correct it.").steps().to_vec(),
        ..RejectionView::default()
    };
    let mut facts = OverviewFacts {
        rejected_clients: vec![RejectedClient { rejection, is_connected: false }],
        ..facts()
    };
    let found = problems(&at(15), &facts, &mut OverviewSampler::default());
    assert_eq!((found[0].code.as_str(), found[0].count, found[0].since), ("login_refused", 28, START));
    assert_eq!(found[0].hint, "28 times in 14 min, most recently 1 min ago. Correct it.");
    assert_eq!(health(&found).reasons, ["It is rejected."]);
    facts.rejected_clients[0].is_connected = true;
    assert!(problems(&at(15), &facts, &mut OverviewSampler::default()).is_empty());
}

#[test]
fn devices_that_were_lost_together_make_the_headline_for_an_hour_and_are_a_notice_afterwards() {
    let facts =
        OverviewFacts { vanished: (0..12).map(|n| (format!("d{n}"), START + n)).collect(), ..facts() };
    let [soon, later] =
        [4, 60].map(|minutes| Overview::new(&at(minutes), &facts, &mut OverviewSampler::default()).health);
    assert_eq!(
        (&*soon.headline, soon.state),
        ("12 clients went offline together 4 min ago", HealthState::Degraded)
    );
    assert_eq!(soon.text, "d0, d1, d2 and 9 more were lost without a DISCONNECT.");
    assert_eq!((later.state, &*later.problems[0].code), (HealthState::Ready, "devices_lost"));
}

#[test]
fn a_headline_about_clients_hides_no_loss() {
    let facts =
        OverviewFacts { vanished: (0..12).map(|n| (format!("d{n}"), START + n)).collect(), ..facts() };
    let mut status = at(4);
    status.bridges[0].ledger.expired = 3;
    let health = Overview::new(&status, &facts, &mut OverviewSampler::default()).health;
    assert!(health.headline.contains("went offline together"), "{}", health.headline);
    assert!(
        health.text.ends_with("Since the start: 3 expired while queued for bridge dc."),
        "{}",
        health.text
    );
}

#[test]
fn dead_letters_are_a_notice_and_the_gateway_stays_healthy() {
    let facts =
        OverviewFacts { dead_letters: vec![("dead-letters".into(), 12), ("other".into(), 0)], ..facts() };
    let found = problems(&at(1), &facts, &mut OverviewSampler::default());
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].text, "12 dead letters are queued in dead-letters.");
    assert_eq!(found[0].action.as_ref().unwrap().href, "#queue/dead-letters");
    assert_eq!(health(&found).state, HealthState::Ready);
}
