//! Hints that clap's errors lack: how to start the gateway, how to name a configuration file, and which
//! commands work only locally.

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use tidegate_model::text::shell::quoted;

use crate::lookup::CONFIGURATION;

/// Flags that name the configuration, here or in Mosquitto.
const CONFIG_FLAGS: [&str; 3] = ["-c", "--config", "--config-file"];
/// Flags that select a remote gateway.
const FLAGS: [&str; 2] = ["--gateway", "--via"];
/// Commands that do not exist, as people type them, and the tip for each group.
const SYNONYMS: [(&[&str], &str); 9] = [
    (&["version"], "use 'tidegate --version'"),
    (&["serve", "server"], "use 'tidegate run'"),
    (&["client", "devices", "connections"], "use 'tidegate clients'"),
    (&["bridges", "bridge list", "bridge status"], "use 'tidegate status'"),
    (&["bridge show", "bridge info"], "use 'tidegate why BRIDGE'"),
    (&["bridge retry", "bridge reconnect", "bridge restart"], "use 'tidegate queue retry BRIDGE'"),
    (&["subscription", "subscriptions"], "use 'tidegate why CLIENT' for the subscriptions of a client"),
    (&["topics"], "use 'tidegate top --view topics'"),
    (&["user", "users"], "use 'tidegate clients' to see who logs in, 'tidegate passwd' to add a user"),
];

/// Replaces clap's suggestion, which goes by spelling, if `line` has a command whose meaning is known.
pub fn suggest_by_meaning(error: &mut clap::Error, line: &[OsString]) {
    let Some(words) = line.iter().skip(1).map(|word| word.to_str()).collect::<Option<Vec<&str>>>() else {
        return;
    };
    let is_typed = |command: &&str| words.starts_with(&command.split(' ').collect::<Vec<_>>());
    let tips = match SYNONYMS.iter().find(|(commands, _)| commands.iter().any(is_typed)) {
        Some((_, tip)) => vec![(*tip).to_owned()],
        None if error.kind() == ErrorKind::MissingRequiredArgument => password_file_tips(&words),
        None => Vec::new(),
    };

    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()),
        );
    }
}

/// The tips for `passwd USER`, which lacks the file that passwd(1) does not need.
fn password_file_tips(words: &[&str]) -> Vec<String> {
    let ["passwd", arguments @ ..] = words else { return Vec::new() };
    let (flags, names): (Vec<&str>, Vec<&str>) = arguments.iter().partition(|word| word.starts_with('-'));
    let [user] = names[..] else { return Vec::new() };
    if user.contains('/') || Path::new(user).is_file() {
        return Vec::new();
    }

    let typed: Vec<String> = ["FILE", user].into_iter().chain(flags).map(as_typed).collect();
    vec![
        format!("the password file comes first: tidegate passwd {}", typed.join(" ")),
        "FILE is access.password_file; init writes /etc/tidegate/passwords".to_owned(),
    ]
}

/// The hint to print after clap's error, if any.
pub fn hint(error: &clap::Error) -> Option<String> {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return None };
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }
    if !word.starts_with('-') && word.ends_with(".toml") {
        return Some(format!("\nTo name the configuration, use: --config {word}\n"));
    }
    FLAGS.iter().any(|far| word.starts_with(far)).then(|| {
        "\nThis command runs only on the gateway: log in (ssh) and omit --gateway and --via.\n\
         These work remotely: status, clients, top, why, log, queue list and queue peek.\n"
            .to_owned()
    })
}

/// The hint for a command `line` that follows the habits of Mosquitto or of a service manager, if it does.
pub fn how_to_start(error: &clap::Error, line: &[OsString]) -> Option<String> {
    if !matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand) {
        return None;
    }
    let mut words = line.iter().skip(1).map(|word| word.to_str()).collect::<Option<Vec<&str>>>()?;
    let first = *words.first()?;
    if !first.starts_with('-') && !["run", "start"].contains(&first) {
        return None;
    }
    let file = take_value(&mut words, &CONFIG_FLAGS).filter(|file| !file.is_empty());
    let config = file.map_or_else(String::new, |file| format!(" --config {}", quoted(file)));
    let port = take_value(&mut words, &["-p", "--port"]);
    let verbose = if take_flag(&mut words, &["-v", "--verbose"]) { " -v" } else { "" };
    let is_daemon = take_flag(&mut words, &["-d", "--daemon"]);
    let run = format!("tidegate run{config}{verbose}");
    let hint = match (words.first().copied(), port) {
        (None | Some("run" | "start"), Some(port)) => {
            let port = port.parse::<u16>().map_or_else(|_| "PORT".to_owned(), |port| port.to_string());
            format!(
                "A port is part of a listener's URL. To serve only this one:\n  \
                 {run} --listen mqtt://127.0.0.1:{port}"
            )
        }
        (next, _) if is_daemon || next == Some("start") => format!(
            "The gateway runs in the foreground:\n  {run}\n\
             For the background, use a service. That of the package reads {CONFIGURATION}:\n  \
             sudo systemctl start tidegate"
        ),
        _ if first == "run" => return None,
        (None | Some("run"), _) if file.is_some() => format!("To run the gateway:\n  {run}"),
        (None | Some("run"), _) => format!(
            "To run the gateway, with the defaults or with a configuration:\n  {run}\n  {run} --config FILE\n\
             For the version:\n  tidegate --version"
        ),
        (Some(command), _) => {
            crate::command().find_subcommand(command)?;
            let typed: Vec<String> = words.iter().map(|word| as_typed(word)).collect();
            format!("Flags follow the command:\n  tidegate {}{config}", typed.join(" "))
        }
    };
    Some(format!("\n{hint}\n"))
}

/// Removes the first of `flags` and its value from `words`, and returns the value, which may be empty.
fn take_value<'a>(words: &mut Vec<&'a str>, flags: &[&str]) -> Option<&'a str> {
    let at =
        words.iter().position(|word| word.split('=').next().is_some_and(|flag| flags.contains(&flag)))?;
    match words.remove(at).split_once('=') {
        Some((_, value)) => Some(value),
        None if at < words.len() => Some(words.remove(at)),
        None => Some(""),
    }
}

/// Removes `flags` from `words`, and returns whether there was one.
fn take_flag(words: &mut Vec<&str>, flags: &[&str]) -> bool {
    let before = words.len();
    words.retain(|word| !flags.contains(word));
    words.len() < before
}

/// A word for a shell, where a flag needs no quotes.
fn as_typed(word: &str) -> String {
    let name = word.trim_start_matches('-');
    format!("{}{}", &word[..word.len() - name.len()], quoted(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_too_many_names_the_way() {
        let said = |line: &str| {
            let error = crate::command().try_get_matches_from(line.split(' ')).unwrap_err();
            hint(&error)
        };
        for command in
            ["watch", "publish a b", "session list", "support", "open", "store stats", "retained list"]
        {
            let said = said(&format!("tidegate {command} --gateway pump-1 --via mqtt://host"));
            assert!(said.is_some_and(|said| said.contains("(ssh)")), "{command}");
        }
        for command in ["check", "run", "status", "reload"] {
            let said = said(&format!("tidegate {command} /etc/tidegate/tidegate.toml"));
            assert!(
                said.is_some_and(|said| said.contains("--config /etc/tidegate/tidegate.toml")),
                "{command}"
            );
        }
        assert_eq!(said("tidegate watch --unheard-of"), None);
        assert_eq!(said("tidegate top --gateway pump-1"), None, "--via is missing");
    }
}
