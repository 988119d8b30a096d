//! Links with receipts, behind a central broker that loses packs and an unpacker that is slow or away.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::pack::{Pack, Receipt, ReceiptOutcome, RejectedMessages};
use tidegate_model::status::ReceiptStatus;

use super::cloud::PACK_TOPIC;
use super::wire::{LTE, SAT, Shape};
use super::world::{Looks, URGENT, adaptive, with_urgent};
use super::*;
use crate::config::pack::PackConfig;

const MINUTE: u64 = 60 * SECOND;
/// The links and the unpacker take turns of this length.
const STEP: u64 = 20_000;
/// TCP, IP and TLS of a small packet, and the TCP acknowledgement for it, in bytes.
const PACKET_OVERHEAD_BYTES: u64 = 52 + 22 + 52;

/// Gateways, the unpacker's queue at their central broker, and an unpacker that follows
/// `docs/reference/pack-format.md`.
struct Fleet {
    now: u64,
    sites: Vec<World>,
    queue: VecDeque<(usize, Pack)>,
    queue_max: usize,
    /// What the unpacker takes in a second. 0: it is away.
    messages_per_second: u64,
    busy_until: u64,
    /// It takes nothing, for this reason.
    not_now: Option<&'static str>,
    /// It rejects the messages with these numbers.
    forbidden: Vec<u32>,
    /// The central broker loses one pack in so many, and as many receipts. 0: none.
    loses: u64,
    jitter: Random,
    /// By site and stream: the last pack that was taken.
    taken: BTreeMap<(usize, u64), u64>,
    /// Packs that were sent, and how many of them brought no new message or piece.
    packs: (usize, usize),
}

impl Fleet {
    fn new(sites: usize, count: u32, shape: Shape) -> Self {
        let pack = PackConfig { topic: PACK_TOPIC.into(), ..PackConfig::default() };
        let config = LinkConfig { pack: Some(pack), ..with_urgent(adaptive()) };
        let site = |_| {
            let mut world = World::new(config.clone(), Habits::default(), count, &[]);
            world.shape(shape);
            world.looks(Looks::Alike);
            world.size(150);
            world.noise(22);
            world
        };
        let sites: Vec<World> = (0..sites).map(site).collect();
        Self {
            now: sites[0].now,
            sites,
            queue: VecDeque::new(),
            queue_max: 1_000,
            messages_per_second: 100_000,
            busy_until: 0,
            not_now: None,
            forbidden: Vec::new(),
            loses: 0,
            jitter: Random(1),
            taken: BTreeMap::new(),
            packs: (0, 0),
        }
    }

    /// Ends early when all is settled.
    fn run(&mut self, micros: u64) {
        let until = self.now + micros;
        while self.now < until && !self.sites.iter().all(World::is_done) {
            self.now += if self.messages_per_second == 0 { SECOND } else { STEP };
            for site in 0..self.sites.len() {
                self.sites[site].run(self.now);
                for pack in std::mem::take(&mut self.sites[site].cloud.forwarded) {
                    self.packs = (self.packs.0 + 1, self.packs.1 + 1);
                    if !self.is_lost() && self.queue.len() < self.queue_max {
                        self.queue.push_back((site, pack));
                    }
                }
            }
            while self.messages_per_second > 0
                && self.busy_until < self.now
                && let Some((site, pack)) = self.queue.pop_front()
            {
                let micros = pack.entries.len() as u64 * SECOND / self.messages_per_second;
                self.busy_until = self.busy_until.max(self.now - STEP) + micros;
                let receipt = Receipt::new(pack.head.sequence.unwrap(), self.unpack(site, pack));
                if !self.is_lost() {
                    self.sites[site].send(&format!("{PACK_TOPIC}/receipt"), &receipt.encode());
                }
            }
        }
    }

    fn is_lost(&mut self) -> bool {
        self.loses > 0 && self.jitter.between(1, self.loses) == 1
    }

    fn unpack(&mut self, site: usize, mut pack: Pack) -> ReceiptOutcome {
        let sequence = pack.head.sequence.unwrap();
        let cloud = &mut self.sites[site].cloud;
        let next = self.taken.get(&(site, sequence.stream)).map(|last| last + 1);
        if let Some(reason) = self.not_now {
            return ReceiptOutcome::NotNow(reason.into());
        } else if !sequence.first && next != Some(sequence.number) {
            return ReceiptOutcome::OutOfSequence;
        }
        let mut rejected = Vec::new();
        let mut index = 0;
        let has_number = pack.piece.is_none_or(|piece| piece.offset == 0);
        pack.entries.retain(|entry| {
            let is_forbidden =
                has_number && self.forbidden.iter().any(|n| entry.payload.starts_with(&n.to_be_bytes()));
            is_forbidden.then(|| RejectedMessages::add(&mut rejected, index, "ACL"));
            index += 1;
            !is_forbidden
        });
        let before = cloud.order.len();
        let is_piece = pack.piece.is_some();
        if !pack.entries.is_empty() && !cloud.take_pack(pack, self.now) {
            return ReceiptOutcome::StartAgain;
        }
        if is_piece || cloud.order.len() > before {
            self.packs.1 -= 1;
        }
        self.taken.insert((site, sequence.stream), sequence.number);
        ReceiptOutcome::Taken(rejected)
    }

    fn status(&self) -> ReceiptStatus {
        self.sites[0].status().progress.pack.unwrap().receipts.unwrap()
    }

