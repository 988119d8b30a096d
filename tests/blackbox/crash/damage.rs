//! Random damage of a store, from one bit to 4 MiB, at rest and in use. A supervisor restarts the gateway.
//!
//! It must serve again, deliver nothing false, report each loss, and then make a backup. The exceptions are in
//! `src/store/DURABILITY.md` and `docs/reference/durability-details.md`: the end of the write-ahead log, a store
//! that goes back as a whole, and what lies below a lost branch.
//!
//! A recovered store then gets a second life, in which nothing may fail. The store's own tests bound the losses.
//!
//! The timing of checkpoints moves the pages, so a seed does not hit the same ones in each run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::harness::{
    Client, Disk, Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Version, eventually,
};

const READINGS: u64 = 2_400;
/// The first readings are retained too.
const RETAINED: u64 = 200;
/// The readings of the second life: more than the write-ahead log holds.
const LATER_READINGS: Range<u64> = READINGS..READINGS + 800;
const BLOCK: u64 = 4096;
const WAL_BYTES: u64 = 1 << 20;
const WAL_AT: u64 = 32 << 10;
/// Behind the write-ahead log and the ballast.
const DATABASE_AT: u64 = WAL_AT + WAL_BYTES + (2 << 20);
/// The write-ahead log ends before this offset.
const WAL_END_MAX: u64 = WAL_BYTES + (1 << 20);
/// One start meets the damage, and the next one recovers.
const RESTARTS_MAX: u32 = 2;
/// What the log says of a backlog file that the store cannot use any more.
const CARD_IS_LOST: [&str; 3] =
    ["the rest could not be copied", "an older copy of itself", "used with a newer state"];
/// `all` gets each reading, and `even` shares every second one with it.
const CONFIG: &str = "
[store]
ring = '1MiB'
cache = '256KiB'
[limits]
packet_max = '128KiB'
store_queue_max = '1MiB'
[[queue_def]]
name = 'even'
bind = ['r/0/+']
[[queue_def]]
name = 'all'
bind = ['r/#']
";

/// One draw.
struct Site {
    gateway: Gateway,
    /// Without room for a copy.
    disk: Option<Disk>,
    restarts: u32,
    has_needed_room: bool,
    has_forgotten_card: bool,
    /// Whether the gateway has served from a recovered file. It may not exit after that.
    is_recovered: bool,
    /// The readings that each queue has delivered, and the retained ones.
    arrived: BTreeMap<&'static str, BTreeSet<u64>>,
    false_messages: u64,
}

/// Where and when a draw has struck.
struct Damage {
    part: Range<u64>,
    /// Whether in the main file, or else in the backlog file.
    is_main: bool,
    is_stale: bool,
    state: &'static str,
}

fn reading(number: u64) -> Message {
    let mut random = Random(number);
    let len = if random.percent(1) { random.between(40_000, 120_000) } else { random.between(20, 2_000) };
    let topic = format!("r/{}/{number}", number % 2);
    Message { retain: number < RETAINED, ..Message::new(&topic, random.bytes(len as usize), 1) }
}

/// Damages a part of the file that is not empty. Returns that part.
fn damage(file: &Path, random: &mut Random) -> Range<u64> {
    let content = std::fs::read(file).unwrap();
    let blocks = || content.chunks(BLOCK as usize).zip(0..);
    let used: Vec<u64> =
        blocks().filter(|(block, _)| *block != [0; BLOCK as usize]).map(|(_, n)| n).collect();
    // The few blocks that lead to all others would hardly ever be drawn.
    let is_head =
        |block: &[u8]| block.starts_with(b"redb") || block.starts_with(&[2, 0]) || block[..8] == content[..8];
    let heads: Vec<u64> = blocks().filter(|(block, _)| is_head(block)).map(|(_, n)| n).collect();
    let among = if random.percent(10) { &heads } else { &used };
    let mut at = random.one_of(among) * BLOCK;
    let len = (512 << random.below(14)).min(content.len() - at as usize);
    let bytes = match random.below(6) {
        0 | 1 => {
            let within = random.one_of(&[64, BLOCK]);
            at += random.below(within);
            vec![content[at as usize] ^ (1 << random.below(8))]
        }
        2 => vec![0; len],
        3 => vec![0xff; len],
        4 => random.bytes(len),
        // A card that has confused two of its blocks.
        _ => content[(random.one_of(&used) * BLOCK) as usize..].iter().copied().take(len).collect(),
    };
    std::fs::File::options().write(true).open(file).unwrap().write_all_at(&bytes, at).unwrap();
    at..at + bytes.len() as u64
}

