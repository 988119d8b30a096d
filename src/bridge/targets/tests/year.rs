//! A year of a gateway on a mobile uplink: the link machine in virtual time, with a primary that is offline
//! now and then.

use tidegate_model::{ClientEvent, Mono, Now, Priority, Random, Wall};

use crate::config::{LinkConfig, Rule};
use crate::link::{Link, TransportCommand};
use crate::requests::{
    DisconnectCause, SessionPresence, UpstreamCapabilities, UpstreamOutcome, UpstreamRequest,
};
use crate::status::LinkState;

const SECOND: u64 = 1_000;
const YEAR: u64 = 365 * 86_400 * SECOND;
/// One way there and back, in milliseconds.
const TRIP: u64 = 200;
/// An uplink that is offline for longer ends connections, in milliseconds.
const NOTICED: u64 = 20 * SECOND;
/// When an unanswered SYN is sent again, in milliseconds.
const SYNS: [u64; 4] = [0, SECOND, 3 * SECOND, 7 * SECOND];
const CONNECT_TIMEOUT: u64 = 10 * SECOND;

/// From and until.
type Outages = Vec<(u64, u64)>;

/// About so many in a year, each between 1 and 2 of the lengths.
fn outages(jitter: &mut Random, in_a_year: u64, lengths: &[u64]) -> Outages {
    let mut all: Outages = vec![];
    let mut at = 0;
    loop {
        at += jitter.between(60 * SECOND, 2 * YEAR / in_a_year);
        let length = lengths[jitter.between(0, lengths.len() as u64 - 1) as usize];
        if at >= YEAR {
            return all;
        }
        all.push((at, at + jitter.between(length, 2 * length)));
        at = all[all.len() - 1].1;
    }
}

fn is_offline(outages: &Outages, at: u64) -> bool {
    let next = outages.partition_point(|(from, _)| *from <= at);
    next > 0 && outages[next - 1].1 > at
}

