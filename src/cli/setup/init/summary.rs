//! What `tidegate init` prints at the end: the files, the passwords, the next commands, what the
//! central broker needs, and the verdict.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use tidegate_admin::client;
use tidegate_bridge::advice::{MOSQUITTO_LINES, MOSQUITTO_MEMORY};
use tidegate_bridge::config::kind::ProtocolKind;
use tidegate_model::rejections::text::word;
use tidegate_model::text::units::duration;
use tidegate_settings::{Listener, Settings, Transport};

use super::files::alarm_filter;
use super::questions::{DeviceSetup, InitReplies};
use super::trial::TrialOutcome;
use super::{pki, unpacker};
use crate::import::{CONFIG_NAME, OutFile};
use crate::setup::budget;
use crate::text::wrapped;

/// The commands that start the service now and at each boot. They say `restart`, because it may already run
/// with another configuration.
const START_SERVICE: &str =
    "  sudo systemctl enable tidegate\n  sudo systemctl restart tidegate\n  sudo tidegate status\n";
/// The command that frees Mosquitto's ports for the service.
const STOP_MOSQUITTO: &str = "  sudo systemctl disable --now mosquitto\n";

/// How the gateway is to be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMethod {
    Service,
    ServiceAfterMosquitto,
    ByHand,
}

pub(crate) struct InitSummary<'a> {
    pub folder: &'a Path,
    pub files: &'a [OutFile],
    pub replies: &'a InitReplies,
    pub settings: &'a Settings,
    pub start: StartMethod,
}

