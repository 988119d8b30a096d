//! Named queues, bridges and sessions have the same names, and queues come and go between a question and its answer.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tidegate_model::status::{QueueKind, QueueName};

use super::links::session;
use super::queues::consumer;
use super::*;
use crate::entry::operate::{SearchAction, SearchCondition};

/// The labels of the named queues. The first two are also those of bridges and of sessions.
const LABELS: [&str; 6] = ["up", "down", "$bridge/up", "$client/up", "$queue/up", "dsub/up"];
const DEAD_LETTERS: &str = "$queue/dead-letters";

type Lengths = BTreeMap<(&'static str, String), u64>;

#[derive(Clone, Debug)]
enum Change {
    Fill(&'static str),
    Delete(&'static str),
}

#[derive(Clone, Debug)]
enum Job {
    Purge(&'static str),
    Move(&'static str, &'static str),
    /// A consumer rejects a message of this named queue, and the dead letter is moved back.
    Return(&'static str),
}

struct Site(Rig);

impl Site {
    fn new() -> Self {
        let mut rig = queues::rig_with(Vec::new());
        rig.prepare(&[session("$bridge/up", &["plant/#"]), session("$bridge/down", &["plant/#"])]);
        for client in &LABELS[..2] {
            let (conn, _) = rig.durable(client);
            rig.subscribe(conn, "plant/#", Qos::AtLeastOnce);
            rig.lose(conn);
        }
        let device = rig.transient("device");
        rig.publish(device, "plant/level", "7", Qos::AtLeastOnce, 1);
        Self(rig)
    }

    fn change(&mut self, change: &Change) {
        let rig = &mut self.0;
        match change {
            Change::Fill(label) => {
                let job = [rig.message("plant/job", "x", Qos::AtLeastOnce, false)];
                assert_eq!(rig.broker.import_some(&QueueName::named(label), &job, rig.now()), Ok(1));
            }
            Change::Delete(label) => drop(rig.broker.delete_queue(&QueueName::named(label))),
        }
        rig.turn();
    }

    fn lengths(&self) -> Lengths {
        let filled = self.0.broker.queues().filter(|queue| queue.messages > 0);
        filled.map(|queue| ((queue.kind.code(), queue.kind.api_name(queue.name)), queue.messages)).collect()
    }

    /// What a person means by `typed` now.
    fn resolve(&self, typed: &str) -> QueueName {
        let all: Vec<_> =
            self.0.broker.queues().map(|queue| (queue.kind, queue.kind.api_name(queue.name))).collect();
        QueueName::resolve(typed, all.iter().map(|(kind, name)| (*kind, name.as_str())))
    }

    fn reject_one(&mut self, label: &str) {
        self.change(&Change::Fill(LABELS.into_iter().find(|known| *known == label).unwrap()));
        let rig = &mut self.0;
        let worker = rig.transient("worker");
        rig.consume(
            worker,
            ConsumeRequest { queue: (*QueueName::named(label)).into(), messages_max: 1, ..consumer(1) },
        );
        let delivery = rig.deliveries(worker)[0].id.unwrap();
        rig.reject(worker, delivery, false);
        rig.lose(worker);
    }
}

fn key(name: &QueueName) -> (&'static str, String) {
    (name.kind().code(), name.in_lists().to_owned())
}

fn run(before: &[Change], job: &Job, between: &[Change]) {
    let mut site = Site::new();
    for change in before {
        site.change(change);
    }
    let (from, to) = match *job {
        Job::Purge(typed) => (site.resolve(typed), None),
        Job::Move(typed, target) => (site.resolve(typed), Some(site.resolve(target))),
        Job::Return(label) => {
            site.reject_one(label);
            (DEAD_LETTERS.into(), Some(QueueName::named(label)))
        }
    };
    let counted = site.0.broker.messages_in(&from).unwrap_or(0);
    let ends = Some(site.0.broker.queue_ends(&from).unwrap_or_default().into());
    for change in between {
        site.change(change);
    }
    let is_deleted =
        between.iter().any(|it| matches!(it, Change::Delete(label) if QueueName::named(label) == from));

    let mut expected = site.lengths();
    let held = expected.get(&key(&from)).copied().unwrap_or(0);
    let rig = &mut site.0;
    let (done, wanted) = match job {
        Job::Purge(_) => {
            let counted_only = SearchCondition { ends, ..SearchCondition::default() };
            let purged =
                rig.broker.resume_search(&from, &counted_only, SearchAction::Purge, usize::MAX, rig.now());
            assert!(purged.as_ref().map_or(true, |progress| progress.left == 0), "{purged:?}");
            (purged.map_or(0, |progress| progress.done), if is_deleted { 0 } else { counted })
        }
        Job::Move(..) => {
            let stays = |name: &QueueName| name.kind() == QueueKind::Session;
            let target = to.as_ref().unwrap();
            let is_refused =
                stays(&from) || stays(target) || key(target) == key(&from) || target.starts_with("dsub/");
            (rig.work_on(&from, SearchAction::Move(Some(target))).done, if is_refused { 0 } else { held })
        }
        Job::Return(_) => (rig.work_on(&from, SearchAction::Move(None)).done, 1),
    };
    assert_eq!(done, wanted, "{from} to {to:?}");

    *expected.entry(key(&from)).or_default() -= done;
    if let Some(to) = &to {
        *expected.entry(key(to)).or_default() += done;
    }
    expected.retain(|_, messages| *messages > 0);
    assert_eq!(site.lengths(), expected, "{from} to {to:?}");
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let label = || prop::sample::select(&LABELS[..]);
    prop::collection::vec(prop_oneof![label().prop_map(Change::Fill), label().prop_map(Change::Delete)], 0..8)
}

fn job() -> impl Strategy<Value = Job> {
    let label = || prop::sample::select(&LABELS[..]);
    prop_oneof![
        label().prop_map(Job::Purge),
        (label(), label()).prop_map(|(from, to)| Job::Move(from, to)),
        label().prop_map(Job::Return)
    ]
}

proptest! {
    #![proptest_config(tidegate_model::testing::proptest_config())]

    #[test]
    fn no_purge_move_or_dead_letter_reaches_another_queue(before in changes(), job in job(), between in changes()) {
        run(&before, &job, &between);
    }
}