/// When the next outage begins that is longer than this.
fn next_outage(outages: &Outages, at: u64, longer: u64) -> u64 {
    let next = outages.partition_point(|(from, _)| *from <= at);
    outages[next..].iter().find(|(from, until)| until - from > longer).map_or(YEAR, |(from, _)| *from)
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Account {
    fail_overs: u64,
    /// The primary was there.
    needless: u64,
    /// Time at the standby while the primary was there, in milliseconds.
    wrong: u64,
    returns: u64,
}

struct Site {
    link: Link,
    uplink: Outages,
    failover: Outages,
    now: u64,
    /// When the attempt at an address has come to something, and whether it is there.
    dialing: Option<(u64, usize, bool)>,
    looking: Option<(u64, bool)>,
    alive_at: Option<u64>,
    lost_at: Option<u64>,
    /// A standby counts as soon as it answers: the primary is not asked once more.
    by_the_clock: bool,
    has_asked: bool,
    in_use: usize,
    account: Account,
}

impl Site {
    fn new(seed: u64, by_the_clock: bool) -> Self {
        let jitter = &mut Random(seed);
        let address =
            |n| crate::config::address::Address { host: format!("host{n}"), port: 1883, tls: false };
        let config = LinkConfig {
            name: "l".into(),
            addresses: (0..2).map(address).collect(),
            out: vec![Rule::default()],
            ..LinkConfig::default()
        };
        let mut link = Link::new(config, seed);
        link.handle_attached();
        let now = Now::default();
        link.handle_event(Priority::Normal, ClientEvent::Connected(Box::default()), now).unwrap();
        Self {
            link,
            uplink: outages(jitter, 1_000, &[3, 10, 30, 60, 300, 1_200, 3_600].map(|s| s * SECOND)),
            failover: outages(jitter, 25, &[60, 300, 1_800].map(|s| s * SECOND)),
            now: 0,
            dialing: None,
            looking: None,
            alive_at: None,
            lost_at: None,
            by_the_clock,
            has_asked: false,
            in_use: 0,
            account: Account::default(),
        }
    }

    fn clock(&self) -> Now {
        Now { mono: Mono::default().plus_millis(self.now), wall: Wall(self.now) }
    }

    /// An attempt that begins now: when it is over, and whether the upstream is there.
    fn reach(&self, address: usize) -> (u64, bool) {
        for syn in SYNS.map(|syn| self.now + syn) {
            if !is_offline(&self.uplink, syn) {
                return (syn + TRIP, address != 0 || !is_offline(&self.failover, syn));
            }
        }
        (self.now + CONNECT_TIMEOUT, false)
    }

    fn run(mut self) -> Account {
        while self.now < YEAR {
            self.pump();
            let timer = self.link.next_deadline().map(|at| at.as_millis());
            let mine = [
                self.dialing.map(|(at, ..)| at),
                self.looking.map(|(at, _)| at),
                self.alive_at,
                self.lost_at,
            ];
            let next = mine.into_iter().flatten().chain(timer).min().unwrap_or(YEAR);
            self.pass(next.max(self.now));
            self.handle();
        }
        self.account
    }

    /// Time passes.
    fn pass(&mut self, until: u64) {
        let is_elsewhere = self.link.state() == LinkState::Up && self.link.address() != 0;
        while is_elsewhere && self.now < until {
            // The primary does not change within this step.
            let change = next_outage(&self.failover, self.now, 0);
            let end = self.failover.iter().map(|(_, end)| *end).find(|end| *end > self.now).unwrap_or(YEAR);
            let step = until.min(change).min(end);
            self.account.wrong += if is_offline(&self.failover, self.now) { 0 } else { step - self.now };
            self.now = step;
        }
        self.now = until;
    }

    fn pump(&mut self) {
        let now = self.clock();
        while let Some(request) = self.link.poll_send(now) {
            if let UpstreamRequest::Ping = request {
                self.alive_at = Some(self.now + TRIP);
            }
        }
        while let Some(wish) = self.link.poll_transport() {
            self.dialing = None;
            self.lost_at = None;
            self.alive_at = None;
            if let TransportCommand::Connect(address) = wish {
                let is_skipped = self.by_the_clock && std::mem::take(&mut self.has_asked);
                let (at, is_there) = if is_skipped { (self.now, false) } else { self.reach(address) };
                self.dialing = Some((at, address, is_there));
            }
        }
        if self.link.poll_health_check(now).is_some() {
            self.looking = Some(self.reach(0));
        }
        while self.link.poll_local().is_some() || self.link.poll_notice().is_some() {}
    }

    fn handle(&mut self) {
        let now = self.clock();
        if let Some((_, address, is_there)) = self.dialing.take_if(|(at, ..)| *at <= self.now) {
            return if is_there {
                self.log_in(address)
            } else {
                self.link.handle_unreachable("away".into(), now)
            };
        }
        if let Some((_, is_well)) = self.looking.take_if(|(at, _)| *at <= self.now) {
            return self.link.handle_health_check(
                (!is_well).then(|| (DisconnectCause::Unreachable, "away".into())),
                0,
                now,
            );
        }
        if self.alive_at.take_if(|at| *at <= self.now).is_some() {
            return self.link.handle_outcome(UpstreamOutcome::Alive, now);
        }
        if self.lost_at.take_if(|at| *at <= self.now).is_some() {
            return self.link.handle_outcome(UpstreamOutcome::over(DisconnectCause::Closed, "lost"), now);
        }
        self.link.handle_timeout(now);
    }

    fn log_in(&mut self, address: usize) {
        let now = self.clock();
        self.link.handle_connecting();
        self.link.handle_connected(now);
        let terms = UpstreamCapabilities {
            session_presence: SessionPresence::Unwanted,
            ..UpstreamCapabilities::default()
        };
        self.link.handle_outcome(UpstreamOutcome::LoginAccepted(terms), now);
        if self.link.state() != LinkState::Subscribing {
            self.has_asked = true;
            return;
        }
        let before = std::mem::replace(&mut self.in_use, address);
        self.link.handle_outcome(UpstreamOutcome::Ready, now);
        let cut = next_outage(&self.uplink, self.now, NOTICED) + NOTICED;
        let death = if address == 0 { next_outage(&self.failover, self.now, 0) } else { YEAR };
        self.lost_at = Some(cut.min(death));
        match (before, address) {
            (0, 1) => {
                self.account.fail_overs += 1;
                if !is_offline(&self.failover, self.now) {
                    self.account.needless += 1;
                }
            }
            (1, 0) => self.account.returns += 1,
            _ => {}
        }
    }
}

/// Years of different gateways, added up.
fn years(by_the_clock: bool) -> (Account, u64) {
    let count = std::env::var("TIDEGATE_LINK_YEARS").map_or(4, |text| text.parse().expect("a number"));
    let mut sum = Account::default();
    for seed in 0..count {
        let year = Site::new(seed, by_the_clock).run();
        sum.fail_overs += year.fail_overs;
        sum.needless += year.needless;
        sum.wrong += year.wrong;
        sum.returns += year.returns;
    }
    eprintln!("{count} years, by the clock: {by_the_clock}: {sum:?}");
    (sum, count)
}

#[test]
#[ignore = "slow"]
fn a_year_on_a_mobile_uplink_has_no_needless_hand_over() {
    let (account, count) = years(false);
    assert_eq!(account.needless, 0);
    assert!(account.fail_overs >= 10 * count, "the primary was away often enough: {account:?}");
    assert!(account.wrong <= count * 2 * 3_600 * SECOND, "two hours a year at the wrong broker");
}

#[test]
#[ignore = "slow"]
fn a_rule_that_only_looks_at_the_clock_hands_over_needlessly() {
    let (account, count) = years(true);
    assert!(account.needless >= 50 * count, "{account:?}");
}
