//! The age limit of queues.

use tidegate_model::bridge::mark::DeliveryMark;
use tidegate_model::bridge::state_topic;
use tidegate_model::limits::{QueueRule, WHOLE_DISK};
use tidegate_model::status::UndeliveredCause;
use tidegate_model::{Durability, QueueDef, QueueLimits, RecoveredState, TopicRule};

use super::queues::{QUEUE, consumer};
use super::*;
use crate::entry::operate::OperateError;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
/// How long a message may stay beyond a limit of an hour.
const SWEEP: u64 = 10 * MINUTE;
const BRIDGE: &str = "$bridge/up";
const DEAD: &str = "$queue/dead-letters";

fn keeping(secs: u64) -> QueueLimits {
    QueueLimits { age_secs_max: Some(secs as u32), ..QueueLimits::default() }
}

/// All queues keep an hour.
fn an_hour() -> BrokerConfig {
    BrokerConfig { queue: keeping(HOUR), ..BrokerConfig::default() }
}

fn started(limits: BrokerConfig) -> Rig {
    let mut rig = Rig::with(limits);
    rig.broker.restore(RecoveredState::default(), rig.now()).unwrap();
    rig.turn();
    rig
}

impl Rig {
    fn leave_subscribed(&mut self, client: &str, filter: &str) {
        let (conn, _) = self.durable(client);
        self.subscribe(conn, filter, Qos::AtLeastOnce);
        self.lose(conn);
    }

    fn publish_copies(&mut self, topic: &str, payload: &str, count: usize) {
        let publisher = self.transient("publisher");
        for _ in 0..count {
            let message = self.message(topic, payload, Qos::AtLeastOnce, false);
            let publish = ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message });
            self.broker.handle(publisher, publish, self.now());
        }
        self.lose(publisher);
    }

    fn retain_states(&mut self, payload: &str, count: usize) {
        let publisher = self.transient("publisher");
        for n in 0..count {
            self.retain(publisher, &format!("state/{n}"), payload, Qos::AtLeastOnce);
        }
        self.lose(publisher);
    }

    fn drain_client(&mut self, client: &str) -> Vec<String> {
        let (conn, _) = self.durable(client);
        self.drain(conn)
    }

    /// A bridge's session that takes three messages at a time.
    fn attach_bridge(&mut self, filter: &str) -> ConnId {
        let bridge = self.connect_with(BRIDGE, |request| {
            request.kind = SessionKind::Bridge;
            request.receive_max = 3;
        });
        let options =
            SubscribeOptions { qos: Qos::AtLeastOnce, retain_as_published: true, ..Default::default() };
        self.subscribe_with(bridge, filter, options, None);
        bridge
    }

    fn report_bridge(&mut self, bridge: ConnId, state: &str) {
        self.retain(bridge, &state_topic("up"), state, Qos::AtMostOnce);
    }

    fn oldest_secs(&self, queue: &str) -> Option<u64> {
        self.queue(queue).waiting_since.map(|since| self.now().wall.millis_since(since) / 1000)
    }
}

#[test]
fn the_old_messages_of_an_offline_session_are_counted_as_expired_and_another_session_keeps_them() {
    let archive = QueueRule { client_pattern: "archive".into(), limits: QueueLimits::default() };
    let mut rig = started(BrokerConfig { queue_rules: vec![archive], ..an_hour() });
    rig.leave_subscribed("a", "t");
    rig.leave_subscribed("archive", "t");
    rig.publish_copies("t", "old", 700);
    rig.advance_secs(HOUR - 1);
    rig.publish_copies("t", "young", 2);
    assert_eq!(rig.queue("a").messages, 702);

    rig.advance_secs(1);
    assert_eq!(rig.broker.observer().undelivered().count(UndeliveredCause::Expired), 700);
    assert_eq!(rig.drain_client("a"), ["young"; 2]);
    assert_eq!(rig.drain_client("archive").len(), 702);
}

