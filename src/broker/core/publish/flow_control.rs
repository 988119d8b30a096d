//! Flow control: publishers go at the pace of connected consumers, so that these are served from memory.
//! [`FlowControl`] decides whether a publisher may go on, or what it waits for.
//!
//! A queue whose consumer is connected may fill a part of the memory that no other queue needs just now. Once
//! it holds more, it is *awaited*: messages for it are given back, and their connections are not read, until
//! it is well below that again. So nothing is written for the sake of a consumer that keeps up, however fast
//! its publishers are. One that makes no progress, or keeps others idle, *lags*: nobody waits for it, and its
//! queue goes to disk as if it were offline, until it has caught up. All other stalled consumers begin to lag
//! with it, so that the waits for them do not add up.
//!
//! Nobody waits for a bridge, nor for a queue that the own connection consumes. Bridges and wills never wait.
//! A publisher that owes acknowledgements waits only a moment at a time, since they stand behind what it
//! publishes: two clients that flood each other would otherwise stop each other.
//!
//! Bounds: the awaited queues and their publishers, by the sessions; how long anybody waits is in
//! `queue::flow_control`.

use hashbrown::HashMap;
use tidegate_model::{BrokerConfig, Message, Mono, QueueKey, SessionKey};

use crate::core::queues::owners::QueueOwnerView;
use crate::state::queue::cache::{MemoryBudget, entry_memory};
use crate::state::queue::flow_control::{ConsumerState, ConsumerWait, FlowCheck};
use crate::state::queue::table::Queues;
use crate::state::queue::{Queue, QueueRef};

/// A queue's publishers are paused when the queue uses more than the free memory divided by this number.
const MEMORY_SHARE_DIVISOR: usize = 4;
/// A lagging consumer has caught up when its queue is down to its share of memory divided by this number.
const CAUGHT_UP_DIVISOR: usize = 8;
/// A message that exceeds the memory for queues divided by this number is large enough to push a healthy
/// queue to disk. So its queues are checked first, and its publisher may have to wait.
const LARGE_MESSAGE_DIVISOR: usize = 64;
/// The time between two progress checks of the consumers for which publishers are paused.
const CHECK_MILLIS: u64 = 10;
/// The longest pause of a publisher that has deliveries to acknowledge. Its acknowledgements are not read
/// during the pause.
const OWING_MICROS_MAX: u64 = 20_000;
/// How long a publisher is not paused again after a pause, so that its acknowledgements of deliveries can be
/// read.
const OWING_FREE_MICROS: u64 = 200_000;
/// A publisher counts as feeding a queue for so long after its last message to it.
const FED_MICROS: u64 = 1_000_000;
/// Once a consumer has acknowledged this many bytes while disk reads limited its speed, its publishers are
/// paused until it is served from memory again. The amount exceeds what the consumer can have in flight.
const DISK_BOUND_BYTES: u64 = 2 << 20;
/// Publishers are paused for a consumer that disk reads slow down, at the latest when it has acknowledged
/// this many times `queue_window_bytes_max`. See also [`DISK_BOUND_BYTES`].
const DISK_BOUND_CACHES: u64 = 8;

/// Pauses publishers while a connected consumer catches up, so that its queue need not go to disk.
#[derive(Debug, Default)]
pub(crate) struct FlowControl {
    /// The queues whose publishers are paused, or were at the previous check.
    list: Vec<QueueRef>,
    /// The number of queues whose publishers are paused now.
    awaited: usize,
    publishers: HashMap<SessionKey, Publisher>,
    check_at: Option<Mono>,
    changes: u64,
    cache_bytes_max: usize,
    /// Whether `cache_bytes_max` is configured, and not the default.
    cache_is_set: bool,
    in_flight_bytes_max: u32,
}

/// What flow control remembers of a publisher, to decide whether to pause it for a slow consumer.
#[derive(Clone, Copy, Debug, Default)]
struct Publisher {
    /// The queue that the publisher most recently published to without being paused, and when.
    fed: Option<(QueueRef, Mono)>,
    /// Until this time the publisher is not paused for slow consumers.
    free_until: Mono,
}