impl InitSummary<'_> {
    pub(crate) fn text(&self, verdict: &TrialOutcome) -> String {
        let names: Vec<&str> = self.files.iter().map(|file| &*file.name).collect();
        // Print the certificate's names first: they can take any number of lines, and the rest must fit a screen.
        let mut text = self.certified_names().unwrap_or_default();
        text += &format!("\nWritten to {}:\n{}", self.folder.display(), wrapped(&names.join(", "), 2));
        if let Some(devices) = &self.replies.devices {
            text += &self.for_devices(devices);
        }
        if let Some(bridge) = self.replies.bridge.as_ref().filter(|bridge| bridge.is_metered) {
            let within = duration(budget::within_millis(bridge.budget.as_ref()));
            let longer = if bridge.budget.is_some() { ", and longer if the budget is short" } else { "" };
            let alarms = alarm_filter(self.replies);
            let waits =
                format!("Messages wait up to {within} for a pack{longer}. Those on {alarms} leave at once.");
            text += &wrapped(&waits, 0);
            for Ok(sentence) | Err(sentence) in budget::estimates(&self.settings.bridges) {
                text += &wrapped(&format!("Budget of {sentence}."), 0);
            }
            // Say that an unpacker is needed, unless the test's verdict already tells whether one has responded.
            if !matches!(verdict, TrialOutcome::Stored | TrialOutcome::NoUnpacker) {
                text += &self.needs_unpacker();
            }
        }
        if self.replies.unpacker.is_some() {
            let filter = unpacker::pack_filter(&self.replies.name);
            text += &format!("It unpacks {filter}. To set up a site, run there: tidegate init --metered\n");
        }
        text += &format!("\nNext:\n{}{}", self.ports_in_use(), self.start());
        let first = self.replies.devices.as_ref().zip(self.settings.listeners.first());
        text += &first
            .and_then(|(devices, listener)| test_publish_command(listener, devices, self.folder))
            .unwrap_or_default();
        text + &self.central_broker_needs() + "\n" + &self.verdict(verdict)
    }

    /// Says for which names the server certificate was made. `None`: there is no certificate.
    fn certified_names(&self) -> Option<String> {
        let names = self.replies.devices.as_ref()?.tls_names.as_ref()?;
        let names = pki::with_local_names(names).join(", ");
        Some(wrapped(&format!("The certificate is valid for {names}. --tls-names sets other names."), 0))
    }

    fn for_devices(&self, devices: &DeviceSetup) -> String {
        let mut text = String::new();
        let generated = devices.generated();
        if !generated.is_empty() {
            // Print each generated password on a line of this fixed form, which scripts parse.
            for (user, password) in generated {
                text += &format!("the password of user {user} is {password}\n");
            }
            text += "  Write these passwords down now. They cannot be shown again.\n";
        }
        if devices.has_acl {
            text +=
                &format!("The ACL gives each device the topics below its name: {}/#\n", devices.logins[0].0);
        }
        if devices.tls_names.is_some() {
            text += &wrapped(&format!("Devices need the CA file {}", self.folder.join(pki::CA).display()), 0);
        }
        text
    }

    /// Names the command for an unpacker whose filter matches the packs of this gateway.
    fn needs_unpacker(&self) -> String {
        let mut text =
            "The readings wait on this gateway until an unpacker runs. In the datacenter:\n".to_owned();
        text += "  sudo tidegate init --unpacker";
        if let Some((parent, _)) = self.replies.name.rsplit_once('/') {
            text += " --name ";
            text += &word(&format!("{parent}/{}", unpacker::NAME), "NAME");
        }
        text + "\n"
    }

    /// A gateway cannot notice what the central broker drops after its acknowledgement, so `init` says it.
    fn central_broker_needs(&self) -> String {
        if !self.settings.bridges.iter().any(|link| link.kind == ProtocolKind::Mqtt) {
            return String::new();
        }
        let mut text =
            "\nA central broker drops what a consumer's queue cannot hold. Mosquitto needs:\n".to_owned();
        for line in MOSQUITTO_LINES {
            text += &format!("  {line}\n");
        }
        let sessions = "Give consumers persistent sessions.";
        let others = "For other brokers, see docs/central-brokers.md.";
        text + &wrapped(&format!("{MOSQUITTO_MEMORY} {sessions} {others}"), 0)
    }

    /// A line for each port that another program has. The gateway would not start.
    fn ports_in_use(&self) -> String {
        let runs = || client::get(&self.settings.admin.socket, "/health").is_ok();
        if self.start == StartMethod::ServiceAfterMosquitto || runs() {
            return String::new();
        }
        let is_in_use = |address: &SocketAddr| {
            TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        };
        let line = |address: SocketAddr| {
            let port = address.port();
            let config = self.folder.join(CONFIG_NAME);
            let remedy = format!("Stop that program, or change the listener in {}", config.display());
            wrapped(&format!("Port {port} is in use by another program. {remedy}"), 2)
        };
        self.settings.listeners.iter().filter_map(Listener::addr).filter(is_in_use).map(line).collect()
    }

    fn start(&self) -> String {
        let config = quoted(&self.folder.join(CONFIG_NAME));
        match self.start {
            StartMethod::Service => START_SERVICE.to_owned(),
            StartMethod::ServiceAfterMosquitto => STOP_MOSQUITTO.to_owned() + START_SERVICE,
            StartMethod::ByHand => {
                format!("  tidegate run --config {config} &\n  tidegate status --config {config}\n")
            }
        }
    }

    fn verdict(&self, verdict: &TrialOutcome) -> String {
        let again = match self.start {
            StartMethod::ByHand => {
                format!("  tidegate bridge test --config {}\n", quoted(&self.folder.join(CONFIG_NAME)))
            }
            StartMethod::Service | StartMethod::ServiceAfterMosquitto => {
                "  sudo tidegate bridge test\n".to_owned()
            }
        };
        match verdict {
            TrialOutcome::Acknowledged => {
                "OK: the central broker has acknowledged a test message.\n".to_owned()
            }
            TrialOutcome::Stored => "OK: an unpacker has stored a test pack.\n".to_owned(),
            TrialOutcome::NoUnpacker => format!(
                "NOT TESTED: the central broker has acknowledged a pack, but no unpacker answers.\n{}\
                 If one runs already, look for the cause with:\n{again}",
                self.needs_unpacker()
            ),
            TrialOutcome::LoggedIn => {
                "OK: the central broker accepts the login. No message was sent.\n".to_owned()
            }
            _ if self.settings.bridges.is_empty() => {
                "OK: the configuration is valid. It has no bridge yet.\n".to_owned()
            }
            TrialOutcome::Skipped => format!("NOT TESTED: the bridge. To test it:\n{again}"),
            TrialOutcome::Offline => format!(
                "NOT TESTED: the central broker is offline. Messages will wait on the disk.\nTo test the bridge later:\n{again}"
            ),
            TrialOutcome::Failed { remedy } => {
                wrapped(&format!("NOT OK: the bridge has failed its test. {remedy} To test again:"), 0)
                    + &again
            }
        }
    }
}

