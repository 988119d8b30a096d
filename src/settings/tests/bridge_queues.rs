//! `[[bridge_queue]]`: which value wins, what is refused, and what is shown.

use super::Case;
use crate::effective_toml;

/// Two bridges on one line: `dc` with all priorities, and `ring` with two shards and `live_first`.
pub(super) const BRIDGES: &str = "bridge = [\
    { name = 'dc', client_id = 'a', url = 'mqtt://h:1', out = [\
        { filter = 'alarms/#', priority = 'high' }, { filter = 'bulk/#', priority = 'low' }, { filter = '#' }] }, \
    { name = 'ring', client_id = 'b', live_first = true, out = [{ filter = '#' }], upstream = [\
        { name = 'a', url = 'mqtt://h:2' }, { name = 'b', url = 'mqtt://h:3' }] }]";

/// The lines follow [`BRIDGES`], so the first is line 2.
pub(super) fn site(lines: &[&str]) -> Case {
    Case::new(&format!("{BRIDGES}\n{}", lines.join("\n")))
}

fn shown(case: &Case) -> Vec<String> {
    let queues = case.load().unwrap().queues_in_effect();
    queues.iter().map(|queue| format!("{} {}", queue.name, queue.limits)).collect()
}

#[test]
fn stalled_sessions_give_way_by_default_only_on_a_site_that_forwards() {
    let inbound = "bridge = [{ name = 'dc', client_id = 'a', url = 'mqtt://h:1', in = [{ filter = 'c' }] }]";
    for (text, expected) in [
        (String::new(), false),
        (inbound.to_owned(), false),
        (BRIDGES.to_owned(), true),
        (format!("{BRIDGES}\n[[unpack]]\nfilter = '+/pack'"), false),
        (format!("{BRIDGES}\n[store]\nstalled_sessions_give_way = false"), false),
    ] {
        assert_eq!(Case::new(&text).settings().limits.stalled_sessions_give_way, expected, "{text}");
    }
}

#[test]
fn each_key_comes_from_the_most_specific_table_in_any_order() {
    let mut tables = [
        "[[bridge_queue]]\nage_max = '7d'",
        "[[bridge_queue]]\nbridge = 'dc'\nage_max = '1m'\nbacklog = 'card'",
        "[[bridge_queue]]\npriority = 'high'\nage_max = 'never'",
        "[[bridge_queue]]\npriority = 'low'\nage_max = '2h'\noverflow = 'drop-head'",
        "[[bridge_queue]]\nbridge = 'dc'\npriority = 'low'\nage_max = '1h'",
        "[[backlog]]\nname = 'card'\nfile = 'card.db'",
        "[[queue_rule]]\nclient = '$bridge/ring/b:live'\nmessages_max = 5",
    ];
    let expected = [
        "dc:high no age limit; on card",
        "dc at most 1 minute; on card",
        "dc:low at most 1 hour; drop-head; on card",
        "ring/a:live at most 7 days",
        "ring/b:live at most 5 messages; at most 7 days",
        "ring at most 7 days",
    ];
    for _ in 0..tables.len() {
        tables.rotate_left(1);
        assert_eq!(shown(&site(&tables)), expected);
        assert_eq!(site(&tables).warnings(), [""; 0]);
    }
}

#[test]
fn the_later_layer_wins_also_in_the_effective_configuration() {
    let count = |case: &Case| case.settings().limits.limits_of("$bridge/removed").limits.messages_max;
    let reloaded = |case: &Case| Case::new(&effective_toml(&case.load().unwrap()).unwrap());

    let case = site(&["[[bridge_queue]]\nmessages_max = 3"])
        .file("conf.d/a.toml", "[[bridge_queue]]\nmessages_max = 5");
    assert_eq!([count(&case), count(&reloaded(&case))], [Some(5); 2]);

    let case = case.variable("TIDEGATE__BRIDGE_QUEUE__0__MESSAGES_MAX", "7");
    assert_eq!([count(&case), count(&reloaded(&case))], [Some(7); 2]);
}

#[test]
fn each_limit_is_shown_with_its_line() {
    let case = site(&[
        "queue.messages_max = 9",
        "queue_rule = [{ client = '$bridge/*', bytes_max = '1MiB' }]",
        "bridge_queue = [{ age_max = '7d' }]",
    ]);
    let lines = [("messages_max", 2), ("bytes_max", 3), ("age_max", 4)];
    let expected = lines.map(|(key, line)| format!("{key}: {}:{line}", case.path("t.toml").display()));
    assert_eq!(case.load().unwrap().queue_in_effect("$bridge/dc").sources, expected);
}

#[test]
fn a_table_that_would_override_an_exception_is_refused_with_both_lines() {
    for (client, selectors, remedy) in [
        ("$bridge/*:high", "", "with priority = \"high\""),
        ("*:high", "bridge = 'dc',", "with priority = \"high\""),
        ("$bridge/dc", "priority = 'low',", "with bridge = \"dc\" and priority = \"low\""),
        ("$bridge/removed", "", "with bridge = \"removed\""),
        ("$bridge/ring/a", "bridge = 'ring', priority = 'normal',", "below that one"),
    ] {
        let rule = format!("queue_rule = [{{ client = '{client}', age_max = 'never' }}]");
        let said = site(&[&rule, &format!("bridge_queue = [{{ {selectors} age_max = '7d' }}]")]).complaint();
        assert!(
            said.starts_with("t.toml:3: ") && said.contains("t.toml:2") && said.ends_with(remedy),
            "{said}"
        );
    }
}

#[test]
fn a_table_may_override_a_rule_that_is_no_narrower() {
    for (client, tables) in [
        ("$bridge/*", "{ age_max = '7d' }"),
        ("$bridge/ring", "{ bridge = 'ring', age_max = '7d' }"),
        ("$bridge/*:high", "{ age_max = '7d' }, { priority = 'high', age_max = '30d' }"),
    ] {
        let rule = format!("queue_rule = [{{ client = '{client}', age_max = 'never' }}]");
        let case = site(&[&rule, &format!("bridge_queue = [{tables}]")]);
        assert_eq!(shown(&case).last().unwrap(), "ring at most 7 days");
    }
}

#[test]
fn a_mistake_names_its_line_and_the_remedy() {
    for (text, remedy) in [
        ("bridge_queue = [{ age_max = '7d' },\n{ age_max = '1d' }]", "t.toml:1 sets another value"),
        ("[[bridge_queue]]\nbridge = '*'", "leave this key out for all bridges"),
        ("[[bridge_queue]]\npriority = 'live'", "\"high\", \"normal\" or \"low\""),
        ("[[bridge]]\nage_max = '7d'", "[[bridge_queue]]"),
        ("[[bridge]]\n[bridge.queue]", "[[bridge_queue]]"),
    ] {
        let said = Case::new(text).complaint();
        assert!(said.starts_with("t.toml:2: ") && said.contains(remedy), "{said}");
    }
    assert!(site(&[]).set("bridge.dc.age_max=7d").complaint().contains("[[bridge_queue]]"));
}
