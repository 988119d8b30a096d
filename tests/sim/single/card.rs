//! A second disk with the backlogs of some queues: an SD card that is pulled out, is mounted late, fills up,
//! fails, or is swapped for another one or an older copy.
//!
//! The models make no exception for it. While the right file is missing, the queues are read from copies of
//! both files.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use tidegate_model::limits::{Limits, QueueDef, QueueLimits, QueueRule};
use tidegate_store::simulation::{BacklogLocation, CutStyle, Fill, InlineStore, Sabotage, SimMedia};
use tidegate_store::{BacklogOptions, Media, StoreError, StoreOptions};

use super::action::{Action, Pace, Step};
use super::gateway::{Scale, options};
use super::world::World;
use crate::kit::Random;
use crate::kit::Verdict;

/// The name of the file in the configuration.
const NAME: &str = "card";
/// Named queues whose backlogs are there.
const QUEUES: [&str; 3] = ["work", "brief", "dead"];
/// Patterns for two of the queues of `transactions`, whose backlogs are there.
const PATTERNS: [&str; 2] = ["i*", "tw*"];
/// Clients whose backlogs are there.
const CLIENTS: [&str; 4] = ["sub-311", "$bridge/up", "member-5", "both-5"];
/// Clients with bounds of their own whose backlogs are there.
const BOUNDED: [&str; 2] = ["bounded-*", "lossy-*"];
/// One of so many steps is about the card.
const STEPS_PART: usize = 9;

#[derive(Clone, Copy, Debug)]
pub enum CardAction {
    /// A restart with or without backlogs on the card.
    Use(bool),
    /// It is pulled out while it is in use.
    PullOut,
    /// It is unmounted. The gateway goes on writing until its next disk check.
    Unmount,
    /// The right file is put back.
    BringBack,
    /// Somebody copies the right file.
    Copy,
    /// That copy replaces the file.
    PutCopy,
    /// A file from an earlier store of the same gateway replaces it.
    PutOther,
    /// An empty disk replaces the card.
    PutEmpty,
    /// The n-th write or sync from now on fails.
    WriteFails(u64),
    SyncFails(u64),
    /// So many pages are left; below 30, none at all.
    Full(u64),
    SpaceBack,
}

#[derive(Debug, Default)]
struct Inside {
    is_mounted: bool,
    file: Option<Arc<SimMedia>>,
}

/// The mount point where the gateway looks for its file.
#[derive(Debug)]
pub struct Slot {
    inside: Mutex<Inside>,
    /// The power fails on all disks at once.
    power: Arc<SimMedia>,
}

impl Slot {
    fn inside(&self) -> MutexGuard<'_, Inside> {
        self.inside.lock().unwrap()
    }

    pub fn file(&self) -> Option<Arc<SimMedia>> {
        self.inside().file.clone()
    }

    fn put(&self, is_mounted: bool, file: Option<Arc<SimMedia>>) {
        if let Some(file) = &file {
            file.share_power_of(&self.power);
            file.put_in_place(true);
        }
        *self.inside() = Inside { is_mounted, file };
    }
}

impl BacklogLocation for Slot {
    fn path(&self) -> PathBuf {
        "/card/backlog.db".into()
    }

    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError> {
        Ok(self.file().map(|file| file as Arc<dyn Media>))
    }

    fn make(&self, fill: Fill<'_>) -> Result<Arc<dyn Media>, StoreError> {
        let made = Arc::new(SimMedia::default());
        made.share_power_of(&self.power);
        let media: Arc<dyn Media> = made.clone();
        fill(&media)?;
        // It has its name only once it is complete.
        media.sync_data().map_err(|source| StoreError::Io { what: "give the file its name", source })?;
        self.inside().file = Some(made);
        Ok(media)
    }

    fn replace(&self, fill: Fill<'_>) -> Result<PathBuf, StoreError> {
        self.make(fill).map(|_| "/card/backlog.db.damaged-1".into())
    }

    fn is_elsewhere(&self) -> bool {
        self.inside().is_mounted
    }
}

pub struct Card {
    pub slot: Arc<Slot>,
    /// The file that the gateway used last, which holds its messages.
    pub right: Option<Arc<SimMedia>>,
    copy: Option<Arc<SimMedia>>,
    capacity: Option<u64>,
}

impl Card {
    pub fn new(power: &Arc<SimMedia>) -> Self {
        let slot = Arc::new(Slot { inside: Mutex::default(), power: power.clone() });
        slot.put(true, None);
        Self { slot, right: None, copy: None, capacity: None }
    }

