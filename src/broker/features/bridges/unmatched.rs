//! Messages that wait for an `out` rule that was removed.
//!
//! They were acknowledged, so they stay in their queue until the rule is back or an operator moves or purges
//! them; nothing is copied or written. The bridge forwards what is behind them. The session's saved state lists
//! the removed filters, so that a restart knows too, and only a queue with such a list compares its messages with
//! the rules. They are counted in the background, a page at a time, whether or not the central broker is online.
//!
//! Bounds: `FILTERS_MAX` filters in a list, one timer for each queue that is being counted.
//!
//! A queue of their own would cost a write for each message, fail on a full disk, and lose their order when
//! the rule is back.

use std::collections::BTreeSet;

use tidegate_model::api::SavedStateKind;
use tidegate_model::status::RemovedRuleBacklog;
use tidegate_model::{Now, Priority, Seq, SessionKey, SharedSort, topic};

use super::{BridgeServices, LinkSessionConfig};
use crate::core::{Dispatcher, Timer};
use crate::features::page_reader::PageReader;
use crate::state::placement::bridge_name;
use crate::state::queue::unmatched::OutFilters;
use crate::state::queue::{QueueOwner, QueueRef};
use crate::state::session::queues::SessionQueues;

/// The most removed filters that are recorded for a queue.
const FILTERS_MAX: usize = 1024;
/// Pause between two steps of a count, in milliseconds: operators' searches get their turn in it.
const STEP_MILLIS: u64 = 2;
/// Pause while the next messages are in a backlog file that is not in use, in milliseconds.
const FILE_UNAVAILABLE_MILLIS: u64 = 10_000;

impl BridgeServices {
    /// The status of the bridge's messages that wait for a removed rule. `None` if there are none.
    pub(super) fn unmatched(&self, bridge: &str, tables: SessionQueues<'_>) -> Option<RemovedRuleBacklog> {
        let mut sum = None;
        let saved = self
            .saved_state
            .all(SavedStateKind::RemovedOutFilters)
            .filter(|(id, _)| bridge_name(id) == Some(bridge));
        let saved = saved.filter_map(|(id, filters)| Some((tables.sessions.of_client(id)?, filters)));
        for (key, filters) in saved.filter(|(key, _)| has_unmatched(tables, *key)) {
            let sum: &mut RemovedRuleBacklog = sum.get_or_insert_default();
            sum.filters.extend(filters);
            sum.filters.shared_sort();
            sum.filters.dedup();
            sum.messages += tables.of(key).map(|queue| queue.messages_unmatched()).sum::<u64>();
            sum.at_least |= tables.of(key).any(|queue| queue.uncounted().is_some());
        }
        sum
    }

    /// The filters under which messages may have joined the session's queues, and that none of `filters`
    /// covers.
    pub(super) fn removed_filters(
        &self,
        key: SessionKey,
        filters: &[Box<str>],
        tables: SessionQueues<'_>,
    ) -> Vec<String> {
        let session = tables.session(key);
        // Take the filters of all the link's sessions: a rule with a new priority has left messages in its old queue.
        let of_link = tables.sessions.all_of_link(link_of(session.client_id()));
        let subscribed = of_link.flat_map(|other| tables.session(other).subscriptions().keys());
        let mut removed: BTreeSet<String> = subscribed.map(ToString::to_string).collect();
        let is_known_clear = tables.own(key).out_filters().is_some() && !has_unmatched(tables, key);
        if !is_known_clear {
            removed.extend(self.saved_state.of(SavedStateKind::RemovedOutFilters, session.client_id()));
        }
        let matters =
            |old: &String| tables.has_backlog(key) && !filters.iter().any(|new| topic::covers(new, old));
        removed.into_iter().filter(matters).take(FILTERS_MAX).collect()
    }

    /// One step of counting the unmatched messages of a stored queue.
    pub(crate) fn count_unmatched(
        &mut self,
        dispatcher: &mut Dispatcher,
        reader: &mut PageReader,
        counted: QueueRef,
        now: Now,
    ) {
        let Some(queue) = dispatcher.view().queues.current(counted) else { return };
        let Some(range) = queue.uncounted() else {
            dispatcher.count_unmatched(counted.key, &[], Seq::MAX);
            // Forget the removed rules if nothing waits for them, so that the next start need not count again.
            if let QueueOwner::Session(key) = dispatcher.view().queues[counted.key].owner()
                && !has_unmatched(dispatcher.session_queues(), key)
            {
                let client_id = dispatcher.view().sessions[key].client_id().clone();
                self.saved_state.renew(
                    SavedStateKind::RemovedOutFilters,
                    &client_id,
                    &[],
                    &mut dispatcher.journal,
                );
                dispatcher.set_out_filters(key, None, now);
            }
            return;
        };
        let pause = match reader.stored_part(dispatcher, counted.key, range, None, now) {
            Some(part) if part.is_unavailable => FILE_UNAVAILABLE_MILLIS,
            Some(part) => {
                dispatcher.count_unmatched(counted.key, &part.entries, part.next);
                STEP_MILLIS
            }
            None => STEP_MILLIS,
        };
        dispatcher.timers.set(now.mono.plus_millis(pause), Timer::CountUnmatched(counted));
    }
}

/// Whether a queue of the session has, or may have, messages for a removed rule.
pub(super) fn has_unmatched(tables: SessionQueues<'_>, key: SessionKey) -> bool {
    tables.of(key).any(|queue| queue.unmatched_range().is_some())
}

fn link_of(client_id: &str) -> &str {
    Priority::split(client_id).map_or(client_id, |(link, _)| link)
}

/// The filters of all queues of the session's link. `None`: the link is not configured.
pub(super) fn out_filters(sessions: &[LinkSessionConfig], client_id: &str) -> Option<OutFilters> {
    let mut own =
        sessions.iter().filter(|session| link_of(&session.client_id) == link_of(client_id)).peekable();
    own.peek()?;
    let filters: BTreeSet<_> = own.flat_map(|session| &session.filters).map(|asked| &asked.filter).collect();
    Some(filters.into_iter().cloned().collect())
}
