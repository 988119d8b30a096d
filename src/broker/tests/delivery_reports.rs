//! What is reported of each copy of a command, and what is not.

use tidegate_model::delivery_report::{DeliveryReportRule, DeliveryReportStatus, MEMORY_BYTES_MAX};
use tidegate_model::limits::QueueRule;
use tidegate_model::storage::{Op, RowSpace};
use tidegate_model::{Capacity, Overflow, QueueDef, QueueLimits};

use super::links::{UP, session};
use super::queues::QUEUE;
use super::*;

const NONE: [&str; 0] = [];

fn limits() -> BrokerConfig {
    let rule = |filter: &str| DeliveryReportRule { filter: filter.into(), topic: "reports".into() };
    BrokerConfig { delivery_reports: vec![rule("#"), rule(QUEUE)], ..BrokerConfig::default() }
}

fn with_queue_of_two(client: &str, overflow: Overflow) -> BrokerConfig {
    let two = QueueLimits { messages_max: Some(2), overflow, ..QueueLimits::default() };
    BrokerConfig { queue_rules: vec![QueueRule { client_pattern: client.into(), limits: two }], ..limits() }
}

/// A gateway with the offline session "centre", which collects the reports.
fn site(limits: BrokerConfig) -> Rig {
    let mut rig = Rig::with(limits);
    rig.sleeper("centre", "reports/#");
    rig
}

/// The value of a member of a report whose texts have no quotes.
fn member<'a>(report: &'a str, name: &str) -> Option<&'a str> {
    report.split_once(&format!("\"{name}\":\""))?.1.split('"').next()
}

impl Rig {
    /// Leaves an offline session that subscribes with QoS 1.
    fn sleeper(&mut self, client: &str, filter: &str) {
        let (conn, _) = self.durable(client);
        self.subscribe(conn, filter, Qos::AtLeastOnce);
        self.goodbye(conn);
    }

    /// Connects, acknowledges all that comes, and leaves. Returns the payloads.
    fn wake(&mut self, client: &str) -> Vec<String> {
        let (conn, _) = self.durable(client);
        let payloads = self.drain(conn);
        self.goodbye(conn);
        self.run_timers();
        payloads
    }

