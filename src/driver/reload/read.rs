//! What a reload reads and checks, on another thread. Nothing here changes the gateway.

use std::cell::OnceCell;
use std::sync::Arc;

use tidegate_access::RuleSet;
use tidegate_access::policy::{AccessConfig, ListenerAccess};
use tidegate_admin::request::reload::ReloadScope;
use tidegate_model::expected::ExpectedDevice;
use tidegate_settings::last_good::{AcceptedConfig, ConfigTexts, LastGoodLoader};
use tidegate_settings::{KeyHashes, Listener, LoadedConfig, Settings, SettingsError, unknown_listener};

use super::ReloadContext;

/// The gateway that is reloaded.
pub(super) struct RunningGateway {
    pub reload: ReloadContext,
    /// What the process was started with. Its listeners are the open ones.
    pub started_with: Arc<Settings>,
    /// The ACL in force.
    pub rules: Option<Arc<RuleSet>>,
}

/// The files that a reload puts into force.
pub(super) struct ReloadedFiles {
    pub accepted: AcceptedConfig,
    pub expected: Vec<ExpectedDevice>,
    /// The sections that have changed since the start, and are read only then.
    pub needs_restart: Vec<String>,
    /// The changed keys of those sections.
    pub needs_restart_keys: Vec<String>,
    /// Whether a start would find a mistake too. It would not if the files only fit no open listener.
    pub has_mistake: bool,
}

impl RunningGateway {
    /// # Errors
    /// If not even the texts in force load any more.
    pub(super) fn read(&self, scope: ReloadScope) -> Result<ReloadedFiles, SettingsError> {
        let ReloadContext { load, in_force, .. } = &self.reload;
        let first_misfit = OnceCell::new();
        let check = |loaded: &LoadedConfig, access: &mut AccessConfig| {
            self.fit_to_listeners(&loaded.settings, access).inspect_err(|misfit| {
                first_misfit.get_or_init(|| (misfit.clone(), self.needs_restart(&loaded.settings)));
            })
        };
        let loader = LastGoodLoader { load: &**load, check: &check };
        let mut accepted = match scope {
            ReloadScope::All => loader.accept(self.load_on_disk(), in_force)?,
            ReloadScope::Users => loader.accept_users(in_force)?,
        };

        let AcceptedConfig { loaded, access, rejection, invalid_users, .. } = &mut accepted;
        if scope == ReloadScope::All {
            loaded.warnings.extend((self.reload.warnings)(&loaded.settings, access));
        }
        let misfit = first_misfit.into_inner().filter(|(misfit, _)| Some(misfit) == rejection.as_ref());
        let has_mistake = (rejection.is_some() && misfit.is_none()) || !invalid_users.is_empty();
        let needs_restart =
            misfit.map_or_else(|| self.needs_restart(&loaded.settings), |(_, sections)| sections);
        let mut needs_restart_keys = self.reload.keys_at_start.changed_in(&KeyHashes::of(loaded));
        needs_restart_keys.retain(|key| ReloadContext::is_restart_key(key, &needs_restart));
        let expected = loaded.settings.expected_devices(access);
        Ok(ReloadedFiles { accepted, expected, needs_restart, needs_restart_keys, has_mistake })
    }

    /// The configuration on disk, unless its memory sum exceeds its budget, or no start could open one of its new
    /// listeners. That would replace a copy on which the gateway starts by one on which it does not.
    fn load_on_disk(&self) -> Result<LoadedConfig, SettingsError> {
        let loaded = (self.reload.load)(&ConfigTexts::default())?;
        if let Some(error) = loaded.over_budget {
            return Err(error);
        }
        if loaded.settings.listeners != self.started_with.listeners {
            (self.reload.check_listeners)(&loaded.settings)?;
        }
        Ok(loaded)
    }

    fn needs_restart(&self, new: &Settings) -> Vec<String> {
        ReloadContext::needs_restart(&self.started_with, new)
    }

    /// Gives `access` the open listeners, which change only at a restart.
    fn fit_to_listeners(&self, new: &Settings, access: &mut AccessConfig) -> Result<(), SettingsError> {
        let mut acls = self.rules.iter().chain(&access.rules.rules);
        if acls.any(|acl| acl.is_converted_for_listeners()) && self.strands_a_listener(new) {
            let what = "the listeners that the ACL depends on have changed; restart the gateway";
            return Err(SettingsError::whole(what));
        }

        access.listeners = self.listeners(new);
        if self.started_with.has_unlisted_users() {
            access.rules.lists_all_users = false;
        }
        if let Some((place, name)) = unknown_listener(&access.rules, &access.listeners) {
            let what = format!("{place}: no open listener has the name \"{name}\" yet; restart the gateway");
            return Err(SettingsError::whole(what));
        }
        Ok(())
    }

    /// Whether an open listener is gone from the configuration, or has another name there. If the ACL of a
    /// mosquitto.conf differs between listeners, such a listener would get the rules of others, or none.
    fn strands_a_listener(&self, new: &Settings) -> bool {
        let open = &self.started_with.listeners;
        let stays = |old: &Listener| {
            new.listeners.iter().any(|it| it.endpoint == old.endpoint && it.name == old.name)
        };
        !open.iter().all(stays)
    }

    /// The access settings of each open listener under `new`. A listener keeps its name, because its clients'
    /// sessions refer to it.
    fn listeners(&self, new: &Settings) -> Vec<ListenerAccess> {
        let open = self.started_with.listeners.iter();
        open.map(|open| {
            let same = new.listeners.iter().find(|listener| listener.endpoint == open.endpoint);
            ListenerAccess { name: open.access().name, ..same.unwrap_or(open).access() }
        })
        .collect()
    }
}
