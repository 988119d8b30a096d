//! Leftovers that hold the same messages drop them together.

use super::*;

impl Site {
    /// Leaves a session behind whose messages the disk shares with other queues.
    fn forget_sharer(&mut self, name: &str, filter: &str) {
        self.forget(name, filter);
        self.sharers.push(name.to_owned().leak());
    }

    /// Publishes one message to each topic in turn, a second apart.
    fn publish_in_turn(&mut self, topics: &[String], count: usize) {
        for topic in topics.iter().cycle().take(count) {
            assert_eq!(self.publish(topic, 1), 1);
            self.rig.advance_secs(1);
        }
    }
}

/// Adds a laptop for all halls, and a display for each. Returns the topics, which are the names of the displays too.
fn add_halls(site: &mut Site, count: usize) -> Vec<String> {
    site.forget_sharer("laptop", "hall/#");
    let halls: Vec<_> = (0..count).map(|number| format!("hall/{number}")).collect();
    for hall in &halls {
        site.forget_sharer(hall, hall);
    }
    halls
}

#[test]
fn sessions_with_narrower_filters_drop_what_the_largest_drops() {
    let mut site = Site::new(BrokerConfig::default());
    let halls = add_halls(&mut site, 6);
    site.publish_in_turn(&halls, 190);

    site.restart();
    assert_eq!(site.publish("up/good", 70), 70);
    assert_eq!(site.queue("laptop").1, 60);
    assert!(halls.iter().all(|hall| site.queue(hall).1 == 10));
}

#[test]
fn a_session_that_subscribed_later_keeps_its_messages() {
    let mut site = Site::new(BrokerConfig::default());
    let halls = add_halls(&mut site, 1);
    site.publish_in_turn(&halls, 150);
    site.forget_sharer("logger", "hall/#");
    site.publish_in_turn(&halls, 40);

    site.restart();
    assert_eq!(site.publish("up/good", 70), 70);
    assert_eq!([site.queue("hall/0"), site.queue("logger")], [(130, 60, 0), (40, 0, 0)]);
}

#[test]
fn sessions_that_share_only_with_each_other_keep_their_older_messages() {
    let mut site = Site::new(BrokerConfig::default());
    for name in ["a", "b"] {
        site.forget_sharer(name, "other");
    }
    site.publish("other", 20);

    // A subscription of QoS 0 queues nothing, so it shares nothing.
    let (conn, _) = site.rig.durable("a");
    site.rig.subscribe(conn, "hall/#", Qos::AtMostOnce);
    site.rig.lose(conn);
    let halls = add_halls(&mut site, 2);
    site.publish_in_turn(&halls, 190);

    site.restart();
    assert_eq!(site.publish("up/good", 70), 70);
    assert_eq!([site.queue("a"), site.queue("b")], [(20, 0, 0); 2]);
}

#[test]
fn a_sharer_keeps_the_older_commands_that_it_shares_with_nobody() {
    let mut site = Site::new(BrokerConfig::default());
    site.forget_sharer("laptop", "hall/#");
    site.forget_sharer("panel", "hall/1");
    site.forget("panel", "commands");
    site.publish("commands", 5);
    site.publish_in_turn(&["hall/0", "hall/0", "hall/1"].map(String::from), 190);

    site.restart();
    assert_eq!(site.publish("up/good", 40), 40);
    assert_eq!((site.queue("laptop").1 > 0, site.queue("panel").1), (true, 0));
}

#[test]
fn a_sharer_keeps_what_the_bridge_holds_anyway() {
    let mut site = Site::new(BrokerConfig::default());
    site.forget_sharer("laptop", "#");
    site.forget_sharer("billing", "up/meter");
    site.sharers.push(UP);
    site.rig.lose(site.link);
    site.publish_in_turn(&["up/meter".into()], 20);
    site.publish_in_turn(&["hall/0".into()], 170);

    site.publish("$queue/jobs", 30);
    assert_eq!((site.queue("laptop").1 > 0, site.queue("billing").1), (true, 0));
}

#[test]
fn a_sleeping_device_with_under_a_hundredth_of_the_disk_keeps_what_it_shares() {
    let mut site = Site::new(BrokerConfig::default());
    let halls = add_halls(&mut site, 2);
    // So many small queues are a crowd, whose members are leftovers.
    let valves: Vec<_> = (0..12).map(|number| format!("hall/valve/{number}")).collect();
    for valve in &valves {
        site.forget_sharer(valve, valve);
    }
    site.publish_in_turn(&valves, 12);
    site.publish_in_turn(&halls, 178);

    site.restart();
    assert_eq!(site.publish("up/good", 70), 70);
    assert_eq!(site.queue("laptop").1, 60);
    assert!(valves.iter().all(|valve| site.queue(valve) == (1, 0, 0)));
}
