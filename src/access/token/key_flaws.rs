//! Key files that load, but with which no token can log in, or of which only a part is used.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::Algorithm;

/// The lengths of an RSA modulus that ring verifies with: 2048 to 8192 bits.
const RSA_BYTES: RangeInclusive<usize> = 256..=1024;
/// The length of an uncompressed point on P-256.
const P256_POINT_BYTES: usize = 65;
/// The object identifier of P-256 in DER (RFC 5480, 2.1.1.1).
const P256_OID: [u8; 10] = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

/// What is wrong with a key file. The text follows the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFlaw {
    /// RS256 has a private key.
    #[error(
        "this is a private key, so no token can log in; keep it at the issuer, and use its public key here: \
         openssl pkey -in PRIVATE.pem -pubout"
    )]
    Private,
    /// The RSA key has this many bits, which are too few or too many.
    #[error(
        "this RSA key has {0} bits, and RS256 needs 2048 to 8192, so no token can log in; give the issuer a key of \
         that size"
    )]
    RsaBits(usize),
    /// ES256 has a key on another curve, or in another form.
    #[error(
        "this is no uncompressed key on the named curve P-256, which ES256 needs, so no token can log in; use the \
         issuer's P-256 key in that form"
    )]
    Curve,
    /// The file has this many keys or certificates.
    #[error(
        "only the first of its {0} keys is used, so tokens that are signed with another are rejected; keep only the \
         issuer's current public key"
    )]
    SeveralKeys(usize),
    /// HS256 has a key of RSA or EC. Whoever knows a public key can then sign tokens.
    #[error(
        "this is a public or private key, but HS256 takes its text as the shared secret. So tokens that are signed \
         with the private key are rejected, and whoever has this text can forge one; set jwt.algorithm to RS256 or \
         ES256, and use the public key in PEM"
    )]
    KeyAsSecret,
    /// HS256 has a JSON Web Key.
    #[error(
        "this is a JSON Web Key, but HS256 takes its whole text as the shared secret, so the issuer's tokens are \
         rejected; use the bare secret, or a public key in PEM with RS256 or ES256"
    )]
    JsonAsSecret,
}

/// `key` is what signatures are verified with, of all that is in `file`.
pub(super) fn find(algorithm: Algorithm, file: &[u8], key: &[u8]) -> Vec<KeyFlaw> {
    let text = String::from_utf8_lossy(file);
    let blocks: Vec<Block<'_>> = text.split("-----BEGIN ").skip(1).filter_map(Block::parse).collect();
    let is_json_key = text.trim_start().starts_with('{') && text.contains("\"kty\"");

    let of_first = match (algorithm, blocks.first()) {
        (Algorithm::HS256, Some(_)) => return vec![KeyFlaw::KeyAsSecret],
        (Algorithm::HS256, None) => is_json_key.then_some(KeyFlaw::JsonAsSecret),
        (_, Some(first)) if first.label.ends_with("PRIVATE KEY") => Some(KeyFlaw::Private),
        (Algorithm::RS256, _) => of_rsa(key),
        (_, first) => first.and_then(|first| of_curve(first, key)),
    };
    let several = (blocks.len() > 1).then_some(KeyFlaw::SeveralKeys(blocks.len()));
    of_first.into_iter().chain(several).collect()
}

/// A key or a certificate in PEM.
struct Block<'a> {
    label: &'a str,
    base64: &'a str,
}

impl<'a> Block<'a> {
    /// `text` follows `-----BEGIN `.
    fn parse(text: &'a str) -> Option<Self> {
        let (label, rest) = text.split_once("-----")?;
        let (base64, _) = rest.split_once("-----END ")?;
        (label.ends_with("KEY") || label == "CERTIFICATE").then_some(Self { label, base64 })
    }
}

/// `key` is an `RSAPublicKey` (RFC 8017, A.1.1): a sequence that begins with the modulus.
fn of_rsa(key: &[u8]) -> Option<KeyFlaw> {
    let modulus = der_content(der_content(key)?)?;
    let modulus = modulus.strip_prefix(&[0]).unwrap_or(modulus);
    let bits = 8 * modulus.len() - modulus.first()?.leading_zeros() as usize;
    (!RSA_BYTES.contains(&modulus.len())).then_some(KeyFlaw::RsaBits(bits))
}

/// The content of the first value in `der`.
fn der_content(der: &[u8]) -> Option<&[u8]> {
    match der {
        [_, length @ 0..=0x7f, rest @ ..] | [_, 0x81, length, rest @ ..] => rest.get(..usize::from(*length)),
        [_, 0x82, high, low, rest @ ..] => rest.get(..usize::from(u16::from_be_bytes([*high, *low]))),
        _ => None,
    }
}

