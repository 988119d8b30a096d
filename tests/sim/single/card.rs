//! A second disk with the backlogs of some queues: an SD card that is pulled out, is mounted late, fills up,
//! fails, or is swapped for another one or an older copy.
//!
//! The models allow no loss for it. The *right* file is the one that the gateway used last. While that is
//! missing, the checks read the queues from copies of both files.

use std::sync::{Arc, OnceLock};

use tidegate_model::limits::QueueRule;
use tidegate_model::{BrokerConfig, QueueDef, QueueLimits};
use tidegate_store::simulation::{PowerCutStyle, SimMedia};

use super::action::{Action, Pace, Step};
use super::gateway::Scale;
use super::world::World;
use crate::kit::card::Card;
use crate::kit::disk::Disks;
use crate::kit::{CheckResult, Random};

/// Named queues whose backlogs are there.
const QUEUES: [&str; 3] = ["work", "brief", "dead"];
/// Patterns for two of the queues of `transactions`, whose backlogs are there.
const PATTERNS: [&str; 2] = ["i*", "tw*"];
/// Clients whose backlogs are there.
const CLIENTS: [&str; 4] = ["sub-311", "$bridge/up", "member-5", "both-5"];
/// Clients with bounds of their own whose backlogs are there.
const BOUNDED: [&str; 2] = ["bounded-*", "lossy-*"];
/// The mean number of steps between two actions on the card.
const STEPS_BETWEEN: usize = 9;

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

impl Card {
    /// Returns the name of an event to count.
    fn handle(&mut self, action: CardAction, scale: Scale, random: &mut Random) -> Option<&'static str> {
        let file = self.slot.file();
        match action {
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
        let file = self.slot.file()?;
        if !self.is_there() {
            return None;
        }
        let left = synced(&file, random);
        file.pull_out();
        self.slot.put(false, None);
        self.right = Some(Arc::new(left));
        Some("card: pulled out")
    }
}

/// What a removed file holds: all that was synced, and some of the rest.
fn synced(file: &SimMedia, random: &mut Random) -> SimMedia {
    let style = PowerCutStyle { grain: 512, garbage: random.one_in(2) };
    file.after_power_cut(style, &mut || random.number())
}

/// Copies of both files, with the right one in the slot.
pub fn with_right_file(disks: &Disks) -> Disks {
    let mut copy = Disks::holding(disks.own.after_kill(), disks.options.clone());
    copy.own.set_capacity(None);
    let card = copy.add_card();
    card.right = disks.card.as_ref().and_then(|card| Some(Arc::new(card.right.as_ref()?.after_kill())));
    card.bring_back();
    copy
}

/// Some queues have their backlogs on the card.
pub fn place_queues(limits: &mut BrokerConfig) {
    let defined = limits.queue_defs.iter_mut().filter(|def| QUEUES.contains(&&*def.name));
    for def in defined {
        def.limits.backlog = Some(0);
    }
    let bounded = limits.queue_rules.iter_mut().filter(|rule| BOUNDED.contains(&&*rule.client_pattern));
    for rule in bounded {
        rule.limits.backlog = Some(0);
    }
    let placed = QueueLimits { backlog: Some(0), ..limits.queue };
    let pattern = |name: &str| QueueDef { name: name.into(), limits: placed, ..QueueDef::default() };
    limits.queue_defs.extend(PATTERNS.map(pattern));
    limits.queue_rules.extend(CLIENTS.map(|name| QueueRule { client_pattern: name.into(), limits: placed }));
}

/// A backlog file that belongs to an earlier store of this gateway.
fn other(scale: Scale) -> Arc<SimMedia> {
    static OTHER: [OnceLock<Vec<u8>>; 3] = [const { OnceLock::new() }; 3];
    let image = OTHER[scale as usize].get_or_init(|| {
        let mut disks = scale.disks();
        let slot = disks.add_card().slot.clone();
        disks.open().unwrap().0.close().unwrap();
        slot.file().expect("the store has made a file").image()
    });
    Arc::new(SimMedia::from_image(image.clone()))
}

/// The same steps with a card.
pub fn with_card(mut list: Vec<Step>, seed: u64) -> Vec<Step> {
    let mut random = Random(seed ^ 0x0ca2_d000);
    let mut at = STEPS_BETWEEN;
    while at < list.len() {
        let step = Step {
            action: Action::Card(card_action(&mut random)),
            seed: random.number(),
            ..list[at].clone()
        };
        list.insert(at, step);
        at += 1 + random.below(2 * STEPS_BETWEEN as u64) as usize;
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
        _ => CardAction::Use(random.one_in(2)),
    }
}

impl World {
    pub(super) fn handle_card(&mut self, action: CardAction) -> CheckResult {
        if let CardAction::Use(is_used) = action {
            self.setup.has_card = is_used;
            self.disks.add_card();
            return self.restart();
        }
        let scale = self.setup.scale;
        let Some(card) = &mut self.disks.card else { return Ok(()) };
        if let Some(what) = card.handle(action, scale, &mut self.random) {
            self.tally.count(what, 1);
        }
        Ok(())
    }

    /// Notes whether the gateway has opened a backlog file since the last call.
    pub(super) fn watch_card(&mut self) {
        let (Some(card), Some(gateway)) = (&mut self.disks.card, &mut self.gateway) else { return };
        if gateway.store.took_up_backlog() {
            card.note_opened();
            self.tally.count("card: opened", 1);
        }
        let file = card.slot.file();
        if let Some(file) = &file
            && self.planted.card_lies
        {
            file.lie_every(1);
        }
        gateway.store.watch(file);
    }

    pub(super) fn count_card(&mut self) {
        let Some(gateway) = &self.gateway else { return };
        if self.disks.card.is_none() {
            return;
        }
        for status in gateway.store.backlogs() {
            let waits = status.unavailable.is_some() && status.queues > 0;
            self.tally.count("card: steps with messages unavailable", u64::from(waits));
            self.tally.count("card: steps with a full one", u64::from(status.is_full));
            self.tally.count("card: steps with messages there", u64::from(status.stored_bytes > 0));
        }
    }
}