/// Gives a part of the file the content that it had `earlier`, as a card does that loses its map of blocks.
/// Returns that part.
fn make_stale(file: &Path, mut earlier: Vec<u8>, random: &mut Random) -> Range<u64> {
    let content = std::fs::read(file).unwrap();
    earlier.resize(content.len(), 0);
    let block = |at: usize| at..at + BLOCK as usize;
    let mut changed: Vec<usize> = (0..content.len()).step_by(BLOCK as usize).collect();
    changed.retain(|at| content[block(*at)] != earlier[block(*at)]);
    if random.percent(40) {
        // The superblocks, and the database's first page with its copies.
        changed.retain(|at| *at == 0 || content[*at..].starts_with(b"redb"));
    }
    let at = random.one_of(&changed);
    let end = (at + ((BLOCK as usize) << random.below(11))).min(content.len());
    std::fs::File::options()
        .write(true)
        .open(file)
        .unwrap()
        .write_all_at(&earlier[at..end], at as u64)
        .unwrap();
    at as u64..end as u64
}

impl Site {
    fn new(disk: Option<Disk>, has_second_file: bool) -> Self {
        let folder = disk.as_ref().map_or_else(|| tempfile::tempdir().unwrap(), Disk::folder);
        let mut config = CONFIG.to_owned();
        if has_second_file {
            config += &format!(
                "backlog = 'card'\n[[backlog]]\nname = 'card'\nfile = '{}/card.db'\n",
                folder.path().display()
            );
        }
        // The errors of damage are too many to list. What counts is checked below.
        let gateway = GatewayOptions::new().config(&config).expect_error("").start_in(folder);
        Self {
            gateway,
            disk,
            restarts: 0,
            has_needed_room: false,
            has_forgotten_card: false,
            is_recovered: false,
            arrived: BTreeMap::new(),
            false_messages: 0,
        }
    }

    fn publish(&self, numbers: Range<u64>) {
        self.connect().unwrap().publish_all(numbers.map(reading), 50).unwrap();
    }

    /// Publishes all readings, with a restart at some point. Returns the content of `file` before that restart.
    fn fill_in_two_runs(&mut self, file: &Path, random: &mut Random) -> Vec<u8> {
        let first_run = random.between(1, READINGS - 1);
        self.publish(0..first_run);
        let earlier = std::fs::read(file).unwrap();
        self.gateway.stop();
        self.gateway.restart();
        self.publish(first_run..READINGS);
        earlier
    }

    /// Acknowledges the report, empties the store, and fills it again after a restart.
    fn live_again(&mut self) {
        let log_from = self.gateway.log_bytes();
        let done = self.gateway.run(&["store", "acknowledge"]);
        assert!(done.status.success(), "{}", done.output);
        if let Some(disk) = &self.disk
            && !self.has_needed_room
        {
            disk.give_back();
        }
        self.delete_retained();
        self.drain();
        assert!(self.gateway.stop().success(), "the stop of the emptied store");
        self.gateway.restart();
        self.arrived.clear();
        self.false_messages = 0;
        self.publish(LATER_READINGS);
        self.drain();
        assert_eq!(self.arrived["$queue/all"], LATER_READINGS.collect());
        assert_eq!(self.arrived["$queue/even"], LATER_READINGS.step_by(2).collect());
        assert_eq!(self.false_messages, 0);
        assert_eq!(self.gateway.status()["store"]["loss"], serde_json::Value::Null);
        assert!(self.gateway.stop().success(), "the last stop");
        let log = self.gateway.log_from(log_from);
        assert!(!log.contains("ERROR"), "{log}");
    }

