//! Links that reach no central broker while others of the same bridge do. What waits for them must not hold
//! up everything else for ever. A link that is up, and gets none of its messages acknowledged, counts as one
//! of them after the same time: a last message that the central broker rejects may wait for a later one.
//!
//! Each link says on a topic of its own whether it is up, and the broker keeps the last word. It is of this
//! run: what is below `$SYS` is never stored. When no link of the bridge is up, nothing could leave anyway,
//! and nobody counts as offline.

use std::collections::BTreeMap;

use tidegate_model::api::table::SessionKey;
use tidegate_model::link::priority::Priority;
use tidegate_model::link::{LINK_PREFIX, state_topic};
use tidegate_model::time::{Mono, Now, Wall};

use super::ShardedBridge;
use crate::dispatch::Dispatcher;

/// What is offline for which messages wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Offline {
    /// A link that may come back, or reach another broker, soon.
    pub(super) has_some: bool,
    /// The sessions of links that were offline for so long that nobody waits for them.
    pub(super) failed_over: Vec<SessionKey>,
    /// For so long each link was offline while another one was up, or up without an acknowledgement, all
    /// times together: an uplink may break again and again.
    waited: BTreeMap<SessionKey, u64>,
    checked_at: Option<Mono>,
}

impl Offline {
    /// The link of this session has settled a message.
    pub(super) fn note_progress(&mut self, dispatcher: &Dispatcher, key: SessionKey) {
        let link_of = |key: SessionKey| Some(Priority::split(&dispatcher.sessions.get(key)?.client_id)?.0);
        self.waited.retain(|other, _| link_of(*other) != link_of(key));
    }
}

/// Looks who is offline now.
pub(super) fn find_offline(dispatcher: &Dispatcher, sharded: &ShardedBridge, now: Now) -> Offline {
    let mut offline = Offline { checked_at: Some(now.mono), ..Offline::default() };
    let pause = sharded.offline.checked_at.map_or(0, |at| now.mono.millis_since(at));
    for key in sharded.members.iter().filter(|key| dispatcher.has_backlog(**key)) {
        let Some((is_up, _)) = link_state(dispatcher, *key) else { continue };
        if is_up && dispatcher.queues[dispatcher.sessions[*key].queue].unsettled() == 0 {
            continue;
        }
        let before = sharded.offline.waited.get(key).copied().unwrap_or(0);
        let millis = if is_up { Some(0) } else { offline_millis(dispatcher, sharded, *key, now) };
        let millis = millis.map(|millis| millis.max(before + pause));
        offline.waited.insert(*key, millis.unwrap_or(before));
        match millis {
            Some(millis) if millis < sharded.wanted.failover_millis => offline.has_some |= !is_up,
            Some(_) => offline.failed_over.push(*key),
            None => {}
        }
    }
    offline
}

/// For so long the session's link has been down while another one of the bridge was up. `None`: it is up,
/// or no other one is.
fn offline_millis(
    dispatcher: &Dispatcher,
    sharded: &ShardedBridge,
    key: SessionKey,
    now: Now,
) -> Option<u64> {
    let (false, down_since) = link_state(dispatcher, key)? else { return None };
    let states = sharded.members.iter().filter_map(|other| link_state(dispatcher, *other));
    let up_since = states.filter(|(is_up, _)| *is_up).map(|(_, since)| since).min()?;
    Some(now.wall.millis_since(down_since.max(up_since)))
}

/// Whether the session's link is up, and since when. `None`: it has not said.
fn link_state(dispatcher: &Dispatcher, key: SessionKey) -> Option<(bool, Wall)> {
    let (link, _) = Priority::split(&dispatcher.sessions[key].client_id)?;
    let said = dispatcher.retained_values().get(&state_topic(link.strip_prefix(LINK_PREFIX)?))?;
    Some((said.payload() == b"1", said.published()))
}
