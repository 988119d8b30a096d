use super::pattern::GONE_S;
use super::*;

const HOUR: u32 = 3600;

fn at(seconds: u32) -> Now {
    Now { mono: Mono(u64::from(seconds) * 1_000_000), wall: Wall(u64::from(seconds) * 1000) }
}

#[derive(Default)]
struct Site {
    history: ClientHistory,
    opened: u64,
}

impl Site {
    fn connect(&mut self, client: &str, host: u8, second: u32) -> ConnId {
        self.opened += 1;
        let id = ConnId(self.opened);
        let address = Some([192, 0, 2, host].into());
        self.history.record_login(id, client.into(), &Identity::default(), address, at(second));
        id
    }

    fn visit(&mut self, client: &str, host: u8, seconds: [u32; 2], ending: DisconnectReason) {
        let id = self.connect(client, host, seconds[0]);
        self.history.record_end(id, ending, 0, at(seconds[1]));
    }

    /// Five devices, connected since the start, end `apart_s` one after the other from the first hour on.
    fn five(ending: DisconnectReason, apart_s: u32) -> Self {
        let mut site = Self::default();
        for n in 0..5 {
            site.visit(&format!("d{n}"), n, [0, HOUR + u32::from(n) * apart_s], ending);
        }
        site
    }

    fn vanished(&self, second: u32) -> usize {
        self.history.vanished(at(second).wall).len()
    }

    /// Each client stays connected for `minutes`, and publishes in the minutes that its function accepts.
    fn after(minutes: u32, clients: &[Publisher]) -> Self {
        let mut site = Self::default();
        let ids: Vec<_> = clients.iter().map(|(name, _)| site.connect(name, 1, 0)).collect();
        for minute in 0..minutes {
            let publishes = |id| ids.iter().zip(clients).any(|(own, (_, does))| *own == id && does(minute));
            site.history.sample(|id| publishes(id).then_some(minute * 60));
        }
        site
    }

    fn silent(&self, second: u32) -> Vec<&str> {
        self.history.silent(2 * HOUR, at(second).mono).into_iter().map(|(client, ..)| client).collect()
    }
}

