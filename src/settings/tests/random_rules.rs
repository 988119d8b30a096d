//! Seeded lists of rules: their limits are the released ones, and what a warning claims is true.

use tidegate_bridge::config::rules::{Direction, RuleSet};
use tidegate_model::Random;
use tidegate_model::glob::pattern_matches;
use tidegate_model::{BrokerConfig, QueueLimits};

use super::Case;
use super::bridge_queues::site;
use super::ineffective::bridge;

const SEEDS: u64 = 100;
const CLIENTS: &str = "*|*:high|d*|dc|$queue/jobs|$bridge/*|$bridge/*:low|$bridge/*/a|$bridge/dc|$bridge/dc:high|\
    $bridge/dc:normal|$bridge/ring|$bridge/ring:low|$bridge/ring/a|$bridge/ring/*:live|$bridge/removed";

/// One of the choices, which `|` separates.
fn pick(random: &mut Random, choices: &'static str) -> &'static str {
    let choices: Vec<&str> = choices.split('|').collect();
    choices[random.below(choices.len() as u64) as usize]
}

fn draw_queue_rules(seed: u64) -> Vec<String> {
    let random = &mut Random(seed);
    let rule = |number: u64| {
        let more = pick(random, "|age_max = 'never'|age_max = '1h'|overflow = 'drop-head'");
        format!("[[queue_rule]]\nclient = '{}'\nmessages_max = {number}\n{more}", pick(random, CLIENTS))
    };
    (1..=2 + seed % 5).map(rule).collect()
}

fn with_queue_rules(rules: &[String]) -> Case {
    site(&["queue.age_max = '7d'", &rules.join("\n")])
}

/// Each queue's own name, followed by those of its shard and its bridge.
fn queues() -> Vec<Vec<String>> {
    let mut all = vec![vec!["dc".to_owned()], vec!["panel:high".to_owned()]];
    for (bridge, shard) in [("dc", ""), ("ring", ""), ("ring", "/a"), ("ring", "/b"), ("removed", "")] {
        let link = format!("$bridge/{bridge}{shard}");
        for priority in ["", ":high", ":live", ":low"] {
            all.push(vec![format!("{link}{priority}"), link.clone(), format!("$bridge/{bridge}")]);
        }
    }
    all
}

fn all_limits(config: &BrokerConfig) -> Vec<QueueLimits> {
    let names = queues().into_iter().map(|mut names| names.remove(0)).chain(["$queue/jobs".to_owned()]);
    names.map(|name| config.limits_of(&name).limits).collect()
}

/// `rules` once without each one that has a warning with the words `said`. `list` is their key.
fn without_reported(rules: &[String], warnings: &[String], list: &str, said: &str) -> Vec<Vec<String>> {
    let is_reported =
        |at: &usize| warnings.iter().any(|it| it.contains(&format!("{list}[{at}].")) && it.contains(said));
    (0..rules.len()).filter(is_reported).map(|at| [&rules[..at], &rules[at + 1..]].concat()).collect()
}

#[test]
fn without_a_bridge_queue_the_first_matching_rule_applies_whole() {
    for seed in 0..SEEDS {
        let config = with_queue_rules(&draw_queue_rules(seed)).settings().limits;
        for names in queues() {
            let mut rules = config.queue_rules.iter();
            let first =
                rules.find(|rule| names.iter().any(|name| pattern_matches(&rule.client_pattern, name)));
            let expected = first.map_or(config.queue, |rule| rule.limits);
            assert_eq!(config.limits_of(&names[0]).limits, expected, "seed {seed}: {names:?}");
        }
    }
}

#[test]
fn deleting_a_queue_rule_without_effect_changes_no_limit() {
    let mut deleted = 0;
    for seed in 0..SEEDS {
        let rules = draw_queue_rules(seed);
        let loaded = with_queue_rules(&rules).load().unwrap();
        for rest in without_reported(&rules, &loaded.warnings, "queue_rule", "has no effect") {
            let after = with_queue_rules(&rest).settings().limits;
            assert_eq!(all_limits(&after), all_limits(&loaded.settings.limits), "seed {seed}: {rules:#?}");
            deleted += 1;
        }
    }
    assert!(deleted > SEEDS / 2, "{deleted}");
}

#[test]
fn deleting_a_reported_out_rule_changes_no_forwarded_message() {
    let load = |rules: &[String]| {
        let text = format!("exclude = ['b/b/#']\nout = [{}, {{ filter = '$SYS/x' }}]", rules.join(", "));
        bridge(&text).load().unwrap()
    };
    let decisions = |rules: &[String]| {
        let link = load(rules).settings.bridges.remove(0);
        let set = RuleSet::new(Direction::Out, &link.out);
        let topics = ["a", "b", "a/a", "a/b", "b/a", "b/b", "a/a/b", "a/b/b", "b/b/a", "c/c"].into_iter();
        let decision = |topic| set.map(topic).map(|(name, rule)| (name, rule.clone()));
        topics.filter(|topic| link.exclusion_of(topic).is_none()).map(decision).collect::<Vec<_>>()
    };

    let mut deleted = 0;
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let rule = |_| {
            let prefix = pick(random, "||remote_prefix = 's/',|local_prefix = 'a/',");
            let more = pick(random, "|retain = false,|qos = 0,|time_field = 't',|priority = 'low',");
            format!("{{ {prefix} {more} filter = '{}' }}", pick(random, "#|#|a|a/#|a/b|+/b|+/+|b/b"))
        };
        let rules: Vec<String> = (0..2 + seed % 3).map(rule).collect();
        for rest in without_reported(&rules, &load(&rules).warnings, "out", "this rule") {
            assert_eq!(decisions(&rest), decisions(&rules), "seed {seed}: {rules:#?}");
            deleted += 1;
        }
    }
    assert!(deleted > SEEDS / 2, "{deleted}");
}
