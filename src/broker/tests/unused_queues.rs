//! Empty named queues give way to new ones at a limit.

use tidegate_model::{QueueDef, RecoveredState};

use super::queues::consumer;
use super::*;

const T: TransactionId = TransactionId(1);

fn rig_for(named_queues_max: u32) -> Rig {
    Rig::with(BrokerConfig { named_queues_max, ..BrokerConfig::default() })
}

impl Rig {
    /// A page consumes the queue `name`, and closes.
    fn visit(&mut self, name: &str) {
        let page = self.transient("page");
        let request = ConsumeRequest { queue: format!("$queue/{name}").into(), ..consumer(1) };
        assert_eq!(self.consume(page, request), ConsumeOutcome::Started, "{name}");
        self.drain(page);
        self.goodbye(page);
    }

    /// Whether a message for the queue `name` is accepted.
    fn accepts_job_for(&mut self, name: &str) -> bool {
        let server = self.transient("server");
        self.publish(server, &format!("$queue/{name}"), "hello", Qos::AtLeastOnce, 1);
        let heard = self.heard(server);
        self.goodbye(server);
        matches!(heard[..], [ClientEvent::Published { outcome: PublishOutcome::Accepted, .. }])
    }

    fn named_queues(&self) -> Vec<String> {
        let names =
            self.broker.queues().filter_map(|queue| Some(queue.name.strip_prefix("$queue/")?.to_owned()));
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }
}

#[test]
fn the_queue_that_has_been_unused_for_longest_goes_first() {
    let mut rig = rig_for(3);
    for name in ["a", "b", "c", "a", "d"] {
        rig.visit(name);
    }
    assert_eq!(rig.named_queues(), ["a", "c", "d"]);

    // The search for "b" has found "c" too.
    rig.visit("c");
    rig.visit("e");
    assert_eq!(rig.named_queues(), ["c", "d", "e"]);
}

#[test]
fn the_empty_queues_that_were_used_last_stay_up_to_a_tenth_of_all() {
    let mut rig = rig_for(20);
    for page in 0..18 {
        assert!(rig.accepts_job_for(&format!("page-{page}")));
    }
    rig.visit("jobs");
    rig.visit("reports");
    assert!(!rig.accepts_job_for("late"));

    // A third empty queue makes the oldest one dispensable.
    rig.visit("page-0");
    rig.visit("jobs");
    assert!(rig.accepts_job_for("late"));
    let names = rig.named_queues();
    assert_eq!(["jobs", "page-0", "reports"].map(|name| names.contains(&name.into())), [true, true, false]);
    assert!(!rig.accepts_job_for("later"));
    assert!(rig.accepts_job_for("jobs"));
}

#[test]
fn a_restored_queue_counts_as_unused_since_the_start() {
    let mut rig = rig_for(2);
    rig.visit("a");
    rig.visit("b");
    rig.kill_and_restart(1);
    rig.visit("a");
    assert!(rig.accepts_job_for("c"));

    rig.kill_and_restart(1);
    assert_eq!(rig.named_queues(), ["a", "c"]);
}

#[test]
fn a_queue_with_a_message_a_subscriber_or_a_definition_stays() {
    let queue_defs = vec![QueueDef { name: "defined".into(), ..QueueDef::default() }];
    let mut rig = Rig::with(BrokerConfig { named_queues_max: 4, queue_defs, ..BrokerConfig::default() });
    rig.broker.restore(RecoveredState::default(), rig.now()).unwrap();
    rig.visit("dead-letters");
    assert!(rig.accepts_job_for("full"));
    let (offline, _) = rig.durable("offline");
    rig.subscribe(offline, "$queue/subscribed", Qos::AtLeastOnce);
    rig.lose(offline);

    assert!(!rig.accepts_job_for("new"));
    assert_eq!(rig.named_queues(), ["dead-letters", "defined", "full", "subscribed"]);
    rig.visit("full");
    assert!(rig.accepts_job_for("new"));
}

#[test]
fn empty_queues_do_not_use_up_the_memory_of_subscriptions() {
    let mut rig = Rig::with(BrokerConfig { subscriptions_bytes_max: 64 << 10, ..BrokerConfig::default() });
    for page in 0..100 {
        let name = format!("greetings-{page}");
        assert!(rig.accepts_job_for(&name), "{name}");
        rig.visit(&name);
    }
    assert!(rig.named_queues().len() < 30);

    let dashboard = rig.transient("dashboard");
    for sensor in 0..20 {
        rig.subscribe(dashboard, &format!("sensors/{sensor}"), Qos::AtLeastOnce);
    }
    assert_eq!(rig.broker.view().subscriptions, 20);
}

#[test]
fn the_queue_of_an_open_transaction_stays_until_the_transaction_ends() {
    // With one byte, the message waits in the store.
    for transaction_bytes_max in [1, 1 << 20] {
        let mut rig =
            Rig::with(BrokerConfig { named_queues_max: 1, transaction_bytes_max, ..BrokerConfig::default() });
        rig.visit("orders");
        let shop = rig.transient("shop");
        rig.begin(shop, T);
        rig.act_publish(shop, T, "$queue/orders", "1");

        assert!(!rig.accepts_job_for("new"));
        rig.lose(shop);
        assert!(rig.accepts_job_for("new"));
    }
}

#[test]
fn the_queues_of_a_commit_do_not_displace_each_other() {
    let mut rig = rig_for(2);
    let shop = rig.transient("shop");
    rig.begin(shop, T);
    for name in ["a", "b", "c"] {
        rig.act_publish(shop, T, &format!("$queue/{name}"), "1");
    }
    assert_eq!(rig.commit_transaction(shop, T), TransactOutcome::Rejected(PublishOutcome::QuotaExceeded));
    assert!(rig.accepts_job_for("new"));
}

#[test]
fn the_queues_of_a_prepared_transaction_stay_across_a_restart() {
    // Beyond eight topics in the store, a restored transaction may not know them all.
    for (transaction_bytes_max, queues) in [(1 << 20, 2), (1, 2), (1, 10)] {
        let mut rig = Rig::with(BrokerConfig {
            named_queues_max: queues,
            transaction_bytes_max,
            ..BrokerConfig::default()
        });
        let shop = rig.transient("shop");
        rig.begin(shop, T);
        for queue in 0..queues {
            rig.act_publish(shop, T, &format!("$queue/{queue}"), "1");
        }
        let prepare = ClientCommand::Prepare { tag: ReplyTag(1), transaction: T, xid: "x".into() };
        assert_eq!(rig.transact(shop, prepare), TransactOutcome::Done);
        assert!(!rig.accepts_job_for("new"));
        rig.kill_and_restart(1);
        assert!(!rig.accepts_job_for("new"));

        let shop = rig.transient("shop");
        let commit = ClientCommand::Decide { tag: ReplyTag(1), xid: "x".into(), commit: true };
        assert_eq!(rig.transact(shop, commit), TransactOutcome::Done);
        assert_eq!(rig.broker.queues().map(|queue| queue.messages).sum::<u64>(), u64::from(queues));
        rig.visit("0");
        rig.visit("1");
        assert!(rig.accepts_job_for("new"));
    }
}
