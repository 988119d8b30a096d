//! Keeps a listener from resuming a TLS session whose client certificate has expired. For one of X.509
//! version 1, the end of its root CA or of its CRL counts too.
//!
//! A resumed handshake verifies no certificate, and yields new tickets. So a device that keeps reconnecting
//! would get in for ever (RFC 8446, section 4.6.1). A session that is withheld leads to a full handshake, in
//! which the device can show a renewed certificate.

use std::sync::Arc;

use rustls::server::StoresServerSessions;
use tidegate_files::client_verifier::ClientVerifier;
use tidegate_model::Wall;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

/// A session cache that withholds such sessions.
#[derive(Debug)]
pub(super) struct UnexpiredSessions {
    cache: Arc<dyn StoresServerSessions>,
    clients: Arc<ClientVerifier>,
    date: fn() -> Wall,
}

impl UnexpiredSessions {
    pub(super) fn new(
        cache: Arc<dyn StoresServerSessions>,
        clients: Arc<ClientVerifier>,
        date: fn() -> Wall,
    ) -> Self {
        Self { cache, clients, date }
    }

    /// rustls has no accessor for the certificates of a stored session. It holds them in DER form, the
    /// client's own first, after a few short fields. A search does not depend on the layout of those.
    fn is_resumable(&self, session: &[u8]) -> bool {
        let found = (0..session.len()).find_map(|start| X509Certificate::from_der(&session[start..]).ok());
        found.is_none_or(|(_, certificate)| !self.clients.has_lapsed(&certificate, (self.date)()))
    }
}

impl StoresServerSessions for UnexpiredSessions {
    fn put(&self, key: Vec<u8>, session: Vec<u8>) -> bool {
        self.cache.put(key, session)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.cache.get(key).filter(|session| self.is_resumable(session))
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.cache.take(key).filter(|session| self.is_resumable(session))
    }

    fn can_cache(&self) -> bool {
        self.cache.can_cache()
    }
}
