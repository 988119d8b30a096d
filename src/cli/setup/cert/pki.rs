//! A CA for the devices of one gateway, and the certificates that it signs. Existing keys are used as they
//! are, also RSA keys that another program has made.
//!
//! All certificates are valid from 1970, because a device may start without a clock.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, date_time_ymd,
};
use tidegate_bridge::io::diagnose::PresentedCertificate;
use tidegate_files::certificates::{certificates, pem_text};
use tidegate_files::system_clock::date;
use tidegate_model::time::DATE_MIN;
use tidegate_settings::Environment;
use x509_parser::extensions::GeneralName;

use crate::import::OutFile;
use crate::remote::open::lan;
use crate::setup::passwd::random;

/// The file name of the CA certificate that devices trust.
pub(crate) const CA: &str = "devices-ca.pem";
/// The file name of the CA's private key, which the service does not need to read.
pub(crate) const CA_KEY: &str = "devices-ca.key";
pub(crate) const SERVER: &str = "server.pem";
pub(crate) const SERVER_KEY: &str = "server.key";
/// 20 years: nobody renews the certificate of a gateway in the field.
const LIFETIME: Duration = Duration::from_secs(7305 * 86_400);
/// The names that every server certificate includes, for clients on the gateway.
const LOCAL_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];
const SERIAL_BYTES: usize = 16;

/// A CA that can sign.
pub(super) struct Ca {
    /// The CA's certificate.
    pub pem: String,
    pub key: KeyPair,
}

impl Ca {
    pub(super) fn new(key: KeyPair) -> anyhow::Result<Self> {
        Ok(Self { pem: ca_params(&key).self_signed(&key)?.pem(), key })
    }

    /// The CA that this program has made in `folder`.
    pub(super) fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(CA);
        needs_root(&path)?;
        let found = PresentedCertificate::parse(&certificates("the CA", &path)?[0]);
        let key = read_key(&folder.join(CA_KEY))?;
        match found.filter(|found| *found.subject == subject(&key)) {
            Some(found) => Ok(Self { pem: found.pem, key }),
            None => bail!(
                "{} is not a CA that tidegate has made from {CA_KEY}; sign with openssl",
                path.display()
            ),
        }
    }

    /// A server certificate in PEM form for `names` and [`LOCAL_NAMES`].
    pub(super) fn sign_server(&self, names: &[String], key: &KeyPair) -> anyhow::Result<String> {
        let all = with_local_names(names);
        let mut params = CertificateParams::new(all.clone())?;
        // Also list each IP address as a DNS name: mbedTLS before 3.5 and BearSSL compare only those.
        for address in all.iter().filter(|name| name.parse::<IpAddr>().is_ok()) {
            params.subject_alt_names.push(SanType::DnsName(address.clone().try_into()?));
        }
        self.sign(dated(params, &all[0]), ExtendedKeyUsagePurpose::ServerAuth, key)
    }

    /// A client certificate in PEM form whose common name is `user`.
    pub(super) fn sign_device(&self, user: &str, key: &KeyPair) -> anyhow::Result<String> {
        let params =
            CertificateParams::new(Vec::from_iter(check_name(user).is_ok().then(|| user.to_owned())))?;
        self.sign(dated(params, user), ExtendedKeyUsagePurpose::ClientAuth, key)
    }

    /// The host names and addresses in a server certificate of this CA.
    pub(super) fn names_in(&self, path: &Path) -> anyhow::Result<Vec<String>> {
        let chain = certificates("the certificate", path)?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&chain[0])
            .map_err(|_| anyhow!("{}: is damaged; to replace it, move it away first", path.display()))?;
        if certificate.issuer().to_string() != subject(&self.key) {
            bail!("{} is from another CA than {CA}; to replace it, move it away first", path.display());
        }
        let text = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(&[a, b, c, d]) => Some(Ipv4Addr::new(a, b, c, d).to_string()),
            GeneralName::IPAddress(bytes) => {
                Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string())
            }
            _ => None,
        };
        let names = certificate.subject_alternative_name().ok().flatten();
        Ok(names.iter().flat_map(|names| &names.value.general_names).filter_map(text).collect())
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        purpose: ExtendedKeyUsagePurpose,
        key: &KeyPair,
    ) -> anyhow::Result<String> {
        // Use a random serial number: rcgen derives its default from the key, and a key may be signed twice.
        params.serial_number = Some(random::<SERIAL_BYTES>()?.to_vec().into());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![purpose];
        // Add the Authority Key Identifier extension, which Python's strict verification demands.
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &Issuer::from_params(&ca_params(&self.key), &self.key))?.pem())
    }
}

