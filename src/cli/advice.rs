//! Fits a gateway's advice to whoever asks for it on the command line.
//!
//! The gateway words a remedy once, for its log, JSON and the web UI. Pasted as it is, a command in it would
//! reach the default gateway, or lack the rights. So each command that takes them gets the flags that
//! selected this gateway, and the `sudo` with which it was asked. A command for a remote gateway must not reach
//! the asker's own: a remedy says where to run it, and a further question gets the remote flags.

use std::path::{Path, PathBuf};

use tidegate_files::sudo;
use tidegate_model::rejections::text::is_unprintable;
use tidegate_model::text::remedy::{CommandPlace, Remedy, RemedyStep};
use tidegate_model::text::{name, shell};

use crate::flags::other_file;
use crate::import::direct::is_mosquitto_conf;
use crate::remote::via_upstream::AdminClient;
use crate::text::wrapped;
use crate::{SettingsArgs, lookup};

/// How the asker reaches a gateway, and what that runs on. The default adds no flags and names no file.
#[derive(Clone, Debug, Default)]
pub(crate) struct AdviceFormatter {
    /// The flags with which the asker has selected the gateway, as words for a shell.
    flags: Vec<String>,
    /// The flags for commands that would not find this gateway's configuration by themselves.
    explicit_flags: Vec<String>,
    /// See [`sudo::prefix`].
    sudo: &'static str,
    configuration: GatewayConfigSource,
    /// The name of the gateway, if it is a remote one.
    remote: Option<Box<str>>,
}

/// What a gateway reads its keys from.
#[derive(Clone, Debug, Default)]
pub(crate) enum GatewayConfigSource {
    /// No file, or none that is known.
    #[default]
    Defaults,
    Toml(PathBuf),
    /// A mosquitto.conf, and the folder `conf.d` beside it.
    Mosquitto {
        conf_d: PathBuf,
    },
}

impl AdviceFormatter {
    /// For the gateway that the flags `asked` have selected. A remote one has no use for local paths.
    pub(crate) fn new(asked: &SettingsArgs, admin: &AdminClient) -> Self {
        let socket = match admin {
            AdminClient::Local(socket) => socket,
            AdminClient::Remote(remote) => {
                let flags = remote.flags.clone();
                return Self { flags, remote: Some(name(&remote.gateway.name)), ..Self::default() };
            }
        };

        let started = lookup::started_with(socket).unwrap_or_else(|| asked.clone());
        // Detect a lone `--config` that names another gateway's file: commands that delete refuse it.
        let has_only_other_file = asked.data_dir.is_none() && other_file::differs(asked, &started);
        let flags = flags_of(if has_only_other_file { &started } else { asked });
        let explicit_flags = if flags.is_empty() { flags_of(&started) } else { flags.clone() };
        let configuration = match started.config {
            Some(file) if is_mosquitto_conf(&file) => {
                GatewayConfigSource::Mosquitto { conf_d: file.with_file_name("conf.d") }
            }
            Some(file) => GatewayConfigSource::Toml(file),
            None => GatewayConfigSource::Defaults,
        };
        Self { flags, explicit_flags, sudo: sudo::prefix(), configuration, remote: None }
    }

    /// For the gateway of `status --socket`, a flag that no other command takes.
    pub(crate) fn of_socket(socket: &Path) -> Self {
        let mut asked = lookup::started_with(socket).unwrap_or_default();
        if asked.config.is_none() && socket.ends_with(lookup::SOCKET_NAME) {
            asked.data_dir = Some(socket.with_file_name("."));
        }
        Self::new(&asked, &AdminClient::Local(socket.to_owned()))
    }

    pub(crate) fn configuration(&self) -> &GatewayConfigSource {
        &self.configuration
    }

    /// The sentence that follows all remedies on a mosquitto.conf, since they may name keys of our own.
    pub(crate) fn after_remedies(&self) -> Option<String> {
        let GatewayConfigSource::Mosquitto { conf_d } = &self.configuration else { return None };
        Some(format!("Settings that Mosquitto lacks go into {}/*.toml.", path_word(conf_d, "conf.d")))
    }