/// A command that sends a message to this listener; `None`: `mosquitto_pub` does not reach it.
fn test_publish_command(listener: &Listener, devices: &DeviceSetup, folder: &Path) -> Option<String> {
    let is_reached = matches!(listener.transport, Transport::Tcp | Transport::Tls);
    if !is_reached || listener.url.starts_with("stomp") {
        return None;
    }
    let address = listener.addr()?;
    let host = match address.ip() {
        ip if ip.is_unspecified() || ip == std::net::Ipv4Addr::LOCALHOST => "localhost".to_owned(),
        ip => ip.to_string(),
    };
    let mut text = format!("  mosquitto_pub -h {host}");
    if address.port() != 1883 || listener.tls.is_some() {
        text += &format!(" -p {}", address.port());
    }
    if listener.tls.is_some() {
        text += &format!(" --cafile {} \\\n   ", quoted(&folder.join(pki::CA)));
    }
    let user = &devices.logins.first()?.0;
    text += " -u ";
    text += &word(user, "USER");
    text += " -P PASSWORD -q 1 -t ";
    text += &word(&if devices.has_acl { format!("{user}/test") } else { "test".to_owned() }, "TOPIC");
    Some(text + " -m hello\n")
}

/// A path as one word of a shell command.
fn quoted(path: &Path) -> String {
    word(&path.display().to_string(), "FILE")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SettingsArgs;

    fn said(url: &str, user: &str) -> String {
        let set = vec!["access.password_file=p".to_owned()];
        let loaded =
            SettingsArgs { listen: vec![url.into()], set, ..SettingsArgs::default() }.load().unwrap();
        let devices = DeviceSetup {
            logins: vec![(user.into(), tidegate_access::password::NewPassword::typed("secret".into()))],
            ..DeviceSetup::default()
        };
        let replies = InitReplies { devices: Some(devices), ..InitReplies::default() };
        let folder = Path::new("/etc/tidegate");
        let settings = &loaded.settings;
        InitSummary { folder, files: &[], replies: &replies, settings, start: StartMethod::Service }
            .text(&TrialOutcome::Skipped)
    }

    #[test]
    fn the_service_is_to_start_now_and_with_the_machine() {
        let said = said("mqtt://0.0.0.0:1883", "pump");
        let place = |command: &str| said.find(&format!("sudo systemctl {command} tidegate\n")).unwrap();
        assert!(place("enable") < place("restart"), "{said}");
    }

    #[test]
    fn a_port_in_use_is_named_before_the_commands_that_would_fail() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = other.local_addr().unwrap();
        let said = said(&format!("mqtt://{address}"), "pump");
        assert!(said.contains(&format!("Next:\n  Port {} is in use", address.port())), "{said}");
    }

    #[test]
    fn the_first_message_goes_where_the_listener_is() {
        for (url, user, way) in [
            ("mqtt://0.0.0.0:1883", "pump", Some("-h localhost -u pump -P PASSWORD -q 1 ")),
            ("mqtt://127.0.0.1:1999", "ann b", Some("-h localhost -p 1999 -u 'ann b' ")),
            ("mqtt://192.0.2.7", "pump", Some("-h 192.0.2.7 -u pump ")),
            ("ws://0.0.0.0:8083", "pump", None),
            ("stomp://0.0.0.0", "pump", None),
            ("mqtt+unix:///run/a.sock", "pump", None),
        ] {
            let said = said(url, user);
            assert_eq!(said.contains("mosquitto_pub"), way.is_some(), "{said}");
            assert!(way.is_none_or(|way| said.contains(way)), "{said}");
        }
    }
}