/// Of the queues that a message would join, one whose consumer has fallen behind and one whose consumer has
/// not.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReceivingQueues {
    /// A queue whose consumer [is behind](FlowControl::is_behind).
    pub(super) behind: Option<QueueKey>,
    /// A queue whose consumer is not behind, and does not lag.
    pub(crate) other: Option<QueueKey>,
}

impl Publisher {
    fn feeds(&self, now: Mono) -> Option<QueueRef> {
        self.fed.filter(|(_, at)| now.0 - at.0 < FED_MICROS).map(|(queue, _)| queue)
    }
}

impl FlowControl {
    pub(crate) fn new(limits: &BrokerConfig) -> Self {
        Self {
            cache_bytes_max: limits.queue_window_bytes_max as usize,
            cache_is_set: limits.queue_window_is_set(),
            in_flight_bytes_max: limits.inflight_bytes_max,
            ..Self::default()
        }
    }

    /// When to [`check`](Self::check) next whether paused publishers may resume.
    #[inline]
    pub(crate) fn next_check(&self) -> Option<Mono> {
        self.check_at
    }

    /// A counter that grows whenever paused publishers may be able to resume. The caller then asks
    /// [`keeps_waiting`](Self::keeps_waiting) for each.
    #[inline]
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether the message needs no flow control, whoever publishes it and whoever gets it.
    #[inline(always)]
    pub(super) fn is_clear_for(&self, message: &Message, budget: &MemoryBudget) -> bool {
        let memory = entry_memory(message);
        self.awaited == 0
            && memory <= budget.bytes_max() / LARGE_MESSAGE_DIVISOR
            && budget.has_volatile_room(memory)
    }

    /// Whether the publisher must not be paused for slow consumers now. [`exempt`](Self::exempt)
    /// grants that.
    pub(super) fn is_exempt(&self, publisher: SessionKey, now: Mono) -> bool {
        self.publishers.get(&publisher).is_some_and(|publisher| now < publisher.free_until)
    }

    /// Whether the queue's consumer has to catch up before a message of `size` bytes joins. `would_spill`
    /// says whether the message would push a memory-only queue to disk.
    pub(super) fn is_behind(
        &self,
        queue: &Queue,
        size: u32,
        owners: QueueOwnerView<'_>,
        would_spill: impl FnOnce() -> bool,
    ) -> bool {
        let is_behind = match queue.flow.state {
            // Never wait for a lagging consumer: it has proved too slow, and is served from disk.
            ConsumerState::Lags => false,
            ConsumerState::Awaited => true,
            // Wait if this message alone would spill a healthy consumer's queue to disk, as a large one can.
            ConsumerState::KeepsUp => {
                queue.is_volatile()
                    && (queue.cache_len() > 0 || !owners.takes(queue, size, self.in_flight_bytes_max))
                    && would_spill()
            }
        };
        is_behind && owners.has_client(queue)
    }

    /// Pauses the publisher if one of its message's `receivers` has fallen behind, and returns the wait for
    /// that queue. `None`: the message may be published now.
    pub(super) fn wait_for(
        &mut self,
        publisher: SessionKey,
        receivers: ReceivingQueues,
        queues: &mut Queues,
        now: Mono,
    ) -> Option<ConsumerWait> {
        let other = receivers.other.map(|key| QueueRef { key, serial: queues[key].serial() });
        self.check_at.get_or_insert(now.plus_millis(CHECK_MILLIS));
        let Some(key) = receivers.behind else {
            if let Some(other) = other {
                self.publishers.entry(publisher).or_default().fed = Some((other, now));
            }
            return None;
        };
        let queue = &mut queues[key];
        self.await_queue(key, queue);
        let clocks = queue.flow.clocks();
        clocks.asked = true;
        // Remember another queue of the publisher, so that the periodic check sees if the pause leaves that idle.
        clocks.other = other.or_else(|| self.publishers.get(&publisher)?.feeds(now));
        Some(ConsumerWait { queue: QueueRef { key, serial: queue.serial() }, since: now, owes: false })
    }

