//! The files as Mosquitto reads them: lines, included folders, and which listener or bridge a line belongs
//! to.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use tidegate_files::text;
use tidegate_settings::nearest;

use super::options::{self, OptionScope, OptionSupport};
use super::report::{ImportReport, LineId, LineOutcome, SourceLine};
use super::{FileSource, ImportError, value};

/// The most option lines in all files together.
const LINES_MAX: usize = 200_000;

/// A line of a mosquitto.conf that sets an option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OptionLine {
    /// Identifies this line's entry in the import report.
    pub id: LineId,
    /// The option's canonical name.
    pub name: &'static str,
    /// The rest of the line, without white space at its ends.
    pub value: String,
}

/// The options of the broker, of a listener or of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfSection {
    /// The `listener` or `connection` line that begins the section. The default listener has none.
    pub head: Option<OptionLine>,
    lines: Vec<OptionLine>,
    /// Whether this is a local-only default listener, which lines copied into it must not open to the
    /// network.
    is_kept_local: bool,
}

impl ConfSection {
    fn of(head: OptionLine) -> Self {
        Self { head: Some(head), ..Self::default() }
    }

    /// The last line that gives the option `name`.
    pub fn get(&self, name: &str) -> Option<&OptionLine> {
        self.lines.iter().rfind(|line| line.name == name)
    }

    /// All lines of an option that may be repeated.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a OptionLine> {
        self.lines.iter().filter(move |line| line.name == name)
    }

    /// Whether Mosquitto opens this listener. The default listener, which has no `listener` line, is opened
    /// only by an option such as `port` or `certfile`.
    pub fn opens(&self) -> bool {
        self.head.is_some() || (!self.is_kept_local && self.lines.iter().any(opens))
    }

    pub fn lines(&self) -> &[OptionLine] {
        &self.lines
    }

    /// Copies a line from another section, unless its option is already given and cannot be repeated. The
    /// copy does not open a default listener to the network.
    pub fn add_unless_given(&mut self, line: &OptionLine) {
        if REPEATED.contains(&line.name) || self.get(line.name).is_none() {
            self.is_kept_local |= !self.opens();
            self.lines.push(line.clone());
        }
    }
}

/// A mosquitto.conf line that loads a plugin, and the plugin's options that follow it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginConfig {
    pub head: OptionLine,
    /// The plugin's option lines, each with its name without the prefix `plugin_opt_`.
    options: Vec<(String, OptionLine)>,
}

impl PluginConfig {
    /// The name that `plugin_load` gives the plugin, and to which `plugin_use` refers.
    pub fn name(&self) -> Option<&str> {
        let name = self.head.value.split_whitespace().next();
        if self.head.name == "plugin_load" { name } else { None }
    }

    /// The name of the plugin's library, without its folder and `.so`.
    pub fn file_name(&self) -> &str {
        let file = self.head.value.rsplit(['/', '\\', ' ', '\t']).next().unwrap_or_default();
        file.trim_end_matches(".so")
    }

    /// The lines that give the plugin's option `name`, ignoring case.
    pub fn lines_of(&self, name: &str) -> impl Iterator<Item = &OptionLine> {
        self.options.iter().filter(move |(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, line)| line)
    }

    /// The last of those lines, which is the one that counts.
    pub fn option(&self, name: &str) -> Option<&OptionLine> {
        self.lines_of(name).last()
    }
}

/// The lines of a mosquitto.conf and its included files, grouped into sections in the order of reading.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParsedConf {
    /// The options for the whole broker.
    pub general: ConfSection,
    /// The access options that all listeners share.
    pub security: ConfSection,
    /// The listeners. With `per_listener`, each section includes its own access options.
    pub listeners: Vec<ConfSection>,
    pub bridges: Vec<ConfSection>,
    /// Whether each listener has its own access options, as with `per_listener_settings true`.
    pub per_listener: bool,
    /// The loaded plugins. Their lines are in the sections too.
    pub plugins: Vec<PluginConfig>,
    /// The plugin that keeps Mosquitto's data in SQLite.
    pub sqlite: Option<PluginConfig>,
    default_listener: Option<usize>,
}