    /// The deletions enter the queues too, so they are refused until the gateway has noticed new room.
    fn delete_retained(&self) {
        eventually("the deletion of the retained values", PATIENCE, || {
            let deletion = |number| Message { retain: true, ..Message::new(&reading(number).topic, "", 1) };
            let mut client = self.connect().unwrap();
            client.publish_all((0..RETAINED).map(deletion), 50).map_err(|error| error.to_string())
        });
    }

    fn drain(&mut self) {
        for filter in ["$queue/even", "$queue/all"] {
            self.read(filter).unwrap();
        }
    }

    fn connect(&self) -> io::Result<Client> {
        Login::fresh(Version::V5, "client").open(self.gateway.address())
    }

    /// Repeats `work` until it succeeds, and restarts the gateway when it exits.
    fn supervise(&mut self, what: &str, work: impl Fn(&mut Self) -> io::Result<()>) {
        eventually(what, 2 * PATIENCE, || {
            if self.gateway.has_ended() {
                assert!(!self.is_recovered, "the recovered store has failed");
                if !self.has_needed_room && self.gateway.log().contains("no room for a copy") {
                    self.has_needed_room = true;
                    self.disk.as_ref().expect("only a full disk lacks room").give_back();
                } else {
                    self.restarts += 1;
                }
                assert!(self.restarts <= RESTARTS_MAX, "the gateway keeps failing");
                self.gateway.await_stop();
                self.gateway.spawn();
            }
            work(self).map_err(|error| error.to_string())
        });
    }

    /// Takes all of a queue, or the retained values.
    fn read(&mut self, filter: &'static str) -> io::Result<()> {
        let mut client = self.connect()?;
        client.subscribe(filter, 1)?;
        let status = self.status()?;
        let mut causes = status["store"]["loss"]["causes"].as_array().into_iter().flatten();
        self.is_recovered |= causes.any(|cause| cause == "file" || cause == "backlog");
        let mut taken = 0;
        eventually_done(|| {
            while let Some(message) = client.message_within(std::time::Duration::from_millis(20))? {
                taken += 1;
                let number = message.topic.rsplit('/').next().and_then(|text| text.parse().ok());
                let is_true = |sent: Message| sent.topic == message.topic && sent.payload == message.payload;
                match number.filter(|number| is_true(reading(*number))) {
                    Some(number) => _ = self.arrived.entry(filter).or_default().insert(number),
                    None => self.false_messages += 1,
                }
            }
            let status = self.status()?;
            let log = self.gateway.log();
            let is_card_lost = CARD_IS_LOST.iter().any(|reason| log.contains(reason));
            if is_card_lost && !self.has_forgotten_card {
                self.forget_card();
                return Err(io::ErrorKind::Interrupted.into());
            }
            let queue = status["queues"].as_array().unwrap().iter().find(|queue| queue["name"] == filter);
            Ok(match filter {
                "#" => status["retained"]["messages"] == taken,
                _ => queue.is_none_or(|queue| queue["messages"] == 0),
            })
        })
    }

