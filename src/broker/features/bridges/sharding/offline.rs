//! Links that reach no central broker while others of the same bridge do. What waits for them must not hold
//! up everything else for ever. A link that is up, and gets none of its messages acknowledged, counts as one
//! of them after the same time: a last message that the central broker rejects may wait for a later one.
//!
//! Each link publishes whether it is up as a retained message below `$SYS`, which is never stored.
//! When no link of the bridge is up, nothing could leave anyway,
//! and nobody counts as offline.

use std::collections::BTreeMap;

use tidegate_model::{Mono, Now, Priority, SessionKey, Wall};

use super::ShardedBridge;
use crate::state::retained::RetainedMessages;
use crate::state::session::queues::SessionQueues;
use crate::state::session::table::Sessions;

/// The offline links for which messages wait.
#[derive(Clone, Debug, Default)]
pub(super) struct OfflineLinks {
    /// Whether a link is offline that may soon reconnect or fail over.
    pub(super) has_some: bool,
    /// The sessions of links that were offline for so long that nobody waits for them.
    pub(super) failed_over: Vec<SessionKey>,
    /// The milliseconds for which each link was offline while another was up, or up without an
    /// acknowledgement. Outages add up, since an uplink may break again and again.
    waited: BTreeMap<SessionKey, u64>,
    checked_at: Option<Mono>,
}

impl OfflineLinks {
    /// Resets the waiting time of the link whose session `key` has settled a message.
    pub(super) fn on_progress(&mut self, key: SessionKey, sessions: &Sessions) {
        let link_of = |key: SessionKey| Some(Priority::split(sessions.get(key)?.client_id())?.0);
        self.waited.retain(|other, _| link_of(*other) != link_of(key));
    }
}

impl ShardedBridge {
    pub(super) fn find_offline(
        &self,
        tables: SessionQueues<'_>,
        retained: &RetainedMessages,
        now: Now,
    ) -> OfflineLinks {
        let mut offline = OfflineLinks { checked_at: Some(now.mono), ..OfflineLinks::default() };
        let pause = self.offline.checked_at.map_or(0, |at| now.mono.millis_since(at));
        let state_of = |key: &SessionKey| retained.link_state(tables.session(*key).client_id());
        let up = self.members.iter().filter_map(state_of).filter(|(is_up, _)| *is_up);
        let first_up_since = up.map(|(_, since)| since).min();
        for key in self.members.iter().filter(|key| tables.has_backlog(**key)) {
            let Some((is_up, since)) = state_of(key) else { continue };
            if is_up && tables.own(*key).unsettled() == 0 {
                continue;
            }
            let before = self.offline.waited.get(key).copied().unwrap_or(0);
            // Count the link's downtime only from when another link was up.
            let down_millis =
                |up_since: Wall| if is_up { 0 } else { now.wall.millis_since(since.max(up_since)) };
            let millis = first_up_since.map(|up_since| down_millis(up_since).max(before + pause));
            offline.waited.insert(*key, millis.unwrap_or(before));
            match millis {
                Some(millis) if millis < self.wanted.failover_millis => offline.has_some |= !is_up,
                Some(_) => offline.failed_over.push(*key),
                None => {}
            }
        }
        offline
    }
}
