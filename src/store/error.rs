//! The store's errors.

use std::path::PathBuf;

use rustix::io::Errno;

/// Why the store cannot be opened, has stopped, or rejects a request.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process holds the file's lock.
    #[error("{path} is in use by another process; stop it first, or give this one another --data-dir")]
    InUse {
        /// The store's file.
        path: PathBuf,
    },
    /// The file was written by a newer version of this program.
    #[error(
        "the store has format version {found}, this program knows up to {known}: \
         use the newer program, or move the file away to start empty"
    )]
    NewerFormat {
        /// Version in the file.
        found: u32,
        /// The newest version that this release reads.
        known: u32,
    },
    /// A system call on the file failed.
    #[error("the store cannot {what}: {source}")]
    Io {
        /// The operation, as an infinitive.
        what: &'static str,
        /// The system's error.
        source: std::io::Error,
    },
    /// The cold tier rejected an operation.
    #[error("the store's database cannot {what}: {detail}")]
    Database {
        /// The operation, as an infinitive.
        what: &'static str,
        /// redb's message.
        detail: String,
    },
    /// The cold tier fails every call after an earlier error, until it is reopened.
    #[error("the store's database cannot {what}: it has failed before")]
    Interrupted {
        /// The operation, as an infinitive.
        what: &'static str,
    },
    /// The file's content is inconsistent. A start renames and replaces such a file.
    #[error("the store's file is damaged: {0}")]
    Damaged(String),
    /// The disk has no room for a batch that is larger than a record of the WAL.
    #[error("its disk, or store.disk_max, has no room for {bytes} bytes that must be stored in one step")]
    NoRoomForBatch {
        /// The encoded size of the batch.
        bytes: u64,
    },
    /// An option or a request is not valid; the message says why.
    #[error("{0}")]
    Options(String),
}

impl StoreError {
    /// Wraps a system error; `what` completes "cannot ...".
    pub(crate) fn io(what: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { what, source }
    }

    /// The advice to append if the disk may reject all writes, and otherwise nothing. Once ext4 has lost a
    /// write to its journal, it returns EROFS until a reboot, or with Linux 6.6 to 6.14 EIO.
    pub fn reboot_advice(&self) -> Option<&'static str> {
        let Self::Io { source, .. } = self else { return None };
        // Unwrap the system's error, which the database backend wraps when a write fails.
        let cause = source.get_ref().and_then(|inner| inner.downcast_ref()).unwrap_or(source);
        matches!(Errno::from_io_error(cause), Some(Errno::ROFS | Errno::IO)).then_some(
            "; if dmesg shows errors of its disk, reboot: Linux may refuse all writes to it until then",
        )
    }

    /// Whether the medium is out of space. All stored data is then intact, and a retry may succeed later.
    pub(crate) fn is_no_space(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_no_space(source))
    }

    /// Whether the file's content is at fault rather than the system, so that the file can be renamed.
    pub(crate) fn is_damage(&self) -> bool {
        use std::io::ErrorKind::{InvalidData, UnexpectedEof};
        match self {
            Self::Io { source, .. } => {
                matches!(source.kind(), InvalidData | UnexpectedEof) || is_unreadable(source)
            }
            Self::Damaged(_) | Self::Database { .. } | Self::Interrupted { .. } => true,
            _ => false,
        }
    }
}

/// Whether `error` reports a full disk, an exhausted quota, or a file of the largest allowed length.
pub(crate) fn is_no_space(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Whether `error` reports unreadable data: a bad sector, or a checksum error of the file system.
pub(crate) fn is_unreadable(error: &std::io::Error) -> bool {
    const CODES: [Errno; 5] = [Errno::IO, Errno::BADMSG, Errno::UCLEAN, Errno::NODATA, Errno::REMOTEIO];
    error.raw_os_error().is_some_and(|code| CODES.iter().any(|known| known.raw_os_error() == code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_refuses_writes_gets_the_advice_to_reboot() {
        for (errno, is_advised) in
            [(Errno::ROFS, true), (Errno::IO, true), (Errno::ACCESS, false), (Errno::NOSPC, false)]
        {
            for error in [errno.into(), std::io::Error::other(std::io::Error::from(errno))] {
                assert_eq!(StoreError::io("write")(error).reboot_advice().is_some(), is_advised, "{errno}");
            }
        }
    }
}
