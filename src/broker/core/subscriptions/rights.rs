//! Applies what [`access`](super::access) decides to sessions and their queues.

use tidegate_access::policy::AccessRules;
use tidegate_model::topic::Filter;
use tidegate_model::{DropCause, Now, Outflow, QueueKey, SessionKey, SharedSort};

use super::access::AccessControl;
use crate::core::Dispatcher;

impl Dispatcher {
    /// Puts new access rules into force, and recomputes the rights of every session.
    pub(crate) fn set_access(&mut self, rules: AccessRules) {
        // Compare the ACLs once, and not for each session, since that reads every rule.
        let is_same_acl = self.access.rules().rules == rules.rules;
        self.access = AccessControl::new(rules);
        let keys: Vec<SessionKey> = self.sessions.iter().map(|(key, _)| key).collect();
        for key in keys {
            if is_same_acl && self.sessions[key].keep_rights(self.access.rules().rules.as_ref()) {
                continue;
            }
            let has_backlog = self.session_queues().has_backlog(key);
            self.access.refresh(&mut self.sessions[key], has_backlog, &self.groups, &self.limits);
        }
    }

    /// Resumes the deliveries of all named queues and shared subscriptions after a change of the ACL, which
    /// may allow members to read again.
    pub(crate) fn pump_all_groups(&mut self, now: Now) {
        let sessions = self.sessions.by_client().values();
        let mut groups: Vec<_> = sessions.flat_map(|key| self.sessions[*key].groups()).copied().collect();
        groups.shared_sort();
        groups.dedup();
        for group in groups {
            self.pump_any_group(group, now);
        }
    }

    /// Whether the ACL lets the session's client subscribe to `filter`. If only some of its topics are
    /// readable, each later delivery is checked. `competing`: the filter is a shared subscription or a named
    /// queue.
    pub(crate) fn may_subscribe_to(&mut self, key: SessionKey, filter: &Filter, competing: bool) -> bool {
        let session = &mut self.sessions[key];
        let Some(rights) = session.rights() else { return true };
        if !rights.subscribe(&filter.filter, competing).allowed {
            self.stats.denied_subscribes += 1;
            return false;
        }
        if !competing && !rights.reads_all(&filter.filter) {
            session.start_filtering();
        }
        true
    }

    /// Drops the first message of a session's queue, which the ACL no longer lets its client read.
    pub(in crate::core) fn drop_denied(&mut self, key: QueueKey) {
        let denied = Outflow::Dropped(DropCause::Denied);
        if let Some((_, left)) = self.queues[key].discard(&mut self.budget, denied, |_| true) {
            self.exit(key, left);
        }
    }

    /// As [`drop_denied`](Self::drop_denied) for the session's own queue, whose first message may await a resend.
    pub(in crate::core) fn drop_denied_front(&mut self, key: SessionKey) {
        let own = self.sessions[key].queue();
        if let Some(front) = self.queues[own].front() {
            self.sessions[key].cancel_resend(front.seq, &mut self.journal);
        }
        self.drop_denied(own);
    }
}
