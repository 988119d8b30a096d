//! Questions through the central broker, to a site whose lists are longer than an answer.

use std::process::Command;

use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, program, run_program,
};

/// A site whose ACL denies `secret/#`, and its central gateway.
struct Fleet {
    site: Gateway,
    central: Gateway,
    _acl: tempfile::NamedTempFile,
}

impl Fleet {
    fn start() -> Self {
        let central = Gateway::start();
        let acl = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&acl, "deny write secret/#\nallow all #\nallow all $queue/#\n").unwrap();
        let config = format!(
            "[access]\nacl_file = '{}'\n[limits]\nnamed_queues_max = 2000\n[fleet]\nbridge = 'dc'\nremote = 'see'\n\
             [[bridge]]\nname = 'dc'\nclient_id = 'mill'\nurl = 'mqtt://{}'\nout = [{{ filter = 'up/#' }}]\n",
            acl.path().display(),
            central.address()
        );
        let fleet = Self { site: GatewayOptions::new().config(&config).start(), central, _acl: acl };
        fleet.site.await_line(&["the bridge is connected"]);
        eventually("an answer", PATIENCE, || fleet.try_ask("status"));
        fleet
    }

    fn try_ask(&self, question: &str) -> Result<String, String> {
        let line = format!("{question} --gateway mill --via mqtt://{}", self.central.address());
        let done = run_program(&line.split(' ').collect::<Vec<_>>(), self.central.folder());
        if done.status.success() { Ok(done.output) } else { Err(done.output) }
    }

    fn assert_answers(&self, question: &str, parts: &[&str]) {
        let answer = self.try_ask(question).expect(question).split_whitespace().collect::<Vec<_>>().join(" ");
        for part in parts {
            assert!(answer.contains(part), "{question} lacks {part:?}: {answer}");
        }
    }

    /// A client that the ACL has denied a message.
    fn denied_client(&self, id: &str) -> Client {
        let mut client = Login::fresh(Version::V5, id).open(self.site.address()).unwrap();
        assert_eq!(client.publish(&Message::new("secret/level", "1", 1)).unwrap(), 0x87);
        client
    }
}

#[test]
#[ignore = "slow"]
fn each_question_gets_a_useful_answer_from_a_site_in_lasting_trouble() {
    let fleet = Fleet::start();
    let _clients: Vec<Client> = (0..1000).map(|n| fleet.denied_client(&format!("sensor-{n}"))).collect();
    let mut producer = Login::fresh(Version::V5, "producer").open(fleet.site.address()).unwrap();
    let longest = format!("z{}", "x".repeat(100));
    let queues = (0..1000).map(|n| format!("jobs-{n}")).chain(vec![longest.clone(); 1000]);
    producer.publish_all(queues.map(|queue| Message::new(&format!("$queue/{queue}"), "1", 1)), 20).unwrap();
    let socket = fleet.site.folder().join("data/admin.sock");
    // Each deletion logs a line.
    let deleted = |n: u32| format!("done-{n:050}");
    producer
        .publish_all((0..500).map(|n| Message::new(&format!("$queue/{}", deleted(n)), "1", 1)), 20)
        .unwrap();
    for n in 0..500 {
        tidegate_admin::client::post(&socket, &format!("/queues/delete?queue={}", deleted(n))).unwrap();
    }

    fleet.assert_answers("status", &["sensor-999", "may not publish", "1,001 connected"]);
    fleet.assert_answers("status --json", &[&longest, "\"omitted\":{\"queues\":"]);
    fleet.assert_answers("status --overview", &["not_allowed"]);
    fleet.assert_answers("log", &[&deleted(499), "of the lines", "on the gateway mill"]);
    fleet.assert_answers("clients", &["sensor-0", "951 more clients"]);
    fleet.assert_answers("why", &["sensor-999", "of the rejections"]);
    fleet.assert_answers("why 127.0.0.1", &["clients: 1,001 connected", "of the rejections"]);
    fleet.assert_answers("why sensor-999", &["may not publish"]);
    fleet.assert_answers("why jobs-999", &["1 message is queued"]);
    fleet.assert_answers("queue list", &[&longest, "$bridge/dc"]);
    fleet.assert_answers("queue show jobs-999", &["jobs-999"]);
    fleet.assert_answers(&format!("queue peek {longest} --count 1000"), &["1000 messages wait", &longest]);
    fleet.assert_answers("top --once --view devices", &["981 more rows"]);
    fleet.assert_answers("top --once --view refused", &["108 more rows"]);
    fleet.assert_answers("top --once --view queues", &["jobs-0", "more rows"]);
    fleet.assert_answers("top --once --view topics", &["TOPIC"]);
    fleet.assert_answers("top --once --view links", &["dc connected"]);
    fleet.site.assert_serves();
}

#[test]
fn a_command_in_a_remote_answer_asks_that_site_or_says_where_to_run_it() {
    let fleet = Fleet::start();
    fleet.denied_client("pump").publish(&Message::new("$queue/orders", "1", 1)).unwrap();
    fleet.assert_answers("why", &["(on the gateway mill): tidegate reload"]);

    // Only the site has this queue.
    let answer = fleet.try_ask("why orders").unwrap();
    let (_, offered) = answer.split_once("tidegate ").expect(&answer);
    let mut pasted = Command::new(program());
    pasted
        .args(offered.split_whitespace())
        .env("TIDEGATE__STORE__DATA_DIR", fleet.central.folder().join("data"));
    assert!(pasted.output().unwrap().status.success(), "{offered}");
}