#[test]
fn a_message_that_no_pass_has_removed_yet_is_not_delivered() {
    let memory =
        TopicRule { filter: "memory".into(), durability: Durability::Memory(1000), disk_part: WHOLE_DISK };
    let cases = [("t", "t"), ("$share/g/t", "t"), ("memory", "memory"), (QUEUE, QUEUE)];
    for (filter, topic) in cases {
        let mut rig = started(BrokerConfig { topic_rules: vec![memory.clone()], ..an_hour() });
        rig.leave_subscribed("a", filter);
        for payload in ["removed by the pass", "old", "young"] {
            rig.publish_copies(topic, payload, 1);
            rig.advance_secs(MINUTE);
        }
        rig.advance_secs(HOUR - 3 * MINUTE);
        rig.advance_secs(MINUTE);
        assert_eq!(rig.broker.stats().dropped_expired, 1, "{filter}");
        assert_eq!(rig.drain_client("a"), ["young"], "{filter}");
    }
}

#[test]
fn a_browser_gets_no_old_job_behind_a_young_one() {
    let mut rig = started(an_hour());
    let old = rig.message("t", "old", Qos::AtLeastOnce, false);
    rig.advance_secs(HOUR - 1);
    rig.publish_copies(QUEUE, "young", 1);
    assert_eq!(rig.broker.import_some("jobs", &[old], rig.now()), Ok(1));
    rig.turn();
    rig.advance_secs(1);
    let browser = rig.transient("browser");
    rig.consume(browser, ConsumeRequest { browse: true, ..consumer(1) });
    assert_eq!(rig.payloads(browser), ["young"]);
}

#[test]
fn a_client_gets_the_deliveries_again_that_it_has_not_acknowledged() {
    let mut rig = started(an_hour());
    let conn = rig.connect_with("a", |request| request.receive_max = 2);
    rig.subscribe(conn, "t", Qos::AtLeastOnce);
    rig.publish_copies("t", "sent", 2);
    rig.publish_copies("t", "unsent", 600);
    rig.lose(conn);
    rig.advance_secs(5 * HOUR);
    rig.publish_copies("t", "unsent too", 600);
    rig.advance_secs(HOUR);
    assert_eq!(rig.queue("a").messages, 2);
    assert_eq!(rig.drain_client("a"), ["sent"; 2]);
}

#[test]
fn a_connected_client_that_acknowledges_nothing_keeps_no_old_backlog() {
    let mut rig = started(an_hour());
    let conn = rig.connect_with("a", |request| request.receive_max = 1);
    rig.subscribe(conn, "t", Qos::AtLeastOnce);
    rig.publish_copies("t", "old", 2_000);
    rig.advance_secs(HOUR);
    assert_eq!(rig.queue("a").messages, 1);
    rig.publish_copies("t", "young", 1);
    assert_eq!(rig.drain(conn), ["old", "young"]);
}

#[test]
fn a_limit_that_is_set_at_a_restart_ends_the_stored_backlog_one_page_in_each_round() {
    const COUNT: u64 = 2_000;
    const PAGE_MESSAGES_MAX: u64 = 512;
    let mut rig = started(BrokerConfig::default());
    rig.leave_subscribed("a", "t");
    rig.publish_copies("t", "old", COUNT as usize);
    rig.limits = an_hour();
    rig.kill_and_restart(2 * HOUR);

    rig.auto = false;
    rig.advance_secs(SWEEP);
    let mut expired = 0;
    while rig.serve_page() {
        rig.turn();
        let before = std::mem::replace(&mut expired, rig.broker.stats().dropped_expired);
        assert!(expired - before <= PAGE_MESSAGES_MAX, "{} in one round", expired - before);
        assert!(rig.loads.len() <= 1 && rig.queue("a").in_memory_bytes == 0);
    }
    assert_eq!((expired, rig.read), (COUNT, COUNT));
}

#[test]
fn a_long_outage_of_a_bridge_costs_one_removal_in_ten_minutes() {
    let mut rig = started(an_hour());
    rig.attach_bridge("t");
    let mut removals = 0;
    for _ in 0..2 * HOUR / MINUTE {
        rig.publish_copies("t", "reading", 1);
        let before = rig.broker.stats().dropped_expired;
        rig.advance_secs(MINUTE);
        removals += u64::from(rig.broker.stats().dropped_expired > before);
    }
    assert_eq!(removals, HOUR / SWEEP);
}

