//! What a count fixes when it begins, so that the purge after it deletes no other messages.
//!
//! The caller keeps it as an opaque text, so the gateway keeps nothing for a purge that is never confirmed.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use tidegate_broker::operate::QueueEnd;
use tidegate_model::Wall;

/// Tells this process from earlier ones, whose queues had the same serial numbers.
static RUN: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()));

/// The time and the ends of the queues at the beginning of a count.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CountSnapshot {
    /// The instant from which relative times count back.
    pub(super) begun: Wall,
    /// The broker's epoch, which a reload or a step of the clock ends.
    pub(super) epoch: u64,
    pub(super) ends: Arc<[QueueEnd]>,
}

/// Why a text is no [`CountSnapshot`] of this process.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SnapshotError {
    #[error("the snapshot is invalid: pass it as the count has returned it")]
    Invalid,
    #[error("the gateway has restarted since the messages were counted: try again")]
    Restarted,
}

/// `RUN-BEGUN-EPOCH`, and `-SERIAL.SPILLS.TAIL.BYTES` for each queue.
impl fmt::Display for CountSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", *RUN, self.begun.0, self.epoch)?;
        for QueueEnd { serial, spills, tail, bytes } in &*self.ends {
            write!(f, "-{serial}.{spills}.{tail}.{bytes}")?;
        }
        Ok(())
    }
}

impl FromStr for CountSnapshot {
    type Err = SnapshotError;

    fn from_str(text: &str) -> Result<Self, SnapshotError> {
        let mut parts = text.split('-');
        let run: u64 = number(parts.next())?;
        // Check the run before parsing the rest, since another release's snapshot may have other parts.
        if run != *RUN {
            return Err(SnapshotError::Restarted);
        }

        let begun = Wall(number(parts.next())?);
        let epoch = number(parts.next())?;
        let ends = parts.map(queue_end).collect::<Result<_, _>>()?;
        Ok(Self { begun, epoch, ends })
    }
}

fn queue_end(text: &str) -> Result<QueueEnd, SnapshotError> {
    let mut parts = text.splitn(4, '.');
    Ok(QueueEnd {
        serial: number(parts.next())?,
        spills: number(parts.next())?,
        tail: number(parts.next())?,
        bytes: number(parts.next())?,
    })
}

fn number<T: FromStr>(text: Option<&str>) -> Result<T, SnapshotError> {
    text.and_then(|text| text.parse().ok()).ok_or(SnapshotError::Invalid)
}
