//! Placeholders, so that one configuration serves many gateways: `%h` is the host name, `%g` the `gateway_id`
//! or else the host name, `%m` the machine id, `%%` a percent sign.
//!
//! Before a letter a percent sign always begins a placeholder, and an unknown one is an error: a typo must
//! not become the client identifier of all gateways. Elsewhere it is literal, as in `100%` or `%2F`.

use std::collections::BTreeMap;

use config::{Value, ValueKind};

use tidegate_model::SharedSort;
use tidegate_model::text::topic;

use crate::load::Environment;
use crate::place::{KeySource, KeySources, SettingsError};

/// The keys whose values hold placeholders: identifiers, topics and files.
pub(crate) const KEYS: [&str; 35] = [
    "access.acl_file",
    "access.password_file",
    "admin.cert_file",
    "admin.key_file",
    "admin.socket",
    "backlog.file",
    "bridge.azure_key_file",
    "bridge.ca_file",
    "bridge.cert_file",
    "bridge.client_id",
    "bridge.exclude",
    GATEWAY_ID,
    "bridge.in.filter",
    "bridge.in.local_prefix",
    "bridge.in.remote_prefix",
    "bridge.key_file",
    "bridge.out.filter",
    "bridge.out.local_prefix",
    "bridge.out.remote_prefix",
    "bridge.out.remote_topic",
    "bridge.pack.topic",
    "bridge.password_file",
    "bridge.proxy_password_file",
    "bridge.state_topic",
    "bridge.username",
    "jwt.audience",
    "jwt.key_file",
    "listener.cert_file",
    "listener.chain_file",
    "listener.client_ca_file",
    "listener.client_crl_file",
    "listener.key_file",
    "queue_def.bind",
    "store.data_dir",
    "store.file",
];
/// What `%g` stands for.
const GATEWAY_ID: &str = "bridge.gateway_id";
/// Keys with further placeholders that are expanded for each message, and their letters.
const LATER: [(&str, &[char]); 1] = [("bridge.out.remote_topic", &['t'])];

/// Host names of images that many machines are made from.
const IMAGE_NAMES: [&str; 7] =
    ["alpine", "debian", "dietpi", "homeassistant", "openwrt", "raspberrypi", "ubuntu"];
/// Digits of a machine id.
const MACHINE_ID_CHARS: usize = 32;

/// How to give this machine a name.
const SET_HOSTNAME: &str = "run as root: hostnamectl set-hostname NAME";

/// Why a placeholder has no value.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
enum NameError {
    #[error("this machine has no name of its own, it is called \"{0}\"; {SET_HOSTNAME}")]
    GenericHost(String),
    #[error(
        "the name of this machine, \"{0}\", has other characters than letters, digits, - _ and . ; {SET_HOSTNAME}"
    )]
    InvalidHost(String),
    #[error("this machine has no id yet, /etc/machine-id {0}; run as root: systemd-machine-id-setup")]
    NoMachineId(String),
    #[error("{0}, or set gateway_id of the bridge")]
    NoGatewayId(Box<NameError>),
    #[error("gateway_id is empty ({0}): give this gateway a name, or remove the key")]
    EmptyGatewayId(KeySource),
    #[error("gateway_id cannot contain %g, which stands for it; write %h or %m")]
    Recursive,
}

/// Why a value cannot be expanded.
#[derive(Debug, PartialEq, thiserror::Error)]
enum PlaceholderError {
    #[error("%{0}: {1}")]
    NoValue(char, NameError),
    #[error(
        "%{word} is not a placeholder: %h is the host name, %g gateway_id or else the host name, %m the \
         machine id{later}, and no letter may follow them; if a percent sign is meant, write %%{word}"
    )]
    Unknown { word: String, later: String },
}

/// What the placeholders stand for, or why they stand for nothing.
#[derive(Clone, Debug)]
struct PlaceholderValues {
    host: Result<String, NameError>,
    gateway: Result<String, NameError>,
    machine: Result<String, NameError>,
}

impl PlaceholderValues {
    fn of(environment: &Environment) -> Self {
        let host = host(environment.host_name.as_deref().unwrap_or_default());
        let gateway = host.clone().map_err(|error| NameError::NoGatewayId(Box::new(error)));
        let machine = machine(environment.machine_id.as_deref().map(str::trim));
        Self { host, gateway, machine }
    }

    /// With these, only a text without placeholders can be expanded.
    fn none() -> Self {
        let nothing = || Err(NameError::Recursive);
        Self { host: nothing(), gateway: nothing(), machine: nothing() }
    }
}

