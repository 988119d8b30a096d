//! Foresees a full disk: says early who fills it, and keeps the last room for messages that somebody takes.
//!
//! The store refuses everything when its disk is full. One session that nobody comes back to would bring that about for all. So
//! from [`SCARCE_PERCENT`] on the broker takes no more messages for those who are away, and whoever is there goes on.

use std::cmp::Reverse;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tracing::{info, warn};

use crate::admin::overview::words::messages;
use crate::admin::table::bytes;
use crate::broker::{Broker, QueueStatus};
use crate::driver::shell::Shell;
use crate::limits::Limits;
use crate::refusals::text::{owner, plain};
use crate::store::Counters;

/// From here on the log warns.
const FILLING_PERCENT: u64 = 80;
/// From here on those who are away get nothing more.
const SCARCE_PERCENT: u64 = 95;
/// So far below a mark the disk must be before the mark counts as left.
const SLACK_PERCENT: u64 = 3;
/// Queues that a warning names.
const NAMED_MAX: usize = 3;
/// Bytes of a name in a warning.
const NAME_BYTES_MAX: usize = 48;
/// A disk is filled by at most so many bytes in a millisecond: that says when to look again.
const FILL_BYTES_PER_MILLI: u64 = 50_000;
const LOOK_MILLIS: std::ops::RangeInclusive<u64> = 10..=30_000;
/// While nothing comes, or nobody who is away gets anything, there is no hurry.
const CALM_MILLIS: u64 = 500;

/// What the disk has for messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// Bytes in use.
    pub used: u64,
    /// Bytes that may be in use.
    pub total: u64,
    /// Space that the file takes.
    pub file: u64,
}

/// How full it is, as last told.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// There is room.
    #[default]
    Well,
    /// Above [`FILLING_PERCENT`].
    Filling,
    /// Above [`SCARCE_PERCENT`].
    Scarce,
    /// The store takes nothing more.
    Full,
}

/// What the system and the store say.
#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    /// Blocks of the file.
    file: u64,
    /// What the disk has left.
    free: u64,
    /// Messages and rows in the cold tier.
    stored: u64,
    /// What will join them from the ring.
    coming: u64,
}

/// Looks at the disk of one store.
#[derive(Clone, Debug)]
pub struct DiskGauge {
    path: PathBuf,
    bytes_max: Option<u64>,
    reserve: u64,
    /// What the store keeps in hand to empty its ring.
    spare: u64,
    /// The ring, and the space that the file keeps for it.
    ring: u64,
}

impl DiskGauge {
    /// For the store at `path`.
    #[must_use]
    pub fn new(path: PathBuf, limits: &Limits) -> Self {
        let spare = limits.ring_bytes + limits.store_queue_bytes_max;
        Self {
            path,
            bytes_max: limits.disk_bytes_max,
            reserve: limits.disk_reserve_bytes,
            spare,
            ring: limits.ring_bytes + spare,
        }
    }

    /// How it is now; `None`: the system does not tell.
    #[must_use]
    pub fn look(&self, counters: &Counters, broker: &Broker) -> Option<Room> {
        let get = |counter: &std::sync::atomic::AtomicU64| counter.load(std::sync::atomic::Ordering::Relaxed);
        let file = std::fs::metadata(&self.path).ok()?.blocks() * 512;
        let disk = rustix::fs::statvfs(&self.path).ok()?;
        // Most of the ring is settled when its turn comes to be written again.
        let unsettled: u64 = broker.queues().filter(|queue| queue.lasting).map(|queue| queue.bytes).sum();
        Some(self.room(Figures {
            file,
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            stored: get(&counters.cold_stored_bytes),
            coming: unsettled.min(get(&counters.ring_used_bytes)),
        }))
    }

    fn room(&self, figures: Figures) -> Room {
        let Figures { file, free, stored, coming } = figures;
        let most = file.saturating_add(free).saturating_sub(self.reserve);
        let total = self.bytes_max.unwrap_or(u64::MAX).min(most).saturating_sub(self.ring + self.spare / 2);
        // The file keeps the pages of what has left it, and uses them again.
        let region = file.saturating_sub(self.ring);
        let live = stored + stored / 2 + 2 * self.spare;
        let used = region.min(live).saturating_add(coming).min(total);
        Room { used, total, file }
    }
}

