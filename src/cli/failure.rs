//! The message of a failed command: each cause once, in the gateway's words if it gave any, and a hint.

use std::io::ErrorKind;
use std::path::Path;

use rustix::process::geteuid;
use tidegate_admin::client::ClientError;

use crate::SettingsArgs;
use crate::lookup::{CONFIGURATION, can_read_installed};
use crate::setup::service;

/// All causes in one line.
pub fn message(error: &anyhow::Error) -> String {
    let mut text_so_far = String::new();
    for cause in error.chain() {
        let client_error = cause.downcast_ref::<ClientError>();
        let text = client_error.map_or_else(|| cause.to_string(), describe_client_error);
        // Skip a cause whose text is already in the message: many errors quote their own cause.
        if !text_so_far.contains(&text) {
            text_so_far = if text_so_far.is_empty() { text } else { format!("{text_so_far}: {text}") };
        }
        if client_error.is_some() {
            break;
        }
    }
    text_so_far
}

fn describe_client_error(error: &ClientError) -> String {
    match error {
        ClientError::Io(cause) if cause.kind() == ErrorKind::PermissionDenied => {
            "permission denied on the admin socket: run the command with sudo".to_owned()
        }
        // Print only the inner error of a remote request, which is already a complete message.
        ClientError::Io(cause) if cause.get_ref().is_some() => cause.to_string(),
        _ => error.sentence(),
    }
}

/// A hint for a command that found no gateway. The system service runs as its own user and may have another
/// data folder, so the defaults of this user do not find it.
pub fn hint(error: &anyhow::Error) -> Option<String> {
    let Some(ClientError::NotRunning(asked)) = error.downcast_ref() else { return None };
    if !geteuid().is_root() && has_service(&service::root()) {
        return Some("The gateway runs as a service on this machine: use sudo.".to_owned());
    }
    let for_service =
        if can_read_installed() { other_socket_hint(asked, Path::new(CONFIGURATION)) } else { None };
    let by_hand = "If it is, give this command the gateway's --config or --data-dir.";
    for_service.or_else(|| Some(by_hand.to_owned()))
}

/// A hint, if the service with this configuration listens on another socket than `asked`.
fn other_socket_hint(asked: &str, config: &Path) -> Option<String> {
    let service = SettingsArgs { config: Some(config.to_owned()), ..SettingsArgs::default() };
    let settings = service.load().ok()?.settings;
    (settings.admin.socket.as_os_str() != asked).then(|| {
        let folder = settings.data_dir.display();
        let config = config.display();
        format!("For the service on this machine, add --config {config}: its data is in {folder}.")
    })
}

fn has_service(root: &Path) -> bool {
    service::SystemdUnit::installed(root).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_asks_in_the_usual_place_is_told_where_the_service_has_its_data() {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("tidegate.toml");
        std::fs::write(&config, "[store]\ndata_dir = '/mnt/usb/tidegate'\n").unwrap();
        let text_so_far = other_socket_hint("/var/lib/tidegate/admin.sock", &config).unwrap();
        let add = format!("add --config {}: its data is in /mnt/usb/tidegate", config.display());
        assert!(text_so_far.contains(&add), "{text_so_far}");
        assert_eq!(other_socket_hint("/mnt/usb/tidegate/admin.sock", &config), None);
        assert_eq!(other_socket_hint("/var/lib/tidegate/admin.sock", &folder.path().join("none")), None);
    }

    #[test]
    fn each_cause_is_said_once_and_without_the_wrapping_of_an_answer() {
        let io = |kind, text: &str| ClientError::Io(std::io::Error::new(kind, text.to_owned()));
        let refused = ClientError::ErrorStatus { code: 409, body: r#"{"error":"it is full"}"#.into() };
        let wrapped =
            anyhow::Error::from(std::io::Error::other("no such disk")).context("the file cannot be read");
        for (error, text_so_far) in [
            (io(ErrorKind::Other, "pump-1 does not answer").into(), "pump-1 does not answer"),
            (
                ClientError::Io(ErrorKind::TimedOut.into()).into(),
                "cannot read from the admin interface: timed out",
            ),
            (
                io(ErrorKind::PermissionDenied, "Permission denied").into(),
                "permission denied on the admin socket: run the command with sudo",
            ),
            (refused.into(), "it is full"),
            (wrapped, "the file cannot be read: no such disk"),
        ] {
            assert_eq!(message(&error), text_so_far);
        }
    }
}