    /// `remedy` as lines that are indented by `indent`. Each command has a line of its own, for copying.
    pub(crate) fn remedy(&self, remedy: &Remedy, indent: usize) -> String {
        let steps: Vec<RemedyStep> = remedy.steps().iter().map(|step| self.step(step)).collect();
        let mut out = String::new();
        for paragraph in steps.split_inclusive(|step| step.command.is_some()) {
            let texts: Vec<&str> = paragraph.iter().map(|step| step.text.as_str()).collect();
            let text = texts.join(" ");
            out += &match paragraph.last().and_then(|step| step.command.as_ref()) {
                Some(command) => format!("{}{:indent$}  {command}\n", wrapped(&(text + ":"), indent), ""),
                None => wrapped(&text, indent),
            };
        }
        out
    }

    /// A warning of the log with its commands fitted. Each ends a line, so that no punctuation is copied with it.
    pub(crate) fn commands(&self, warning: &str) -> String {
        let line = |step: &RemedyStep| match self.step(step) {
            RemedyStep { text, command: Some(command), .. } => format!("{text}: {command}"),
            RemedyStep { text, .. } => text,
        };
        Remedy::from_prose(warning).steps().iter().map(line).collect::<Vec<_>>().join("\n")
    }

    /// One command, with the asker's `sudo`, and with the flags if it takes them. If the gateway may be a remote
    /// one, this is only for commands that can ask it. Others belong in a [`remedy`](Self::remedy).
    pub(crate) fn command(&self, words: &[&str]) -> String {
        if self.remote.is_some() {
            return shell::with_flags(words, &self.flags);
        }
        let selecting = shell::with_flags(words, &["--config FILE --data-dir DIR".to_owned()]);
        let flags = if is_own_command(&shell::words(&selecting)) { self.flags_for(words) } else { &[] };
        let sudo = if is_own_command(words) { self.sudo } else { "" };
        format!("{sudo}{}", shell::with_flags(words, flags))
    }

    fn step(&self, step: &RemedyStep) -> RemedyStep {
        let mut step = step.clone();
        if step.place != Some(CommandPlace::Gateway) {
            return step;
        }
        match &self.remote {
            Some(gateway) => step.text += &format!(" (on the gateway {gateway})"),
            None => {
                step.command = step.command.map(|line| shell::map_chain(&line, |words| self.command(words)))
            }
        }
        step
    }

    fn flags_for(&self, command: &[&str]) -> &[String] {
        let is_mosquittos = matches!(self.configuration, GatewayConfigSource::Mosquitto { .. });
        match command {
            // Use the explicit flags: the store command does not search for a configuration.
            [_, "store", ..] => &self.explicit_flags,
            // Use the explicit flags: these commands do not ask another user's gateway for its configuration, and
            // would read the installed one.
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

/// Whether `words` are a whole command line of this program.
fn is_own_command(words: &[&str]) -> bool {
    words.first() == Some(&"tidegate") && crate::command().try_get_matches_from(words).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice() -> AdviceFormatter {
        AdviceFormatter {
            flags: vec!["-c /a".into()],
            sudo: "",
            explicit_flags: vec!["-c /b".into()],
            configuration: GatewayConfigSource::Mosquitto { conf_d: "/m/conf.d".into() },
            remote: None,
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
        let advice = AdviceFormatter { sudo: "sudo ", ..AdviceFormatter::default() };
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

    #[test]
    fn only_a_command_for_this_gateway_is_fitted_to_its_asker() {
        let remedy = Remedy::from("It failed.")
            .run("Ask", "tidegate status")
            .run_elsewhere("There", "tidegate status");
        let there = "There:\n  tidegate status\n";
        assert_eq!(advice().remedy(&remedy, 0), format!("It failed. Ask:\n  tidegate status -c /a\n{there}"));

        let remote = AdviceFormatter { remote: Some("mill".into()), ..advice() };
        assert_eq!(
            remote.remedy(&remedy, 0),
            format!("It failed. Ask (on the gateway mill):\n  tidegate status\n{there}")
        );
    }
}
