use std::sync::Arc;

use tidegate_model::time::{ClockState, DATE_MIN, StartupClocks, SystemDate};
use tidegate_model::{Calendar, QueueDef, Seq};

use super::queues::{QUEUE, consumer, rig_with};
use super::*;
use crate::entry::operate::{JobProgress, OperateError, SearchAction, SearchCondition, SearchRange};

fn small() -> Rig {
    Rig::with(BrokerConfig {
        queue_memory_bytes_max: 64 << 10,
        queue_window_bytes_max: 4 << 10,
        ..BrokerConfig::default()
    })
}

fn fill(rig: &mut Rig, queue: &str, count: usize) {
    let publisher = rig.transient("filler");
    for n in 0..count {
        rig.publish(publisher, queue, &n.to_string(), Qos::AtLeastOnce, 1);
    }
}

/// What a purge or a move has come to.
#[derive(Debug, Default)]
pub(super) struct Worked {
    pub(super) done: u64,
    /// Why the search has stopped, or else why the first message has stayed.
    pub(super) error: Option<OperateError>,
    steps: usize,
}

impl Rig {
    /// One call of a search without conditions from the front. The turn is not ended.
    pub(super) fn first_step(
        &mut self,
        name: &str,
        action: SearchAction<'_>,
    ) -> Result<Option<u64>, OperateError> {
        let range = SearchRange { count: usize::MAX, ..SearchRange::default() };
        let found = self.broker.search(name, &SearchCondition::default(), action, range, self.now())?;
        Ok(found.map(|found| found.done))
    }

    /// Searches the whole queue with a cursor, as `tidegate queue purge` and `tidegate queue move` do.
    pub(super) fn work_on(&mut self, name: &str, action: SearchAction<'_>) -> Worked {
        let mut worked = Worked::default();
        let mut range = SearchRange { count: usize::MAX, ..SearchRange::default() };
        while worked.steps < 10_000 {
            let found = self.broker.search(name, &SearchCondition::default(), action, range, self.now());
            self.turn();
            worked.steps += 1;
            let found = match found {
                Ok(Some(found)) => found,
                Ok(None) => continue,
                Err(error) => return Worked { error: Some(error), ..worked },
            };

            worked.done += found.done;
            worked.error = worked.error.or(found.stay.map(|(_, why)| why));
            let Some(from) = found.next else { return worked };
            range = SearchRange { from, end: found.end, ..range };
        }
        panic!("no end: {worked:?}");
    }

    /// Purges a queue, and returns how many messages that were.
    pub(super) fn purge_all(&mut self, name: &str) -> u64 {
        let worked = self.work_on(name, SearchAction::Purge);
        assert_eq!(worked.error, None);
        worked.done
    }

    /// Moves the messages of a queue. Returns how many, or why not all.
    pub(super) fn move_all(&mut self, name: &str, to: Option<&str>) -> Result<u64, OperateError> {
        let worked = self.work_on(name, SearchAction::Move(to));
        worked.error.map_or(Ok(worked.done), Err)
    }

    /// One request of a caller without a cursor.
    pub(super) fn request(
        &mut self,
        name: &str,
        action: SearchAction<'_>,
        count: usize,
    ) -> Result<JobProgress, OperateError> {
        for _ in 0..100 {
            let progress = self.broker.resume_search(name, &Default::default(), action, count, self.now());
            self.turn();
            if !matches!(progress, Ok(JobProgress { done: 0, left: 1.. })) {
                return progress;
            }
        }
        panic!("the request has no end");
    }
}

/// Purges the message `seq` of the queue `jobs` alone.
fn make_hole(rig: &mut Rig, seq: Seq) {
    let range = SearchRange { from: seq, end: 0, count: 1 };
    assert_eq!(rig.search_step("jobs", SearchAction::Purge, range).unwrap().done, 1);
}

#[test]
fn a_purge_without_a_condition_reads_nothing_and_spares_what_is_in_flight() {
    let mut rig = small();
    let worker = rig.transient("w");
    rig.consume(worker, ConsumeRequest { messages_max: 2, ..consumer(1) });
    fill(&mut rig, QUEUE, 100);
    let sent = rig.deliveries(worker);

    // The second round meets what the first has left.
    for _ in 0..2 {
        import(&mut rig, "jobs", 3000);
        let before = (rig.read, rig.queue(QUEUE).messages);
        let Worked { done, steps, .. } = rig.work_on("jobs", SearchAction::Purge);
        assert_eq!((rig.read, done + 2, steps), (before.0, before.1, 1));
    }
    let bytes: u32 = sent.iter().map(|delivery| delivery.message.size()).sum();
    assert_eq!((rig.queue(QUEUE).messages, rig.queue(QUEUE).bytes), (2, bytes.into()));

    fill(&mut rig, QUEUE, 1);
    rig.kill_and_restart(1);
    let worker = rig.worker("w");
    assert_eq!(rig.drain(worker), ["0", "1", "0"]);
}

