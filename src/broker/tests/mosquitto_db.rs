//! The takeover of `mosquitto.db`, with files that are written here. `tests/blackbox/interop` has Mosquitto's own.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::entry::mosquitto_db::fuzz::{HEAD, take_anything};
use crate::entry::mosquitto_db::{
    ReadError, Takeover, TakeoverBridge, TakeoverListener, TakeoverPlan, TakeoverProgress, is_unused,
};
use crate::features::bridges::LinkSessionConfig;

const NOW_SECS: i64 = START.0 as i64 / 1000;
/// QoS, state and direction of a delivery.
const QUEUED: [u8; 3] = [1, 11, 1];

/// A file, and where each of its chunks ends.
struct Db {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

fn short(number: usize) -> [u8; 2] {
    u16::try_from(number).unwrap().to_be_bytes()
}

impl Db {
    fn new() -> Self {
        let mut db = Self { bytes: HEAD.to_vec(), ends: vec![0, HEAD.len()] };
        db.chunk(1, &[&[0; 8], &[1, 8], &[0; 6]]);
        db
    }

    fn chunk(&mut self, kind: u32, parts: &[&[u8]]) -> &mut Self {
        let body = parts.concat();
        self.bytes.extend([&kind.to_be_bytes()[..], &(body.len() as u32).to_be_bytes(), &body].concat());
        self.ends.push(self.bytes.len());
        self
    }

    fn expiring(&mut self, number: u64, topic: &str, payload: &str, date: i64) -> &mut Self {
        let head = [number.to_le_bytes(), date.to_le_bytes()].concat();
        let lengths = [0, 1, 0, topic.len(), 1883].map(short).concat();
        let size = (payload.len() as u32).to_be_bytes();
        self.chunk(2, &[&head, &size, &lengths, &[2, 1], b"p", topic.as_bytes(), payload.as_bytes()])
    }

    fn message(&mut self, number: u64, topic: &str, payload: &str) -> &mut Self {
        self.expiring(number, topic, payload, 0)
    }

    fn ending(&mut self, client: &str, interval: u32, date: i64, padding: usize) -> &mut Self {
        let lengths = [0, client.len(), 1883, 3].map(short).concat();
        let date = date.to_le_bytes();
        let interval = interval.to_be_bytes();
        self.chunk(6, &[&date, &interval, &lengths, &[0; 4][..padding], client.as_bytes(), b"ann"])
    }

    fn session(&mut self, client: &str) -> &mut Self {
        self.ending(client, u32::MAX, 0, 4)
    }

    fn delivery(&mut self, client: &str, number: u64, [qos, state, outgoing]: [u8; 3]) -> &mut Self {
        let lengths = [number as usize + 100, client.len()].map(short).concat();
        self.chunk(3, &[&number.to_le_bytes(), &lengths, &[qos, state, 0, outgoing], client.as_bytes()])
    }

    fn subscription(&mut self, client: &str, filter: &str) -> &mut Self {
        let lengths = [client.len(), filter.len()].map(short).concat();
        self.chunk(5, &[&[0; 4], &lengths, &[2, 0, 0, 0], client.as_bytes(), filter.as_bytes()])
    }

    fn retained(&mut self, number: u64) -> &mut Self {
        self.chunk(4, &[&number.to_le_bytes()])
    }

