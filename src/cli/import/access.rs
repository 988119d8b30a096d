//! Who may connect: anonymous clients, passwords, plugins.
//!
//! tidegate has one password file for all listeners. With `per_listener_settings`, the first password file
//! that a listener names is used, and listeners with a different one are left out.

use tidegate_model::text::counted;
use tidegate_model::text::units::Size;

use super::listener::ListenerError;
use super::report::{ImportReport, LineOutcome};
use super::source::{ConfSection, OptionLine, ParsedConf};
use super::toml::Table;
use super::{ConfigDraft, ImportTarget, PathResolver, listener, passwords, value};

/// The name of the password file that is written beside the configuration.
const PASSWORDS_NAME: &str = "passwords";
/// The name of an empty password file, which replaces the imported one if no listener is carried over.
const NO_USERS_NAME: &str = "no-users";

/// Plugins of the Mosquitto project that decide neither logins nor rights.
const PASSIVE_PLUGINS: [&str; 6] = [
    "mosquitto_add_properties",
    "mosquitto_client_lifetime_stats",
    "mosquitto_connection_state",
    "mosquitto_message_timestamp",
    "mosquitto_payload_size_stats",
    "mosquitto_sparkplug_aware",
];

/// The value of `allow_anonymous_remote`, with which an operator consents to anonymous clients from the
/// network.
const ANYONE_MAY_CONNECT: &str = "yes, anyone who reaches this address may connect";

/// The default of `access.hash_memory_max`.
const HASH_MEMORY_BYTES_DEFAULT: u64 = 48 << 20;

const NO_USERS: &str = "# There are no users yet: tidegate passwd FILE USER\n";

/// The login settings of all listeners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginPolicy {
    listeners: Vec<ListenerPolicy>,
    /// Whether anonymous clients are admitted at the default listener, which is used if the mosquitto.conf
    /// configures none.
    default_anonymous: bool,
    /// Whether a password file was carried over.
    has_passwords: bool,
    /// Whether a listener that admits nobody is kept. A gateway that runs from the mosquitto.conf starts with
    /// such a listener, as Mosquitto does.
    tolerates_closed: bool,
}

/// The login settings of one listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ListenerPolicy {
    anonymous: bool,
    /// Whether the listener has a password file.
    by_password: bool,
    /// Why the listener cannot be imported, if it names another password file than the one that tidegate uses
    /// for all listeners.
    conflict: Option<String>,
}

impl LoginPolicy {
    /// Sets the login keys in the `table` of the listener at `index`, whose TLS keys must be set already.
    /// `is_remote`: other machines can reach it. `by_certificate`: user names come from client certificates.
    ///
    /// # Errors
    /// Why the listener must be left out.
    pub fn write(
        &self,
        index: usize,
        is_remote: bool,
        by_certificate: bool,
        table: &mut Table,
    ) -> Result<(), ListenerError> {
        debug_assert!(index < self.listeners.len(), "each listener of the mosquitto.conf has login settings");
        let policy = self.listeners.get(index).cloned().unwrap_or_default();
        if let Some(why) = policy.conflict {
            return Err(why.into());
        }
        let asks_certificate = table.value("client_cert").is_some_and(|asks| asks.contains("required"));
        if by_certificate {
            table.set("allow_anonymous", false, "each client is named by its certificate");
        } else if policy.anonymous && is_remote && !asks_certificate {
            // Write the explicit consent that tidegate requires for anonymous clients from the network.
            table.set("allow_anonymous_remote", ANYONE_MAY_CONNECT, "");
        } else if policy.anonymous {
            table.set("allow_anonymous", true, "");
        } else if !policy.by_password {
            // Handle a listener without any login, as written for Mosquitto 1.x: since 2.0 it admits nobody.
            let what = "no client could connect: add a password_file, or allow_anonymous true";
            if !self.tolerates_closed {
                return Err(what.into());
            }
            // Leave the listener out: the single password file would let other listeners' users in here.
            if self.has_passwords {
                return Err(ListenerError::harmless(what));
            }
            table.set("allow_anonymous", false, "");
        } else if !self.has_passwords {
            return Err("its clients need passwords, and its password file is not carried over".into());
        } else {
            table.set("allow_anonymous", false, "");
        }
        Ok(())
    }

