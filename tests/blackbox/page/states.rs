//! States of a gateway that take days to come about: the broker's own judgement over simulated minutes.

use tidegate_admin::Overview;
use tidegate_admin::report::overview::{
    ClientCounts, DiskUsage, OverviewFacts, OverviewSampler, PublisherRate, QueueKind, QueueView, QueuedView,
    RejectedClient,
};
use tidegate_admin::report::rejections::RejectionView;
use tidegate_model::status::{BridgeStatus, LedgerCounts, LinkSnapshot, LinkStage, QueueStatus, Status};

/// A name that would do harm if it were taken for markup.
pub const HOSTILE: &str = "<img src=x onerror=alert(1)>";

const DAY: u64 = 1440;
const MINUTE: u64 = 60_000;
/// 21 December 2026, 09:15, less a day.
const START: u64 = 1_797_844_500_000 - DAY * MINUTE;

/// What is shown.
pub const ALL: [&str; 6] = ["calm", "outage", "catching-up", "nearly-full", "refused", "dead-letters"];

/// A gateway after a day in this state.
pub fn overview(state: &str) -> Overview {
    let mut watch = OverviewSampler::default();
    let mut last = Status::default();
    let mut waiting = 0;
    for minute in 0..DAY {
        let is_away = (540..580).contains(&minute)
            || (minute >= 1248 && matches!(state, "outage" | "catching-up" | "nearly-full"));
        waiting = if is_away { waiting + 250 } else { 2 };
        last = status(minute, waiting, is_away, state);
        watch.record_minute(&last);
    }
    let is_away = last.links[0].connected_since.is_none();
    let catches_up = state == "catching-up";
    for _ in 0..if catches_up { 12 } else { 1 } {
        last.uptime_ms += 3000;
        last.traffic.messages_in[1] += 13;
        let sent = if catches_up { 3000 } else { 13 * u64::from(!is_away) };
        let link = &mut last.links[0];
        let queue = &mut last.queues[0];
        link.acked += sent;
        queue.enqueued += 13;
        queue.taken += sent;
        if catches_up {
            link.connected_since = Some(START + (DAY - 1) * MINUTE + 1000);
            link.queue_messages -= sent;
            queue.messages = link.queue_messages;
        }
        last.bridges = vec![bridge(&last.links[0], state)];
        watch.sample_with_rates(&last);
    }
    let queues = last.queues.iter().map(view).collect();
    Overview::new(&last, &OverviewFacts { queues, ..facts(state) }, &mut watch)
}

fn view(queue: &QueueStatus) -> QueueView {
    let kind = if queue.label() == "dead-letters" { QueueKind::DeadLetters } else { queue.kind };
    QueueView {
        name: kind.api_name(&queue.name),
        kind: kind.code().to_owned(),
        messages: queue.messages,
        bytes: queue.bytes,
        oldest_ms: queue.oldest_age_ms,
        ..QueueView::default()
    }
}

fn status(minute: u64, waiting: u64, is_away: bool, state: &str) -> Status {
    let mut status = Status {
        version: "0.2.0".into(),
        started_wall: START,
        uptime_ms: minute * MINUTE,
        ..Status::default()
    };
    status.traffic.messages_in[1] = minute * 258;
    let fills = u64::from(state == "nearly-full") * 180 + 1;
    status.store.used_bytes = (50 << 20) + waiting * 200 * fills;
    status.store.room_bytes = Some(if state == "nearly-full" { 900 << 20 } else { 11 << 30 });
    status.store.bytes_written.insert("ring".into(), minute * 54_000);
    let mut link = LinkSnapshot {
        name: "datacenter".into(),
        queue_messages: waiting,
        acked: (minute * 250).saturating_sub(waiting),
        ..LinkSnapshot::default()
    };
    link.queue_oldest_ms = Some(if is_away { waiting / 250 * MINUTE } else { 70 });
    match is_away {
        true => {
            link.last_error = Some("no route to host".into());
            link.stage = Some(LinkStage::Connect);
        }
        false => link.connected_since = Some(START),
    }
    link.failed_stage = link.stage;
    link.next_attempt = is_away.then_some(START + minute * MINUTE + 34_000);
    status.bridges.push(bridge(&link, state));
    status.links.push(link);
    let queue = |kind: QueueKind, label: &str, messages: u64, oldest| QueueStatus {
        name: kind.broker_name(label),
        kind,
        messages,
        bytes: messages * 200,
        oldest_age_ms: oldest,
        ..QueueStatus::default()
    };
    let busy = |queue: QueueStatus, per_minute: u64| QueueStatus {
        enqueued: minute * per_minute,
        taken: (minute * per_minute).saturating_sub(queue.messages),
        ..queue
    };
    let dead = if state == "dead-letters" { 12 } else { 0 };
    status.queues = vec![
        busy(queue(QueueKind::Bridge, "datacenter", waiting, Some(waiting / 250 * MINUTE)), 250),
        queue(QueueKind::Named, "dead-letters", dead, (dead > 0).then_some(5_400_000)),
        busy(queue(QueueKind::Named, "orders", 3, Some(900)), 12),
        busy(queue(QueueKind::Session, "node-red", 0, None), 114),
        queue(QueueKind::Session, HOSTILE, 0, None),
    ];
    status.queues_total.count = 41;
    status
}