    fn command_with(&mut self, topic: &str, payload: &str, change: impl FnOnce(&mut MessageHead)) {
        let mut head =
            MessageHead { qos: Qos::AtLeastOnce, published: self.now().wall, ..MessageHead::default() };
        change(&mut head);
        let message = Message::new(topic, payload.as_bytes(), head);
        let sender = self.transient("sender");
        self.send(sender, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
        self.goodbye(sender);
        self.run_timers();
    }

    fn send_command(&mut self, topic: &str, payload: &str) {
        self.command_with(topic, payload, |_| {});
    }

    fn expiring_command(&mut self, topic: &str, payload: &str, seconds: u64) {
        self.command_with(topic, payload, |head| head.expires = Some(head.published.plus_secs(seconds)));
    }

    /// The new reports, each as its payload, recipient, outcome and reason.
    fn reports(&mut self) -> Vec<String> {
        self.run_timers();
        let describe = |report: &String| {
            let members = ["payload", "to", "delivery_report", "reason"].map(|name| member(report, name));
            members.into_iter().flatten().collect::<Vec<_>>().join(" ")
        };
        self.wake("centre").iter().map(describe).collect()
    }

    fn report_status(&self) -> DeliveryReportStatus {
        self.broker.delivery_report_status().unwrap()
    }

    fn set_store_capacity(&mut self, capacity: Capacity) {
        self.broker.store_event(StoreEvent::Capacity(capacity), self.now());
        self.turn();
    }
}

#[test]
fn a_report_names_the_user_of_the_session_also_after_a_restart() {
    let mut rig = site(limits());
    let conn = rig.login(Some("battery-1"), "a7f3", true);
    rig.subscribe(conn, "all", Qos::AtLeastOnce);
    rig.lose(conn);
    rig.expiring_command("all", "close", 60);

    rig.kill_and_restart(1);
    rig.advance_secs(60);
    let reports = rig.wake("centre");
    assert_eq!(Vec::from_iter(reports.iter().map(|report| member(report, "user"))), [Some("battery-1")]);
}

#[test]
fn a_report_names_the_user_who_has_got_the_command() {
    let mut rig = site(limits());
    let conn = rig.login(Some("ann"), "shared", true);
    rig.subscribe(conn, "all", Qos::AtLeastOnce);
    rig.lose(conn);
    rig.send_command("all", "close");

    let conn = rig.login(Some("another"), "shared", true);
    rig.drain(conn);
    rig.run_timers();
    assert_eq!(member(&rig.wake("centre")[0], "user"), Some("another"));
}

#[test]
fn a_command_that_is_too_large_is_dropped_unless_it_was_sent_before() {
    for (was_sent, report) in [(false, "long a dropped too_large"), (true, "long a unconfirmed too_large")] {
        let mut rig = site(limits());
        rig.sleeper("a", "all");
        rig.send_command("all", "long");
        if was_sent {
            let (conn, _) = rig.durable("a");
            rig.lose(conn);
        }

        let (conn, _) = rig.durable("a");
        let delivery = rig.deliveries(conn)[0].id.unwrap();
        rig.send(conn, ClientCommand::TooLarge { delivery });
        assert_eq!(rig.reports(), [report]);
        assert_eq!(rig.queue("a").messages, 0);
    }
}

#[test]
fn each_recipient_is_reported_as_delivered_at_its_own_acknowledgement() {
    let mut rig = site(limits());
    rig.sleeper("a", "all");
    rig.sleeper("b", "all");
    rig.send_command("all", "close");
    let (a, _) = rig.durable("a");
    let sent = rig.deliveries(a);
    assert_eq!((rig.reports().len(), rig.report_status().open), (0, 2));

    rig.ack(a, sent[0].id.unwrap());
    assert_eq!(rig.reports(), ["close a delivered"]);
    rig.wake("b");
    assert_eq!(rig.reports(), ["close b delivered"]);

    let status = rig.report_status();
    assert_eq!((status.open, status.memory_bytes, status.outcomes["delivered"]), (0, 0, 2));
    rig.kill_and_restart(1);
    assert_eq!(rig.reports(), NONE, "no row is left");
}

#[test]
fn a_command_without_a_recipient_is_dropped_unless_it_is_retained() {
    let mut rig = site(limits());
    rig.send_command("nobody", "1");
    rig.command_with("nobody", "2", |head| head.retain = true);
    assert_eq!(rig.reports(), ["1 dropped no_subscriber", "2 unconfirmed no_subscriber"]);
    assert_eq!(rig.report_status().outcomes["no_subscriber"], 2);
}

#[test]
fn a_subscriber_with_qos_0_is_unconfirmed_while_it_is_connected() {
    let mut rig = site(limits());
    let (lamp, _) = rig.durable("lamp");
    rig.subscribe(lamp, "all", Qos::AtMostOnce);
    rig.send_command("all", "1");
    rig.goodbye(lamp);
    rig.send_command("all", "2");
    assert_eq!(rig.reports(), ["1 lamp unconfirmed no_ack", "2 lamp dropped offline"]);
}

#[test]
fn a_message_of_qos_0_is_not_reported_and_waits_for_no_write() {
    let mut rig = site(limits());
    let dimmer = rig.transient("dimmer");
    rig.subscribe(dimmer, "level", Qos::AtLeastOnce);
    rig.auto = false;
    rig.command_with("level", "7", |head| head.qos = Qos::AtMostOnce);
    assert_eq!(rig.payloads(dimmer), ["7"]);
    assert!(!rig.commit(usize::MAX), "nothing is written");
}

#[test]
fn a_command_is_neither_sent_nor_acknowledged_before_its_row_is_durable() {
    let mut rig = site(limits());
    let valve = rig.transient("valve");
    rig.subscribe(valve, "v", Qos::AtLeastOnce);
    let sender = rig.transient("sender");
    rig.auto = false;
    rig.publish(sender, "v", "open", Qos::AtLeastOnce, 1);
    assert!(rig.heard(valve).is_empty() && rig.heard(sender).is_empty());
    rig.settle_store();
    assert_eq!((rig.payloads(valve).len(), rig.heard(sender).len()), (1, 1));

    rig.auto = true;
    rig.kill_and_restart(1);
    assert_eq!(rig.reports(), ["open valve unconfirmed restart"]);
}

#[test]
fn an_expiry_is_reported_on_time_even_behind_a_valid_command() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.send_command("v", "plan");
    rig.expiring_command("v", "open", 30);
    rig.advance_secs(29);
    assert_eq!(rig.reports(), NONE);
    rig.advance_secs(1);
    assert_eq!(rig.reports(), ["open v expired"]);

