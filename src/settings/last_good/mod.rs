//! Chooses between the files on disk and their *last good* texts, which are those that were last in force.
//!
//! A file that is refused stays as it was, at a reload and at a start alike, and the others apply. Only the
//! configuration waits for the password files and the ACL, since it may open a listener that they were to
//! guard. A last good text is not judged again, so a stricter release starts on it. A password file is
//! refused only if it is damaged, since its last good text would bring removed users back.
//!
//! A running gateway has these texts in memory, and a start finds them in the [`copy`].

pub mod copy;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidegate_access::TokenKeys;
use tidegate_access::policy::AccessConfig;
pub use tidegate_access::texts::{AccessTexts, FileText};

use crate::access::AccessReadOptions;
use crate::{LoadedConfig, Settings, SettingsError};

/// The texts of a gateway's files. Given to a load, each part that is not empty stands in for its files.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigTexts {
    /// The main file first, and then those that it includes and those of `conf.d`.
    pub config: Vec<FileText>,
    /// Whether the main file is a mosquitto.conf.
    pub is_mosquitto_conf: bool,
    /// The password files and the ACL.
    pub access: Arc<AccessTexts>,
    /// What the key file for tokens gave. The copy has no keys.
    pub(crate) token_keys: Option<Arc<TokenKeys>>,
}

/// A file that can stay as it was while the others apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessFile {
    /// `access.acl_file`
    Acl,
    /// `access.password_file`
    Passwords,
    /// The password file that the web UI writes.
    WebUiPasswords,
    /// `jwt.key_file`
    TokenKey,
}

/// The newest files that are accepted together.
#[derive(Debug)]
pub struct AcceptedConfig {
    /// The configuration.
    pub loaded: LoadedConfig,
    /// Its users and ACL.
    pub access: AccessConfig,
    /// The last good texts, once these files are in force.
    pub texts: ConfigTexts,
    /// The first mistake for which a file on disk is refused.
    pub rejection: Option<SettingsError>,
    /// The files that stay as they were, beside the configuration. `None`: all files are those on disk.
    pub kept: Option<Vec<AccessFile>>,
    /// The invalid lines of the password files, whose users cannot log in.
    pub invalid_users: Vec<SettingsError>,
}

/// How a start or a reload gets and judges its files.
pub struct LastGoodLoader<'a> {
    /// Loads the configuration, with the given texts in place of their files.
    pub load: &'a dyn Fn(&ConfigTexts) -> Result<LoadedConfig, SettingsError>,
    /// The caller's own objections. It may fit the access settings to a gateway that runs.
    pub check: &'a dyn Fn(&LoadedConfig, &mut AccessConfig) -> Result<(), SettingsError>,
}

impl LastGoodLoader<'_> {
    /// Accepts the configuration `on_disk` with its files, or else the `last_good` texts in place of as few
    /// files as possible.
    ///
    /// # Errors
    /// The first mistake in the files on disk, if the last good texts do not help.
    pub fn accept(
        &self,
        on_disk: Result<LoadedConfig, SettingsError>,
        last_good: &ConfigTexts,
    ) -> Result<AcceptedConfig, SettingsError> {
        let nothing = ConfigTexts::default();
        let reading = AccessReadOptions { before: &last_good.access, ..AccessReadOptions::new(&nothing) };
        let is_config_refused = on_disk.is_err();
        let rejection = match on_disk.and_then(|loaded| self.read(loaded, reading)) {
            Ok(accepted) => return Ok(accepted),
            Err(rejection) => rejection,
        };
        match self.fall_back(last_good, &[]) {
            Ok(mut accepted) => {
                // Name a refused password file or ACL too, which the mistake in the configuration has hidden.
                let other =
                    accepted.rejection.take().filter(|other| is_config_refused && *other != rejection);
                let rejection = other.into_iter().fold(rejection, SettingsError::followed_by);
                Ok(AcceptedConfig { rejection: Some(rejection), ..accepted })
            }
            Err(_) => Err(rejection),
        }
    }

    /// Accepts only the password files on disk, and keeps all else that is `in_force`.
    ///
    /// # Errors
    /// If the texts in force do not load any more.
    pub fn accept_users(&self, in_force: &ConfigTexts) -> Result<AcceptedConfig, SettingsError> {
        self.fall_back(in_force, &[AccessFile::Acl, AccessFile::TokenKey])
    }

    /// As [`accept`](Self::accept), for a start. Without a `copy`, the ACL on disk stands in for it if the store
    /// shows that a gateway has run here.
    ///
    /// # Errors
    /// As [`accept`](Self::accept).
    pub fn accept_at_start(
        &self,
        on_disk: Result<LoadedConfig, SettingsError>,
        copy: Option<&ConfigTexts>,
    ) -> Result<AcceptedConfig, SettingsError> {
        if let Some(copy) = copy {
            return self.accept(on_disk, copy);
        }

        let loaded = on_disk?;
        let nothing = ConfigTexts::default();
        let reading = AccessReadOptions::new(&nothing);
        match self.read(loaded.clone(), reading) {
            Err(rejection) if loaded.settings.store_path.exists() => {
                let accepted = self.read(loaded, AccessReadOptions { judges_acl_order: false, ..reading })?;
                Ok(AcceptedConfig { rejection: Some(rejection), ..accepted })
            }
            read => read,
        }
    }

    /// Keeps the `last_good` configuration, the files that are to stay `anyway`, and those that are refused.
    fn fall_back(
        &self,
        last_good: &ConfigTexts,
        anyway: &[AccessFile],
    ) -> Result<AcceptedConfig, SettingsError> {
        let attempt = |rejected: Vec<AccessFile>| {
            let kept = [anyway, &rejected].concat();
            let stand_ins = last_good.only(&kept);
            let reading =
                AccessReadOptions { before: &last_good.access, ..AccessReadOptions::new(&stand_ins) };
            let accepted = self.read((self.load)(&stand_ins)?, reading)?;
            Ok(AcceptedConfig { kept: Some(kept), ..accepted })
        };

        let mut suspects = last_good.files();
        suspects.retain(|file| !anyway.contains(file));
        attempt(Vec::new()).or_else(|rejection: SettingsError| {
            let accepted = subsets(&suspects).find_map(|rejected| attempt(rejected).ok());
            accepted
                .map(|accepted| AcceptedConfig { rejection: Some(rejection.clone()), ..accepted })
                .ok_or(rejection)
        })
    }

    fn read(
        &self,
        mut loaded: LoadedConfig,
        reading: AccessReadOptions<'_>,
    ) -> Result<AcceptedConfig, SettingsError> {
        let (mut access, invalid_users) = loaded.settings.read_access_with(reading)?;
        (self.check)(&loaded, &mut access)?;

        let texts = ConfigTexts {
            config: std::mem::take(&mut loaded.texts),
            is_mosquitto_conf: loaded.mosquitto_conf.is_some(),
            access: Arc::clone(&access.texts),
            token_keys: access.policy.tokens.clone(),
        };
        Ok(AcceptedConfig { loaded, access, texts, rejection: None, kept: None, invalid_users })
    }
}

