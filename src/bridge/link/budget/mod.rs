//! Counts what the carrier counts, and keeps the bridge's data budget. Pure.
//!
//! The rule: a tenth of the budget is set aside for high priority. The rest is released evenly over the time
//! that is left in the `period`, and every counted byte is taken from what is released (`account`). What
//! remains is *saved*, but never the forecast fixed costs. By what is saved, in shares of one day:
//!
//! | below | |
//! |---|---|
//! | a half | packs wait longer, up to [`PACK_DELAY_MILLIS_MAX`] at a quarter |
//! | a quarter | low priority waits |
//! | the cost of the next message | normal priority waits |
//!
//! The driver reports bytes after they have left. Until then an estimate stands for each message.

mod account;
mod period;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tidegate_model::api::Note;
use tidegate_model::status::{BudgetHold, DataUsage};
use tidegate_model::{Calendar, LinkCommand, Mono, Now, Priority};

use super::outbox::Outbox;
use crate::config::LinkConfig;
use crate::config::budget::fixed_bytes_per_day;
pub use account::SharedAccount;
use account::{Account, STEP_MILLIS};

/// The longest time that the budget adds to `pack.within`.
const PACK_DELAY_MILLIS_MAX: u64 = 3_600_000;
/// What a message costs beside its topic and payload: MQTT, TLS, TCP and IP, and its acknowledgement.
const MESSAGE_OVERHEAD_BYTES: u64 = 300;
/// The headers of further segments and their acknowledgements add this part of its size.
const SEGMENT_OVERHEAD_PART: u64 = 10;
/// A priority that waits goes on when an hour's share is saved beyond its next message, or so many bytes:
/// messages that leave together share their segments.
const BURST_BYTES_MAX: f64 = 16_000.0;
/// See [`Budget::is_covered`].
const LARGE_BYTES: u64 = 16_000;
/// A priority that waits is looked at again after so long at the latest, since the date may jump.
const WAIT_MILLIS_MAX: u64 = 600_000;
/// A hold is over when nothing has had to wait for so long.
const HOLD_GAP_MILLIS: u64 = 60_000;
/// DISCONNECT and the close of the connection, which follow the last note.
const GOODBYE: WireBytes = WireBytes { sent: 300, received: 200 };

/// IP bytes on the uplink, as a carrier counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WireBytes {
    /// To the central broker.
    pub sent: u64,
    /// From it.
    pub received: u64,
}

impl WireBytes {
    /// Both directions.
    pub fn total(self) -> u64 {
        self.sent.saturating_add(self.received)
    }
}

/// A priority has had to wait.
#[derive(Clone, Copy, Debug)]
struct Hold {
    /// When it is expected to go on, or did so.
    until: Mono,
    /// The cost of its next message. `None`: it has gone on.
    next_bytes: Option<u64>,
}

/// One link's part of the bridge's count and budget.
#[derive(Debug)]
pub(super) struct Budget {
    config: Arc<LinkConfig>,
    is_set: bool,
    account: SharedAccount,
    ping_secs: u16,
    /// The local broker takes notes.
    is_attached: bool,
    /// This link's part of the account's estimates.
    unreported: u64,
    /// By priority.
    holds: [Option<Hold>; Priority::ALL.len()],
    wake_at: Option<Mono>,
    /// For the status, and when that was.
    usage: (DataUsage, Mono),
}

impl Budget {
    pub(super) fn new(config: Arc<LinkConfig>) -> Self {
        Self {
            is_set: config.budget.is_some(),
            account: SharedAccount::default(),
            ping_secs: config.keep_alive_secs,
            is_attached: false,
            unreported: 0,
            holds: Default::default(),
            wake_at: None,
            usage: Default::default(),
            config,
        }
    }

    /// Before anything else: the link counts together with others.
    pub(super) fn share(&mut self, account: SharedAccount) {
        self.account = account;
    }

    pub(super) fn set_calendar(&self, calendar: Arc<Calendar>) {
        self.account.lock().set_calendar(calendar);
    }

    /// The bridge has a budget.
    #[inline]
    pub(super) fn is_set(&self) -> bool {
        self.is_set
    }

    /// The forecast of the fixed costs assumes a ping each `secs` from now on.
    pub(super) fn set_ping_secs(&mut self, secs: u16) {
        self.ping_secs = secs;
        self.account.lock().set_fixed(&self.config.name, Some(fixed_bytes_per_day(&self.config, secs)));
    }

