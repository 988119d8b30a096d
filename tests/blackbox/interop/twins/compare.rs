//! Where the clients of tidegate are worse off than those of Mosquitto, after the same steps.

use std::collections::BTreeSet;

use super::record::Record;
use super::site::{Side, Site};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    pub kind: Kind,
    /// Where it was seen.
    pub side: Side,
    /// Of the message.
    pub number: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// It reached a consumer only behind Mosquitto, or is too late behind tidegate.
    Missing,
    /// It arrived after a later message of its topic, and behind Mosquitto before it.
    Overtaken,
    /// Without a cut, it arrived so many times more.
    Surplus(usize),
    /// It is the newest value of its topic, and tidegate's twin does not retain it. Mosquitto's does, or it
    /// says that a connected device is online.
    NotRetained,
    /// It was deleted, and only tidegate's twin still retains it.
    NotDeleted,
}

pub struct Comparison<'a> {
    pub site: &'a Site,
    pub mosquitto: &'a Record,
    pub tidegate: &'a Record,
}

impl Comparison<'_> {
    pub fn of_arrivals(&self) -> Vec<Difference> {
        let keys: BTreeSet<_> = self.mosquitto.arrived.keys().chain(self.tidegate.arrived.keys()).collect();
        keys.into_iter().flat_map(|key| self.of_topic(key)).collect()
    }

    pub fn of_retained(&self) -> Vec<Difference> {
        Side::BOTH.into_iter().flat_map(|side| self.of_retained_at(side)).collect()
    }

    /// For one consumer and topic.
    fn of_topic(&self, key: &(usize, String)) -> Vec<Difference> {
        let side = self.site.consumers[key.0].side;
        let [theirs, ours] = [self.mosquitto, self.tidegate].map(|record| {
            let numbers = record.arrived.get(key).into_iter().flatten().copied();
            numbers.filter(|number| self.is_compared(*number, side)).collect::<Vec<_>>()
        });
        let first = |numbers: &[usize], number| numbers.iter().position(|other| *other == number);
        let mut found = Vec::new();
        for &number in theirs.iter().filter(|number| !ours.contains(number)) {
            found.push(Difference { kind: Kind::Missing, side, number });
        }
        let mut seen = BTreeSet::new();
        for &number in &ours {
            if !seen.insert(number) {
                continue;
            }
            let mut later = seen.range(number + 1..);
            if theirs.contains(&number) && later.any(|later| first(&theirs, *later) > first(&theirs, number))
            {
                found.push(Difference { kind: Kind::Overtaken, side, number });
            }
            let sent = &self.tidegate.sent[number];
            let most = if sent.retain { 1 } else { usize::MAX };
            let times =
                |numbers: &[usize]| numbers.iter().filter(|other| **other == number).take(most).count();
            if !sent.met_cut && times(&ours) > times(&theirs) {
                found.push(Difference { kind: Kind::Surplus(times(&ours) - times(&theirs)), side, number });
            }
        }
        found
    }

    fn is_compared(&self, number: usize, side: Side) -> bool {
        let sent = &self.tidegate.sent[number];
        let crosses_with_qos0 = sent.from != side && sent.qos.min(self.site.bridge.qos) == 0;
        let is_refused = sent.refused || self.mosquitto.sent[number].refused;
        !(is_refused || crosses_with_qos0 && sent.in_outage)
    }

    fn of_retained_at(&self, side: Side) -> Vec<Difference> {
        let mut found = Vec::new();
        for (topic, &newest) in &self.mosquitto.newest {
            let key = (side, self.site.topic(side, topic));
            let [theirs, ours] = [self.mosquitto, self.tidegate].map(|twin| twin.retained.get(&key).copied());
            let is_birth = newest.is_some_and(|number| self.tidegate.births.contains(&number));
            if (theirs == newest || is_birth) && ours != newest {
                let kind = if newest.is_some() { Kind::NotRetained } else { Kind::NotDeleted };
                found.extend(newest.or(ours).map(|number| Difference { kind, side, number }));
            }
        }
        found
    }
}
