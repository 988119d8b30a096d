//! The read-only view of the core, from which every report is made.
//!
//! A question that needs several tables is a method of the view, in the file of its subject.

use std::sync::Arc;

use tidegate_model::{BrokerConfig, Calendar};

use super::Dispatcher;
use super::bridges::ledgers::BridgeLedgers;
use super::classes::DurabilityClasses;
use super::named::delays::RedeliveryDelays;
use super::named::rereads::RereadSchedule;
use super::named::throttle::ThrottledGroups;
use super::observe::blockages::QueueBlockages;
use super::observe::stats::BrokerStats;
use super::publish::flow_control::FlowControl;
use super::queues::owners::QueueOwnerView;
use super::space::DiskSpace;
use super::subscriptions::access::AccessControl;
use crate::state::delivery_reports::DeliveryReports;
use crate::state::journal::Journal;
use crate::state::placement::ShardPlacements;
use crate::state::pools::Pools;
use crate::state::queue::cache::MemoryBudget;
use crate::state::queue::group::Group;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;
use crate::state::retained::RetainedMessages;
use crate::state::router::Router;
use crate::state::session::Session;
use crate::state::session::queues::SessionQueues;
use crate::state::session::table::Sessions;

/// What anybody may read of the [`Dispatcher`].
#[derive(Clone, Copy)]
pub(crate) struct CoreView<'a> {
    pub(crate) limits: &'a BrokerConfig,
    pub(crate) calendar: &'a Arc<Calendar>,
    pub(crate) sessions: &'a Sessions,
    pub(crate) groups: &'a Groups,
    pub(crate) queues: &'a Queues,
    pub(crate) router: &'a Router,
    pub(crate) retained: &'a RetainedMessages,
    pub(crate) journal: &'a Journal,
    pub(crate) stats: &'a BrokerStats,
    pub(crate) pools: &'a Pools,
    pub(crate) access: &'a AccessControl,
    pub(crate) disk: &'a DiskSpace,
    pub(crate) budget: &'a MemoryBudget,
    pub(crate) delays: &'a RedeliveryDelays,
    pub(crate) flow: &'a FlowControl,
    pub(crate) reports: &'a DeliveryReports,
    pub(crate) ledgers: &'a BridgeLedgers,
    /// The number of subscriptions and consumers of all sessions.
    pub(crate) subscriptions: usize,
    pub(super) classes: &'a DurabilityClasses,
    pub(super) placements: &'a ShardPlacements,
    pub(super) rereads: &'a RereadSchedule,
    pub(super) throttle: &'a ThrottledGroups,
    pub(super) blockages: &'a QueueBlockages,
}

impl Dispatcher {
    /// The view of the core. It is always inlined, so that reading one field through it costs nothing.
    #[inline(always)]
    pub(crate) fn view(&self) -> CoreView<'_> {
        CoreView {
            limits: &self.limits,
            calendar: &self.calendar,
            sessions: &self.sessions,
            groups: &self.groups,
            queues: &self.queues,
            router: &self.router,
            retained: &self.retained,
            journal: &self.journal,
            stats: &self.stats,
            pools: &self.pools,
            access: &self.access,
            disk: &self.disk,
            budget: &self.budget,
            delays: &self.delays,
            flow: &self.flow,
            reports: &self.reports,
            ledgers: &self.ledgers,
            subscriptions: self.subscriptions,
            classes: &self.classes,
            placements: &self.placements,
            rereads: &self.rereads,
            throttle: &self.throttle,
            blockages: &self.blockages,
        }
    }
}

impl<'a> CoreView<'a> {
    #[inline]
    pub(crate) fn owners(self) -> QueueOwnerView<'a> {
        QueueOwnerView::new(self.sessions, self.groups)
    }

    #[inline]
    pub(crate) fn session_queues(self) -> SessionQueues<'a> {
        SessionQueues { sessions: self.sessions, groups: self.groups, queues: self.queues }
    }

    /// The session of a client, if it has one.
    pub(crate) fn session_of(self, client_id: &str) -> Option<&'a Session> {
        self.sessions.of_client(client_id).map(|key| &self.sessions[key])
    }

    /// The named queue or shared subscription with this topic, if it exists.
    pub(crate) fn group_named(self, name: &str) -> Option<&'a Group> {
        self.groups.by_name().get(name).map(|key| &self.groups[*key])
    }
}