impl Room {
    /// How full it is.
    #[must_use]
    pub fn percent(&self) -> u64 {
        (self.used.saturating_mul(100)).checked_div(self.total).unwrap_or(100)
    }

    /// The level after `before`.
    #[must_use]
    pub fn level(&self, before: Level) -> Level {
        let is_above = |mark: u64, level: Level| {
            let mark = if before >= level { mark - SLACK_PERCENT } else { mark };
            self.percent() >= mark
        };
        match () {
            () if is_above(SCARCE_PERCENT, Level::Scarce) => Level::Scarce,
            () if is_above(FILLING_PERCENT, Level::Filling) => Level::Filling,
            () => Level::Well,
        }
    }

    /// When to look again. `calm`: nothing has come for a while.
    fn next_look(&self, level: Level, calm: bool) -> Duration {
        let millis = self.total.saturating_sub(self.used) / 20 / FILL_BYTES_PER_MILLI;
        let least = if calm || level >= Level::Scarce { CALM_MILLIS } else { *LOOK_MILLIS.start() };
        Duration::from_millis(millis.clamp(least, *LOOK_MILLIS.end()))
    }
}

/// Looks for ever, the more often the less room there is.
pub async fn watch(shell: Rc<Shell>, gauge: DiskGauge) {
    let (mut level, mut told) = (Level::Well, Level::Well);
    // A publisher that waits for the disk has not stopped: only a longer silence is one.
    let (mut enqueued, mut heard) = (0, Instant::now());
    loop {
        let room =
            shell.with_store(|store| gauge.look(store.counters(), shell.hub.borrow().broker())).flatten();
        if let Some(room) = room {
            let percent = u8::try_from(room.percent()).unwrap_or(u8::MAX);
            shell.hub.borrow_mut().broker_mut().set_disk_percent(percent);
            let is_full = shell.hub.borrow().broker().is_full();
            let now = if is_full { Level::Full } else { room.level(level) };
            if is_news(told, now) {
                tell(shell.hub.borrow().broker(), &room, told, now);
                told = now;
            }
            if now != level {
                shell.hub.borrow_mut().broker_mut().set_scarce(now >= Level::Scarce);
                shell.flush.ring();
                level = now;
            }
        }
        let count = shell.hub.borrow().broker().stats().enqueued;
        if std::mem::replace(&mut enqueued, count) != count {
            heard = Instant::now();
        }
        let calm = heard.elapsed().as_millis() >= u128::from(CALM_MILLIS);
        let next = room.map_or(Duration::from_millis(*LOOK_MILLIS.end()), |room| room.next_look(level, calm));
        tokio::time::sleep(next).await;
    }
}

/// A full store tries again and again whether there is room, and is not full meanwhile: that is no news.
fn is_news(told: Level, now: Level) -> bool {
    now > told || now < told.min(Level::Scarce)
}

fn tell(broker: &Broker, room: &Room, before: Level, now: Level) {
    let (percent, used, total) = (room.percent(), bytes(room.used), bytes(room.total));
    if now < before {
        return info!(
            "the disk has room again: {percent} % of what messages may take is in use, {used} of {total}"
        );
    }
    let owners = largest(broker);
    let remedy = remedy(broker);
    match now {
        Level::Full => warn!(
            "the disk is full: no new messages are taken until there is room. What was acknowledged is safe. The most waits for {owners}. \
             {remedy}"
        ),
        Level::Scarce => warn!(
            "the disk is nearly full: {percent} % of what messages may take is in use, {used} of {total}. From now on messages are \
             refused that somebody who is away would have to get. The most waits for {owners}. {remedy}"
        ),
        _ => warn!(
            "the disk is filling: {percent} % of what messages may take is in use, {used} of {total}. The most waits for {owners}. \
             {remedy}"
        ),
    }
}

/// Those for whom the most bytes wait.
#[must_use]
pub fn largest(broker: &Broker) -> String {
    let names: Vec<String> = largest_queues(broker)
        .iter()
        .map(|queue| {
            format!(
                "{} ({}, {})",
                owner(queue.name, NAME_BYTES_MAX),
                bytes(queue.bytes),
                messages(queue.messages)
            )
        })
        .collect();
    if names.is_empty() {
        "nobody: it is retained messages and what was deleted lately".to_owned()
    } else {
        names.join(", ")
    }
}

