//! Tracks the local subscriptions below the filters that a bridge watches, so that the bridge subscribes to
//! no more than that at its central broker.
//!
//! Each watched filter has the filters that its messages are wanted by, each with the number of
//! subscriptions. Beyond [`WANTED_MAX`] of them only the subscriptions are counted; the filters are collected
//! anew once few are left. The bridge learns of a change when it has asked, so at most one report is in
//! progress. Subscriptions of bridges count for nothing.
//!
//! Bounds: [`WANTED_MAX`] filters for each watched one, of which a bridge has as many as it has rules.

use std::collections::BTreeMap;

use tidegate_model::{BrokerConfig, ClientEvent, ConnId, SessionKey, Wall, topic};

use crate::state::journal::CommitPoint;
use crate::state::session::Session;
use crate::state::session::table::Sessions;
use crate::state::topics::without_share;

/// The most distinct filters that are tracked below one watched filter.
const WANTED_MAX: usize = 64;

/// The local subscriptions below the watched filters of all bridges.
#[derive(Debug, Default)]
pub(crate) struct SubscriptionDemand {
    watchers: Vec<Watcher>,
}

#[derive(Debug)]
struct Watcher {
    session: SessionKey,
    conn: ConnId,
    watched: Vec<Watched>,
    /// Whether the bridge waits for a report.
    is_asking: bool,
    /// Whether the wanted filters have changed since the last report.
    has_changed: bool,
    /// Whether the bridge has been told that a changed report will follow.
    is_announced: bool,
    /// The number of reports sent so far.
    reports: u64,
    /// When the unreported subscriptions are durable and acknowledged. By then they have got the local
    /// retained values.
    after: CommitPoint,
}

#[derive(Debug)]
struct Watched {
    filter: Box<str>,
    wanted: Wanted,
}

#[derive(Debug)]
enum Wanted {
    /// The wanted filters, each with its number of subscriptions.
    Few(BTreeMap<Box<str>, usize>),
    /// Only the number of subscriptions, since there are too many filters.
    Many(usize),
    /// The filters are few again, and must be collected from the sessions.
    Unknown,
}

impl Watched {
    /// Counts a new subscription. Returns whether the report for the bridge has changed.
    fn add(&mut self, filter: &str) -> bool {
        let Some(both) = topic::intersection(&self.filter, filter) else { return false };
        let filters = match &mut self.wanted {
            Wanted::Unknown => return false,
            Wanted::Many(subscriptions) => {
                *subscriptions += 1;
                return false;
            }
            Wanted::Few(filters) => filters,
        };
        let subscriptions = filters.entry(both.into()).or_default();
        *subscriptions += 1;
        let has_changed = *subscriptions == 1;
        if filters.len() > WANTED_MAX {
            self.wanted = Wanted::Many(filters.values().sum());
        }
        has_changed
    }

    /// Counts a removed subscription. Returns whether the report for the bridge has changed.
    fn remove(&mut self, filter: &str) -> bool {
        let Some(both) = topic::intersection(&self.filter, filter) else { return false };
        match &mut self.wanted {
            Wanted::Unknown => false,
            Wanted::Many(subscriptions) => {
                debug_assert!(
                    *subscriptions > WANTED_MAX / 2,
                    "few filters are listed, and not only counted"
                );
                *subscriptions = subscriptions.saturating_sub(1);
                // List the filters again only at half of the bound, so that one subscription more or less does
                // not change the report each time.
                let are_few = *subscriptions <= WANTED_MAX / 2;
                if are_few {
                    self.wanted = Wanted::Unknown;
                }
                are_few
            }
            Wanted::Few(filters) => {
                let Some(subscriptions) = filters.get_mut(&*both) else { return false };
                *subscriptions -= 1;
                let is_last = *subscriptions == 0;
                if is_last {
                    filters.remove(&*both);
                }
                is_last
            }
        }
    }

    /// The wanted filters to report to the bridge. `None` if there are too many to list.
    fn wanted_filters(&self) -> Option<Box<[Box<str>]>> {
        match &self.wanted {
            Wanted::Few(filters) => Some(filters.keys().cloned().collect()),
            Wanted::Many(_) | Wanted::Unknown => None,
        }
    }
}

impl SubscriptionDemand {
    /// A bridge asks which filters below `filters` are wanted. The first report of a connection is due at
    /// once, each other one when there is news.
    pub(super) fn watch(
        &mut self,
        key: SessionKey,
        filters: &[Box<str>],
        sessions: &Sessions,
        limits: &BrokerConfig,
    ) {
        let Some(conn) = sessions[key].conn() else { return };
        match self.watchers.iter_mut().find(|watcher| watcher.conn == conn) {
            Some(watcher) => watcher.is_asking = true,
            None => self.watchers.push(Watcher {
                session: key,
                conn,
                watched: filters.iter().map(|filter| collect_demand(filter, sessions, limits)).collect(),
                is_asking: true,
                has_changed: true,
                is_announced: false,
                reports: 0,
                after: CommitPoint::PAST,
            }),
        }
    }

    pub(crate) fn add_subscription(&mut self, session: &Session, subscription: &str) {
        self.count(session, |watched| watched.add(without_share(subscription)));
    }

