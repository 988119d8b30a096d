//! Knows whether a new login would use an expired token or client certificate. Many brokers check those only
//! at the login, so a connection that works could not be opened again.

use std::time::Duration;

use tidegate_model::{Mono, Wall};

use crate::config::LinkConfig;
use crate::token::ExpiringToken;

/// How long a reading of the files is used.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// When the contents of the files expire, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CredentialExpiries {
    pub token: Option<u64>,
    pub certificate: Option<u64>,
}

/// A driver calls [`set_files`](Self::set_files) before each login, and before it relies on
/// [`is_expired`](Self::is_expired) with an [outdated](Self::is_outdated) reading.
pub(super) struct LoginExpiry {
    has_password_file: bool,
    has_cert_file: bool,
    files: CredentialExpiries,
    check_due: Mono,
    /// The expiries that had passed when the central broker accepted the latest login.
    tolerated: [Option<u64>; 2],
}

impl LoginExpiry {
    pub(super) fn new(config: &LinkConfig) -> Self {
        Self {
            has_password_file: config.password_file.is_some(),
            has_cert_file: config.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some()),
            files: CredentialExpiries::default(),
            check_due: Mono(0),
            tolerated: [None; 2],
        }
    }

    pub(super) fn has_files(&self) -> bool {
        self.has_password_file || self.has_cert_file
    }

    pub(super) fn is_outdated(&self, now: Mono) -> bool {
        self.check_due <= now
    }

    pub(super) fn set_files(&mut self, files: CredentialExpiries, now: Mono) {
        self.files = files;
        self.check_due = now + CHECK_INTERVAL;
    }

    /// `token` is the one in use. It counts unless the file has another, since a newer one from a command
    /// would have replaced it. `date` is `None` while the clock is unset.
    pub(super) fn is_expired(&self, token: Option<ExpiringToken>, date: Option<Wall>, now: Mono) -> bool {
        // Treat a password file without a token as expired: a failed renewal script may have emptied it.
        let is_token_missing = token.is_some() && self.has_password_file && self.files.token.is_none();
        let mut passed = self.passed_expiries(token, date, now).into_iter().flatten();
        is_token_missing || passed.any(|until| !self.tolerated.contains(&Some(until)))
    }

    /// Records an accepted login. If that seemed expired, the gateway's date is ahead, or the central broker
    /// does not check.
    pub(super) fn logged_in(&mut self, token: Option<ExpiringToken>, date: Option<Wall>, now: Mono) {
        self.tolerated = self.passed_expiries(token, date, now);
    }

    /// The expiries of the token and of the certificate, each if it has passed.
    fn passed_expiries(
        &self,
        token: Option<ExpiringToken>,
        date: Option<Wall>,
        now: Mono,
    ) -> [Option<u64>; 2] {
        let date = date.map_or(0, |date| date.0);
        let date = token.map_or(date, |token| token.best_date(date, now));
        let token_until = self.files.token.or(token.map(ExpiringToken::until));
        [token_until, self.files.certificate].map(|until| until.filter(|until| *until < date))
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use tidegate_files::validity::Validity;

    use super::*;
    use crate::config::TlsConfig;
    use crate::io::expiring_files::ExpiringFiles;
    use crate::token;

    /// A day in 2027.
    const DATE: Option<Wall> = Some(Wall(1_800_000_000_000));
    const OLD: &str = "SharedAccessSignature se=1700000000";
    const NEW: &str = "SharedAccessSignature se=1900000000";

    fn certificate(until_year: i32) -> String {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(until_year, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    }

    fn in_use(password: &str) -> Option<ExpiringToken> {
        ExpiringToken::new(
            password,
            Some(Validity { from: 0, until: token::expiry(password)? }),
            None,
            Mono(0),
        )
    }

    #[test]
    fn a_login_is_expired_by_a_set_clock_until_its_file_is_renewed() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        let tls = Some(TlsConfig { cert_file: Some(path("cert")), ..TlsConfig::default() });
        let config = LinkConfig { password_file: Some(path("token")), tls, ..LinkConfig::default() };
        let mut expiry = LoginExpiry::new(&config);
        let mut files = ExpiringFiles::new(&config);
        let mut now = Mono(0);
        for (name, content, used, is_expired) in [
            ("token", "hunter2", "hunter2", false),
            ("token", OLD, NEW, true),
            ("token", "", NEW, true),
            ("token", NEW, OLD, false),
            ("cert", &certificate(2026), NEW, true),
            ("cert", &certificate(2030), NEW, false),
        ] {
            std::fs::write(path("next"), content).unwrap();
            std::fs::rename(path("next"), path(name)).unwrap();
            now = now + CHECK_INTERVAL;
            assert!(expiry.is_outdated(now));
            expiry.set_files(files.read(), now);
            assert_eq!(expiry.is_expired(in_use(used), DATE, now), is_expired, "{content}");
            assert_eq!(expiry.is_expired(in_use(used), None, now), content.is_empty(), "{content}");
        }
    }

    #[test]
    fn an_expiry_does_not_count_if_a_login_was_accepted_after_it() {
        let mut expiry = LoginExpiry::new(&LinkConfig::default());
        for (login_date, is_expired) in [(DATE, false), (Some(Wall(1_600_000_000_000)), true)] {
            expiry.logged_in(in_use(OLD), login_date, Mono(0));
            assert_eq!(expiry.is_expired(in_use(OLD), DATE, Mono(0)), is_expired);
        }
    }

    #[test]
    fn without_a_file_the_token_in_use_counts() {
        let expiry = LoginExpiry::new(&LinkConfig::default());
        assert_eq!(
            [OLD, NEW, ""].map(|it| expiry.is_expired(in_use(it), DATE, Mono(0))),
            [true, false, false]
        );
    }
}
