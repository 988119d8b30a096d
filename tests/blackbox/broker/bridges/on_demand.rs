//! A link that asks its upstream only for what is wanted here.

use super::*;

fn config(upstream: std::net::SocketAddr, on_demand: bool) -> String {
    let rule =
        format!("[[bridge.in]]\nfilter = \"cmd/#\"\nremote_prefix = \"site/\"\non_demand = {on_demand}\n");
    link(upstream, &["plant/#"]) + &rule
}

/// Waits until the link's subscriptions at its upstream are as they should be.
fn await_subscriptions(upstream: &Gateway, are_right: impl Fn(&[&str]) -> bool) {
    eventually("the subscriptions at the upstream", PATIENCE, || {
        let (_, known) = upstream.get("/api/v1/clients/gateway");
        let known: Value = serde_json::from_str(&known).unwrap();
        let all = known["client"]["subscriptions"].as_array().cloned().unwrap_or_default();
        let mut filters: Vec<&str> = all.iter().filter_map(|one| one["filter"].as_str()).collect();
        filters.sort_unstable();
        let is_there = known["client"]["client"]["connected"] == true;
        if is_there && are_right(&filters) { Ok(()) } else { Err(known.to_string()) }
    });
}

#[test]
fn only_what_is_wanted_here_is_subscribed_to_at_the_upstream() {
    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.publish(&Message::retained("site/cmd/pump", "last", 1)).unwrap();
    let mut gateway = GatewayOptions::new().config(&config(upstream.address(), true)).start();
    await_subscriptions(&upstream, |all| all.is_empty());

    let device = Login::persistent(Version::V5, "device");
    let mut client = device.open(gateway.address()).unwrap();
    client.subscribe("cmd/pump", 1).unwrap();
    assert_eq!(client.message().unwrap().text(), "last", "it comes when somebody begins to want it");
    await_subscriptions(&upstream, |all| all == ["site/cmd/pump"]);
    let mut other = Login::fresh(Version::V5, "other").open(gateway.address()).unwrap();
    other.subscribe("+/lamp", 1).unwrap();
    await_subscriptions(&upstream, |all| all == ["site/cmd/lamp", "site/cmd/pump"]);
    for topic in ["site/cmd/door", "site/cmd/lamp", "site/cmd/pump"] {
        central.publish(&Message::new(topic, "live", 1)).unwrap();
    }
    assert_eq!(
        (other.message().unwrap().text(), client.message().unwrap().text()),
        ("live".into(), "live".into())
    );
    assert_eq!(gateway.status()["links"][0]["received"], 3, "nobody wants what the door gets");

    // What is sent to a client that is offline waits for it, whoever is killed meanwhile.
    drop(client);
    gateway.kill();
    central.publish(&Message::new("site/cmd/pump", "meanwhile", 1)).unwrap();
    gateway.restart();
    await_subscriptions(&upstream, |all| all == ["site/cmd/lamp", "site/cmd/pump"]);
    let mut client = device.clone().clean(false).open(gateway.address()).unwrap();
    // What was acknowledged just before the kill may come again.
    client.messages_until("meanwhile").unwrap();

    // The rule changes, and nothing of the other kind is left at the upstream.
    gateway.kill();
    gateway.use_config(&config(upstream.address(), false));
    gateway.restart();
    await_subscriptions(&upstream, |all| all == ["site/cmd/#"]);
    gateway.stop();
    gateway.use_config(&config(upstream.address(), true));
    gateway.restart();
    // The lamp's filter may stay for a minute: the gateway may have stopped before it knew that it was gone.
    await_subscriptions(&upstream, |all| all.contains(&"site/cmd/pump") && !all.contains(&"site/cmd/#"));
}

#[test]
fn a_filter_whose_rule_is_gone_is_unsubscribed_after_a_reload_and_after_a_restart() {
    let upstream = Gateway::start();
    let config = |filters: &[&str]| {
        let rules = filters.iter().map(|filter| format!("[[bridge.in]]\nfilter = \"{filter}\"\n"));
        link(upstream.address(), &["plant/#"]) + &rules.collect::<String>()
    };
    let mut gateway = GatewayOptions::new().config(&config(&["a/#", "b/#", "c/#"])).start();
    await_subscriptions(&upstream, |all| all == ["a/#", "b/#", "c/#"]);
    super::reload::reload(&gateway, &config(&["a/#", "b/#"]), 0);
    await_subscriptions(&upstream, |all| all == ["a/#", "b/#"]);
    for left in [&["b/#"][..], &[]] {
        gateway.kill();
        gateway.use_config(&config(left));
        gateway.restart();
        await_subscriptions(&upstream, |all| all == left);
    }
}
