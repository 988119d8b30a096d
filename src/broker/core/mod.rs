//! The path of a message: routing, admission, queues, delivery and acknowledgement.
//!
//! The [`Dispatcher`] owns sessions, queues, subscriptions, retained messages and the journal. It calls none
//! of the parts that borrow it. What must happen elsewhere, such as closing a connection, is a return value.
//!
//! Its methods are the steps that change these tables. Reports and other questions are methods of [`CoreView`], or of
//! the [planner](publish::plan). A part that needs few steps gets a [port](ports) in place of the dispatcher.
//!
//! Start with [`publish`], then [`deliver`] and [`acks`](deliver::acks).
//!
//! A feature that a message does not use should cost it one comparison. So the condition is inlined, and the
//! work behind it is a function with `#[inline(never)]`. Otherwise the compiler joins the two, and every
//! message pays for a call.

mod batches;
pub(crate) mod bridges;
#[cfg(any(test, feature = "simulation"))]
mod check;
pub(crate) mod classes;
pub(crate) mod deliver;
pub(crate) mod effects;
pub(crate) mod named;
pub(crate) mod observe;
pub(crate) mod ports;
pub(crate) mod publish;
pub(crate) mod queues;
pub(crate) mod reports;
pub(crate) mod restore;
pub(crate) mod retained;
pub(crate) mod sessions;
pub(crate) mod space;
pub(crate) mod subscriptions;
pub(crate) mod timers;
mod transactions;
mod view;

use std::sync::Arc;

use tidegate_model::memory::Charge;
use tidegate_model::{BrokerConfig, Calendar};

use crate::state::ack_delay::AckDelay;
use crate::state::delivery_reports::DeliveryReports;
use crate::state::journal::Journal;
use crate::state::placement::ShardPlacements;
use crate::state::pools::{Pools, route_cache_bytes};
use crate::state::queue::cache::MemoryBudget;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;
use crate::state::retained::RetainedMessages;
use crate::state::router::{ROUTE_CACHE_TOPICS_MAX, Router};
use crate::state::session::table::Sessions;
use bridges::alarms::AlarmWatches;
use bridges::ids::MessageIdGenerator;
use bridges::ledgers::BridgeLedgers;
use classes::DurabilityClasses;
use effects::Effect;
use named::delays::RedeliveryDelays;
use named::rereads::RereadSchedule;
use named::throttle::ThrottledGroups;
use observe::TrafficObserver;
use observe::blockages::QueueBlockages;
use observe::stats::BrokerStats;
use publish::PlannedCopy;
use publish::flow_control::FlowControl;
use publish::qos0_order::Qos0Ordering;
use queues::owners::QueueOwnerView;
use queues::paging::loads::PageLoads;
use space::DiskSpace;
use subscriptions::access::AccessControl;
pub(crate) use timers::{Timer, Timers};
pub(crate) use view::CoreView;

/// Moves messages from publishers to consumers. Only its own steps change the private fields.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    pub(crate) limits: BrokerConfig,
    pub(crate) sessions: Sessions,
    pub(crate) queues: Queues,
    pub(crate) groups: Groups,
    pub(crate) journal: Journal,
    pub(crate) calendar: Arc<Calendar>,
    pub(crate) timers: Timers,
    pub(crate) effects: Vec<Effect>,
    pub(crate) stats: BrokerStats,
    pub(crate) observer: TrafficObserver,

    router: Router,
    retained: RetainedMessages,
    pools: Pools,
    /// The number of subscriptions and consumers of all sessions.
    subscriptions: usize,
    /// The memory of the subscriptions in the sessions. The router counts its own.
    subscription_bytes: Charge,
    throttle: ThrottledGroups,
    delays: RedeliveryDelays,
    rereads: RereadSchedule,
    placements: ShardPlacements,
    budget: MemoryBudget,
    disk: DiskSpace,
    flow: FlowControl,
    classes: DurabilityClasses,
    ack_delay: AckDelay,
    access: AccessControl,
    /// The copies of the message being published. Empty between messages, and kept for its allocation.
    plan: Vec<PlannedCopy>,
    qos0_order: Qos0Ordering,
    loads: PageLoads,
    ids: MessageIdGenerator,
    ledgers: BridgeLedgers,
    alarm_watches: AlarmWatches,
    blockages: QueueBlockages,
    reports: DeliveryReports,
}

impl Dispatcher {
    pub(crate) fn new(limits: BrokerConfig, seed: u64) -> Self {
        let pools = Pools::new(&limits);
        let cache_bytes = route_cache_bytes(&limits);
        let mut router = Router::with_cache(ROUTE_CACHE_TOPICS_MAX.min(cache_bytes / 256), cache_bytes);
        router.charge_to(&pools.subscriptions);
        router.set_rules(limits.topic_rules.iter().map(|rule| &*rule.filter));
        Self {
            sessions: Sessions::default(),
            queues: Queues::default(),
            groups: Groups::new(&pools.subscriptions),
            router,
            subscriptions: 0,
            subscription_bytes: pools.subscriptions.charge(),
            throttle: ThrottledGroups::default(),
            delays: RedeliveryDelays::default(),
            rereads: RereadSchedule::default(),
            retained: RetainedMessages::new(&limits),
            placements: ShardPlacements::default(),
            budget: MemoryBudget::with_overshoot(
                limits.queue_memory_bytes_max,
                limits.overshoot_bytes_high(),
            ),
            disk: DiskSpace::new(&limits),

            flow: FlowControl::new(&limits),
            classes: DurabilityClasses::new(&limits),
            journal: Journal::new(limits.store_linger_millis, limits.pending_acks_bytes_high()),
            ack_delay: AckDelay::default(),
            calendar: Arc::default(),
            timers: Timers::default(),
            effects: Vec::new(),
            stats: BrokerStats::default(),
            access: AccessControl::default(),
            plan: Vec::new(),
            qos0_order: Qos0Ordering::default(),
            loads: PageLoads::default(),
            ids: MessageIdGenerator::new(seed),
            ledgers: BridgeLedgers::default(),
            alarm_watches: AlarmWatches::default(),
            blockages: QueueBlockages::default(),
            observer: TrafficObserver::default(),
            reports: DeliveryReports::default(),
            pools,
            limits,
        }
    }

    #[inline]
    pub(crate) fn owners(&self) -> QueueOwnerView<'_> {
        QueueOwnerView::new(&self.sessions, &self.groups)
    }

    /// Runs `work` so that its writes reach the disk together or not at all. The deliveries that `work`
    /// causes are sent only after those writes.
    pub(crate) fn atomically<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.journal.begin_atomic();
        let done = work(self);
        self.journal.end_atomic(outer);
        done
    }
}