    rig.kill_and_restart(0);
    assert_eq!(rig.wake("v"), ["plan"]);
    assert_eq!(rig.reports(), ["plan v delivered"]);
}

#[test]
fn a_command_that_was_sent_is_unconfirmed_at_its_expiry_and_is_not_sent_again() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.expiring_command("v", "open", 30);
    let (valve, _) = rig.durable("v");
    rig.lose(valve);
    rig.advance_secs(30);
    assert_eq!(rig.reports(), ["open v unconfirmed expired"]);
    assert_eq!(rig.wake("v"), NONE);
    assert_eq!(rig.reports(), NONE);
}

#[test]
fn after_a_restart_a_waiting_command_may_have_been_sent() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.expiring_command("v", "late", 30);
    rig.send_command("v", "open");
    rig.kill_and_restart(10);
    assert_eq!(rig.reports(), NONE);
    rig.advance_secs(20);
    assert_eq!(rig.wake("v"), ["open"]);
    assert_eq!(rig.reports(), ["late v unconfirmed expired", "open v delivered"]);
}

#[test]
fn a_command_that_an_older_release_has_settled_is_unconfirmed() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.send_command("v", "open");
    // Hide the row from one run, as from a release that does not know it, and then put it back.
    let mut recovered = rig.store.restart();
    let at = recovered.rows.iter().position(|(_, key, _)| key.starts_with(b"delivery-report/")).unwrap();
    recovered.rows.remove(at);
    rig.broker = Broker::new(BrokerConfig::default(), 8);
    rig.broker.restore(recovered, rig.now()).unwrap();
    assert_eq!(rig.wake("v"), ["open"]);

    rig.kill_and_restart(1);
    assert_eq!(rig.reports(), ["open v unconfirmed restart"]);
}

#[test]
fn a_full_queue_reports_the_command_that_it_drops() {
    for (overflow, dropped) in [(Overflow::DropHead, "1"), (Overflow::DropTail, "3")] {
        let mut rig = site(with_queue_of_two("v", overflow));
        rig.sleeper("v", "v");
        for payload in ["1", "2", "3"] {
            rig.send_command("v", payload);
        }
        assert_eq!(rig.reports(), [format!("{dropped} v dropped queue_full")]);
        assert!(!rig.wake("v").contains(&dropped.to_owned()));
        assert_eq!(rig.reports().len(), 2);
    }
}

#[test]
fn a_rejected_command_has_no_report() {
    let mut rig = site(with_queue_of_two("v", Overflow::Reject));
    rig.sleeper("v", "v");
    for payload in ["1", "2", "3"] {
        rig.send_command("v", payload);
    }
    rig.wake("v");
    assert_eq!(rig.reports(), ["1 v delivered", "2 v delivered"]);
}

