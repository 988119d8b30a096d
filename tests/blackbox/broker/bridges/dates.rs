//! A gateway whose date is wrong: what expires, and which times leave it.

use std::time::UNIX_EPOCH;

use tidegate_model::Wall;
use tidegate_model::time::rfc3339;

use super::*;
use crate::harness::DAY_SECS;
use crate::stomp::client::Stomp;

/// Messages before the clock is set, if `TIDEGATE_CLOCK_MESSAGES` does not say otherwise.
const MESSAGES_DEFAULT: u64 = 500;
/// Messages that are published together. Their times are known to the length of that burst.
const BURST: u64 = 50;
/// How far a time may lie outside its burst.
const TOLERANCE_MILLIS: u64 = 250;
const JUMPED: &str = "the system date jumped";

fn true_millis() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// A central broker with a reader, an uplink that is cut, and a gateway that is not started yet.
fn site(protocol: u8, keys: &str) -> (Gateway, Client, Proxy, Gateway) {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("plant/#", 1).unwrap();
    let uplink = Proxy::to(central.address()).unwrap();
    uplink.cut();
    let config = link(uplink.address(), &["plant/#"])
        .replace("client_id", &format!("protocol = {protocol}\nclient_id"));
    (central, reader, uplink, GatewayOptions::new().standby().config(&(config + keys)).prepare())
}

fn set_clock(gateway: &Gateway, seconds: i64) {
    let before = gateway.log().matches(JUMPED).count();
    gateway.shift_date(seconds);
    eventually("the jump in the log", PATIENCE, || {
        let log = gateway.log();
        (log.matches(JUMPED).count() > before).then_some(()).ok_or(log)
    });
}

fn property<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    message.user.iter().find(|(found, _)| found == name).map(|(_, value)| &**value)
}

/// Texts of RFC 3339 in UTC sort as their times do.
fn assert_between(time: &str, (from, until): (u64, u64)) {
    let bounds = rfc3339(Wall(from - TOLERANCE_MILLIS))..=rfc3339(Wall(until + TOLERANCE_MILLIS));
    assert!(bounds.contains(&time.to_owned()), "{time} is not in {bounds:?}");
}

/// Publishes the numbers with a day's expiry; returns between which true times.
fn publish(gateway: &Gateway, numbers: std::ops::Range<u64>) -> (u64, u64) {
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let from = true_millis();
    let reading = |n| Message::new("plant/a", format!("{{\"n\":{n}}}"), 1).with_expiry(DAY_SECS as u32);
    device.publish_all(numbers.map(reading), BURST as usize).unwrap();
    (from, true_millis())
}

#[test]
fn what_came_before_the_clock_was_set_leaves_with_its_true_time_after_a_restart() {
    let count =
        std::env::var("TIDEGATE_CLOCK_MESSAGES").map_or(MESSAGES_DEFAULT, |text| text.parse().unwrap());
    let (_central, mut reader, uplink, mut gateway) =
        site(5, "time_property = \"time\"\ntime_field = \"ts\"\n");
    gateway.start_with_date(-3 * DAY_SECS);
    let mut logger = Login::persistent(Version::V5, "logger").expiry(3600).open(gateway.address()).unwrap();
    logger.subscribe("other", 1).unwrap();
    logger.disconnect().unwrap();
    let bursts: Vec<_> =
        (0..count / BURST).map(|at| publish(&gateway, at * BURST..(at + 1) * BURST)).collect();
    set_clock(&gateway, 0);
    // The log line may come from the thread of the bridges, before the broker has read the date.
    gateway.await_status("the new date", |status| {
        (status["started_wall"].as_u64().unwrap().abs_diff(true_millis()) < 3_600_000).then_some(())
    });
    // A SUBACK of a persistent session follows the commit of all before it.
    Login::persistent(Version::V5, "later").open(gateway.address()).unwrap().subscribe("other", 1).unwrap();
    gateway.kill();
    gateway.restart();
    uplink.mend();
    for n in 0..count / BURST * BURST {
        let message = reader.message().unwrap();
        let time = property(&message, "time").unwrap();
        assert_between(time, bursts[(n / BURST) as usize]);
        assert_eq!(message.text(), format!("{{\"n\":{n},\"ts\":\"{time}\"}}"));
    }
    let longest = bursts.iter().map(|(from, until)| until - from).max().unwrap();
    println!("{count} times are at most {} ms from the truth", longest + TOLERANCE_MILLIS);
    let logger = Login::persistent(Version::V5, "logger").open(gateway.address()).unwrap();
    assert!(logger.connack.session_present);
    assert_eq!(gateway.log().matches(JUMPED).count(), 1);
}