    /// Each message waits for the client that it names, and is retained.
    fn of(messages: &[(usize, String)]) -> Self {
        let mut db = Self::new();
        for (number, (_, payload)) in messages.iter().enumerate().rev() {
            db.message(number as u64, &format!("t/{number}"), payload);
        }
        for (at, client) in CLIENTS.into_iter().enumerate() {
            db.session(client).subscription(client, "t/#");
            for number in (0..messages.len()).filter(|number| messages[*number].0 == at) {
                db.delivery(client, number as u64, QUEUED);
            }
        }
        for number in 0..messages.len() {
            _ = db.retained(number as u64);
        }
        db
    }
}

const CLIENTS: [&str; 3] = ["a", "b", "c"];

impl Rig {
    fn begin_takeover<'a>(&self, file: &'a [u8], progress: TakeoverProgress) -> Takeover<&'a [u8]> {
        let bridge = TakeoverBridge {
            name: "up".into(),
            pattern: "local.*.up".into(),
            client: "local.here.up".into(),
        };
        Takeover::new(
            file,
            TakeoverPlan { bridges: vec![bridge], listeners: Vec::new() },
            progress,
            &self.limits,
        )
        .unwrap()
    }

    fn take_file<'a>(&mut self, file: &'a [u8]) -> Takeover<&'a [u8]> {
        let mut takeover = self.begin_takeover(file, TakeoverProgress::default());
        let now = self.now();
        while !takeover.progress().is_finished {
            takeover.step(&mut self.broker, now).unwrap();
            self.broker.write_at_once();
            self.turn();
        }
        takeover
    }

    fn waiting_for(&mut self, client: &str) -> Vec<String> {
        let (conn, _) = self.durable(client);
        self.drain(conn)
    }
}

#[test]
fn qos_2_handshakes_continue_where_they_were_also_after_a_restart() {
    for restarts in [false, true] {
        let mut rig = Rig::new();
        let mut db = Db::new();
        db.message(1, "t", "received").message(2, "t", "sent").message(3, "t", "queued");
        db.message(4, "t", "unreleased").session("sender").delivery("sender", 4, [2, 7, 0]).session("reader");
        db.delivery("reader", 1, [2, 9, 1]).delivery("reader", 2, [2, 5, 1]).delivery(
            "reader",
            3,
            [2, 11, 1],
        );
        rig.take_file(&db.subscription("reader", "t").bytes);
        if restarts {
            rig.kill_and_restart(1);
        }
        let (sender, _) = rig.durable("sender");
        rig.publish(sender, "t", "unreleased", Qos::ExactlyOnce, 104);
        let (reader, is_present) = rig.durable("reader");
        assert!(is_present);
        let key = rig.broker.dispatcher.sessions.of_client("reader").unwrap();
        let releases: Vec<_> =
            rig.broker.dispatcher.sessions[key].awaiting_completion().map(|id| id.get()).collect();
        assert_eq!(releases, [101]);
        let deliveries = rig.deliveries(reader);
        assert_eq!(deliveries.iter().map(payload).collect::<Vec<_>>(), ["sent", "queued", "unreleased"]);
        assert_eq!((deliveries[0].id.unwrap().get(), deliveries[0].duplicate), (102, true));
        assert!(!deliveries[1].duplicate);
    }
}

#[test]
fn sessions_and_messages_end_at_the_dates_in_the_file() {
    let mut rig = Rig::new();
    let mut db = Db::new();
    db.expiring(1, "t", "over", NOW_SECS - 1).expiring(2, "t", "soon", NOW_SECS + 5);
    db.expiring(3, "t", "later", NOW_SECS + 50).ending("over", 60, NOW_SECS - 1, 4);
    // The second one is from 32-bit x86.
    db.ending("soon", 60, NOW_SECS + 5, 4).ending("later", 60, NOW_SECS + 50, 0);
    for number in 1..=3 {
        _ = db.delivery("later", number, QUEUED);
    }
    rig.take_file(&db.bytes);
    assert_eq!(rig.broker.dispatcher.sessions.len(), 2);
    rig.advance_secs(10);
    assert!(!rig.durable("soon").1);
    assert_eq!(rig.waiting_for("later"), ["later"]);
}

#[test]
fn a_bridge_gets_the_backlog_of_this_host_or_else_of_the_newest_one() {
    for (first, expected) in [("local.here.up", "1"), ("local.old.up", "2")] {
        let mut rig = Rig::new();
        let mut db = Db::new();
        let options = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
        let link = LinkSessionConfig {
            client_id: "$bridge/up".into(),
            filters: vec![SubscribeFilter { filter: "t/#".into(), options }],
            exclusions: vec![],
            live: None,
            keep_qos0: None,
            best_effort: None,
            last_value_only: None,
            sends_ids: false,
            needs_unmetered: false,
            priority: None,
        };
        rig.broker.prepare_links(&[link], rig.now());
        db.message(1, "t", "1").message(2, "t", "2");
        for (client, number) in [(first, 1), ("local.new.up", 2)] {
            db.session(client).delivery(client, number, QUEUED).subscription(client, "#");
        }
        rig.take_file(&db.bytes);
        assert_eq!(rig.peek("$bridge/up"), [expected]);
        assert_eq!(rig.broker.dispatcher.sessions.len(), 1, "no other session collects its messages");
    }
}

