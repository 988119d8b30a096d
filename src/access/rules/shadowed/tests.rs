//! Which rules are reported, and what happens to an operator who follows the advice.

use std::sync::Arc;

use tidegate_model::Random;

use super::*;
use crate::{AclDecision, DecisionReason, Rights};

const SEEDS: u64 = 1500;
const DEVICES: &str = "allow all %u/# user *";

/// The line of each shadowed rule, with the line that shadows it. `;` separates the lines of `text`.
fn found(text: &str) -> Vec<(u32, u32)> {
    let set = RuleSet::parse("acl", &text.replace(';', "\n"), false).unwrap();
    set.shadowed(false).map(|it| (set.rule(it.at).line, it.by_line)).collect()
}

#[test]
fn a_rule_that_comes_too_late_is_found_with_the_line_that_decides() {
    for (first, rest) in [
        (DEVICES, "deny everything user pump-4"),
        (DEVICES, "deny everything user pump-4;allow read # user dashboard"),
        (DEVICES, "deny everything client stolen"),
        (DEVICES, "deny all pump-4/# user pump-4;allow read #"),
        (DEVICES, "deny write %u/commands/# user *"),
        ("allow readwrite plant/# group staff", "deny all plant/a user bob;group staff ann bob"),
        ("deny write +/commands/#", "allow write +/commands/# user ann"),
        ("allow everything group admins", "deny all $queue/#;group admins ann"),
        ("allow everything user *", "deny all $queue/#"),
        ("allow everything user admin-*", "deny all $queue/#"),
        ("allow all plant/# user pumps", "deny everything client stolen"),
        ("allow all plant/# group guests", "deny everything group guests;group guests ann bob"),
        ("allow all plant/# client stolen", "deny everything client stolen"),
        ("allow everything listener local", "deny everything client stolen"),
        ("allow all dev-%c/#", "deny write dev-7/set"),
        (DEVICES, "deny write firmware/#"),
        ("allow read a/# user ann", "deny everything user ann"),
        ("allow everything user ann", "deny all $queue/#"),
        ("allow all # client panel", "deny write +/commands/# user *"),
        ("allow everything listener 1883", "deny read,write secret/# user ann"),
    ] {
        assert_eq!(found(&format!("{first};{rest}")), [(2, 1)], "{rest}");
    }
}

#[test]
fn a_rule_that_can_be_meant_is_not_reported() {
    for (first, rest) in [
        ("deny everything user pump-4", DEVICES),
        ("allow everything user ann", "deny all #"),
        ("allow everything user ann", "deny all # user *"),
        (DEVICES, "deny write #"),
        (DEVICES, "deny subscribe exactly #"),
        (DEVICES, "deny everything anonymous"),
        (DEVICES, "deny read +/camera/# user ann;allow read # user ann"),
        (DEVICES, "deny read +/camera/#;allow read $queue/dead-letters user ann"),
        (DEVICES, "deny write pump-3/# user pump-4"),
        ("allow write a/b user ann", "deny write a/#"),
        ("allow write a/b group g", "deny write a/#;group g ann bob"),
        ("allow subscribe #", "deny read,write # user ann"),
        ("allow write,subscribe #", "deny read a/#"),
        ("allow all %u/# group g", "deny write cmd/#;group g ann bob"),
        ("deny write a/#", "allow read,write a/#;deny write a/b"),
        ("allow all # group a", "deny write x group b;group a ann;group b bob"),
    ] {
        assert_eq!(found(&format!("{first};{rest}")), [], "{rest}");
    }
}

/// What a move of the last line above [`DEVICES`] passes: its exceptions, the other lines, and whether it may.
fn passed(rest: &str) -> (Vec<u32>, Vec<u32>, bool) {
    let text = format!("{DEVICES};{rest};group g ann bob").replace(';', "\n");
    let set = RuleSet::parse("acl", &text, false).unwrap();
    let last = set.shadowed(false).next().expect(rest);
    assert_eq!((last.at as usize, last.by_line), (set.len() - 1, 1), "{rest}");
    let deny = last.deny.unwrap();
    (deny.exceptions, deny.overruled, deny.is_movable)
}