/// Options whose mere presence makes Mosquitto open its default listener (the one without a `listener` line)
/// to the network.
const OPENING: [&str; 20] = [
    "bind_address",
    "bind_interface",
    "cafile",
    "capath",
    "certfile",
    "ciphers",
    "ciphers_tls1.3",
    "crlfile",
    "dhparamfile",
    "keyfile",
    "mount_point",
    "password_file",
    "plugin",
    "plugin_use",
    "port",
    "psk_file",
    "psk_hint",
    "socket_domain",
    "tls_engine",
    "tls_engine_kpass_sha1",
];
/// Options that make Mosquitto open its default listener to the network, unless they have the default value
/// listed here.
const OPENING_UNLESS: [(&str, &str); 8] = [
    ("allow_zero_length_clientid", "true"),
    ("max_connections", "-1"),
    ("max_qos", "2"),
    ("protocol", "mqtt"),
    ("require_certificate", "false"),
    ("use_identity_as_username", "false"),
    ("use_subject_as_username", "false"),
    ("use_username_as_clientid", "false"),
];

fn opens(line: &OptionLine) -> bool {
    let value = line.value.split_whitespace().next().unwrap_or_default();
    OPENING.contains(&line.name)
        || OPENING_UNLESS.iter().any(|(name, default)| line.name == *name && value != *default)
}

/// Mosquitto's options whose repeated lines add up, instead of overriding each other.
const REPEATED: [&str; 9] = [
    "global_plugin",
    "include_dir",
    "log_dest",
    "log_type",
    "plugin",
    "plugin_load",
    "plugin_use",
    "topic",
    "websockets_origin",
];

/// Reads the file and what it includes.
///
/// # Errors
/// When a file or folder cannot be read.
pub fn read(
    main: &Path,
    files: &dyn FileSource,
    report: &mut ImportReport,
) -> Result<ParsedConf, ImportError> {
    let mut source = ParsedConf::default();
    let mut reader = ConfParser { main, files, report, lines: 0, read: BTreeSet::new() };
    reader.file(main, &mut source, true)?;
    source.close_default(report);
    Ok(source)
}

struct ConfParser<'a> {
    main: &'a Path,
    files: &'a dyn FileSource,
    report: &'a mut ImportReport,
    lines: usize,
    /// Files that were read; none is read twice, whatever includes it.
    read: BTreeSet<PathBuf>,
}

/// The indices of the listener and the bridge to which the next lines belong. Each file starts with none.
#[derive(Default)]
struct CurrentSections {
    listener: Option<usize>,
    bridge: Option<usize>,
}

