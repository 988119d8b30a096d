//! Single situations, each with exactly what the central broker may get.

use tidegate_bridge::config::budget::BudgetConfig;
use tidegate_bridge::config::template::TopicTemplate;

use super::*;

#[test]
fn a_broker_that_has_forgotten_nothing_gets_nothing_again() {
    let mut world = site("a", &bridge());
    world.retain("s/1", "one", QOS1);
    world.run(SECOND);
    world.retain("s/2", "two", QOS0);
    assert_eq!(world.arrivals("a"), ["s/1=one!", "s/2=two!"]);
    world.cut(None, SECOND);
    assert_eq!(world.arrivals("a"), [""; 0], "after a cut");
    world.kill();
    assert_eq!(world.arrivals("a"), [""; 0], "after a kill");
    let mut other = bridge();
    other.out[0].priority = Priority::High;
    world.reload(links("a", &LinkConfig { live_first: true, ..other }));
    assert_eq!(world.arrivals("a"), [""; 0], "after a reload");
}

#[test]
fn a_plain_backlog_arrives_once_and_keeps_retain_also_after_a_kill() {
    let mut world = World::new(1, limits(), links("a", &bridge()));
    world.cut(None, 20 * SECOND);
    for value in ["1", "", "3"] {
        world.retain("s/1", value, QOS1);
    }
    world.run(SECOND);
    world.kill();
    assert_eq!(world.arrivals("a"), ["s/1=1!", "s/1=!", "s/1=3!"]);
}

#[test]
fn what_an_outage_has_dropped_follows_the_backlog_also_after_a_kill() {
    let mut world = site("a", &bridge());
    world.retain("s/old", "x", QOS1);
    world.arrivals("a");
    world.cut(None, 20 * SECOND);
    world.run(SECOND);
    world.retain("s/lwt", "Offline", QOS1);
    world.retain("s/lwt", "Online", QOS0);
    world.retain("s/old", "", QOS0);
    world.run(2 * SECOND);
    world.kill();
    let mut arrivals = world.arrivals("a");
    // Resent values of different topics have no order.
    arrivals[1..].sort();
    assert_eq!(arrivals, ["s/lwt=Offline", "s/lwt=Online!", "s/old=!"]);
}

#[test]
fn an_overtaken_message_does_not_replace_the_newer_value_which_follows_it_once_more() {
    // The first one is with the link already, the second one still in the queue.
    for place in [1, 30] {
        let mut world = site("a", &LinkConfig { window: 10, rate_max: Some(2), ..bridge() });
        world.cut(None, SECOND);
        world.add_backlog("t/x", place + 5);
        world.retain("s/1", "old", QOS1);
        world.run_until_received();
        world.retain("s/1", "new", QOS0);
        let mut arrivals = world.arrivals("a");
        arrivals.retain(|line| line.starts_with("s/"));
        assert_eq!(arrivals, ["s/1=new!", "s/1=old", "s/1=new!"], "behind {place}");
    }
}

#[test]
fn with_live_first_the_backlog_replaces_no_newer_value_and_brings_the_others_also_across_a_reload() {
    let bridge = LinkConfig { live_first: true, window: 10, rate_max: Some(10), ..bridge() };
    for is_reloaded in [false, true] {
        let mut world = site("a", &bridge);
        world.cut(None, SECOND);
        world.add_backlog("t/x", 60);
        world.retain("s/1", "old", QOS1);
        world.retain("s/2", "only", QOS1);
        world.run_until_received();
        world.retain("s/1", "new", QOS1);
        world.run(2 * SECOND);
        world.reload(links("a", &LinkConfig { live_first: !is_reloaded, ..bridge.clone() }));
        let mut arrivals = world.arrivals("a");
        arrivals.retain(|line| line.starts_with("s/"));
        assert_eq!(arrivals, ["s/1=new!", "s/1=old", "s/2=only!"], "reloaded: {is_reloaded}");
    }
}

#[test]
fn a_broker_that_never_resumes_a_session_gets_the_values_less_and_less_often_also_across_a_kill() {
    let mut world = site("a", &bridge());
    let minutes = minutes_with_resend(&mut world);
    assert!(matches!(minutes[..], [0, 1, 2, 3, 4, 5, 7 | 8, 13, 23 | 24, 45]), "{minutes:?}");
    world.run(60 * MINUTE);
    assert_eq!(world.central("a").retained.len(), 1, "without another connection");
}

#[test]
fn under_a_budget_a_broker_that_never_resumes_a_session_gets_the_values_once_an_hour() {
    let budget = Some(BudgetConfig { bytes: 1 << 30, renews: 1 });
    let mut world = site("a", &LinkConfig { budget, ..bridge() });
    let minutes = minutes_with_resend(&mut world);
    assert!(matches!(minutes[..], [0, 60 | 61]), "{minutes:?}");
}

