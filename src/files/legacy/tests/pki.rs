//! Writes certificates and CRLs field by field, since rcgen and a recent `openssl x509` make only version 3.
//! The black-box tests use this file too.

use std::ops::Range;
use std::sync::Arc;

use rcgen::{KeyPair, PublicKeyData, SigningKey};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivatePkcs8KeyDer, alg_id};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

/// Periods, from the beginning of one year to that of another.
pub const PAST: Range<u16> = 2001..2010;
pub const PRESENT: Range<u16> = 2001..2200;
pub const FUTURE: Range<u16> = 2190..2200;

/// An extension: the content of its OID, and its value in DER.
#[derive(Clone, Copy)]
pub struct Extension(pub &'static [u8], pub &'static [u8]);

pub const CA: Extension = Extension(b"\x55\x1d\x13", b"\x30\x03\x01\x01\xff");
pub const NO_CA: Extension = Extension(CA.0, b"\x30\0");
pub const LOCALHOST: Extension = Extension(b"\x55\x1d\x11", b"\x30\x0b\x82\x09localhost");
/// The string types in which a name can have any letter of Latin-1.
pub const STRING_TYPES: [u8; 4] = [UTF8_STRING, T61_STRING, BMP_STRING, UNIVERSAL_STRING];
const CRL_NUMBER: Extension = Extension(b"\x55\x1d\x14", b"\x02\x01\x01");

/// A certificate that is not signed yet.
#[derive(Clone)]
pub struct Request {
    /// Common names, separated by `/`.
    pub subject: String,
    /// The ASN.1 tag of their string type.
    pub string_type: u8,
    pub version: u8,
    pub serial: &'static [u8],
    pub years: Range<u16>,
    pub key: Arc<KeyPair>,
    /// The bytes of a made-up RSA key, which the certificate has in place of `key`.
    pub rsa_bytes: Option<usize>,
    pub extensions: Vec<Vec<u8>>,
    /// The algorithms that it names inside and outside of the signed part, whichever signs it.
    pub algorithms: [alg_id::AlgorithmIdentifier; 2],
}

/// A certificate with its key.
#[derive(Clone)]
pub struct Issued {
    pub request: Request,
    pub der: CertificateDer<'static>,
}

/// A request for version 1, with a new key.
pub fn request(subject: &str) -> Request {
    Request {
        subject: subject.to_owned(),
        string_type: UTF8_STRING,
        version: 1,
        serial: &[1],
        years: PRESENT,
        key: Arc::new(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()),
        rsa_bytes: None,
        extensions: Vec::new(),
        algorithms: [alg_id::ECDSA_SHA256; 2],
    }
}

impl Request {
    /// Adds an extension, which makes it version 3.
    pub fn with(&self, extension: Extension) -> Self {
        self.extended(extension.encode(false))
    }

    pub fn with_critical(&self, extension: Extension) -> Self {
        self.extended(extension.encode(true))
    }

    pub fn during(&self, years: Range<u16>) -> Self {
        Self { years, ..self.clone() }
    }

    pub fn numbered(&self, serial: &'static [u8]) -> Self {
        Self { serial, ..self.clone() }
    }

    pub fn named(&self, subject: &str) -> Self {
        Self { subject: subject.to_owned(), ..self.clone() }
    }

    pub fn written_as(&self, string_type: u8) -> Self {
        Self { string_type, ..self.clone() }
    }

    pub fn by(&self, ca: &Issued) -> Issued {
        self.issue(&ca.request)
    }

    pub fn self_signed(&self) -> Issued {
        self.issue(self)
    }

    fn extended(&self, extension: Vec<u8>) -> Self {
        Self { version: 3, extensions: [&self.extensions[..], &[extension]].concat(), ..self.clone() }
    }

    fn issue(&self, ca: &Self) -> Issued {
        let mut fields = Vec::new();
        if self.version > 1 {
            fields.push(der(0xa0, &der(INTEGER, &[self.version - 1])));
        }
        fields.extend([
            der(INTEGER, self.serial),
            der(SEQUENCE, &self.algorithms[0]),
            name(ca),
            sequence(&[time(self.years.start), time(self.years.end)]),
            name(self),
            self.rsa_bytes.map_or_else(|| self.key.subject_public_key_info(), rsa_key),
        ]);
        if !self.extensions.is_empty() {
            fields.push(der(0xa3, &sequence(&self.extensions)));
        }
        Issued { request: self.clone(), der: sign(&fields, &self.algorithms[1], &ca.key).into() }
    }
}

