//! Warnings about certificate files that load, but admit other peers than their author may expect.

use std::collections::BTreeMap;
use std::path::Path;

use tidegate_bridge::config::LinkConfig;
use tidegate_files::ca_file::{
    ExtraSigner, expired_names, extra_signers_of_clients, extra_signers_of_servers, outsider_names,
};
use tidegate_files::certificates::{certificates, outdated_crls, unread_certificates, unread_crls};
use tidegate_files::legacy::{ROOTS_MAX, is_bundle};
use tidegate_files::system_clock::date;
use tidegate_settings::{ListenerTls, Settings};

pub(super) fn warnings(settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();

    let listeners = settings.listeners.iter().map(|it| (format!("listener {}", it.url), it.tls.as_ref()));
    for (place, files) in listeners.chain([("admin.http".to_owned(), settings.admin.tls.as_ref())]) {
        let found = files.map(of_listener).unwrap_or_default();
        warnings.extend(found.iter().map(|what| format!("{place}: {what}")));
    }

    for links in settings.bridges.chunk_by(|one, other| one.bridge() == other.bridge()) {
        warnings
            .extend(of_bridge(links).iter().map(|what| format!("bridge \"{}\": {what}", links[0].bridge())));
    }
    warnings
}

fn of_listener(files: &ListenerTls) -> Vec<String> {
    let mut warnings =
        with_key_and_file("cert_file", &files.cert_file, unread_certificates(&files.cert_file));

    // Skip a chain file that is also the client CA file, as from Mosquitto's `cafile`: it is checked below.
    if let Some(file) = &files.chain_file
        && files.chain_file != files.client_ca_file
    {
        warnings.extend(with_key_and_file("chain_file", file, unread_certificates(file)));
    }

    let entries = files.client_ca_file.as_ref().and_then(|file| certificates("client_ca_file", file).ok());
    if let (Some(file), Some(entries)) = (&files.client_ca_file, &entries) {
        let remedy = "Unless all that it signs may log in, remove it. If it belongs to the listener's own chain, \
                      append it to cert_file instead";
        let mut found = extra_signers(extra_signers_of_clients(entries, date()), remedy);
        found.extend(outsiders(&outsider_names(entries)));
        found.extend(expired(&expired_names(entries, date())));
        found.extend((files.legacy_certificates && is_bundle(entries)).then(too_many_roots));
        found.extend(unread_certificates(file));
        warnings.extend(with_key_and_file("client_ca_file", file, found));
    }

    if let Some(file) = &files.client_crl_file {
        let found = outdated_crls(file, &entries.unwrap_or_default()).into_iter().chain(unread_crls(file));
        warnings.extend(with_key_and_file("client_crl_file", file, found));
    }
    warnings
}

/// The `links` of one bridge have the same files.
fn of_bridge(links: &[LinkConfig]) -> Vec<String> {
    let Some(tls) = &links[0].tls else { return Vec::new() };
    let mut warnings = Vec::new();

    if let Some(file) = &tls.cert_file {
        warnings.extend(with_key_and_file("cert_file", file, unread_certificates(file)));
    }

    if let Some(file) = &tls.ca_file
        && let Ok(entries) = certificates("ca_file", file)
    {
        let addresses = links.iter().flat_map(|link| &link.addresses);
        let names: Vec<_> = addresses.map(|it| tls.server_name.as_deref().unwrap_or(&it.host)).collect();
        let remedy = "Unless all that it signs may stand for the central broker, remove it";
        let mut found = extra_signers(extra_signers_of_servers(&entries, &names, date()), remedy);
        found.extend((tls.legacy_certificates && is_bundle(&entries)).then(too_many_roots));
        found.extend(unread_certificates(file));
        warnings.extend(with_key_and_file("ca_file", file, found));
    }
    warnings
}

/// Puts the configuration `key` and its `file` before each warning.
fn with_key_and_file(key: &str, file: &Path, warnings: impl IntoIterator<Item = String>) -> Vec<String> {
    warnings.into_iter().map(|what| format!("{key} {}: {what}", file.display())).collect()
}

/// One warning for each obstacle, since a file may list hundreds of devices.
fn extra_signers(signers: Vec<ExtraSigner>, remedy: &str) -> Vec<String> {
    let mut by_obstacle: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ExtraSigner { subject, obstacle } in signers {
        by_obstacle.entry(obstacle).or_default().push(subject);
    }

    let mut warnings = Vec::new();
    for (obstacle, subjects) in by_obstacle {
        let more = match subjects.len() - 1 {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        warnings.push(format!(
            "the entry {}{more} can sign certificates here, and not in Mosquitto: {obstacle}. {remedy}",
            subjects[0]
        ));
    }
    warnings
}

fn outsiders(subjects: &[Box<str>]) -> Option<String> {
    let entries = first_and_count(subjects)?;
    Some(format!(
        "the entry {entries} signs no login: it is no CA for clients, or the file lacks a CA above it. If its \
         devices are to log in, add the missing CA, or give them a listener with only this entry. If it belongs to \
         the listener's own chain, move it to the end of cert_file"
    ))
}

fn expired(subjects: &[Box<str>]) -> Option<String> {
    let entries = first_and_count(subjects)?;
    Some(format!(
        "the entry {entries} signs no login: it has expired. If its devices are to log in, issue it again with its \
         key and subject, and add that to this file"
    ))
}

fn first_and_count(subjects: &[Box<str>]) -> Option<String> {
    let (first, others) = subjects.split_first()?;
    Some(if others.is_empty() { first.to_string() } else { format!("{first} (and {} more)", others.len()) })
}

fn too_many_roots() -> String {
    format!(
        "has more than {ROOTS_MAX} root CAs, so none of them counts for a legacy certificate, such as one of \
         X.509 version 1. If a peer has one, keep only your own CAs in this file"
    )
}
