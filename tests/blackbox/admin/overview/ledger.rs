//! The figures behind the headline: the same in each place, and true over outages and restarts.

use std::time::Instant;

use serde_json::{Value, json};

use super::site::Site;
use crate::harness::{Login, PATIENCE, Version, eventually};

const RULE: &str = "out = [{ filter = 'plant/#' }]";

#[test]
fn each_term_has_the_same_value_in_status_overview_and_metrics() {
    let mut site = Site::start(RULE);
    site.cut().publish("plant/a", 1, 2).kill_and_restart();
    site.publish("plant/a", 1, 1).run(&["queue", "move", "$bridge/dc", "--to", "later"]);
    site.publish("plant/a", 1, 4).run(&["queue", "purge", "$bridge/dc"]);
    site.publish("plant/plug", 0, 5).await_term("/dropped/qos0_offline", 5).publish("other", 1, 8);
    site.mend().run(&["queue", "move", "later", "--to", "$bridge/dc"]).await_term("/acknowledged", 3).mend();
    site.publish("plant/plug", 0, 6).publish("plant/forbidden", 1, 1).await_term("/dead_letters", 1);
    site.await_term("/sent_qos0", 6).cut().publish("plant/a", 1, 7);

    let status = site.gateway.status();
    let overview = site.overview();
    let mut ledger = status["bridges"][0]["ledger"].clone();
    assert_eq!(ledger, overview["bridges"][0]["ledger"]);
    ledger["dropped"].as_object_mut().unwrap().retain(|_, count| *count != 0);
    let expected = json!({
        "waiting_at_start": 2, "matched": 24, "moved_in": 3, "retained_resent": 0,
        "acknowledged": 3, "sent_qos0": 6, "waiting": 7, "dead_letters": 1, "expired": 0, "purged": 4, "moved_out": 3,
        "no_subscribers": 0, "moved_back": 0, "superseded": 0,
        "dropped": { "qos0_offline": 5 },
    });
    assert_eq!(ledger, expected);
    assert_eq!((&overview["flow"]["dropped"], &overview["flow"]["unmatched"]), (&5.into(), &8.into()));
    let dropped = status["traffic"]["dropped"].as_object().unwrap().values().filter_map(Value::as_u64);
    assert_eq!(dropped.sum::<u64>(), 5, "each drop is counted once");

    let shown = site.gateway.get("/metrics").1 + &site.gateway.run(&["status"]).output;
    for part in [
        r#"tidegate_bridge_in_messages_total{bridge="dc",term="matched"} 24"#,
        r#"tidegate_bridge_out_messages_total{bridge="dc",term="purged"} 4"#,
        r#"tidegate_bridge_dropped_messages_total{bridge="dc",cause="qos0_offline"} 5"#,
        r#"tidegate_bridge_waiting_messages{bridge="dc"} 7"#,
        "tidegate_unmatched_messages_total 8",
        "9 forwarded, 7 queued, 5 dropped",
        "  accepted       29 for forwarding since the start (2 from before the start, 3 moved in)\n",
        "  forwarded      9 (6 at QoS 0)\n  queued         7",
        "  dead letters   1\n  purged         4\n  moved out      3\n  dropped        5 (QoS 0, offline)\n",
    ] {
        assert!(shown.contains(part), "{part} is missing in\n{shown}");
    }
}

#[test]
fn after_a_kill_nothing_counts_as_resent_that_was_never_sent() {
    let mut site = Site::start(RULE);
    site.cut().publish("plant/a", 1, 30).kill_and_restart().mend().await_term("/acknowledged", 30);
    let link = &site.gateway.status()["links"][0];
    assert_eq!((&link["sent"], &link["resent"]), (&30.into(), &0.into()));
    site.publish("plant/ignored", 1, 1);
    site.gateway.await_status("its departure", |status| (status["links"][0]["sent"] == 31).then_some(()));
    site.cut().mend();
    site.gateway.await_status("one resent", |status| (status["links"][0]["resent"] == 1).then_some(()));
}

/// Milliseconds for which the bridge has been offline, as the overview says.
fn offline_ms(overview: &Value) -> u128 {
    assert_eq!(overview["links"][0]["state"], "away");
    (overview["now"].as_u64().unwrap() - overview["links"][0]["since"].as_u64().unwrap()).into()
}

#[test]
#[ignore = "slow"]
fn an_outage_begins_when_the_connection_ends_and_goes_on_over_a_kill_as_does_the_chart() {
    let mut site = Site::start(RULE);
    site.cut().gateway.await_status("an outage", |status| {
        (status["links"][0]["offline_ms"].as_u64()? > 1500).then_some(())
    });
    // Nobody asks the gateway while it is connected, so only the bridge knows that it was.
    site.uplink.mend();
    let ups = |site: &Site| site.gateway.log().matches("the bridge is connected").count();
    eventually("the second connection", PATIENCE, || (ups(&site) == 2).then_some(()).ok_or(String::new()));
    let before = Instant::now();
    site.cut();
    let after = Instant::now();
    let told = offline_ms(&site.overview());
    assert!(told <= before.elapsed().as_millis() + 1, "{told} ms");

    // The record is renewed every five seconds while messages wait, and goes with the next write.
    site.publish("plant/a", 1, 40);
    let uptime = site.gateway.status()["uptime_ms"].as_u64().unwrap();
    site.gateway
        .await_status("a record", |status| (status["uptime_ms"].as_u64()? > uptime + 8000).then_some(()));
    site.publish("plant/a", 1, 1).kill_and_restart();
    let least = after.elapsed().as_millis();
    let overview = site.overview();
    let told = offline_ms(&overview);
    // The date is read anew at the start, with its own rounding.
    assert!(
        least <= told + 1000 && told <= before.elapsed().as_millis() + 1000,
        "{least} ms, told as {told} ms"
    );
    let values =
        |list: &str| overview["history"][list].as_array().unwrap().iter().map(|one| one.as_f64().unwrap());
    assert!(values("offline_s").sum::<f64>() >= 2.0 && values("in_per_s").sum::<f64>() > 0.0, "{overview}");
    assert_eq!(values("out_per_s").sum::<f64>(), 0.0, "{overview}");
}

#[test]
fn the_metrics_of_clients_leave_bridges_out() {
    let site = Site::start(RULE);
    let open = |id| Login::persistent(Version::V5, id).open(site.gateway.address()).unwrap();
    let _valve = open("valve");
    open("dash").disconnect().unwrap();
    eventually("the counts", PATIENCE, || {
        let (_, metrics) = site.gateway.get("/metrics");
        let has = |sample: &str| metrics.contains(&format!("\ntidegate_{sample}\n"));
        let is_right = has("clients_connected 1") && has("clients_offline 1") && has("sessions_connected 2");
        is_right.then_some(()).ok_or(metrics)
    });
}
