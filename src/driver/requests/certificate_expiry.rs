//! When the certificates end that this gateway shows to its clients and to central brokers.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;

use tidegate_admin::report::overview::CertificateEnd;
use tidegate_bridge::config::LinkConfig;
use tidegate_files::certificates::end;

use crate::transport::tls::Certificates;

/// Looks after which the files of links are read again: a link takes a new one with its next connection.
const FILES_EVERY: u32 = 60;

/// The links with certificates of their own, and the files of these. A reload may bring others, or new
/// certificates in the same files.
#[derive(Clone, Debug, Default)]
pub struct LinkFiles(Rc<RefCell<Noted>>);

#[derive(Debug, Default)]
struct Noted {
    files: Vec<(String, PathBuf)>,
    /// They have not been read since.
    is_new: bool,
}

impl LinkFiles {
    /// These links are in force from now on.
    pub fn note(&self, links: &[LinkConfig]) {
        let file = |link: &LinkConfig| Some((link.name.clone(), link.tls.as_ref()?.cert_file.clone()?));
        self.0.replace(Noted { files: links.iter().filter_map(file).collect(), is_new: true });
    }

    /// What is to be read now, if it is new or `is_due`.
    fn take(&self, is_due: bool) -> Option<Vec<(String, PathBuf)>> {
        let mut noted = self.0.borrow_mut();
        let is_new = std::mem::take(&mut noted.is_new);
        (is_new || is_due).then(|| noted.files.clone())
    }
}

/// Everything that ends.
#[derive(Debug)]
pub struct CertificateExpiries {
    listeners: Certificates,
    files: LinkFiles,
    links: Vec<CertificateEnd>,
    looks: u32,
}

impl CertificateExpiries {
    /// Of these listeners and links.
    pub fn new(listeners: Certificates, files: LinkFiles) -> Self {
        Self { listeners, files, links: Vec::new(), looks: 0 }
    }

    /// All ends, each file once. To be called once a minute.
    pub async fn look(&mut self) -> Vec<CertificateEnd> {
        if let Some(files) = self.files.take(self.looks.is_multiple_of(FILES_EVERY)) {
            // A slow disk must not hold up clients.
            let read = tokio::task::spawn_blocking(move || files.iter().filter_map(of_link).collect());
            self.links = read.await.unwrap_or_default();
        }
        self.looks = self.looks.wrapping_add(1);
        let mut found: Vec<CertificateEnd> = Vec::new();
        for certificate in self.listeners.ends().into_iter().chain(self.links.iter().cloned()) {
            if !found.iter().any(|known| known.file == certificate.file) {
                found.push(certificate);
            }
        }
        found
    }
}

fn of_link((name, file): &(String, PathBuf)) -> Option<CertificateEnd> {
    let ends = end(file)?;
    Some(CertificateEnd { owner: format!("the link {name}"), file: file.display().to_string(), ends })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use tidegate_bridge::config::TlsConfig;

    use super::*;

    #[tokio::test]
    async fn after_a_reload_the_next_look_is_at_the_certificates_of_the_links_in_force() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, year: i32| {
            let mut params = CertificateParams::new(["gateway".to_owned()]).unwrap();
            params.not_after = date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            std::fs::write(folder.path().join(name), certificate.pem()).unwrap();
        };
        let link = |name: &str| {
            let tls = TlsConfig { cert_file: Some(folder.path().join(name)), ..TlsConfig::default() };
            LinkConfig { name: "dc".into(), tls: Some(tls), ..LinkConfig::default() }
        };
        write("old.pem", 2100);
        write("new.pem", 2110);
        let files = LinkFiles::default();
        let mut ends = CertificateExpiries::new(Certificates::default(), files.clone());
        let mut seen = Vec::new();
        for (name, changed) in [("old.pem", None), ("new.pem", None), ("new.pem", Some(2120))] {
            changed.into_iter().for_each(|year| write(name, year));
            files.note(&[link(name)]);
            let found = ends.look().await;
            assert!(found.len() == 1 && found[0].file.ends_with(name), "{found:?}");
            seen.push(found[0].ends);
        }
        assert!(seen.is_sorted_by(|earlier, later| earlier < later), "{seen:?}");
        files.note(&[]);
        assert!(ends.look().await.is_empty());
    }
}