#[test]
fn the_exceptions_between_a_late_deny_and_its_allow_are_named() {
    for rest in [
        "allow write +/commands/# user ann;deny write +/commands/#",
        "allow write pump-4/commands/# client panel;deny write +/commands/#",
    ] {
        assert_eq!(passed(rest), (vec![2], vec![], true), "{rest}");
    }
}

#[test]
fn other_rules_that_the_move_overrules_are_named_apart() {
    for rest in [
        "allow write +/commands/# group g;deny write +/commands/#",
        "allow read plant/# group g;deny everything user ann",
        "allow all meters/# anonymous;deny write %u/commands/#",
        "allow everything client panel;deny write +/commands/#",
        "allow everything user ann;deny write pump-4/#",
        "allow read $queue/orders user worker;deny read +/orders",
    ] {
        assert_eq!(passed(rest), (vec![], vec![2], true), "{rest}");
    }
}

#[test]
fn an_allow_for_the_very_clients_of_a_late_deny_is_named_wherever_it_stands() {
    for (allow, deny) in [
        ("allow read pump-3/# user ann", "deny everything user ann"),
        ("allow read pump-3/# user ann listener local", "deny everything user ann"),
        ("allow write pump-3/set user ann", "deny write +/set user ann"),
        ("allow read plant/# group g", "deny everything group g"),
        ("allow read plant/# client stolen", "deny everything client stolen"),
    ] {
        assert_eq!(passed(&format!("{allow};{deny}")), (vec![], vec![], true), "{allow}");

        for (line, above) in [(1, [allow, DEVICES]), (2, [DEVICES, allow])] {
            let text = format!("{}\n{deny}\ngroup g ann bob", above.join("\n"));
            let set = RuleSet::parse("acl", &text, false).unwrap();
            let found = set.shadowed(false).next().expect(allow);
            // The deny is told to move above its first cause, which revokes that rule anyway.
            let named = (found.by_line != line).then(|| OwnAllowRule { line, text: allow.into() });
            assert_eq!(found.deny.unwrap().own_rights, Vec::from_iter(named), "{text}");
        }
    }
}

#[test]
fn rules_that_the_move_does_not_concern_are_not_named() {
    let rest =
        "allow read # user ann;allow write a/b user ann;allow subscribe # user bob;deny write +/commands/#";
    assert_eq!(passed(rest), (vec![], vec![], true));
}

#[test]
fn an_exception_is_not_moved_above_a_deny_that_limits_it() {
    let rest = "deny write boiler/#;allow write +/commands/# user ann;deny write +/commands/#";
    assert_eq!(passed(rest), (vec![3], vec![], false));
}

#[test]
fn a_deny_that_limits_tokens_or_the_default_is_not_reported() {
    let text = format!("{DEVICES}\ndeny write +/firmware/#");
    for (default_allow, has_token_rules, count) in [(false, false, 1), (true, false, 0), (false, true, 0)] {
        let set = RuleSet::parse("acl", &text, default_allow).unwrap();
        assert_eq!(set.shadowed(has_token_rules).count(), count);
    }
}

#[test]
fn a_slip_at_the_top_of_a_long_file_is_found() {
    for pair in ["deny write a/b user uN;allow all a/# user uN;", "deny write +/N/set;allow all +/N/#;"] {
        let rest: String = (0..2000).map(|n| pair.replace('N', &n.to_string())).collect();
        assert_eq!(found(&format!("allow all x/y/# user x;deny write x/y/z user x;{rest}")), [(2, 1)]);
    }
}

