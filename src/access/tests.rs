//! Decisions: a table of rule sets and questions, which the broker's own tests ask the broker too, and
//! properties.

use std::sync::Arc;

use proptest::prelude::*;
use tidegate_model::BrokerConfig;

use crate::error::{LineError, LineFault};
use crate::explain::{AclQuery, explain};
use crate::lines::LINE_BYTES_MAX;
use crate::rights::{AclAction, Rights};
use crate::rules::{MEMBERS_MAX, RULES_MAX, RuleSet};
use crate::testing::cases;
use crate::users::{USERS_MAX, Users};

#[test]
fn every_question_of_the_table_is_answered_by_the_rule_that_it_names() {
    let cases = cases();
    assert!(cases.len() >= 200, "{} questions", cases.len());
    for case in cases {
        let explained = case.explained();
        assert_eq!(explained.allowed, case.allowed(), "{case:?}\n{}", explained.text);
        let line: String = case.outcome.chars().filter(char::is_ascii_digit).collect();
        let place = (!line.is_empty()).then(|| format!("acl:{line}"));
        assert_eq!(explained.place, place, "{case:?}\n{}", explained.text);
        let says = |words: &str| explained.text.contains(words);
        assert_eq!(
            says("the default applies"),
            case.outcome.len() == 2 && case.outcome.ends_with('d'),
            "{case:?}"
        );
        assert_eq!(says("the filter is shared"), case.outcome.starts_with("-s"), "{case:?}");
        assert_eq!(says("below $SYS/"), case.outcome == "-$", "{case:?}");
        assert!(explained.text.starts_with(if case.allowed() { "allowed: " } else { "denied: " }));
    }
}

#[test]
fn a_viewer_gets_only_the_allow_lines_that_name_it_or_its_group() {
    use crate::roles::{RoleMember, Roles};

    let text = "group screens bob ann\ndeny read doors/# user bob\nallow read $SYS/# user bob\n\
                allow read plant/# group screens\nallow all valve/# user *\nallow all lamp/# user b*\nallow all gate/#";
    let mut set = RuleSet::parse("acl", text, true).unwrap();
    let members = |name| vec![RoleMember::parse(name).unwrap()];
    set.set_viewers(&Roles { operators: members("ann"), viewers: members("group screens") });
    let set = Arc::new(set);

    let topics = ["$SYS/a", "plant/a", "valve/a", "lamp/a", "gate/a", "by-default"];
    let reads = |user| topics.map(|topic| Rights::new(&set, Some(user), "c", None).read(topic).allowed);
    assert_eq!(reads("bob"), [true, true, false, false, false, false]);
    assert_eq!(reads("ann"), [true; 6], "an operator is no viewer");
}

#[test]
fn a_filter_that_is_granted_in_part_is_said_to_be_checked_message_by_message() {
    let set = Arc::new(RuleSet::parse("acl", "allow read a/# user ann", false).unwrap());
    let text = |topic| {
        let rights = Rights::new(&set, Some("ann"), "c", None);
        let question = AclQuery { user: Some("ann"), client: "c", action: AclAction::Subscribe, topic };
        explain(&rights, &question, &BrokerConfig::default()).unwrap().text
    };
    assert!(text("#").contains("each message is checked"), "{}", text("#"));
    assert!(!text("a/b").contains("each message is checked"), "{}", text("a/b"));
    assert!(text("a/b").contains("acl:1: allow read a/# user ann"), "{}", text("a/b"));
}

#[test]
fn what_is_no_topic_is_not_explained() {
    let rights = Rights::new(&Arc::new(RuleSet::empty("acl", true)), None, "c", None);
    for (action, topic) in [(AclAction::Write, "a/+"), (AclAction::Read, ""), (AclAction::Subscribe, "a/#/b")]
    {
        let question = AclQuery { user: None, client: "c", action, topic };
        assert!(explain(&rights, &question, &BrokerConfig::default()).is_err(), "{topic}");
    }
}

#[test]
fn the_rules_of_a_token_come_behind_those_of_the_file_and_end_with_a_refusal() {
    let file = Arc::new(RuleSet::parse("acl", "deny write a/locked", true).unwrap());
    let token = Arc::new(RuleSet::parse("token of ann", "allow write a/# \nallow read %c/#", false).unwrap());
    let rights = Rights::new(&file, Some("ann"), "c1", Some(&token));
    for (topic, allowed) in [("a/b", true), ("a/locked", false), ("b", false)] {
        assert_eq!(rights.write(topic).allowed, allowed, "{topic}");
    }
    assert!(rights.read("c1/x").allowed && !rights.read("c2/x").allowed);
    assert!(Rights::new(&file, Some("ann"), "c1", None).write("b").allowed, "the default of the file");
}

