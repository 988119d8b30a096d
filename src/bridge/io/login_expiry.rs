//! Knows whether a new login would use an expired token or client certificate. Many brokers check those only
//! at the login, so a connection that works could not be opened again.
//!
//! Bounds: two `stat` calls in each [`CHECK_INTERVAL`]. A file is read only when it has changed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tidegate_files::certificates::validity;
use tidegate_model::{Mono, Wall};

use super::credential_watch::{FileState, file_state};
use super::credentials::password;
use crate::config::LinkConfig;
use crate::token::{self, Token};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct LoginExpiry {
    password_file: ExpiringFile,
    cert_file: ExpiringFile,
    check_due: Mono,
    /// The expiries that had passed when the central broker accepted the latest login.
    tolerated: [Option<u64>; 2],
}

impl LoginExpiry {
    pub(super) fn new(config: &LinkConfig) -> Self {
        Self {
            password_file: ExpiringFile::new(config.password_file.clone()),
            cert_file: ExpiringFile::new(config.tls.as_ref().and_then(|tls| tls.cert_file.clone())),
            check_due: Mono(0),
            tolerated: [None; 2],
        }
    }

    /// Looks at the files now.
    pub(super) fn refresh(&mut self, now: Mono) {
        self.check_due = now + CHECK_INTERVAL;
        self.password_file.refresh(|path| token::expiry(&password("password_file", None, Some(path)).ok()?));
        self.cert_file.refresh(|path| Some(validity(path)?.until));
    }

    /// `token` is the one in use. It counts unless the file has another, since a newer one from a command
    /// would have replaced it. `date` is `None` while the clock is unset.
    pub(super) fn is_expired(&mut self, token: Option<Token>, date: Option<Wall>, now: Mono) -> bool {
        if self.check_due <= now {
            self.refresh(now);
        }
        // A failed script may have left no token at all.
        let is_token_missing =
            token.is_some() && self.password_file.path.is_some() && self.password_file.until.is_none();
        let mut passed = self.passed_expiries(token, date, now).into_iter().flatten();
        is_token_missing || passed.any(|until| !self.tolerated.contains(&Some(until)))
    }

    /// Records an accepted login. If that seemed expired, the gateway's date is ahead, or the central broker
    /// does not check.
    pub(super) fn logged_in(&mut self, token: Option<Token>, date: Option<Wall>, now: Mono) {
        self.refresh(now);
        self.tolerated = self.passed_expiries(token, date, now);
    }

    /// The expiries of the token and of the certificate, each if it has passed.
    fn passed_expiries(&self, token: Option<Token>, date: Option<Wall>, now: Mono) -> [Option<u64>; 2] {
        let date = date.map_or(0, |date| date.0);
        let date = token.map_or(date, |token| token.best_date(date, now));
        let token_until = self.password_file.until.or(token.map(Token::until));
        [token_until, self.cert_file.until].map(|until| until.filter(|until| *until < date))
    }
}

struct ExpiringFile {
    path: Option<PathBuf>,
    state: FileState,
    /// The expiry of its content, in milliseconds since the Unix epoch.
    until: Option<u64>,
}

impl ExpiringFile {
    fn new(path: Option<PathBuf>) -> Self {
        Self { path, state: None, until: None }
    }

    fn refresh(&mut self, read: impl FnOnce(&Path) -> Option<u64>) {
        let Some(path) = &self.path else { return };
        let state = file_state(path);
        if state != self.state {
            self.state = state;
            // A pipe would block.
            self.until = if path.is_file() { read(path) } else { None };
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use tidegate_files::validity::Validity;

    use super::*;
    use crate::config::TlsConfig;

    /// A day in 2027.
    const DATE: Option<Wall> = Some(Wall(1_800_000_000_000));
    const OLD: &str = "SharedAccessSignature se=1700000000";
    const NEW: &str = "SharedAccessSignature se=1900000000";

    fn certificate(until_year: i32) -> String {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(until_year, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    }

    fn in_use(password: &str) -> Option<Token> {
        Token::new(password, Some(Validity { from: 0, until: token::expiry(password)? }), None, Mono(0))
    }

    #[test]
    fn a_login_is_expired_by_a_set_clock_until_its_file_is_renewed() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        let tls = Some(TlsConfig { cert_file: Some(path("cert")), ..TlsConfig::default() });
        let config = LinkConfig { password_file: Some(path("token")), tls, ..LinkConfig::default() };
        let mut expiry = LoginExpiry::new(&config);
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
        let mut expiry = LoginExpiry::new(&LinkConfig::default());
        assert_eq!(
            [OLD, NEW, ""].map(|it| expiry.is_expired(in_use(it), DATE, Mono(0))),
            [true, false, false]
        );
    }
}
