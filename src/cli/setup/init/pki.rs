//! A CA for the devices of one gateway, and the server certificate that it signs. Keys are ECDSA P-256.
//!
//! Both are valid from 1970, because a device may start without a clock. The CA of an earlier run is kept,
//! so that devices go on trusting the gateway.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use tidegate_bridge::io::diagnose::Certificate;
use tidegate_files::certificates::certificates;
use tidegate_files::system_clock::date;
use tidegate_model::SharedSort;
use tidegate_model::time::DATE_MIN;
use tidegate_settings::Environment;

use crate::import::OutFile;

/// What devices trust.
pub(crate) const CA: &str = "devices-ca.pem";
/// Only `init` needs it.
pub(crate) const CA_KEY: &str = "devices-ca.key";
pub(crate) const SERVER: &str = "server.pem";
pub(crate) const SERVER_KEY: &str = "server.key";
/// 20 years: nobody renews the certificate of a gateway in the field.
const LIFETIME: Duration = Duration::from_secs(7305 * 86_400);
/// In every server certificate, for clients on the gateway.
const LOCAL_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

/// The CA, from `folder` if it is there, and a new server certificate for `names`.
pub fn files(names: &[String], folder: &Path) -> anyhow::Result<[OutFile; 4]> {
    let (ca, ca_key) = match existing_ca(folder) {
        Some(existing) => existing,
        None => {
            let key = KeyPair::generate()?;
            (ca_params(&key).self_signed(&key)?.pem(), key)
        }
    };
    let key = KeyPair::generate()?;
    let server = server_params(names)?.signed_by(&key, &Issuer::from_params(&ca_params(&ca_key), &ca_key))?;
    let contents = [
        (CA, ca),
        (CA_KEY, ca_key.serialize_pem()),
        (SERVER, server.pem()),
        (SERVER_KEY, key.serialize_pem()),
    ];
    Ok(contents.map(|(name, content)| OutFile { name: name.into(), content }))
}

/// The host name, its mDNS name, and the IPv4 addresses that this machine has now. Never empty.
pub(crate) fn own_names() -> Vec<String> {
    let host = Environment::of_this_process().host_name.filter(|host| check_name(host).is_ok());
    let host = host.unwrap_or_else(|| LOCAL_NAMES[0].to_owned());
    let mdns = (!host.contains('.') && host != LOCAL_NAMES[0]).then(|| format!("{host}.local"));
    let routes = fs::read_to_string("/proc/net/fib_trie").unwrap_or_default();
    let addresses = local_addresses(&routes).into_iter().map(|address| address.to_string());
    std::iter::once(host).chain(mdns).chain(addresses).collect()
}

/// A certificate can be for this name.
pub(crate) fn check_name(name: &str) -> anyhow::Result<()> {
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    match name.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => bail!("{name} is no address that a device can connect to"),
        Err(_) if !name.split('.').all(is_label) => bail!("\"{name}\" is no host name and no IP address"),
        _ => Ok(()),
    }
}

/// The certificate and the key of a CA that an earlier run has made.
fn existing_ca(folder: &Path) -> Option<(String, KeyPair)> {
    let key = KeyPair::from_pem(&fs::read_to_string(folder.join(CA_KEY)).ok()?).ok()?;
    let found = Certificate::parse(certificates(CA, &folder.join(CA)).ok()?.first()?)?;
    (*found.subject == format!("CN={}", ca_name(&key))).then_some((found.pem, key))
}

/// It follows from the key: no two CAs share a name, and the key is all that signing needs.
fn ca_name(key: &KeyPair) -> String {
    let id = CertificateParams::default().key_identifier(key);
    format!("tidegate CA {}", id.iter().take(6).map(|byte| format!("{byte:02x}")).collect::<String>())
}

fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = dated(CertificateParams::default(), &ca_name(key));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn server_params(names: &[String]) -> anyhow::Result<CertificateParams> {
    let local = LOCAL_NAMES.into_iter().map(str::to_owned).filter(|local| !names.contains(local));
    let all: Vec<String> = names.iter().cloned().chain(local).collect();
    let mut params = dated(CertificateParams::new(all.clone())?, &all[0]);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // Python's strict verification demands it.
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn dated(mut params: CertificateParams, common_name: &str) -> CertificateParams {
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = params.not_before + Duration::from_secs(date().max(DATE_MIN).0 / 1000) + LIFETIME;
    params
}

/// In the kernel's routing trie an address of this machine is followed by the line `/32 host LOCAL`.
fn local_addresses(trie: &str) -> Vec<Ipv4Addr> {
    let pairs = trie.lines().zip(trie.lines().skip(1)).filter(|(_, next)| next.trim() == "/32 host LOCAL");
    let addresses = pairs.filter_map(|(line, _)| line.split_whitespace().last()?.parse::<Ipv4Addr>().ok());
    let mut addresses: Vec<_> = addresses.filter(|address| !address.is_loopback()).collect();
    addresses.shared_sort();
    addresses.dedup();
    addresses
}
