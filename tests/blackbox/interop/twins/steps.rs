//! What a seed draws second: the things that happen at a site.
//!
//! Brokers restart only while the uplink is cut, and their clients are back before it is mended. Otherwise
//! a race between the bridge and a consumer would decide what arrives.

use std::time::Duration;

use super::site::{Side, Site};
use crate::harness::Random;

#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// A stream, or without a pause a burst.
    Readings {
        device: usize,
        count: u64,
        pause: Duration,
    },
    Alarm {
        device: usize,
    },
    Picture {
        device: usize,
    },
    /// A device publishes a retained value.
    State {
        device: usize,
    },
    DeleteState {
        device: usize,
    },
    /// A device describes itself in retained values on a hundred topics, as for Home Assistant.
    Announce {
        device: usize,
    },
    Commands {
        device: usize,
        from: Side,
        count: u64,
    },
    /// A retained value for a device is published at the central broker.
    Setpoint {
        device: usize,
    },
    /// A device loses its connection, and logs in again.
    Reconnect {
        device: usize,
    },
    /// A device logs in again while its old connection is open.
    TakeOver {
        device: usize,
    },
    /// One more client logs in, and is silent until its keep-alive has run out.
    FallSilent,
    Leave {
        consumer: usize,
    },
    Return {
        consumer: usize,
    },
    Cut,
    Mend,
    /// The uplink passes so many more bytes, is cut with readings and commands in flight, and is mended.
    CutInFlight {
        device: usize,
        bytes: usize,
    },
    Restart(Side),
    /// tidegate is killed once it has written all, and started again. Mosquitto would lose data, so it restarts.
    Kill,
    /// The gateway restarts without its data.
    Replace,
    Reload,
    /// `will_grace` passes since the last restart. From then on, each connected device must be online.
    OutlastGrace,
}

impl Step {
    /// The device that publishes in this step.
    pub fn publisher(self) -> Option<usize> {
        match self {
            Self::Readings { device, .. }
            | Self::Alarm { device }
            | Self::Picture { device }
            | Self::State { device }
            | Self::DeleteState { device }
            | Self::Announce { device }
            | Self::CutInFlight { device, .. } => Some(device),
            _ => None,
        }
    }
}

pub fn draw(random: &mut Random, site: &mut Site) -> Vec<Step> {
    let mut steps = vec![Step::Setpoint { device: 0 }];
    steps.extend(traffic(random, site));
    for _ in 0..3 {
        steps.extend(incident(random, site));
        steps.push(Step::Commands { device: 0, from: Side::Central, count: 2 });
        steps.extend(traffic(random, site));
    }
    add_rare_incidents(&mut steps, random, site);
    // After all other draws, so that each seed keeps its site and its steps.
    site.draw_habits(random);
    steps.push(Step::OutlastGrace);
    // A surplus copy of an earlier message would arrive before these.
    steps.push(Step::Readings { device: 0, count: 1, pause: Duration::ZERO });
    steps.push(Step::Commands { device: 0, from: Side::Central, count: 1 });
    steps
}

/// Turns half of the gateway's restarts into kills.
pub fn draw_kills(steps: &mut [Step], random: &mut Random) {
    for step in steps {
        if matches!(step, Step::Restart(Side::Local)) && random.percent(50) {
            *step = Step::Kill;
        }
    }
}

/// Whether the bridge has a session at the central broker, and these steps leave it there.
pub fn keep_the_session(steps: &[Step], site: &Site) -> bool {
    let central_restarts = steps.iter().any(|step| matches!(step, Step::Restart(Side::Central)));
    !site.bridge.clean_session && (site.central_recipe || !central_restarts)
}

/// They are drawn late, so that one more kind leaves the other steps of each seed as they are.
fn add_rare_incidents(steps: &mut Vec<Step>, random: &mut Random, site: &mut Site) {
    if random.percent(40) {
        let device = random.below(site.devices.len() as u64) as usize;
        steps.push(Step::CutInFlight { device, bytes: random.between(10, 400) as usize });
    }
    if random.percent(10) {
        steps.push(Step::FallSilent);
    }
    // Unread announcements hold readings up only at a bridge whose messages have all had a subscriber. That
    // is likeliest at the start.
    if site.reads_only_readings() && random.percent(80) {
        site.leave_out_unread_states();
        steps.splice(..0, announcement(random));
    } else if random.percent(10) {
        steps.extend(announcement(random));
    }
}

/// An outage in which a device announces itself ahead of its readings.
fn announcement(random: &mut Random) -> Vec<Step> {
    let readings = Step::Readings { device: 0, count: 3, pause: Duration::ZERO };
    let occasion = random.one_of(&[Step::Restart(Side::Local), Step::Reload]);
    vec![readings, Step::Cut, occasion, Step::Announce { device: 0 }, readings, Step::Mend]
}

fn incident(random: &mut Random, site: &Site) -> Vec<Step> {
    let meanwhile = traffic(random, site);
    match random.below(10) {
        0 => vec![Step::Reload],
        1..=2 => {
            let consumer = random.below(site.consumers.len() as u64) as usize;
            [vec![Step::Leave { consumer }], meanwhile, vec![Step::Return { consumer }]].concat()
        }
        3 => [vec![Step::Cut, Step::Replace], meanwhile, vec![Step::Mend]].concat(),
        4..=5 => [vec![Step::Cut], meanwhile, vec![Step::Mend]].concat(),
        _ => {
            let restart = Step::Restart(random.one_of(&Side::BOTH));
            let event = if random.percent(85) { restart } else { Step::Reload };
            [vec![Step::Cut], meanwhile, vec![event], traffic(random, site), vec![Step::Mend]].concat()
        }
    }
}

fn traffic(random: &mut Random, site: &Site) -> Vec<Step> {
    (0..random.between(2, 4)).map(|_| activity(random, site)).collect()
}

fn activity(random: &mut Random, site: &Site) -> Step {
    let device = random.below(site.devices.len() as u64) as usize;
    let drawn = &site.devices[device];
    match random.below(20) {
        0..=1 => {
            let per_second = if drawn.window == 4 { 20 } else { 50 };
            let count = per_second * random.between(1, 3);
            Step::Readings { device, count, pause: Duration::from_millis(1000 / per_second) }
        }
        2..=5 => {
            // A longer burst would be refused with any broker.
            let most = if drawn.refuses { drawn.window as u64 } else { 40 };
            Step::Readings { device, count: random.between(1, most), pause: Duration::ZERO }
        }
        6 => Step::Alarm { device },
        7 => Step::Picture { device },
        8..=9 => Step::State { device },
        10 => Step::DeleteState { device },
        11..=14 => Step::Commands { device, from: random.one_of(&Side::BOTH), count: random.between(1, 5) },
        15..=17 => Step::Setpoint { device },
        18 => Step::Reconnect { device },
        _ => Step::TakeOver { device },
    }
}