    /// The shortest pause between rejected attempts that the budget can pay. 0 without a budget.
    pub(super) fn attempt_pause_millis_min(&self) -> u64 {
        self.account.lock().attempt_pause_millis_min()
    }

    /// The link has its session, and the local broker has this note of the bridge.
    pub(super) fn attached(&mut self, note: Option<&str>, now: Now) {
        self.is_attached = true;
        self.set_ping_secs(self.ping_secs);
        let mut account = self.account.lock();
        account.open(self.config.budget, note, now.wall);
        if account.is_held() && self.is_set {
            // It ends as any other, unless messages have to wait again.
            self.holds[Priority::Low as usize].get_or_insert(Hold { until: now.mono, next_bytes: None });
        }
        drop(account);
        self.refresh(false, now);
    }

    pub(super) fn detached(&mut self) {
        self.is_attached = false;
    }

    /// The driver has counted these bytes. `is_complete`: those of all messages are among them or before.
    pub(super) fn count(&mut self, bytes: WireBytes, is_complete: bool, outbox: &mut Outbox, now: Now) {
        let estimated = if is_complete { self.unreported } else { self.unreported.min(bytes.total()) };
        self.unreported -= estimated;
        let mut account = self.account.lock();
        if account.is_open() {
            account.advance(now.wall);
        }
        account.count(bytes, estimated);
        self.store_note(&mut account, outbox, now);
    }

    /// Nothing is in flight, so what is left of the estimates was too much. The driver's last report may have
    /// come before the last acknowledgement, and then has left it.
    pub(super) fn drop_estimates(&mut self) {
        if self.unreported > 0 {
            self.account.lock().count(WireBytes::default(), std::mem::take(&mut self.unreported));
        }
    }

    /// Whether a message or a pack of so many bytes may leave now. If not, its priority waits.
    #[inline(never)]
    pub(super) fn allows(&mut self, priority: Priority, bytes: u64, now: Now) -> bool {
        let (cost, was_waiting) = (cost(bytes), self.is_waiting(priority, now.mono));
        let wait = self.wait_millis(priority, cost, was_waiting, now);
        let hold = &mut self.holds[priority as usize];
        match wait {
            Some(millis) => {
                *hold = Some(Hold { until: now.mono.plus_millis(millis), next_bytes: Some(cost) })
            }
            None if was_waiting => *hold = Some(Hold { until: now.mono, next_bytes: None }),
            None => return true,
        }
        self.refresh(true, now);
        wait.is_none()
    }

    /// A large message leaves only when a durable note covers it, since it may cross before the next commit.
    pub(super) fn is_covered(&self, priority: Priority, bytes: u64, outbox: &mut Outbox, now: Now) -> bool {
        if priority == Priority::High || bytes < LARGE_BYTES {
            return true;
        }
        if let Some(note) = self.account.lock().note_for(cost(bytes), now.wall) {
            remember(note, outbox);
            outbox.sync();
        }
        !outbox.is_syncing()
    }

    /// As [`allows`](Self::allows), for a message that cannot wait. It takes nothing that a waiting one needs.
    #[inline]
    pub(super) fn allows_qos0(&self, priority: Priority, bytes: u64, now: Now) -> bool {
        !self.is_set || self.can_spare(priority, bytes, now)
    }

    #[inline(never)]
    fn can_spare(&self, priority: Priority, bytes: u64, now: Now) -> bool {
        let is_behind = priority != Priority::High
            && Priority::ALL.into_iter().any(|other| {
                (other != Priority::Low || priority == Priority::Low) && self.is_waiting(other, now.mono)
            });
        !is_behind && self.wait_millis(priority, cost(bytes), false, now).is_none()
    }

    /// A message or a pack of so many bytes was sent.
    #[inline]
    pub(super) fn sent(&mut self, priority: Priority, bytes: u64, outbox: &mut Outbox, now: Now) {
        if self.is_set {
            self.spend(priority, bytes, outbox, now);
        }
    }

    #[inline(never)]
    fn spend(&mut self, priority: Priority, bytes: u64, outbox: &mut Outbox, now: Now) {
        self.unreported += cost(bytes);
        let mut account = self.account.lock();
        account.spend(cost(bytes), if priority == Priority::High { bytes } else { 0 });
        self.store_note(&mut account, outbox, now);
    }