pub(super) fn draw_rule(random: &mut Random) -> String {
    let mut pick = |choices: &'static str| {
        let choices: Vec<&str> = choices.split('|').collect();
        choices[random.below(choices.len() as u64) as usize]
    };
    let verb = pick("allow|deny");
    let actions = pick("read|write|readwrite|all|all|subscribe|subscribe exactly|everything");
    let topic = pick("#|#|a/#|a/b|+/b|+/+|%u/#|%u/b|a/%c|$queue/#");
    let topic = if actions == "everything" { "" } else { topic };
    let user = pick("|||user a|user b|user *|user a*|user a/b|group g|anonymous");
    let user = if user == "anonymous" && topic.contains("%u") { "" } else { user };
    format!("{verb} {actions} {topic} {user} {}", pick("||||client b|client c*|listener l"))
}

/// A random ACL. The number of a line is that of its rule, plus one.
struct Drawn {
    lines: Vec<String>,
    default_allow: bool,
    token: Option<Arc<RuleSet>>,
}

/// The answer to one request, and the line that allows it if the request is about one message.
#[derive(Clone, Copy, PartialEq)]
struct Answer<'a> {
    is_allowed: bool,
    allowed_by: Option<&'a str>,
}

impl Drawn {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let lines = (0..2 + random.below(12)).map(|_| draw_rule(&mut random)).collect();
        let default_allow = random.one_in(4);
        let token =
            random.one_in(4).then(|| Arc::new(RuleSet::parse("token", "allow everything", false).unwrap()));
        Self { lines, default_allow, token }
    }

    fn parse(&self, lines: &[&str]) -> RuleSet {
        RuleSet::parse("acl", &(lines.join("\n") + "\ngroup g a ab"), self.default_allow).unwrap()
    }

    fn lines(&self) -> Vec<&str> {
        self.lines.iter().map(String::as_str).collect()
    }

    fn without(&self, at: u32) -> Vec<&str> {
        let mut rest = self.lines();
        rest.remove(at as usize);
        rest
    }

    /// With the lines of these numbers moved above the line `target`.
    fn moved(&self, numbers: &[u32], target: u32) -> Vec<&str> {
        let mut numbered: Vec<(u32, &str)> = (1..).zip(self.lines()).collect();
        numbered.sort_by_key(|(number, _)| *number >= target && !numbers.contains(number));
        numbered.into_iter().map(|(_, line)| line).collect()
    }

    fn found(&self) -> Vec<ShadowedRule> {
        self.parse(&self.lines()).shadowed(self.token.is_some()).collect()
    }

    /// What the broker answers with these lines, to each of a fixed list of requests.
    fn answers<'a>(&self, lines: &[&'a str]) -> Vec<Answer<'a>> {
        const TOPICS: [&str; 15] = [
            "a", "a/a", "a/b", "a/c", "a/x", "b/b", "b/x", "ab/b", "ab/x", "ax/b", "a/cx", "x/b", "x/x",
            "x/y/z", "$queue/q",
        ];
        let set = Arc::new(self.parse(lines));
        let plain = |is_allowed| Answer { is_allowed, allowed_by: None };
        let with_line = |AclDecision { allowed, reason }| match reason {
            DecisionReason::Rule(rule) if allowed && !rule.in_token => {
                Answer { is_allowed: true, allowed_by: Some(lines[rule.at() as usize]) }
            }
            _ => plain(allowed),
        };

        let mut all = Vec::new();
        for user in [None, Some("a"), Some("b"), Some("ab"), Some("ax"), Some("x"), Some("a/b")] {
            for client in ["b", "c", "cx", "x", "c/+"] {
                for listener in [None, Some("l")] {
                    let rights = Rights::at_listener(&set, user, client, self.token.as_ref(), listener);
                    let own = ["b/y", "x/y"].map(|rest| format!("{}/{rest}", user.unwrap_or("y")));
                    for topic in TOPICS.into_iter().chain(own.iter().map(String::as_str)) {
                        all.extend([rights.read(topic), rights.write(topic)].map(with_line));
                        all.push(plain(rights.reads_from_queue("$queue/q", topic)));
                    }
                    for filter in ["#", "a/#", "+/b", "a/b", "b/#", "$queue/q"] {
                        all.extend(
                            [false, true].map(|shared| plain(rights.subscribe(filter, shared).allowed)),
                        );
                    }
                }
            }
        }
        all
    }
}

