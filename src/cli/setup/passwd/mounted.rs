//! A password file that is mounted by itself, as Compose files often do. No rename can replace it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

pub(super) fn is_mount_point(path: &Path) -> bool {
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Writes `text` over the file, from the first byte that differs. The file first grows by blank lines, so a
/// full disk shows before any user is touched.
pub(super) fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let old = fs::read(path)?;
    let growth = vec![b'\n'; text.len().saturating_sub(old.len())];
    if let Err(error) = write_durably(&file, &growth, old.len()) {
        file.set_len(old.len() as u64)?;
        return Err(error);
    }
    // Pad the new text with blank lines, which overwrite the rest of a longer file until it is truncated.
    let mut new = text.as_bytes().to_vec();
    new.resize(old.len() + growth.len(), b'\n');
    let unchanged = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    write_durably(&file, &new[unchanged..], unchanged)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

fn write_durably(file: &File, bytes: &[u8], at: usize) -> io::Result<()> {
    file.write_all_at(bytes, at as u64)?;
    file.sync_all()
}
