//! The program's help, with the commands in groups. On a terminal `-h` fits 80 x 24; `--help` and a pipe
//! list everything.

use clap::{Arg, Command};

use crate::output::TerminalSize;
use crate::remote::via_upstream::REMOTE_HEADING;
use crate::setup::init::RARE_FLAGS;

/// The commands by purpose, the daily ones first. clap has no headings for commands.
const GROUPS: [(&str, &[&str]); 4] = [
    ("Daily", &["status", "clients", "why", "top", "watch", "log", "open", "check", "reload"]),
    ("Setup", &["init", "run", "demo", "import-mosquitto", "passwd", "cert", "acl", "bridge"]),
    ("Message", &["queue", "session", "retained", "publish", "txn"]),
    ("Maintenance", &["store", "support", "fleet"]),
];

const SUMMARY_HEAD: &str = "\
A durable MQTT and STOMP broker for edge gateways

Usage: tidegate <COMMAND> [OPTIONS]

Commands:
";

const SUMMARY_TAIL: &str = "
Examples:
  tidegate demo                 simulate an outage and a crash
  tidegate init                 write a configuration and test its bridge
  tidegate run --config FILE    run the gateway
  tidegate status               see what is forwarded and what is queued
  tidegate why pump-3           see why a device cannot connect

tidegate --help describes each command, tidegate COMMAND --help its options.
";

/// The command line of this process, with the help that its arguments ask for.
pub fn command() -> Command {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let is_short = args.is_empty() || args.iter().any(|arg| arg == "-h");
    let program = crate::command();
    if is_short && TerminalSize::stdout().is_some() {
        return program.override_help(summary()).mut_subcommands(|command| command.mut_args(shortened));
    }
    let template = grouped_template(&program);
    program.help_template(template)
}

/// Only the names of the commands, because their list alone is longer than a screen.
fn summary() -> String {
    let mut text = SUMMARY_HEAD.to_owned();
    for (title, names) in GROUPS {
        text += &format!("  {title:<13}{}\n", names.join(", "));
    }
    text + SUMMARY_TAIL
}

/// clap's usual layout, with a heading for each group of commands.
fn grouped_template(program: &Command) -> String {
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        text += &format!("\n{title} commands:\n");
        for name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            text += &format!("  {name:<18}{about}\n");
        }
    }
    text + "\ntidegate help COMMAND describes a command.\n\nOptions:\n{options}{after-help}"
}

fn shortened(arg: Arg) -> Arg {
    let is_remote = arg.get_help_heading() == Some(REMOTE_HEADING);
    let is_rare = RARE_FLAGS.contains(&arg.get_id().as_str());
    arg.hide_short_help(is_remote || is_rare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        grouped.sort_unstable();
        let program = crate::command();
        let mut declared: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        declared.sort_unstable();
        assert_eq!(grouped, declared);
    }

    #[test]
    fn the_help_begins_with_the_daily_commands_and_keeps_options_and_examples() {
        let template = grouped_template(&crate::command());
        let help = crate::command().help_template(template).render_help().to_string();
        assert!(
            help.contains("<COMMAND>\n\nDaily commands:\n  status            Shows the health"),
            "{help}"
        );
        assert!(help.contains("Options:\n  -h, --help") && help.contains("Examples:"), "{help}");
    }
}