impl ConfParser<'_> {
    /// Reads the options of one configuration file into `source`. `is_main`: it is the mosquitto.conf itself,
    /// and not an included file.
    fn file(&mut self, path: &Path, source: &mut ParsedConf, is_main: bool) -> Result<(), ImportError> {
        let name = path.display().to_string();
        self.read.insert(path.to_owned());
        let text = self
            .files
            .read_conf(path)
            .map_err(|error| ImportError { place: name.clone(), what: error.to_string() })?;
        if text.trim().is_empty() {
            let what = "the file is empty, so the defaults apply: was it lost in a copy?";
            self.report.record_for_file(&name, "(nothing)", LineOutcome::Differs, what);
        }
        let mut current = CurrentSections::default();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            self.lines += 1;
            if self.lines > LINES_MAX {
                let what = format!("there are more than {LINES_MAX} lines; this cannot be a configuration");
                return Err(ImportError { place: name, what });
            }
            let place = SourceLine { file: name.clone(), line: number };
            self.line(place, line, source, &mut current, is_main)?;
        }
        Ok(())
    }

    /// Parses one option line, and adds it to its section of `source`. Reports the line's outcome if the
    /// table of options settles it. Options marked `Depends` are reported later, when they are converted.
    fn line(
        &mut self,
        place: SourceLine,
        text: &str,
        source: &mut ParsedConf,
        current: &mut CurrentSections,
        is_main: bool,
    ) -> Result<(), ImportError> {
        let (option, value) = text.split_once([' ', '\t']).unwrap_or((text, ""));
        let id = self.report.line(place, &value::shown(option));
        // Report invisible characters in the value, as from pasted text: the editor does not show them.
        if let Some(unseen) = text::unseen(value) {
            self.report.differs(id, unseen);
        }
        let Some(known) = options::find(options::canonical(option)) else {
            self.unknown(id, option);
            return Ok(());
        };
        let line = OptionLine { id, name: known.name, value: value.trim().to_owned() };
        match known.support {
            OptionSupport::Depends if line.name == "include_dir" => {
                return self.include(&line, source, is_main);
            }
            OptionSupport::Depends => {}
            OptionSupport::Same(text) => self.report.same(id, text),
            OptionSupport::Always(LineOutcome::Differs, text) => self.report.ignored(id, text),
            OptionSupport::Always(outcome, text) => self.report.record(id, outcome, text),
            OptionSupport::Bool(fixed_value, outcome, text) => match value::boolean(&line.value) {
                Ok(given) if given == fixed_value => self.report.same(id, "tidegate does the same"),
                Ok(_) if outcome == LineOutcome::Differs => self.report.ignored(id, text),
                Ok(_) => self.report.record(id, outcome, text),
                Err(what) => self.report.record(id, outcome.max(LineOutcome::Dropped), what),
            },
        }
        source.record_plugin(option, &line);
        self.add_to_its_section(line, known.scope, source, current);
        Ok(())
    }

    /// Reports an option that Mosquitto does not have, and suggests a similar name.
    fn unknown(&mut self, id: LineId, option: &str) {
        let near = nearest(option, options::names());
        let text = match near {
            Some(near) => format!("Mosquitto has no such option; is \"{near}\" meant?"),
            None => "Mosquitto has no such option; remove the line".into(),
        };
        let text = text::deceptive(option).map_or(text.clone(), |unseen| format!("{text}; {unseen}"));
        // Make the unknown option fatal, as Mosquitto does: the line may be meant to protect something.
        self.report.lost(id, text);
    }

    /// Reads the `.conf` files in the folder of an `include_dir` line, each at most once.
    fn include(
        &mut self,
        line: &OptionLine,
        source: &mut ParsedConf,
        is_main: bool,
    ) -> Result<(), ImportError> {
        if !is_main {
            self.report.same(line.id, "Mosquitto ignores it outside the main file");
            return Ok(());
        }
        let folder = match value::string(&line.value) {
            Ok(folder) => self.main.parent().unwrap_or(Path::new("")).join(folder),
            Err(what) => {
                self.report.lost(line.id, what);
                return Ok(());
            }
        };
        let place = self.report.place(line.id).to_string();
        let names = self.files.list(&folder).map_err(|what| ImportError {
            place: format!("{place}: include_dir"),
            what: format!("{}: {what}", folder.display()),
        })?;
        // Set aside files that were already read: `include_dir` may name the main file's folder, or one twice.
        let (already_read, included): (Vec<_>, Vec<_>) =
            in_order(names).into_iter().partition(|path| self.read.contains(path));
        let mut text = match included.len() {
            0 if already_read.is_empty() => format!("{} holds no file that ends in .conf", folder.display()),
            0 => "no file was read".into(),
            1 => "one file was read".into(),
            count => format!("{count} files were read"),
        };
        for path in already_read {
            text += &format!("; {} was read before, and is not read a second time", path.display());
        }
        self.report.carried(line.id, text);
        for path in included {
            self.file(&path, source, false)?;
        }
        Ok(())
    }

    /// Adds `line` to the section that Mosquitto applies it to. A `listener` or `connection` line begins a
    /// new section, which becomes the `current` one.
    fn add_to_its_section(
        &mut self,
        line: OptionLine,
        scope: OptionScope,
        source: &mut ParsedConf,
        current: &mut CurrentSections,
    ) {
        match (scope, line.name) {
            (_, "per_listener_settings") => {
                match value::boolean(&line.value) {
                    // Reject it after access lines: those were stored as common ones, and would protect no listener.
                    Ok(true) if !source.security.lines.is_empty() => {
                        self.report.lost(line.id, "move it before all other lines about access");
                    }
                    Ok(value) => {
                        source.per_listener = value;
                        self.report.carried(line.id, "");
                    }
                    Err(what) => self.report.lost(line.id, what),
                }
                self.add(&mut source.general, line);
            }
            (_, "listener") => {
                source.listeners.push(ConfSection::of(line));
                current.listener = Some(source.listeners.len() - 1);
            }
            (_, "connection") => {
                source.bridges.push(ConfSection::of(line));
                current.bridge = Some(source.bridges.len() - 1);
            }
            // Apply these two options to the default listener, even after a `listener` line, as Mosquitto does.
            (_, "port" | "bind_address") => {
                let at = source.default_listener();
                current.listener = Some(at);
                self.add(&mut source.listeners[at], line);
            }
            (OptionScope::General, _) => self.add(&mut source.general, line),
            (OptionScope::Security, _) if !source.per_listener => self.add(&mut source.security, line),
            (OptionScope::Security | OptionScope::Listener, _) => {
                let at = *current.listener.get_or_insert_with(|| source.default_listener());
                self.add(&mut source.listeners[at], line);
            }
            (OptionScope::Bridge, _) => match current.bridge {
                Some(at) => self.add(&mut source.bridges[at], line),
                None => self.report.lost(line.id, "move it behind a `connection` line of its file"),
            },
        }
    }

    /// Appends `line` to `section`. Unless its option may be repeated, an earlier line with that option is
    /// removed and reported as overridden.
    fn add(&mut self, section: &mut ConfSection, line: OptionLine) {
        if !REPEATED.contains(&line.name) && !line.name.ends_with('*') {
            let place = self.report.place(line.id).to_string();
            for at in (0..section.lines.len()).rev() {
                if section.lines[at].name == line.name {
                    let old = section.lines.remove(at);
                    self.report.void(old.id, format!("{place} overrides it"));
                }
            }
        }
        section.lines.push(line);
    }
}