#[test]
fn many_offline_sessions_that_are_due_at_once_are_all_searched_within_ten_seconds() {
    let mut rig = started(an_hour());
    for n in 0..30 {
        rig.leave_subscribed(&format!("client-{n}"), "t");
    }
    rig.publish_copies("t", "old", 1);
    rig.advance_secs(HOUR);
    for _ in 0..100 {
        rig.mono = rig.mono.plus_millis(100);
        rig.run_timers();
    }
    assert_eq!(rig.broker.stats().dropped_expired, 30);
}

#[test]
fn old_retained_messages_that_wait_for_a_new_subscription_survive_a_restart() {
    let mut rig = started(an_hour());
    rig.retain_states("on", 50);
    rig.advance_secs(72 * HOUR);
    let conn = rig.connect_with("a", |request| request.receive_max = 1);
    rig.subscribe(conn, "state/#", Qos::AtLeastOnce);
    rig.kill_and_restart(1);
    rig.advance_secs(3 * SWEEP);
    assert_eq!(rig.drain_client("a"), ["on"; 50]);
}

#[test]
fn retained_messages_do_not_keep_the_backlog_of_a_client_that_stays_offline() {
    let mut rig = started(an_hour());
    rig.retain_states("on", 50);
    let conn = rig.connect_with("a", |request| request.receive_max = 1);
    rig.subscribe(conn, "#", Qos::AtLeastOnce);
    rig.lose(conn);
    rig.publish_copies("t", "old", 100);
    rig.advance_secs(HOUR / 2);
    rig.kill_and_restart(HOUR / 2);
    rig.advance_secs(SWEEP);
    assert_eq!(rig.queue("a").messages, 0);

    let (conn, _) = rig.durable("a");
    rig.subscribe(conn, "#", Qos::AtLeastOnce);
    assert_eq!(rig.drain(conn), ["on"; 50]);
}

#[test]
fn a_replaced_retained_message_is_not_spared_for_retain_as_published() {
    let mut rig = started(an_hour());
    let conn = rig.connect_with("a", |request| request.receive_max = 1);
    let options = SubscribeOptions { qos: Qos::AtLeastOnce, retain_as_published: true, ..Default::default() };
    rig.subscribe_with(conn, "state/#", options, None);
    for payload in ["sent", "replaced", "current"] {
        rig.retain_states(payload, 1);
    }
    rig.advance_secs(5 * HOUR);
    assert_eq!(rig.drain(conn), ["sent", "current"]);
}

#[test]
fn a_bridge_is_told_to_spare_its_jobs_and_the_retained_messages_for_a_new_rule() {
    let mut rig = started(an_hour());
    rig.retain_states("retained", 1);
    rig.advance_secs(2 * HOUR);
    let bridge = rig.attach_bridge("state/#");
    rig.subscribe(bridge, QUEUE, Qos::AtLeastOnce);
    rig.send(bridge, ClientCommand::Link(LinkCommand::TakeJobs { is_up: true }));
    rig.publish_copies(QUEUE, "job", 1);
    rig.retain_states("published", 1);

    let is_exempt = |ids: &[u32]| ids.contains(&(DeliveryMark::ExemptFromAgeMax as u32));
    let deliveries = rig.deliveries(bridge);
    let exempt = deliveries.iter().filter(|it| it.subscription_ids.as_deref().is_some_and(is_exempt));
    assert_eq!(deliveries.len(), 3);
    assert_eq!(exempt.map(payload).collect::<Vec<_>>(), ["retained", "job"]);
}

/// A connected bridge that acknowledges nothing, with copies of 150 old retained messages in flight and queued.
fn with_held_copies() -> (Rig, ConnId) {
    let mut rig = started(an_hour());
    rig.retain_states("on", 150);
    rig.advance_secs(72 * HOUR);
    let bridge = rig.attach_bridge("state/#");
    rig.report_bridge(bridge, "1");
    assert_eq!(rig.queue(BRIDGE).messages, 150);
    (rig, bridge)
}

