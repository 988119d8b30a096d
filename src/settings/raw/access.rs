//! `[access]` and `[jwt]`

use std::path::PathBuf;

use tidegate_model::text::units::{Count, Size};

use super::declare::{MIB, keys};
use crate::choice::Word;

/// `access.default`: what applies if no ACL rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawAclDefault {
    Deny,
    Allow,
}

/// `access.sessions`: who may take over a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawSessionTakeover {
    OfUser,
    OfAnyone,
}

/// What happens when the ACL denies a client's will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawDeniedWill {
    Reject,
    Drop,
}

keys! {
    /// `[access]`
    pub struct RawAccess {
        pub password_file: Option<PathBuf>,
        pub acl_file: Option<PathBuf>,
        pub default: Word<RawAclDefault> = Word(RawAclDefault::Deny),
        pub sessions: Word<RawSessionTakeover> = Word(RawSessionTakeover::OfUser),
        pub denied_will: Word<RawDeniedWill> = Word(RawDeniedWill::Reject),
        pub mosquitto_compatible: bool = false,
        pub failures_per_minute: Count = Count(20),
        pub hash_memory_max: Size = Size(48 * MIB),
        pub response_information: Option<String>,
    }
}

/// How tokens are signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawAlgorithm {
    Hs256,
    Rs256,
    Es256,
}

keys! {
    /// `[jwt]`
    pub struct RawJwt {
        pub algorithm: Option<Word<RawAlgorithm>>,
        pub key_file: Option<PathBuf>,
        pub issuer: Option<String>,
        pub audience: Option<String>,
        pub user_claim: String = "sub".into(),
        pub acl_claim: Option<String>,
    }
}