impl ParsedConf {
    /// The section with a listener's options about access.
    pub fn access_of<'a>(&'a self, listener: &'a ConfSection) -> &'a ConfSection {
        if self.per_listener { listener } else { &self.security }
    }

    /// All sections that may have options about access.
    pub fn access_sections(&self) -> impl Iterator<Item = &ConfSection> {
        [&self.general, &self.security].into_iter().chain(&self.listeners)
    }

    /// Takes a line out of its section.
    pub fn remove(&mut self, id: LineId) {
        for section in [&mut self.general, &mut self.security].into_iter().chain(&mut self.listeners) {
            section.lines.retain(|line| line.id != id);
        }
    }

    /// Moves the shared access options into each listener's section, so that a single listener can then get
    /// its own password or ACL file.
    pub fn give_access_to_listeners(&mut self, report: &mut ImportReport) {
        self.per_listener = true;
        for line in std::mem::take(&mut self.security.lines) {
            report.same(line.id, "");
            for listener in &mut self.listeners {
                listener.add_unless_given(&line);
            }
        }
    }

    /// Records a line that loads a plugin, or adds a plugin option to the most recently loaded plugin.
    /// `option` is the name as the file spells it.
    fn record_plugin(&mut self, option: &str, line: &OptionLine) {
        if matches!(line.name, "plugin" | "global_plugin" | "plugin_load") {
            self.plugins.push(PluginConfig { head: line.clone(), options: Vec::new() });
        } else if let Some(name) = option.strip_prefix("plugin_opt_").or(option.strip_prefix("auth_opt_"))
            && let Some(plugin) = self.plugins.last_mut()
        {
            plugin.options.push((name.to_owned(), line.clone()));
        }
    }

    fn default_listener(&mut self) -> usize {
        *self.default_listener.get_or_insert_with(|| {
            self.listeners.push(ConfSection::default());
            self.listeners.len() - 1
        })
    }

    /// Removes a default listener that Mosquitto would not open, if the file opens another listener. Such a
    /// section arises when a listener's option comes before the first `listener` line.
    fn close_default(&mut self, report: &mut ImportReport) {
        let Some(at) = self.default_listener else { return };
        if self.listeners[at].opens() || !self.listeners.iter().any(ConfSection::opens) {
            return;
        }
        for line in self.listeners.remove(at).lines {
            report.void(line.id, "it comes before the first listener, where it has no effect in Mosquitto");
        }
        self.default_listener = None;
    }
}

/// The files to include, in the order in which Mosquitto reads them.
fn in_order(names: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut names: Vec<_> = names
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "conf"))
        .collect();
    // Build Mosquitto's sort key: letter by letter, first in upper case and then as written. So `_`, which lies
    // between the cases in ASCII, sorts after all letters.
    let key = |path: &PathBuf| -> Vec<(u8, u8)> {
        let name = path.file_name().unwrap_or_default().as_bytes();
        name.iter().map(|byte| (byte.to_ascii_uppercase(), *byte)).collect()
    };
    names.sort_by_cached_key(key);
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn included_files_come_in_alphabetical_order_upper_case_first() {
        let names = ["_b", "b", "aa", "01", "a", "B", "00", "Ab", "a-b", "AA", "[", "~", "aB", "ab"];
        let paths = names.iter().map(|name| format!("{name}.conf").into());
        let sorted = in_order(paths.chain(["x.conf.bak", "conf", "x.CONF"].map(PathBuf::from)).collect());
        let sorted: Vec<_> = sorted.iter().map(|path| path.file_stem().unwrap().to_str().unwrap()).collect();
        let expected = ["00", "01", "AA", "Ab", "a-b", "a", "aa", "aB", "ab", "B", "b", "[", "_b", "~"];
        assert_eq!(sorted, expected, "as Mosquitto 2.0.11 says that it reads them");
    }
}