fn bridge(link: &LinkSnapshot, state: &str) -> BridgeStatus {
    let dropped = if state == "outage" { 50 } else { 0 };
    let ledger = LedgerCounts {
        matched: link.acked + link.queue_messages + dropped,
        acknowledged: link.acked,
        waiting: link.queue_messages,
        dropped: [("qos0_offline".to_owned(), dropped)].into(),
        ..LedgerCounts::default()
    };
    BridgeStatus {
        name: link.name.clone(),
        ledger,
        oldest_ms: link.queue_oldest_ms,
        ..BridgeStatus::default()
    }
}

fn facts(state: &str) -> OverviewFacts {
    let sender =
        |client: &str, per_s| PublisherRate { client: client.into(), per_s, ..PublisherRate::default() };
    let refused = |client: &str, cause: &str, text: &str, hint: &str| RejectedClient {
        rejection: RejectionView {
            cause: cause.into(),
            client: client.into(),
            user: client.into(),
            count: 28,
            first: START + (DAY - 15) * MINUTE,
            last: START + (DAY - 1) * MINUTE,
            text: text.into(),
            hint: hint.into(),
            ..RejectionView::default()
        },
        is_connected: false,
    };
    let command = "Correct the password in the device, or set a new one: tidegate passwd /etc/tidegate/passwords pump-3 && tidegate reload";
    let away = vec![
        refused(
            "pump-3",
            "wrong_password",
            "pump-3 at 192.168.1.63 is rejected: wrong password for user pump-3.",
            command,
        ),
        refused(
            HOSTILE,
            "unknown_user",
            &format!("\"{HOSTILE}\" at 192.168.1.64 is rejected: there is no user x."),
            "Correct it.",
        ),
        refused(
            "",
            "plain_on_tls",
            "A client at 192.168.1.88 is rejected: it speaks MQTT without TLS.",
            "Enable TLS in the device.",
        ),
    ];
    let crowding = DiskUsage {
        percent: 92,
        rejects_messages: false,
        owners: "the link datacenter (8.9 MiB, 48,002 messages)".into(),
        ..DiskUsage::default()
    };
    let mut queued = QueuedView::default();
    queued.add(QueueKind::Named, 3, 600);
    queued.largest.push(QueueView {
        name: "orders".into(),
        kind: "queue".into(),
        messages: 3,
        ..Default::default()
    });
    OverviewFacts {
        queued,
        gateway: "gateway-17".into(),
        title: "Pier 7 pumping station".into(),
        clients: ClientCounts { connected: 38, ..ClientCounts::default() },
        senders: vec![sender("zigbee2mqtt", 1.9), sender("plc-north", 1.2), sender(HOSTILE, 0.4)],
        rejected_clients: if state == "refused" { away } else { vec![] },
        dead_letters: vec![("dead-letters".into(), if state == "dead-letters" { 12 } else { 0 })],
        disk_usage: (state == "nearly-full").then_some(crowding),
        ..OverviewFacts::default()
    }
}