#[test]
fn a_purge_after_a_count_reads_nothing_and_spares_later_messages() {
    let mut rig = small();
    import(&mut rig, "jobs", 3000);
    let counted = SearchCondition {
        ends: Some(rig.broker.queue_ends("jobs").unwrap().into()),
        ..SearchCondition::default()
    };
    fill(&mut rig, QUEUE, 3);

    let range = SearchRange { count: usize::MAX, ..SearchRange::default() };
    let found = rig.broker.search("jobs", &counted, SearchAction::Purge, range, rig.now()).unwrap().unwrap();
    assert_eq!((found.done, found.next), (3000, None));
    rig.turn();
    let worker = rig.worker("w");
    assert_eq!(rig.drain(worker), ["0", "1", "2"]);
}

#[test]
fn a_page_that_was_read_before_a_purge_brings_no_message_back() {
    let mut rig = small();
    import(&mut rig, "jobs", 3000);
    rig.kill_and_restart(1);
    let worker = rig.transient("w");
    rig.broker.handle(worker, ClientCommand::Consume(Box::new(consumer(1))), rig.now());
    assert_eq!(rig.broker.dispatcher.loads_in_flight(), 1);

    assert_eq!(rig.first_step("jobs", SearchAction::Purge), Ok(Some(3000)));
    fill(&mut rig, QUEUE, 1);
    assert_eq!(rig.drain(worker), ["0"]);
}

#[test]
#[ignore = "slow"]
fn a_purge_goes_through_a_deep_queue_with_a_hole_in_parts_and_spares_what_is_in_flight() {
    let mut rig = small();
    let worker = rig.transient("w");
    rig.consume(worker, ConsumeRequest { messages_max: 2, ..consumer(1) });
    fill(&mut rig, QUEUE, 3000);
    let sent = rig.deliveries(worker);
    make_hole(&mut rig, 2000);
    let Worked { done, steps, .. } = rig.work_on("jobs", SearchAction::Purge);
    assert_eq!(done, 2997);
    assert!(steps > 10, "{steps}");
    assert_eq!(rig.queue(QUEUE).messages, 2);
    rig.ack(worker, sent[0].id.unwrap());
    fill(&mut rig, QUEUE, 1);
    assert_eq!(rig.payloads(worker), ["0"]);
}

