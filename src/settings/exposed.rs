//! Warnings about secrets in files that every user of the machine can read.

use std::path::PathBuf;

use tidegate_files::rights::close_to_others;

use crate::LoadedConfig;
use crate::place::KeySource;

impl LoadedConfig {
    /// A warning for each exposed secret. The command that closes a file depends on the user who must still
    /// read it, so it is given only if this process `has_gateways_user`.
    pub fn exposed_files(&self, has_gateways_user: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        for (file, what) in self.secret_files().chain(self.inline_passwords()) {
            let Some(command) = close_to_others(&file) else { continue };
            let remedy =
                if has_gateways_user { &command } else { "for the remedy, run this command with sudo" };
            let warning = format!("{what}; {remedy}");
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        warnings
    }

    /// The files of passwords and keys, each with the words for its exposure.
    fn secret_files(&self) -> impl Iterator<Item = (PathBuf, String)> {
        let access = &self.settings.access;
        let token_secret =
            access.jwt.as_ref().filter(|jwt| jwt.algorithm == "HS256").map(|jwt| &jwt.key_file);
        let mut files = vec![access.password_file.as_ref(), token_secret];
        for link in &self.settings.bridges {
            files.push(link.password_file.as_ref());
            files.push(link.azure_key_file.as_ref());
            files.push(link.proxy.as_ref().and_then(|proxy| proxy.password_file.as_ref()));
            files.push(link.tls.as_ref().and_then(|tls| tls.key_file.as_ref()));
        }
        let warning = |file: &PathBuf| format!("{}: every user of this machine can open it", file.display());
        files.into_iter().flatten().map(move |file| (file.clone(), warning(file)))
    }

    /// The configuration files that hold a bridge's password, each with the words for its exposure.
    fn inline_passwords(&self) -> Vec<(PathBuf, String)> {
        let mut found = Vec::new();
        for (index, bridge) in self.effective.bridge.iter().enumerate() {
            for (key, password) in
                [("password", &bridge.password), ("proxy_password", &bridge.proxy_password)]
            {
                if password.is_some()
                    && let KeySource::Line(file, line) = self.origins.of(&format!("bridge[{index}].{key}"))
                {
                    let what = format!(
                        "{}:{line}: the {key} of bridge \"{}\" is in a file that every user can read",
                        file.display(),
                        bridge.name
                    );
                    found.push((file, what));
                }
            }
        }
        found
    }
}
