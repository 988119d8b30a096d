//! Expired messages of queues that nobody consumes.
//!
//! A consumer's messages are checked when their turn comes. Where nobody consumes, a *pass* reads a queue
//! from its front, page by page, and settles what has expired, up to the first message that has not: so it
//! reads what it settles and at most one page more, and settled messages stay one run. Expired messages
//! behind one that is still good wait for that one or for their consumer. A delivery that was in flight when
//! its consumer went is not touched: the consumer may have got it.
//!
//! A bridge is attached through an outage, so its queues have passes too, with the named ones that it
//! forwards. So have the largest queues of a disk that fills, and a queue from half of its limit on, which
//! expired messages would otherwise keep full. So has each queue with an [age limit](super::age_limit), whose
//! consumer may be connected and take nothing.
//!
//! A *small* queue without a consumer, such as that of a sleeping device, is searched whole, and as soon as a message
//! expires. So no screen shows an expired command as waiting. A stream would make it read and write each second, so
//! it has only a few such [prompt passes](crate::state::queue::Queue::has_prompt_pass) in a row.
//!
//! Bounds: apart from those, one pass per queue in [`PASS_MILLIS_MIN`], or in half of a short age limit; pages as for deliveries,
//! but only a part of those in flight, and only while memory is plentiful. A pass settles only what is in
//! memory, and then leaves the event loop to others until its next page has come.

use tidegate_model::limits::age::sweep_interval;
use tidegate_model::{Message, Mono, Now, QueueKey, Wall};

use super::paging::loads::PageSize;
use crate::core::Dispatcher;
use crate::state::queue::PageLoadState;
use crate::state::queue::expiry::{ExpiryPass, PASS_MILLIS_MIN};

/// The most messages of a small queue.
const SMALL_MESSAGES_MAX: u64 = 16;
/// The least time between two searches of a queue for expired messages while it or the disk fills. It also
/// applies to a bridge's queue, whose first messages are in memory anyway.
const SHORT_PASS_MILLIS_MIN: u64 = 1_000;
/// The longest delay before a search for expired messages is retried, if it could not read from the store.
pub(crate) const RETRY_MILLIS: u64 = 10_000;
/// The time between the retries of two queues that were created one after the other.
const RETRY_SPACING_MILLIS: u64 = 37;
/// A search for expired messages reads from the store only while fewer reads than this are pending.
const PASS_LOADS_MAX: u32 = 4;
/// The most bytes that a pass steps over, since they stay in memory. It is several times the portion in which a
/// bridge's copies of retained messages are resent.
const STEPPED_OVER_BYTES_MAX: u64 = 2 << 20;

/// The facts that decide whether and when a queue is checked for expired messages.
#[derive(Clone, Copy, Debug, Default)]
struct ExpiryFactors {
    is_connected: bool,
    is_of_bridge: bool,
    /// Whether the queue is one of the largest on a disk that fills, and so is searched for expired messages
    /// each second.
    is_swept: bool,
    is_short_of_disk: bool,
    /// See [`Queue::is_filling`](crate::state::queue::Queue::is_filling).
    is_filling: bool,
    /// Whether the queue has no consumer, and few messages, of which some may expire.
    is_small: bool,
    has_prompt_pass: bool,
    age_secs_max: Option<u32>,
}

impl ExpiryFactors {
    /// Whether deliveries to a consumer will find the expired messages soon enough, so that the queue needs
    /// no separate search.
    fn has_consumer(self) -> bool {
        let needs_passes =
            self.is_of_bridge || self.is_swept || self.is_filling || self.age_secs_max.is_some();
        self.is_connected && !needs_passes
    }

    /// The least time between two searches of a queue that is in no hurry.
    fn interval_millis(self) -> u64 {
        self.age_secs_max.map_or(PASS_MILLIS_MIN, |secs| sweep_interval(secs).as_millis() as u64)
    }

    /// When to search the queue for expired messages: at `expires`, but no sooner than the least interval
    /// between searches.
    fn due(self, expires: Wall, now: Now) -> Mono {
        let is_prompt = self.is_small && self.has_prompt_pass;
        let is_urgent = self.is_short_of_disk || self.is_of_bridge || self.is_filling || is_prompt;
        let min = if is_urgent { SHORT_PASS_MILLIS_MIN } else { self.interval_millis() };
        now.mono.plus_millis(expires.millis_since(now.wall).max(min))
    }

    /// As [`due`](Self::due), for the age limit. In a long outage some message reaches it all the time, so a
    /// bridge's queue would be searched, and written to, each second.
    fn due_by_age(self, too_old_at: Wall, now: Now) -> Mono {
        Self { is_of_bridge: false, is_small: false, ..self }.due(too_old_at, now)
    }

    /// Whether a new message reschedules the queue's search for expired messages (`pass`) to the time `due`.
    /// Normally only a message that enters an empty or small queue does. In a bridge's queue any message may, since
    /// the first ones may be in flight throughout an outage.
    fn replaces(self, pass: ExpiryPass, due: Mono, is_first: bool) -> bool {
        pass.is_later_than(due) && ((is_first && !self.has_consumer()) || self.is_small || self.is_of_bridge)
    }
}