#[test]
fn old_messages_leave_from_behind_the_retained_copies_that_a_bridge_holds() {
    let (mut rig, bridge) = with_held_copies();
    for _ in 0..2 {
        rig.publish_copies("state/level", "old", 700);
        rig.advance_secs(HOUR + SWEEP);
        assert_eq!(rig.queue(BRIDGE).messages, 150);
    }
    rig.publish_copies("state/level", "young", 1);
    assert_eq!(rig.drain(bridge), [vec!["on"; 150], vec!["young"]].concat());
}

#[test]
fn a_pass_reads_past_the_stored_copies_of_a_bridge_after_a_restart() {
    let (mut rig, _) = with_held_copies();
    rig.publish_copies("state/level", "old", 1_200);
    rig.kill_and_restart(1);
    let bridge = rig.attach_bridge("other");
    rig.report_bridge(bridge, "1");
    rig.advance_secs(HOUR + SWEEP);
    assert_eq!(rig.queue(BRIDGE).messages, 150);
    assert_eq!(rig.drain(bridge), ["on"; 150]);
}

#[test]
fn a_retained_copy_is_never_the_oldest_message_of_a_bridge() {
    let (mut rig, bridge) = with_held_copies();
    assert_eq!(rig.oldest_secs(BRIDGE), None);
    rig.retain_states("published", 1);
    rig.advance_secs(MINUTE);
    assert_eq!(rig.oldest_secs(BRIDGE), Some(MINUTE));

    // Without its session, the whole queue is on disk.
    rig.lose(bridge);
    assert_eq!(rig.oldest_secs(BRIDGE), Some(MINUTE));
}

#[test]
fn a_new_message_is_the_oldest_behind_stored_copies_but_not_behind_an_unread_backlog() {
    let (mut rig, bridge) = with_held_copies();
    rig.lose(bridge);
    assert_eq!(rig.oldest_secs(BRIDGE), None);
    for minutes in [1, 2] {
        rig.publish_copies("state/level", "reading", 1);
        rig.advance_secs(MINUTE);
        assert_eq!(rig.oldest_secs(BRIDGE), Some(minutes * MINUTE));
    }

    rig.kill_and_restart(1);
    rig.advance_secs(MINUTE);
    rig.publish_copies("state/level", "reading", 1);
    assert!(rig.oldest_secs(BRIDGE) >= Some(MINUTE));
}

#[test]
fn a_clients_subscription_identifier_is_not_taken_for_the_mark_of_a_copy() {
    let mut rig = started(an_hour());
    let (conn, _) = rig.durable("a");
    let options = SubscribeOptions { qos: Qos::AtLeastOnce, retain_as_published: true, ..Default::default() };
    rig.subscribe_with(conn, "state/#", options, Some(DeliveryMark::ExemptFromAgeMax as u32));
    rig.retain_states("on", 1);
    rig.advance_secs(MINUTE);
    assert_eq!(rig.oldest_secs("a"), Some(MINUTE));
}

#[test]
fn old_deliveries_that_a_bridge_keeps_count_as_its_oldest_only_while_it_is_connected() {
    let mut rig = started(an_hour());
    let bridge = rig.attach_bridge("t");
    rig.report_bridge(bridge, "0");
    rig.publish_copies("t", "fetched", 3);
    rig.advance_secs(HOUR / 2);
    assert_eq!(rig.oldest_secs(BRIDGE), Some(HOUR / 2));

    rig.advance_secs(8 * HOUR);
    rig.publish_copies("t", "young", 1);
    rig.advance_secs(MINUTE);
    assert_eq!(rig.oldest_secs(BRIDGE), Some(MINUTE));

    rig.report_bridge(bridge, "1");
    assert_eq!(rig.oldest_secs(BRIDGE), Some(HOUR / 2 + 8 * HOUR + MINUTE));
}