type Publisher = (&'static str, fn(u32) -> bool);

#[test]
fn the_last_connections_are_kept_with_the_first_reason_for_each_end() {
    let mut site = Site::default();
    for n in 0..20 {
        site.visit("pump", 1, [n, n], DisconnectReason::Clean);
    }
    let old = site.connect("pump", 2, 30);
    let new = site.connect("pump", 3, 40);
    for (id, ending) in
        [(old, DisconnectReason::Lost), (new, DisconnectReason::KeepAlive), (new, DisconnectReason::Closed)]
    {
        site.history.record_end(id, ending, 0, at(50));
    }
    let record = site.history.of("pump").unwrap();
    let ends: Vec<_> = record.connections().map(|connection| connection.end.unwrap()).collect();
    assert_eq!(
        ends[..2],
        [(at(50).wall, DisconnectReason::KeepAlive), (at(40).wall, DisconnectReason::TakenOver)]
    );
    assert_eq!((ends.len(), record.address()), (CONNECTIONS_MAX, Some([192, 0, 2, 3].into())));
}

#[test]
fn devices_that_are_lost_together_have_vanished_until_they_are_back() {
    let mut site = Site::five(DisconnectReason::KeepAlive, 30);
    assert_eq!([HOUR + 125, HOUR + 130, 26 * HOUR].map(|second| site.vanished(second)), [0, 5, 0]);
    site.connect("stranger", 9, 2 * HOUR);
    assert_eq!(site.vanished(2 * HOUR), 5);
    site.connect("d0", 0, 2 * HOUR);
    assert_eq!(site.vanished(2 * HOUR), 0);
}

#[test]
fn devices_that_leave_sleep_fail_one_by_one_or_change_their_names_have_not_vanished() {
    assert_eq!(Site::five(DisconnectReason::Clean, 0).vanished(2 * HOUR), 0);
    assert_eq!(Site::five(DisconnectReason::Lost, 100).vanished(2 * HOUR), 0);
    let mut asleep = Site::five(DisconnectReason::Lost, 0);
    let mut renamed = Site::five(DisconnectReason::Lost, 0);
    for n in 0..5 {
        asleep.visit(&format!("d{n}"), n, [2 * HOUR, 2 * HOUR + 20], DisconnectReason::KeepAlive);
        renamed.connect(&format!("new-{n}"), n, HOUR + 5);
    }
    assert_eq!([asleep.vanished(3 * HOUR), renamed.vanished(3 * HOUR)], [0, 0]);
}

#[test]
fn short_connections_count_as_lost_devices_only_with_an_address_of_their_own() {
    for (addresses, connected_s, vanished) in [(1, 599, 0), (3, 20, 0), (6, 20, 6), (1, 600, 6)] {
        let mut site = Site::default();
        for n in 0..6 {
            site.visit(&format!("d{n}"), n % addresses, [0, connected_s], DisconnectReason::Lost);
        }
        assert_eq!(site.vanished(HOUR), vanished, "{addresses} addresses, {connected_s} s");
    }
}

#[test]
fn a_regular_device_that_stops_is_silent_after_a_while_and_an_irregular_one_never_is() {
    let site = Site::after(
        600,
        &[
            ("steady", |minute| minute < 100),
            ("hourly", |minute| minute % 60 == 0),
            ("button", |minute| minute < 300 && minute * minute % 37 == 1),
            ("short", |minute| minute < 15),
        ],
    );
    assert!(site.silent(99 * 60 + 2 * HOUR - 1).is_empty());
    assert_eq!(site.history.silent(2 * HOUR, at(99 * 60 + 2 * HOUR).mono), [("steady", 2 * HOUR, 60)]);
    assert_eq!([GONE_S - 1, GONE_S].map(|for_s| site.silent(99 * 60 + for_s).len()), [1, 0]);
}

#[test]
fn a_device_that_comes_back_has_to_be_regular_again() {
    let site = Site::after(400, &[("pump", |minute| !(100..390).contains(&minute))]);
    assert!(site.silent(399 * 60 + 3 * HOUR).is_empty());
    let hourly = Site::after(60 * 40, &[("slow", |minute| minute % 60 == 0)]);
    assert!(hourly.silent(42 * HOUR - 1).is_empty(), "three pauses at least");
    assert_eq!(hourly.silent(42 * HOUR), ["slow"]);
}

#[test]
fn a_crowd_takes_bounded_memory_and_evicts_neither_regular_nor_lost_devices() {
    let mut site = Site::after(30, &[("pump", |_| true)]);
    site.visit("lost", 1, [0, 1], DisconnectReason::Lost);
    for n in 0..5000 {
        site.visit(&format!("script-{n}"), 1, [HOUR, HOUR], DisconnectReason::Clean);
    }
    assert!(site.history.of("lost").is_some());
    for n in 0..5000 {
        site.connect(&format!("crowd-{n}"), 1, HOUR);
        let ClientHistory { records, open, .. } = &site.history;
        assert!(records.len() <= CLIENTS_KEPT + CLIENTS_SPARE && open.len() <= records.len());
    }
    assert_eq!(site.silent(29 * 60 + 2 * HOUR), ["pump"]);
    let long = "x".repeat(NAMES_BYTES_MAX + 1);
    site.connect(&long, 1, HOUR);
    assert!(site.history.of(&long).is_none());
}

#[test]
fn a_mass_loss_is_logged_at_a_bounded_rate_until_each_device_is_named_once() {
    let logged = |site: &Site| {
        site.history
            .records
            .values()
            .filter_map(|record| Some(record.absence_logged.as_ref()?.mono))
            .collect::<Vec<_>>()
    };
    let mut site = Site::default();
    for n in 0..200 {
        site.visit(&format!("d{n}"), n, [0, HOUR], DisconnectReason::Lost);
    }
    assert_eq!(logged(&site).len() as u64, log::BURST_LINES);
    for minute in 1..=180 {
        site.history.log_absences(at(HOUR + 60 * minute));
    }
    assert_eq!(logged(&site).len(), 200);
    assert_eq!(logged(&site).into_iter().max(), Some(at(HOUR + 15 * 60).mono));
}

#[test]
fn the_last_loss_of_a_flapping_device_and_the_silence_of_a_sleeping_one_are_logged() {
    let mut site = Site::default();
    for minute in 0..30 {
        site.visit("flapping", 1, [60 * minute, 60 * minute + 5], DisconnectReason::Lost);
        site.visit("sleeping", 2, [60 * minute, 60 * minute + 5], DisconnectReason::Clean);
    }
    let logged = |site: &Site| {
        ["flapping", "sleeping"]
            .map(|client| site.history.records[client].absence_logged.as_ref().map(|logged| logged.mono))
    };
    assert_eq!(logged(&site), [Some(at(5).mono), None]);
    site.history.log_absences(at(2 * HOUR));
    assert_eq!(logged(&site), [Some(at(2 * HOUR).mono); 2]);
}
