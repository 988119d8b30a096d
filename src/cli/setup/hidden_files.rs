//! Warns of files that `check` can read, but that the sandbox of the systemd unit hides from the service.

use std::collections::BTreeSet;
use std::path::PathBuf;

use tidegate_settings::{LoadedConfig, Settings};

use super::service::SystemdUnit;

pub(super) fn warnings(loaded: &LoadedConfig, unit: &SystemdUnit) -> Vec<String> {
    let mut files = named_files(&loaded.settings);
    // Add the configuration files only if the unit starts them: any other may be a draft, not yet installed.
    if loaded.files.first().is_some_and(|main| unit.starts(main)) {
        files.extend(&loaded.files);
    }
    let warning = |file: &PathBuf| {
        let setting = unit.hides(file)?;
        Some(format!(
            "the systemd unit hides {} from the broker ({setting}): copy it to /etc/tidegate, and name the \
             copy",
            file.display()
        ))
    };
    files.into_iter().filter_map(warning).collect()
}

/// The files that the configuration tells the gateway to read.
fn named_files(settings: &Settings) -> BTreeSet<&PathBuf> {
    let access = &settings.access;
    let mut files = BTreeSet::new();
    files.extend([&access.password_file, &access.acl_file, &settings.mosquitto_db].into_iter().flatten());
    files.extend(access.jwt.iter().map(|jwt| &jwt.key_file));
    files.extend(access.converted.iter().map(|file| &file.path));
    for tls in settings.listeners.iter().flat_map(|listener| &listener.tls).chain(&settings.admin.tls) {
        files.extend([&tls.cert_file, &tls.key_file]);
        files.extend([&tls.chain_file, &tls.client_ca_file, &tls.client_crl_file].into_iter().flatten());
    }
    for link in &settings.bridges {
        files.extend([&link.password_file, &link.azure_key_file].into_iter().flatten());
        files.extend(link.proxy.iter().flat_map(|proxy| &proxy.password_file));
        files.extend(link.tls.iter().flat_map(|tls| [&tls.ca_file, &tls.cert_file, &tls.key_file]).flatten());
    }
    files
}