    /// Prepares the card for the next process: `left` gives what survives of each file.
    pub fn renew(&mut self, power: &Arc<SimMedia>, mut left: impl FnMut(&SimMedia) -> SimMedia) {
        let Inside { is_mounted, file } = std::mem::take(&mut *self.slot.inside());
        let is_right = is_same(file.as_ref(), self.right.as_ref());
        let mut renewed = |file: &Arc<SimMedia>| Arc::new(left(file));
        self.right = self.right.as_ref().map(&mut renewed);
        let file = if is_right { self.right.clone() } else { file.as_ref().map(&mut renewed) };
        self.slot = Arc::new(Slot { inside: Mutex::default(), power: power.clone() });
        self.slot.put(is_mounted, file);
        self.set_capacity(self.capacity);
    }

    fn set_capacity(&mut self, capacity: Option<u64>) {
        self.capacity = capacity;
        if let Some(file) = self.slot.file() {
            file.set_capacity(capacity);
        }
    }

    /// The gateway has opened the file in the slot.
    pub fn is_in_use(&mut self) {
        let file = self.slot.file();
        if !is_same(file.as_ref(), self.right.as_ref())
            && let Some(other) = std::mem::replace(&mut self.right, file)
        {
            // The replaced file may be put back later.
            self.copy = Some(other);
        }
    }

    fn is_there(&self) -> bool {
        is_same(self.slot.file().as_ref(), self.right.as_ref())
    }

    /// Replaces the file in the slot.
    fn put(&mut self, is_mounted: bool, file: Option<Arc<SimMedia>>) {
        if let Some(before) = self.slot.file() {
            before.put_in_place(false);
        }
        self.slot.put(is_mounted, file);
    }

    /// Returns the name of an event to count.
    fn handle(&mut self, card_action: CardAction, scale: Scale, random: &mut Random) -> Option<&'static str> {
        let file = self.slot.file();
        match card_action {
            CardAction::PullOut => return self.pull_out(random),
            CardAction::Unmount => self.put(false, None),
            CardAction::BringBack => self.bring_back(),
            CardAction::Copy => self.copy = self.right.as_ref().map(|right| Arc::new(synced(right, random))),
            CardAction::PutCopy => {
                let copy = self.copy.take()?;
                self.put(true, Some(copy));
                return Some("card: an older copy");
            }
            CardAction::PutOther => self.put(true, Some(other(scale))),
            CardAction::PutEmpty => self.put(true, None),
            CardAction::WriteFails(n) => file?.fail_write(n),
            CardAction::SyncFails(n) => file?.fail_sync(n),
            CardAction::Full(0..30) => {
                // Not even what was reserved is left.
                let file = file?;
                file.fill_up();
                self.set_capacity(Some(file.occupied_bytes()));
            }
            CardAction::Full(pages) => self.set_capacity(Some(file?.occupied_bytes() + pages * 4096)),
            CardAction::SpaceBack => self.set_capacity(None),
            CardAction::Use(_) => {}
        }
        None
    }

    /// The right file keeps what was synced, and some of the rest.
    fn pull_out(&mut self, random: &mut Random) -> Option<&'static str> {
        let file = self.slot.file().filter(|_| self.is_there())?;
        let left = synced(&file, random);
        file.pull_out();
        self.slot.put(false, None);
        self.right = Some(Arc::new(left));
        Some("card: pulled out")
    }

    /// The right file is back, with room on its disk, and nothing fails there.
    pub fn bring_back(&mut self) {
        if !self.is_there() {
            self.put(true, self.right.clone());
        }
        self.set_capacity(None);
        if let Some(file) = self.slot.file() {
            file.stop_failing();
        }
    }
}

/// What a removed file holds: all that was synced, and some of the rest.
fn synced(file: &SimMedia, random: &mut Random) -> SimMedia {
    let style = CutStyle { grain: 512, garbage: random.chance(2) };
    file.after_power_cut(style, &mut || random.next())
}

fn is_same(one: Option<&Arc<SimMedia>>, other: Option<&Arc<SimMedia>>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => Arc::ptr_eq(one, other),
        (one, other) => one.is_none() && other.is_none(),
    }
}

/// What a gateway starts with.
#[derive(Clone)]
pub struct Disks {
    pub own: Arc<SimMedia>,
    pub card: Option<Arc<Slot>>,
    /// The file that belongs into the slot.
    pub right: Option<Arc<SimMedia>>,
}

impl From<Arc<SimMedia>> for Disks {
    fn from(own: Arc<SimMedia>) -> Self {
        Self { own, card: None, right: None }
    }
}

impl Disks {
    /// The store's options with the file for backlogs.
    pub fn options(&self, scale: Scale) -> StoreOptions {
        let one = |slot: &Arc<Slot>| BacklogOptions {
            name: NAME.into(),
            place: slot.clone(),
            disk_bytes_max: None,
        };
        StoreOptions { backlogs: self.card.iter().map(one).collect(), ..options(scale) }
    }

    /// Copies of both files, with the right one in the slot.
    pub fn whole(&self) -> Self {
        let own = Arc::new(self.own.after_kill());
        own.set_capacity(None);
        let mut card = Card::new(&own);
        card.right = self.right.as_ref().map(|right| Arc::new(right.after_kill()));
        card.bring_back();
        Self { own, card: Some(card.slot), right: None }
    }
}