fn of_curve(block: &Block<'_>, point: &[u8]) -> Option<KeyFlaw> {
    let der = STANDARD.decode(block.base64.split_whitespace().collect::<String>()).ok()?;
    let is_p256 = der.windows(P256_OID.len()).any(|bytes| bytes == P256_OID);
    (!is_p256 || point.len() != P256_POINT_BYTES).then_some(KeyFlaw::Curve)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token::{TokenClaimSettings, TokenKeys};

    /// Made by `openssl` for this test.
    const RSA_2048: &str = "\
-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAuZSzz5OS8GNwM4DRQUpV
PJJkFW3l6CdifsVfDUWsZ717DDpwZyfh1JqJ5xZE7xPida89IqOcQTHVxIhTEn0Q
pcY26/Uv52DLuwKnlmNiTqJCdSItKJuFY3UX/HoaFD3rfyC+k5dztB3O+61zhw52
NBjxGo4tq5vkBOlrjDr259GKUh1fcMbEaKZu9hh7lBZBkEEAHubbEy9Vaxpdt0vZ
Ba/pSF9OSmMEz1E0GNP8/4MG+QuMCAWlx8AAmeeRfkRMJJdfkFEzV1Fz+x4xLepR
RElzqb9WKe9CMvD3uzqVv4PYIdrD/8hzw3lJUTGJxEqFFvGG4bhs26wzZ32jgDUF
vwIDAQAB
-----END PUBLIC KEY-----
";
    const RSA_1024: &str = "\
-----BEGIN PUBLIC KEY-----
MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQCpz+n+RMKxqTJA9xOUCK4xR5dM
gL+hDpbphkXWbNOuRmvcr36tsEUSisFRs7h1Oul6/0tNL50olG/YtYM6yESnrpW0
FTDH7AQuq36+oPHN5J3w5EjcVSeRPYXhCrYYEsCqwTb1dyhgKqyOyFOWT2Hm7C7N
EjDDmNfZMi0HaL+61wIDAQAB
-----END PUBLIC KEY-----
";
    const RSA_PRIVATE: &str = "\
-----BEGIN PRIVATE KEY-----
MIIBVAIBADANBgkqhkiG9w0BAQEFAASCAT4wggE6AgEAAkEAnvxKTTPndk9/XMEK
U4MVfG26XUVhEqlpVO6gZZnU4pbboBfTlH3LkrrUROM5gkmiJtcZIEHSUbJH/0yD
nIhkmQIDAQABAkBW4XwhMGoex1bMc1mXRZ0qQDSF3/IqZpX/KeBRZX1mzTlzfJ9n
lzzfhUM155sN+YiVeJmea6fdDCur+bc1+ri5AiEAzXdK+x/dj88q8QjRJMwRjw6s
UdcVpSHU8Qllrdzyv+cCIQDGFnUwmoyAZN0jcb8gzy0BY3+/ITheeY+JBj8a1Ekn
fwIgfKVYGYy1Tt7xQBSHPHmIVW8jXurKuMkTc76trpIRuhUCIQCL7mFqrEKEkLwG
xduWecP5LyiXBAil9ImI6ni5oyzqUQIgEACRlteruECMc2PXrbOW6Ts942r8levD
arv31Av7q6s=
-----END PRIVATE KEY-----
";
    const P256: &str = "\
-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEl3uisN/eumePqdgARfVMPycFSmnT
l5laIYgl90KbCI8Yh9WQe6wxpyajQUD8vbti/Z3/yNDvO7JvQRf7g8DtcQ==
-----END PUBLIC KEY-----
";
    const P256_COMPRESSED: &str = "\
-----BEGIN PUBLIC KEY-----
MDkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDIgADl3uisN/eumePqdgARfVMPycFSmnT
l5laIYgl90KbCI8=
-----END PUBLIC KEY-----
";
    const SECP256K1: &str = "\
-----BEGIN PUBLIC KEY-----
MFYwEAYHKoZIzj0CAQYFK4EEAAoDQgAEdSqXDoSh+lUH2OOKGVUINd5UqPKxGwxt
f9S129tzQmjvUcVF466QmNZD0pB/eHYEzJjEB1TfFFxdhuI2ikr7Kg==
-----END PUBLIC KEY-----
";
    const SECRET: &str = "a secret of thirty-two bytes, or more";

    /// Line ends must make no difference.
    fn flaws(algorithm: &str, file: &str) -> Vec<KeyFlaw> {
        let [of_unix, of_windows] = [file.to_owned(), file.replace('\n', "\r\n")].map(|file| {
            TokenKeys::new(algorithm, file.as_bytes(), &TokenClaimSettings::default())
                .unwrap()
                .flaws()
                .to_vec()
        });
        assert_eq!(of_unix, of_windows, "{file}");
        of_unix
    }

    #[test]
    fn a_key_that_does_not_work_as_expected_loads_with_its_flaw() {
        for (algorithm, file, flaw) in [
            ("RS256", RSA_PRIVATE, KeyFlaw::Private),
            ("RS256", RSA_1024, KeyFlaw::RsaBits(1024)),
            ("RS256", &format!("{RSA_2048}{RSA_1024}"), KeyFlaw::SeveralKeys(2)),
            ("ES256", &format!("{P256}\n# next year\n{P256}"), KeyFlaw::SeveralKeys(2)),
            ("ES256", P256_COMPRESSED, KeyFlaw::Curve),
            ("ES256", SECP256K1, KeyFlaw::Curve),
            ("HS256", RSA_2048, KeyFlaw::KeyAsSecret),
            ("HS256", &format!("{SECRET}\n{P256}"), KeyFlaw::KeyAsSecret),
            ("HS256", r#"{"kty": "oct", "k": "YSBzZWNyZXQgb2YgdGhpcnR5"}"#, KeyFlaw::JsonAsSecret),
        ] {
            assert_eq!(flaws(algorithm, file), [flaw], "{file}");
        }
    }

    #[test]
    fn a_sound_key_has_no_flaw() {
        for (algorithm, file) in [
            ("RS256", RSA_2048),
            ("ES256", &format!("The key of the login service\n{P256}\n")),
            ("HS256", &format!("{SECRET}\n")),
            // `openssl rand -base64 64` writes two lines.
            ("HS256", &format!("{SECRET}\n{SECRET}\n")),
        ] {
            assert_eq!(flaws(algorithm, file), [], "{file}");
        }
    }
}