/// The central broker forgets everything each minute, for 70 minutes. The gateway is killed halfway.
fn minutes_with_resend(world: &mut World) -> Vec<u64> {
    world.retain("s/1", "one", QOS1);
    world.arrivals("a");
    let mut minutes = Vec::new();
    for minute in 0..70 {
        world.cut(None, SECOND);
        world.forget("a");
        if minute == 30 {
            world.kill();
        }
        minutes.extend(world.arrivals("a").into_iter().map(|_| minute));
    }
    minutes
}

#[test]
fn the_status_tells_when_all_values_are_resent_until_an_operator_asks_for_them() {
    let resend_ms =
        |world: &World| world.broker().bridges(world.at().wall).next().unwrap().retained_resend_ms;
    let mut world = site("a", &bridge());
    assert_eq!(resend_ms(&world), None);
    minutes_with_resend(&mut world);
    let wait_ms = resend_ms(&world).unwrap();
    world.run(wait_ms * 1000 - SECOND);
    assert!(world.central("a").retained.is_empty());
    assert_eq!(world.arrivals("a"), ["s/1=one!"]);

    world.cut(None, SECOND);
    world.forget("a");
    assert_eq!(world.arrivals("a"), [""; 0]);
    let now = world.at();
    world.broker().resend_retained(None, now);
    assert_eq!(resend_ms(&world), None);
    assert_eq!(world.arrivals("a"), ["s/1=one!"]);
}

#[test]
fn a_broker_that_has_resumed_before_gets_the_values_each_time_it_forgets() {
    let mut world = site("a", &bridge());
    world.retain("s/1", "one", QOS1);
    world.arrivals("a");
    world.cut(None, SECOND);
    world.run(MINUTE);
    for _ in 0..3 {
        world.cut(None, SECOND);
        world.forget("a");
        assert_eq!(world.arrivals("a"), ["s/1=one!"]);
    }
}

#[test]
fn a_spare_gets_all_values_and_the_main_broker_only_what_it_has_missed() {
    let mut world = site("a,b", &bridge());
    for topic in ["s/1", "s/2", "s/3"] {
        world.retain(topic, "x", QOS1);
    }
    world.arrivals("a");
    world.cut(Some("a"), 90 * SECOND);
    assert_eq!(world.arrivals("b"), ["s/1=x!", "s/2=x!", "s/3=x!"]);
    world.retain("s/1", "y", QOS1);
    world.retain("s/2", "", QOS0);
    world.run(2 * MINUTE);
    assert_eq!(world.arrivals("a"), ["s/1=y!", "s/2=!"]);
    world.retain("s/3", "", QOS1);
    world.arrivals("b");
    world.cut(Some("a"), NEVER);
    assert_eq!(world.arrivals("b"), ["s/3=!", "s/1=y!"]);
}

#[test]
fn only_the_values_of_a_broker_that_leaves_the_ring_are_sent_again() {
    let mut world = site("a b c", &bridge());
    for number in 0..30 {
        world.retain(&format!("s/{number}"), "x", QOS1);
    }
    let [_, _, mut of_c] = ["a", "b", "c"].map(|host| world.arrivals(host));
    world.reload(links("a b", &bridge()));
    let mut again = [world.arrivals("a"), world.arrivals("b")].concat();
    again.sort();
    of_c.sort();
    assert!(!of_c.is_empty() && again == of_c, "{again:?} for {of_c:?}");
}

#[test]
fn a_new_rule_brings_its_values_once_and_exempt_rules_bring_none_again() {
    let plain = Rule { retain: false, ..rule("plain/#") };
    let many = Rule { remote_topic: Some(TopicTemplate::parse("all").unwrap()), ..rule("many/#") };
    let mut bridge = LinkConfig { out: vec![plain, many, rule("s/#")], ..bridge() };
    let mut world = site("a", &bridge);
    for topic in ["plain/1", "many/1", "s/1", "t/1"] {
        world.retain(topic, "x", QOS1);
    }
    assert_eq!(world.arrivals("a"), ["plain/1=x", "all=x", "s/1=x!"]);
    bridge.out.push(rule("t/#"));
    world.reload(links("a", &bridge));
    assert_eq!(world.arrivals("a"), ["t/1=x!"]);
    world.cut(None, SECOND);
    world.forget("a");
    assert_eq!(world.arrivals("a"), ["s/1=x!", "t/1=x!"]);
}

