//! Describes the mistakes of STOMP clients for the operator.

use tidegate_model::Protocol;
use tidegate_model::rejections::RejectionCause;
use tidegate_model::rejections::text::{escaped, grouped, plain};
use tidegate_stomp::DecodeError;
use tidegate_stomp::connection::{ExceededLimit, Violation};
use tidegate_stomp::error::LimitExceeded;

use super::Adapter;
use super::inbound::FrameRejection;
use crate::adapter::Misbehavior;
use crate::detect::wrong_port;

/// The most bytes of a destination that the text of a rejection shows.
const DESTINATION_BYTES_MAX: usize = 80;
/// The most bytes of the joined details when one read contains several mistakes.
const DETAIL_BYTES_MAX: usize = 160;

impl Adapter {
    /// Takes the client's mistake, for the log of rejections.
    #[inline]
    pub(crate) fn take_misbehavior(&mut self) -> Option<Box<Misbehavior>> {
        self.misbehavior.take()
    }

    /// Takes the number of ignored ACK and NACK frames for messages of other connections, if there were any.
    #[inline]
    pub(crate) fn take_stale_acks(&mut self) -> Option<u16> {
        (self.stale_acks > 0).then(|| std::mem::take(&mut self.stale_acks))
    }

    #[cold]
    pub(super) fn report(&mut self, cause: RejectionCause, detail: String) {
        match &mut self.misbehavior {
            Some(earlier) if earlier.cause == cause => {
                if earlier.detail.len() + detail.len() < DETAIL_BYTES_MAX {
                    earlier.detail = [&earlier.detail, "; ", &*detail].concat();
                }
            }
            misbehavior => *misbehavior = Some(Box::new(Misbehavior { cause, detail })),
        }
    }

    /// Records a violation that ends the connection. `input` begins with the offending frame.
    #[cold]
    pub(super) fn report_violation(&mut self, violation: &Violation, input: &[u8]) {
        let is_open = self.connection.is_open();
        if !is_open && let Some((cause, detail)) = wrong_port(input, Protocol::Stomp) {
            return self.report(cause, detail);
        }
        match violation {
            Violation::Decode(DecodeError::LimitExceeded(LimitExceeded::BodyBytes { max })) => {
                let max = grouped((*max).into());
                self.report(
                    RejectionCause::TooLarge,
                    format!("a frame whose body is larger than limits.packet_max, {max} bytes"),
                );
            }
            Violation::LimitExceeded(limit @ ExceededLimit::Transactions { .. }) => {
                self.report(
                    RejectionCause::TooLarge,
                    format!("{limit} (limits.transactions_per_client_max)"),
                );
            }
            Violation::LimitExceeded(limit @ ExceededLimit::Actions { .. }) => {
                self.report(RejectionCause::TooLarge, format!("{limit} (limits.transaction_actions_max)"));
            }
            Violation::Timeout if is_open => {
                self.report(RejectionCause::Silent, "longer than its heart-beat allows".to_owned());
            }
            Violation::Timeout => {
                self.report(RejectionCause::NoLogin, "the time of limits.login_timeout".to_owned())
            }
            other => self.report(RejectionCause::Protocol, other.to_string()),
        }
    }

    /// Records that a frame is rejected with an ERROR, which ends the connection.
    #[cold]
    pub(super) fn report_frame(&mut self, rejection: &FrameRejection) {
        let what = if rejection.detail.is_empty() { rejection.message } else { &rejection.detail };
        let about = match &rejection.destination {
            Some(destination) => {
                format!("{}: {what}", escaped(destination.as_bytes(), DESTINATION_BYTES_MAX))
            }
            None => what.to_owned(),
        };
        self.report(RejectionCause::StompError, about);
    }

    /// Records a destination that uses another broker's wildcards. They are literal characters here, which
    /// the client may not intend.
    pub(super) fn check_pattern(&mut self, destination: &str) {
        if is_foreign_pattern(destination) {
            self.report(RejectionCause::ForeignWildcard, plain(destination, DESTINATION_BYTES_MAX).into());
        }
    }
}

/// Whether the destination has a wildcard of ActiveMQ, Artemis or RabbitMQ. There, dots separate the levels,
/// `*` matches one level, and `>` all that follow.
fn is_foreign_pattern(destination: &str) -> bool {
    destination.contains(['*', '>'])
        && destination.split(['.', '/']).any(|level| matches!(level, "*" | ">" | "**"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_of_other_brokers_are_told_from_names() {
        for pattern in ["/topic/rates.*", "/topic/rates.metal.>", "/topic/>", "/topic/a/*/c", "/queue/a.*"] {
            assert!(is_foreign_pattern(pattern), "{pattern}");
        }
        for name in ["/topic/a/+/c", "/topic/a/#", "/topic/a.b", "/topic/5*3", "/queue/a->b"] {
            assert!(!is_foreign_pattern(name), "{name}");
        }
    }
}
