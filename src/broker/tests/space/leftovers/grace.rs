//! How long a consumer that may only be restarting loses nothing.

use super::*;

/// A site whose disk an outage has filled to 95 %, and where a dashboard takes all messages on `local`.
fn site_in_outage() -> Site {
    let mut site = Site::new(BrokerConfig::default());
    site.publish("up/good", 190);
    site.open_dashboard();
    site
}

impl Site {
    fn open_dashboard(&mut self) {
        let dashboard = self.rig.transient("dashboard");
        self.rig.subscribe(dashboard, "local", Qos::AtMostOnce);
    }

    /// Connects a persistent session that subscribes to `filter`, and acknowledges one message on `local`.
    fn catch_up(&mut self, name: &str, filter: &str) -> ConnId {
        let (conn, _) = self.rig.durable(name);
        self.rig.subscribe(conn, filter, Qos::AtLeastOnce);
        self.publish("local", 1);
        assert_eq!(self.rig.drain(conn).len(), 1);
        conn
    }

    /// Connects a session with a backlog, which acknowledges one message after `seconds`.
    fn take_one_after(&mut self, name: &str, seconds: u64) -> ConnId {
        let (conn, _) = self.rig.durable(name);
        self.wait(seconds);
        let first = self.rig.deliveries(conn).remove(0);
        self.rig.ack(conn, first.id.unwrap());
        conn
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.rig.advance_secs(1);
        }
    }

    /// Waits until a queue is a leftover. Returns for how many seconds.
    fn spared_secs(&mut self) -> u64 {
        for seconds in 0..100 {
            if self.rig.broker.disk_shares(self.rig.now().mono).any(|(_, share)| share.gives_way) {
                return seconds;
            }
            self.wait(1);
        }
        panic!("no queue becomes a leftover");
    }

    fn grace_rows(&mut self) -> usize {
        self.rig.settle_store();
        self.rig.store.durable.rows.keys().filter(|(_, key)| key.starts_with(b"grace/")).count()
    }
}

#[test]
fn a_consumer_that_has_caught_up_misses_nothing_for_30_seconds_after_it_leaves() {
    for filter in ["local", "$share/pool/local"] {
        for idle_secs in [0, 100] {
            let mut site = site_in_outage();
            let conn = site.catch_up("historian", filter);
            site.wait(idle_secs);
            site.rig.lose(conn);

            assert_eq!(site.publish("local", 12), 9, "a backlog beyond 256 KiB is rejected");
            assert_eq!(site.spared_secs(), 30, "{filter} after {idle_secs} s");
            assert_eq!(site.publish("local", 3), 3);
            let (conn, _) = site.rig.durable("historian");
            assert_eq!(site.rig.drain(conn).len(), 9);
        }
    }
}

#[test]
fn a_session_that_has_acknowledged_nothing_has_no_grace() {
    let mut site = site_in_outage();
    site.forget("laptop", "local");
    assert_eq!((site.publish("local", 12), site.spared_secs(), site.grace_rows()), (12, 0, 0));
}

#[test]
fn a_consumer_with_a_backlog_earns_a_second_for_each_second_of_connection() {
    for restarts in [false, true] {
        for (connected_secs, grace_secs) in [(3, 3), (50, 30)] {
            let mut site = Site::new(BrokerConfig::default());
            site.forget("display", "local");
            site.publish("local", 200);
            let conn = site.take_one_after("display", connected_secs);
            if restarts {
                site.wait(1);
                site.restart();
            } else {
                site.rig.lose(conn);
            }
            assert_eq!(site.spared_secs(), grace_secs, "{restarts}");
        }
    }
}

#[test]
fn a_waking_of_less_than_a_second_earns_nothing() {
    let mut site = Site::new(BrokerConfig::default());
    site.forget("display", "local");
    site.publish("local", 200);
    site.wait(1);
    let (conn, _) = site.rig.durable("display");
    site.rig.mono = site.rig.mono.plus_millis(300);
    let first = site.rig.deliveries(conn).remove(0);
    site.rig.ack(conn, first.id.unwrap());
    site.rig.lose(conn);
    assert_eq!(site.spared_secs(), 0);
}