    fn assert_drains(&mut self, count: u32, micros: u64) {
        self.run(micros);
        for site in &self.sites {
            assert!(site.is_done(), "{:?}", site.status());
            assert_eq!(site.dead_numbers(), self.forbidden);
            let allowed = (0..count).filter(|number| !self.forbidden.contains(number));
            assert!(order(site, URGENT, false).into_iter().eq(allowed));
        }
    }
}

#[test]
#[ignore = "slow"]
fn all_arrives_in_order_or_is_rejected_though_packs_and_receipts_are_lost() {
    for seed in 0..if messages() > 2_000 { 500 } else { 12 } {
        println!("seed {seed}");
        let (count, size) = [(4_000, 150), (8, 40_000)][seed as usize % 2];
        let mut fleet = Fleet::new(1, count, LTE);
        fleet.jitter = Random(seed);
        fleet.loses = 6;
        fleet.forbidden = vec![2, count - 3];
        fleet.sites[0].size(size);
        fleet.sites[0].noise(size / 2);
        for _ in 0..6 {
            let micros = fleet.jitter.between(0, 2 * SECOND);
            fleet.run(micros);
            match fleet.jitter.between(0, 2) {
                0 => fleet.sites[0].cut(0),
                1 => fleet.taken.clear(),
                _ => fleet.sites[0].cloud.pieces.clear(),
            }
        }
        fleet.assert_drains(count, 120 * MINUTE);
    }
}

#[test]
#[ignore = "slow"]
fn a_backlog_leaves_at_the_speed_of_a_satellite_uplink() {
    let mut fleet = Fleet::new(1, 1_000_000, SAT);
    fleet.run(10 * SECOND);
    let before = fleet.sites[0].cloud.order.len();
    fleet.run(10 * SECOND);
    let rate = (fleet.sites[0].cloud.order.len() - before) / 10;
    println!("sat: {rate} a second");
    assert!(rate >= 2_500 && fleet.sites[0].status().counters.resent == 0);
}

#[test]
#[ignore = "slow"]
fn an_unpacker_that_is_away_costs_little_ends_no_connection_and_is_found_at_once() {
    for (alarms_every, subscribed) in [(24 * 60, Some("")), (1, Some("")), (1, None)] {
        let mut fleet = Fleet::new(1, 3_000, LTE);
        fleet.messages_per_second = 0;
        fleet.sites[0].cloud.subscribed = subscribed;
        for _ in 0..24 * 60 / alarms_every {
            fleet.sites[0].publish(Priority::High);
            fleet.run(alarms_every * MINUTE);
        }
        let status = fleet.sites[0].status();
        let packs = status.counters.packs;
        let payloads = status.counters.pack_bytes_after;
        let bytes = payloads + packs * (2 * PACKET_OVERHEAD_BYTES + 40);
        println!("away, an alarm every {alarms_every} min: {packs} packs, {bytes} bytes a day");
        assert!(bytes <= 1_000_000);
        assert_eq!((fleet.sites[0].connects, status.counters.acked), (1, 0));
        assert_eq!(status.progress.throttled_per_min, None);
        assert!(fleet.status().waiting_ms > Some(86_000_000) && fleet.status().heard_ms.is_none());
        fleet.messages_per_second = 100_000;
        fleet.sites[0].cloud.subscribed = Some("");
        fleet.assert_drains(3_000, if subscribed.is_some() { 10 * SECOND } else { 16 * MINUTE });
    }
}

#[test]
fn a_new_alarm_and_an_operator_end_a_long_pause() {
    let ends: [fn(&mut World); 2] = [|site| _ = site.publish(Priority::High), World::retry];
    for end_pause in ends {
        let mut fleet = Fleet::new(1, 10, LTE);
        fleet.messages_per_second = 0;
        fleet.queue_max = 0;
        fleet.sites[0].publish(Priority::High);
        fleet.run(70 * MINUTE);
        fleet.messages_per_second = 100_000;
        fleet.queue_max = 10;
        end_pause(&mut fleet.sites[0]);
        fleet.assert_drains(10, 3 * SECOND);
    }
}

#[test]
fn the_status_has_the_reason_of_an_unpacker_that_takes_nothing() {
    let mut fleet = Fleet::new(1, 1_000, LTE);
    fleet.not_now = Some("the disk is full");
    fleet.run(MINUTE);
    assert_eq!(fleet.status().reason.as_deref(), fleet.not_now);
    assert!(fleet.status().waiting_ms > Some(55_000) && fleet.packs.0 < 25, "{:?}", fleet.packs);
    fleet.not_now = None;
    fleet.assert_drains(1_000, 20 * SECOND);
    assert_eq!((fleet.status().reason, fleet.status().waiting_ms), (None, None));
}

/// The central broker queues one pack for each gateway, and the unpacker needs 4 s or 20 s for these.
#[test]
#[ignore = "slow"]
fn a_fleet_that_comes_back_at_once_drains_and_sends_few_packs_twice() {
    let (sites, count) = if messages() > 2_000 { (1_000, 8_000) } else { (12, 8_000) };
    for messages_per_site in [100, 20] {
        let mut fleet = Fleet::new(sites, count, LTE);
        fleet.queue_max = sites;
        fleet.messages_per_second = messages_per_site * sites as u64;
        let start = fleet.now;
        let ideal = u64::from(count) / messages_per_site * SECOND;
        fleet.assert_drains(count, 2 * ideal);
        let (sent, twice) = fleet.packs;
        let took = (fleet.now - start) / SECOND;
        println!(
            "{sites} gateways, {} a second: {took} s, {twice} of {sent} packs twice",
            fleet.messages_per_second
        );
        assert!(10 * twice <= sent);
    }
}
