//! `redelivery_delay`, at a named queue and at both queues of a durable subscription.

use std::sync::Arc;

use tidegate_access::Identity;
use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::selector::Selector;
use tidegate_model::{Durability, Overflow, QueueDef, QueueLimits, TopicRule};

use super::queues::{QUEUE, consumer};
use super::*;
use crate::DurableName;
use crate::entry::operate::OperateError;

const STORED: &str = "t/stored";
const IN_MEMORY: &str = "t/memory";
const TOPICS: [&str; 3] = [QUEUE, STORED, IN_MEMORY];
const NONE: [&str; 0] = [];
const MEMORY_BYTES: usize = 1 << 20;

/// A publisher and a worker. The queue between them has a delay of two seconds.
struct Site {
    rig: Rig,
    topic: &'static str,
    publisher: ConnId,
    worker: ConnId,
}

impl Site {
    fn new(topic: &'static str, prefetch: u16) -> Self {
        Self::with(topic, prefetch, QueueLimits::default())
    }

    fn with(topic: &'static str, prefetch: u16, limits: QueueLimits) -> Self {
        let in_memory = TopicRule {
            filter: IN_MEMORY.into(),
            durability: Durability::Memory(1000),
            disk_part: WHOLE_DISK,
        };
        let mut rig = Rig::with(BrokerConfig {
            queue: limits,
            queue_defs: vec![QueueDef { limits, redelivery_delay_millis: 2000, ..QueueDef::default() }],
            topic_rules: vec![in_memory],
            queue_memory_bytes_max: MEMORY_BYTES as u64,
            ..BrokerConfig::default()
        });
        let publisher = rig.transient("publisher");
        let worker = start_worker(&mut rig, topic, prefetch);
        Self { rig, topic, publisher, worker }
    }

    fn put(&mut self, jobs: &[&str]) {
        for job in jobs {
            self.rig.publish(self.publisher, self.topic, job, Qos::AtLeastOnce, 1);
        }
    }

    /// Rejects what has arrived, and returns it.
    fn fail(&mut self) -> Vec<Delivery> {
        let jobs = self.rig.deliveries(self.worker);
        for job in &jobs {
            self.rig.reject(self.worker, job.id.unwrap(), true);
        }
        jobs
    }

    /// Publishes and rejects jobs of a tenth of the memory, until the queue holds one back. Returns how many
    /// have failed.
    fn fail_until_paused(&mut self) -> usize {
        let large = "x".repeat(MEMORY_BYTES / 10);
        let is_held_back = |_: &usize| {
            self.put(&[&large]);
            self.fail().is_empty()
        };
        (0..10).find(is_held_back).expect("the queue pauses")
    }

    /// The jobs that the worker gets and acknowledges after this time.
    fn done_after(&mut self, seconds: u64) -> Vec<String> {
        self.rig.advance_secs(seconds);
        self.rig.drain(self.worker)
    }

    fn queue(&self) -> tidegate_model::status::QueueFigures<'_> {
        self.rig.queue(match self.topic {
            STORED => "dsub/s",
            IN_MEMORY => "$memory/dsub/s",
            named => named,
        })
    }
}

fn start_worker(rig: &mut Rig, topic: &str, prefetch: u16) -> ConnId {
    if topic == QUEUE {
        let conn = rig.transient("worker");
        rig.consume(conn, ConsumeRequest { messages_max: prefetch, ..consumer(1) });
        return conn;
    }
    let conn = ConnId(rig.next_conn);
    rig.next_conn += 1;
    let name = DurableName { client_id: "".into(), name: "s".into(), filter: Some("t/#".into()) };
    rig.broker.open_durable_subscription(conn, name, Some(prefetch), Identity::default(), rig.now()).unwrap();
    rig.turn();
    rig.subscribe(conn, "t/#", Qos::AtLeastOnce);
    conn
}

#[test]
fn later_jobs_overtake_one_whose_delay_doubles_until_it_is_a_dead_letter() {
    for topic in [QUEUE, STORED] {
        let mut site = Site::new(topic, 1);
        site.put(&["bad"]);
        site.fail();
        for (failures, seconds) in (1..).zip([2, 4, 8, 16, 32].into_iter().chain([60; 11])) {
            site.put(&["good"]);
            assert_eq!(site.done_after(seconds - 1), ["good"]);
            site.rig.advance_secs(1);
            assert_eq!(site.fail()[0].redeliveries, failures);
        }
        assert_eq!((site.queue().messages, site.rig.peek("dead-letters")), (0, vec!["bad".to_owned()]));
    }
}

