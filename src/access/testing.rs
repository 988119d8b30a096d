//! A table of ACLs and queries, which the tests of the broker use too.
#![allow(clippy::unwrap_used, missing_docs, reason = "for tests")]

use std::sync::Arc;

use tidegate_model::BrokerConfig;

use crate::explain::{AclQuery, explain};
use crate::rights::{AclAction, Rights};
use crate::rules::RuleSet;

/// Rule sets, each followed by queries. A line that begins with `|` is a rule (the first is line 1 of its set),
/// `default` names what holds without one. A query is: user (`-`: anonymous), client, action, topic, outcome.
/// Outcomes: `+3` allowed by line 3, `-3` denied by line 3, `+d` and `-d` by default, `-s3` and `-sd` granted by
/// that, but shared and not readable as a whole, `-$` a topic of the broker.
const TABLE: &str = include_str!("table.txt");

/// One query of the table.
#[derive(Clone, Debug)]
pub struct AclTestCase {
    pub rules: Arc<RuleSet>,
    pub user: Option<String>,
    pub client: String,
    pub action: AclAction,
    pub topic: String,
    pub outcome: String,
}

/// All queries of the table.
pub fn cases() -> Vec<AclTestCase> {
    let mut cases = Vec::new();
    let mut lines = String::new();
    let mut default = false;
    let mut asked = true;
    let mut rules = Arc::new(RuleSet::empty("acl", false));
    let table = TABLE.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    for line in table {
        if (line.starts_with('|') || line.starts_with("default ")) && std::mem::take(&mut asked) {
            lines = String::new();
            default = false;
        }
        if let Some(rule) = line.strip_prefix('|') {
            lines += &format!("{}\n", rule.trim());
        } else if let Some(word) = line.strip_prefix("default ") {
            default = word == "allow";
        } else {
            if !std::mem::replace(&mut asked, true) {
                rules = Arc::new(RuleSet::parse("acl", &lines, default).unwrap());
            }
            let words: Vec<&str> = line.split_whitespace().collect();
            let [user, client, action, topic, outcome] = words[..] else { panic!("{line}") };
            let action = match action {
                "read" => AclAction::Read,
                "write" => AclAction::Write,
                "subscribe" => AclAction::Subscribe,
                other => panic!("{other}"),
            };
            cases.push(AclTestCase {
                rules: Arc::clone(&rules),
                user: (user != "-").then(|| user.to_owned()),
                client: client.to_owned(),
                action,
                topic: topic.to_owned(),
                outcome: outcome.to_owned(),
            });
        }
    }
    cases
}

impl AclTestCase {
    pub fn allowed(&self) -> bool {
        self.outcome.starts_with('+')
    }

    pub fn rights(&self) -> Rights {
        Rights::new(&self.rules, self.user.as_deref(), &self.client, None)
    }

    pub fn explained(&self) -> crate::explain::Explanation {
        let query = AclQuery {
            user: self.user.as_deref(),
            client: &self.client,
            action: self.action,
            topic: &self.topic,
        };
        explain(&self.rights(), &query, &BrokerConfig::default()).unwrap()
    }
}
