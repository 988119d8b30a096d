//! Problems of unpacking.

use tidegate_model::status::{FailingSite, Status};
use tidegate_model::text::counted;
use tidegate_model::text::remedy::Remedy;

use super::Diagnosis;
use super::HeadlineRank::{Blocked, Listed};
use crate::report::overview::Severity::{Info, Warn};
use crate::report::unpack::failing;

#[derive(Debug)]
pub(super) enum UnpackFault<'a> {
    /// `first` has failed longest.
    Failing {
        count: u64,
        first: &'a FailingSite,
    },
    NotRetained(u64),
}

pub(super) fn find(status: &Status) -> impl Iterator<Item = UnpackFault<'_>> {
    let faults = status.unpack.iter().flat_map(|unpack| {
        let count = unpack.failing_sites;
        [
            unpack.failing.first().map(|first| UnpackFault::Failing { count, first }),
            (unpack.not_retained > 0).then_some(UnpackFault::NotRetained(unpack.not_retained)),
        ]
    });
    faults.flatten()
}

impl UnpackFault<'_> {
    pub(super) fn describe(&self, now: u64) -> Diagnosis {
        match *self {
            Self::Failing { count, first } => {
                let headline =
                    format!("The packs of {} are not taken in full", counted(count, "site", "sites"));
                let remedy = Remedy::from(
                    "Start the consumer, add an out rule, make room, or correct the ACL or the limit.",
                )
                .run("To list the sites", "tidegate status --all")
                .run("To find a full session", "tidegate session list")
                .run("To unpack dead letters afterwards", "tidegate queue move '$queue/dead-letters'");
                Diagnosis::new("unpack_failing", Warn, Blocked, headline)
                    .cause(format!("{}.", failing(first)))
                    .remedy(remedy)
                    .count(count)
                    .since(now.saturating_sub(first.age_ms))
            }
            Self::NotRetained(count) => {
                let values = counted(count, "retained value was", "retained values were");
                Diagnosis::new(
                    "unpack_not_retained",
                    Info,
                    Listed,
                    format!("{values} forwarded without a copy here"),
                )
                .past()
                .cause("New subscribers here do not get them, and they cannot be resent from here.")
                .remedy("Raise limits.retained_memory_max or limits.retained_messages_max. A message above a third of \
                     the write-ahead log needs a store that is rebuilt with a larger store.ring.")
                .count(count)
            }
        }
    }
}