impl Dispatcher {
    fn expiry_factors(&self, key: QueueKey, now: Now) -> ExpiryFactors {
        let queue = &self.queues[key];
        let is_connected = self.owners().is_connected(queue);
        ExpiryFactors {
            is_connected,
            is_small: !is_connected && queue.may_contain_expiring() && queue.messages() <= SMALL_MESSAGES_MAX,
            has_prompt_pass: queue.has_prompt_pass(now.mono),
            is_of_bridge: self.owners().is_bridge(queue) || self.owners().is_forwarded(queue),
            is_swept: self.disk.swept().contains(&key),
            is_short_of_disk: self.disk.is_watching(),
            is_filling: queue.is_filling(),
            age_secs_max: queue.age_secs_max(),
        }
    }

    /// Schedules the search for expired messages that the queue needs now that `message` has joined it.
    #[inline(always)]
    pub(in crate::core) fn schedule_expiry_pass(&mut self, key: QueueKey, message: &Message, now: Now) {
        if let Some(at) = message.expires() {
            self.plan_pass_by_expiry(key, at, now);
        }
        let queue = &self.queues[key];
        if !queue.may_contain_expiring() {
            return;
        }
        if queue.age_secs_max().is_some() {
            self.plan_pass_by_age(key, message, now);
        }
        if self.queues[key].has_unseen_front() {
            self.hasten_pass_if_filling(key, now);
        }
    }

    /// Schedules a search for when the new `message` reaches the queue's age limit, if it has one and no earlier
    /// search is planned.
    #[inline(never)]
    pub(in crate::core) fn plan_pass_by_age(&mut self, key: QueueKey, message: &Message, now: Now) {
        let queue = &self.queues[key];
        let Some(at) = queue.too_old_at(message.published(), &self.calendar) else { return };
        // Return early if a search is already planned for an older message, which is nearly always so.
        if !queue.pass.is_later_than(now.mono.plus_millis(at.millis_since(now.wall))) {
            return;
        }

        let due = self.expiry_factors(key, now).due_by_age(at, now);
        if queue.pass.is_later_than(due) {
            self.timers.set_pass(key, &mut self.queues[key], ExpiryPass::Due(due));
        }
    }

    /// Searches a filling queue within a second. That pass plans the next one for the expiry of the front, so a
    /// front that does not expire is read only once.
    #[inline(never)]
    fn hasten_pass_if_filling(&mut self, key: QueueKey, now: Now) {
        let queue = &mut self.queues[key];
        let due = now.mono.plus_millis(SHORT_PASS_MILLIS_MIN);
        if queue.pass.is_later_than(due) && queue.is_filling() {
            self.timers.set_pass(key, queue, ExpiryPass::Due(due));
        }
    }

    /// Schedules a search of the queue for expired messages, if a new message that expires at `at` needs one.
    fn plan_pass_by_expiry(&mut self, key: QueueKey, at: Wall, now: Now) {
        self.queues[key].record_expiring();
        let factors = self.expiry_factors(key, now);
        let queue = &mut self.queues[key];
        let due = factors.due(at, now);
        if factors.replaces(queue.pass, due, queue.messages() == 1) {
            self.timers.set_pass(key, queue, ExpiryPass::Due(due));
        }
    }

    /// Schedules a search for expired messages in a stored queue if it has no consumer any more, whose
    /// deliveries would find them.
    pub(crate) fn on_consumer_absent(&mut self, key: QueueKey, now: Now) {
        let factors = self.expiry_factors(key, now);
        let queue = &mut self.queues[key];
        let has_stored_messages = queue.messages() > 0 && queue.is_persistent();
        let due = factors.due(now.wall, now);
        if has_stored_messages && queue.pass.is_later_than(due) && !factors.has_consumer() {
            self.timers.set_pass(key, queue, ExpiryPass::Due(due));
        }
        self.hasten_pass_if_filling(key, now);
    }

    /// Begins to remove the expired messages at the front of the queue, unless such a pass is in progress.
    pub(crate) fn begin_pass(&mut self, key: QueueKey, now: Now) {
        if self.queues.get(key).is_some_and(|queue| queue.pass != ExpiryPass::Reading) {
            self.timers.set_pass(key, &mut self.queues[key], ExpiryPass::Reading);
            self.continue_pass(key, now);
        }
    }