#[test]
fn a_consumer_that_reconnects_at_once_keeps_the_seconds_that_it_has_earned() {
    let mut site = Site::new(BrokerConfig::default());
    site.forget("importer", "local");
    site.publish("local", 200);
    for _ in 0..5 {
        let conn = site.take_one_after("importer", 2);
        site.rig.lose(conn);
    }
    assert_eq!(site.spared_secs(), 10);
}

#[test]
fn a_crash_loop_does_not_renew_the_grace() {
    let mut site = site_in_outage();
    let conn = site.catch_up("logger", "local");
    site.rig.lose(conn);
    site.publish("local", 12);
    for _ in 0..4 {
        site.wait(5);
        let (conn, _) = site.rig.durable("logger");
        site.rig.lose(conn);
    }
    assert_eq!(site.spared_secs(), 10);
}

#[test]
fn the_grace_of_an_idle_consumer_outlasts_restarts_of_the_gateway() {
    let mut site = site_in_outage();
    site.catch_up("historian", "local");
    site.wait(100);
    site.rig.settle_store();
    site.restart();

    // The first restart is over, and the consumer has had nothing to acknowledge since.
    site.rig.durable("historian");
    site.wait(100);
    site.restart();
    site.open_dashboard();
    assert_eq!((site.publish("local", 12), site.spared_secs()), (9, 30));
}

#[test]
fn a_session_that_was_stalled_stays_so_after_a_restart_of_the_gateway() {
    for is_offline in [true, false] {
        let mut site = Site::new(BrokerConfig::default());
        let conn = site.catch_up("laptop", "local");
        if is_offline {
            site.rig.lose(conn);
        }
        site.publish("local", 190);
        site.spared_secs();
        assert_eq!(site.grace_rows(), 0);

        site.restart();
        site.assert_room_for_outage(0);
    }
}

#[test]
fn a_consumer_that_keeps_up_stores_its_grace_once() {
    let mut site = site_in_outage();
    let conn = site.catch_up("historian", "local");
    site.wait(1);
    assert_eq!(site.grace_rows(), 1);

    // Remove the row behind the broker's back, so that another write would show.
    let store = &mut site.rig.store;
    for contents in [&mut store.applied, &mut store.durable] {
        contents.rows.retain(|(_, key), _| !key.starts_with(b"grace/"));
    }
    for burst in [1, 3, 1] {
        site.publish("local", burst);
        site.rig.drain(conn);
        site.wait(40);
    }
    site.rig.lose(conn);
    site.wait(40);
    assert_eq!(site.grace_rows(), 0);
}

#[test]
fn on_a_disk_with_room_a_grace_is_stored_only_with_the_end_of_the_connection() {
    let mut site = Site::new(BrokerConfig::default());
    let conn = site.catch_up("historian", "local");
    site.publish("up/good", 10);
    site.wait(100);
    assert_eq!(site.grace_rows(), 0);
    site.rig.lose(conn);
    assert_eq!(site.grace_rows(), 1);
}

#[test]
fn the_row_of_a_grace_ends_with_its_session() {
    let mut site = site_in_outage();
    site.catch_up("historian", "local");
    site.wait(1);
    let row = site.rig.store.applied.rows.iter().find(|((_, key), _)| key.starts_with(b"grace/"));
    let (key, value) = row.map(|(key, value)| (key.clone(), value.clone())).unwrap();
    site.rig.transient("historian");
    assert_eq!(site.grace_rows(), 0);

    // An older release leaves the row behind when it ends the session.
    site.rig.store.durable.rows.insert(key, value);
    site.restart();
    assert_eq!(site.grace_rows(), 0);
}
