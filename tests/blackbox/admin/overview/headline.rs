//! Situations, each with what the headline, its text and the problems must say in the end, and what the
//! headline and its text must never say on the way there.

use std::time::Duration;

use super::site::Site;
use crate::harness::{Login, Message, Version, eventually};

/// Some sentences need ten seconds to become true.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(250);

const RULE: &str = "out = [{ filter = 'plant/#' }]";
const KEEPS_QOS0: &str = "out = [{ filter = 'plant/#', keep_qos0 = true }]";
const SLIP: &str = "out = [{ filter = 'Plant/#' }]";
const SLOW: &str = "rate_max = 5\nout = [{ filter = 'plant/#' }]";
const BOUNDED: &str = "out = [{ filter = 'plant/#' }]\n\
                       [[queue_rule]]\nclient = '$bridge/dc'\nmessages_max = 10\noverflow = 'drop-tail'";
const FEW_DEAD_LETTERS: &str =
    "out = [{ filter = 'plant/#' }]\n[[queue_def]]\nname = 'dead-letters'\nmessages_max = 1";

const FORWARDING: &str = "Forwarding to dc";
/// The start of the sentence on messages that were not delivered.
const LOSSES: &str = "Since the start:";
/// A gateway cannot see past the central broker, so it says none of these in any situation.
const UNKNOWABLE: [&str; 3] = ["is lost", "get through", "arrived"];

struct Situation {
    name: &'static str,
    /// See [`Site::start`].
    bridge: &'static str,
    make: fn(&mut Site) -> &mut Site,
    /// The headline begins with the first of them.
    says: &'static [&'static str],
    never: &'static [&'static str],
}

#[rustfmt::skip]
const SITUATIONS: &[Situation] = &[
    Situation {
        name: "no device", bridge: RULE, make: |site| site,
        says: &["Ready, and no client is connected"], never: &[FORWARDING],
    },
    Situation {
        name: "forwarding", bridge: RULE,
        make: |site| site.publish("plant/a", 1, 50).await_term("/acknowledged", 50),
        says: &[FORWARDING, "The central broker has acknowledged 50 messages"], never: &[LOSSES],
    },
    Situation {
        name: "forwarding with QoS 0", bridge: RULE,
        make: |site| site.publish("plant/a", 0, 5).await_term("/sent_qos0", 5),
        says: &[FORWARDING, "5 messages were sent with QoS 0"], never: &["has acknowledged"],
    },
    Situation {
        name: "a slip in the filter", bridge: SLIP,
        make: |site| site.publish("plant/a", 1, 2).publish("plant/busy", 1, 48),
        says: &["Nothing matches the rules of dc", "None of 50 messages", "Plant/#", "busiest topic is plant/busy"],
        never: &[FORWARDING],
    },
    Situation {
        name: "a slip after a reload", bridge: RULE,
        make: |site| site.publish("plant/a", 1, 5).await_term("/acknowledged", 5).reload(SLIP).publish("plant/a", 1, 7),
        says: &["Nothing matches the rules of dc", "None of 7 messages"], never: &["dropped"],
    },
    Situation {
        name: "some match nothing", bridge: RULE,
        // Topics are sampled: only a client's first four messages in a second are certain to be seen.
        make: |site| site.publish("plnat/b", 1, 3).publish("plant/a", 1, 5).await_term("/acknowledged", 5),
        says: &[FORWARDING, "3 matched no bridge and no subscriber", "plnat/b"],
        never: &["dropped"],
    },
    Situation {
        name: "an outage", bridge: RULE, make: |site| site.cut().publish("plant/a", 1, 5),
        says: &["Bridge dc has been offline for ", "Cause: ", "5 messages wait "], never: &[FORWARDING, LOSSES],
    },
    Situation {
        name: "QoS 0 in an outage", bridge: RULE,
        make: |site| site.cut().publish("plant/plug", 0, 50).await_term("/dropped/qos0_offline", 50),
        says: &["Bridge dc has been offline", "50 dropped", "plant/plug", "keep_qos0 = true"], never: &[FORWARDING],
    },
    Situation {
        name: "QoS 0 after an outage", bridge: RULE,
        make: |site| site.cut().publish("plant/plug", 0, 50).await_term("/dropped/qos0_offline", 50).mend(),
        says: &["Connected to dc", "The bridge dc has dropped 50 messages", "plant/plug", "keep_qos0"], never: &[FORWARDING],
    },
    Situation {
        name: "kept QoS 0 in an outage", bridge: KEEPS_QOS0, make: |site| site.cut().publish("plant/plug", 0, 50),
        says: &["Bridge dc has been offline", "50 messages wait"], never: &[FORWARDING, LOSSES, "dropped"],
    },
    Situation {
        name: "a full queue", bridge: BOUNDED, make: |site| site.cut().publish("plant/a", 1, 25),
        says: &["The bridge dc has dropped 15 messages", "plant/a", "messages_max", "Bridge dc has been offline"],
        never: &[FORWARDING],
    },
    Situation {
        name: "a refused login", bridge: "client_id = 'stranger'\nout = [{ filter = 'plant/#' }]", make: |site| site,
        says: &["Bridge dc has been offline for ", "user name or password is wrong"], never: &[FORWARDING],
    },
    Situation {
        name: "every message is refused", bridge: RULE,
        make: |site| site.publish("plant/forbidden", 1, 3).await_term("/dead_letters", 3),
        says: &["dc rejects messages", "plant/forbidden", "not authorized", "3 dead-lettered"],
        never: &[FORWARDING],
    },
    Situation {
        name: "the central quota is exceeded", bridge: RULE,
        make: |site| site.publish("plant/quota", 1, 3),
        says: &["dc rejects messages", "plant/quota", "0x97, a quota is exceeded"], never: &[FORWARDING, "shrinking"],
    },
    Situation {
        name: "the dead-letter queue is full", bridge: FEW_DEAD_LETTERS,
        make: |site| site.publish("plant/forbidden", 1, 3).await_term("/dead_letters", 1),
        says: &["dc ", "is stuck with 2 messages", "not authorized"], never: &[FORWARDING],
    },
    Situation {
        name: "an alarm is never acknowledged", bridge: RULE, make: |site| site.publish("plant/ignored", 1, 1),
        says: &["dc has been stuck for ", "a message on plant/ignored", "1 message waits"],
        never: &[FORWARDING, "shrinking"],
    },
    Situation {
        name: "the backlog shrinks", bridge: SLOW, make: |site| site.cut().publish("plant/a", 1, 400).mend(),
        says: &["The backlog for dc is shrinking", "it is sent in about "], never: &[LOSSES, "growing"],
    },
    Situation {
        name: "the backlog grows", bridge: SLOW,
        make: |site| {
            site.flow = Some(("plant/a", 30));
            site.cut().publish("plant/a", 1, 100).mend()
        },
        says: &["The backlog for dc is growing", "It has grown by ", "rate_max"], never: &[LOSSES],
    },
    Situation {
        name: "messages expire", bridge: RULE, make: expire,
        says: &["Connected to dc, and nothing has been forwarded", "4 expired"], never: &[FORWARDING],
    },
    Situation {
        name: "an operator purges", bridge: RULE,
        make: |site| site.cut().publish("plant/a", 1, 6).run(&["queue", "purge", "$bridge/dc"]),
        says: &["Bridge dc has been offline", "6 purged"], never: &[FORWARDING],
    },
    Situation {
        name: "the bridge is removed", bridge: RULE, make: |site| site.cut().publish("plant/a", 1, 6).reload(""),
        says: &["6 messages wait for the removed bridge dc", "tidegate queue purge"], never: &[FORWARDING],
    },
    Situation {
        name: "the rule is removed", bridge: RULE,
        make: |site| site.cut().publish("plant/a", 1, 6).reload(SLIP).mend(),
        says: &["6 messages wait", "plant/#"], never: &[FORWARDING, "shrinking", "dropped"],
    },
    Situation {
        name: "devices are locked out", bridge: RULE, make: lock_out,
        says: &["3 clients cannot connect", "$bridge/"], never: &[LOSSES],
    },
    Situation {
        name: "a local consumer is offline", bridge: "", make: leave_behind,
        says: &["Serving local clients", "1 message waits for panel, the oldest for "], never: &["dropped"],
    },
];

