//! What a reload has changed, for its line in the log: the names of files and users, and nothing that they contain.

use std::collections::BTreeSet;

use tidegate_access::Users;
use tidegate_model::rejections::text::plain;
use tidegate_model::text::some_of;
use tidegate_settings::last_good::ConfigTexts;

/// The most names of one kind in the line.
const NAMES_MAX: usize = 20;
/// The length at which a name is truncated.
const NAME_BYTES_MAX: usize = 200;

/// Names the files that are new, gone or changed.
pub(super) fn of_files(old: &ConfigTexts, new: &ConfigTexts) -> String {
    let [old, new] = [old, new].map(|texts| {
        let access = &texts.access;
        let files =
            [&texts.config, &access.passwords, &access.web_ui_passwords, &access.acl].into_iter().flatten();
        BTreeSet::from_iter(files.map(|file| (&file.path, &file.text)))
    });
    let changed = old.symmetric_difference(&new).filter_map(|(path, _)| path.to_str());
    listed("files changed", &changed.collect()).unwrap_or_else(|| "no changed file was applied".to_owned())
}

/// Names the users that were added, removed or given a new password. Each part begins with a semicolon.
pub(super) fn of_users(old: Option<&Users>, new: Option<&Users>) -> String {
    let [before, after] =
        [old, new].map(|users| BTreeSet::from_iter(users.into_iter().flat_map(Users::names)));
    let has_new_password =
        |user: &&str| old.and_then(|old| old.find(user)) != new.and_then(|new| new.find(user));
    let parts = [
        listed("users added", &(&after - &before)),
        listed("users removed", &(&before - &after)),
        listed("new passwords", &before.intersection(&after).copied().filter(has_new_password).collect()),
    ];
    parts.into_iter().flatten().flat_map(|part| ["; ".to_owned(), part]).collect()
}

/// Such as `users added (2): ann and bob`. `None`: there is no name.
fn listed(what: &str, names: &BTreeSet<&str>) -> Option<String> {
    let shown: Vec<_> = names.iter().take(NAMES_MAX).map(|name| plain(name, NAME_BYTES_MAX)).collect();
    (!names.is_empty()).then(|| format!("{what} ({}): {}", names.len(), some_of(&shown, names.len() as u64)))
}
