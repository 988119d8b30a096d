//! The validity period of a certificate or a token, and when its expiry is worth a message.
//!
//! The thresholds are shares of the lifetime, so that a short-lived certificate that is renewed on time never
//! causes one. They are capped, so that a certificate for ten years does not cause one for years.

const DAY_MILLIS: u64 = 86_400_000;

/// A validity period, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Validity {
    /// The start; 0 if it is unknown.
    pub from: u64,
    /// The expiry.
    pub until: u64,
}

/// How near the expiry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryUrgency {
    /// Less than a quarter of the lifetime and less than 21 days are left.
    Notice,
    /// Less than a twelfth of the lifetime and less than 7 days are left, or nothing.
    Warning,
}

impl Validity {
    /// The length of the period, in milliseconds.
    pub fn lifetime(self) -> u64 {
        self.until.saturating_sub(self.from)
    }

    /// How near the expiry is at the date `now`; `None` if it is not worth a message yet.
    pub fn urgency(self, now: u64) -> Option<ExpiryUrgency> {
        let left = self.until.saturating_sub(now);
        let is_below = |share: u64, days: u64| left < (self.lifetime() / share).min(days * DAY_MILLIS);
        if left == 0 || is_below(12, 7) {
            return Some(ExpiryUrgency::Warning);
        }
        is_below(4, 21).then_some(ExpiryUrgency::Notice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgency_follows_the_share_of_the_lifetime_that_is_left() {
        const HOUR: u64 = DAY_MILLIS / 24;
        for (days, notice_hours, warning_hours) in
            [(6, 36, 12), (90, 21 * 24, 7 * 24), (3650, 21 * 24, 7 * 24)]
        {
            let validity = Validity { from: HOUR, until: HOUR + days * DAY_MILLIS };
            let at = |left| validity.urgency(validity.until - left);
            assert_eq!(
                (at(notice_hours * HOUR), at(notice_hours * HOUR - 1)),
                (None, Some(ExpiryUrgency::Notice))
            );
            assert_eq!(at(warning_hours * HOUR), Some(ExpiryUrgency::Notice));
            assert_eq!(at(warning_hours * HOUR - 1), Some(ExpiryUrgency::Warning));
        }
        assert_eq!(Validity { from: 9, until: 5 }.urgency(9), Some(ExpiryUrgency::Warning));
    }
}
