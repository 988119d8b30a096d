//! Configuration keys, from `config/tidegate.toml`. Tests of `src/settings` hold that file to the structs and
//! to their defaults. The other columns come from `key_facts`.

use toml_edit::{DocumentMut, Item};

use super::key_facts::Trials;
use super::{hold, markdown, read, table};
use crate::harness::pages;

const SOURCE: &str = "config/tidegate.toml";
/// File and title of each page.
const PAGES: [(&str, &str); 3] = [
    ("keys.md", "Configuration keys"),
    ("keys-bridge.md", "Configuration keys: bridges"),
    ("keys-limits.md", "Configuration keys: limits"),
];
const INTRODUCTION: &str = "\
Sizes are written as `\"8MiB\"`, `\"64KiB\"`, `\"512B\"` or a number of bytes, durations as `\"250ms\"`, `\"10s\"`, `\"5m\"`,
`\"12h\"` or `\"90d\"`. A `[[section]]` may be repeated. Each key has an anchor, such as [`#store.ring`](#store.ring).
[Configuration](../configuration.md) explains files, overrides and reloading.

| column | meaning |
|---|---|
| default | The value without the key. *required*: the section needs the key, or one that is described as \"Instead of\" it. \"e.g.\": an example of an optional key. Its meaning says what applies without it. |
| values | The range or the words that the key takes. Other keys can narrow a range; `tidegate check` then says so. |
| applied by | Whether [a reload or only a restart](../configuration.md#reload-or-restart) applies a change of the key. A new or removed listener always needs a restart. New contents of a password or ACL file need only a reload, and [a renewed certificate](../listeners.md#renew-a-certificate) needs none. |";
const COLUMNS: [&str; 5] = ["key", "default", "values", "applied by", "meaning"];
/// The key whose value a store keeps from its creation. Loading a configuration cannot show that.
const FIXED_IN_THE_STORE: &str = "store.ring";
/// The keys that most users need, in the order in which a gateway is set up.
const COMMON: [&str; 40] = [
    "listener.url",
    "listener.allow_anonymous",
    "listener.cert_file",
    "listener.key_file",
    "listener.client_ca_file",
    "access.password_file",
    "access.acl_file",
    "bridge.name",
    "bridge.url",
    "bridge.client_id",
    "bridge.gateway_id",
    "bridge.username",
    "bridge.password_file",
    "bridge.ca_file",
    "bridge.cert_file",
    "bridge.key_file",
    "bridge.protocol",
    "bridge.keep_alive",
    "bridge.out.filter",
    "bridge.out.remote_prefix",
    "bridge.out.keep_qos0",
    "bridge.out.priority",
    "bridge.in.filter",
    "bridge.in.remote_prefix",
    "bridge.pack.topic",
    "bridge.pack.within",
    "bridge.budget.bytes",
    "store.data_dir",
    "store.disk_max",
    "durability.hold",
    "topic_rule.filter",
    "topic_rule.durability",
    "queue.messages_max",
    "queue.overflow",
    "queue_def.name",
    "queue_def.bind",
    "limits.connections_max",
    "limits.packet_max",
    "admin.http",
    "log.level",
];

struct Section {
    /// With its brackets.
    header: String,
    about: String,
    keys: Vec<Key>,
}

struct Key {
    name: String,
    value: String,
    is_default: bool,
    about: String,
}

enum Line<'a> {
    Header(&'a str),
    Key { name: &'a str, value: &'a str, is_default: bool },
    Comment(&'a str),
    Blank,
}

impl<'a> Line<'a> {
    fn parse(line: &'a str) -> Self {
        let text = line.trim_start_matches('#');
        let is_default = line.len() - text.len() == 1 && !text.starts_with(' ');
        let text = text.trim();
        let is_name = |name: &str| name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '.'));
        match text.split_once(" = ") {
            Some((name, value)) if is_name(name) => Self::Key { name, value, is_default },
            _ if text.is_empty() => Self::Blank,
            _ if text.starts_with('[') && is_name(text.trim_matches(['[', ']'])) => Self::Header(text),
            _ => Self::Comment(text),
        }
    }
}

impl Key {
    /// The key's row in a table with [`COLUMNS`].
    fn row(&self, section: &str, trials: &Trials) -> [String; 5] {
        let name = format!("{section}.{}", self.name);
        let label = format!("<a id=\"{name}\"></a>`{}`", self.name);
        let facts = trials.facts(&name, &self.value);
        let default = match (facts.is_required, self.is_default) {
            (true, _) => format!("*required*, e.g. `{}`", self.value),
            (false, true) => format!("`{}`", self.value),
            (false, false) => format!("e.g. `{}`", self.value),
        };
        let applied_by = match facts.reloads {
            true => "reload",
            false if name == FIXED_IN_THE_STORE => "[a new store](../limits.md#larger-messages)",
            false => "restart",
        };

        [label, default, facts.values, applied_by.to_owned(), markdown(&self.about, 1)]
    }
}

impl Section {
    fn name(&self) -> &str {
        self.header.trim_matches(['[', ']'])
    }

    fn page(&self) -> &'static str {
        match self.name().split('.').next() {
            Some("bridge" | "fleet") => PAGES[1].0,
            Some("limits") => PAGES[2].0,
            _ => PAGES[0].0,
        }
    }

    fn text(&self, trials: &Trials) -> String {
        let name = self.name();
        let keys = table(COLUMNS, self.keys.iter().map(|key| key.row(name, trials)));
        format!("## <a id=\"{name}\"></a>`{}`\n\n{}\n\n{keys}\n", self.header, markdown(&self.about, 1))
    }
}

