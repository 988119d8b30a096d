//! Fits a gateway's advice to whoever asks for it on the command line.
//!
//! The gateway words a remedy once, for its log, JSON and the web UI. Pasted as it is, a command in it would
//! reach the default gateway, and a key in it would make a mosquitto.conf invalid. So each command that takes
//! them gets the flags that selected this gateway, and a key gets the place where it belongs.

use std::path::{Path, PathBuf};

use tidegate_admin::report::refused::Refused;
use tidegate_model::refusals::text::is_unprintable;
use tidegate_model::text::shell::{self, CLAUSE_ENDS};
use tidegate_settings::Settings;

use crate::import::direct::is_mosquitto_conf;
use crate::remote::via_upstream::AdminClient;
use crate::{SettingsArgs, lookup};

/// The name of the admin socket in the data folder, unless `admin.socket` is set.
const SOCKET_NAME: &str = "admin.sock";
/// Keys that a mosquitto.conf has under the same name.
const SHARED_KEYS: [&str; 3] = ["password_file", "acl_file", "allow_anonymous"];

/// How the asker reaches a gateway, and what that runs on. The default adds no flags and names no file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Advice {
    /// The asker's `--config` and `--data-dir`, as words for a shell.
    flags: Vec<String>,
    /// The flags for `tidegate store`, which does not search for a configuration.
    store_flags: Vec<String>,
    configuration: Configuration,
}

/// What a gateway reads its keys from.
#[derive(Clone, Debug, Default)]
pub(crate) enum Configuration {
    /// No file, or none that is known.
    #[default]
    Defaults,
    Toml(PathBuf),
    /// A mosquitto.conf, and the folder `conf.d` beside it.
    Mosquitto {
        conf_d: PathBuf,
    },
}

impl Advice {
    /// For the gateway that the flags `asked` have selected. A remote one has no use for local paths.
    pub(crate) fn new(asked: &SettingsArgs, admin: &AdminClient) -> Self {
        let AdminClient::Local(socket) = admin else { return Self::default() };
        let started = lookup::started_with(socket).unwrap_or_else(|| asked.clone());
        let flags = flags_of(asked);
        let store_flags = if flags.is_empty() { flags_of(&started) } else { flags.clone() };
        let configuration = match started.config {
            Some(file) if is_mosquitto_conf(&file) => {
                Configuration::Mosquitto { conf_d: file.with_file_name("conf.d") }
            }
            Some(file) => Configuration::Toml(file),
            None => Configuration::Defaults,
        };
        Self { flags, store_flags, configuration }
    }

