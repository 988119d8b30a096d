//! The retained states that say which clients are online.

use tidegate_model::presence::{ClientState, PresenceRule};

use super::*;

const WITHIN_SECS: u64 = 10;
const KEEP_SECS: u64 = 3_600;

fn limits() -> BrokerConfig {
    let rule = PresenceRule {
        topic: "$online/%c".into(),
        clients: vec!["pump-*".into()],
        within_millis: WITHIN_SECS * 1000,
        keep_millis: KEEP_SECS * 1000,
    };
    BrokerConfig { presence: Some(rule), ..BrokerConfig::default() }
}

impl Rig {
    fn set_presence(&mut self, limits: &BrokerConfig) {
        self.broker.set_presence(limits, self.now());
        self.turn();
    }

    /// As the hub ends a connection.
    fn leave(&mut self, conn: ConnId) {
        self.broker.connection_ends(conn, "connection_lost", self.now());
        self.lose(conn);
    }

    /// Waits for `within`, and returns "online" or the reason.
    fn presence_of(&mut self, client: &str) -> Option<String> {
        self.advance_secs(WITHIN_SECS);
        self.run_timers();
        let retained = self.broker.view().retained.get(&format!("$online/{client}"))?;
        Some(ClientState::decode(retained.payload())?.reason.unwrap_or("online".into()))
    }
}

#[test]
fn a_state_follows_its_client_and_goes_after_keep() {
    let mut rig = Rig::with(limits());
    let pump = rig.transient("pump-1");
    rig.transient("laptop");
    assert_eq!((rig.presence_of("pump-1").unwrap(), rig.presence_of("laptop")), ("online".into(), None));

    rig.leave(pump);
    assert_eq!(rig.presence_of("pump-1").unwrap(), "connection_lost");
    rig.advance_secs(KEEP_SECS - 3 * WITHIN_SECS);
    assert!(rig.presence_of("pump-1").is_some());
    rig.advance_secs(WITHIN_SECS);
    assert_eq!(rig.presence_of("pump-1"), None);
}

#[test]
fn a_short_visit_and_a_quick_reconnect_cost_no_message() {
    let mut rig = Rig::with(limits());
    let mut pump = rig.transient("pump-1");
    rig.presence_of("pump-1");
    let watcher = rig.transient("watcher");
    rig.subscribe(watcher, "$online/#", Qos::AtMostOnce);
    assert_eq!(rig.payloads(watcher).len(), 1);

    for _ in 0..20 {
        let visitor = rig.transient("pump-2");
        rig.leave(pump);
        pump = rig.transient("pump-1");
        rig.advance_secs(WITHIN_SECS / 2 - 1);
        rig.leave(visitor);
    }
    rig.presence_of("pump-1");
    assert_eq!(rig.payloads(watcher), [""; 0]);
}

#[test]
fn after_a_crash_only_a_client_that_returns_stays_online() {
    let mut rig = Rig::with(limits());
    rig.transient("pump-1");
    rig.transient("pump-2");
    rig.presence_of("pump-1");

    rig.kill_and_restart(1);
    rig.set_presence(&limits());
    rig.transient("pump-1");
    assert_eq!(["pump-1", "pump-2"].map(|pump| rig.presence_of(pump).unwrap()), ["online", "restart"]);
}

#[test]
fn the_states_go_with_the_table_also_during_a_stop() {
    for is_stopped in [false, true] {
        let mut rig = Rig::with(limits());
        rig.transient("pump-1");
        assert!(rig.presence_of("pump-1").is_some());
        if is_stopped {
            rig.kill_and_restart(1);
        }
        rig.set_presence(&BrokerConfig::default());
        assert!(rig.broker.view().retained.get("$online/pump-1").is_none());
    }
}

#[test]
fn states_take_a_quarter_of_the_retained_messages_and_the_offline_ones_make_room() {
    let mut rig = Rig::with(BrokerConfig { retained_messages_max: 8, ..limits() });
    let [first, _] = ["pump-1", "pump-2"].map(|pump| rig.transient(pump));
    rig.presence_of("pump-1");
    rig.transient("pump-3");
    assert_eq!((rig.presence_of("pump-3"), rig.broker.presence_waiting()), (None, Some(1)));

    rig.leave(first);
    assert_eq!(rig.presence_of("pump-3").unwrap(), "online");
    assert_eq!((rig.presence_of("pump-1"), rig.broker.presence_waiting()), (None, Some(0)));
}

#[test]
fn no_client_replaces_a_state() {
    let mut rig = Rig::with(limits());
    let pump = rig.transient("pump-1");
    rig.presence_of("pump-1");
    for payload in ["offline", ""] {
        rig.retain(pump, "$online/pump-1", payload, Qos::AtLeastOnce);
        assert_eq!(rig.presence_of("pump-1").unwrap(), "online");
    }
}