#[test]
fn a_purge_drops_each_waiting_command() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.send_command("v", "1");
    rig.send_command("v", "2");
    assert_eq!(rig.purge_all("$client/v"), 2);
    assert_eq!(rig.reports(), ["1 v dropped purged", "2 v dropped purged"]);
}

#[test]
fn the_end_of_a_session_drops_only_the_commands_that_were_never_sent() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.send_command("v", "sent");
    let (valve, _) = rig.durable("v");
    rig.lose(valve);
    rig.send_command("v", "unsent");
    rig.transient("v");
    assert_eq!(rig.reports(), ["sent v unconfirmed session_ended", "unsent v dropped session_ended"]);
}

#[test]
fn an_error_or_a_missing_acknowledgement_is_unconfirmed() {
    let mut rig = site(limits());
    let valve = rig.transient("v");
    rig.subscribe(valve, "v", Qos::AtLeastOnce);
    rig.send_command("v", "1");
    rig.send_command("v", "2");
    let sent = rig.deliveries(valve);
    rig.send(valve, ClientCommand::Settle { delivery: sent[0].id.unwrap(), accepted: false });
    rig.send(valve, ClientCommand::SettleUnacknowledged { delivery: sent[1].id.unwrap() });
    assert_eq!(rig.reports(), ["1 v unconfirmed rejected", "2 v unconfirmed no_ack"]);
}

#[test]
fn a_qos_2_command_of_a_shared_subscription_is_delivered_by_its_member() {
    let mut rig = site(limits());
    let (member, _) = rig.durable("member");
    rig.subscribe(member, "$share/g/v", Qos::ExactlyOnce);
    rig.command_with("v", "open", |head| head.qos = Qos::ExactlyOnce);
    rig.kill_and_restart(1);
    assert_eq!(rig.reports(), NONE);
    assert_eq!(rig.wake("member"), ["open"]);
    assert_eq!(rig.reports(), ["open $share/g/v delivered"]);
}

#[test]
fn a_job_that_expires_into_a_dead_letter_is_unconfirmed() {
    for (dead_letter_expired, outcome) in [(false, "expired"), (true, "unconfirmed expired")] {
        let def = QueueDef { name: "jobs".into(), dead_letter_expired, ..QueueDef::default() };
        let mut rig = site(BrokerConfig { queue_defs: vec![def], ..limits() });
        rig.expiring_command(QUEUE, "job", 5);
        rig.advance_secs(5);
        assert_eq!(rig.reports(), [format!("job {QUEUE} {outcome}")]);
        assert_eq!((rig.queue(QUEUE).messages, rig.report_status().open), (0, 0));
    }
}

#[test]
fn a_job_that_an_operator_moves_is_unconfirmed() {
    let mut rig = site(limits());
    rig.send_command(QUEUE, "job");
    assert_eq!(rig.move_all("jobs", Some("later")), Ok(1));
    assert_eq!(rig.reports(), [format!("job {QUEUE} unconfirmed moved")]);
}

#[test]
fn what_a_bridge_forwards_is_unconfirmed() {
    let mut rig = site(limits());
    rig.prepare(&[session(UP, &["v", QUEUE])]);
    let bridge = rig.connect_with(UP, |request| request.kind = SessionKind::Bridge);
    rig.send(bridge, ClientCommand::Link(LinkCommand::TakeJobs { is_up: true }));
    rig.send_command("v", "open");
    rig.send_command(QUEUE, "job");
    assert_eq!(rig.drain(bridge), ["open", "job"]);
    let forwarded =
        [format!("open {UP} unconfirmed forwarded"), format!("job {QUEUE} unconfirmed forwarded")];
    assert_eq!(rig.reports(), forwarded);
}

#[test]
fn a_report_is_not_reported_under_any_topic() {
    let mut rig = site(limits());
    rig.send_command("nobody", "1");
    let report = rig.wake("centre").remove(0);
    rig.send_command("mirror/reports/no_subscriber", &report);
    assert_eq!(rig.reports(), NONE);
}

