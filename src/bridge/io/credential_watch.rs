//! Notices during a pause that the next attempt would differ from the last: a credential file has changed, or
//! the clock was set. It reads a file only when its metadata has changed, and sends nothing.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tidegate_files::system_clock::date;
use tidegate_model::Wall;
use tidegate_model::bridge::placement::fnv;
use tokio::time::sleep_until;

use crate::config::LinkConfig;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The smallest jump of the date that counts as setting the clock, in milliseconds.
const JUMP_MILLIS_MIN: u64 = 5_000;
/// The most bytes of a file that are compared.
const CONTENT_BYTES_MAX: u64 = 1 << 20;

/// Inode, length and ctime, which a new owner or mode changes too. `None`: the file is missing.
pub(super) type FileState = Option<(u64, u64, i64, i64)>;

/// Watches the credential files and the clock. Call [`record`](Self::record) before an attempt reads the files.
#[derive(Debug)]
pub(crate) struct CredentialWatch {
    /// Each watched file, with its metadata and the hash of its content.
    files: Vec<(PathBuf, FileState, Option<u64>)>,
    /// When the date was read last, and what it was.
    checked: (Instant, Wall),
}

impl CredentialWatch {
    pub(crate) fn new(config: &LinkConfig) -> Self {
        let tls = config.tls.iter().flat_map(|tls| [&tls.ca_file, &tls.cert_file, &tls.key_file]);
        let proxy = config.proxy.iter().map(|proxy| &proxy.password_file);
        let paths = [&config.password_file, &config.azure_key_file].into_iter().chain(tls).chain(proxy);
        Self {
            files: paths.flatten().map(|path| (path.clone(), None, None)).collect(),
            checked: (Instant::now(), date()),
        }
    }

    /// Records the files and the date. Returns whether a file has changed or the clock was set since the last
    /// call.
    pub(crate) fn record(&mut self) -> bool {
        self.record_at(Instant::now(), date())
    }

    /// Completes when something has changed. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        loop {
            sleep_until((self.checked.0 + CHECK_EVERY).into()).await;
            if self.record() {
                return;
            }
        }
    }

    fn record_at(&mut self, now: Instant, date: Wall) -> bool {
        let (then, before) = std::mem::replace(&mut self.checked, (now, date));
        let expected = before.0.saturating_add(now.duration_since(then).as_millis() as u64);
        let mut has_changed = expected.abs_diff(date.0) >= JUMP_MILLIS_MIN;
        for (path, known, hash) in &mut self.files {
            let state = file_state(path);
            if std::mem::replace(known, state) != state {
                let new = content_hash(path);
                has_changed |= std::mem::replace(hash, new) != new;
            }
        }
        has_changed
    }
}

pub(super) fn file_state(path: &Path) -> FileState {
    path.metadata().ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()))
}

/// The hash of a file's content. `None`: the file is unreadable, or is not regular; a pipe would block.
fn content_hash(path: &Path) -> Option<u64> {
    let mut bytes = Vec::new();
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    file.take(CONTENT_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(fnv(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TlsConfig;

    #[test]
    fn each_credential_file_and_a_clock_that_is_set_are_noticed_once() {
        let folder = tempfile::tempdir().unwrap();
        let names = ["password", "azure", "ca", "cert", "key"];
        let [password_file, azure_key_file, ca_file, cert_file, key_file] =
            names.map(|name| Some(folder.path().join(name)));
        let tls = Some(TlsConfig { ca_file, cert_file, key_file, ..TlsConfig::default() });
        let config = LinkConfig { password_file, azure_key_file, tls, ..LinkConfig::default() };
        let mut watch = CredentialWatch::new(&config);
        let start = Instant::now();
        let mut record = |secs, date| watch.record_at(start + Duration::from_secs(secs), Wall(date));
        record(0, 0);
        for (name, content) in names.into_iter().flat_map(|name| [(name, "old"), (name, "longer")]) {
            std::fs::write(folder.path().join(name), content).unwrap();
            assert_eq!([record(0, 0), record(0, 0)], [true, false], "{name}");
            std::fs::write(folder.path().join("new"), content).unwrap();
            std::fs::rename(folder.path().join("new"), folder.path().join(name)).unwrap();
            assert!(!record(0, 0), "{name} has the same content");
        }
        assert_eq!(
            [record(60, 60_100), record(61, 1 << 40), record(62, (1 << 40) + 1_000)],
            [false, true, false]
        );
    }
}