    pub(crate) fn remove_subscription(&mut self, session: &Session, subscription: &str) {
        self.count(session, |watched| watched.remove(without_share(subscription)));
    }

    fn count(&mut self, session: &Session, has_changed: impl Fn(&mut Watched) -> bool) {
        if session.kind().is_bridge() {
            return;
        }
        for watcher in &mut self.watchers {
            for watched in &mut watcher.watched {
                watcher.has_changed |= has_changed(watched);
            }
        }
    }

    /// Tells bridges at once that new subscriptions have changed what they watch. The report itself may wait
    /// for the bridge or for the store, and later messages would overtake it.
    pub(crate) fn announce(&mut self, sessions: &Sessions, now: Wall) -> Vec<(ConnId, ClientEvent)> {
        let mut events = Vec::new();
        for watcher in self.watchers.iter_mut().filter(|watcher| watcher.has_changed && !watcher.is_announced)
        {
            if sessions.of_conn(watcher.conn) != Some(watcher.session) {
                continue;
            }
            watcher.is_announced = true;
            let link_sessions = sessions.all_of_link(sessions[watcher.session].client_id());
            for conn in link_sessions.filter_map(|key| sessions[key].conn()) {
                let event = ClientEvent::WantedChanged { response_number: watcher.reports + 1, at: now };
                events.push((conn, event));
            }
        }
        events
    }

    /// The reports for the bridges that have asked and have news, each with the commit point that it waits for. The
    /// changes since the last call are durable at `after`.
    pub(super) fn take_reports(
        &mut self,
        after: CommitPoint,
        sessions: &Sessions,
        limits: &BrokerConfig,
    ) -> Vec<(SessionKey, CommitPoint, ClientEvent)> {
        self.watchers.retain(|watcher| sessions.of_conn(watcher.conn) == Some(watcher.session));
        let mut reports = Vec::new();
        for watcher in self.watchers.iter_mut().filter(|watcher| watcher.has_changed) {
            watcher.after = watcher.after.and(after);
            if !watcher.is_asking {
                continue;
            }
            watcher.is_asking = false;
            watcher.has_changed = false;
            watcher.is_announced = false;
            watcher.reports += 1;
            for watched in &mut watcher.watched {
                if matches!(watched.wanted, Wanted::Unknown) {
                    *watched = collect_demand(&watched.filter, sessions, limits);
                }
            }
            let filters = watcher.watched.iter().map(Watched::wanted_filters).collect();
            let after = std::mem::replace(&mut watcher.after, CommitPoint::PAST);
            reports.push((watcher.session, after, ClientEvent::Wanted { filters }));
        }
        reports
    }

    /// Compares what is counted with a full scan.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check(&self, sessions: &Sessions, limits: &BrokerConfig) {
        for watched in self.watchers.iter().flat_map(|watcher| &watcher.watched) {
            let filter = &watched.filter;
            match (&watched.wanted, &collect_demand(filter, sessions, limits).wanted) {
                (Wanted::Few(counted), Wanted::Few(found)) => assert_eq!(counted, found, "{filter}"),
                (Wanted::Many(counted), Wanted::Many(found)) => assert_eq!(counted, found, "{filter}"),
                (Wanted::Many(counted), Wanted::Few(found)) => {
                    assert_eq!(*counted, found.values().sum::<usize>(), "{filter}")
                }
                (Wanted::Few(_), _) => panic!("too many filters are wanted below {filter}"),
                (Wanted::Unknown, _) | (_, Wanted::Unknown) => {}
            }
        }
    }
}

/// Collects the demand below `filter` from the subscriptions of clients and the bindings of named queues.
fn collect_demand(filter: &str, sessions: &Sessions, limits: &BrokerConfig) -> Watched {
    let mut watched = Watched { filter: filter.into(), wanted: Wanted::Few(BTreeMap::new()) };
    let clients = sessions.iter().filter(|(_, session)| !session.kind().is_bridge());
    let subscribed =
        clients.flat_map(|(_, session)| session.subscriptions().keys()).map(|one| without_share(one));
    let bound = limits.queue_defs.iter().flat_map(|def| &def.bind).map(|filter| &**filter);
    for filter in subscribed.chain(bound) {
        watched.add(filter);
    }
    watched
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_and_the_last_subscription_to_a_filter_change_the_answer() {
        let mut watched = collect_demand("cmd/#", &Sessions::default(), &BrokerConfig::default());
        assert_eq!(["+/a", "cmd/a", "other"].map(|filter| watched.add(filter)), [true, false, false]);
        assert_eq!(watched.wanted_filters(), Some(["cmd/a".into()].into()));
        assert_eq!(["cmd/a", "+/a"].map(|filter| watched.remove(filter)), [false, true]);
    }

    #[test]
    fn filters_beyond_the_bound_are_not_named() {
        let mut watched = collect_demand("#", &Sessions::default(), &BrokerConfig::default());
        assert!((0..=WANTED_MAX).all(|n| watched.add(&n.to_string())));
        assert_eq!(watched.wanted_filters(), None);
        assert!(!watched.remove("0"), "one less changes nothing");
    }
}
