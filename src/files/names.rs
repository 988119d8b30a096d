//! Reads the names in a certificate as text, whichever ASN.1 string type they have.

use std::fmt::Write;

use data_encoding::HEXUPPER;
use tidegate_model::rejections::text::plain;
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::objects::oid_registry;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// Bytes of a name that a message shows.
const SHOWN_BYTES_MAX: usize = 200;

/// The common names of a certificate's subject, in their order. `None` stands for one that is no text.
pub fn common_names(certificate: &X509Certificate<'_>) -> impl Iterator<Item = Option<String>> {
    certificate.subject().iter_common_name().map(common_name)
}

/// A name for a message: bounded, and safe to print.
pub fn shown(name: &X509Name<'_>) -> Box<str> {
    plain(&readable(name), SHOWN_BYTES_MAX)
}

/// A name as `O=Works, CN=pump`. x509-parser cannot write a T61String in Latin-1 that way.
pub(crate) fn readable(name: &X509Name<'_>) -> String {
    name.to_string_with_registry(oid_registry()).unwrap_or_else(|_| rfc2253(name))
}

/// A name in the form of RFC 2253, exactly as OpenSSL writes it, and so Mosquitto: the most specific
/// part first, bytes outside of ASCII as `\C3\A9`, the value of an attribute without a name as `#` and its
/// encoding.
pub fn rfc2253(name: &X509Name<'_>) -> String {
    let mut parts = Vec::new();
    for rdn in name.iter_rdn() {
        let mut values: Vec<_> = rdn.iter().map(attribute).collect();
        values.reverse();
        parts.push(values.join("+"));
    }
    parts.reverse();
    parts.join(",")
}

/// Some tools put UTF-8 into a string of single bytes, and Mosquitto takes those bytes as the user name.
fn common_name(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    let is_wide = [Tag::BmpString, Tag::UniversalString].contains(&value.header.tag());
    let decoded = text(attribute)?;
    match str::from_utf8(value.data) {
        Ok(utf8) if !is_wide => Some(utf8.to_owned()),
        _ => Some(decoded),
    }
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let name = SHORT_NAMES.iter().find(|(known, _)| oid == *known);
    match name.and_then(|(_, name)| Some((name, text(attribute)?))) {
        Some((name, text)) => format!("{name}={}", escaped(&text)),
        None => format!("{}=#{}", name.map_or(oid.as_str(), |(_, name)| name), encoding(attribute)),
    }
}

/// An attribute's value as text, for any ASN.1 string type; `None` if it is no string.
fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    let bytes = value.data;
    let wide = |size: usize| {
        let number = |unit: &[u8]| unit.iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
        bytes.chunks(size).map(|unit| char::from_u32(number(unit))).collect::<Option<String>>()
    };
    match value.header.tag().0 {
        // Decode by ASN.1 tag: UTF8String, BMPString, UniversalString, and the strings of single bytes.
        12 => str::from_utf8(bytes).ok().map(str::to_owned),
        30 => wide(2),
        28 => wide(4),
        18 | 19 | 20 | 22 | 23 | 24 | 26 => Some(bytes.iter().map(|byte| char::from(*byte)).collect()),
        _ => None,
    }
}

/// The DER encoding of an attribute's value, in hexadecimal digits.
fn encoding(attribute: &AttributeTypeAndValue<'_>) -> String {
    let value = attribute.attr_value();
    let length = value.data.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let mut bytes = vec![value.header.tag().0 as u8];
    match value.data.len() {
        short @ 0..=127 => bytes.push(short as u8),
        _ => {
            bytes.push(0x80 | length.len() as u8);
            bytes.extend(length);
        }
    }
    bytes.extend(value.data);
    HEXUPPER.encode(&bytes)
}

/// OpenSSL's short names of X.500 attributes.
const SHORT_NAMES: [(&str, &str); 29] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.18", "postOfficeBox"),
    ("2.5.4.20", "telephoneNumber"),
    ("2.5.4.41", "name"),
    ("2.5.4.42", "GN"),
    ("2.5.4.43", "initials"),
    ("2.5.4.44", "generationQualifier"),
    ("2.5.4.45", "x500UniqueIdentifier"),
    ("2.5.4.46", "dnQualifier"),
    ("2.5.4.65", "pseudonym"),
    ("2.5.4.72", "role"),
    ("2.5.4.97", "organizationIdentifier"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.3", "mail"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("1.2.840.113549.1.9.2", "unstructuredName"),
];

fn escaped(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    let last = value.len().saturating_sub(1);
    for (at, byte) in value.bytes().enumerate() {
        let at_edge = (at == 0 && matches!(byte, b' ' | b'#')) || (at == last && byte == b' ');
        match byte {
            b'"' | b'+' | b',' | b';' | b'<' | b'>' | b'\\' => out.extend(['\\', char::from(byte)]),
            _ if at_edge => out.extend(['\\', char::from(byte)]),
            b' '..=b'~' => out.push(char::from(byte)),
            _ => {
                let _never_fails = write!(out, "\\{byte:02X}");
            }
        }
    }
    out
}
