//! What an operator should know about the central broker: warnings, and the filters that it rejects.
//!
//! The status shows those of the last connection whose login was accepted. Each is logged once, and not again
//! while every connection repeats it. Bound: [`WARNINGS_MAX`] warnings for each connection.

use std::collections::BTreeMap;

use super::{LinkNotice, LinkOutbox};
use crate::requests::WARNINGS_MAX;
use crate::status::LinkSnapshot;

#[derive(Debug, Default)]
struct ConnectionWarnings {
    texts: Vec<String>,
    /// The filters that the central broker has rejected, each with its reason.
    rejected_filters: BTreeMap<String, String>,
}

#[derive(Debug, Default)]
pub(super) struct LinkWarnings {
    current: ConnectionWarnings,
    /// Whether the login of the current connection was accepted.
    is_accepted: bool,
    /// The warnings for operators and the rejected filters of the previous connection whose login was accepted.
    previous: ConnectionWarnings,
}

impl LinkWarnings {
    pub(super) fn report(&self, snapshot: &mut LinkSnapshot) {
        let shown = if self.is_accepted { &self.current } else { &self.previous };
        if !shown.rejected_filters.keys().eq(&snapshot.refused_filters) {
            snapshot.refused_filters = shown.rejected_filters.keys().cloned().collect();
        }
        if shown.texts != snapshot.remarks {
            snapshot.remarks.clone_from(&shown.texts);
        }
    }
}

impl LinkOutbox {
    /// Adds a warning for operators to the status, once for each connection. It is logged too, unless the
    /// previous connection had the same warning.
    pub(in crate::link) fn warn(&mut self, text: &str) {
        self.warn_with_topic(text, None);
    }

    /// As [`warn`](Self::warn), for a warning that a message on `topic` has caused. The log names that topic.
    pub(in crate::link) fn warn_with_topic(&mut self, text: &str, topic: Option<&str>) {
        let LinkWarnings { current, previous, .. } = &mut self.warnings;
        let has_it = |of: &ConnectionWarnings| of.texts.iter().any(|known| known == text);
        if current.texts.len() >= WARNINGS_MAX || has_it(current) {
            return;
        }
        current.texts.push(text.to_owned());
        if !has_it(previous) {
            let first =
                topic.map(|first| format!(". The first topic: {}", tidegate_model::text::topic(first)));
            self.notice(LinkNotice::Warning(text.to_owned() + &first.unwrap_or_default()));
        }
    }

    pub(in crate::link) fn end_warning(&mut self, text: &str) {
        self.warnings.current.texts.retain(|known| known != text);
    }

    pub(in crate::link) fn filter_rejected(&mut self, filter: String, why: String) {
        self.counters.subscribe_refused += 1;
        let has_it = |of: &ConnectionWarnings| of.rejected_filters.get(&filter) == Some(&why);
        if !has_it(&self.warnings.previous) && !has_it(&self.warnings.current) {
            self.notice(LinkNotice::FilterRejected { filter: filter.clone(), why: why.clone() });
        }
        self.warnings.current.rejected_filters.insert(filter, why);
    }

    pub(in crate::link) fn filter_granted(&mut self, filter: &str) {
        self.warnings.current.rejected_filters.remove(filter);
        self.notice(LinkNotice::Warning(format!(
            "the central broker now accepts the subscription to {filter}"
        )));
    }

    /// The number of filters that the central broker has rejected on this connection.
    pub(in crate::link) fn rejected_filters(&self) -> usize {
        self.warnings.current.rejected_filters.len()
    }

    pub(in crate::link) fn login_accepted(&mut self) {
        self.counters.connects += 1;
        self.acked_at_login = self.counters.acked;
        self.warnings.is_accepted = true;
    }

    pub(in crate::link) fn connection_ended(&mut self) {
        let ended = std::mem::take(&mut self.warnings.current);
        if std::mem::take(&mut self.warnings.is_accepted) {
            self.warnings.previous = ended;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_login_leaves_the_remarks_of_the_last_connection_in_the_status() {
        let mut outbox = LinkOutbox::default();
        let mut snapshot = LinkSnapshot::default();
        outbox.login_accepted();
        for n in 0..2 * WARNINGS_MAX {
            outbox.warn(&n.to_string());
        }
        outbox.connection_ended();
        outbox.warn("of a failed login");
        outbox.connection_ended();
        outbox.warnings.report(&mut snapshot);
        assert_eq!((snapshot.remarks.len(), snapshot.remarks[0].as_str()), (WARNINGS_MAX, "0"));
    }
}
