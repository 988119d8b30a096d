//! Fits a gateway's advice to whoever asks for it on the command line.
//!
//! The gateway words a remedy once, for its log, JSON and the web UI. Pasted as it is, a command in it would
//! reach the default gateway, or lack the rights. So each command that takes them gets the flags that
//! selected this gateway, and the `sudo` with which it was asked.

use std::path::{Path, PathBuf};

use tidegate_admin::report::refused::Refused;
use tidegate_files::sudo;
use tidegate_model::refusals::text::is_unprintable;
use tidegate_model::text::shell::{self, CLAUSE_ENDS};

use crate::import::direct::is_mosquitto_conf;
use crate::remote::via_upstream::AdminClient;
use crate::{SettingsArgs, lookup};

/// The name of the admin socket in the data folder, unless `admin.socket` is set.
const SOCKET_NAME: &str = "admin.sock";

/// How the asker reaches a gateway, and what that runs on. The default adds no flags and names no file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Advice {
    /// The asker's `--config` and `--data-dir`, as words for a shell.
    flags: Vec<String>,
    /// The flags for commands that would not find this gateway's configuration by themselves.
    explicit_flags: Vec<String>,
    /// See [`sudo::prefix`].
    sudo: &'static str,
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
        let explicit_flags = if flags.is_empty() { flags_of(&started) } else { flags.clone() };
        let configuration = match started.config {
            Some(file) if is_mosquitto_conf(&file) => {
                Configuration::Mosquitto { conf_d: file.with_file_name("conf.d") }
            }
            Some(file) => Configuration::Toml(file),
            None => Configuration::Defaults,
        };
        Self { flags, explicit_flags, sudo: sudo::prefix(), configuration }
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
            rejection.hint = self.commands(&rejection.hint);
        }
    }

    /// The sentence that follows all remedies on a mosquitto.conf, since they may name keys of our own.
    pub(crate) fn after_remedies(&self) -> Option<String> {
        let Configuration::Mosquitto { conf_d } = &self.configuration else { return None };
        Some(format!("Settings that Mosquitto lacks go into {}/*.toml.", path_word(conf_d, "conf.d")))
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

    /// One command, with the asker's `sudo`, and with the flags if it takes them.
    pub(crate) fn command(&self, words: &[&str]) -> String {
        let dashed = words.iter().position(|word| word.starts_with("'-"));
        let (front, names) = words.split_at(dashed.unwrap_or(words.len()));
        let mut out = front.to_vec();
        if is_local_command(&[words, &["--config", "FILE", "--data-dir", "DIR"]].concat()) {
            out.extend(self.flags_for(words).iter().map(String::as_str));
        }
        // The shell removes the quotes, and a client named `--yes` would then be a flag.
        if !names.is_empty() {
            out.push("--");
            out.extend(names);
        }
        let sudo = if is_local_command(words) { self.sudo } else { "" };
        format!("{sudo}{}", out.join(" "))
    }

    fn flags_for(&self, command: &[&str]) -> &[String] {
        let is_mosquittos = matches!(self.configuration, Configuration::Mosquitto { .. });
        match command {
            // It does not search for a configuration.
            [_, "store", ..] => &self.explicit_flags,
            // These do not ask another user's gateway, and would read the installed configuration.
            [_, "check" | "cert", ..] | [_, "bridge", "test", ..] if is_mosquittos => &self.explicit_flags,
            _ => &self.flags,
        }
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

/// Whether `words` are a whole command line. Advice for another machine, such as
/// `tidegate status at the unpacker`, is none.
fn is_local_command(words: &[&str]) -> bool {
    words.first() == Some(&"tidegate") && crate::command().try_get_matches_from(words).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice() -> Advice {
        Advice {
            flags: vec!["-c /a".into()],
            sudo: "",
            explicit_flags: vec!["-c /b".into()],
            configuration: Configuration::Mosquitto { conf_d: "/m/conf.d".into() },
        }
    }

    #[test]
    fn each_command_that_takes_the_flags_gets_them_and_ends_its_line() {
        for (given, fitted) in [
            ("Edit it and run tidegate reload. Or wait.", "Edit it and run: tidegate reload -c /a\nOr wait."),
            ("See the memory (tidegate check).", "See the memory: tidegate check -c /b"),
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
    fn each_local_command_gets_the_askers_sudo() {
        let advice = Advice { sudo: "sudo ", ..Advice::default() };
        assert_eq!(
            advice.commands("Do: tidegate passwd f 'a && b' && tidegate reload"),
            "Do: sudo tidegate passwd f 'a && b' && sudo tidegate reload"
        );
        for text in
            ["Run tidegate status at the unpacker.", "Do: tidegate log | less", "Do: sudo tidegate open"]
        {
            assert_eq!(advice.commands(text), text);
        }
    }
}