/// Some queues have their backlogs on the card.
pub fn place_queues(limits: &mut Limits) {
    let defined = limits.queue_defs.iter_mut().filter(|def| QUEUES.contains(&&*def.name));
    defined.for_each(|def| def.limits.backlog = Some(0));
    let bounded = limits.queue_rules.iter_mut().filter(|rule| BOUNDED.contains(&&*rule.client_pattern));
    bounded.for_each(|rule| rule.limits.backlog = Some(0));
    let placed = QueueLimits { backlog: Some(0), ..limits.queue };
    let pattern = |name: &str| QueueDef { name: name.into(), limits: placed, ..QueueDef::default() };
    limits.queue_defs.extend(PATTERNS.map(pattern));
    limits.queue_rules.extend(CLIENTS.map(|name| QueueRule { client_pattern: name.into(), limits: placed }));
}

/// A backlog file that belongs to an earlier store of this gateway.
fn other(scale: Scale) -> Arc<SimMedia> {
    static OTHER: [OnceLock<Vec<u8>>; 2] = [const { OnceLock::new() }; 2];
    let image = OTHER[usize::from(scale == Scale::Large)].get_or_init(|| {
        let own = Arc::new(SimMedia::holding(super::world::fresh(scale)));
        let card = Card::new(&own);
        let disks = Disks { own: own.clone(), card: Some(card.slot.clone()), right: None };
        let opened = InlineStore::open(own, &disks.options(scale), Sabotage::default());
        let (store, _) = opened.expect("a new store opens");
        store.close().expect("and closes");
        card.slot.file().expect("it has made a file").image()
    });
    Arc::new(SimMedia::holding(image.clone()))
}

/// The same steps with a card.
pub fn with_card(mut list: Vec<Step>, seed: u64) -> Vec<Step> {
    let mut random = Random(seed ^ 0x0ca2_d000);
    let mut at = STEPS_PART;
    while at < list.len() {
        let step =
            Step { action: Action::Card(card_action(&mut random)), seed: random.next(), ..list[at].clone() };
        list.insert(at, step);
        at += 1 + random.below(2 * STEPS_PART as u64) as usize;
    }
    let first = Action::Card(CardAction::Use(true));
    list.insert(0, Step { action: first, pace: Pace::Full, rounds: 1, seed: 1 });
    list
}

fn card_action(random: &mut Random) -> CardAction {
    match random.below(40) {
        0..=3 => CardAction::PullOut,
        4..=6 => CardAction::Unmount,
        7..=19 => CardAction::BringBack,
        20..=22 => CardAction::Copy,
        23..=25 => CardAction::PutCopy,
        26 => CardAction::PutOther,
        27..=28 => CardAction::PutEmpty,
        29..=31 => CardAction::WriteFails(1 + random.below(20)),
        32..=33 => CardAction::SyncFails(1 + random.below(5)),
        34..=35 => CardAction::Full(random.below(60)),
        36..=38 => CardAction::SpaceBack,
        _ => CardAction::Use(random.chance(2)),
    }
}

impl World {
    pub(super) fn disks(&self) -> Disks {
        let card = self.card.as_ref();
        Disks {
            own: self.media.clone(),
            card: card.map(|card| card.slot.clone()),
            right: card.and_then(|card| card.right.clone()),
        }
    }

    pub(super) fn handle_card(&mut self, card_action: CardAction) -> Verdict {
        if let CardAction::Use(is_used) = card_action {
            self.setup.has_card = is_used;
            self.card.get_or_insert_with(|| Card::new(&self.media));
            return self.restart();
        }
        let scale = self.setup.scale;
        let Self { card: Some(card), random, tally, .. } = self else { return Ok(()) };
        if let Some(what) = card.handle(card_action, scale, random) {
            tally.count(what, 1);
        }
        Ok(())
    }

    /// Notes whether the gateway has opened a backlog file since the last call.
    pub(super) fn watch_card(&mut self) {
        let (Some(card), Some(gateway)) = (&mut self.card, &mut self.gateway) else { return };
        if gateway.store.took_up_backlog() {
            card.is_in_use();
            self.tally.count("card: taken up", 1);
        }
        let file = card.slot.file();
        if let Some(file) = file.as_ref().filter(|_| self.planted.card_lies) {
            file.lie_every(1);
        }
        gateway.store.watch(file);
    }

    pub(super) fn count_card(&mut self) {
        let Some(gateway) = self.gateway.as_ref().filter(|_| self.card.is_some()) else { return };
        for status in gateway.store.backlogs() {
            let waits = status.away.is_some() && status.queues > 0;
            self.tally.count("card: steps with messages away", u64::from(waits));
            self.tally.count("card: steps with a full one", u64::from(status.is_full));
            self.tally.count("card: steps with messages there", u64::from(status.stored_bytes > 0));
        }
    }
}