/// A key on P-256, the only curve of many small TLS stacks and secure elements. rcgen's default is another.
pub(super) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// The files of `init`: a new server certificate for `names`, and the CA. An existing CA in `folder` is kept,
/// so that devices still trust the gateway.
pub fn files(names: &[String], folder: &Path) -> anyhow::Result<[OutFile; 4]> {
    let ca = Ca::read(folder).or_else(|_| Ca::new(new_key()?))?;
    let key = new_key()?;
    let server = ca.sign_server(names, &key)?;
    let contents =
        [(CA, ca.pem), (CA_KEY, ca.key.serialize_pem()), (SERVER, server), (SERVER_KEY, key.serialize_pem())];
    Ok(contents.map(|(name, content)| OutFile { name: name.into(), content }))
}

/// Fails if this user may not read the file. The usual remedy would open it to the user, and whoever reads the
/// CA's key can sign a login for any device.
fn needs_root(path: &Path) -> anyhow::Result<()> {
    if fs::File::open(path).is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied) {
        bail!("{}: this user may not read it; run this command with sudo", path.display());
    }
    Ok(())
}

pub(super) fn read_key(path: &Path) -> anyhow::Result<KeyPair> {
    needs_root(path)?;
    let shown = path.display();
    let text = pem_text(path).with_context(|| shown.to_string())?;
    KeyPair::from_pem(&text).ok().with_context(|| {
        format!("{shown}: expected an ECDSA or RSA key without a passphrase, as `openssl genpkey` writes it")
    })
}

/// `names` and [`LOCAL_NAMES`], each once.
pub(crate) fn with_local_names(names: &[String]) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for name in names.iter().map(String::as_str).chain(LOCAL_NAMES) {
        if !all.iter().any(|known| known == name) {
            all.push(name.to_owned());
        }
    }
    all
}

/// The host name, its mDNS name, and the IPv4 addresses that this machine has now. Never empty.
pub(crate) fn own_names() -> Vec<String> {
    let host = Environment::of_this_process().host_name.filter(|host| check_name(host).is_ok());
    let host = host.unwrap_or_else(|| LOCAL_NAMES[0].to_owned());
    let addresses = lan::own().into_iter().map(|address| address.to_string());
    with_mdns_name(&host).into_iter().chain(addresses).collect()
}

/// A host name, and the name under which mDNS finds that host, if it has one.
pub(crate) fn with_mdns_name(host: &str) -> Vec<String> {
    let is_single_label = !host.contains(['.', ':']) && host != LOCAL_NAMES[0];
    let mdns = is_single_label.then(|| format!("{host}.local"));
    std::iter::once(host.to_owned()).chain(mdns).collect()
}

/// Checks that `name` is a host name or an IP address that a device can connect to.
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

fn subject(ca_key: &KeyPair) -> String {
    format!("CN={}", ca_name(ca_key))
}

/// The CA's common name. It is derived from the key, so no two CAs share a name and signing needs only the
/// key.
fn ca_name(key: &KeyPair) -> String {
    let id = CertificateParams::default().key_identifier(key);
    format!("tidegate CA {}", HEXLOWER.encode(&id[..6]))
}

fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = dated(CertificateParams::default(), &ca_name(key));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn dated(mut params: CertificateParams, common_name: &str) -> CertificateParams {
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = params.not_before + Duration::from_secs(date().max(DATE_MIN).0 / 1000) + LIFETIME;
    params
}
