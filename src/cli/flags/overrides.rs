//! `--set` and `--listen` of commands that do not serve the configuration.
//!
//! They never reach a running gateway: it keeps the flags of its start. So they only help to find it. A script
//! may also repeat the flags with which it has started that gateway.

use tidegate_model::text::name;
use tidegate_settings::Settings;
use tidegate_store::StoreOptions;

use super::UnusedFlag;
use crate::SettingsArgs;
use crate::process::installed::real_store;

/// The key that names a store within its folder.
pub(crate) const STORE_FILE: &str = "store.file";
/// The starts of the keys with which a store is found and opened.
const STORE_KEYS: [&str; 4] = ["store.", "backlog", "limits.store_", "admin.socket"];

const FOR_GATEWAY: &str = "a running gateway keeps the flags of its start; change its configuration file, or restart it with this flag";
const FOR_OTHER_STORE: &str = "--data-dir names another store; give only one of them";
const FOR_STORE: &str = "the store does not depend on it; leave it out";

/// One flag, with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Override<'a> {
    Set(&'a str),
    Listen(&'a str),
}

/// The overrides of `asked` that neither find the running gateway, nor repeat a flag that it was `started`
/// with, nor set one of the command's `own_keys`.
pub(crate) fn unused_at_gateway(
    asked: &SettingsArgs,
    started: Option<&SettingsArgs>,
    own_keys: &[&str],
) -> Vec<UnusedFlag> {
    let repeated = started.map(overrides).unwrap_or_default();
    let is_used = |flag: Override<'_>| match flag.key() {
        Some("admin.socket") => true,
        Some("store.data_dir") if asked.data_dir.is_none() => true,
        key => repeated.contains(&flag) || key.is_some_and(|key| own_keys.contains(&key)),
    };
    unused(asked, is_used, |settings| settings.admin.socket.clone(), FOR_GATEWAY)
}

/// The overrides of `asked` that make no difference to a command that opens the store itself.
pub(crate) fn unused_at_store(asked: &SettingsArgs) -> Vec<UnusedFlag> {
    let is_of_store = |key: &str| STORE_KEYS.iter().any(|start| key.starts_with(start));
    let opened = |settings: &Settings| {
        let options = StoreOptions::new(settings.store_path.clone(), &settings.limits);
        (format!("{options:?}"), settings.access.web_ui_password_file.clone())
    };
    unused(asked, |flag| flag.key().is_some_and(is_of_store), opened, FOR_STORE)
}

/// A `--set store.data_dir` that `--data-dir` overrules with another store.
pub(crate) fn overruled_store(asked: &SettingsArgs) -> Option<UnusedFlag> {
    let flag = overrides(asked).into_iter().find(|flag| flag.key() == Some("store.data_dir"))?;
    let store = |args: &SettingsArgs| args.load().ok().map(|loaded| real_store(&loaded.settings));
    let without_folder = SettingsArgs { data_dir: None, ..asked.clone() };
    (store(&without_folder) != store(asked))
        .then(|| UnusedFlag { flag: flag.shown(), advice: FOR_OTHER_STORE })
}

/// The overrides that are not known to be used, and without which the configuration still loads and gives
/// the same `outcome`.
fn unused<T: PartialEq>(
    asked: &SettingsArgs,
    is_used: impl Fn(Override<'_>) -> bool,
    outcome: impl Fn(&Settings) -> T,
    advice: &'static str,
) -> Vec<UnusedFlag> {
    let mut flags = overrides(asked);
    flags.retain(|flag| !is_used(*flag));
    if flags.is_empty() {
        return Vec::new();
    }

    let outcome_without =
        |flags: &[Override<'_>]| without(asked, flags).load().ok().map(|loaded| outcome(&loaded.settings));
    let with_all = outcome_without(&[]);
    // First try without all these flags at once, since the keys of a new bridge load only together. If that
    // changes the outcome, test each flag alone.
    if outcome_without(&flags) != with_all {
        flags.retain(|flag| outcome_without(&[*flag]) == with_all);
    }
    flags.into_iter().map(|flag| UnusedFlag { flag: flag.shown(), advice }).collect()
}

fn overrides(args: &SettingsArgs) -> Vec<Override<'_>> {
    let set = args.set.iter().map(|pair| Override::Set(pair));
    set.chain(args.listen.iter().map(|url| Override::Listen(url))).collect()
}

fn without(args: &SettingsArgs, flags: &[Override<'_>]) -> SettingsArgs {
    let mut rest = args.clone();
    rest.set.retain(|pair| !flags.contains(&Override::Set(pair)));
    rest.listen.retain(|url| !flags.contains(&Override::Listen(url)));
    rest
}

impl<'a> Override<'a> {
    fn key(self) -> Option<&'a str> {
        match self {
            Self::Set(pair) => pair.split('=').next().map(str::trim),
            Self::Listen(_) => None,
        }
    }

    /// Without the value, which may be a password.
    fn shown(self) -> String {
        self.key().map_or_else(|| "--listen".to_owned(), |key| format!("--set {}", name(key)))
    }
}
