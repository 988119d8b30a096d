//! Selects the gateway that a command queries: the local one, or a remote one through the central broker.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::fleet::requester::FleetGateway;
use tidegate_model::text::shell::quoted;

use super::fleet::{CentralBrokerLogin, check_topic, random_id};
use super::versions;
use crate::SettingsArgs;
use crate::advice::path_word;

/// The HTTP status of a successful request.
const OK: u16 = 200;
/// The default of `fleet.topic`.
const DEFAULT_TOPIC: &str = "tidegate";
/// The heading of [`RemoteArgs`] in the help.
pub(crate) const REMOTE_HEADING: &str = "Remote gateway (read-only, through its central broker)";

/// A gateway that is reached through its central broker.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = REMOTE_HEADING)]
pub(crate) struct RemoteArgs {
    /// Gateway name; it needs fleet.remote = "see".
    #[arg(long, value_name = "NAME", requires = "via", global = true)]
    gateway: Option<String>,
    /// Central broker, such as mqtts://HOST.
    #[arg(long, value_name = "URL", requires = "gateway", global = true)]
    via: Option<String>,
    /// User name at the central broker.
    #[arg(long, value_name = "NAME", requires = "via", global = true)]
    username: Option<String>,
    /// File with the password.
    #[arg(long, value_name = "FILE", requires = "username", global = true)]
    password_file: Option<PathBuf>,
    /// CA certificates (PEM); default: the system's.
    #[arg(long, value_name = "FILE", requires = "via", global = true)]
    ca_file: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "key_file", global = true)]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "cert_file", global = true)]
    key_file: Option<PathBuf>,
    /// The gateways' `fleet.topic`.
    #[arg(long, value_name = "TOPIC", default_value = DEFAULT_TOPIC, global = true)]
    topic: String,
}

/// Sends requests to a gateway.
#[derive(Clone, Debug)]
pub enum AdminClient {
    /// A gateway on this machine, with the path of its admin socket.
    Local(PathBuf),
    /// A gateway behind the central broker.
    Remote(Box<RemoteGateway>),
}

/// A gateway behind the central broker.
#[derive(Clone, Debug)]
pub struct RemoteGateway {
    pub(crate) gateway: FleetGateway,
    /// The flags that have selected it, for a shell.
    pub(crate) flags: Vec<String>,
}

impl RemoteArgs {
    /// Whether the command asks a gateway behind the central broker.
    pub(crate) fn is_given(&self) -> bool {
        self.via.is_some()
    }

    /// The remote gateway, if one is named, or else the one with these settings.
    pub(crate) fn reach(&self, local: &SettingsArgs) -> anyhow::Result<AdminClient> {
        let (Some(name), Some(url)) = (&self.gateway, &self.via) else {
            return Ok(AdminClient::Local(local.socket()?));
        };
        check_topic(&self.topic)?;
        if name.is_empty() || name.contains(['/', '+', '#']) {
            anyhow::bail!("--gateway: expected the name of a gateway, found \"{name}\"");
        }
        let login = CentralBrokerLogin {
            urls: std::slice::from_ref(url),
            username: self.username.as_ref(),
            password_file: self.password_file.as_ref(),
            ca_file: self.ca_file.as_ref(),
            certificate: self.cert_file.as_ref().zip(self.key_file.as_ref()),
            client_id: None,
        };
        let broker = login.config().context("--via")?;
        let gateway = FleetGateway { broker, topic: self.topic.clone(), name: name.clone() };
        let admin = AdminClient::Remote(Box::new(RemoteGateway { gateway, flags: self.flags() }));
        versions::remember(&admin);
        Ok(admin)
    }

    fn flags(&self) -> Vec<String> {
        let topic = (self.topic != DEFAULT_TOPIC).then(|| self.topic.clone());
        let texts =
            [("gateway", &self.gateway), ("via", &self.via), ("username", &self.username), ("topic", &topic)];
        let files = [
            ("password-file", &self.password_file),
            ("ca-file", &self.ca_file),
            ("cert-file", &self.cert_file),
            ("key-file", &self.key_file),
        ];

        let texts = texts.into_iter().filter_map(|(flag, text)| Some((flag, quoted(text.as_ref()?))));
        let files =
            files.into_iter().filter_map(|(flag, file)| Some((flag, path_word(file.as_ref()?, "FILE"))));
        texts.chain(files).map(|(flag, word)| format!("--{flag} {word}")).collect()
    }
}

impl AdminClient {
    /// Sends `GET path`.
    ///
    /// # Errors
    /// As [`client::get`]; `Io` if a remote gateway does not respond.
    pub fn get(&self, path: &str) -> Result<String, ClientError> {
        let gateway = match self {
            Self::Local(socket) => return client::get(socket, path),
            Self::Remote(remote) => &remote.gateway,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let response = runtime.block_on(gateway.get(path, &random_id()));
        // Shut the runtime down without waiting, since a DNS lookup may hang.
        runtime.shutdown_background();
        match response {
            Ok((OK, body)) => Ok(body),
            Ok((code, body)) => Err(ClientError::ErrorStatus { code, body }),
            Err(error) => Err(ClientError::Io(std::io::Error::other(error))),
        }
    }
}
