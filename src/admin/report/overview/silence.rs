//! Devices that used to send regularly and are silent now.
//!
//! Once a minute the driver calls [`Silence::heard`] with the clients that connected or sent since the last
//! call. Times are seconds of a monotonic clock. Bound: [`KNOWN_MAX`].

use hashbrown::HashMap;

use tidegate_model::SharedSort;

/// Devices that are watched.
pub(crate) const KNOWN_MAX: usize = 1000;
/// A device counts as regular after this many similar intervals.
const REGULAR: u8 = 20;
/// Messages closer together than this count as one.
const SAME_S: u32 = 30;
/// Tolerance for the minute between two samples.
const SLACK_S: u32 = 60;
/// A silence lasts at least so many times as long as the usual pause.
const PAUSES: u32 = 3;
/// After this long a device counts as removed.
const GONE_S: u32 = 7 * 86_400;

#[derive(Clone, Copy, Debug, Default)]
struct SendPattern {
    last_s: u32,
    /// The usual pause.
    pause_s: u32,
    /// Consecutive intervals of about that length.
    times: u8,
}

/// The send pattern of each client.
#[derive(Debug, Default)]
pub struct Silence(HashMap<Box<str>, SendPattern>);

/// A device that is silent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Silent {
    /// Client identifier.
    pub client: String,
    /// Seconds of silence.
    pub for_s: u32,
    /// Its usual interval in seconds.
    pub every_s: u32,
}

impl Silence {
    /// Records when these clients last sent.
    pub fn heard(&mut self, clients: Vec<(Box<str>, u32)>, now_s: u32) {
        self.0.retain(|_, pattern| now_s.saturating_sub(pattern.last_s) < GONE_S);
        if self.0.len() + clients.len() > KNOWN_MAX {
            // Clients that were never regular are evicted.
            self.0
                .retain(|_, pattern| pattern.times >= REGULAR || now_s - pattern.last_s.min(now_s) < SLACK_S);
        }
        for (client, at_s) in clients {
            let has_room = self.0.len() < KNOWN_MAX;
            match self.0.get_mut(&client) {
                Some(pattern) => pattern.note(at_s),
                None if has_room => {
                    self.0.insert(client, SendPattern { last_s: at_s, ..SendPattern::default() });
                }
                None => {}
            }
        }
    }

    /// Who was regular and is silent for `after_s` or longer, the latest first.
    pub fn silent(&self, after_s: u32, now_s: u32) -> Vec<Silent> {
        let known =
            self.0.iter().map(|(client, pattern)| (client, pattern, now_s.saturating_sub(pattern.last_s)));
        let is_silent = |pattern: &SendPattern, for_s: u32| {
            pattern.times >= REGULAR && for_s >= after_s.max(pattern.pause_s.saturating_mul(PAUSES))
        };
        let mut found: Vec<Silent> = known
            .filter(|(_, pattern, for_s)| is_silent(pattern, *for_s))
            .map(|(client, pattern, for_s)| Silent {
                client: client.to_string(),
                for_s,
                every_s: pattern.pause_s,
            })
            .collect();
        found.shared_sort_by(|a, b| (a.for_s, &a.client).cmp(&(b.for_s, &b.client)));
        found
    }
}

impl SendPattern {
    fn note(&mut self, at_s: u32) {
        let pause = at_s.saturating_sub(self.last_s);
        self.last_s = self.last_s.max(at_s);
        if pause < SAME_S {
            return;
        }
        if self.pause_s > 0 && pause > self.pause_s * 2 + SLACK_S {
            *self = Self { last_s: self.last_s, ..Self::default() };
            return;
        }
        self.pause_s = if self.pause_s == 0 { pause } else { (self.pause_s * 3 + pause) / 4 };
        self.times = self.times.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u32 = 3600;

    /// A client, and whether it is heard in a minute.
    type Client = (&'static str, fn(u32) -> bool);

    /// Looks each minute for `minutes`.
    fn after(minutes: u32, heard: &[Client]) -> Silence {
        let mut silence = Silence::default();
        for minute in 0..minutes {
            let now = heard.iter().filter(|(_, is_heard)| is_heard(minute));
            silence.heard(now.map(|(name, _)| ((*name).into(), minute * 60)).collect(), minute * 60);
        }
        silence
    }

    fn names(silence: &Silence, now_s: u32) -> Vec<String> {
        silence.silent(2 * HOUR, now_s).into_iter().map(|one| one.client).collect()
    }

    #[test]
    fn a_regular_device_that_stops_is_silent_after_a_while_and_an_irregular_one_never_is() {
        let silence = after(
            600,
            &[
                ("steady", |minute| minute < 100),
                ("hourly", |minute| minute % 60 == 0),
                ("button", |minute| minute < 300 && minute * minute % 37 == 1),
                ("short", |minute| minute < 15),
            ],
        );
        assert_eq!(names(&silence, 99 * 60 + 2 * HOUR - 1), Vec::<String>::new());
        let found = silence.silent(2 * HOUR, 99 * 60 + 2 * HOUR);
        assert_eq!(found, [Silent { client: "steady".into(), for_s: 2 * HOUR, every_s: 60 }]);
        assert!(names(&silence, 99 * 60 + GONE_S).len() == 1, "until a week is over");
    }

    #[test]
    fn a_device_that_comes_back_has_to_be_regular_again() {
        let silence = after(400, &[("pump", |minute| !(100..390).contains(&minute))]);
        assert_eq!(names(&silence, 399 * 60 + 3 * HOUR), Vec::<String>::new());
        let hourly = after(60 * 40, &[("slow", |minute| minute % 60 == 0)]);
        assert_eq!(
            names(&hourly, 60 * 39 * 60 + 3 * HOUR - 1),
            Vec::<String>::new(),
            "three pauses at least"
        );
        assert_eq!(names(&hourly, 60 * 39 * 60 + 3 * HOUR), ["slow"]);
    }

    #[test]
    fn new_clients_do_not_evict_regular_devices() {
        let mut silence = after(30, &[("pump", |_| true)]);
        for minute in 30..40 {
            let crowd = (0..KNOWN_MAX as u32).map(|n| (format!("{minute}-{n}").into(), minute * 60));
            silence.heard(crowd.collect(), minute * 60);
            assert!(silence.0.len() <= KNOWN_MAX);
        }
        assert_eq!(names(&silence, 29 * 60 + 2 * HOUR), ["pump"]);
    }
}