#[test]
fn neither_a_client_nor_a_bridge_publishes_a_report() {
    let mut rig = site(limits());
    let client = rig.connect_with("old", |request| request.lacks_reason_codes = true);
    let bridge = rig.connect_with(UP, |request| request.kind = SessionKind::Bridge);
    for conn in [client, bridge] {
        rig.publish(conn, "reports/delivered", "made up", Qos::AtLeastOnce, 1);
        let heard = rig.heard(conn);
        assert!(
            matches!(heard[..], [.., ClientEvent::Published { outcome: PublishOutcome::TopicInvalid, .. }]),
            "{heard:?}"
        );
    }
    assert_eq!(rig.reports(), NONE);
}

#[test]
fn a_will_from_before_the_table_is_no_report() {
    let mut rig = site(BrokerConfig::default());
    let client = rig.connect_with("early", |request| request.will = Some(will("reports/delivered", 0)));
    rig.broker.set_delivery_reports(&limits());
    rig.lose(client);
    assert_eq!(rig.reports(), NONE);
}

#[test]
fn an_open_command_is_reported_after_its_table_is_removed() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.send_command("v", "before");
    rig.broker.set_delivery_reports(&BrokerConfig::default());
    rig.send_command("v", "after");
    assert_eq!(rig.report_status().open, 1);
    rig.wake("v");
    assert_eq!(rig.reports(), ["before v delivered"]);
    assert_eq!(rig.broker.delivery_report_status(), None);
}

#[test]
fn a_full_subscriber_of_the_reports_misses_only_its_own_copy() {
    let mut rig = site(with_queue_of_two("laptop", Overflow::Reject));
    rig.sleeper("laptop", "reports/#");
    for payload in ["1", "2", "3", "4"] {
        rig.send_command("nobody", payload);
    }
    assert_eq!((rig.reports().len(), rig.wake("laptop").len()), (4, 2));
}

#[test]
fn an_outcome_waits_through_a_full_disk_and_a_kill() {
    let mut rig = site(limits());
    rig.sleeper("v", "v");
    rig.send_command("v", "open");
    rig.expiring_command("v", "late", 5);
    rig.set_store_capacity(Capacity::Full);
    rig.advance_secs(5);
    assert_eq!(rig.wake("v"), ["open"]);
    assert_eq!(rig.report_status().waiting, 2);
    rig.mono = rig.mono.plus_millis(60_000);
    rig.broker.tick(rig.now());
    assert_eq!(rig.broker.batch_memory(), 0, "a retry writes nothing");

    rig.kill_and_restart(1);
    assert_eq!(rig.reports(), ["open v delivered", "late v expired"]);
}

#[test]
fn a_command_passes_a_full_disk_and_its_lost_report_is_counted() {
    let mut rig = site(limits());
    let valve = rig.transient("v");
    rig.subscribe(valve, "v", Qos::AtLeastOnce);
    rig.set_store_capacity(Capacity::Full);
    rig.send_command("v", "1");
    assert_eq!(rig.drain(valve), ["1"]);
    rig.set_store_capacity(Capacity::Free);
    rig.send_command("v", "2");
    rig.drain(valve);
    assert_eq!((rig.reports(), rig.report_status().lost), (vec!["2 v delivered".to_owned()], 1));
}

/// So large a command that a few dozen copies reach a bound.
fn large_command(rig: &mut Rig, sender: ConnId, topic: &str, payload: &str) {
    let correlation_data = Some(vec![7; 60_000].into());
    let properties = tidegate_model::Properties { correlation_data, ..Default::default() };
    let message = rig.message(topic, payload, Qos::AtLeastOnce, false).with_properties(properties);
    rig.broker.handle(
        sender,
        ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }),
        rig.now(),
    );
}