/// Patterns that an operator may write, and names that a client may choose.
fn pattern() -> impl Strategy<Value = String> {
    let level = prop_oneof![Just("%u"), Just("%c"), Just("a"), Just("x-%u"), Just("+"), Just("%c%u")];
    (prop::collection::vec(level, 1..4), any::<bool>()).prop_map(|(mut levels, open)| {
        if open {
            levels.push("#");
        }
        levels.join("/")
    })
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof!["[ab+#/$%*uc]{0,4}", "[a-z]{1,3}"]
}

fn topic() -> impl Strategy<Value = String> {
    prop::collection::vec(prop_oneof!["[ab$*%uc]{0,4}", Just("a".to_owned()), "[a-z]{1,3}"], 1..5)
        .prop_map(|levels| levels.join("/"))
        .prop_filter("topics are not empty", |topic| !topic.is_empty())
}

/// The pattern with the names as they stand, whatever they hold.
fn with_names(pattern: &str, user: &str, client: &str) -> String {
    let marked = pattern.replace("%u", "\u{1}").replace("%c", "\u{2}");
    marked
        .split_inclusive(['\u{1}', '\u{2}'])
        .map(|part| {
            if let Some(text) = part.strip_suffix('\u{1}') {
                format!("{text}{user}")
            } else if let Some(text) = part.strip_suffix('\u{2}') {
                format!("{text}{client}")
            } else {
                part.to_owned()
            }
        })
        .collect()
}

