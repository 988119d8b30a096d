//! `tidegate acl explain`.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use tidegate_access::explain::{AclQuery, Explanation, LoginObstacle, explain, unusable_rules};
use tidegate_access::roles::WebUiUsers;
use tidegate_access::{AclAction, Rights, RuleSet};
use tidegate_settings::Settings;

use crate::{EXIT_FAILURE, SettingsArgs};

/// The arguments of `tidegate acl`.
#[derive(Clone, Debug, Args)]
pub struct AclArgs {
    #[command(subcommand)]
    what: AclCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum AclCommand {
    /// Shows which ACL rule allows or denies an action; exit code 1 if denied.
    Explain(ExplainArgs),
}

#[derive(Clone, Debug, Args)]
struct ExplainArgs {
    /// User name; "-" for an anonymous client.
    user: String,
    /// Client ID.
    client: String,
    /// `read` receives messages, `write` publishes.
    #[arg(value_enum)]
    action: ActionArg,
    /// Topic, or the filter of a subscription.
    topic: String,
    /// Name of the client's listener.
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ActionArg {
    Read,
    Write,
    Subscribe,
}

/// Evaluates the ACL of a configuration as a running broker would.
pub fn acl(args: &AclArgs) -> anyhow::Result<ExitCode> {
    let AclCommand::Explain(args) = &args.what;
    let settings = args.settings.found_or_installed().load()?.settings;
    let (explanation, hints) = evaluate(args, &settings)?;
    let code = if explanation.allowed { 0 } else { EXIT_FAILURE };
    if args.json {
        let document = json!({
            "allowed": explanation.allowed,
            "rule": explanation.place,
            "text": explanation.text,
            "notes": hints,
        });
        crate::output::show_json(&serde_json::to_string_pretty(&document)?)?;
    } else {
        let hints: String = hints.iter().map(|hint| format!("  note: {hint}\n")).collect();
        crate::output::show(&(explanation.text + &hints))?;
    }
    Ok(ExitCode::from(code))
}

fn evaluate(args: &ExplainArgs, settings: &Settings) -> anyhow::Result<(Explanation, Vec<String>)> {
    let user = (args.user != "-").then_some(args.user.as_str());
    let query = AclQuery {
        user,
        client: &args.client,
        action: match args.action {
            ActionArg::Read => AclAction::Read,
            ActionArg::Write => AclAction::Write,
            ActionArg::Subscribe => AclAction::Subscribe,
        },
        topic: &args.topic,
    };
    if query.action != AclAction::Subscribe && query.topic.contains(['+', '#']) {
        bail!(
            "denied whatever the rules say: \"{}\" contains a wildcard; ask for one topic, or with \"subscribe\"",
            query.topic
        );
    }
    let file = settings.access.rules()?;
    let mut hints = Vec::new();
    if file.is_none() {
        hints.push("there is no access.acl_file, so no ACL restricts clients".to_owned());
    }
    let rules = file.unwrap_or_else(|| Arc::new(RuleSet::empty("", true)));
    // Add a hint on login obstacles only if the password file is readable: the ACL's verdict does not need it.
    if let Some(user) = user
        && let Ok(access) = settings.read_access()
        && let Some(obstacle) = LoginObstacle::find(&WebUiUsers::of(&access), user)
    {
        hints.push(obstacle.text().to_owned());
    }
    let listener = args.listener.as_deref();
    hints.extend(unusable_rules(&rules, user, &args.client, listener));
    let rights = Rights::at_listener(&rules, user, &args.client, None, listener);
    let explanation = explain(&rights, &query, &settings.limits)
        .with_context(|| format!("denied whatever the rules say: \"{}\"", args.topic))?;
    Ok((explanation, hints))
}