    /// A false message can have an invalid topic, which blocks its queue. Follows the advice for that.
    fn read_or_purge(&mut self, filter: &'static str) -> io::Result<()> {
        let result = self.read(filter);
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            println!("{filter} is blocked: {result:?}");
            self.false_messages += 1;
            for command in ["export", "purge"] {
                let done = self.gateway.run(&["queue", command, filter.trim_start_matches("$queue/")]);
                assert!(done.status.success(), "{}", done.output);
            }
        }
        result
    }

    /// Follows the advice for a backlog file that the gateway cannot know as its own any more.
    fn forget_card(&mut self) {
        let status = self.gateway.run(&["status"]).output;
        let advice = status.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(advice.contains("tidegate store forget card"), "{status}");
        self.gateway.stop();
        let done = self.gateway.run(&["store", "forget", "card"]);
        assert!(done.status.success(), "{}", done.output);
        if advice.contains("card.db away") {
            std::fs::remove_file(self.gateway.folder().join("card.db")).unwrap();
        }
        self.has_forgotten_card = true;
        self.gateway.spawn();
    }

    fn status(&self) -> io::Result<serde_json::Value> {
        let (code, body) =
            crate::harness::admin::get(&self.gateway.folder().join("data/admin.sock"), "/status")?;
        if code != 200 {
            return Err(io::Error::other(body));
        }
        Ok(serde_json::from_str(&body)?)
    }

    fn back_up(&mut self) -> io::Result<()> {
        // The command would open the store itself if the gateway did not run.
        self.status()?;
        let folder = tempfile::tempdir()?;
        let done = self.gateway.run(&["store", "backup", folder.path().join("backup").to_str().unwrap()]);
        if done.status.success() { Ok(()) } else { Err(io::Error::other(done.output)) }
    }

    /// The readings that are missing anywhere.
    fn missing(&self) -> BTreeSet<u64> {
        let expected = [("$queue/all", READINGS, 1), ("$queue/even", READINGS, 2), ("#", RETAINED, 1)];
        let missing_of = |(filter, end, step)| {
            (0..end)
                .step_by(step)
                .filter(move |number| !self.arrived.get(filter).is_some_and(|got| got.contains(number)))
        };
        expected.into_iter().flat_map(missing_of).collect()
    }
}

/// Repeats `step` until it is done or fails.
fn eventually_done(mut step: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    eventually("the last message", PATIENCE, || match step() {
        Ok(false) => Err("more are counted".to_owned()),
        ended => Ok(ended.map(drop)),
    })
}

/// Runs one draw, and names its outcome.
fn draw(seed: u64, disk: Option<Disk>) -> &'static str {
    let mut random = Random(seed);
    let has_second_file = disk.is_none() && random.percent(25);
    let mut site = Site::new(disk, has_second_file);
    let is_main = !has_second_file || random.percent(50);
    let file = if is_main { site.gateway.store_file() } else { site.gateway.folder().join("card.db") };
    let earlier = if random.percent(25) {
        Some(site.fill_in_two_runs(&file, &mut random))
    } else {
        site.publish(0..READINGS);
        None
    };
    if let Some(disk) = &site.disk {
        disk.fill_but(3 << 20);
    }
    let state = random.one_of(&["stopped", "killed", "in use"]);
    match state {
        "stopped" => _ = site.gateway.stop(),
        "killed" => _ = site.gateway.kill(),
        _ => {}
    }
    let is_stale = earlier.is_some();
    let kind = if is_stale { "stale" } else { "wrong" };
    let part = match earlier {
        Some(earlier) => make_stale(&file, earlier, &mut random),
        None => damage(&file, &mut random),
    };
    println!("draw {seed}: {part:?} of {:?} is {kind}, {state}", file.file_name().unwrap());
    if state != "in use" {
        site.gateway.spawn();
    }
    for filter in ["#", "$queue/even", "$queue/all"] {
        site.supervise(filter, |site| site.read_or_purge(filter));
    }
    site.supervise("a backup", Site::back_up);
    site.supervise("the status", |site| site.status().map(drop));
    let store = &site.gateway.status()["store"];
    let is_reported = !store["loss"].is_null();
    let outcome = judge(&site, &Damage { part, is_main, is_stale, state }, is_reported);
    if is_reported || site.has_forgotten_card {
        site.live_again();
    }
    outcome
}