    /// For the gateway of `status --socket`, a flag that no other command takes.
    pub(crate) fn of_socket(socket: &Path) -> Self {
        let mut asked = lookup::started_with(socket).unwrap_or_default();
        if asked.config.is_none() && socket.ends_with(SOCKET_NAME) {
            asked.data_dir = Some(socket.with_file_name("."));
        }
        Self::new(&asked, &AdminClient::Local(socket.to_owned()))
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Fits the remedy of each rejection.
    pub(crate) fn fit_rejections(&self, rejections: &mut [Refused]) {
        for rejection in rejections {
            rejection.hint = self.remedy(&rejection.text, &rejection.hint);
        }
    }

    /// The `remedy` for a `fault`, in one or more lines. The fault may name the key that is to be changed.
    pub(crate) fn remedy(&self, fault: &str, remedy: &str) -> String {
        let mut out = self.commands(remedy);
        let Configuration::Mosquitto { conf_d } = &self.configuration else { return out };
        let lacks_place = !remedy.is_empty() && !remedy.contains("conf.d/*.toml");
        if lacks_place && (names_key(remedy) || names_key(fault)) {
            out += &format!(
                "\nPut such keys into {}/*.toml, not into the mosquitto.conf.",
                path_word(conf_d, "conf.d")
            );
            // These keys merge an entry with that of the main file.
            for (list, key) in [("bridge", "name"), ("listener", "url")] {
                if remedy.contains(list) {
                    out += &format!(" Repeat the {key} of the [[{list}]] there.");
                }
            }
        }
        out
    }

    /// `sentences` with the flags in their commands. A changed command follows a colon and ends its line, so
    /// that no punctuation is copied with its last word.
    pub(crate) fn commands(&self, sentences: &str) -> String {
        let words = shell::words(sentences);
        let mut lines = Vec::new();
        let mut done = 0;
        for place in shell::commands(&words, |at| begins_command(&words, at)) {
            let clause = words[place.clone()].join(" ");
            let command = clause.trim_end_matches(CLAUSE_ENDS).trim_matches(['(', ')', '`']);
            let parts = shell::words(command);
            let parts: Vec<String> =
                parts.split(|word| *word == "&&").map(|part| self.command(part)).collect();
            let fitted = parts.join(" && ");
            if fitted != command {
                let before = words[done..place.start].join(" ");
                lines.push(format!("{}: {fitted}", before.trim_end_matches(':')));
                done = place.end;
            }
        }
        if done < words.len() {
            lines.push(words[done..].join(" "));
        }
        lines.join("\n")
    }

    /// One command, with the flags if it takes them.
    fn command(&self, words: &[&str]) -> String {
        let dashed = words.iter().position(|word| word.starts_with("'-"));
        let (front, names) = words.split_at(dashed.unwrap_or(words.len()));
        let mut out = front.to_vec();
        if takes_flags(words) {
            let flags = if words.get(1) == Some(&"store") { &self.store_flags } else { &self.flags };
            out.extend(flags.iter().map(String::as_str));
        }
        // The shell removes the quotes, and a client named `--yes` would then be a flag.
        if !names.is_empty() {
            out.push("--");
            out.extend(names);
        }
        out.join(" ")
    }
}

/// A path as a word for a shell in any working directory, or `placeholder` if it cannot be printed.
pub(crate) fn path_word(path: &Path, placeholder: &str) -> String {
    let whole = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    match whole.to_str() {
        Some(text) if !text.contains(is_unprintable) => shell::quoted(text),
        _ => placeholder.to_owned(),
    }
}

fn flags_of(args: &SettingsArgs) -> Vec<String> {
    let config = args.config.iter().map(|file| format!("--config {}", path_word(file, "FILE")));
    let folder = args.data_dir.iter().map(|folder| format!("--data-dir {}", path_word(folder, "DIR")));
    config.chain(folder).collect()
}

fn begins_command(words: &[&str], at: usize) -> bool {
    let Some(before) = words[..at].last() else { return false };
    match words[at] {
        "tidegate" => before.ends_with(':') || before.eq_ignore_ascii_case("run"),
        word => ["(tidegate", "`tidegate"].contains(&word),
    }
}

/// Whether `words` are a whole command line that takes the flags. Advice for another machine, such as
/// `tidegate status at the unpacker`, is none.
fn takes_flags(words: &[&str]) -> bool {
    let line = words.iter().chain(&["--config", "FILE", "--data-dir", "DIR"]);
    words.first() == Some(&"tidegate") && crate::command().try_get_matches_from(line).is_ok()
}

/// Whether `text` names a section or a key of the configuration. Many keys are common words, such as
/// `window`, so one counts only if it is written as a key.
fn names_key(text: &str) -> bool {
    let words = shell::words(text);
    words.iter().enumerate().any(|(at, word)| {
        let name = word.trim_matches(|c: char| c.is_ascii_punctuation());
        let is_toml = word.starts_with('[') || words.get(at + 1) == Some(&"=");
        let is_identifier = name.contains(['.', '_']) && !SHARED_KEYS.contains(&name);
        (is_toml || is_identifier) && name.split('.').all(Settings::is_key)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice() -> Advice {
        Advice {
            flags: vec!["-c /a".into()],
            store_flags: vec!["-c /b".into()],
            configuration: Configuration::Mosquitto { conf_d: "/m/conf.d".into() },
        }
    }

    #[test]
    fn each_command_that_takes_the_flags_gets_them_and_ends_its_line() {
        for (given, fitted) in [
            ("Edit it and run tidegate reload. Or wait.", "Edit it and run: tidegate reload -c /a\nOr wait."),
            ("See the memory (tidegate check).", "See the memory: tidegate check -c /a"),
            (
                "Do: tidegate passwd f u && tidegate reload",
                "Do: tidegate passwd f u && tidegate reload -c /a",
            ),
            ("Do: tidegate why 'a && tidegate reload'", "Do: tidegate why 'a && tidegate reload' -c /a"),
            ("Do: tidegate session end '--yes'", "Do: tidegate session end -c /a -- '--yes'"),
            ("Do: tidegate store acknowledge", "Do: tidegate store acknowledge -c /b"),
        ] {
            assert_eq!(advice().commands(given), fitted);
        }
    }

    #[test]
    fn quotations_and_commands_for_other_machines_stay() {
        for text in [
            "",
            "Run tidegate status at the unpacker. It retries.",
            "To set one up, run tidegate init --unpacker in the datacenter.",
            "Add filter = \"a: tidegate queue purge dc. b\" to it.",
        ] {
            assert_eq!(advice().commands(text), text);
        }
    }

    #[test]
    fn only_our_own_keys_are_sent_to_conf_d() {
        let is_sent = |fault, remedy| advice().remedy(fault, remedy).contains("/m/conf.d/*.toml");
        for remedy in [
            "Raise store.disk_max.",
            "Set allow_anonymous = true.",
            "Add a [[topic_rule]].",
            "Check rate_max.",
        ] {
            assert!(is_sent("", remedy), "{remedy}");
        }
        assert!(is_sent("It exceeds limits.packet_max.", "Raise the limit."));
        for remedy in ["Raise max_queued_messages in mosquitto.conf.", "Add a listener and a password_file."]
        {
            assert!(!is_sent("", remedy), "{remedy}");
        }
    }
}