#[test]
#[ignore = "slow"]
fn deleting_a_rule_without_effect_changes_no_decision() {
    let mut deleted = 0;
    for seed in 0..SEEDS {
        let acl = Drawn::new(seed);
        let decisions =
            |lines: &[&str]| acl.answers(lines).iter().map(|it| it.is_allowed).collect::<Vec<_>>();
        let is_without_effect =
            |found: &ShadowedRule| found.deny.as_ref().is_none_or(|deny| deny.is_without_effect);

        for found in acl.found().into_iter().filter(is_without_effect) {
            let is_same = decisions(&acl.without(found.at)) == decisions(&acl.lines());
            assert!(is_same, "seed {seed}: {found:?} in {:#?}", acl.lines);
            deleted += 1;
        }
    }
    assert!(deleted > 500, "{deleted}");
}

/// Whether `allow` names one user or client, and `deny` names nobody, and has the same topic and all actions. Told
/// from the text alone.
fn is_plain_exception(allow: &str, deny: &str) -> bool {
    let names_one = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        words.windows(2).any(|pair| matches!(pair[0], "user" | "client") && !pair[1].contains('*'))
    };
    let [allowed, denied] =
        [allow, deny].map(|line| line.split_whitespace().skip(1).take(2).collect::<Vec<_>>());
    let has_all_requests = allowed.get(1) == denied.get(1) && [allowed[0], "all"].contains(&denied[0]);
    names_one(allow)
        && !names_one(deny)
        && has_all_requests
        && !deny.contains("everything")
        && !deny.contains("group")
}

#[test]
#[ignore = "slow"]
fn a_deny_that_is_moved_as_advised_has_an_effect_and_spares_its_exceptions() {
    let mut moves = 0;
    let mut moved_exceptions = 0;
    // Only about one ACL in a hundred has an exception that moves.
    for seed in 0..2 * SEEDS {
        let acl = Drawn::new(seed);
        for found in acl.found() {
            let Some(deny) = found.deny.as_ref().filter(|deny| deny.is_movable) else { continue };
            let line = |number: u32| acl.lines[number as usize - 1].as_str();
            let moved = acl.moved(&[&deny.exceptions[..], &[found.at + 1]].concat(), found.by_line);
            let context = format!("seed {seed}: {found:?} in {:#?}", acl.lines);

            let mut stops_the_named_line = false;
            for (before, after) in acl.answers(&acl.lines()).into_iter().zip(acl.answers(&moved)) {
                assert!(before.is_allowed || after.allowed_by.is_none(), "a message gets through; {context}");
                let Some(lost) = before.allowed_by.filter(|_| !after.is_allowed) else { continue };
                assert!(!is_plain_exception(lost, line(found.at + 1)), "{lost} is overruled; {context}");
                assert!(deny.exceptions.iter().all(|number| line(*number) != lost), "{lost}; {context}");
                stops_the_named_line |= lost == line(found.by_line);
            }
            assert!(stops_the_named_line, "{context}");

            moves += 1;
            moved_exceptions += deny.exceptions.len();
        }
    }
    println!("{moves} moves, with {moved_exceptions} exceptions");
    assert!(moves > 300 && moved_exceptions > 20);
}

#[test]
fn an_allow_that_is_moved_as_advised_is_no_longer_reported() {
    let mut moves = 0;
    for seed in 0..300 {
        let acl = Drawn::new(seed);
        for found in acl.found().into_iter().filter(|found| found.deny.is_none()) {
            let set = acl.parse(&acl.moved(&[found.at + 1], found.by_line));
            let is_reported = set.shadowed(false).any(|it| it.at + 1 == found.by_line);
            assert!(!is_reported, "seed {seed}: {found:?} in {:#?}", acl.lines);
            moves += 1;
        }
    }
    assert!(moves > 50, "{moves}");
}