#[test]
fn a_value_that_has_expired_in_an_outage_takes_the_older_one_with_it() {
    let mut world = site("a", &bridge());
    world.retain("s/1", "for ever", QOS1);
    world.arrivals("a");
    world.cut(None, 20 * SECOND);
    world.run(SECOND);
    world.send_expiring("s/1", "short", MessageHead { qos: QOS1, retain: true, ..MessageHead::default() }, 5);
    assert_eq!(world.arrivals("a"), ["s/1=!"]);
}

#[test]
#[ignore = "slow"]
fn past_the_bound_all_values_are_sent_again_and_missed_deletions_are_counted() {
    // Long topics reach the bound with few messages.
    let topic = |number: usize| format!("s/{number}/{}", "x".repeat(20_000));
    let mut world =
        World::new(1, BrokerConfig { topic_bytes_max: u16::MAX, ..limits() }, links("a", &bridge()));
    let outage = |world: &mut World, payload: &str| {
        world.run(MINUTE);
        world.cut(None, 30 * SECOND);
        world.run(SECOND);
        for number in 0..300 {
            world.retain(&topic(number), payload, QOS0);
            world.run(1_000);
        }
        world.run(2 * MINUTE);
        let missed = world
            .broker()
            .bridges(Default::default())
            .map(|bridge| bridge.retained_deletions_missed)
            .sum::<u64>();
        (world.central("a").retained.len() as u64, missed)
    };
    assert_eq!(outage(&mut world, "x"), (300, 0));
    let (left, missed) = outage(&mut world, "");
    assert!(missed > 0 && missed < 200 && left == missed, "{left} left, {missed} counted");
}

#[test]
fn a_subscribe_on_demand_leaves_before_what_is_published_after_it() {
    for (priority, qos) in [(Priority::Normal, QOS1), (Priority::High, QOS1), (Priority::Normal, QOS0)] {
        let inbound = vec![Rule { on_demand: true, ..rule("answers/#") }];
        let mut world =
            site("a", &LinkConfig { out: vec![Rule { priority, ..rule("ask") }], inbound, ..bridge() });
        let mut asked = 0;
        for step in 0..600 {
            if step < 100 && step % 5 == 0 {
                let conn = world.connect(&format!("program{step}"), None);
                let filter = format!("answers/{step}");
                world.command(conn, commands::subscribe(1, &[&filter], QOS0));
                world.publish(conn, "ask", &filter, MessageHead { qos, ..MessageHead::default() });
            }
            world.run(1_000);
            for request in std::mem::take(&mut world.arrived) {
                let filters = world.centrals["a"].broker.filters("gateway").unwrap();
                assert!(filters.contains(&request.payload), "{} comes after its request", request.payload);
                asked += 1;
            }
        }
        assert_eq!(asked, 20, "{priority:?}, {qos:?}");
    }
}

