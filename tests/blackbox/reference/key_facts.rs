//! What the code decides about a key, found by trying it: whether it is required, which values it takes, and
//! whether a reload applies it. No list here repeats a decision, so the reference cannot drift from the code.

use tempfile::TempDir;
use tidegate_driver::ReloadContext;
use tidegate_settings::{Environment, FlagOverrides, Settings, SettingsError, load};
use toml_edit::{DocumentMut, Item, Table, Value};

use super::read;

/// Each section that has required keys. It loads, so a key that it lacks is optional.
const REQUIRED_KEYS: &str = r#"
[[listener]]
url = "mqtt://localhost"
[[topic_rule]]
filter = "a/#"
[[backlog]]
name = "card"
file = "{folder}/backlog.db"
[[queue_rule]]
client = "a"
[[queue_def]]
name = "a"
[[bridge]]
name = "a"
url = "mqtt://localhost:1"
client_id = "a"
[bridge.pack]
topic = "a/pack"
[bridge.budget]
bytes = "20MB"
[[bridge.out]]
filter = "a/#"
[[bridge.in]]
filter = "b/#"
[[bridge]]
name = "b"
client_id = "b"
[[bridge.upstream]]
name = "a"
url = "mqtt://localhost:2"
[[bridge.out]]
filter = "c/#"
[[unpack]]
filter = "+/pack"
[presence]
[[delivery_report]]
filter = "a/commands"
topic = "reports"
[[expect]]
user = "a"
within = "1m"
"#;

const SPECIAL_CHANGES: &str = "tests/blackbox/reference/key_changes.toml";
/// Values that are out of range for a count or size, a duration, a volume, and a choice of words.
const OUT_OF_RANGE: [&str; 5] = ["9223372036854775807", "0", "'100000d'", "'1B'", "'?'"];
/// The words that some keys take instead of a number.
const WORDS: [&str; 3] = ["unlimited", "never", "auto"];

/// What the reference says about a key beside its comment.
pub struct Facts {
    /// Its section is refused without it.
    pub is_required: bool,
    /// Its range, or its words in backticks. Empty if it has neither.
    pub values: String,
    /// A reload applies a change of it.
    pub reloads: bool,
}

/// Loads variants of two configurations: the smallest, and the one with every key.
pub struct Trials {
    folder: TempDir,
    required_keys: DocumentMut,
    every_key: DocumentMut,
    /// The settings of `every_key`.
    running: Settings,
    /// Changes of `every_key` for the keys that need a special one.
    special_changes: DocumentMut,
}

impl Trials {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let required_keys = REQUIRED_KEYS.parse().unwrap();
        let every_key: DocumentMut = read("tests/released/every-key.toml").parse().unwrap();
        let special_changes = read(SPECIAL_CHANGES).parse().unwrap();