#[test]
fn a_delayed_job_stays_queued_whatever_is_acknowledged() {
    for topic in TOPICS {
        let mut site = Site::new(topic, 1);
        site.put(&["job"]);
        let failed = site.fail().remove(0);
        site.rig.ack(site.worker, failed.id.unwrap());

        let queue = site.queue();
        assert_eq!(
            (queue.messages, queue.in_flight, queue.delayed, queue.waiting_since),
            (1, 0, 1, Some(START))
        );
        assert_eq!(site.done_after(2), ["job"]);
    }
}

#[test]
fn after_its_delay_a_job_waits_for_the_prefetch_ahead_of_newer_ones() {
    for topic in TOPICS {
        let mut site = Site::new(topic, 1);
        site.put(&["first", "long", "last"]);
        site.fail();
        let long = site.rig.deliveries(site.worker).remove(0);
        assert_eq!(site.done_after(5), NONE);
        site.rig.ack(site.worker, long.id.unwrap());
        assert_eq!(site.done_after(0), ["first", "last"]);
    }
}

#[test]
fn a_restart_ends_the_delay() {
    for topic in [QUEUE, STORED] {
        let mut site = Site::new(topic, 1);
        site.put(&["job"]);
        site.fail();
        site.rig.kill_and_restart(0);
        site.worker = start_worker(&mut site.rig, topic, 1);
        assert_eq!(site.done_after(0), ["job"]);
    }
}

#[test]
fn a_durable_subscription_that_reconnects_gets_its_delayed_messages_as_redeliveries() {
    for topic in [STORED, IN_MEMORY] {
        let mut site = Site::new(topic, 1);
        site.put(&["job"]);
        site.fail();
        site.rig.lose(site.worker);
        site.worker = start_worker(&mut site.rig, topic, 1);
        assert!(site.fail()[0].duplicate);
        assert_eq!(site.done_after(4), ["job"]);
    }
}

#[test]
fn a_job_that_grows_too_old_during_its_delay_expires() {
    for topic in TOPICS {
        let mut site = Site::with(topic, 1, QueueLimits { age_secs_max: Some(1), ..QueueLimits::default() });
        site.put(&["old"]);
        site.fail();
        site.rig.advance_secs(2);
        site.put(&["new"]);
        assert_eq!(site.done_after(0), ["new"]);
        assert_eq!(site.queue().counters.expired, 1);
    }
}

#[test]
fn a_queue_beyond_its_share_pauses_alone_until_a_delay_ends() {
    for (topic, other) in [(QUEUE, "$queue/other"), (STORED, IN_MEMORY), (IN_MEMORY, STORED)] {
        let mut site = Site::new(topic, 5);
        site.rig.subscribe(site.worker, "$queue/other", Qos::AtLeastOnce);
        assert_eq!(site.fail_until_paused(), 3);

        site.rig.publish(site.publisher, other, "flows", Qos::AtLeastOnce, 1);
        assert_eq!(site.done_after(1), ["flows"]);
        assert!(site.queue().paused);
        assert_eq!(site.done_after(1).len(), 4);
        assert!(!site.queue().paused);
    }
}

#[test]
fn a_second_queue_with_delayed_messages_halves_the_share() {
    let mut site = Site::new(STORED, 1);
    site.put(&["small"]);
    site.fail();
    site.topic = IN_MEMORY;
    assert_eq!(site.fail_until_paused(), 2);
}

#[test]
fn many_queues_of_large_failing_jobs_stop_no_healthy_one() {
    let mut site = Site::new(QUEUE, 1);
    let large = "x".repeat(MEMORY_BYTES / 5);
    let failing = site.rig.transient("failing");
    for n in 0..30 {
        let queue = format!("$queue/failing-{n}");
        site.rig.consume(failing, ConsumeRequest { queue: (&*queue).into(), ..consumer(n) });
        site.rig.publish(site.publisher, &queue, &large, Qos::AtLeastOnce, 1);
        let job = site.rig.deliveries(failing).remove(0);
        site.rig.reject(failing, job.id.unwrap(), true);
        assert_eq!(site.rig.queue(&queue).delayed, 1);
    }

    site.put(&["bad", "good"]);
    site.fail();
    assert_eq!(site.done_after(1), ["good"]);
    assert!(site.rig.deliveries(failing).is_empty());

    assert_eq!(site.rig.purge_by_search("failing-29"), Ok((1, 0)));
    assert!(site.rig.queue("$queue/failing-28").paused && !site.rig.queue("$queue/failing-29").paused);
    site.rig.advance_secs(1);
    assert_eq!(site.rig.drain(failing).len(), 29);
    assert_eq!(site.done_after(0), ["bad"]);
}