    /// How much longer than `pack.within` a message of normal or low priority waits for others.
    #[inline]
    pub(super) fn pack_delay_millis(&self) -> u64 {
        self.usage.0.budget.map_or(0, |budget| budget.pack_delay_ms)
    }

    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.wake_at
    }

    /// Time has passed, or the account has changed: renews the status, the delay of packs and the deadline.
    /// `is_up`: messages could leave.
    pub(super) fn refresh(&mut self, is_up: bool, now: Now) {
        let mut account = self.account.lock();
        if !account.is_open() {
            return;
        }
        account.advance(now.wall);
        for hold in &mut self.holds {
            hold.iter_mut().filter(|_| !is_up).for_each(|hold| hold.until = now.mono);
            hold.take_if(|hold| hold.until.plus_millis(HOLD_GAP_MILLIS) <= now.mono);
        }
        let holds = || self.holds.iter().flatten();
        if holds().next().is_none() {
            account.end_hold(&self.config.name, now.wall);
        }
        let due =
            |hold: &Hold| hold.until.plus_millis(if hold.until > now.mono { 0 } else { HOLD_GAP_MILLIS });
        self.wake_at = holds().map(due).min().filter(|_| is_up);
        let mut usage = account.usage(now.wall);
        if let Some(budget) = &mut usage.budget {
            let shortage = (2.0 - 4.0 * account.available() / account.day_share().max(1.0)).clamp(0.0, 1.0);
            let delay = (shortage * PACK_DELAY_MILLIS_MAX as f64) as u64;
            budget.pack_delay_ms = if self.config.pack.is_some() { delay } else { 0 };
            budget.held = holds().next().map(|first| BudgetHold {
                age_ms: account.hold(&self.config.name, is_up, now.wall),
                only_low: self.holds[..Priority::Low as usize].iter().all(Option::is_none),
                next_bytes: first.next_bytes.unwrap_or(0),
            });
        }
        self.usage = (usage, now.mono);
    }

    /// An operator may have granted more.
    pub(super) fn retry(&mut self, is_up: bool, now: Now) {
        if !self.account.lock().is_held() {
            self.holds = Default::default();
        }
        self.refresh(is_up, now);
    }

    /// The link stops. `is_up`: it has a connection to close.
    pub(super) fn stop(&mut self, is_up: bool, outbox: &mut Outbox, now: Now) {
        let mut account = self.account.lock();
        account.set_fixed(&self.config.name, None);
        account.leave_hold(&self.config.name, now.wall);
        self.holds = Default::default();
        // Estimates that no report has replaced count as they are.
        let estimated = std::mem::take(&mut self.unreported);
        account.count(WireBytes { sent: estimated, received: 0 }, estimated);
        if is_up && self.usage.0.period_bytes > 0 {
            account.count(GOODBYE, 0);
        }
        if std::mem::take(&mut self.is_attached) {
            account.exact_note(now.wall).into_iter().for_each(|note| remember(note, outbox));
        }
    }

    #[inline]
    pub(super) fn report(&self, usage: &mut DataUsage, now: Mono) {
        *usage = self.usage.0;
        usage.advance(now.millis_since(self.usage.1));
    }

    fn is_waiting(&self, priority: Priority, now: Mono) -> bool {
        self.holds[priority as usize]
            .is_some_and(|hold| hold.next_bytes.is_some() && now < hold.until.plus_millis(HOLD_GAP_MILLIS))
    }

    /// `None`: enough is saved.
    fn wait_millis(&self, priority: Priority, cost: u64, was_waiting: bool, now: Now) -> Option<u64> {
        let mut account = self.account.lock();
        account.advance(now.wall);
        let share = account.day_share();
        let floor = match priority {
            Priority::High => return None,
            Priority::Live | Priority::Normal => 0.0,
            Priority::Low => share / 4.0,
        };
        let (lack, burst) = (cost as f64 + floor - account.available(), (share / 24.0).min(BURST_BYTES_MAX));
        let must_wait = lack + if was_waiting { burst } else { 0.0 } > 0.0;
        must_wait.then(|| account.millis_to_save(lack + burst).min(WAIT_MILLIS_MAX) + STEP_MILLIS)
    }

    fn store_note(&self, account: &mut Account, outbox: &mut Outbox, now: Now) {
        if self.is_attached
            && let Some(note) = account.poll_note(now.wall)
        {
            remember(note, outbox);
        }
    }
}

/// What a message of so many bytes is expected to cost on the uplink.
fn cost(bytes: u64) -> u64 {
    bytes + bytes / SEGMENT_OVERHEAD_PART + MESSAGE_OVERHEAD_BYTES
}

fn remember(note: Box<str>, outbox: &mut Outbox) {
    outbox.push_link(LinkCommand::Remember { about: Note::Usage, texts: Box::new([note]) });
}