    /// Whether the publisher has to go on waiting for the slow consumer of `wait.queue`.
    pub(super) fn keeps_waiting(
        &mut self,
        publisher: SessionKey,
        wait: ConsumerWait,
        queues: &mut Queues,
        now: Mono,
    ) -> bool {
        let queue = queues.current_mut(wait.queue).filter(|queue| queue.flow.state == ConsumerState::Awaited);
        let Some(queue) = queue else { return false };
        queue.flow.clocks().asked = true;
        // End the wait early if the publisher owes acknowledgements, which are unread behind its message. Two
        // clients that flood each other would otherwise deadlock.
        let is_over = wait.owes && now.0 - wait.since.0 >= OWING_MICROS_MAX;
        if is_over {
            self.exempt(publisher, OWING_FREE_MICROS, now);
        }
        !is_over
    }

    /// Exempts the publisher from waiting for any consumer for `micros` microseconds.
    pub(super) fn exempt(&mut self, publisher: SessionKey, micros: u64, now: Mono) {
        self.publishers.entry(publisher).or_default().free_until = Mono(now.0 + micros);
    }

    /// The most bytes that a stored queue may keep in memory. A client that keeps up has no bound of its own,
    /// unless one is configured.
    #[inline]
    pub(crate) fn cache_max(&self, queue: &Queue, owners: QueueOwnerView<'_>) -> usize {
        let is_unbounded =
            queue.flow.state == ConsumerState::KeepsUp && !self.cache_is_set && owners.has_client(queue);
        if is_unbounded { usize::MAX } else { self.cache_bytes_max }
    }

    /// Makes the queue's publishers wait if a new message has brought it beyond its share of memory.
    #[inline]
    pub(crate) fn on_cache_growth(
        &mut self,
        key: QueueKey,
        queue: &mut Queue,
        budget: &MemoryBudget,
        owners: QueueOwnerView<'_>,
    ) {
        if queue.flow.state == ConsumerState::KeepsUp
            && queue.cache_memory() > self.memory_share(queue, budget)
            && owners.has_client(queue)
        {
            self.await_queue(key, queue);
        }
    }

    /// Marks the consumer as lagging, because it has stalled, or its queue goes to disk for lack of memory.
    /// The latter happens when some publishers cannot wait, such as bridges.
    pub(crate) fn give_up(&mut self, queue: &mut Queue) {
        self.end_wait(queue);
        queue.flow.state = ConsumerState::Lags;
    }

    /// Pauses or resumes a queue's publishers after its consumer has acknowledged or received a message. They
    /// pause if disk reads slow the consumer down, and resume once it has caught up.
    #[inline(always)]
    pub(super) fn on_progress(
        &mut self,
        key: QueueKey,
        queue: &mut Queue,
        budget: &MemoryBudget,
        owners: QueueOwnerView<'_>,
        now: Mono,
    ) {
        let has_little_left =
            queue.cache_len() == 0 || queue.cache_memory() <= self.memory_share(queue, budget) / 2;
        queue.flow.record_settled(queue.settled_bytes(), has_little_left, now);
        if queue.is_spilled() && queue.flow.state != ConsumerState::Awaited {
            self.await_if_disk_bound(key, queue, owners, now);
        } else if queue.flow.state != ConsumerState::KeepsUp {
            self.release_if_caught_up(queue, budget, now);
        }
    }

    /// Runs the periodic check, if due, that resumes publishers whose slow consumer has caught up, stalled or
    /// left.
    pub(crate) fn check(
        &mut self,
        queues: &mut Queues,
        budget: &MemoryBudget,
        owners: QueueOwnerView<'_>,
        now: Mono,
    ) {
        if self.check_at.is_none_or(|at| at > now) {
            return;
        }
        debug_assert!(self.awaited <= self.list.len(), "I9: each queue that publishers wait for is checked");
        self.changes += 1;
        let mut list = std::mem::take(&mut self.list);
        let mut has_given_up = false;
        list.retain(|&awaited| {
            let Some(queue) = queues.current_mut(awaited) else { return false };
            self.review(queue, budget, owners, now);
            let was_awaited = queue.flow.state == ConsumerState::Awaited;
            let stays = stays_awaited(awaited.key, queues, owners, now);
            has_given_up |= was_awaited && !stays;
            stays
        });
        self.awaited = list.len();
        self.list = list;
        if has_given_up {
            self.give_up_on_stalled(queues, owners, now);
        }
        self.publishers.retain(|_, publisher| publisher.feeds(now).is_some() || now < publisher.free_until);
        let is_over = self.list.is_empty() && self.publishers.is_empty();
        self.check_at = (!is_over).then(|| now.plus_millis(CHECK_MILLIS));
    }