#[test]
fn one_bad_job_larger_than_the_share_holds_up_no_other() {
    let mut site = Site::new(QUEUE, 1);
    site.put(&[&"x".repeat(MEMORY_BYTES / 3), "good"]);
    site.fail();
    assert_eq!(site.done_after(0), ["good"]);
}

#[test]
fn a_pause_stops_selectors_but_no_browser() {
    let mut site = Site::new(QUEUE, 1);
    site.fail_until_paused();
    site.rig.lose(site.worker);
    site.worker = site.rig.transient("selecting");
    let all = Arc::new(Selector::parse("colour IS NULL").unwrap());
    site.rig.consume(site.worker, ConsumeRequest { selector: Some(all), ..consumer(1) });
    site.rig.consume(site.publisher, ConsumeRequest { browse: true, ..consumer(1) });

    assert_eq!(site.rig.deliveries(site.publisher).len(), 1);
    assert_eq!([1, 1].map(|seconds| site.done_after(seconds).len()), [0, 4]);
}

#[test]
fn a_pause_ends_when_drop_head_has_taken_the_delayed_jobs() {
    for topic in TOPICS {
        let limits =
            QueueLimits { messages_max: Some(4), overflow: Overflow::DropHead, ..QueueLimits::default() };
        let mut site = Site::with(topic, 1, limits);
        site.fail_until_paused();
        site.put(&["a", "b", "c"]);
        assert_eq!(site.done_after(0)[1..], ["a", "b", "c"]);
        assert_eq!((site.queue().messages, site.queue().counters.dropped_oldest), (0, 3));
    }
}

#[test]
fn a_purge_of_the_delayed_jobs_ends_the_pause() {
    for (topic, name) in TOPICS.into_iter().zip(["jobs", "$client/dsub/s", "$client/dsub/s"]) {
        let mut site = Site::new(topic, 1);
        site.fail_until_paused();
        assert_eq!(site.rig.peek(name).len(), 4);
        // One step takes three jobs of this size.
        assert_eq!(site.rig.purge_by_search(name), Ok((3, 0)));
        assert_eq!([0, 2].map(|seconds| site.done_after(seconds).len()), [1, 0]);
    }
}

#[test]
fn a_move_takes_delayed_jobs_in_their_order() {
    let mut site = Site::new(QUEUE, 1);
    site.put(&["delayed", "in flight", "waiting"]);
    site.fail();
    assert_eq!(site.rig.move_all("jobs", None), Err(OperateError::NoOrigin));
    assert_eq!(site.queue().delayed, 1, "a job that cannot move keeps its delay");

    assert_eq!(site.rig.move_all("jobs", Some("aside")), Ok(2));
    assert_eq!(site.rig.peek("aside"), ["delayed", "waiting"]);
    assert_eq!(site.done_after(2), ["in flight"]);
}

#[test]
fn delayed_jobs_do_not_keep_a_queue_from_being_deleted() {
    let mut site = Site::new(QUEUE, 1);
    site.put(&["job"]);
    site.rig.lose(site.worker);
    assert_eq!(site.queue().delayed, 1);
    assert_eq!(site.rig.broker.delete_queue("jobs"), Ok(1));

    site.worker = site.rig.transient("temporary");
    site.rig.consume(site.worker, ConsumeRequest { auto_delete: true, ..consumer(1) });
    site.put(&["job"]);
    site.rig.lose(site.worker);
    site.rig.advance_secs(2);
    assert_eq!((site.rig.broker.consumers_of(QUEUE), site.rig.broker.gauges().queue_memory), (None, 0));
}

#[test]
fn a_worker_that_leaves_after_a_nack_fails_no_later_job() {
    let cancel = |rig: &mut Rig, conn| {
        rig.send(conn, ClientCommand::Cancel { tag: ReplyTag(1), consumer: ConsumerId(1), requeue: true });
    };
    for leave in [Rig::lose, Rig::goodbye, cancel] {
        let mut site = Site::new(QUEUE, 1);
        site.put(&["bad", "untried"]);
        site.fail();
        leave(&mut site.rig, site.worker);
        site.worker = site.rig.worker("next");
        assert_eq!([0, 2].map(|seconds| site.done_after(seconds)), [["untried"], ["bad"]]);
    }
}