/// `jobs` keeps an hour, and has made a dead letter of one old job. `dead` defines its dead-letter queue.
fn with_old_dead_letter(dead: QueueDef) -> Rig {
    let jobs = QueueDef {
        name: "jobs".into(),
        limits: keeping(HOUR),
        dead_letter_expired: true,
        ..QueueDef::default()
    };
    let archive = QueueDef { name: "archive".into(), ..QueueDef::default() };
    let mut rig = started(BrokerConfig { queue_defs: vec![jobs, archive, dead], ..an_hour() });
    rig.publish_copies(QUEUE, "job", 1);
    rig.advance_secs(HOUR);
    assert_eq!(rig.queue(DEAD).messages, 1);
    rig
}

#[test]
fn a_dead_letter_queue_has_only_an_age_limit_of_its_own() {
    for (name, has_own_age_max, left) in
        [("dead-letters", false, 1), ("*", false, 1), ("dead-letters", true, 0)]
    {
        let dead =
            QueueDef { name: name.into(), limits: keeping(3 * HOUR), has_own_age_max, ..QueueDef::default() };
        let mut rig = with_old_dead_letter(dead);
        rig.advance_secs(2 * HOUR);
        assert_eq!(rig.queue(DEAD).messages, left, "{name}");
    }
}

#[test]
fn a_move_that_would_end_a_message_fails_and_another_target_takes_it_with_its_age() {
    let mut rig = with_old_dead_letter(QueueDef { limits: keeping(HOUR), ..QueueDef::default() });
    let mut move_to = |target| rig.move_all("dead-letters", target);
    assert_eq!([move_to(None), move_to(Some("other"))], [const { Err(OperateError::TooOld) }; 2]);
    assert_eq!(move_to(Some("archive")), Ok(1));
    assert_eq!(rig.oldest_secs("$queue/archive"), Some(HOUR));
}

#[test]
fn an_import_stops_at_a_message_that_is_too_old() {
    let mut rig = started(an_hour());
    let old = rig.message("t", "old", Qos::AtLeastOnce, false);
    rig.advance_secs(HOUR);
    let messages = [rig.message("t", "young", Qos::AtLeastOnce, false), old];
    assert_eq!(rig.broker.import_some("jobs", &messages, rig.now()), Ok(1));
    assert_eq!(rig.broker.import_some("jobs", &messages[1..], rig.now()), Err(OperateError::TooOld));
    rig.turn();
    assert_eq!(rig.queue(QUEUE).messages, 1);
}

#[test]
fn a_short_expiry_of_a_message_is_not_left_to_a_long_age_limit() {
    let mut rig = started(BrokerConfig { queue: keeping(100 * HOUR), ..BrokerConfig::default() });
    rig.leave_subscribed("a", "t");
    rig.publish_copies("t", "taken", 1);
    let (conn, _) = rig.durable("a");
    rig.drain(conn);
    rig.lose(conn);

    let now = rig.now().wall;
    let head = MessageHead {
        qos: Qos::AtLeastOnce,
        published: now,
        expires: Some(now.plus_secs(5)),
        ..Default::default()
    };
    let publisher = rig.transient("publisher");
    let message = Message::new("t", b"short", head);
    rig.send(publisher, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
    rig.advance_secs(SWEEP);
    assert_eq!(rig.queue("a").messages, 0);
}

#[test]
fn a_restored_backlog_behind_copies_counts_its_age_from_the_start() {
    let (mut rig, _) = with_held_copies();
    rig.publish_copies("state/level", "reading", 1);
    rig.auto = false;
    rig.kill_and_restart(1);
    rig.advance_secs(MINUTE);
    assert_eq!(rig.oldest_secs(BRIDGE), Some(MINUTE));
}

#[test]
fn copies_that_are_queued_long_after_a_start_have_no_age() {
    let (mut rig, _) = with_held_copies();
    rig.kill_and_restart(1);
    let bridge = rig.attach_bridge("other");
    rig.report_bridge(bridge, "1");
    assert_eq!(rig.drain(bridge).len(), 150);
    rig.advance_secs(72 * HOUR);

    rig.subscribe(bridge, "state/+", Qos::AtLeastOnce);
    assert_eq!((rig.queue(BRIDGE).messages, rig.oldest_secs(BRIDGE)), (150, None));
    rig.lose(bridge);
    assert_eq!(rig.oldest_secs(BRIDGE), None);
}