    /// Gives up on every connected consumer that has messages and makes no progress. Screens behind one
    /// failed access point fill their queues one after another, and each would cost a wait of its own. A
    /// healthy consumer that was only idle lags until its next acknowledgement.
    #[cold]
    pub(crate) fn give_up_on_stalled(&mut self, queues: &mut Queues, owners: QueueOwnerView<'_>, now: Mono) {
        for (_, queue) in queues.iter_mut() {
            if queue.messages() > 0 && queue.flow.is_stalled(now) && owners.has_client(queue) {
                self.give_up(queue);
            }
        }
    }

    /// Resumes the queue's paused publishers if its consumer has left or caught up.
    fn review(&mut self, queue: &mut Queue, budget: &MemoryBudget, owners: QueueOwnerView<'_>, now: Mono) {
        if queue.flow.state != ConsumerState::Awaited {
            return;
        }
        // Keep publishers paused while the cache is empty and they still ask: they wait behind what is in flight,
        // such as a large message, and only the consumer can change that.
        let is_all_in_flight = queue.cache_len() == 0 && queue.flow.clocks().asked;
        if !owners.has_client(queue) {
            self.end_wait(queue);
            queue.flow.caught_up();
        } else if !is_all_in_flight {
            self.release_if_caught_up(queue, budget, now);
        }
    }

    /// Pauses the publishers of a queue that is partly on disk if its consumer is faster than the disk, so
    /// that the consumer is soon served from memory again.
    #[inline(never)]
    fn await_if_disk_bound(
        &mut self,
        key: QueueKey,
        queue: &mut Queue,
        owners: QueueOwnerView<'_>,
        now: Mono,
    ) {
        let is_waiting_for_disk = queue.cache_len() == 0 && owners.takes(queue, 0, self.in_flight_bytes_max);
        let settled = queue.settled_bytes();
        // Lower the threshold for small caches, with which the disk serves less at a time.
        let enough = DISK_BOUND_BYTES.min(self.cache_bytes_max as u64 * DISK_BOUND_CACHES);
        if queue.flow.clocks().disk_bound_bytes(settled, is_waiting_for_disk) >= enough
            && queue.flow.is_backoff_over(now)
            && owners.has_client(queue)
        {
            self.await_queue(key, queue);
        }
    }

    /// Marks the consumer as keeping up, and resumes its publishers, once the whole queue is in memory and
    /// well below its share of it.
    #[inline(never)]
    fn release_if_caught_up(&mut self, queue: &mut Queue, budget: &MemoryBudget, now: Mono) {
        let lags = queue.flow.state == ConsumerState::Lags;
        let divisor = if lags { CAUGHT_UP_DIVISOR } else { 2 };
        let is_behind =
            queue.is_spilled() || queue.cache_memory() > self.memory_share(queue, budget) / divisor;
        // Require progress too: a stalled consumer's queue can be short because most of it is in flight.
        let has_recovered = queue.flow.is_backoff_over(now) && !queue.flow.is_stalled(now);
        if !is_behind && (!lags || has_recovered) {
            self.end_wait(queue);
            queue.flow.caught_up();
        }
    }

    /// The bytes of memory that the queue may fill before its publishers are paused. The amount shrinks as
    /// other queues grow.
    fn memory_share(&self, queue: &Queue, budget: &MemoryBudget) -> usize {
        let share = budget.free(!queue.is_persistent()) / MEMORY_SHARE_DIVISOR;
        // Cap the share at half of a configured cache size, so that publishers pause before that is reached.
        if self.cache_is_set { share.min(self.cache_bytes_max / 2) } else { share }
    }