/// The host name, if it is specific to this machine and valid in topics and file names.
fn host(name: &str) -> Result<String, NameError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_everybodys = name.eq_ignore_ascii_case("localhost")
        || name.to_ascii_lowercase().starts_with("localhost.")
        || name == "(none)";
    if name.is_empty() || is_everybodys || !name.contains(|c: char| c.is_ascii_alphanumeric()) {
        return Err(NameError::GenericHost(name.to_owned()));
    }
    if !name.chars().all(is_plain) {
        return Err(NameError::InvalidHost(name.to_owned()));
    }
    Ok(name.to_owned())
}

/// The machine id, if one was made for this machine.
fn machine(id: Option<&str>) -> Result<String, NameError> {
    let is_good = |id: &&str| {
        id.len() == MACHINE_ID_CHARS
            && id.bytes().all(|byte| byte.is_ascii_hexdigit())
            && id.bytes().any(|byte| byte != b'0')
    };
    match id.filter(is_good) {
        Some(id) => Ok(id.to_owned()),
        None => Err(NameError::NoMachineId(match id {
            None => "is not there".to_owned(),
            Some("") => "is empty".to_owned(),
            Some(id) => format!("says \"{}\"", id.chars().take(MACHINE_ID_CHARS).collect::<String>()),
        })),
    }
}

/// Replaces `%h`, `%g` and `%m` in `text`. If `later` lists placeholders for a second expansion, those and
/// `%%` stay as they are, and every other percent sign is doubled.
fn expand(text: &str, names: &PlaceholderValues, later: &[char]) -> Result<String, PlaceholderError> {
    let percent = if later.is_empty() { "%" } else { "%%" };
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once('%') {
        filled += before;
        let letters = behind.chars().take_while(char::is_ascii_alphabetic).count();
        let (known, taken) = match behind.as_bytes() {
            [b'%', ..] => (percent, 1),
            [first, ..] if later.contains(&char::from(*first)) => {
                filled.push('%');
                (&behind[..1], 1)
            }
            // Percent-encoding, such as `%C3`, is literal even if it begins with a letter.
            [a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit() => (percent, 0),
            _ if letters == 0 => (percent, 0),
            [letter @ (b'h' | b'g' | b'm'), ..] if letters == 1 => {
                let name = match letter {
                    b'h' => &names.host,
                    b'g' => &names.gateway,
                    _ => &names.machine,
                };
                let name = name
                    .as_ref()
                    .map_err(|error| PlaceholderError::NoValue(char::from(*letter), error.clone()))?;
                filled += &name.replace('%', percent);
                ("", 1)
            }
            _ => return Err(unknown(&behind[..letters], later)),
        };
        filled += known;
        rest = &behind[taken..];
    }
    Ok(filled + rest)
}

fn unknown(word: &str, later: &[char]) -> PlaceholderError {
    let later: String = later.iter().map(|letter| format!(", %{letter} the topic")).collect();
    PlaceholderError::Unknown { word: word.to_owned(), later }
}

/// Whether the value of a key, such as `bridge.client_id`, holds placeholders.
pub fn are_in(key: &str) -> bool {
    KEYS.contains(&key)
}

/// Whether the loaded value of `key` is still a template, with placeholders and doubled percent signs.
pub(crate) fn are_left_in(key: &str) -> bool {
    LATER.iter().any(|(known, _)| *known == key)
}

/// Escapes the percent signs of `text` if necessary, so that expanding the result gives `text` again.
pub fn quoted(text: &str) -> String {
    match expand(text, &PlaceholderValues::none(), &[]) {
        Ok(same) if same == text => same,
        _ => text.replace('%', "%%"),
    }
}

/// Expands the placeholders of a whole configuration. Returns the warnings about the host name.
///
/// # Errors
/// The first placeholder without a value.
pub(crate) fn fill(
    tree: &mut Value,
    environment: &Environment,
    origins: &KeySources,
) -> Result<Vec<String>, SettingsError> {
    let mut names = PlaceholderValues::of(environment);
    let own = gateways(tree, &names, origins)?;
    let mut warnings = Vec::new();
    match own.iter().flatten().next() {
        Some(first) => names.gateway = first.clone(),
        None => warnings = mixed_prefixes(tree, &names, origins)?,
    }
    let mut image_warning = None;
    walk(tree, "", "", &mut |path, key, text| {
        if key == GATEWAY_ID {
            return Ok(());
        }
        let mut names = names.clone();
        if let Some(Some(id)) = bridge_of(path).and_then(|bridge| own.get(bridge)) {
            names.gateway = id.clone();
        }
        let filled = expand(text, &names, later_in(key)).map_err(|what| origins.error(path, what))?;
        if let Ok(host) = &names.host
            && filled != *text
            && filled.contains(host)
            && IMAGE_NAMES.contains(&host.as_str())
        {
            image_warning.get_or_insert_with(|| {
                format!(
                    "{}: {path}: this machine is called {host}, like every machine from the same image; \
                     before another one uses this configuration, run as root: hostnamectl set-hostname NAME",
                    origins.of(path)
                )
            });
        }
        *text = filled;
        Ok(())
    })?;
    warnings.extend(image_warning);
    Ok(warnings)
}

/// The index of the bridge in a path such as `bridge[0].name`.
fn bridge_of(path: &str) -> Option<usize> {
    path.strip_prefix("bridge[")?.split_once(']')?.0.parse().ok()
}

/// The letters of the placeholders of `key` that are expanded for each message.
fn later_in(key: &str) -> &'static [char] {
    LATER.iter().find(|(known, _)| *known == key).map_or(&[], |(_, letters)| letters)
}

