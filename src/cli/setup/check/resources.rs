//! Checks what the configuration names outside itself: ports, sockets, certificates, files and budgets.

use std::io;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::Access;
use rustix::io::Errno;
use tidegate_admin::client;
use tidegate_bridge::config::LinkConfig;
use tidegate_files::ipv6::{Ipv6Fallback, NO_USABLE_LISTENER};
use tidegate_files::rights;
use tidegate_settings::certificates::{
    check_bridge_certificates, listener_certificate_warnings, server_config,
};
use tidegate_settings::{Endpoint, Settings};

use super::Findings;
use crate::setup::service::SystemdUnit;

/// Checks that each listener can bind its port or socket.
pub(super) fn endpoints(settings: &Settings, unit: Option<&SystemdUnit>, found: &mut Findings) {
    let runs = client::get(&settings.admin.socket, "/health").is_ok();
    let mut unusable = 0;
    for listener in &settings.listeners {
        let at = |what: String| format!("listener {}: {what}", listener.url);
        if let Endpoint::Path(path) = &listener.endpoint {
            socket(path, unit, &at, found);
        }
        let Some(mut addr) = listener.addr() else { continue };

        let mut error = TcpListener::bind(addr).err();
        let fallback = error.as_ref().and_then(|error| Ipv6Fallback::after(error, addr, listener.ipv6_only));
        if let Some(fallback) = fallback {
            found.warnings.push(at(fallback.to_string()));
            let Ipv6Fallback::Ipv4(instead) = fallback else {
                unusable += 1;
                continue;
            };
            addr = instead;
            error = TcpListener::bind(addr).err();
        }

        let Some(error) = error else { continue };
        let what = at(format!("{error}; {}", rights::cannot_listen(&error, addr)));
        match Errno::from_io_error(&error) {
            // Ignore a port in use while the gateway is running, since it has bound the port itself.
            Some(Errno::ADDRINUSE) if runs => {}
            Some(Errno::ACCESS) if unit.is_some_and(SystemdUnit::opens_low_ports) => {}
            Some(Errno::ADDRINUSE) => {
                found.has_port_in_use = true;
                found.warnings.push(what);
            }
            Some(Errno::ADDRNOTAVAIL) => found.warnings.push(at(format!(
                "this machine does not have the address {} now; the listener serves as soon as it comes",
                addr.ip()
            ))),
            _ => found.faults.push(what),
        }
    }

    if unusable == settings.listeners.len() {
        found.faults.push(NO_USABLE_LISTENER.to_owned());
    }
}

/// Checks the certificates of the listeners and of the web UI.
pub(super) fn certificates(settings: &Settings, found: &mut Findings) {
    let listeners = settings.listeners.iter().map(|it| (format!("listener {}", it.url), it.tls.as_ref()));
    let web_ui = ("admin.http".to_owned(), settings.admin.tls.as_ref());
    for (place, files) in listeners.chain([web_ui]) {
        let Some(files) = files else { continue };
        let at = |what: String| format!("{place}: {what}");
        found.faults.extend(server_config(files).err().map(|error| at(error.to_string())));
        found.warnings.extend(listener_certificate_warnings(files).into_iter().map(at));
    }
}

/// Checks a Unix socket. `at` adds the listener to a message.
fn socket(path: &Path, unit: Option<&SystemdUnit>, at: &impl Fn(String) -> String, found: &mut Findings) {
    let folder = path.parent().unwrap_or(path);
    if let Some(what) = rights::not_a_socket(path) {
        found.faults.push(at(what.to_owned()));
    } else if let Some(what) = unit.and_then(|unit| unit.forbids(folder)) {
        found.faults.push(at(what));
    } else if unit.is_some_and(|unit| unit.makes(folder)) {
        // Accept a missing folder that systemd creates when the service starts.
    } else if !folder.exists() {
        found
            .warnings
            .push(at(format!("{}; the listener serves as soon as it comes", rights::no_folder(path))));
    } else if let Err(error) = rustix::fs::access(folder, Access::WRITE_OK | Access::EXEC_OK) {
        found.faults.push(at(format!("{}; {}", io::Error::from(error), rights::remedy(folder, true))));
    }
}

/// Checks the `[[backlog]]` files. Problems are only warnings, because the gateway starts without such a file
/// and uses it as soon as it can.
pub(super) fn backlogs(settings: &Settings, unit: Option<&SystemdUnit>, found: &mut Findings) {
    let disk = |path: &Path| path.ancestors().find_map(|part| part.metadata().ok()).map(|of| of.dev());
    for file in &settings.limits.backlogs {
        let folder = file.path.parent().unwrap_or(&file.path);
        let warning = if !folder.exists() {
            Some(format!("there is no folder {} yet; the file is used as soon as it comes", folder.display()))
        } else if let Some(what) = rights::cannot_write(folder)
            .or_else(|| rights::cannot_write_file(&file.path))
            .or_else(|| unit.and_then(|unit| unit.forbids(folder)))
        {
            Some(what)
        } else if let Some(place) = tidegate_store::volatile(folder) {
            Some(place.warning(&file.path, "its file"))
        } else if disk(folder) == disk(&settings.data_dir) {
            Some(format!(
                "{} lies on the same disk as the store; if it is to have another one, mount that first",
                file.path.display()
            ))
        } else {
            None
        };
        found.warnings.extend(warning.map(|what| format!("backlog \"{}\": {what}", file.name)));
    }
}

/// Says what each data budget carries.
pub(super) fn budgets(settings: &Settings, found: &mut Findings) {
    for estimate in crate::setup::budget::estimates(&settings.bridges) {
        match estimate {
            Ok(sentence) => {
                found.text += &format!("\n# Budget of {sentence}.\n");
                found.summary += &format!("budget    {sentence}\n");
            }
            Err(warning) => found.warnings.push(warning),
        }
    }
}

pub(super) fn bridges(settings: &Settings, found: &mut Findings) {
    // Check only one link of each bridge: all its links have the same files.
    let mut links: Vec<&LinkConfig> = settings.bridges.iter().collect();
    links.dedup_by_key(|link| link.bridge());
    for link in links {
        let tls = link.tls.clone().unwrap_or_default();
        // Skip a bridge with a missing file, of which loading the settings has already warned.
        let is_missing = |path: &Path| !path.exists();
        let files = [&tls.ca_file, &tls.cert_file, &tls.key_file, &link.password_file, &link.azure_key_file];
        if files.into_iter().flatten().any(|path| is_missing(path)) {
            continue;
        }
        let at = |what: String| format!("bridge \"{}\": {what}", link.bridge());
        for finding in check_bridge_certificates(&tls) {
            match finding {
                Ok(warning) => found.warnings.push(at(warning)),
                Err(fault) => found.faults.push(at(fault.to_string())),
            }
        }
        found.faults.extend(crate::setup::lints::unreadable_secrets(link).map(at));
    }
}
