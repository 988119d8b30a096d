//! `tidegate reload`.

use std::process::ExitCode;

use anyhow::bail;
use serde_json::Value;
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::request::reload::{ReloadReport, Waiting};
use tidegate_settings::{KeySource, SettingsError};

use crate::{EXIT_INCOMPLETE, SettingsArgs, say};

/// HTTP status of a configuration that is wrong.
const UNPROCESSABLE: u16 = 422;

/// Has the running broker read its configuration, passwords, rules and certificates again.
pub fn reload(args: &SettingsArgs) -> anyhow::Result<ExitCode> {
    // What the gateway would refuse is seen here already.
    let socket = args.load().map_err(unchanged)?.settings.admin.socket;
    match client::post(&socket, "/reload") {
        Ok(body) => {
            let report: ReloadReport = serde_json::from_str(&body)?;
            say(&told(&report))?;
            Ok(if report.needs_restart.is_empty() {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(EXIT_INCOMPLETE)
            })
        }
        Err(ClientError::Refused { code: UNPROCESSABLE, body }) => {
            let body: Value = serde_json::from_str(&body)?;
            let what = body["error"].as_str().unwrap_or("the configuration is wrong").to_owned();
            Err(unchanged(SettingsError { place: KeySource::BuiltIn, key: String::new(), what }).into())
        }
        Err(error) => bail!(error),
    }
}

fn unchanged(error: SettingsError) -> SettingsError {
    let what = format!("{}\nnothing has changed: what was in force still is", error.what);
    SettingsError { what, ..error }
}

fn told(report: &ReloadReport) -> String {
    let mut text = String::from("reloaded:");
    match report.users {
        Some(users) => text += &format!(" {users} users,"),
        None => text += " no password file,",
    }
    match report.rules {
        Some(rules) => text += &format!(" {rules} rules,"),
        None => text += " no rules,",
    }
    text += &format!(" log level {}\n", report.log_level);
    for bridge in &report.bridges {
        text += &format!("bridge \"{}\" is {}\n", bridge.name, bridge.change);
    }
    for Waiting { queue, messages } in &report.waiting {
        text += &format!(
            "{messages} messages wait in {queue}, whose bridge is gone. They stay until you decide:\n    \
             tidegate queue move '{queue}' --to OTHER\n    tidegate queue delete '{queue}'\n"
        );
    }
    for unmatched in &report.unmatched {
        let queue = &unmatched.queue;
        text += &format!(
            "{unmatched}\nThey leave when the rule is back. Or move them, or give them up:\n    \
             tidegate queue move '{queue}' --to OTHER\n    tidegate queue purge '{queue}'\n"
        );
    }
    if !report.needs_restart.is_empty() {
        text += &format!(
            "NOT in force, since it is read at start only: {}; run: systemctl restart tidegate\n",
            report.needs_restart.join(", ")
        );
    }
    for warning in &report.warnings {
        text += &format!("warning: {warning}\n");
    }
    text
}
