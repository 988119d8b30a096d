//! What a reload does to the links.

use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::standbys::StandbyKind;

use crate::links::*;

#[test]
fn links_that_stay_as_they_are_go_on_as_they_were_started() {
    let link = |name: &str, window| LinkConfig { name: name.into(), window, ..LinkConfig::default() };
    let running = LinkConfig { leftover: vec![Priority::High], ..link("same", 1) };
    let old = [running.clone(), link("other", 1), link("gone", 1)];
    let plan = ReloadPlan::new(&old, &[link("new", 1), link("other", 2), link("same", 1)]);
    let changes: Vec<_> = plan.changes.iter().map(|c| (&*c.name, &*c.change)).collect();
    assert_eq!(changes, [("new", "added"), ("other", "changed"), ("gone", "removed")]);
    assert_eq!(
        (plan.ending, plan.starting),
        (vec!["other".into(), "gone".into()], vec!["new".into(), "other".into()])
    );
    assert_eq!(plan.links, [link("new", 1), link("other", 2), running]);
    assert_eq!(ReloadPlan::new(&old, &plan.links[1..2]).links, [link("other", 2)]);
}

/// Central brokers with these ports and weights. Those behind each one stand in for it.
fn ring(list: &[(&str, u16, u8)]) -> Vec<LinkConfig> {
    let address = |port: u16| Address { host: "h".into(), port, tls: false };
    let one = |(at, (name, port, weight)): (usize, &(&str, u16, u8))| {
        let others = list.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, (_, port, _))| *port);
        let bridge = LinkConfig {
            name: "dc".into(),
            addresses: [*port].into_iter().chain(others).map(address).collect(),
            standbys: StandbyKind::OtherShards,
            inbound_window: 100 / list.len() as u16,
            ..LinkConfig::default()
        };
        bridge.for_broker(name, *weight)
    };
    list.iter().enumerate().map(one).collect()
}

#[test]
fn of_several_central_brokers_only_the_links_of_those_that_have_changed_start_anew() {
    let old = ring(&[("a", 1, 1), ("b", 2, 1)]);
    let plan = |list: &[(&str, u16, u8)]| {
        let plan = ReloadPlan::new(&old, &ring(list));
        assert_eq!(plan.links, ring(list));
        let changes: Vec<_> = plan.changes.iter().map(|c| format!("{} {}", c.name, c.change)).collect();
        (changes.join(", "), plan.ending.join(" "), plan.starting.join(" "), plan.reconfigured.join(" "))
    };
    let for_good = |list: &[(&str, u16, u8)]| ReloadPlan::new(&old, &ring(list)).ending_for_good(&old);
    assert_eq!(for_good(&[("a", 1, 1)]), ["dc/b"], "it would collect commands");
    assert!(
        for_good(&[("a", 1, 1), ("b", 4, 1)]).is_empty()
            && ReloadPlan::new(&old, &[]).ending_for_good(&old).is_empty()
    );
    let told = |changes: &str, ending: &str, starting: &str, relisted: &str| {
        (changes.to_owned(), ending.to_owned(), starting.to_owned(), relisted.to_owned())
    };
    assert_eq!(plan(&[("a", 1, 1), ("b", 2, 1)]), told("", "", "", ""));
    let added = plan(&[("a", 1, 1), ("b", 2, 1), ("c", 3, 1)]);
    assert_eq!(added, told("dc/c added", "", "dc/c", "dc/a dc/b"));
    assert_eq!(plan(&[("a", 1, 1)]), told("dc/b removed", "dc/b", "", "dc/a"));
    assert_eq!(plan(&[("a", 1, 1), ("b", 2, 3)]), told("dc/b changed", "", "", "dc/b"));
    assert_eq!(plan(&[("a", 1, 1), ("b", 4, 1)]), told("dc/b changed", "dc/b", "dc/b", "dc/a"));
    let faster: Vec<_> = old.iter().map(|link| LinkConfig { rate_max: Some(5), ..link.clone() }).collect();
    assert_eq!(ReloadPlan::new(&old, &faster).changes.len(), 2, "it is told though the list is the same");
}