/// For a configuration without `gateway_id`: a warning for each bridge that has `%g` in one rule, and a
/// literal `remote_prefix` in another. A recipe's `%g/` beside `site-7/` sends its topics where nobody reads
/// them. A fleet that has `all/` beside its host names is warned needlessly, until it writes `%h`.
fn mixed_prefixes(
    tree: &mut Value,
    names: &PlaceholderValues,
    origins: &KeySources,
) -> Result<Vec<String>, SettingsError> {
    let Ok(host) = &names.host else { return Ok(Vec::new()) };
    let without_gateway = PlaceholderValues { gateway: Err(NameError::Recursive), ..names.clone() };
    let mut fallbacks = BTreeMap::new();
    let mut literals = BTreeMap::new();
    walk(tree, "", "", &mut |path, key, text| {
        let is_prefix = key.ends_with(".remote_prefix");
        if text.is_empty() || !(is_prefix || key.ends_with(".remote_topic")) {
            return Ok(());
        }
        let is_literal = expand(text, &PlaceholderValues::none(), &[]).is_ok();
        if let Err(PlaceholderError::NoValue('g', _)) = expand(text, &without_gateway, later_in(key)) {
            fallbacks.entry(bridge_of(path)).or_insert_with(|| path.to_owned());
        } else if is_prefix && is_literal && !has_level(text, host) {
            literals.entry(bridge_of(path)).or_insert_with(|| text.clone());
        }
        Ok(())
    })?;
    let warnings = fallbacks.iter().filter_map(|(bridge, path)| {
        let prefix = topic(literals.get(bridge)?);
        let what = format!(
            "%g is the host name \"{host}\", but another rule has the prefix \"{prefix}\"; give the bridge the \
             site's name as gateway_id, above its first rule, or write %h if you mean the host name"
        );
        Some(origins.error(path, what).to_string())
    });
    Ok(warnings.collect())
}

/// Whether `name` is a whole level of an MQTT topic, a STOMP destination or a NATS subject.
fn has_level(prefix: &str, name: &str) -> bool {
    format!(".{}.", prefix.replace('/', ".")).contains(&format!(".{name}."))
}

/// A bridge's expanded `gateway_id`, or why it is unusable. `None` if the key is not set.
type GatewayId = Option<Result<String, NameError>>;

/// Fills in each bridge's `gateway_id` and returns them.
fn gateways(
    tree: &mut Value,
    names: &PlaceholderValues,
    origins: &KeySources,
) -> Result<Vec<GatewayId>, SettingsError> {
    let names = PlaceholderValues { gateway: Err(NameError::Recursive), ..names.clone() };
    let mut own = Vec::new();
    let ValueKind::Table(sections) = &mut tree.kind else { return Ok(own) };
    let Some(ValueKind::Array(bridges)) = sections.get_mut("bridge").map(|value| &mut value.kind) else {
        return Ok(own);
    };
    for (index, bridge) in bridges.iter_mut().enumerate() {
        let ValueKind::Table(keys) = &mut bridge.kind else { continue };
        let id = match keys.get_mut("gateway_id").map(|value| &mut value.kind) {
            Some(ValueKind::String(text)) => {
                let path = format!("bridge[{index}].gateway_id");
                *text = expand(text, &names, &[]).map_err(|what| origins.error(&path, what))?;
                Some(if text.trim().is_empty() {
                    Err(NameError::EmptyGatewayId(origins.of(&path)))
                } else {
                    Ok(text.clone())
                })
            }
            _ => None,
        };
        own.push(id);
    }
    Ok(own)
}

