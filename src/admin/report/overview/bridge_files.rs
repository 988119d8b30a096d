//! What remedies need of a bridge's configuration: above all its files, so that nobody has to look a key up.

use std::path::PathBuf;

use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::config::rules::remote_filter;
use tidegate_model::bridge::FLEET_PREFIX;
use tidegate_model::rejections::text::plain;

/// The longest path that a remedy shows in full.
const PATH_BYTES_MAX: usize = 256;

/// The files that one bridge logs in with, and its subscriptions that have no `in` rule.
#[derive(Clone, Debug, Default)]
pub struct BridgeFiles {
    /// The name of the bridge.
    pub(super) bridge: String,
    /// The file with the password, the token, or the key that signs tokens.
    pub(super) secret: Option<PathBuf>,
    /// Whether `secret` is the key that signs tokens.
    pub(super) is_signing_key: bool,
    /// The files with the CA and with the bridge's own certificate.
    pub(super) certificates: Vec<PathBuf>,
    /// The filter for the requests of `fleet.remote`.
    pub(super) fleet_filter: Option<String>,
    /// The filter for the receipts of packs.
    pub(super) receipt_filter: Option<String>,
}

impl BridgeFiles {
    /// Collects them from a bridge's configuration.
    pub fn of(config: &LinkConfig) -> Self {
        let certificates = config.tls.iter().flat_map(|tls| [&tls.ca_file, &tls.cert_file]);
        let fleet_rule = config.inbound.iter().find(|rule| rule.local_prefix == FLEET_PREFIX);
        Self {
            bridge: config.name.clone(),
            secret: config.password_file.clone().or_else(|| config.azure_key_file.clone()),
            is_signing_key: config.password_file.is_none(),
            certificates: certificates.flatten().cloned().collect(),
            fleet_filter: fleet_rule.map(remote_filter),
            receipt_filter: config.receipt_topic(),
        }
    }

    /// The path of the file with the secret. `None`: the secret comes from no file.
    pub(super) fn secret_path(&self) -> Option<Box<str>> {
        self.secret.as_ref().map(|path| plain(&path.to_string_lossy(), PATH_BYTES_MAX))
    }

    /// The path of the file that takes a new token. `None`: the token comes from no file.
    pub(super) fn token_path(&self) -> Option<Box<str>> {
        if self.is_signing_key { None } else { self.secret_path() }
    }

    /// The paths of the certificates, joined by commas. `None`: the bridge has no file of its own.
    pub(super) fn certificate_paths(&self) -> Option<String> {
        let paths: Vec<_> =
            self.certificates.iter().map(|path| plain(&path.to_string_lossy(), PATH_BYTES_MAX)).collect();
        (!paths.is_empty()).then(|| paths.join(", "))
    }
}
