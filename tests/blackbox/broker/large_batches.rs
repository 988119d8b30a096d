//! One event that touches many clients or rows, so that it writes more than one record of the WAL takes.

use crate::harness::{Client, Filter, Gateway, Login, Message, Version, Will};

/// A record takes 768 KiB.
fn gateway() -> Gateway {
    Gateway::with(&["store.ring=1MiB", "limits.packet_max=64KiB", "limits.will_grace=1s"])
}

fn long(number: usize, bytes: usize) -> String {
    format!("{number:x<bytes$}")
}

/// The store takes a new session, and so all that came before it.
fn assert_stores(gateway: &Gateway) {
    Login::persistent(Version::V5, "proof").clean(true).open(gateway.address()).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_session_with_many_long_filters_ends() {
    for prefix in ["", "$share/group/"] {
        let mut gateway = gateway();
        let login = || Login::persistent(Version::V5, "collector");
        let mut client = login().open(gateway.address()).unwrap();
        let texts: Vec<String> = (0..300).map(|n| format!("{prefix}{}", long(n, 4000))).collect();
        for texts in texts.chunks(10) {
            let filters: Vec<Filter> = texts.iter().map(|text| Filter::new(text, 1)).collect();
            assert_eq!(client.subscribe_all(None, &filters).unwrap(), [1; 10]);
        }
        login().clean(true).open(gateway.address()).unwrap();
        gateway.kill();
        gateway.restart();
        let mut client = login().open(gateway.address()).unwrap();
        let no_subscription = 0x11;
        assert_eq!(client.unsubscribe(&[&texts[0], &texts[299]]).unwrap(), [no_subscription; 2]);
    }
}

#[test]
#[ignore = "slow"]
fn many_connected_sessions_outlive_a_kill_and_a_stop() {
    let mut gateway = gateway();
    let connect = |gateway: &Gateway| -> Vec<Client> {
        let logins = (0..800).map(|n| Login::persistent(Version::V5, &long(n, 1000)));
        logins.map(|login| login.open(gateway.address()).unwrap()).collect()
    };
    let clients = connect(&gateway);
    gateway.kill();
    drop(clients);
    gateway.restart();
    let clients = connect(&gateway);
    assert!(clients.iter().all(|client| client.connack.session_present));
    assert!(gateway.stop().success());
}

#[test]
fn large_wills_that_are_due_together_are_all_published() {
    let mut gateway = gateway();
    let watcher = Login::persistent(Version::V5, "watcher");
    watcher.open(gateway.address()).unwrap().subscribe("will", 1).unwrap();
    let mut wills: Vec<String> = (0..30).map(|n| long(n, 40_000)).collect();
    let login = |text: &String| Login::fresh(Version::V5, &text[..2]).will(Will::new("will", text, 1));
    let _devices: Vec<Client> =
        wills.iter().map(|text| login(text).open(gateway.address()).unwrap()).collect();
    gateway.kill();
    gateway.restart();
    let mut watcher = watcher.open(gateway.address()).unwrap();
    let mut seen: Vec<String> = wills.iter().map(|_| watcher.message().unwrap().text()).collect();
    seen.sort();
    wills.sort();
    assert!(seen == wills, "each will comes once");
    assert_stores(&gateway);
}

#[test]
fn many_retained_messages_leave_the_store_when_a_rule_keeps_them_in_memory() {
    let mut gateway = gateway();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let values = (0..300).map(|n| Message::retained(&format!("state/{}", long(n, 4000)), "on", 1));
    device.publish_all(values, 10).unwrap();
    gateway.kill();
    gateway.use_config("[[topic_rule]]\nfilter = 'state/#'\ndurability = 'memory'\n");
    gateway.restart();
    assert_stores(&gateway);
}
