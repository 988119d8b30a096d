//! Faults of certificates in words. rustls prints most of them as the names of its types.

use rustls::{AlertDescription, CertRevocationListError, CertificateError};
use tidegate_model::text::{instant, name};

use crate::listed::ShortRsaKey;
use crate::signatures;

/// The most alternative names of a certificate that a message lists.
const NAMES_MAX: usize = 8;
const MALFORMED: &str = "is malformed, or has a field that is not supported: issue it again";

/// What is wrong with a peer's certificate, to follow the words "its certificate".
pub fn of_certificate(error: &CertificateError) -> String {
    use CertificateError::*;
    let date = |time: &rustls::pki_types::UnixTime| instant(time.as_secs().saturating_mul(1000));
    let words = match error {
        ExpiredContext { time, not_after } => {
            return format!("expired on {}, and this machine's clock says {}", date(not_after), date(time));
        }
        NotValidYetContext { time, not_before } => {
            let start = date(not_before);
            return format!("is not valid before {start}, and this machine's clock says {}", date(time));
        }
        NotValidForNameContext { presented, .. } if !presented.is_empty() => {
            let names: Vec<_> = presented.iter().take(NAMES_MAX).map(|it| alternative_name(it)).collect();
            let more = if presented.len() > NAMES_MAX { " and more" } else { "" };
            return format!("is valid only for {}{more}", names.join(", "));
        }
        Other(other) if other.0.is::<ShortRsaKey>() => return ShortRsaKey.to_string(),
        Other(other) => other.0.downcast_ref().map_or(MALFORMED, of_chain),
        NotValidForName | NotValidForNameContext { .. } => "does not have that name",
        Expired => "has expired",
        NotValidYet => "is not valid yet",
        Revoked => "was revoked",
        UnknownIssuer | BadSignature => "is signed by an unknown CA",
        InvalidPurpose | InvalidPurposeContext { .. } => {
            "is for other purposes: its extendedKeyUsage and that of its CAs need clientAuth for a client, \
             serverAuth for a server"
        }
        other => signatures::unsupported(other).unwrap_or(MALFORMED),
    };
    words.to_owned()
}

/// Whether rustls has rejected a peer's own certificate because it is marked as a CA.
pub fn is_for_ca_mark(error: &CertificateError) -> bool {
    let CertificateError::Other(other) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

/// What is wrong with a CRL.
pub fn of_crl(error: &CertRevocationListError) -> &'static str {
    use CertRevocationListError::*;
    match error {
        BadSignature => "its signature is wrong",
        IssuerInvalidForCrl => "its CA may not sign CRLs",
        UnsupportedSignatureAlgorithmContext { .. }
        | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its signature cannot be verified here, as with SHA-1"
        }
        UnsupportedCrlVersion => "it is not of version 2",
        UnsupportedDeltaCrl => "delta CRLs are not supported",
        UnsupportedIndirectCrl => "indirect CRLs are not supported",
        UnsupportedCriticalExtension => "it has an unsupported critical extension",
        _ => "it is of version 1, malformed or unsupported; inspect it: openssl crl -text -in FILE",
    }
}

/// An alert in the words in which OpenSSL logs it, such as `bad certificate`.
pub fn alert_name(alert: AlertDescription) -> String {
    if let AlertDescription::Unknown(number) = alert {
        return number.to_string();
    }
    let mut words = String::new();
    let mut follows_lowercase = false;
    for letter in format!("{alert:?}").chars() {
        if letter.is_ascii_uppercase() && follows_lowercase {
            words.push(' ');
        }
        follows_lowercase = letter.is_ascii_lowercase();
        words.push(letter.to_ascii_lowercase());
    }
    words
}

/// The faults for which rustls has no variant of its own.
fn of_chain(error: &webpki::Error) -> &'static str {
    use webpki::Error::*;
    match error {
        CaUsedAsEndEntity => "is marked as a CA",
        EndEntityUsedAsCa => "is signed by a certificate that is not marked as a CA: sign it with a CA",
        PathLenConstraintViolated => "is below more intermediate CAs than one of its CAs allows",
        NameConstraintViolation => "has a name that the name constraints of its CA do not allow",
        UnsupportedCriticalExtension => {
            "or its chain has an unsupported critical extension: issue it again without that"
        }
        MaximumPathDepthExceeded
        | MaximumPathBuildCallsExceeded
        | MaximumSignatureChecksExceeded
        | MaximumNameConstraintComparisonsExceeded => {
            "has a chain that is too long to verify, or too many CAs have the name of its issuer"
        }
        _ => MALFORMED,
    }
}

/// A name as OpenSSL writes it. rustls has only its debug form, such as `DnsName("example.com")`.
fn alternative_name(debug: &str) -> String {
    let kinds = [("DnsName(", "DNS"), ("IpAddress(", "IP"), ("UniformResourceIdentifier(", "URI")];
    let known = kinds.iter().find_map(|(start, kind)| Some((kind, debug.strip_prefix(start)?)));
    match known {
        Some((kind, value)) => format!("{kind}:{}", name(value.trim_matches(['"', ')']))),
        None => "a name of another kind".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_is_named_in_words_or_by_its_number() {
        let alerts = [AlertDescription::UnknownCA, AlertDescription::BadCertificate, 222.into()];
        assert_eq!(alerts.map(alert_name), ["unknown ca", "bad certificate", "222"]);
    }
}