        settings_of(REQUIRED_KEYS, &folder).expect("no other key is required");
        let running = settings_of(&every_key.to_string(), &folder).unwrap();
        Self { folder, required_keys, every_key, running, special_changes }
    }

    /// `name` is dotted, as in `bridge.out.filter`. `example` is a value of that key, in TOML.
    pub fn facts(&self, name: &str, example: &str) -> Facts {
        let values = self.values(name);

        let changed = self.special_change(name).or_else(|| self.small_change(name, example, &values));
        let changed = changed.unwrap_or_else(|| panic!("`{name}` needs a line in {SPECIAL_CHANGES}"));
        let mut sections = ReloadContext::needs_restart(&self.running, &changed);
        let reloads = sections.is_empty();

        // Whatever else has changed, a reload names the key only if it needs a restart.
        sections.extend(ReloadContext::needs_restart(&self.running, &Settings::default()));
        assert_eq!(ReloadContext::is_restart_key(name, &sections), !reloads, "{name}");

        Facts { is_required: self.is_required(name), values, reloads }
    }

    fn is_required(&self, name: &str) -> bool {
        let (section, key) = name.rsplit_once('.').unwrap();
        let mut document = self.required_keys.clone();
        let removed = table_of(&mut document, section, key).and_then(|table| table.remove(key));
        removed.is_some() && settings_of(&document.to_string(), &self.folder).is_err()
    }

    /// The range or the words that the key's own error names.
    fn values(&self, name: &str) -> String {
        let (_, key) = name.rsplit_once('.').unwrap();
        let own_error = |value: &str| self.with(name, Some(value)).err().filter(|it| it.key.ends_with(key));
        let expectation = |value: &str| expected(&own_error(value)?.what);
        let Some(values) = OUT_OF_RANGE.into_iter().find_map(expectation) else { return String::new() };
        if values.starts_with('"') {
            return values.replace('"', "`");
        }

        let range = values.replace(&format!("to {}", u64::MAX), "or more");
        // Some durations take zero, which turns their feature off, although their range begins higher.
        let zero = (!range.starts_with('0')).then_some("0s");
        let mut words = WORDS.into_iter().chain(zero);
        match words.find(|word| self.with(name, Some(&format!("'{word}'"))).is_ok()) {
            Some(word) => format!("{range}, or `{word}`"),
            None => range,
        }
    }

    fn special_change(&self, name: &str) -> Option<Settings> {
        let change = self.special_changes.get(name)?.as_array()?;
        let [old, new] = [0, 1].map(|index| change.get(index).and_then(Value::as_str).unwrap());

        let changed = settings_of(&self.every_key.to_string().replace(old, new), &self.folder).unwrap();
        assert!(changed != self.running, "the line for `{name}` in {SPECIAL_CHANGES} changes nothing");
        Some(changed)
    }

    /// The first other value that loads: a neighbour, the example, a word or end of `values`, or none.
    fn small_change(&self, name: &str, example: &str, values: &str) -> Option<Settings> {
        let mut others = self.neighbours(name);
        others.push(example.to_owned());
        others.extend(values.split([' ', ',', '`']).map(|word| format!("'{word}'")));

        let others = others.iter().map(|value| Some(value.as_str())).chain([None]);
        others.filter_map(|value| self.with(name, value).ok()).find(|changed| *changed != self.running)
    }

    /// Values that differ a little from the one in the file with every key.
    fn neighbours(&self, name: &str) -> Vec<String> {
        let (section, key) = name.rsplit_once('.').unwrap();
        let mut document = self.every_key.clone();
        let table = table_of(&mut document, section, key);
        match table.and_then(|table| table.get(key)?.as_value().cloned()) {
            Some(Value::Boolean(flag)) => vec![(!*flag.value()).to_string()],
            Some(Value::Integer(number)) => [1, -1].map(|step| (*number.value() + step).to_string()).into(),
            Some(Value::String(text)) => vec![format!("'1{}'", text.value()), format!("'{}1'", text.value())],
            _ => Vec::new(),
        }
    }

    /// Loads the file with every key, with this value for one key, or without that key.
    fn with(&self, name: &str, value: Option<&str>) -> Result<Settings, SettingsError> {
        let (section, key) = name.rsplit_once('.').unwrap();
        let mut document = self.every_key.clone();
        if table_of(&mut document, section, key).is_none() {
            document[section] = toml_edit::table();
        }

        let table = table_of(&mut document, section, key).unwrap();
        match value {
            Some(value) => table.insert(key, Item::Value(value.parse().unwrap())),
            None => table.remove(key),
        };
        settings_of(&document.to_string(), &self.folder)
    }
}

fn settings_of(text: &str, folder: &TempDir) -> Result<Settings, SettingsError> {
    let file = folder.path().join("tidegate.toml");
    std::fs::write(&file, text.replace("{folder}", &folder.path().display().to_string())).unwrap();

    let machine = Environment { root: true, ..Environment::default() };
    load(Some(&file), &machine, &FlagOverrides::default()).map(|loaded| loaded.settings)
}

/// The first table of the section that has the key, or else its first table.
fn table_of<'a>(document: &'a mut DocumentMut, section: &str, key: &str) -> Option<&'a mut Table> {
    let mut tables = vec![document.as_table_mut()];
    for level in section.split('.') {
        let items = tables.into_iter().filter_map(|table| table.get_mut(level));
        tables = items.flat_map(tables_in).collect();
    }

    let position = tables.iter().position(|table| table.contains_key(key));
    tables.into_iter().nth(position.unwrap_or(0))
}

fn tables_in(item: &mut Item) -> Vec<&mut Table> {
    match item {
        Item::Table(table) => vec![table],
        Item::ArrayOfTables(list) => list.iter_mut().collect(),
        _ => Vec::new(),
    }
}

/// `1 to 16` of `expected 1 to 16, found 17`. `None` for an error about the type, such as `expected a size`.
fn expected(error: &str) -> Option<String> {
    let (values, _) = error.strip_prefix("expected ")?.split_once(", found ")?;
    values.starts_with(|first: char| first == '"' || first.is_ascii_digit()).then(|| values.to_owned())
}

#[test]
fn the_trials_tell_a_required_key_from_an_optional_one() {
    let trials = Trials::new();
    assert!(trials.is_required("bridge.client_id"));
    assert!(!trials.is_required("bridge.proxy"));
}

#[test]
fn the_trials_find_the_values_of_a_key() {
    let trials = Trials::new();
    assert_eq!(trials.values("limits.packet_max"), "1KiB to 256MiB");
    assert_eq!(trials.values("queue.messages_max"), "1 or more, or `unlimited`");
    assert_eq!(trials.values("admin.silent_after"), "5m to 6d, or `0s`");
    assert_eq!(trials.values("access.default"), "`deny` or `allow`");
}

#[test]
fn the_trials_tell_a_reload_from_a_restart() {
    let trials = Trials::new();
    assert!(trials.facts("log.level", "'info'").reloads);
    assert!(!trials.facts("log.format", "'auto'").reloads);
    assert!(!trials.facts("store.mosquitto_db", "'mosquitto.db'").reloads);
}