#[test]
fn a_reading_waits_for_the_clock_on_a_working_connection() {
    let (_central, mut reader, uplink, mut gateway) = site(5, "time_property = \"time\"\n");
    gateway.start_with_date(-20 * 365 * DAY_SECS);
    let burst = publish(&gateway, 0..1);
    uplink.mend();
    eventually("the wait in the status", PATIENCE, || {
        let overview = gateway.get("/api/v1/overview").1;
        overview.contains("Messages wait for their times").then_some(()).ok_or(overview)
    });
    set_clock(&gateway, 0);
    assert_between(property(&reader.message().unwrap(), "time").unwrap(), burst);
}

#[test]
fn a_time_that_was_never_learned_is_left_out_and_counted() {
    // High priority does not wait for the clock.
    let (_central, mut reader, uplink, mut gateway) = site(4, "time_field = \"ts\"\npriority = \"high\"\n");
    gateway.start_with_date(-20 * 365 * DAY_SECS);
    uplink.mend();
    publish(&gateway, 0..1);
    assert_eq!(reader.message().unwrap().text(), "{\"n\":0}");
    gateway.await_status("the count", |status| {
        (status["links"][0]["counters"]["without_time"] == 1).then_some(())
    });
    assert!(gateway.get("/api/v1/overview").1.contains("time_unknown"));
    set_clock(&gateway, 0);
    let burst = publish(&gateway, 1..2);
    let payload: Value = serde_json::from_slice(&reader.message().unwrap().payload).unwrap();
    assert_between(payload["ts"].as_str().unwrap(), burst);
}

#[test]
fn after_a_start_in_the_future_stomp_and_operators_have_the_true_dates() {
    let mut gateway = GatewayOptions::new().standby().config("# defaults").prepare();
    gateway.start_with_date(3650 * DAY_SECS);
    let from = true_millis();
    Stomp::open(gateway.stomp_address()).put("jobs", "old");
    assert!(gateway.stop().success());
    gateway.restart();
    let mut client = Stomp::open(gateway.stomp_address());
    let expires = true_millis() + 600_000;
    client.send(format!("SEND\ndestination:/queue/jobs\nexpires:{expires}\nreceipt:r\n\nnew\0"));
    client.await_receipt("r");
    let until = true_millis() + TOLERANCE_MILLIS;
    let found = gateway.run(&["queue", "peek", "jobs", "--since", "1h"]).output;
    assert!(found.contains("old") && found.contains("new"), "{found}");
    let next_year = rfc3339(Wall(from + 365 * 86_400_000))[..10].to_owned();
    let later = gateway.run(&["queue", "peek", "jobs", "--since", &next_year]).output;
    assert!(!later.contains("old") && !later.contains("new"), "{later}");
    let selector =
        format!("ack:auto\nselector:JMSTimestamp BETWEEN {} AND {until}\n", from - TOLERANCE_MILLIS);
    client.subscribe_to("s", "/queue/jobs", &selector);
    let [old, new] = [client.message(), client.message()];
    assert_eq!(
        (old.text(), new.text(), new.header("expires")),
        ("old".into(), "new".into(), &*expires.to_string())
    );
    assert_between(&rfc3339(Wall(old.header("timestamp").parse().unwrap())), (from, until));
}

#[test]
fn an_import_forwards_a_known_time_exactly_and_an_unknown_one_not_at_all() {
    let mut old = GatewayOptions::new().standby().prepare();
    old.start_with_date(-(true_millis() as i64 / 1000) + DAY_SECS);
    let mut device = Login::fresh(Version::V5, "device").open(old.address()).unwrap();
    device.publish(&Message::new("$queue/readings", "unknown", 1)).unwrap();
    let export = old.run(&["queue", "export", "readings"]).output.replace("$queue/readings", "plant/a");
    assert!(export.contains(r#""time_unknown":true"#), "{export}");

    // A date that a Pi has saved looks like a true one.
    let mut unknown: serde_json::Value = serde_json::from_str(&export).unwrap();
    let earlier = true_millis() - 6 * 3_600_000;
    unknown["published"] = earlier.into();
    let known = serde_json::json!({ "topic": "plant/a", "payload": "known", "published": earlier });

    let (_central, mut reader, uplink, mut gateway) = site(5, "time_property = \"time\"\n");
    gateway.restart();
    let file = gateway.folder().join("export");
    std::fs::write(&file, format!("{unknown}\n{known}\n")).unwrap();
    assert!(gateway.run(&["queue", "import", "$bridge/central", file.to_str().unwrap()]).status.success());
    gateway.kill();
    gateway.restart();
    let again = gateway.run(&["queue", "export", "$bridge/central"]).output;
    assert_eq!(again.lines().map(|line| line.contains("time_unknown")).collect::<Vec<_>>(), [true, false]);

    uplink.mend();
    let times = [(); 2].map(|()| property(&reader.message().unwrap(), "time").map(str::to_owned));
    assert_eq!(times, [None, Some(rfc3339(Wall(earlier)))]);
}
