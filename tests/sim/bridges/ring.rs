//! The order of messages through a ring of central brokers that die, while the list changes and the gateway
//! is killed.

use std::collections::VecDeque;

use tidegate_model::ClientEvent;

use super::*;

/// Time between two faults.
const ROUND: u64 = 240 * SECOND;
/// Messages, if `TIDEGATE_RING_MESSAGES` does not say otherwise.
const MESSAGES_DEFAULT: u64 = 3_000;
const TOPICS: u64 = 30;
/// What each link may have in flight.
const WINDOW: u16 = 100;
const LISTS: [&[(&str, u8)]; 4] = [
    &[("a", 1), ("b", 1), ("c", 1), ("d", 1)],
    &[("a", 1), ("b", 3), ("d", 1)],
    &[("a", 0), ("b", 1), ("c", 1)],
    &[("a", 1), ("b", 1), ("c", 1)],
];

struct Run {
    world: World,
    /// When the device publishes a burst, the latest first.
    bursts: Vec<u64>,
    burst_messages: u64,
    published: u64,
    /// Tag and number of each message that is not acknowledged to the device.
    unanswered: VecDeque<(u16, u64)>,
    tally: Tally,
}

fn configs(list: &[(&str, u8)]) -> Vec<LinkConfig> {
    let LinkConfig { name, client_id, gateway_id, .. } = bridge();
    let inbound_window = WINDOW / list.len() as u16;
    let out = vec![rule("t/#")];
    ring_of(
        list,
        &LinkConfig {
            name,
            client_id,
            gateway_id,
            window: WINDOW,
            inbound_window,
            out,
            ..LinkConfig::default()
        },
    )
}

impl Run {
    /// Bursts at random moments, and one fault. In twelve rounds a broker dies five times, the uplink is cut
    /// five times, and the list of brokers changes twice.
    fn round(&mut self, round: u64) {
        let begin = self.world.net.now;
        let latency = self.world.latency;
        let random = &mut self.world.random;
        let fault_at = begin + random.between(SECOND, ROUND / 8);
        // Half of them are in flight at the fault, or come soon after it.
        self.bursts.extend((0..10).map(|burst| match burst {
            0 | 1 => fault_at - random.between(0, 4 * latency),
            2..=4 => fault_at + random.between(0, 5 * SECOND),
            _ => begin + random.between(0, ROUND),
        }));
        self.run_to(fault_at);
        let mut before = self.fail_overs();
        let is_cut = [1, 3, 6, 8, 11].contains(&(round % 12));
        if is_cut {
            let micros = self.world.random.between(1, 90) * SECOND;
            self.cut(None, micros);
        } else if self.disturb(round % 12) {
            let kill_at = self.world.net.now + self.world.random.between(0, 2 * SECOND);
            self.bursts.push(kill_at - latency);
            self.run_to(kill_at);
            self.kill();
            before = 0;
        }
        self.run_to(begin + ROUND);
        let more = self.fail_overs().saturating_sub(before);
        self.tally.count(if is_cut { "failovers while only the uplink was cut" } else { "failovers" }, more);
    }

    /// A central broker dies, or the list changes. Returns whether the gateway is to be killed too.
    fn disturb(&mut self, kind: u64) -> bool {
        if [4, 9].contains(&kind) {
            self.world.reload(configs(LISTS[self.tally.of("lists") as usize % LISTS.len()]));
            self.tally.count("lists", 1);
            return true;
        }
        let host = *self.world.random.pick(&["a", "b", "c"]);
        let secs = self.world.random.between(5, 120);
        self.cut(Some(host), secs * SECOND);
        self.tally.count("dead brokers", 1);
        self.tally.of("dead brokers").is_multiple_of(4)
    }

    /// Each connection that is lost may repeat its window.
    fn cut(&mut self, host: Option<&str>, micros: u64) {
        let lost = self.world.connections().filter(|(_, to)| host.is_none_or(|host| host == *to)).count();
        self.tally.count("repeats allowed", lost as u64 * u64::from(WINDOW));
        self.world.cut(host, micros);
    }

    /// The device then resends what was not acknowledged.
    fn kill(&mut self) {
        self.cut(None, 0);
        self.world.kill();
        self.tally.count("repeats allowed", self.unanswered.len() as u64);
        for (tag, number) in self.unanswered.clone() {
            self.send(tag, number);
        }
    }

    fn run_to(&mut self, until: u64) {
        self.bursts.sort_by(|one, other| other.cmp(one));
        while let Some(at) = self.bursts.pop_if(|at| *at <= until) {
            self.world.run(at.saturating_sub(self.world.net.now));
            for number in self.published..self.published + self.burst_messages {
                self.unanswered.push_back(((number % 60_000 + 1) as u16, number));
                self.send((number % 60_000 + 1) as u16, number);
            }
            self.published += self.burst_messages;
        }
        self.world.run(until.saturating_sub(self.world.net.now));
        for event in self.world.gateway.process.as_mut().unwrap().port_events.drain(..) {
            if let ClientEvent::Published { tag, .. } = event {
                self.unanswered.retain(|(unanswered, _)| *unanswered != tag.0);
            }
        }
    }

    fn send(&mut self, tag: u16, number: u64) {
        let topic = format!("t/{}", number % TOPICS);
        let head = commands::head(self.world.at());
        self.world
            .command(self.world.device, commands::publish(tag, &topic, number.to_string().as_bytes(), head));
    }

    fn fail_overs(&self) -> u64 {
        self.world.sum(|link| link.counters.fail_overs)
    }
}

#[test]
#[ignore = "slow"]
fn order_holds_while_brokers_die_the_uplink_is_cut_lists_change_and_the_gateway_is_killed() {
    let messages = seeds::number("TIDEGATE_RING_MESSAGES", MESSAGES_DEFAULT);
    let rounds = (messages / 2_000).clamp(12, 48);
    let tally = seeds::run_all(seeds::first(1), |seed| {
        let world = World::new(seed, limits(), configs(LISTS[3]));
        let burst_messages = messages / rounds / 10;
        let (bursts, unanswered, tally) = Default::default();
        let mut run = Run { world, bursts, burst_messages, published: 0, unanswered, tally };
        for round in 0..rounds {
            run.round(round);
        }
        run.world.run(60 * MINUTE);
        let mut seen: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
        for arrival in &run.world.arrived {
            let seen = seen.entry(&arrival.topic).or_default();
            let number = arrival.payload.parse().unwrap();
            let is_last = seen.last() < Some(&number);
            let is_new = seen.insert(number);
            assert!(is_last || !is_new, "message {number} was overtaken");
            run.tally.count(if is_new { "messages" } else { "repeats" }, 1);
        }
        assert_eq!(run.tally.of("messages"), run.published, "nothing is lost");
        assert_eq!(run.world.detachments, 0, "the links stay attached");
        run.tally
    });
    assert_eq!(tally.of("failovers while only the uplink was cut"), 0);
    assert!(tally.of("repeats") <= tally.of("repeats allowed") && tally.of("failovers") > 0);
}
