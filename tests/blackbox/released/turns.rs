//! The previous release and this program take turns on one store, as after an upgrade and a rollback.
//!
//! `TIDEGATE_OTHER_BIN` is the older program; `TIDEGATE_TURNS` is how often both come, 2 if not set.

use std::collections::BTreeMap;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Random, Version, needs};
use crate::stomp::client::Stomp;

/// Messages that each program adds; every other of them is one of a few keys, the rest have rare ones.
const MESSAGES: u64 = 600;
const KEYS: u64 = 8;
/// Messages with the same rare key follow each other.
const SAME_KEY: u64 = 150;
/// Messages that each program takes at most, so that the backlog grows.
const TAKEN_MAX: usize = 400;

/// Keys of the messages that wait, by their numbers.
type Waiting = BTreeMap<u64, String>;

fn key_of(number: u64) -> String {
    if number.is_multiple_of(2) {
        format!("often-{}", number / 2 % KEYS)
    } else {
        format!("seldom-{}", number / SAME_KEY)
    }
}

fn publish(gateway: &Gateway, from: u64, waiting: &mut Waiting) {
    let messages = (from..from + MESSAGES).map(|number| {
        let user = vec![("key".into(), key_of(number))];
        Message { user, ..Message::new("$queue/readings", number.to_string(), 1) }
    });
    let mut publisher = Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap();
    publisher.publish_all(messages, 100).unwrap();
    waiting.extend((from..from + MESSAGES).map(|number| (number, key_of(number))));
}

fn of_key(waiting: &Waiting, key: &str) -> Vec<u64> {
    waiting.iter().filter(|(_, found)| *found == key).map(|(number, _)| *number).collect()
}

/// A browser with a selector finds what waits with this key.
fn search(gateway: &Gateway, key: &str, waiting: &Waiting) {
    let mut client = Stomp::open(gateway.stomp_address());
    let lines = format!("ack:auto\nbrowser:true\nselector:key = '{key}'\n");
    client.subscribe_to("s", "/queue/readings", &lines);
    let mut found = vec![];
    loop {
        let message = client.message();
        if message.find("browser") == Some("end") {
            break;
        }
        found.push(message.text().parse::<u64>().unwrap());
    }
    client.disconnect();
    assert_eq!(found, of_key(waiting, key), "{key}");
}

/// A consumer with a selector takes messages from between the others.
fn take(gateway: &Gateway, key: &str, waiting: &mut Waiting) {
    let mut wanted = of_key(waiting, key);
    wanted.truncate(TAKEN_MAX);
    let mut client = Stomp::open(gateway.stomp_address());
    let lines = format!("ack:client\nprefetch-count:{TAKEN_MAX}\nselector:key = '{key}'\n");
    client.subscribe_to("s", "/queue/readings", &lines);
    let messages = client.messages(wanted.len());
    assert!(messages.iter().map(|message| message.text()).eq(wanted.iter().map(u64::to_string)), "{key}");
    if let Some(last) = messages.last() {
        client.send(format!("ACK\nid:{}\nreceipt:taken\n\n\0", last.header("ack")));
        client.await_receipt("taken");
    }
    client.disconnect();
    for number in &wanted {
        drop(waiting.remove(number));
    }
}

fn verify(gateway: &Gateway, waiting: &Waiting) {
    // This waits for the admin interface, through which the store is verified.
    let status = gateway.status();
    let there = status["queues_total"]["messages"].as_u64();
    assert_eq!(there, Some(waiting.len() as u64), "{status}");
    let found = gateway.run(&["store", "verify"]);
    assert!(found.status.success(), "{}", found.output);
}

#[test]
fn an_older_program_and_this_one_find_everything_by_turns_on_one_store() {
    let turns = std::env::var("TIDEGATE_TURNS").map_or(2, |text| text.parse::<u64>().expect("a number"));
    let Some(older) = needs::previous_release() else { return };
    let mut random = Random::for_test("turns");
    let mut gateway =
        GatewayOptions::new().config("[store]\nring = '1MiB'\n[limits]\npacket_max = '8KiB'\n").prepare();
    let mut waiting = Waiting::new();
    for turn in 0..2 * turns {
        gateway.use_program((turn % 2 == 0).then(|| older.clone()));
        gateway.restart();
        verify(&gateway, &waiting);
        search(&gateway, &key_of(random.below(turn * MESSAGES + 1)), &waiting);
        publish(&gateway, turn * MESSAGES, &mut waiting);
        let key = key_of(random.below((turn + 1) * MESSAGES));
        search(&gateway, &key, &waiting);
        take(&gateway, &format!("often-{}", random.below(KEYS)), &mut waiting);
        search(&gateway, &key, &waiting);
        // A stop moves everything to segments, a kill leaves some of it in the WAL.
        if random.percent(33) {
            gateway.kill();
        } else {
            assert!(gateway.stop().success());
        }
    }
    println!("{} turns, {} messages wait", 2 * turns, waiting.len());
}