/// Checks what has arrived against what the manual allows, and names the outcome.
fn judge(site: &Site, damage: &Damage, is_reported: bool) -> &'static str {
    let Damage { ref part, is_main, is_stale, state } = *damage;
    let missing = site.missing();
    if site.false_messages > 0 {
        assert!(
            is_reported && site.gateway.log().contains("below a lost branch page"),
            "{} false messages",
            site.false_messages
        );
        return "false below a lost branch page, and reported";
    }
    if site.has_forgotten_card {
        // Only the loss of a page together with its copy does that, or a file that has gone back.
        assert!(part.end - part.start > BLOCK);
        assert!(!is_main || (is_stale && part.contains(&DATABASE_AT)));
        return "the backlog file is lost, and reported";
    }
    if let Some(first) = missing.first()
        && !is_reported
    {
        let is_end = missing.len() as u64 == READINGS - first;
        if is_end && is_main && is_stale && part.start < WAL_AT && part.contains(&DATABASE_AT) {
            return "the whole store has gone back";
        }
        assert!(
            is_end && is_main && state != "stopped" && part.start < WAL_END_MAX,
            "lost without a report: {missing:?}"
        );
        return "the end of the log is lost";
    }
    match (site.has_needed_room, is_reported) {
        (true, _) => "down until there was room",
        (false, false) => "harmless",
        _ if missing.len() as u64 == READINGS => "a whole queue is lost, and reported",
        _ if site.gateway.log().contains("pages were removed") => "repaired in place, and reported",
        _ => "recovered, and reported",
    }
}

/// `TIDEGATE_DAMAGES` is the number of draws. `TIDEGATE_DAMAGE_FIRST` is the seed of the first one.
fn run(daily: u64, mut disk: impl FnMut() -> Option<Disk>) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("TIDEGATE_DAMAGE_FIRST", 1);
    let mut outcomes = BTreeMap::<&str, Vec<u64>>::new();
    for seed in first..first + number("TIDEGATE_DAMAGES", daily) {
        let disk = disk();
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| draw(seed, disk)));
        outcomes.entry(outcome.unwrap_or("FAILED")).or_default().push(seed);
    }
    for (outcome, seeds) in &outcomes {
        println!("{:5} {outcome}", seeds.len());
    }
    assert_eq!(outcomes.get("FAILED"), None);
}

#[test]
#[ignore = "slow"]
fn with_room_for_a_copy_the_gateway_serves_again_and_reports_each_loss() {
    run(6, || None);
}

#[test]
#[ignore = "slow"]
fn without_room_for_a_copy_it_repairs_in_place_or_waits_for_room() {
    if Disk::mount(256).is_some() {
        run(4, || Disk::mount(256));
    }
}

#[test]
#[ignore = "slow"]
fn a_queue_that_a_false_topic_below_a_lost_branch_page_blocks_lives_on_after_a_purge() {
    let mut site = Site::new(None, false);
    site.publish(RETAINED..1000);
    site.gateway.stop();
    let mut content = std::fs::read(site.gateway.store_file()).unwrap();
    for block in content[DATABASE_AT as usize..].chunks_mut(BLOCK as usize) {
        // The branch pages of the list of free pages have fewer keys.
        if block.starts_with(&[2, 0]) && block[2] > 5 {
            block.fill(0);
        } else if let Some(at) = block.windows(6).position(|bytes| bytes == b"r/0/50") {
            block[at] = 0;
        }
    }
    std::fs::write(site.gateway.store_file(), content).unwrap();
    site.gateway.spawn();
    for filter in ["$queue/even", "$queue/all"] {
        site.supervise(filter, |site| site.read_or_purge(filter));
    }
    assert!(site.false_messages > 0 && site.gateway.log().contains("below a lost branch page"));
    site.live_again();
}