#[test]
fn what_is_left_out_is_counted_by_its_reason_and_the_rest_arrives() {
    let mut limits = BrokerConfig { packet_bytes_max: 1000, ..BrokerConfig::default() };
    limits.queue.messages_max = Some(1);
    let mut rig = Rig::with(limits);
    let mut db = Db::new();
    db.message(1, "t", &"x".repeat(1000)).message(2, "t", &"x".repeat(1 << 20)).message(3, "t/#", "");
    db.message(4, "t", "first").message(5, "t", "second").session("a");
    for number in 1..=6 {
        _ = db.delivery("a", number, QUEUED);
    }
    db.delivery("a", 4, [0, 11, 1]).delivery("nobody", 4, QUEUED);
    let said: Vec<_> = rig.take_file(&db.bytes).progress().left_out().collect();
    let reasons =
        ["2 messages are larger", "1 sessions, sub", "1 messages waited", "1 messages of", "1 messages are"];
    assert!(said.len() == 5 && said.iter().zip(reasons).all(|(said, why)| said.starts_with(why)), "{said:?}");
    assert_eq!(rig.waiting_for("a"), ["first", "second"]);
}

#[test]
fn each_limit_that_leaves_something_out_is_named() {
    let mut db = Db::new();
    db.message(1, "a/b/c", "x").message(2, "d", "x").session("first").session("b");
    db.subscription("first", "a").subscription("first", "b").retained(1).retained(2);
    let plain = BrokerConfig::default;
    for (limits, key) in [
        (BrokerConfig { retained_bytes_max: 1, ..plain() }, "limits.retained_memory_max"),
        (BrokerConfig { retained_messages_max: 1, ..plain() }, "limits.retained_messages_max"),
        (BrokerConfig { sessions_max: 1, ..plain() }, "limits.sessions_max"),
        (BrokerConfig { client_id_bytes_max: 4, ..plain() }, "limits.client_id_max"),
        (BrokerConfig { subscriptions_max: 1, ..plain() }, "limits.subscriptions_max"),
        (BrokerConfig { topic_levels_max: 2, ..plain() }, "limits.topic_levels_max"),
    ] {
        let takeover = Rig::with(limits).take_file(&db.bytes);
        assert!(matches!(takeover.exceeded(), [said] if said.contains(key)), "{:?}", takeover.exceeded());
    }
}

#[test]
fn a_session_belongs_to_its_user_only_if_its_listener_has_users() {
    for (ports, user, name) in
        [([1883, 1], Some("ann"), Some("users")), ([1, 1883], None, Some("open")), ([1, 2], None, None)]
    {
        let mut rig = Rig::new();
        let mut db = Db::new();
        let listener = |port, name: &str| TakeoverListener {
            port: Some(port),
            name: Some(name.into()),
            has_users: name == "users",
        };
        let plan = TakeoverPlan {
            bridges: vec![],
            listeners: vec![listener(ports[0], "users"), listener(ports[1], "open")],
        };
        let file = &db.session("a").bytes[..];
        let now = rig.now();
        Takeover::new(file, plan, TakeoverProgress::default(), &rig.limits)
            .unwrap()
            .step(&mut rig.broker, now)
            .unwrap();
        rig.turn();
        rig.kill_and_restart(1);
        let sessions = &rig.broker.dispatcher.sessions;
        let identity = sessions[sessions.of_client("a").unwrap()].identity().cloned().unwrap_or_default();
        assert_eq!((identity.user.as_deref(), identity.listener.as_deref()), (user, name));
    }
}