#[test]
fn dead_letters_go_back_to_where_they_come_from_without_their_story() {
    let mut rig = small();
    fill(&mut rig, QUEUE, 300);
    let worker = rig.worker("w");
    let mut rejected = 0;
    while rejected < 300 {
        for delivery in rig.deliveries(worker) {
            rig.reject(worker, delivery.id.unwrap(), false);
            rejected += 1;
        }
    }
    rig.lose(worker);
    assert_eq!((rig.queue(QUEUE).messages, rig.queue("$queue/dead-letters").messages), (0, 300));
    assert_eq!(rig.move_all("dead-letters", None), Ok(300));
    rig.kill_and_restart(1);
    let worker = rig.worker("w");
    let first = rig.deliveries(worker);
    assert!(first.iter().all(|delivery| delivery.message.properties().is_none()));
    for delivery in &first {
        rig.ack(worker, delivery.id.unwrap());
    }
    let rest = rig.drain(worker);
    let all: Vec<String> = first.iter().map(payload).chain(rest).collect();
    assert_eq!(all, (0..300).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn what_cannot_be_moved_stays_and_the_reason_is_told() {
    let mut rig = Rig::new();
    fill(&mut rig, QUEUE, 2);
    assert_eq!(rig.move_all("jobs", None), Err(OperateError::NoOrigin));
    assert_eq!(rig.move_all("jobs", Some("jobs")), Err(OperateError::SameQueue));
    assert_eq!(rig.move_all("none", Some("jobs")), Err(OperateError::NoSuchQueue));
    assert_eq!(rig.move_all("jobs", Some("a/#")), Err(OperateError::BadTargetName));
    assert_eq!(rig.queue(QUEUE).messages, 2);
    assert_eq!(rig.move_all("jobs", Some("other")), Ok(2));
    assert_eq!(rig.queue("$queue/other").messages, 2);
}

#[test]
fn a_dead_letter_that_cannot_go_back_does_not_hold_up_the_others() {
    let mut rig = Rig::new();
    fill(&mut rig, "$queue/dead-letters", 1);
    fill(&mut rig, QUEUE, 3);
    let worker = rig.worker("w");
    for delivery in rig.deliveries(worker) {
        rig.reject(worker, delivery.id.unwrap(), false);
    }
    rig.lose(worker);
    assert_eq!(rig.queue("$queue/dead-letters").messages, 4);
    assert_eq!(rig.move_all("dead-letters", None), Err(OperateError::NoOrigin));
    assert_eq!((rig.queue(QUEUE).messages, rig.queue("$queue/dead-letters").messages), (3, 1));
}

#[test]
fn without_a_cursor_what_is_left_does_not_include_messages_in_flight() {
    for action in [SearchAction::Purge, SearchAction::Move(Some("aside"))] {
        let mut rig = small();
        let worker = rig.transient("w");
        rig.consume(worker, ConsumeRequest { messages_max: 2, ..consumer(1) });
        fill(&mut rig, QUEUE, 10);

        assert_eq!(rig.request("jobs", action, 3), Ok(JobProgress { done: 3, left: 5 }));
        assert_eq!(rig.request("jobs", action, usize::MAX), Ok(JobProgress { done: 5, left: 0 }));
        assert_eq!(rig.request("jobs", action, usize::MAX), Ok(JobProgress { done: 0, left: 0 }));
        assert_eq!(rig.queue(QUEUE).messages, 2);
    }
}

#[test]
fn a_move_without_a_cursor_reads_the_letters_that_stay_once_and_fails_when_only_they_are_left() {
    const STUCK: u64 = 1500;
    let mut rig = small();
    import(&mut rig, "dead-letters", STUCK);
    fill(&mut rig, QUEUE, 5);
    reject_jobs(&mut rig);

    let before = rig.read;
    for left in (STUCK..STUCK + 5).rev() {
        assert_eq!(
            rig.request("dead-letters", SearchAction::Move(None), 1),
            Ok(JobProgress { done: 1, left })
        );
    }
    assert!(rig.read - before < 2 * STUCK, "{} were read", rig.read - before);
    assert_eq!(rig.request("dead-letters", SearchAction::Move(None), 1), Err(OperateError::NoOrigin));

    // Another job on the same queue begins at the front.
    while rig.request("dead-letters", SearchAction::Move(Some("aside")), usize::MAX).unwrap().left > 0 {}
    assert_eq!((rig.queue(QUEUE).messages, rig.queue("$queue/aside").messages), (5, STUCK));
}

/// Has a worker reject all jobs, so that they become dead letters.
fn reject_jobs(rig: &mut Rig) {
    let worker = rig.worker("w");
    for delivery in rig.deliveries(worker) {
        rig.reject(worker, delivery.id.unwrap(), false);
    }
    rig.lose(worker);
}

fn import(rig: &mut Rig, queue: &str, count: u64) {
    let messages = vec![rig.message("t", "no origin", Qos::AtLeastOnce, false); count as usize];
    assert_eq!(rig.broker.import_some(queue, &messages, rig.now()), Ok(count));
    rig.turn();
}

#[test]
fn a_move_without_a_cursor_moves_no_letter_again_that_is_rejected_meanwhile() {
    for (stuck_before, stuck_behind, count) in
        [(0, 1500, usize::MAX), (1500, 0, usize::MAX), (1, 1, usize::MAX), (0, 1500, 1), (1, 0, 2)]
    {
        let mut rig = small();
        if stuck_before > 0 {
            import(&mut rig, "dead-letters", stuck_before);
        }
        fill(&mut rig, QUEUE, 5);
        reject_jobs(&mut rig);
        if stuck_behind > 0 {
            import(&mut rig, "dead-letters", stuck_behind);
        }

        // The second move begins at once, and gets the letters that the first has left.
        for _ in 0..2 {
            let mut moved = 0;
            let error = loop {
                match rig.request("dead-letters", SearchAction::Move(None), count) {
                    Ok(progress) => moved += progress.done,
                    Err(error) => break error,
                }
                assert!(moved <= 5, "{moved} were moved with {stuck_before}, {stuck_behind}, {count}");
                reject_jobs(&mut rig);
            };
            assert_eq!((moved, error), (5, OperateError::NoOrigin));
        }
    }
}

#[test]
fn after_a_reload_a_move_without_a_cursor_begins_anew() {
    let mut rig = small();
    import(&mut rig, "dead-letters", 1);
    fill(&mut rig, QUEUE, 1);
    for _ in 0..2 {
        reject_jobs(&mut rig);
        let progress = rig.request("dead-letters", SearchAction::Move(None), usize::MAX);
        assert_eq!(progress, Ok(JobProgress { done: 1, left: 1 }));
        drop(rig.broker.prepare_links(&[], rig.now()));
    }
}

#[test]
fn a_purge_without_a_cursor_does_not_go_back_to_the_message_in_flight() {
    const JOBS: u64 = 3000;
    let mut rig = small();
    fill(&mut rig, QUEUE, 1);
    import(&mut rig, "jobs", JOBS);
    make_hole(&mut rig, 2000);
    let worker = rig.transient("w");
    rig.consume(worker, ConsumeRequest { messages_max: 1, ..consumer(1) });
    assert_eq!(rig.deliveries(worker).len(), 1);
    let first = rig.request("jobs", SearchAction::Purge, usize::MAX).unwrap();

    // A request that began at the front would take the returned job now.
    rig.lose(worker);
    let second = rig.request("jobs", SearchAction::Purge, usize::MAX).unwrap();
    assert_eq!(rig.peek("jobs")[0], "0");

    let mut purged = first.done + second.done;
    while let JobProgress { done: done @ 1.., .. } =
        rig.request("jobs", SearchAction::Purge, usize::MAX).unwrap()
    {
        purged += done;
    }
    assert_eq!((purged, rig.queue(QUEUE).messages), (JOBS, 0));
}

#[test]
fn a_purge_that_has_got_its_count_is_followed_by_one_from_the_front() {
    let mut rig = small();
    let worker = rig.transient("w");
    rig.consume(worker, ConsumeRequest { messages_max: 1, ..consumer(1) });
    fill(&mut rig, QUEUE, 4);
    assert_eq!(rig.request("jobs", SearchAction::Purge, 1), Ok(JobProgress { done: 1, left: 2 }));

    rig.lose(worker);
    assert_eq!(rig.request("jobs", SearchAction::Purge, 1), Ok(JobProgress { done: 1, left: 2 }));
    assert_eq!(rig.peek("jobs"), ["2", "3"]);
}

#[test]
fn a_step_of_the_clock_or_a_change_of_the_rules_makes_a_count_invalid() {
    let system = |date| SystemDate { date, state: ClockState::Confirmed };
    let start = StartupClocks { mono: Mono(0), system: system(DATE_MIN), boot_id: 1, uptime_millis: 0 };
    let calendar = Calendar::default().resume(Wall(0), start).1;
    let stepped = calendar.observe(system(DATE_MIN.plus_secs(3600)), DATE_MIN).unwrap();

    let mut rig = Rig::new();
    let now = rig.now();
    rig.broker.set_calendar(Arc::new(calendar.clone()), now);
    fill(&mut rig, QUEUE, 2);
    let mut purge_after = |event: &dyn Fn(&mut Broker)| {
        let counted = SearchCondition { epoch: Some(rig.broker.epoch()), ..SearchCondition::default() };
        event(&mut rig.broker);
        rig.broker.search("jobs", &counted, SearchAction::Purge, SearchRange::default(), now).err()
    };

    assert_eq!(purge_after(&|broker| broker.set_calendar(Arc::new(calendar.clone()), now)), None);
    let outdated = Some(OperateError::Outdated);
    assert_eq!(purge_after(&|broker| broker.set_calendar(Arc::new(stepped.clone()), now)), outdated);
    assert_eq!(purge_after(&|broker| drop(broker.prepare_links(&[], now))), outdated);
}

#[test]
fn a_peek_shows_what_waits_first_and_takes_nothing() {
    let mut rig = small();
    fill(&mut rig, QUEUE, 500);
    assert_eq!(rig.peek("jobs")[..3], ["0", "1", "2"]);
    let worker = rig.worker("w");
    assert_eq!(rig.drain(worker).len(), 500);
}

#[test]
fn a_queue_ends_when_nobody_uses_it_and_no_definition_wants_it() {
    let mut rig = rig_with(vec![QueueDef { name: "kept".into(), ..QueueDef::default() }]);
    let worker = rig.worker("w");
    fill(&mut rig, QUEUE, 2);
    assert_eq!(rig.broker.delete_queue("jobs"), Err(OperateError::InUse));
    assert_eq!(rig.broker.delete_queue("kept"), Err(OperateError::Defined));
    rig.lose(worker);
    assert_eq!(rig.broker.delete_queue("jobs"), Ok(2));
    rig.turn();
    assert_eq!(rig.broker.delete_queue("jobs"), Err(OperateError::NoSuchQueue));
    rig.kill_and_restart(1);
    assert!(!rig.broker.queues().any(|queue| queue.name == QUEUE));
    fill(&mut rig, QUEUE, 1);
    assert_eq!(rig.queue(QUEUE).messages, 1);
}