/// What a pattern allows when names are text of one level and nothing else: level by level, without the code
/// under test.
fn allows(pattern: &str, user: &str, client: &str, topic: &str) -> bool {
    let plain = |name: &str| !name.is_empty() && !name.contains(['+', '#', '/']);
    let mut levels = topic.split('/');
    for (at, level) in pattern.split('/').enumerate() {
        if level == "#" {
            return at > 0 || !topic.starts_with('$');
        }
        let Some(found) = levels.next() else { return false };
        if level == "+" {
            if at == 0 && topic.starts_with('$') {
                return false;
            }
            continue;
        }
        let uses = |letter: &str| level.contains(letter);
        if (uses("%u") && !plain(user)) || (uses("%c") && !plain(client)) {
            return false;
        }
        let wanted = match level {
            "%u" => user.to_owned(),
            "%c" => client.to_owned(),
            "x-%u" => format!("x-{user}"),
            "%c%u" => format!("{client}{user}"),
            other => other.to_owned(),
        };
        if found != wanted || (at == 0 && level != "a" && wanted.starts_with('$')) {
            return false;
        }
    }
    levels.next().is_none()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, ..tidegate_model::testing::proptest_config() })]

    #[test]
    #[ignore = "slow"]
    fn no_name_that_a_client_chooses_widens_a_pattern(
        pattern in pattern(), user in name(), client in name(), mut topic in topic(), own in any::<bool>(),
    ) {
        if own {
            // Topics near the pattern, with the names as they are.
            topic = with_names(&pattern, &user, &client).replace(['+', '#'], "a");
            prop_assume!(!topic.is_empty());
        }
        let set = RuleSet::parse("acl", &format!("allow all {pattern}"), false).unwrap();
        let rights = Rights::new(&Arc::new(set), Some(&user), &client, None);
        let allowed = rights.read(&topic).allowed;
        prop_assert!(!allowed || allows(&pattern, &user, &client, &topic), "{pattern} {user:?} {client:?} {topic:?}");
        // A client that has to have its rights, has them.
        let plain = |name: &str| !name.is_empty() && !name.contains(['+', '#', '/', '$']);
        if plain(&user) && plain(&client) {
            prop_assert_eq!(allowed, allows(&pattern, &user, &client, &topic));
        }
    }

    #[test]
    #[ignore = "slow"]
    fn a_deny_rule_never_holds_for_less_because_of_a_name(
        pattern in pattern(), user in name(), client in name(), mut topic in topic(), own in any::<bool>(),
    ) {
        if own {
            topic = with_names(&pattern, &user, &client).replace(['+', '#'], "a");
            prop_assume!(!topic.is_empty());
        }
        let set = RuleSet::parse("acl", &format!("deny all {pattern}"), true).unwrap();
        let rights = Rights::new(&Arc::new(set), Some(&user), &client, None);
        let literal = with_names(&pattern, &user, &client);
        let names_are_text = ![&user, &client].iter().any(|name| name.contains(['+', '#']));
        if names_are_text && tidegate_model::topic::matches(&literal, &topic) {
            prop_assert!(!rights.read(&topic).allowed, "{pattern} {user:?} {client:?} {topic:?}");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn what_is_granted_as_a_whole_is_readable_topic_by_topic(
        lines in prop::collection::vec((any::<bool>(), pattern()), 0..5), filter in pattern(), topic in topic(),
        default in any::<bool>(),
    ) {
        let text: String = lines
            .iter()
            .map(|(allow, pattern)| format!("{} read {pattern}\n", if *allow { "allow" } else { "deny" }))
            .collect();
        let rights = Rights::new(&Arc::new(RuleSet::parse("acl", &text, default).unwrap()), Some("a"), "b", None);
        let filter = filter.replace("%u", "a").replace("%c", "b");
        if tidegate_model::topic::matches(&filter, &topic) {
            let readable = rights.read(&topic).allowed;
            prop_assert!(readable || !rights.reads_all(&filter), "{text} {filter} {topic}");
            prop_assert!(!readable || rights.subscribe(&filter, false).allowed, "{text} {filter} {topic}");
        }
    }
}

#[test]
fn a_percent_sign_that_names_nothing_stays_in_a_rule() {
    let rules = Arc::new(RuleSet::parse("acl", "allow write %c/100%/%x", false).unwrap());
    let rights = Rights::new(&rules, None, "a", None);
    assert!(rights.write("a/100%/%x").allowed && !rights.write("a/100/x").allowed);
    assert_eq!(crate::fill_in_names("%c/100%/%x", None, "a").as_deref(), Some("a/100%/%x"));
}

#[test]
fn a_name_that_a_client_has_merely_sent_is_not_known() {
    let rules = Some(Arc::new(RuleSet::parse("acl", "allow read # user ann", false).unwrap()));
    for trusts_user_names in [false, true] {
        let mut access = crate::policy::AccessConfig::default();
        access.rules.rules = rules.clone();
        access.listeners.push(crate::policy::ListenerAccess { trusts_user_names, ..Default::default() });

        let known = crate::KnownUsers::of(&access);
        assert!(known.lists("ann") && known.knows_accepted("ann") && !known.lists("a token"));
        assert_eq!(known.knows_accepted("a token"), !trusts_user_names);
    }
}

fn fault(line: usize, what: LineFault) -> LineError {
    LineError { line: u32::try_from(line).unwrap(), what }
}

#[test]
fn an_acl_with_a_line_beyond_the_limit_is_refused() {
    let parse = |bytes: usize| RuleSet::parse("acl", &format!("{:bytes$}", "deny read a"), true).err();
    assert_eq!(parse(LINE_BYTES_MAX), None);
    assert_eq!(parse(LINE_BYTES_MAX + 1), Some(fault(1, LineFault::TooLong)));
}

#[test]
fn an_acl_is_refused_at_the_first_rule_or_member_beyond_the_limit() {
    let rules = "deny read a\n".repeat(RULES_MAX);
    let members = format!("group g{}\n", " u".repeat(1000)).repeat(MEMBERS_MAX / 1000);
    for (full, more) in [(rules, "deny read b"), (members, "group h v")] {
        let expected = fault(full.lines().count() + 1, LineFault::TooManyRules);
        assert_eq!(RuleSet::parse("acl", &(full + more), true).err(), Some(expected));
    }
}

#[test]
fn users_beyond_the_limit_cannot_log_in_but_a_known_one_still_gets_a_new_password() {
    let hash = |digit: &str| format!("$6$c29tZXNhbHQ=${}A==", digit.repeat(85));
    let (old, new) = (hash("A"), hash("B"));
    let lines = Vec::from_iter((0..=USERS_MAX).map(|n| format!("{n}:{old}")));
    let (mut users, wrong) = Users::parse_valid_lines(&lines.join("\n"));
    assert_eq!(wrong, [fault(USERS_MAX + 1, LineFault::TooManyUsers)]);

    assert_eq!(users.overrule(&format!("ann:{new}\n0:{new}")), [fault(1, LineFault::TooManyUsers)]);
    assert_eq!((users.len(), users.find("ann")), (USERS_MAX, None));
    assert_ne!(users.find("0").unwrap(), users.find("1").unwrap());
}

#[test]
fn a_deny_for_all_topics_closes_the_queues_that_no_rule_names() {
    for (text, default_allow, is_open) in [
        ("deny all #\nallow everything", false, false),
        ("deny all #", true, false),
        ("deny all #\nallow everything\nallow all $queue/jobs", false, false),
        ("deny all #\nallow all $queue/jobs\nallow everything", false, true),
        ("allow all $queue/#\ndeny all #", false, true),
        ("allow everything\ndeny all #", false, true),
        ("deny all plant/#", true, true),
    ] {
        let set = Arc::new(RuleSet::parse("acl", text, default_allow).unwrap());
        let rights = Rights::new(&set, Some("ann"), "c", None);
        let queue = "$queue/jobs";
        let decisions = [rights.write(queue), rights.read(queue), rights.subscribe(queue, true)];
        assert_eq!(decisions.map(|decision| decision.allowed), [is_open; 3], "{text}");
        assert_eq!([rights.reads_all(queue), rights.reads_from_queue(queue, queue)], [is_open; 2], "{text}");
    }
}
