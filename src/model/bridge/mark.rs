//! What the local broker tells a bridge about one delivery, beside the message.
//!
//! A bridge subscribes without Subscription Identifiers, so a mark is stored and sent in their place. That leaves
//! the message and its ID as they are.

use std::sync::Arc;

/// Why a delivery is no ordinary publication. The bridge's own age limit applies to neither kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryMark {
    /// A retained value that the broker resends.
    ResentValue = 1,
    /// A job, whose queue has its own age limit, or a retained message for a new `out` rule.
    ExemptFromAgeMax = 2,
}

impl DeliveryMark {
    /// The mark in the identifiers of a delivery to a bridge.
    #[inline]
    pub fn of(ids: Option<&[u32]>) -> Option<Self> {
        let ids = ids?;
        [Self::ResentValue, Self::ExemptFromAgeMax].into_iter().find(|mark| ids.contains(&(*mark as u32)))
    }

    /// The identifiers that stand for this mark.
    pub fn ids(self) -> Arc<[u32]> {
        [self as u32].into()
    }
}