/// A comment belongs to the line below it. Of a repeated section or key, the first one counts.
fn sections(text: &str) -> Vec<Section> {
    let mut sections = Vec::<Section>::new();
    let mut current = 0;
    let mut comment = String::new();
    for line in text.lines().map(Line::parse) {
        let about = std::mem::take(&mut comment);
        match line {
            Line::Comment(text) => comment = format!("{about} {text}"),
            Line::Blank => {}
            Line::Header(header) => {
                current = sections.iter().position(|known| known.header == header).unwrap_or(sections.len());
                if current == sections.len() {
                    sections.push(Section { header: header.to_owned(), about, keys: vec![] });
                }
            }
            Line::Key { name, value, is_default } => {
                let keys = &mut sections[current].keys;
                if keys.iter().all(|known| known.name != name) {
                    assert!(!about.is_empty(), "{SOURCE}: `{name}` needs a comment of its own above it");
                    keys.push(Key { name: name.to_owned(), value: value.to_owned(), is_default, about });
                }
            }
        }
    }
    sections
}

/// Links to the [`COMMON`] keys, with a line for each section.
fn common_keys(sections: &[Section]) -> String {
    let mut text = "Most gateways need no other keys than these:\n\n".to_owned();
    let keys = COMMON.map(|name| name.rsplit_once('.').unwrap());
    for of_section in keys.chunk_by(|one, next| one.0 == next.0) {
        let name = of_section[0].0;
        let section = sections.iter().find(|section| section.name() == name).expect(name);
        let links = of_section.iter().map(|(_, key)| format!("[`{key}`]({}#{name}.{key})", section.page()));
        text += &format!("- `{}`: {}\n", section.header, links.collect::<Vec<_>>().join(", "));
    }
    text
}

/// The full names of the keys that a configuration sets.
fn names(at: &str, item: &Item) -> Vec<String> {
    let below = |(key, item): (&str, &Item)| names(format!("{at}.{key}").trim_start_matches('.'), item);
    match item {
        Item::Table(table) => table.iter().flat_map(below).collect(),
        Item::ArrayOfTables(list) => list.iter().flat_map(|table| table.iter()).flat_map(below).collect(),
        _ => vec![at.to_owned()],
    }
}

#[test]
#[ignore = "slow"]
fn every_key_has_its_row_in_the_reference() {
    let trials = Trials::new();
    let sections = sections(&read(SOURCE));
    let link = |section: &Section| format!("[{0}]({1}#{0})", section.name(), section.page());
    let index = sections.iter().map(link).collect::<Vec<_>>().join(", ");
    let mut all = String::new();
    for (file, title) in PAGES {
        let head = match file == PAGES[0].0 {
            true => format!("{}\n{INTRODUCTION}\n\nSections: {index}.", common_keys(&sections)),
            false => "See [configuration keys](keys.md) for the notation and the other sections.".to_owned(),
        };
        let on_page = sections.iter().filter(|section| section.page() == file);
        let body: String = on_page.map(|section| section.text(&trials)).collect();
        hold(file, SOURCE, &format!("# {title}\n\n{head}\n\n{body}"));
        all += &body;
    }
    let every_key: DocumentMut = read("tests/released/every-key.toml").parse().unwrap();
    let names = names("", every_key.as_item());
    assert!(names.len() > 150, "only {} keys found", names.len());
    let missing: Vec<_> = names.iter().filter(|name| !all.contains(&format!("id=\"{name}\""))).collect();
    assert!(missing.is_empty(), "{SOURCE} lacks {missing:?}");
}

#[test]
fn every_key_that_the_manual_names_exists() {
    let sections = sections(&read(SOURCE));
    let mut seen = 0;
    for page in pages() {
        for name in page.quoted().filter_map(|text| text.split(' ').next()) {
            let Some((at, key)) = name.rsplit_once('.') else { continue };
            let Some(section) = sections.iter().find(|section| section.name() == at) else { continue };
            let exists = section.keys.iter().any(|known| known.name == key);
            assert!(exists, "{}: there is no key `{name}`", page.name);
            seen += 1;
        }
    }
    assert!(seen > 50, "only {seen} keys found: the pages are read in a wrong way");
}