/// Visits the texts that hold placeholders: `path` with indexes, `key` without, and the text.
fn walk(
    value: &mut Value,
    path: &str,
    key: &str,
    visit: &mut dyn FnMut(&str, &str, &mut String) -> Result<(), SettingsError>,
) -> Result<(), SettingsError> {
    match &mut value.kind {
        ValueKind::Table(table) => {
            let mut inner: Vec<_> = table.iter_mut().collect();
            inner.shared_sort_by_key(|(name, _)| *name);
            let below =
                |at: &str, name: &str| if at.is_empty() { name.to_owned() } else { format!("{at}.{name}") };
            for (name, value) in inner {
                walk(value, &below(path, name), &below(key, name), visit)?;
            }
            Ok(())
        }
        ValueKind::Array(list) => {
            for (index, value) in list.iter_mut().enumerate() {
                walk(value, &format!("{path}[{index}]"), key, visit)?;
            }
            Ok(())
        }
        ValueKind::String(text) if are_in(key) => visit(path, key, text),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> PlaceholderValues {
        let name = |name: &str| Ok(name.to_owned());
        PlaceholderValues { host: name("gw-7"), gateway: name("50%x"), machine: name("0123") }
    }

    #[test]
    fn a_letter_stands_for_a_name_and_everything_else_is_a_percent_sign() {
        for (text, filled) in [
            ("%h", "gw-7"),
            ("sites/%h/%m/", "sites/gw-7/0123/"),
            ("%h_%g.pem%%", "gw-7_50%x.pem%"),
            ("%h01", "gw-701"),
            ("100%", "100%"),
            ("% %/%é%", "% %/%é%"),
            ("%2F%c3%A9%3d", "%2F%c3%A9%3d"),
            ("%%h%%%h", "%h%gw-7"),
            ("é%hé", "égw-7é"),
        ] {
            assert_eq!(expand(text, &names(), &[]).as_deref(), Ok(filled), "{text}");
        }
    }

    #[test]
    fn a_letter_that_stands_for_nothing_is_refused_with_what_to_write() {
        for (text, word) in [("gw-%x", "x"), ("%H", "H"), ("%hostname", "hostname"), ("a%rh/b", "rh")] {
            let said = expand(text, &names(), &[]).unwrap_err().to_string();
            assert!(said.starts_with(&format!("%{word} is not a placeholder")), "{said}");
            assert!(said.ends_with(&format!("write %%{word}")), "{said}");
        }
    }

    #[test]
    fn placeholders_of_a_key_that_is_filled_in_later_stay_with_all_percent_signs_doubled() {
        let filled = expand("%h/%t/%%t/%g/%2F%", &names(), &['t']);
        assert_eq!(filled.as_deref(), Ok("gw-7/%t/%%t/50%%x/%%2F%%"));
        assert!(expand("%x", &names(), &['t']).unwrap_err().to_string().contains("%t the topic"));
    }

    #[test]
    fn a_text_is_quoted_only_where_it_would_mean_something_else() {
        for (text, written) in [
            ("a", "a"),
            ("%2F", "%2F"),
            ("100%", "100%"),
            ("%h", "%%h"),
            ("a%%b", "a%%%%b"),
            ("%rh%", "%%rh%%"),
        ] {
            assert_eq!(quoted(text), written);
            assert_eq!(expand(written, &names(), &[]).as_deref(), Ok(text));
        }
    }

    #[test]
    fn names_that_other_machines_have_too_are_none() {
        for name in ["", "localhost", "Localhost.localdomain", "(none)", "-", "a/b", "a b", "gw+"] {
            assert!(host(name).unwrap_err().to_string().contains("hostnamectl set-hostname"), "{name}");
        }
        assert_eq!(host("gw-7.example.com").as_deref(), Ok("gw-7.example.com"));
        let zeros = "0".repeat(32);
        for id in [None, Some(""), Some("uninitialized"), Some("12"), Some(&*zeros)] {
            assert!(machine(id).unwrap_err().to_string().contains("systemd-machine-id-setup"), "{id:?}");
        }
        assert!(machine(Some("0123456789abcdef0123456789abcdef")).is_ok());
    }
}