    /// Pauses the queue's publishers, and lists the queue for the periodic check of its consumer's progress.
    fn await_queue(&mut self, key: QueueKey, queue: &mut Queue) {
        if queue.flow.state != ConsumerState::Awaited {
            queue.flow.state = ConsumerState::Awaited;
            self.awaited += 1;
        }
        let clocks = queue.flow.clocks();
        if !clocks.listed {
            clocks.listed = true;
            self.list.push(QueueRef { key, serial: queue.serial() });
        }
    }

    fn end_wait(&mut self, queue: &Queue) {
        if queue.flow.state == ConsumerState::Awaited {
            self.awaited -= 1;
            self.changes += 1;
        }
    }
}

/// Whether publishers wait for the queue, and its consumer makes enough progress for that to continue.
fn stays_awaited(key: QueueKey, queues: &mut Queues, owners: QueueOwnerView<'_>, now: Mono) -> bool {
    // Look up another queue of the same publishers: a slow subscriber must not set the pace for a fast one.
    let other = queues[key].flow.clocks().other.and_then(|other| queues.current_mut(other));
    let others_are_idle = other.is_some_and(|other| other.messages() == 0 && owners.has_client(other));
    let queue = &mut queues[key];
    let on_disk = if queue.is_spilled() { queue.bytes() } else { 0 };
    let check = FlowCheck { now, settled: queue.settled_bytes(), on_disk, others_are_idle };
    let stays = queue.flow.state == ConsumerState::Awaited && queue.flow.check(check);
    queue.flow.clocks().listed = stays;
    stays
}

#[cfg(test)]
mod tests {
    use tidegate_model::Overflow;

    use super::*;
    use crate::core::queues::owners::fixture::Tables;

    /// A publisher has begun to wait, at the time 0, for a connected consumer with a backlog.
    fn waiting() -> (FlowControl, Tables, [SessionKey; 2], ConsumerWait) {
        let mut flow = FlowControl::new(&BrokerConfig::default());
        let mut tables = Tables::new();
        let (publisher, _) = tables.add("publisher", Overflow::Reject, 0);
        let (consumer, queue) = tables.add("consumer", Overflow::Reject, 1000);
        tables.connect(consumer);
        let receivers = ReceivingQueues { behind: Some(queue), other: None };
        let wait = flow.wait_for(publisher, receivers, &mut tables.queues, Mono(0)).unwrap();
        (flow, tables, [publisher, consumer], wait)
    }

    /// After how many milliseconds the wait is over.
    fn wait_out(
        flow: &mut FlowControl,
        tables: &mut Tables,
        publisher: SessionKey,
        wait: ConsumerWait,
    ) -> Option<u64> {
        let owners = QueueOwnerView::new(&tables.sessions, &tables.groups);
        (10..5000).step_by(10).find(|millis| {
            let now = Mono(millis * 1000);
            flow.check(&mut tables.queues, &MemoryBudget::new(1 << 20), owners, now);
            !flow.keeps_waiting(publisher, wait, &mut tables.queues, now)
        })
    }

    #[test]
    fn a_publisher_waits_a_second_for_a_stalled_consumer_which_then_lags() {
        let (mut flow, mut tables, [publisher, _], wait) = waiting();
        assert_eq!(wait_out(&mut flow, &mut tables, publisher, wait), Some(1010));
        assert_eq!(tables.queues[wait.queue.key].flow.state, ConsumerState::Lags);
        assert_eq!(flow.next_check(), None);
    }

    #[test]
    fn a_wait_ends_at_the_next_check_when_the_consumer_disconnects() {
        let (mut flow, mut tables, [publisher, consumer], wait) = waiting();
        tables.sessions.disconnect(consumer, tidegate_model::Wall(0));
        assert_eq!(wait_out(&mut flow, &mut tables, publisher, wait), Some(10));
    }

    #[test]
    fn a_publisher_that_owes_acknowledgements_waits_briefly_and_is_then_exempt() {
        let (mut flow, mut tables, [publisher, _], wait) = waiting();
        assert_eq!(
            wait_out(&mut flow, &mut tables, publisher, ConsumerWait { owes: true, ..wait }),
            Some(20)
        );
        assert!(flow.is_exempt(publisher, Mono(219_000)) && !flow.is_exempt(publisher, Mono(220_000)));
    }
}
