//! Explains ACL decisions: which rule decides, where it is, and why.

use std::fmt::Write;

use tidegate_model::BrokerConfig;
use tidegate_model::topic::{self, Filter, TopicError};

use crate::pattern::{ClientNames, fill_in};
use crate::rights::{AclAction, AclDecision, DecisionReason, Rights, RuleLocation};
use crate::roles::WebUiUsers;
use crate::rules::RuleSet;

/// An ACL query for one client.
#[derive(Clone, Copy, Debug)]
pub struct AclQuery<'a> {
    /// The user name; `None` for an anonymous client.
    pub user: Option<&'a str>,
    /// Client identifier.
    pub client: &'a str,
    /// The action to check.
    pub action: AclAction,
    /// A topic name, or the filter of a SUBSCRIBE.
    pub topic: &'a str,
}

/// The result of an ACL query, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The file and line of the rule that decides.
    pub place: Option<String>,
    /// The explanation for people, in several lines.
    pub text: String,
}

/// Why a password does not let a user in over MQTT and STOMP, whatever the ACL allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginObstacle {
    /// The password file lacks the user.
    UnknownUser,
    /// See [`WebUiUsers::is_only_viewer`].
    OnlyViewer,
}

impl LoginObstacle {
    /// What keeps `user` out. `None`: nothing does, or there are no passwords.
    pub fn find(operators: &WebUiUsers, user: &str) -> Option<Self> {
        if operators.users.as_ref()?.find(user).is_none() {
            return Some(Self::UnknownUser);
        }
        operators.is_only_viewer(user).then_some(Self::OnlyViewer)
    }

    /// The warning for an operator who asks what the user may do.
    pub fn text(self) -> &'static str {
        match self {
            Self::UnknownUser => {
                "this user does not exist in the password file, so no password lets it in. The answer holds only \
                 for a login with a certificate or a token"
            }
            Self::OnlyViewer => {
                "this user is only a viewer of the web UI, so it cannot log in over MQTT or STOMP with its \
                 password. To admit it, name it in an allow of the ACL"
            }
        }
    }
}

/// Decides an ACL query as the broker would, and explains the decision.
///
/// # Errors
/// If the topic or filter is invalid. The broker rejects such a packet whatever the ACL says.
pub fn explain(
    rights: &Rights,
    query: &AclQuery<'_>,
    limits: &BrokerConfig,
) -> Result<Explanation, TopicError> {
    let (decision, what) = match query.action {
        AclAction::Read | AclAction::Write => {
            topic::check_name(query.topic, limits)?;
            let reads = query.action == AclAction::Read;
            let decision = if reads { rights.read(query.topic) } else { rights.write(query.topic) };
            (decision, if reads { "read" } else { "write" })
        }
        AclAction::Subscribe => {
            let filter = Filter::parse(query.topic, limits)?;
            (rights.subscribe(&filter.filter, filter.is_shared()), "subscribe")
        }
    };
    let user = query.user.map_or("an anonymous client".to_owned(), |user| format!("user \"{user}\""));
    let verb = if decision.allowed { "may" } else { "may not" };
    let mut text = String::new();
    let outcome = if decision.allowed { "allowed" } else { "denied" };
    let _ = writeln!(
        text,
        "{outcome}: {user} with client identifier \"{}\" {verb} {what} {}",
        query.client, query.topic
    );
    let place = rule_of(&decision).map(|place| place_of(rights, place));
    why(rights, query, &decision, &mut text);
    Ok(Explanation { allowed: decision.allowed, place, text })
}

/// The deciding rule in a few words, for a log line. Begins with a comma.
pub fn in_short(rights: &Rights, decision: &AclDecision) -> String {
    match (rule_of(decision), decision.reason) {
        (Some(place), _) => format!(", by the rule at {}", place_of(rights, place)),
        (None, DecisionReason::BrokerTopic) => ", since only the gateway publishes there".to_owned(),
        (None, _) => ", since no rule allows it".to_owned(),
    }
}

fn rule_of(decision: &AclDecision) -> Option<RuleLocation> {
    match decision.reason {
        DecisionReason::Rule(place) | DecisionReason::SharedInPart(place) => Some(place),
        DecisionReason::Default | DecisionReason::SharedInPartByDefault | DecisionReason::BrokerTopic => None,
    }
}

fn place_of(rights: &Rights, place: RuleLocation) -> String {
    rights.set(place).place(place.at())
}

fn why(rights: &Rights, query: &AclQuery<'_>, decision: &AclDecision, text: &mut String) {
    if let Some(place) = rule_of(decision) {
        let set = rights.set(place);
        let _ = writeln!(text, "  {}: {}", place_of(rights, place), set.text(place.at()));
        let written = &*set.rule(place.at()).topic;
        let meant = rights.topic_of(place);
        if meant != written {
            let meant = if meant == crate::pattern::EVERYTHING { "every topic" } else { &meant };
            let _ = writeln!(text, "  for this client its topic is: {meant}");
        }
    }
    let default = if rights.default_allow() { "allow" } else { "deny" };
    let reason = match (decision.reason, query.action) {
        (DecisionReason::Rule(_), AclAction::Subscribe) if decision.allowed => {
            "it is the first rule that decides about this filter"
        }
        (DecisionReason::Rule(_), AclAction::Subscribe) => {
            "it is the first rule that decides about this filter, and includes all of it"
        }
        (DecisionReason::Rule(_), _) => "it is the first rule about this action whose topic matches",
        (DecisionReason::Default, _) => "no rule that applies to this client matches",
        (DecisionReason::SharedInPart(_) | DecisionReason::SharedInPartByDefault, _) => {
            "the filter is shared, and not everything that it matches may be read"
        }
        (DecisionReason::BrokerTopic, _) => "only the broker publishes below $SYS/",
    };
    let _ = writeln!(text, "  because {reason}");
    if decision.reason == DecisionReason::Default {
        let _ = writeln!(text, "  so the default applies: {default}");
    }
    if query.action == AclAction::Subscribe && decision.allowed {
        let filter = Filter::parse(query.topic, &BrokerConfig::default());
        if filter.is_ok_and(|filter| !rights.reads_all(&filter.filter)) {
            let _ = writeln!(
                text,
                "  but not everything that the filter matches may be read: each message is checked"
            );
        }
    }
}

/// Describes the rules that would apply to the client if its names could be substituted, or at another
/// listener than `listener`.
pub fn unusable_rules(
    set: &RuleSet,
    user: Option<&str>,
    client: &str,
    listener: Option<&str>,
) -> Vec<String> {
    let names = ClientNames { user, client };
    let mut found = Vec::new();
    let mut others = Vec::new();
    let applicable = set.applicable(user, client).into_iter().flatten();
    for at in applicable {
        let rule = set.rule(at);
        if let Some(other) = rule.conditions.listener.as_deref().filter(|it| Some(*it) != listener) {
            if !others.contains(&other) {
                others.push(other);
                found.push(format!("{}: clients of the listener {other} have other rules", set.place(at)));
            }
        } else if let Err(unfit) = fill_in(&rule.topic, &names) {
            let effect = match rule.allow {
                true => "does not apply",
                false => "applies to everything from that level on",
            };
            found.push(format!(
                "{}: {effect}: %{} is empty or contains one of + # / or a leading $ for this client",
                set.place(at),
                unfit.name
            ));
        }
    }
    found
}
