//! When each message of a probe was due, and when it arrived. Its *mark* is the probe's name and a number.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

#[derive(Clone, Default)]
pub struct Probes(Arc<Mutex<BTreeMap<&'static str, Vec<Sent>>>>);

struct Sent {
    due: Instant,
    delay: Option<Duration>,
}

/// What became of one probe's messages.
pub struct Outcome {
    name: &'static str,
    sent: usize,
    arrived: usize,
    pub longest: Duration,
}

impl Probes {
    /// The probe's next mark. Its delay counts from `due`, so it includes the time that its sender was blocked.
    pub fn mark(&self, name: &'static str, due: Instant) -> String {
        let mut probes = self.0.lock().unwrap();
        let sent = probes.entry(name).or_default();
        sent.push(Sent { due, delay: None });
        format!("@{name} {}", sent.len() - 1)
    }

    /// Records the arrival if the payload is a mark.
    pub fn arrived(&self, payload: &[u8]) {
        let Some(mark) = payload.strip_prefix(b"@") else { return };
        let (name, number) = str::from_utf8(mark).unwrap().split_once(' ').unwrap();
        let mut probes = self.0.lock().unwrap();
        let sent = &mut probes.get_mut(name).unwrap()[number.parse::<usize>().unwrap()];
        sent.delay.get_or_insert(sent.due.elapsed());
    }

    pub fn outcomes(&self) -> Vec<Outcome> {
        self.0.lock().unwrap().iter().map(|(name, sent)| Outcome::of(name, sent)).collect()
    }
}

impl Outcome {
    fn of(name: &'static str, sent: &[Sent]) -> Self {
        let delays = || sent.iter().filter_map(|one| one.delay);
        Self {
            name,
            sent: sent.len(),
            arrived: delays().count(),
            longest: delays().max().unwrap_or_default(),
        }
    }

    pub fn is_complete(&self) -> bool {
        self.arrived == self.sent
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, sent, arrived, longest } = self;
        write!(f, "{name}, with {arrived} of {sent} after at most {:.1} s", longest.as_secs_f64())
    }
}