#[test]
fn a_changed_list_and_then_a_changed_priority_keep_the_order_of_what_waits() {
    let with = |priority| LinkConfig { out: vec![Rule { priority, ..rule("s/#") }], window: 4, ..bridge() };
    let priorities = [Priority::High, Priority::Normal, Priority::Low];
    for (before, after) in priorities.into_iter().flat_map(|before| priorities.map(|after| (before, after))) {
        let mut world = site("a b", &with(before));
        let publish = |world: &mut World, round: u32| {
            for topic in 0..30 {
                world.send(&format!("s/{topic}"), &round.to_string(), QOS1);
            }
            world.run(SECOND);
        };
        world.cut(None, 10 * SECOND);
        publish(&mut world, 1);
        world.reload(links("a b c", &with(before)));
        publish(&mut world, 2);
        world.reload(links("a b c", &with(after)));
        let mut seen: BTreeMap<String, String> = BTreeMap::new();
        world.run(30 * SECOND);
        for one in world.arrived.drain(..) {
            *seen.entry(one.topic).or_default() += &one.payload;
        }
        assert!(
            seen.len() == 30 && seen.values().all(|rounds| rounds == "12"),
            "{before:?}, {after:?}: {seen:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_change_that_a_kill_takes_does_not_stay_at_the_central_broker() {
    let changes = [("s/1", "two"), ("s/1", ""), ("s/new", "x"), ("s/short", "for ever")];
    for ((topic, payload), qos) in changes.into_iter().flat_map(|change| [(change, QOS0), (change, QOS1)]) {
        for changes_before in 0..3 {
            let mut world = site("a", &bridge());
            world.send_expiring("s/short", "x", MessageHead { retain: true, ..MessageHead::default() }, 30);
            for _ in 0..=changes_before {
                world.retain("s/1", "one", qos);
                world.run(2 * SECOND);
            }
            world.retain(topic, payload, qos);
            world.run(0);
            world.kill();
            world.run(2 * MINUTE);
            // This central broker lets nothing expire by itself.
            world.central("a").retained.retain(|topic, value| topic != "s/short" || value != "x");
            let topics = changes.into_iter().map(|(topic, _)| topic.to_owned());
            assert_eq!(world.differences(topics), [""; 0], "{topic}={payload}, {qos:?}, {changes_before}");
        }
    }
}

#[test]
fn a_kill_costs_no_resend_where_every_change_was_stored_before_it_left() {
    for (qos, quiet) in [(QOS1, 0), (QOS0, 11 * MINUTE)] {
        let mut world = site("a", &bridge());
        for value in ["one", "two"] {
            world.retain("s/1", value, qos);
            world.arrivals("a");
        }
        world.run(quiet);
        world.kill();
        assert_eq!(world.arrivals("a"), [""; 0], "{qos:?}");
    }
}

#[test]
fn a_message_that_waits_for_the_store_is_not_overtaken() {
    let mut world = site("a", &bridge());
    world.retain("s/1", "first", QOS0);
    world.send("s/1", "second", QOS0);
    assert_eq!(world.arrivals("a"), ["s/1=first!", "s/1=second"]);
}

#[test]
#[ignore = "slow"]
fn a_lost_session_is_made_up_for_though_its_connack_is_lost() {
    for is_killed in [false, true] {
        let mut world = site("a", &bridge());
        world.retain("s/1", "one", QOS1);
        world.arrivals("a");
        world.cut(None, SECOND);
        world.forget("a");
        world.run_until(|world| world.centrals["a"].broker.filters("gateway").is_some());
        if is_killed {
            world.kill();
        } else {
            world.cut(None, SECOND);
        }
        world.run(60 * MINUTE);
        assert_eq!(world.arrivals("a"), ["s/1=one!"], "killed: {is_killed}");
        world.cut(None, SECOND);
        world.run(120 * MINUTE);
        assert_eq!(world.arrivals("a"), [""; 0], "a login that is answered leaves no doubt");
    }
}

#[test]
fn a_deletion_without_a_rule_is_sent_when_the_rule_is_back() {
    for other in [rule("t/#"), Rule { retain: false, ..rule("t/#") }] {
        let mut world = site("a", &bridge());
        for topic in ["s/1", "s/2"] {
            world.retain(topic, "x", QOS1);
        }
        world.arrivals("a");
        world.reload(links("a", &LinkConfig { out: vec![other], ..bridge() }));
        world.retain("s/1", "", QOS1);
        assert_eq!(world.arrivals("a"), [""; 0]);
        world.kill();
        world.reload(links("a", &bridge()));
        assert_eq!(world.arrivals("a"), ["s/1=!", "s/2=x!"]);
    }
}

#[test]
fn a_deletion_that_waits_when_its_rule_is_removed_is_sent_when_the_rule_is_back() {
    let mut world = site("a", &bridge());
    world.retain("s/1", "x", QOS1);
    world.arrivals("a");
    world.cut(None, 20 * SECOND);
    world.run(SECOND);
    world.retain("s/1", "", QOS1);
    world.run(SECOND);
    world.reload(links("a", &LinkConfig { out: vec![rule("t/#")], ..bridge() }));
    assert_eq!(world.arrivals("a"), [""; 0]);
    world.reload(links("a", &bridge()));
    assert_eq!(world.arrivals("a"), ["s/1=!"]);
}

#[test]
fn a_message_in_the_queue_of_a_former_priority_stays_there_when_its_rule_is_removed() {
    let urgent = LinkConfig { out: vec![Rule { priority: Priority::High, ..rule("s/#") }], ..bridge() };
    let mut world = site("a", &urgent);
    world.retain("s/1", "x", QOS1);
    world.arrivals("a");
    world.cut(None, 30 * SECOND);
    world.run(SECOND);
    world.retain("s/1", "", QOS1);
    world.run(SECOND);
    world.reload(links("a", &bridge()));
    world.reload(links("a", &LinkConfig { out: vec![rule("t/#")], ..bridge() }));
    assert_eq!(world.arrivals("a"), [""; 0]);
    assert_eq!(world.sum(|link| link.counters.unmatched), 0, "it is no dead letter");
    world.reload(links("a", &bridge()));
    assert_eq!(world.arrivals("a"), ["s/1=!"]);
}

#[test]
fn a_filter_at_a_former_main_address_is_unsubscribed_when_that_is_the_main_one_again() {
    let with = |filter| LinkConfig { inbound: vec![rule(filter)], ..bridge() };
    let mut world = site("a", &with("in/old"));
    for hosts in ["b", "c", "a"] {
        world.reload(links(hosts, &with("in/new")));
        world.run(MINUTE);
        world.kill();
        world.run(MINUTE);
        assert_eq!(world.central(hosts).broker.filters("gateway"), Some(&["in/new".to_owned()].into()));
    }
}