impl Issued {
    /// A CRL of this CA.
    pub fn crl(&self, years: Range<u16>, revoked: &[&Issued]) -> CertificateRevocationListDer<'static> {
        self.crl_with(None, years, revoked)
    }

    pub fn crl_with(
        &self,
        critical: Option<Extension>,
        years: Range<u16>,
        revoked: &[&Issued],
    ) -> CertificateRevocationListDer<'static> {
        let algorithm = alg_id::ECDSA_SHA256;
        let mut fields = vec![der(INTEGER, &[1]), der(SEQUENCE, &algorithm), name(&self.request)];
        fields.extend([time(years.start), time(years.end)]);
        if !revoked.is_empty() {
            let entry = |it: &&Issued| sequence(&[der(INTEGER, it.request.serial), time(PAST.start)]);
            fields.push(sequence(&revoked.iter().map(entry).collect::<Vec<_>>()));
        }
        let mut extensions = vec![CRL_NUMBER.encode(false)];
        extensions.extend(critical.map(|it| it.encode(true)));
        fields.push(der(0xa0, &sequence(&extensions)));
        sign(&fields, &algorithm, &self.request.key).into()
    }

    /// The same certificate in the hands of somebody who lacks its key.
    pub fn with_wrong_key(&self) -> Self {
        Self { request: request(&self.request.subject), der: self.der.clone() }
    }

    /// What rustls needs to present this certificate, followed by `chain`.
    pub fn identity(&self, chain: &[CertificateDer<'static>]) -> Arc<SingleCertAndKey> {
        let key = PrivatePkcs8KeyDer::from(self.request.key.serialize_der());
        let chain = [&self.der].into_iter().chain(chain).cloned().collect();
        Arc::new(CertifiedKey::new(chain, any_supported_type(&key.into()).unwrap()).into())
    }
}

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const T61_STRING: u8 = 0x14;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const UNIVERSAL_STRING: u8 = 0x1c;
const BMP_STRING: u8 = 0x1e;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const COMMON_NAME: &[u8] = b"\x55\x04\x03";

impl Extension {
    fn encode(self, is_critical: bool) -> Vec<u8> {
        let critical = if is_critical { der(BOOLEAN, &[0xff]) } else { Vec::new() };
        sequence(&[der(OID, self.0), critical, der(OCTET_STRING, self.1)])
    }
}

fn sign(fields: &[Vec<u8>], algorithm: &[u8], key: &KeyPair) -> Vec<u8> {
    let body = sequence(fields);
    let signature = [vec![0], key.sign(&body).unwrap()].concat();
    sequence(&[body, der(SEQUENCE, algorithm), der(BIT_STRING, &signature)])
}

fn name(request: &Request) -> Vec<u8> {
    let part = |it: &str| der(SET, &sequence(&[der(OID, COMMON_NAME), string(request.string_type, it)]));
    sequence(&request.subject.split('/').map(part).collect::<Vec<_>>())
}

fn string(tag: u8, text: &str) -> Vec<u8> {
    let bytes: Vec<u8> = match tag {
        T61_STRING => text.chars().map(|letter| u8::try_from(letter).unwrap()).collect(),
        BMP_STRING => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        UNIVERSAL_STRING => text.chars().flat_map(|letter| u32::from(letter).to_be_bytes()).collect(),
        _ => text.into(),
    };
    der(tag, &bytes)
}

fn time(year: u16) -> Vec<u8> {
    let text = format!("{year}0101000000Z").into_bytes();
    if year < 2050 { der(UTC_TIME, &text[2..]) } else { der(GENERALIZED_TIME, &text) }
}

fn sequence(parts: &[Vec<u8>]) -> Vec<u8> {
    der(SEQUENCE, &parts.concat())
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}

fn rsa_key(bytes: usize) -> Vec<u8> {
    let modulus = [vec![0], vec![0xff; bytes]].concat();
    let key = sequence(&[der(INTEGER, &modulus), der(INTEGER, &[1, 0, 1])]);
    sequence(&[der(SEQUENCE, &alg_id::RSA_ENCRYPTION), der(BIT_STRING, &[vec![0], key].concat())])
}