fn expire(site: &mut Site) -> &mut Site {
    site.cut().repeat(&Message::new("plant/a", "x", 1).with_expiry(1), 4);
    std::thread::sleep(Duration::from_millis(1100));
    site.mend().await_term("/expired", 4)
}

fn lock_out(site: &mut Site) -> &mut Site {
    site.publish("plant/a", 1, 1).await_term("/acknowledged", 1);
    for attempt in 0..9 {
        let login = Login::fresh(Version::V5, &format!("$bridge/pump-{}", attempt % 3));
        assert!(login.ask(site.gateway.address()).unwrap().connack.reason >= 0x80);
    }
    site
}

fn leave_behind(site: &mut Site) -> &mut Site {
    let mut panel = Login::persistent(Version::V5, "panel").open(site.gateway.address()).unwrap();
    panel.subscribe("alarms/#", 1).unwrap();
    panel.disconnect().unwrap();
    site.publish("alarms/door", 1, 1)
}

fn check(situation: &Situation) {
    let mut site = Site::start(situation.bridge);
    (situation.make)(&mut site);
    let said = eventually(situation.name, PATIENCE, || {
        if let Some((topic, count)) = site.flow {
            site.publish(topic, 1, count);
        }
        let health = &site.overview()["health"];
        let said = format!("{}. {}", health["headline"].as_str().unwrap(), health["text"].as_str().unwrap());
        for wrong in situation.never.iter().chain(&UNKNOWABLE) {
            assert!(!said.contains(wrong), "{}: \"{wrong}\" in: {said}", situation.name);
        }
        let mut all = said.clone();
        for problem in health["problems"].as_array().unwrap() {
            let [text, hint] = ["text", "hint"].map(|field| problem[field].as_str().unwrap());
            let is_reported = problem["in_headline"] == true;
            assert!(
                (hint.is_empty() || !said.contains(hint)) && (is_reported || !said.contains(text)),
                "{}: {said}",
                situation.name
            );
            all += &format!(" {} {hint}", if is_reported { "" } else { text });
        }
        if said.starts_with(situation.says[0]) && situation.says.iter().all(|part| all.contains(part)) {
            return Ok(said);
        }
        std::thread::sleep(PAUSE);
        Err(all)
    });
    println!("{}: {said}", situation.name);
}

#[test]
#[ignore = "slow"]
fn the_headline_says_what_is_true_in_each_situation() {
    // They spend their time waiting, so all run at once.
    std::thread::scope(|scope| {
        for situation in SITUATIONS {
            scope.spawn(|| check(situation));
        }
    });
}
