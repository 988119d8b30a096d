//! Notices when a set of TLS files changes, and remembers why it cannot be loaded.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tidegate_files::certificates::CertificateError;
use tidegate_settings::certificates::TlsSetupError;

/// The time between two checks of the files.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long files may be unusable before that is a problem. A renewal writes certificate and key one after
/// the other, and may set their owner after that.
const RENEWAL_TIME_MAX: Duration = Duration::from_secs(10);

/// Inode, size and time of the last change of each file, behind symbolic links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileVersions(Arc<[Option<FileVersion>]>);

type FileVersion = (u64, u64, i64, i64);

impl FileVersions {
    pub(crate) fn of<const N: usize>(paths: [Option<&PathBuf>; N]) -> Self {
        let version = |path: Option<&PathBuf>| {
            let metadata = path?.metadata().ok()?;
            Some((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
        };
        Self(paths.map(version).into())
    }
}

/// The version of one file that is in force, and since when.
#[derive(Clone, Debug)]
pub(crate) struct FileInForce {
    version: FileVersions,
    pub since: Instant,
}

impl FileInForce {
    /// The file at `path`, which is about to be read.
    pub(crate) fn new(path: Option<&PathBuf>) -> Self {
        Self { version: FileVersions::of([path]), since: Instant::now() }
    }

    /// Takes the place of `before`. A file that was only read again has been in force all along.
    pub(crate) fn follow(&mut self, before: &Self) {
        self.since = if self.version == before.version { before.since } else { Instant::now() };
    }
}

/// An unbroken series of failed attempts to load the files.
#[derive(Clone, Debug)]
pub(crate) struct LoadFailure {
    /// The file of the last error, or the two that do not fit together.
    pub files: Arc<str>,
    /// The last error, which names the file and the remedy.
    pub error: Arc<str>,
    first: Instant,
    last: Instant,
}

impl LoadFailure {
    /// A failure at `now`, which continues the series `before`.
    pub(crate) fn new(error: &TlsSetupError, before: Option<&Self>, now: Instant) -> Self {
        let first = before.map_or(now, |before| before.first);
        Self { files: files_of(error).into(), error: error.to_string().into(), first, last: now }
    }

    /// Whether the attempts have failed for longer than a renewal takes.
    pub(crate) fn is_persistent(&self) -> bool {
        self.last.duration_since(self.first) >= RENEWAL_TIME_MAX
    }
}

fn files_of(error: &TlsSetupError) -> String {
    use CertificateError::{ChainOrder, File, KeyMismatch};
    match error {
        TlsSetupError::File(KeyMismatch(certificate, key) | ChainOrder(certificate, key)) => {
            format!("{} with {}", certificate.display(), key.display())
        }
        TlsSetupError::File(File { path, .. })
        | TlsSetupError::ClientCa(path, _)
        | TlsSetupError::ClientCrl(path, _) => path.display().to_string(),
        TlsSetupError::Versions(_) => "its TLS files".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_lasts_from_the_third_check_on_and_has_the_last_error() {
        let error =
            |key: &str| TlsSetupError::File(CertificateError::KeyMismatch("s.pem".into(), key.into()));
        let start = Instant::now();
        let first = LoadFailure::new(&error("a.key"), None, start);
        let second = LoadFailure::new(&error("a.key"), Some(&first), start + CHECK_INTERVAL);
        let third = LoadFailure::new(&error("b.key"), Some(&second), start + 2 * CHECK_INTERVAL);
        assert_eq!([&first, &second, &third].map(LoadFailure::is_persistent), [false, false, true]);
        assert_eq!(&*third.files, "s.pem with b.key");
    }
}