fn largest_queues(broker: &Broker) -> Vec<QueueStatus<'_>> {
    let mut queues: Vec<QueueStatus<'_>> =
        broker.queues().filter(|queue| queue.lasting && queue.messages > 0).collect();
    queues.sort_by_key(|queue| (Reverse(queue.bytes), queue.name));
    queues.truncate(NAMED_MAX);
    queues
}

/// What to do about it: the largest queue whose client is away is most likely forgotten.
fn remedy(broker: &Broker) -> String {
    let queues = largest_queues(broker);
    let forgotten = queues.iter().find(|queue| !queue.connected && !queue.name.starts_with('$'));
    match forgotten {
        Some(queue) => {
            let mut name = String::new();
            crate::refusals::text::word(&plain(queue.name, NAME_BYTES_MAX), "CLIENT", &mut name);
            format!(
                "If {} does not come back: tidegate session end {name}",
                owner(queue.name, NAME_BYTES_MAX)
            )
        }
        None => "See all of them: tidegate session list".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn gauge(bytes_max: Option<u64>) -> DiskGauge {
        let limits = Limits {
            ring_bytes: 8 * MIB,
            store_queue_bytes_max: 4 * MIB,
            disk_reserve_bytes: 64 * MIB,
            disk_bytes_max: bytes_max,
            ..Limits::default()
        };
        DiskGauge::new(PathBuf::new(), &limits)
    }

    #[test]
    fn what_has_left_the_file_and_what_is_to_come_both_count() {
        let full = Figures { file: 1026 * MIB, free: 64 * MIB, stored: 1000 * MIB, coming: 0 };
        let gauge = gauge(None);
        assert_eq!(gauge.room(full).percent(), 100);
        assert_eq!(
            gauge.room(Figures { stored: 200 * MIB, ..full }).percent(),
            32,
            "its pages are used again"
        );
        let half = Figures { file: 526 * MIB, free: 564 * MIB, stored: 500 * MIB, coming: 0 };
        assert_eq!(gauge.room(half).percent(), 50);
        assert_eq!(gauge.room(Figures { coming: 100 * MIB, ..half }).percent(), 60);
    }

    #[test]
    fn a_store_that_is_just_not_full_is_told_as_such() {
        // The ring has 8 MiB, the ballast 12: the store is full when less than the reserve and half of the ballast is free.
        let figures = Figures { file: 143 * MIB, free: 70 * MIB, stored: 120 * MIB, coming: 0 };
        assert_eq!(gauge(None).room(figures).percent(), 100);
    }

    #[test]
    fn the_configured_size_counts_where_the_disk_is_larger() {
        let figures = Figures { file: 90 * MIB, free: 1 << 40, stored: 70 * MIB, coming: 0 };
        assert_eq!(gauge(Some(126 * MIB)).room(figures).percent(), 70);
    }

    #[test]
    fn a_level_is_left_only_clearly_below_its_mark() {
        let at = |percent| Room { used: percent, total: 100, file: 0 };
        let levels: Vec<Level> = [79, 80, 78, 95, 93, 91, 76]
            .into_iter()
            .scan(Level::Well, |level, percent| {
                *level = at(percent).level(*level);
                Some(*level)
            })
            .collect();
        use Level::{Filling, Scarce, Well};
        assert_eq!(levels, [Well, Filling, Filling, Scarce, Scarce, Filling, Well]);
    }

    #[test]
    fn a_disk_that_stays_full_is_told_once() {
        use Level::{Filling, Full, Scarce, Well};
        let mut told = Well;
        let levels = [Filling, Full, Scarce, Full, Scarce, Full, Filling, Scarce, Well];
        let news = levels.map(|now| is_news(told, now).then(|| told = now).is_some());
        assert_eq!(news, [true, true, false, false, false, false, true, true, true]);
    }

    #[test]
    fn the_less_room_there_is_the_sooner_the_next_look_comes() {
        let looks = [0, 50, 99, 100].map(|used| {
            Room { used: used * MIB * 1024, total: 100 * 1024 * MIB, file: 0 }
                .next_look(Level::Filling, false)
        });
        assert!(looks.is_sorted_by(|a, b| a >= b) && looks[3] == Duration::from_millis(*LOOK_MILLIS.start()));
    }
}