impl AcceptedConfig {
    /// Why a file is refused, or else the first invalid line of a password file.
    pub fn mistake(&self) -> Option<&SettingsError> {
        self.rejection.as_ref().or(self.invalid_users.first())
    }

    /// Whether `file` is the one on disk.
    pub fn applies(&self, file: AccessFile) -> bool {
        self.texts.files().contains(&file) && self.kept.as_ref().is_none_or(|kept| !kept.contains(&file))
    }
}

impl Settings {
    /// Like [`read_access`](Self::read_access), but a file that has become empty since it had the `last_good`
    /// text is an error: it was lost or is being written. With `access.mosquitto_compatible` it is valid.
    ///
    /// # Errors
    /// As [`read_access`](Self::read_access).
    pub fn read_access_after(&self, last_good: &ConfigTexts) -> Result<AccessConfig, SettingsError> {
        let nothing = ConfigTexts::default();
        let reading = AccessReadOptions { before: &last_good.access, ..AccessReadOptions::new(&nothing) };
        let (access, invalid_users) = self.read_access_with(reading)?;
        first_lockout(invalid_users).map_or(Ok(access), Err)
    }
}

/// The first of the `invalid` lines of the password files, with its consequence.
pub fn first_lockout(invalid: Vec<SettingsError>) -> Option<SettingsError> {
    let first = invalid.into_iter().next()?;
    Some(SettingsError {
        what: format!("{}; until then, that line's user cannot log in", first.what),
        ..first
    })
}

impl ConfigTexts {
    /// Whether these are the texts of the configuration `file`. `None` is a gateway without one.
    pub fn are_of(&self, file: Option<&Path>) -> bool {
        self.config.first().map(|main| main.path.clone()) == file.map(absolute)
    }

    /// The files that there is a text of.
    fn files(&self) -> Vec<AccessFile> {
        let files = [
            (AccessFile::Acl, !self.access.acl.is_empty()),
            (AccessFile::Passwords, !self.access.passwords.is_empty()),
            (AccessFile::WebUiPasswords, !self.access.web_ui_passwords.is_empty()),
            (AccessFile::TokenKey, self.token_keys.is_some()),
        ];
        files.into_iter().filter_map(|(file, has_text)| has_text.then_some(file)).collect()
    }

    /// The texts of the configuration and of these `files`.
    fn only(&self, files: &[AccessFile]) -> Self {
        let of = |file, texts: &[FileText]| if files.contains(&file) { texts.to_vec() } else { Vec::new() };
        let access = AccessTexts {
            passwords: of(AccessFile::Passwords, &self.access.passwords),
            web_ui_passwords: of(AccessFile::WebUiPasswords, &self.access.web_ui_passwords),
            acl: of(AccessFile::Acl, &self.access.acl),
        };
        let token_keys = if files.contains(&AccessFile::TokenKey) { self.token_keys.clone() } else { None };
        Self { access: Arc::new(access), token_keys, ..self.clone() }
    }
}

/// The record that the file at `path` has `text`.
pub fn file_text(path: &Path, text: &str) -> FileText {
    FileText { path: absolute(path), text: text.to_owned() }
}

/// The text that `files` have for `path`.
pub fn text_of<'a>(files: &'a [FileText], path: &Path) -> Option<&'a str> {
    let path = absolute(path);
    files.iter().find(|file| file.path == path).map(|file| file.text.as_str())
}

/// Those of `files` that lie in `folder`, each by its path below `folder`.
pub fn files_in(files: &[FileText], folder: &Path) -> Vec<PathBuf> {
    let whole = absolute(folder);
    let inside = files.iter().filter(|file| file.path.parent() == Some(&whole));
    inside.filter_map(|file| Some(folder.join(file.path.file_name()?))).collect()
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The subsets of `files` that are not empty. Each comes after its own subsets.
fn subsets(files: &[AccessFile]) -> impl Iterator<Item = Vec<AccessFile>> {
    (1..1_u32 << files.len())
        .map(move |bits| (0..files.len()).filter(|at| bits >> at & 1 == 1).map(|at| files[at]).collect())
}
