//! A read-only [`Media`] that returns zeroes for unreadable sectors, so that the data around them can be
//! read.

use std::io;
use std::sync::Arc;

use super::Media;
use super::layout::BLOCK_BYTES;
use crate::error::is_unreadable;

/// A read-only view of a medium, in which unreadable blocks read as zeroes.
#[derive(Debug)]
pub(crate) struct LenientMedia(pub Arc<dyn Media>);

impl Media for LenientMedia {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        match self.0.read_at(offset, buf) {
            Err(error) if is_unreadable(&error) => {}
            other => return other,
        }
        let mut at = 0;
        while at < buf.len() {
            let place = offset + at as u64;
            let len = (BLOCK_BYTES - place % BLOCK_BYTES).min((buf.len() - at) as u64) as usize;
            let part = &mut buf[at..at + len];
            match self.0.read_at(place, part) {
                Err(error) if is_unreadable(&error) => part.fill(0),
                other => other?,
            }
            at += len;
        }
        Ok(())
    }

    fn forget_cached(&self, len: u64) {
        self.0.forget_cached(len);
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn reserve(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn release(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn occupied(&self) -> io::Result<u64> {
        self.0.occupied()
    }

    fn free_space(&self) -> io::Result<u64> {
        self.0.free_space()
    }
}
