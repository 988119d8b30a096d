//! Configuration values that are one of a few words. The error for a wrong word lists the valid ones.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde::{Serialize, Serializer};
use tidegate_bridge::config::DenialPolicy;
use tidegate_files::tls_version::TlsVersion;
use tidegate_model::Overflow;

use crate::keys::nearest;
use crate::raw::{RawAclDefault, RawAlgorithm, RawDeniedWill, RawDurabilityMode, RawSessionTakeover};
use crate::{CertificateUser, ClientCertificate, LogFormat};

/// A value that the file names by a word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Word<T>(pub T);

/// An enum whose variants are written as words in the configuration.
pub(crate) trait Choice: Copy + 'static {
    /// Each word and what it stands for.
    const ALL: &'static [(&'static str, Self)];

    fn word(self) -> &'static str;
}

impl<'de, T: Choice> Deserialize<'de> for Word<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Words(PhantomData)).map(Self)
    }
}

impl<T: Choice> Serialize for Word<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.word())
    }
}

struct Words<T>(PhantomData<T>);

impl<T: Choice> Visitor<'_> for Words<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (word, _)) in T::ALL.iter().enumerate() {
            let before = match index {
                0 => "",
                _ if index + 1 == T::ALL.len() => " or ",
                _ => ", ",
            };
            write!(f, "{before}\"{word}\"")?;
        }
        Ok(())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        let found = T::ALL.iter().find(|(word, _)| word.eq_ignore_ascii_case(text.trim()));
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let words: Vec<&str> = T::ALL.iter().map(|(word, _)| *word).collect();
            let meant =
                nearest(text, &words).map_or_else(String::new, |word| format!("; did you mean \"{word}\"?"));
            E::custom(format!("expected {}, found \"{text}\"{meant}", &self as &dyn de::Expected))
        })
    }
}

macro_rules! choices {
    ($($name:ident { $($variant:ident $word:literal),* })*) => {$(
        impl Choice for $name {
            const ALL: &'static [(&'static str, Self)] = &[$(($word, Self::$variant)),*];

            fn word(self) -> &'static str {
                match self { $(Self::$variant => $word),* }
            }
        }
    )*};
}

choices! {
    ClientCertificate { None "none", Optional "optional", Required "required" }
    CertificateUser { CommonName "cn", Subject "subject", AlternativeName "san" }
    TlsVersion { V12 "1.2", V13 "1.3" }
    Overflow { Reject "reject", Block "block", DropHead "drop-head", DropTail "drop-tail" }
    DenialPolicy { DeadLetter "dead-letter", Retry "retry" }
    RawDurabilityMode { Sync "sync", Group "group", Relaxed "relaxed", Memory "memory" }
    RawAclDefault { Deny "deny", Allow "allow" }
    RawDeniedWill { Reject "reject", Drop "drop" }
    RawSessionTakeover { OfUser "of-user", OfAnyone "of-anyone" }
    RawAlgorithm { Hs256 "HS256", Rs256 "RS256", Es256 "ES256" }
    LogFormat { Auto "auto", Human "human", Json "json", Journald "journald" }
}
