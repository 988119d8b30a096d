//! The extensions that a legacy certificate and its root may have (RFC 5280, section 4.2).

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;

use crate::chain::is_issuer;

/// Whether `leaf` names `ca` as its issuer. With a serial number it is tied to one issue of that CA.
pub(super) fn names_issuer(leaf: &X509Certificate<'_>, ca: &X509Certificate<'_>) -> bool {
    let serial = leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.authority_cert_serial,
        _ => None,
    });
    is_issuer(ca, leaf) && serial.is_none_or(|serial| serial == ca.raw_serial())
}

/// Whether each extension is known to allow a TLS server. A client's legacy certificate has none.
pub(super) fn suit_server(leaf: &X509Certificate<'_>) -> bool {
    leaf.extensions().iter().all(|extension| match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(constraints) => !constraints.ca,
        ParsedExtension::KeyUsage(usage) => usage.digital_signature(),
        ParsedExtension::ExtendedKeyUsage(usage) => usage.server_auth,
        ParsedExtension::NSCertType(kind) => kind.ssl_server(),
        ParsedExtension::AuthorityKeyIdentifier(_)
        | ParsedExtension::SubjectKeyIdentifier(_)
        | ParsedExtension::AuthorityInfoAccess(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::NsCertComment(_) => !extension.critical,
        _ => false,
    })
}

/// Whether no extension limits the names or purposes for which `ca` may sign.
pub(super) fn leave_ca_unlimited(ca: &X509Certificate<'_>) -> bool {
    ca.extensions().iter().all(|extension| match extension.parsed_extension() {
        // Accept any basic constraints: a path length limits only the intermediate CAs below the root.
        ParsedExtension::BasicConstraints(_) => true,
        ParsedExtension::KeyUsage(usage) => usage.key_cert_sign(),
        ParsedExtension::NSCertType(kind) => kind.ssl_ca(),
        ParsedExtension::NameConstraints(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::ParseError { .. } => false,
        _ => !extension.critical,
    })
}
