//! The retained sync without a dispatcher.

use tidegate_model::api::RetainedReport;
use tidegate_model::bridge::retained::{RetainedBridge, RetainedLink, RetainedRule};
use tidegate_model::{ConnId, MessageHead};

use super::*;
use crate::state::pools::Pools;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;
use crate::state::queue::{Queue, QueueOwner};
use crate::state::session::table::Sessions;

const LINK: &str = "$bridge/dc";

/// One connected link that forwards `t/#`, and whose first sweep is over.
struct Rig {
    sync: RetainedSync,
    values: RetainedTable,
    tables: (Sessions, Groups, Queues),
    journal: Journal,
    link: SessionKey,
    now: Now,
}

impl Rig {
    fn new() -> Self {
        let limits = BrokerConfig::default();
        let pools = Pools::new(&limits);
        let mut sessions = Sessions::default();
        let mut queues = Queues::default();
        let link = sessions.next_key();
        let queue = queues.insert(Queue::new(QueueOwner::Session(link), 1, None, limits.queue));
        sessions.insert(Session::new(LINK.into(), queue, None, &pools));
        sessions[link].assign_to_bridge(None);
        sessions.connect_for_test(link, ConnId(1));
        let tables = (sessions, Groups::new(&pools.subscriptions), queues);
        let values = RetainedTable::new(&limits);
        let journal = Journal::new(0, u64::MAX);
        let mut rig =
            Self { sync: RetainedSync::default(), values, tables, journal, link, now: Now::default() };
        rig.configure("t/#");
        assert_eq!(rig.first_resent(), None);
        rig
    }

    fn configure(&mut self, filter: &str) {
        self.configure_excluding(filter, &[]);
    }

    fn configure_excluding(&mut self, filter: &str, exclude: &[&str]) {
        let rule = |filter: &str, target| RetainedRule { filter: filter.into(), prefix: "".into(), target };
        let bridge = RetainedBridge {
            name: "dc".into(),
            rules: exclude.iter().map(|filter| rule(filter, None)).chain([rule(filter, Some(1))]).collect(),
            exclusions: exclude.len(),
            links: vec![RetainedLink {
                client_id: LINK.into(),
                primary: 1,
                is_over: false,
                pack_within_millis: None,
                has_budget: false,
                awaits_unpacker: false,
            }],
        };
        self.call(|sync, cx| sync.configure(vec![bridge], cx));
        self.report(RetainedReport::Up { standby: None, retains: true });
    }

