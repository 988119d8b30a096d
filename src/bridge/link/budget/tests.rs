//! The part alone, in virtual time. `tests/sim/subjects/budget.rs` has it in a whole gateway.

use tidegate_model::time::parse_utc;
use tidegate_model::{ClientCommand, Wall};

use super::period::{DAY_MILLIS, Period};
use super::*;
use crate::config::budget::BudgetConfig;

/// A link of a bridge with 30 MB from 1 April, and the note that its local broker has.
struct Rig {
    budget: Budget,
    outbox: Outbox,
    now: Now,
    note: Option<Box<str>>,
    notes: u64,
}

impl Rig {
    fn start(name: &str, note: Option<Box<str>>, account: SharedAccount) -> Self {
        let budget = Some(BudgetConfig { bytes: 30_000_000, renews: 1 });
        let config =
            LinkConfig { name: name.into(), keep_alive_secs: 3_600, budget, ..LinkConfig::default() };
        let now = Now { mono: Mono(0), wall: parse_utc("2027-04-01").unwrap() };
        let mut budget = Budget::new(Arc::new(config));
        budget.share(account);
        budget.attached(note.as_deref(), now);
        Self { budget, outbox: Outbox::default(), now, note, notes: 0 }
    }

    fn new() -> Self {
        Self::start("dc", None, SharedAccount::default())
    }

    fn restart(mut self) -> Self {
        self.store();
        Self::start("dc", self.note, SharedAccount::default())
    }

    fn pass(&mut self, secs: u64, sent: u64) {
        self.now = Now { mono: self.now.mono.plus_millis(secs * 1000), wall: self.now.wall.plus_secs(secs) };
        self.budget.count(WireBytes { sent, received: 0 }, true, &mut self.outbox, self.now);
        self.budget.refresh(true, self.now);
        self.store();
    }

    fn store(&mut self) {
        while let Some((_, ClientCommand::Link(LinkCommand::Remember { texts, .. }))) =
            self.outbox.poll_command()
        {
            (self.note, self.notes) = (texts.first().cloned(), self.notes + 1);
        }
    }

    fn counted(&self) -> u64 {
        self.budget.usage.0.period_bytes
    }
}

#[test]
fn a_period_from_the_31st_lasts_to_the_end_of_a_shorter_month() {
    let (calendar, mut now) = (Calendar::default(), parse_utc("2027-02-10").unwrap());
    let mut period = Period::around(31, &calendar, now);
    for ends in ["2027-02-28", "2027-03-31", "2027-04-30", "2027-05-31"] {
        now = parse_utc(ends).unwrap();
        assert_eq!(period.next(&calendar, Wall(now.0 - 1)), None, "{ends}");
        period = period.next(&calendar, now).unwrap();
    }
    let later = Wall(now.0 + 400 * DAY_MILLIS);
    assert!(period.next(&calendar, later).unwrap().age_millis(&calendar, later) < 31 * DAY_MILLIS);
}

#[test]
fn the_stored_count_is_never_behind_and_is_exact_after_a_stop() {
    let mut rig = Rig::new();
    for _ in 0..24 * 60 {
        rig.pass(60, 204);
        assert!(Rig::start("dc", rig.note.clone(), SharedAccount::default()).counted() >= rig.counted());
    }
    assert!(rig.notes <= 36, "{} notes in a day of pings", rig.notes);
    rig.budget.stop(false, &mut rig.outbox, rig.now);
    assert_eq!(rig.restart().counted(), 24 * 60 * 204);
}

#[test]
fn a_crash_loop_adds_nothing_while_offline_and_less_than_its_connections_cost() {
    let offline = (0..100).fold(Rig::new(), |rig, _| rig.restart());
    assert_eq!((offline.counted(), offline.note), (0, None));
    let online = (0..100).fold(Rig::new(), |mut rig, _| {
        rig.pass(1, 6_000);
        rig.restart()
    });
    assert!((600_000..1_200_000).contains(&online.counted()), "{}", online.counted());
}

#[test]
fn packs_wait_longer_then_low_priority_waits_then_normal_and_never_high() {
    let mut rig = Rig::new();
    Arc::make_mut(&mut rig.budget.config).pack = Some(Default::default());
    let states = [100_000, 450_000, 200_000, 200_000].map(|sent| {
        rig.pass(1, sent);
        let allowed =
            [Priority::Low, Priority::Normal, Priority::High].map(|of| rig.budget.allows(of, 100, rig.now));
        assert_eq!(rig.budget.allows_qos0(Priority::Normal, 100, rig.now), allowed[1]);
        (rig.budget.pack_delay_millis() > 0, allowed)
    });
    let all = [true; 3];
    assert_eq!(
        states,
        [(false, all), (true, all), (true, [false, true, true]), (true, [false, false, true])]
    );
}

#[test]
fn a_picture_of_five_days_share_leaves_when_that_is_saved() {
    let mut rig = Rig::new();
    while !rig.budget.allows(Priority::Normal, 4_000_000, rig.now) {
        assert!(!rig.budget.allows_qos0(Priority::Normal, 1, rig.now), "QoS 0 would take its savings");
        let wait = rig.budget.next_deadline().unwrap().millis_since(rig.now.mono);
        rig.pass(wait.div_ceil(1000), 0);
    }
    assert_eq!(rig.now.mono.as_millis() / DAY_MILLIS, 4);
}

#[test]
fn the_links_of_a_bridge_spend_one_budget() {
    let account = SharedAccount::default();
    let [mut a, mut b] = ["dc/a", "dc/b"].map(|name| Rig::start(name, None, account.clone()));
    assert!(b.budget.allows(Priority::Normal, 500_000, b.now));
    a.budget.sent(Priority::Normal, 500_000, &mut a.outbox, a.now);
    assert!(!b.budget.allows(Priority::Normal, 500_000, b.now));
    account.grant(1_000_000, b.now.wall).unwrap();
    assert!(b.budget.allows(Priority::Normal, 500_000, b.now));
}