#[test]
fn another_format_is_named() {
    let older = [&HEAD[..HEAD.len() - 1], &[5]].concat();
    for (file, expected) in
        [(&older[..], ReadError::Format(5)), (b"SQLite format 3\0........", ReadError::Sqlite)]
    {
        let opened = Takeover::new(
            file,
            TakeoverPlan::default(),
            TakeoverProgress::default(),
            &BrokerConfig::default(),
        );
        assert_eq!(opened.err(), Some(expected));
    }
}

fn messages(bytes_max: usize) -> impl Strategy<Value = Vec<(usize, String)>> {
    let numbered = |(at, (client, bytes))| (client, format!("{at}{}", " ".repeat(bytes)));
    vec((0..CLIENTS.len(), 0..bytes_max), 1..30)
        .prop_map(move |all| all.into_iter().enumerate().map(numbered).collect())
}

proptest! {
    #![proptest_config(tidegate_model::testing::proptest_config())]

    #[test]
    #[ignore = "slow"]
    fn everything_arrives_once_and_in_order_wherever_the_power_fails(
        messages in messages(40_000), cuts in vec((1..4_usize, any::<bool>()), 0..6),
    ) {
        let mut rig = Rig::with(BrokerConfig { wal_bytes: 1 << 20, ..BrokerConfig::default() });
        let db = Db::of(&messages);
        let mut progress = TakeoverProgress::default();
        for (steps, is_last_lost) in cuts.into_iter().chain([(usize::MAX, false)]) {
            let mut takeover = rig.begin_takeover(&db.bytes, progress); let now = rig.now();
            for step in 1..=steps {
                if takeover.progress().is_finished {
                    break;
                }
                takeover.step(&mut rig.broker, now).unwrap();
                rig.broker.write_at_once();
                rig.auto = step < steps || !is_last_lost;
                rig.turn();
            }
            rig.auto = true;
            let recovered = rig.store.restart();
            let stored = TakeoverProgress::stored(&recovered);
            prop_assert_eq!(stored.is_none(), is_unused(&recovered));
            progress = stored.unwrap_or_default();
            rig.kill_and_restart(1);
        }
        let count = messages.len();
        let counted =
            format!("{count} retained values, 3 sessions, 3 subscriptions, {count} messages for clients");
        prop_assert!(progress.is_finished && progress.to_string().starts_with(&counted), "{progress}");
        prop_assert_eq!(rig.broker.dispatcher.view().retained.usage().messages, count);
        for (at, client) in CLIENTS.into_iter().enumerate() {
            let expected =
                messages.iter().filter(|(client, _)| *client == at).map(|(_, payload)| payload.clone());
            prop_assert!(rig.waiting_for(client) == expected.collect::<Vec<_>>(), "{client}");
        }
    }

    #[test]
    fn a_file_that_is_cut_gives_what_its_whole_chunks_give_and_says_where_they_end(
        messages in messages(20), cut in any::<prop::sample::Index>(),
        zeros in prop_oneof![Just(0), Just(64)],
    ) {
        let db = Db::of(&messages);
        // Zeros within a payload cannot be told from data, so they begin with a chunk.
        let cut = if zeros > 0 { *cut.get(&db.ends) } else { cut.index(db.bytes.len()) };
        let good = *db.ends.iter().rfind(|end| **end <= cut).unwrap();
        let file = [&db.bytes[..cut], &vec![0; zeros]].concat();
        let damaged = Rig::new().take_file(&file); let whole = Rig::new().take_file(&db.bytes[..good]);
        prop_assert_eq!(damaged.damaged_at(), (good < file.len()).then_some(good as u64));
        prop_assert_eq!((damaged.progress(), whole.damaged_at()), (whole.progress(), None));
    }

    #[test]
    fn any_changed_bytes_leave_the_broker_consistent(
        messages in messages(20),
        changes in vec((any::<prop::sample::Index>(), prop_oneof![0..12_u8, any::<u8>()]), 1..4),
    ) {
        let mut file = Db::of(&messages).bytes;
        for (at, byte) in changes { *at.get_mut(&mut file) = byte; }
        take_anything(&file);
    }
}