    /// Continues to drop expired messages from the front of the queue, and requests more from the store as
    /// needed. Stops at the first unexpired message, and schedules the next search for its expiry. It steps over
    /// the messages of a small queue, and with an [age limit](super::age_limit) over a bridge's copies of retained
    /// messages.
    pub(in crate::core) fn continue_pass(&mut self, key: QueueKey, now: Now) {
        if self.queues[key].pass != ExpiryPass::Reading {
            return;
        }
        let factors = self.expiry_factors(key, now);
        let page = PageSize::normal(&self.limits);

        let mut from = 0;
        let mut stepped_over_bytes = 0;
        let mut stepped_over_due = None;
        let rest_due = loop {
            let queue = &self.queues[key];
            let has_room = self.loads.has_spare_room(page, PASS_LOADS_MAX, &self.budget);
            match queue.next_waiting(from) {
                _ if factors.has_consumer() => break None,
                Some(entry) if !self.sessions.may_drop(queue.owner(), entry.seq) => from = entry.seq + 1,
                Some(entry) => {
                    let expires = entry.message.due(&self.calendar);
                    let too_old_at = self.view().age_deadline(queue, entry, now.wall);
                    if [expires, too_old_at].into_iter().flatten().any(|at| at <= now.wall) {
                        self.drop_expired(key, entry.seq, now);
                        continue;
                    }

                    let by_age = too_old_at.map(|at| factors.due_by_age(at, now));
                    let due = Mono::earliest([expires.map(|at| factors.due(at, now)), by_age]);
                    let outlasts_age_limit = too_old_at.is_some() && queue.is_copy_for_bridge(entry);
                    if !(outlasts_age_limit || factors.is_small)
                        || stepped_over_bytes >= STEPPED_OVER_BYTES_MAX
                    {
                        break due;
                    }
                    stepped_over_due = Mono::earliest([stepped_over_due, due]);
                    stepped_over_bytes += u64::from(entry.message.size());
                    from = entry.seq + 1;
                }
                None if !queue.is_spilled() => break None,
                // Stop while the next page is being read from disk. This function is called again when it arrives.
                None if matches!(queue.load(), PageLoadState::Asked { .. }) => return,
                None if queue.load() == PageLoadState::Idle && has_room => {
                    // Count no further page of a small queue, whose messages the pass steps over.
                    if from == 0 {
                        self.queues[key].count_pass_read(now.mono);
                    }
                    return self.request_page(key, page, None);
                }
                None => break Some(retry_at(queue.serial(), now.mono)),
            }
        };
        let mut next = Mono::earliest([stepped_over_due, rest_due]);

        // Plan another pass while deliveries are in flight: they grow old too, and may return to the queue.
        if factors.age_secs_max.is_some() && self.queues[key].unsettled() > 0 {
            next = Mono::earliest([next, Some(now.mono.plus_millis(factors.interval_millis()))]);
        }

        self.queues[key].record_pass_end(now.wall);
        // Evict the page that the pass has loaded, since an offline session has no use for it.
        if !factors.is_connected && !factors.is_swept {
            self.queues[key].trim(0, &mut self.budget);
        }
        self.timers.set_pass(key, &mut self.queues[key], next.map_or(ExpiryPass::None, ExpiryPass::Due));
    }
}

/// When the pass over the queue with this serial number tries again to read from the store. One message can make
/// thousands of offline sessions due at once. If they all retried together, only a few would get to read.
fn retry_at(serial: u32, now: Mono) -> Mono {
    let head_start = u64::from(serial) * RETRY_SPACING_MILLIS % (RETRY_MILLIS - SHORT_PASS_MILLIS_MIN);
    now.plus_millis(RETRY_MILLIS - head_start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_are_rare_unless_the_queue_is_a_bridges_or_the_disk_fills() {
        let offline = ExpiryFactors::default();
        let now = Now::default();
        let due = |expiry_factors: ExpiryFactors, millis| {
            expiry_factors.due(Wall(now.wall.0 + millis), now).millis_since(now.mono)
        };
        assert_eq!(
            [due(offline, 5), due(offline, 2 * PASS_MILLIS_MIN)],
            [PASS_MILLIS_MIN, 2 * PASS_MILLIS_MIN]
        );
        assert_eq!(due(ExpiryFactors { is_of_bridge: true, ..offline }, 5), SHORT_PASS_MILLIS_MIN);
        assert_eq!(due(ExpiryFactors { is_short_of_disk: true, ..offline }, 5), SHORT_PASS_MILLIS_MIN);
    }

    #[test]
    fn only_the_first_message_plans_a_pass_but_each_one_of_a_bridge() {
        let offline = ExpiryFactors::default();
        let online = ExpiryFactors { is_connected: true, ..offline };
        let bridge = ExpiryFactors { is_of_bridge: true, ..online };
        let plans = |pass, is_first| [offline, online, bridge].map(|of| of.replaces(pass, Mono(5), is_first));
        assert_eq!(
            [plans(ExpiryPass::None, true), plans(ExpiryPass::None, false)],
            [[true, false, true], [false, false, true]]
        );
        assert_eq!(plans(ExpiryPass::Due(Mono(6)), false), [false, false, true]);
        assert_eq!(
            [plans(ExpiryPass::Due(Mono(5)), false), plans(ExpiryPass::Reading, true)],
            [[false; 3]; 2]
        );
    }
}
