//! A data budget on a real gateway: the hold, its headline, a grant, and restarts.

use std::time::Duration;

use serde_json::Value;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, eventually};

fn health(gateway: &Gateway) -> Value {
    serde_json::from_str::<Value>(&gateway.get("/api/v1/overview").1).unwrap()["health"].take()
}

fn await_hold(gateway: &Gateway) {
    eventually("the budget makes the headline", Duration::from_secs(60), || {
        let headline = health(gateway)["headline"].to_string();
        headline.contains("The budget of central has held messages").then_some(()).ok_or(headline)
    });
}

#[test]
fn the_status_of_a_new_metered_site_says_when_its_first_pack_leaves_and_makes_no_forecast() {
    let upstream = Gateway::start();
    let config = format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\n\
         budget = {{ bytes = \"50MB\" }}\npack = {{ topic = \"plant/pack\", within = \"20m\", receipts = true }}\n\
         [[bridge.out]]\nfilter = \"plant/#\"",
        upstream.address()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("plant/level", "1", 1)).unwrap();
    let text = eventually("the pack makes the headline", Duration::from_secs(60), || {
        let text = gateway.run(&["status"]).output;
        if text.contains("Connected to central, and the next pack leaves in ") { Ok(text) } else { Err(text) }
    });
    assert!(text.contains("a forecast needs a day") && text.contains("budget 50 MB"), "{text}");
}

#[test]
fn a_picture_waits_for_the_budget_while_an_alarm_passes_and_leaves_with_a_grant_that_survives_a_kill() {
    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/#", 1).unwrap();
    // The picture is larger than the whole budget, so the day of the month does not matter.
    let config = format!(
        "[[bridge]]\nname = \"central\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway\"\nkeep_alive = \"1h\"\n\
         budget = {{ bytes = \"800kB\" }}\n\
         [[bridge.out]]\nfilter = \"plant/#\"\n[[bridge.out]]\nfilter = \"plant/alarm\"\npriority = \"high\"",
        upstream.address()
    );
    let mut gateway = GatewayOptions::new().config(&config).start();
    let messages = [("plant/picture", "x".repeat(900_000)), ("plant/alarm", "fire".to_owned())];
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all(messages.into_iter().map(|(topic, text)| Message::new(topic, text, 1)), 1).unwrap();
    gateway.await_status("the alarm has passed", |status| (status["links"][0]["acked"] == 1).then_some(()));
    await_hold(&gateway);
    let text = health(&gateway)["text"].to_string();
    assert!(text.contains("of 800 kB are used") && !text.contains("a month would do"), "{text}");

    gateway.stop();
    gateway.restart();
    await_hold(&gateway);
    assert!(!gateway.run(&["bridge", "grant", "other", "5MB"]).status.success());
    assert!(!gateway.run(&["bridge", "grant", "central", "5"]).status.success());
    let granted = gateway.run(&["bridge", "grant", "central", "5MB"]).output;
    assert!(granted.contains("may use 5.8 MB in this period"), "{granted}");
    gateway.await_status("the picture has left", |status| {
        (status["links"][0]["queue_messages"] == 0).then_some(())
    });

    gateway.kill();
    gateway.restart();
    let usage = gateway.await_status("the count is back", |status| {
        Some(status["links"][0]["usage"].clone()).filter(|usage| usage["budget"].is_object())
    });
    assert_eq!(usage["budget"]["granted_bytes"], 5_000_000);
    assert!(usage["period_bytes"].as_u64() >= Some(900_000), "{usage}");
}
