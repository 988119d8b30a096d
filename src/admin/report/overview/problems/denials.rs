//! What the problems of a connection say if the central broker's ACL denies messages.

use tidegate_model::status::{DenialOutcome, LastRejection, LinkSnapshot};
use tidegate_model::text::name;

use super::HeadlineRank::Blocked;
use super::links::{REJECTION_MILLIS, last_rejection};
use super::{Diagnosis, LINK_REJECTED, join};
use crate::report::overview::Severity::Warn;

/// The advice for dead letters that `on_denial` could have kept queued.
pub(super) const RETRY_ADVICE: &str = "If the central ACL should forbid nothing that this site sends, \
                                       on_denial = \"retry\" in [[bridge]] keeps denied messages queued.";

/// Whether the central broker has accepted nothing since it denied a message that stays queued.
pub(super) fn blocks_backlog(last: &LastRejection) -> bool {
    last.denial == Some(DenialOutcome::Queued) && last.acknowledged_since == 0
}

/// Whether the message has left its queue only because the bridge does not retry denials.
pub(super) fn is_final(last: &LastRejection) -> bool {
    last.denial == Some(DenialOutcome::Final)
}

/// Whether the problem about the dead letters gives the [`RETRY_ADVICE`], because the one about the connection
/// has ended.
pub(super) fn is_old_and_final(last: &LastRejection) -> bool {
    is_final(last) && last.acknowledged_since > 0 && last.age_ms >= REJECTION_MILLIS
}

/// Describes a denial that blocks the backlog; see [`blocks_backlog`]. `exclusion` is the advice to exclude its topic.
pub(super) fn describe(link: &LinkSnapshot, last: &LastRejection, exclusion: &str) -> Diagnosis {
    let headline = format!("{} denies messages", name(&link.name));
    let mut diagnosis = Diagnosis::new(LINK_REJECTED, Warn, Blocked, headline)
        .cause(join(["They stay queued while the central broker accepts no others.", &last_rejection(last)]))
        .remedy(join(["Correct the ACL of the central broker. The bridge retries by itself.", exclusion]))
        .count(link.queue_messages);
    diagnosis.problem.denied_topic = Some(last.topic.clone());
    diagnosis
}