    /// Writes the loopback listener, used when no listener is given or none is left. In the second case
    /// (`is_fallback`) it rejects anonymous clients. Without users it gets an empty password file, so no
    /// client can log in until some are added.
    pub(crate) fn write_for_loopback(
        &self,
        is_fallback: bool,
        paths: &PathResolver<'_>,
        draft: &mut ConfigDraft,
        report: &mut ImportReport,
    ) {
        let anonymous = self.default_anonymous && !is_fallback;
        let mut table = Table::element("listener");
        table.set("url", "mqtt://localhost:1883", "the default of Mosquitto");
        table.set("allow_anonymous", anonymous, "");
        draft.listeners.push(table);
        let needs_empty_password_file = is_fallback || !(self.has_passwords || self.tolerates_closed);
        if anonymous || !needs_empty_password_file {
            return;
        }
        // Choose an empty password file that locks out the imported users too: the listeners may have been left
        // out because a plugin that restricted these users is missing.
        let name = if self.has_passwords { NO_USERS_NAME } else { PASSWORDS_NAME };
        // Add the empty file to the output. Without an output folder, the user must create it before the start.
        let _unwritten = draft.secret(name, NO_USERS);
        draft.access.set("password_file", name, "");
        if draft.target == ImportTarget::Memory {
            let text = "no client could connect: add one, or allow_anonymous true";
            return report.record_for_file(
                &paths.main_name(),
                "password_file (not given)",
                LineOutcome::Dropped,
                text,
            );
        }
        let text = format!(
            "nobody may connect to mqtt://127.0.0.1:1883 before there are users: tidegate passwd {name} USER"
        );
        report.record_for_file(&paths.main_name(), "password_file (not given)", LineOutcome::Differs, text);
    }
}

/// Writes the login keys of `[access]`, and returns the login settings of each listener.
pub fn access(
    source: &ParsedConf,
    paths: &PathResolver<'_>,
    draft: &mut ConfigDraft,
    report: &mut ImportReport,
) -> LoginPolicy {
    let mut access = AccessConverter { source, paths, draft, report };
    access.plugins();
    access.report_id_prefixes();
    let anonymous = access.anonymous();
    let given = source.security.get("allow_anonymous");
    let default_anonymous = given.is_none_or(|line| value::boolean(&line.value) == Ok(true));
    let mut policy = LoginPolicy { default_anonymous, ..LoginPolicy::default() };
    let passwords = access.common_password_file();
    for (section, anonymous) in access.scopes().into_iter().zip(anonymous) {
        let own = section.get("password_file");
        let other = passwords.filter(|chosen| own.is_some_and(|own| own.value != chosen.value));
        let conflict = other.map(|chosen| {
            format!(
                "it has another password_file than {}, and there is one for all listeners; use the same one",
                access.report.place(chosen.id)
            )
        });
        policy.listeners.push(ListenerPolicy { anonymous, by_password: own.is_some(), conflict });
    }
    access.passwords(passwords);
    policy.tolerates_closed = draft.target == ImportTarget::Memory;
    policy.has_passwords = draft.access.value("password_file").is_some();
    draft.access.set("sessions", "of-anyone", "as in Mosquitto, the client ID alone selects a session");
    policy
}

struct AccessConverter<'a, 'r> {
    source: &'a ParsedConf,
    paths: &'r PathResolver<'r>,
    draft: &'r mut ConfigDraft,
    report: &'r mut ImportReport,
}