#[test]
fn a_dead_device_loses_the_tracking_of_its_oldest_commands() {
    let mut rig = site(limits());
    rig.sleeper("dead", "dead");
    let sender = rig.transient("p");
    for number in 0..200 {
        large_command(&mut rig, sender, "dead", &number.to_string());
        rig.turn();
    }
    let untracked = rig.reports();
    assert_eq!(untracked[..2], ["0 dead unconfirmed untracked", "1 dead unconfirmed untracked"]);
    assert_eq!(untracked.len() as u64 + rig.report_status().open, 200);
    assert_eq!(rig.report_status().lost, 0);

    let memory_bytes = rig.report_status().memory_bytes;
    rig.kill_and_restart(1);
    assert_eq!(rig.report_status().memory_bytes, memory_bytes, "a start keeps the bound");
}

#[test]
fn the_rows_of_one_command_are_bounded_and_one_report_stands_for_all() {
    let mut rig = site(limits());
    for number in 0..80 {
        rig.sleeper(&format!("lamp-{number}"), "all");
    }
    let sender = rig.transient("p");
    large_command(&mut rig, sender, "all", "on");
    let batch = rig.broker.take_batch(rig.now()).unwrap();
    assert_eq!(
        batch.ops.iter().filter(|op| matches!(op, Op::Put { space: RowSpace::Broker, .. })).count(),
        1
    );
    rig.store.submit(batch);
    rig.turn();
    assert_eq!((rig.reports(), rig.report_status().lost), (vec!["on unconfirmed untracked".to_owned()], 80));
    assert_eq!(rig.wake("lamp-7"), ["on"]);
}

#[test]
fn commands_wait_while_the_reports_of_a_burst_fill_their_memory() {
    let mut rig = site(limits());
    for number in 0..20 {
        let lamp = rig.transient(&format!("lamp-{number}"));
        rig.subscribe(lamp, "all", Qos::AtMostOnce);
    }
    let sender = rig.transient("p");
    let mut commands = 0;
    while !rig.broker.is_saturated() {
        large_command(&mut rig, sender, "all", "on");
        rig.turn();
        commands += 1;
        assert!(rig.report_status().memory_bytes <= MEMORY_BYTES_MAX as u64 && commands < 20);
    }
    assert_eq!((rig.reports().len(), rig.report_status().lost), (20 * commands, 0));
    assert!(!rig.broker.is_saturated());
}

#[test]
fn each_job_that_a_clean_session_loses_on_a_full_disk_has_a_report() {
    let mut rig = site(BrokerConfig { queue_memory_bytes_max: 8 << 20, ..limits() });
    let workers = Vec::from_iter((0..20).map(|number| {
        let worker = rig.connect_with(&format!("worker-{number}"), |request| {
            request.expiry = SessionExpiry::After(0);
            request.receive_max = 1;
        });
        rig.subscribe(worker, &format!("job/{number}"), Qos::AtLeastOnce);
        worker
    }));
    let jobs = 21 * workers.len();
    for job in 0..jobs {
        rig.send_command(&format!("job/{}", job % workers.len()), &"x".repeat(10_000));
    }

    rig.broker.store_event(StoreEvent::Capacity(Capacity::Full), rig.now());
    let viewer = rig.connect_with("viewer", |request| {
        request.expiry = SessionExpiry::After(0);
        request.receive_max = 1;
    });
    rig.subscribe(viewer, "$picture", Qos::AtLeastOnce);
    let camera = rig.transient("camera");
    for _ in 0..4 {
        rig.publish(camera, "$picture", &"x".repeat(450_000), Qos::AtLeastOnce, 1);
    }
    rig.broker.store_event(StoreEvent::Capacity(Capacity::Free), rig.now());

    let arrived: usize = workers.into_iter().map(|worker| rig.drain(worker).len()).sum();
    let reports = rig.reports();
    let dropped = reports.iter().filter(|report| report.ends_with("dropped memory_full")).count();
    assert!(dropped > 0 && arrived + dropped == jobs, "{arrived} have arrived, {dropped} are dropped");
    assert_eq!((reports.len(), rig.report_status().open), (jobs, 0));
}
