//! How long a link waits for a date that is doubted or not set.

use tidegate_model::api::ConnectAck;
use tidegate_model::bridge::mark::DeliveryMark;
use tidegate_model::time::{ClockState, DATE_MIN, StartupClocks, SystemDate};

use super::*;
use crate::config::pack::PackConfig;

const DOUBTED: ClockState = ClockState::Unknown;
const UNSET: ClockState = ClockState::Unsynchronized;
const WHOLE_WAIT: u64 = 120 * SECOND;

/// An offline link that sends times, on a machine that has just rebooted.
struct Site {
    link: Link,
    booted: Wall,
    fetched: u16,
}

impl Site {
    fn new(state: ClockState, age_secs_max: Option<u32>) -> Self {
        let start = |boot_id, state| {
            let system = SystemDate { date: DATE_MIN, state };
            StartupClocks { mono: Mono(0), system, boot_id, uptime_millis: 0 }
        };
        let (timeline, calendar) = Calendar::default().resume(Wall(0), start(1, ClockState::Confirmed));
        let (timeline, calendar) = calendar.resume(timeline.at(Mono(SECOND)).wall, start(2, state));
        let now = timeline.at(Mono(0));

        let pack = PackConfig { topic: "s/pack".into(), receipts: false, ..PackConfig::default() };
        let mut link = Link::new(LinkConfig { pack: Some(pack), ..config(1, false) }, 3);
        link.set_calendar(Arc::new(calendar), now);
        link.handle_attached();
        let connected = ConnectAck { age_secs_max, ..ConnectAck::default() };
        link.handle_event(Priority::Normal, ClientEvent::Connected(Box::new(connected)), now).unwrap();
        Self { link, booted: now.wall, fetched: 0 }
    }

    fn at(&self, micros: u64) -> Now {
        Now { mono: Mono(micros), wall: Wall(self.booted.0 + micros / 1000) }
    }

    /// Delivers a message that was published `now`.
    fn fetch(&mut self, expiry_secs: Option<u64>, mark: Option<DeliveryMark>, now: u64) {
        let now = self.at(now);
        let expires = expiry_secs.map(|secs| now.wall.plus_secs(secs));
        let head = MessageHead { published: now.wall, expires, ..MessageHead::default() };
        self.fetched += 1;
        let mut delivery = delivery(self.fetched, Message::new("s/t", b"x", head));
        delivery.subscription_ids = mark.map(DeliveryMark::ids);
        self.link.handle_event(Priority::Normal, ClientEvent::Deliver(delivery), now).unwrap();
    }

    /// Runs the timers until no message is held, and returns that time.
    fn end_of_wait(&mut self) -> u64 {
        let mut now = 0;
        while let Some(Mono(due)) = self.link.clock_wait.next_deadline() {
            now = due;
            self.link.handle_timeout(self.at(now));
        }
        assert!(!self.link.clock_wait.is_buffering());
        now
    }
}

#[test]
fn only_the_wait_for_a_doubted_date_ends_after_half_of_the_shortest_lifetime() {
    for (state, expiry_secs, age_secs_max, end) in [
        (DOUBTED, None, None, WHOLE_WAIT),
        (DOUBTED, Some(3_600), None, WHOLE_WAIT),
        (DOUBTED, Some(60), Some(100), 30 * SECOND),
        (DOUBTED, Some(60), Some(40), 20 * SECOND),
        (DOUBTED, Some(1), None, SECOND / 2),
        (UNSET, Some(60), Some(200), WHOLE_WAIT),
    ] {
        let mut site = Site::new(state, age_secs_max);
        bring_up(&mut site.link, 0);
        site.fetch(expiry_secs, None, 0);
        site.fetch(None, None, 0);
        assert_eq!(site.end_of_wait(), end, "{state:?}, {expiry_secs:?}, {age_secs_max:?}");

        site.fetch(None, None, end);
        assert!(!site.link.clock_wait.is_buffering(), "a link waits once");
    }
}

#[test]
fn a_message_that_an_outage_has_left_no_time_does_not_end_the_wait_at_the_login() {
    let mut site = Site::new(DOUBTED, None);
    site.fetch(Some(60), None, 0);
    site.fetch(None, None, 0);
    bring_up(&mut site.link, 59 * SECOND);
    assert_eq!(site.end_of_wait(), 89 * SECOND);
}

#[test]
fn a_short_lived_message_late_in_the_wait_ends_it_at_once() {
    let mut site = Site::new(DOUBTED, None);
    bring_up(&mut site.link, 0);
    site.fetch(None, None, 0);
    site.link.handle_timeout(site.at(50 * SECOND));
    site.fetch(Some(1), None, 50 * SECOND);
    assert_eq!(site.end_of_wait(), 50 * SECOND);
}

#[test]
fn a_message_that_is_exempt_from_the_age_limit_does_not_shorten_the_wait() {
    let mut site = Site::new(DOUBTED, Some(40));
    bring_up(&mut site.link, 0);
    site.fetch(None, Some(DeliveryMark::ResentValue), 0);
    assert_eq!(site.end_of_wait(), WHOLE_WAIT);
}
