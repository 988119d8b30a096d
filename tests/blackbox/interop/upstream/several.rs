//! Three Mosquittos that share the topics of one bridge, while their list changes and the gateway is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

/// Messages between two events, if `TIDEGATE_SHARING_MESSAGES` does not say otherwise.
const MESSAGES_DEFAULT: u64 = 200;
const TOPICS: u64 = 12;
const NAMES: [&str; 3] = ["a", "b", "c"];

/// By topic, what has arrived at one broker, in its order.
type Arrived = Arc<Mutex<BTreeMap<String, Vec<u64>>>>;

/// Reads everything at one central broker, whenever it is there.
pub(super) struct Reader {
    arrived: Arrived,
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Reader {
    pub(super) fn start(upstream: &Upstream) -> Self {
        let arrived = Arrived::default();
        let over = Arc::new(AtomicBool::new(false));
        let address = upstream.address();
        let login = Login::persistent(Version::V311, "reader");
        let mut first = login.open(address).unwrap();
        first.subscribe("sites/#", 1).unwrap();
        first.disconnect().unwrap();
        let books = Arc::clone(&arrived);
        let end = Arc::clone(&over);
        let thread = std::thread::spawn(move || {
            while !end.load(Ordering::SeqCst) {
                let Ok(mut client) = login.open(address) else {
                    std::thread::sleep(Duration::from_millis(20));
                    continue;
                };
                // An error is a broken connection; there will be another one.
                while let Ok(message) = client.message_within(Duration::from_millis(50)) {
                    if let Some(message) = message {
                        let number = message.text().parse().unwrap();
                        books.lock().unwrap().entry(message.topic).or_default().push(number);
                    } else if end.load(Ordering::SeqCst) {
                        return;
                    }
                }
            }
        });
        Self { arrived, over, thread: Some(thread) }
    }

    pub(super) fn of(&self, topic: &str) -> Vec<u64> {
        self.arrived.lock().unwrap().get(topic).cloned().unwrap_or_default()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.over.store(true, Ordering::SeqCst);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn config(brokers: &[Upstream], list: &[(usize, u8)]) -> String {
    let upstream = |(at, weight): &(usize, u8)| {
        let name = NAMES[*at];
        let address = brokers[*at].address();
        format!("[[bridge.upstream]]\nname = \"{name}\"\nurl = \"mqtt://{address}\"\nweight = {weight}\n")
    };
    format!(
        "[[bridge]]\nname = \"dc\"\nclient_id = \"gateway-17\"\nbackoff_min = \"50ms\"\nbackoff_max = \"500ms\"\n{}\
         [[bridge.out]]\nfilter = \"plant/#\"\nremote_prefix = \"sites/17/\"\n",
        list.iter().map(upstream).collect::<String>()
    )
}

fn reload(gateway: &mut Gateway, text: &str) {
    std::fs::write(gateway.folder().join("tidegate.toml"), text).unwrap();
    gateway.use_config(text);
    let done = gateway.run(&["reload"]);
    assert!(done.status.success(), "{}", done.output);
}

/// The next `count` messages, over all topics in turn.
fn publish(gateway: &Gateway, next: &mut u64, count: u64) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let message = |n: u64| Message::new(&format!("plant/{}", n % TOPICS), (n / TOPICS).to_string(), 1);
    device.publish_all((*next..*next + count).map(message), 50).unwrap();
    *next += count;
}

/// Waits until every message has arrived at one of the brokers.
fn await_all(readers: &[Reader], next: u64) {
    eventually("all messages at the central brokers", PATIENCE.saturating_mul(4), || {
        for topic in 0..TOPICS {
            let name = format!("sites/17/plant/{topic}");
            let seen: BTreeSet<u64> = readers.iter().flat_map(|reader| reader.of(&name)).collect();
            let wanted = (next + TOPICS - 1 - topic) / TOPICS;
            if seen.len() as u64 != wanted {
                return Err(format!("{name}: {} of {wanted}", seen.len()));
            }
        }
        Ok(())
    });
}

#[test]
fn three_mosquittos_share_the_topics_while_their_list_changes_and_the_gateway_is_killed() {
    let Some(tools) = Tools::find() else { return };
    let count =
        std::env::var("TIDEGATE_SHARING_MESSAGES").map_or(MESSAGES_DEFAULT, |text| text.parse().unwrap());
    let brokers = [(); 3].map(|()| Upstream::start(&tools));
    let readers = [0, 1, 2].map(|at| Reader::start(&brokers[at]));
    let all = config(&brokers, &[(0, 1), (1, 1), (2, 1)]);
    let mut gateway = GatewayOptions::new().config(&all).start();
    let mut next = 0;
    publish(&gateway, &mut next, count);
    await_all(&readers, next);
    // Each topic is where the program says.
    for topic in 0..TOPICS {
        let said = gateway.run(&["bridge", "where", &format!("plant/{topic}")]).output;
        let name = format!("sites/17/plant/{topic}");
        let at: Vec<&str> =
            (0..3).filter(|at| !readers[*at].of(&name).is_empty()).map(|at| NAMES[at]).collect();
        assert!(
            at.len() == 1 && said.contains(&format!("dc: goes to {} as {name}", at[0])),
            "{at:?}: {said}"
        );
    }
    let changes =
        [vec![(0, 1), (1, 1)], vec![(0, 1), (1, 1), (2, 3)], vec![(1, 1)], vec![(0, 1), (1, 0), (2, 1)]];
    for (round, list) in changes.iter().enumerate() {
        publish(&gateway, &mut next, count);
        reload(&mut gateway, &config(&brokers, list));
        publish(&gateway, &mut next, count);
        if round % 2 == 1 {
            gateway.kill();
            gateway.restart();
        }
    }
    publish(&gateway, &mut next, count);
    await_all(&readers, next);
    let mut repeated = 0;
    for (reader, topic) in readers.iter().flat_map(|reader| (0..TOPICS).map(move |topic| (reader, topic))) {
        let mut seen = BTreeSet::new();
        for number in reader.of(&format!("sites/17/plant/{topic}")) {
            let is_next = seen.last().is_none_or(|last| *last < number);
            repeated += u64::from(!is_next);
            assert!(is_next || seen.contains(&number), "plant/{topic}: {number} was overtaken");
            seen.insert(number);
        }
    }
    // The link of the broker that was taken out for a while has ended, or runs again as one of the list.
    gateway.await_status("the links of the list", |status| {
        let links = status["links"].as_array()?;
        let is_one = |name: &str| links.iter().any(|link| link["name"] == name && link["state"] == "up");
        (links.len() == 3 && NAMES.iter().all(|name| is_one(&format!("dc/{name}")))).then_some(())
    });
    eprintln!("{next} messages, {} lists, 2 kills: 0 lost, 0 overtaken, {repeated} twice", changes.len() + 1);
}