    fn call<T>(&mut self, call: impl FnOnce(&mut RetainedSync, &mut SyncContext<'_>) -> T) -> T {
        let (sessions, groups, queues) = &self.tables;
        let mut cx = SyncContext {
            values: &self.values,
            placements: &ShardPlacements::default(),
            queues: SessionQueues { sessions, groups, queues },
            limits: &BrokerConfig::default(),
            calendar: &Calendar::default(),
            journal: &mut self.journal,
            has_free_commit: true,
            now: self.now,
        };
        call(&mut self.sync, &mut cx)
    }

    fn report(&mut self, report: RetainedReport) {
        let link = self.link;
        self.call(|sync, cx| sync.handle_report(link, report, cx));
    }

    fn publish(&mut self, topic: &str, payload: &[u8]) -> Message {
        let message = Message::new(topic, payload, MessageHead { retain: true, ..MessageHead::default() });
        self.values.remove(topic);
        if !payload.is_empty() {
            let _ = self.values.set(message.clone());
        }
        self.call(|sync, cx| sync.on_change(&message, None, std::iter::empty(), cx));
        message
    }

    fn publish_without_room(&mut self, topic: &str) -> Message {
        let message = Message::new(topic, b"1", MessageHead::default());
        self.call(|sync, cx| sync.on_change(&message, None, std::iter::empty(), cx));
        message
    }

    fn confirm(&mut self, message: Message) {
        self.report(RetainedReport::Sent { message, number: 1 });
        self.report(RetainedReport::Confirmed(1..2));
    }

    /// Runs rounds until a value is due, and returns its payload. `None`: no work is left.
    fn first_resent(&mut self) -> Option<Vec<u8>> {
        (0..10).find_map(|_| {
            self.now.mono = self.sync.deadline()?;
            self.call(|sync, cx| {
                assert_eq!(sync.start_round(cx), 0..1);
                let link = sync.maintain(0, cx)[0];
                let mut slice = sync.start_slice(link, false, cx)?;
                let value = sync.next_value(&mut slice, cx);
                sync.end_slice(&slice, cx);
                Some(value?.payload().to_vec())
            })
        })
    }
}

#[test]
fn a_value_that_is_confirmed_or_not_forwarded_is_not_resent() {
    let mut rig = Rig::new();
    let value = rig.publish("t/a", b"1");
    rig.confirm(value);
    rig.publish("other", b"2");
    assert_eq!(rig.first_resent(), None);
}

#[test]
fn the_present_value_is_resent_when_an_older_one_arrived_last() {
    let mut rig = Rig::new();
    let old = rig.publish("t/a", b"1");
    let new = rig.publish("t/a", b"2");
    rig.confirm(new);
    rig.confirm(old);
    assert_eq!(rig.first_resent(), Some(b"2".to_vec()));
}

#[test]
fn a_skipped_value_is_resent_although_a_later_one_was_confirmed() {
    let mut rig = Rig::new();
    let skipped = rig.publish("t/b", b"skipped");
    let later = rig.publish("t/a", b"later");
    rig.report(RetainedReport::Sent { message: skipped, number: 0 });
    rig.confirm(later);
    rig.report(RetainedReport::Down);
    rig.report(RetainedReport::Up { standby: None, retains: true });
    assert_eq!(rig.first_resent(), Some(b"skipped".to_vec()));
}

#[test]
fn a_deletion_that_was_in_flight_at_a_disconnect_is_resent() {
    let mut rig = Rig::new();
    let deletion = rig.publish("t/a", b"");
    rig.report(RetainedReport::Sent { message: deletion, number: 0 });
    rig.report(RetainedReport::Down);
    rig.report(RetainedReport::Up { standby: None, retains: true });
    assert_eq!(rig.first_resent(), Some(Vec::new()));
}

#[test]
fn a_deletion_that_became_a_dead_letter_is_resent_only_if_it_lacked_a_rule() {
    for (filter_meanwhile, resent) in [("t/#", None), ("other/#", Some(Vec::new()))] {
        let mut rig = Rig::new();
        let deletion = rig.publish("t/a", b"");
        let link = rig.link;
        rig.configure(filter_meanwhile);
        rig.call(|sync, cx| sync.on_rejection(link, &deletion, cx));
        rig.configure("t/#");
        assert_eq!(rig.first_resent(), resent, "{filter_meanwhile}");
    }
}

#[test]
fn the_present_value_follows_a_dead_letter_that_is_moved_back() {
    for present in [&b"shut"[..], b""] {
        let mut rig = Rig::new();
        let rejected = rig.publish("t/valve", present);
        let link = rig.link;
        rig.call(|sync, cx| sync.on_rejection(link, &rejected, cx));
        assert_eq!(rig.first_resent(), None);

        rig.call(|sync, cx| sync.on_move(link, &rejected, cx));
        assert_eq!(rig.first_resent(), Some(present.to_vec()));
    }
}

#[test]
fn a_sweep_resends_a_confirmed_value() {
    let mut rig = Rig::new();
    let value = rig.publish("t/a", b"1");
    rig.confirm(value);
    assert_eq!(rig.call(|sync, cx| sync.sweep(None, cx)), ["dc"]);
    assert_eq!(rig.first_resent(), Some(b"1".to_vec()));
}

#[test]
fn an_overtaken_value_of_an_excluded_topic_leaves_without_retain() {
    for newer in [&b"2"[..], b""] {
        let mut rig = Rig::new();
        let old = rig.publish("t/a", b"1");
        let new = rig.publish("t/a", newer);
        rig.confirm(new);
        rig.configure_excluding("t/#", &["t/a"]);
        let session = &rig.tables.0[rig.link];
        assert!(!rig.sync.keeps_retain(session, &old, &rig.values, &BrokerConfig::default()));
    }
}

#[test]
fn a_value_that_came_down_while_it_was_excluded_is_not_sent_back() {
    let mut rig = Rig::new();
    rig.publish("t/a", b"own");
    rig.configure_excluding("t/#", &["t/a"]);
    let setpoint = rig.publish("t/a", b"setpoint");
    let link = rig.link;
    rig.call(|sync, cx| {
        let sessions = cx.queues.sessions;
        sync.on_change(&setpoint, Some(&sessions[link]), std::iter::empty(), cx);
    });
    rig.configure("t/#");
    assert_eq!(rig.first_resent(), None);
}

#[test]
fn a_value_whose_confirmation_is_no_longer_tracked_is_resent() {
    let mut rig = Rig::new();
    let [first, other] = ["t/a", "t/b"].map(|topic| rig.publish(topic, topic.as_bytes()));
    rig.report(RetainedReport::Sent { message: first, number: 0 });
    // As many as a connection tracks.
    let tracked = 16_384;
    for number in 1..=tracked {
        rig.report(RetainedReport::Sent { message: other.clone(), number });
    }
    rig.report(RetainedReport::Confirmed(0..tracked + 1));
    assert_eq!(rig.first_resent(), Some(b"t/a".to_vec()));
}

#[test]
fn values_of_qos_0_that_wait_for_the_disk_are_dropped_beyond_a_mebibyte() {
    let mut rig = Rig::new();
    let link = rig.link;
    let value = Message::new("t/a", &vec![0; 300 << 10], MessageHead::default());
    let are_dropped = rig.call(|sync, cx| {
        sync.write_ahead(true, cx);
        [(); 5].map(|()| {
            let deferral = sync.defer(cx.queues.session(link), &value, true, cx.journal);
            matches!(deferral.expect("the marker is not durable"), write_ahead::Qos0Deferral::Dropped)
        })
    });
    assert_eq!(are_dropped, [false, false, false, false, true]);
}

#[test]
fn a_value_that_found_no_room_is_not_taken_for_a_deletion() {
    let mut rig = Rig::new();
    let value = rig.publish_without_room("t/a");
    rig.confirm(value);
    assert_eq!(rig.first_resent(), None);
}

#[test]
fn a_late_confirmation_of_a_value_that_found_no_room_causes_no_deletion() {
    let mut rig = Rig::new();
    let message = rig.publish_without_room("t/a");
    rig.report(RetainedReport::Sent { message, number: 1 });
    assert_eq!(rig.first_resent(), None);

    rig.report(RetainedReport::Confirmed(1..2));
    assert_eq!(rig.first_resent(), None);
}

#[test]
fn a_deletion_behind_a_queued_value_that_found_no_room_is_resent() {
    let mut rig = Rig::new();
    let value = rig.publish_without_room("t/a");
    rig.publish("t/a", b"");
    rig.confirm(value);
    assert_eq!(rig.first_resent(), Some(Vec::new()));
}

#[test]
fn a_value_that_was_deleted_ahead_of_its_backlog_is_deleted_again_although_another_found_no_room() {
    let mut rig = Rig::new();
    rig.publish_without_room("t/other");
    let alarm = rig.publish("t/a", b"1");
    let deletion = rig.publish("t/a", b"");
    rig.confirm(deletion);
    assert_eq!(rig.first_resent(), None);

    rig.confirm(alarm);
    assert_eq!(rig.first_resent(), Some(Vec::new()));
}

#[test]
fn a_value_that_the_start_has_left_unloaded_is_not_taken_for_a_deletion() {
    let mut rig = Rig::new();
    let value = rig.publish("t/a", b"1");
    rig.values.remove("t/a");
    rig.values.mark_incomplete_until(value.published());
    rig.confirm(value);
    assert_eq!(rig.first_resent(), None);
}