#[test]
fn a_nack_excuses_no_crash_after_a_later_ack() {
    let mut site = Site::new(QUEUE, 1);
    site.put(&["bad", "good", "crashes"]);
    site.fail();
    let good = site.rig.deliveries(site.worker).remove(0);
    site.rig.ack(site.worker, good.id.unwrap());
    site.rig.lose(site.worker);
    assert_eq!(site.queue().delayed, 2);
}

#[test]
fn a_prefetch_holds_through_minutes_of_nacks() {
    let mut site = Site::new(STORED, 1);
    site.put(&["job"; 50]);
    for _ in 0..40 {
        site.rig.advance_secs(5);
        assert_eq!(site.fail().len(), 1);
    }
}

/// The jobs of [`short_of_memory`].
const LARGE_JOBS: usize = 8;

/// A durable subscription that has more in flight than it may keep for a NACK. Returns those deliveries.
fn short_of_memory() -> (Site, Vec<Delivery>) {
    let mut site = Site::new(STORED, 50);
    for number in 0..LARGE_JOBS {
        site.put(&[&format!("{number}{}", "x".repeat(MEMORY_BYTES / 10))]);
    }
    let jobs = site.rig.deliveries(site.worker);
    assert_eq!(jobs.len(), LARGE_JOBS);
    (site, jobs)
}

/// The first character of each job, sorted.
fn numbers(jobs: &[String]) -> String {
    let sorted: std::collections::BTreeSet<_> = jobs.iter().map(|job| &job[..1]).collect();
    assert_eq!(sorted.len(), jobs.len(), "no job comes twice");
    sorted.into_iter().collect()
}

#[test]
fn messages_that_were_rejected_while_memory_was_short_come_again_after_the_delay() {
    let (mut site, jobs) = short_of_memory();
    for job in jobs {
        site.rig.reject(site.worker, job.id.unwrap(), true);
    }
    assert_eq!((site.queue().delayed as usize, site.queue().awaiting_subscribe), (LARGE_JOBS, 0));
    assert_eq!(site.done_after(1), NONE);

    let done = [site.done_after(1), site.done_after(1)].concat();
    assert_eq!((numbers(&done).as_str(), site.queue().messages), ("01234567", 0));
}

#[test]
fn postponed_messages_wait_until_nothing_is_in_flight() {
    let (mut site, jobs) = short_of_memory();
    site.rig.reject(site.worker, jobs[7].id.unwrap(), true);
    assert_eq!(site.done_after(30), NONE);

    for job in &jobs[..7] {
        site.rig.ack(site.worker, job.id.unwrap());
    }
    site.rig.advance_secs(1);
    let again = site.rig.deliveries(site.worker);
    assert!(again.len() == 1 && again[0].duplicate && payload(&again[0]).starts_with('7'));
}

/// The job `7` has been read again and is done, while the later job `later` is delayed for one more second.
fn reread_past_a_delayed_message() -> Site {
    let (mut site, jobs) = short_of_memory();
    site.rig.reject(site.worker, jobs[7].id.unwrap(), true);
    for job in &jobs[..7] {
        site.rig.ack(site.worker, job.id.unwrap());
    }
    site.rig.advance_secs(1);
    site.put(&["later"]);
    site.fail();
    assert_eq!(numbers(&site.done_after(1)), "7");
    site
}

#[test]
fn a_delayed_message_keeps_its_delay_and_its_count_through_a_reread() {
    let mut site = reread_past_a_delayed_message();
    site.rig.advance_secs(1);
    assert_eq!(site.fail()[0].redeliveries, 1);
    assert_eq!((site.done_after(4), site.queue().messages), (vec!["later".to_owned()], 0));
}

#[test]
fn a_message_that_a_reread_has_passed_over_reaches_the_next_connection() {
    // It is still delayed, or in flight again.
    for seconds in [0, 1] {
        let mut site = reread_past_a_delayed_message();
        site.rig.advance_secs(seconds);
        site.rig.lose(site.worker);
        site.worker = start_worker(&mut site.rig, STORED, 50);
        assert_eq!((site.done_after(0), site.queue().messages), (vec!["later".to_owned()], 0));
    }
}

#[test]
fn a_subscription_that_rejects_all_is_read_again_ever_more_rarely() {
    let mut site = Site::new(STORED, 1);
    site.put(&[&"x".repeat(MEMORY_BYTES * 3 / 5)]);
    let is_delivered = |_: &u64| {
        let has_failed = !site.fail().is_empty();
        site.rig.advance_secs(1);
        has_failed
    };
    assert_eq!((0..200).filter(is_delivered).collect::<Vec<_>>(), [0, 2, 6, 14, 30, 62, 122, 182]);
}