impl<'a> AccessConverter<'a, '_> {
    /// For each listener, the section that holds its settings about access.
    fn scopes(&self) -> Vec<&'a ConfSection> {
        self.source.listeners.iter().map(|listener| self.source.access_of(listener)).collect()
    }

    /// Reports that Mosquitto's plugins are not loaded. A plugin outside [`PASSIVE_PLUGINS`] may restrict
    /// logins or topics, as Dynamic Security does, so its line keeps the gateway from starting.
    fn plugins(&mut self) {
        let lines = self.source.access_sections().flat_map(ConfSection::lines);
        for line in lines.filter(|line| matches!(line.name, "plugin" | "global_plugin" | "plugin_use")) {
            let file = line.value.rsplit(['/', '\\']).next().unwrap_or_default();
            match PASSIVE_PLUGINS.contains(&file.trim_end_matches(".so")) {
                true => self.report.dropped(line.id, "plugins are not loaded"),
                false => self.report.lost(
                    line.id,
                    "plugins are not loaded, and this one may decide who can do what; put its users into a \
                     password_file and its rules into an acl_file, then remove the line",
                ),
            }
        }
    }

    /// Reports the `auto_id_prefix` options. tidegate's prefix for assigned client IDs is fixed.
    fn report_id_prefixes(&mut self) {
        let lines = self.source.access_sections().flat_map(ConfSection::lines);
        for line in lines.filter(|line| line.name.ends_with("auto_id_prefix")) {
            let what = "assigned client IDs begin with auto-";
            match line.value == "auto-" {
                true => self.report.same(line.id, what),
                false => self.report.ignored(line.id, what),
            }
        }
    }

    /// For each listener, whether it admits anonymous clients. `listener_allow_anonymous` overrides
    /// `allow_anonymous`. Also reports the lines of both options.
    fn anonymous(&mut self) -> Vec<bool> {
        let is_local_only = listener::is_local_only(self.source);
        let mut is_given = self.source.listeners.is_empty();
        let mut is_general_used = is_given || self.source.per_listener;
        let mut found = Vec::new();
        let general = self.source.security.get("allow_anonymous");
        if let Some(line) = general {
            is_given = true;
            if self.source.per_listener {
                self.report.same(line.id, "it has no effect: per_listener_settings is true");
            }
        }
        let scopes = self.scopes();
        for (section, scope) in self.source.listeners.iter().zip(scopes) {
            let line = section.get("listener_allow_anonymous").or_else(|| scope.get("allow_anonymous"));
            let given = line.map(|line| (line, value::boolean(&line.value)));
            is_general_used |= section.get("listener_allow_anonymous").is_none();
            found.push(match given {
                Some((line, Ok(anonymous))) => {
                    self.report.carried(line.id, format!("allow_anonymous = {anonymous} for its listeners"));
                    anonymous
                }
                Some((line, Err(what))) => {
                    self.report.lost(line.id, what);
                    false
                }
                // By default Mosquitto 2 admits anonymous clients only in its local-only mode.
                None => is_local_only,
            });
            is_given |= line.is_some();
        }
        if !is_general_used && let Some(line) = general {
            self.report.same(line.id, "it has no effect: every listener says listener_allow_anonymous");
        }
        if self.source.listeners.is_empty()
            && let Some(line) = general
        {
            match value::boolean(&line.value) {
                Ok(_) => self.report.carried(line.id, "for the default listener"),
                Err(what) => self.report.lost(line.id, what),
            }
        }
        if !is_given && !is_local_only {
            let text = "false, as in Mosquitto 2; before 2.0 the default was true";
            self.report.record_for_file(
                &self.paths.main_name(),
                "allow_anonymous (not given)",
                LineOutcome::Carried,
                text,
            );
        }
        found
    }

    /// The first `password_file` line that a listener uses. tidegate applies that file to all listeners.
    fn common_password_file(&self) -> Option<&'a OptionLine> {
        if self.source.listeners.is_empty() {
            return self.source.security.get("password_file");
        }
        self.scopes().into_iter().find_map(|section| section.get("password_file"))
    }

    /// Imports the password file that the line `chosen` names, and sets `access.password_file`.
    fn passwords(&mut self, chosen: Option<&OptionLine>) {
        // Give every `password_file` line an outcome in the report, also one that is not used.
        for line in self.source.access_sections().filter_map(|section| section.get("password_file")) {
            match chosen.is_some_and(|chosen| chosen.value == line.value) {
                true => self.report.carried(line.id, ""),
                false => self.report.same(line.id, ""),
            }
        }
        let Some(line) = chosen else { return };
        let Some((name, text)) = self.paths.read(line, |files, path| files.read_passwords(path), self.report)
        else {
            return;
        };
        let converted = passwords::convert(&name, &text, self.report);
        let users = converted.lines.iter().filter_map(|(line, _)| line.split_once(':'));
        self.draft.users = users.map(|(user, _)| user.to_owned()).collect();
        // Raise `access.hash_memory_max` if verifying an Argon2 hash needs more memory than its default.
        if converted.memory > HASH_MEMORY_BYTES_DEFAULT {
            let memory = Size(converted.memory.next_multiple_of(1 << 20)).to_string();
            self.draft.access.set(
                "hash_memory_max",
                memory,
                "the memory of the most expensive password hash",
            );
        }
        let file = match self.draft.target {
            // Use the original file in place if it has no invalid lines: tidegate reads Mosquitto's format.
            ImportTarget::Text | ImportTarget::Memory if converted.is_whole => Some(name),
            _ => self.draft.converted(PASSWORDS_NAME, &name, &converted.lines),
        };
        let Some(file) = file else {
            let what = "the file has lines that cannot be carried over: use --output DIR, which writes \
                        one without them";
            return self.report.dropped(line.id, what);
        };
        self.report.carried(
            line.id,
            format!(
                "access.password_file = \"{file}\", {}",
                counted(converted.lines.len() as u64, "user", "users")
            ),
        );
        self.draft.access.set("password_file", file, self.report.origin(line));
    }
}
