//! Gives up root for the `user` of a mosquitto.conf, before the store and the listeners are opened.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use rustix::process::geteuid;
use tidegate_files::links::{self, LinkError};
use tidegate_settings::{LoadedConfig, Settings, SettingsError};

use super::{files, hand_over};
use crate::setup::service::{self, OsAccount};

/// Mosquitto's default user.
pub(crate) const MOSQUITTO: &str = "mosquitto";
/// The user that Mosquitto falls back to on a machine without the user `mosquitto`.
const NOBODY: &str = "nobody";

/// Changes to the configured user, who gets the store first. A process that stays root checks its paths.
/// No thread may have been started yet.
///
/// # Errors
/// If the gateway would run with more rights than configured, or root would follow another user's link.
pub(crate) fn give_up_root(loaded: &mut LoadedConfig) -> anyhow::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let account = configured(loaded)?;
    if let Some(folder) = files::missing_run_folder(loaded) {
        hand_over::run_folder(folder, account.as_ref());
    }
    let Some(account) = account else { return reject_untrusted_links(loaded) };
    loaded.warnings.extend(hand_over::store(&loaded.settings, &account));
    account.assume().with_context(|| format!("the gateway cannot change to user {}", account.name))
}

/// The user that root changes to, or `None` if the process stays root.
///
/// # Errors
/// If there is no such user.
pub(crate) fn configured(loaded: &mut LoadedConfig) -> Result<Option<OsAccount>, SettingsError> {
    let Some(name) = loaded.mosquitto_conf.as_ref().and_then(|conf| conf.user.clone()) else {
        return Ok(None);
    };
    if name == "root" {
        return Ok(None);
    }
    let mut found = OsAccount::find(&name, &service::root());
    if found.is_none() && name == MOSQUITTO {
        found = OsAccount::find(NOBODY, &service::root());
        loaded.warnings.push(format!("there is no user {MOSQUITTO}, so the gateway runs as {NOBODY}"));
    }
    let Some(account) = found else {
        let what = format!("user {name}: /etc/passwd has no such user; create it, or correct the line");
        return Err(SettingsError::whole(what));
    };
    Ok((!account.uid.is_root()).then_some(account))
}

/// Fails if this process is root and would reach one of its files through a link of another user.
pub(crate) fn reject_untrusted_links(loaded: &LoadedConfig) -> anyhow::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let settings = &loaded.settings;
    let paths = match loaded.mosquitto_conf {
        Some(_) => [store_paths(&settings.data_dir), other_paths(settings)].concat(),
        // For a tidegate.toml, check only the links inside the data folder: the file names that folder itself.
        None => settings.data_dir.canonicalize().map(|folder| store_paths(&folder)).unwrap_or_default(),
    };
    for path in paths {
        if let Err(error @ LinkError::Untrusted(_)) = links::resolve(&path) {
            bail!("{error}; replace the link, or run the gateway as the user who owns that folder");
        }
    }
    Ok(())
}

/// The store's folder, and the links in it.
fn store_paths(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.filter(|path| path.is_symlink()).chain([folder.to_owned()]).collect()
}

fn other_paths(settings: &Settings) -> Vec<PathBuf> {
    let read = [&settings.mosquitto_db, &settings.access.password_file, &settings.access.acl_file];
    let backlogs = settings.limits.backlogs.iter().map(|backlog| &backlog.path);
    read.into_iter().flatten().chain(backlogs).cloned().collect()
}
