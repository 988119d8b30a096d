//! The traffic of a scene. Each node has a gateway, and *direct* clients, which show what the cluster does
//! without one.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use super::network::others;
use super::nodes::Broker;
use super::site::Site;
use super::tally::Tally;
use super::traffic::{Arrival, Place, Receiver, Sender};
use super::{CONSUMER, await_that};
use crate::harness::Deadline;

/// How long after the last message a missing one counts as lost. NATS redelivers every 30 seconds.
const LOST_AFTER: Duration = Duration::from_secs(100);

/// The way that messages take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Stream,
    Up,
    DirectUp,
    Commands,
    DirectCommands,
}

impl Flow {
    pub const ALL: [Self; 5] = [Self::Stream, Self::Up, Self::DirectUp, Self::Commands, Self::DirectCommands];

    pub fn title(self) -> &'static str {
        match self {
            Self::Stream => "into the stream",
            Self::Up => "up over MQTT",
            Self::DirectUp => "up, direct",
            Self::Commands => "commands",
            Self::DirectCommands => "commands, direct",
        }
    }

    fn is_direct(self) -> bool {
        matches!(self, Self::DirectUp | Self::DirectCommands)
    }
}

/// A tally for each of [`Flow::ALL`].
pub type Tallies = [Tally; Flow::ALL.len()];

pub struct Flows<'a> {
    broker: &'a dyn Broker,
    senders: Vec<(Flow, Sender)>,
    receivers: Vec<Receiver>,
}

impl<'a> Flows<'a> {
    /// Creates the consumer's session, so that its queue has a leader.
    pub fn prepare(broker: &dyn Broker) {
        let client = await_that("a session", || Place::Node(0).subscribe(CONSUMER, &consumer_filter(broker)));
        drop(client.disconnect());
    }

    /// The consumer and the senders of commands keep away from `leader`, so that they add little to a pause.
    pub fn start(broker: &'a dyn Broker, sites: &[Site], leader: usize) -> Self {
        let backend = Place::Node(others(leader)[0]);
        let mut receivers = vec![Receiver::start(backend, CONSUMER, &consumer_filter(broker))];
        let mut senders = Vec::new();
        let commands = format!("{}commands/valve", broker.device_prefix());
        for (node, site) in sites.iter().enumerate() {
            let direct = format!("direct-{node}");
            receivers.push(Receiver::start(site.place(), "device", &commands));
            receivers.push(Receiver::start(Place::Node(node), &direct, &format!("{direct}/commands/#")));
            let mut send = |flow, place, topic| {
                senders.push((flow, Sender::start(place, format!("{flow:?}-{}", node + 1), topic)));
            };
            if let Some(topic) = broker.stream_topic() {
                send(Flow::Stream, site.place(), topic.into());
            }
            send(Flow::Up, site.place(), broker.mqtt_topic().into());
            send(Flow::DirectUp, Place::Node(node), format!("{direct}/{}", broker.mqtt_topic()));
            send(Flow::Commands, backend, format!("{}/{commands}", site.name));
            send(Flow::DirectCommands, backend, format!("{direct}/commands/valve"));
        }
        Self { broker, senders, receivers }
    }

    /// Waits until a message that is sent from now on has arrived, on each way through a gateway.
    pub fn await_new_messages(&self) {
        let senders = self.senders.iter().filter(|(flow, _)| !flow.is_direct());
        let marks: Vec<_> = senders.map(|(_, sender)| (&sender.name, sender.acknowledged().pop())).collect();
        await_that("new messages", || {
            let arrivals = self.arrivals();
            for &(name, mark) in &marks {
                if !arrivals.iter().any(|it| it.sender == *name && Some(it.number) > mark) {
                    return Err(format!("none from {name}"));
                }
            }
            Ok(())
        });
    }

    /// Stops the senders, waits for what is on its way, and counts.
    pub fn finish(&mut self) -> Tallies {
        for (_, sender) in &mut self.senders {
            sender.stop();
        }
        let deadline = Deadline::after(LOST_AFTER);
        loop {
            let arrivals = self.arrivals();
            let mut tallies = Tallies::default();
            for (flow, sender) in &self.senders {
                tallies[*flow as usize].add(&sender.name, &sender.acknowledged(), &arrivals);
            }
            if deadline.is_over() || tallies.iter().all(|tally| tally.lost == 0) {
                return tallies;
            }
            std::thread::sleep(Duration::from_secs(2));
        }
    }

    /// For each sender, the numbers that are missing, and each run of consecutive numbers with the second
    /// since `began` in which it started to arrive.
    pub fn describe(&self, began: SystemTime) -> String {
        let arrivals = self.arrivals();
        let mut text = String::new();
        for (_, sender) in &self.senders {
            let own: Vec<_> = arrivals.iter().filter(|it| it.sender == sender.name).collect();
            let mut missing = sender.acknowledged();
            missing.retain(|number| own.iter().all(|it| it.number != *number));
            write!(text, "{}: missing {missing:?}", sender.name).unwrap();
            for run in own.chunk_by(|one, next| one.number + 1 == next.number) {
                let second = run[0].at.duration_since(began).unwrap_or_default().as_secs();
                write!(text, ", {}-{} at {second} s", run[0].number, run[run.len() - 1].number).unwrap();
            }
            text.push('\n');
        }
        text
    }

    fn arrivals(&self) -> Vec<Arrival> {
        self.receivers.iter().flat_map(Receiver::arrivals).chain(self.broker.read_stream()).collect()
    }
}

fn consumer_filter(broker: &dyn Broker) -> String {
    format!("+/{}", broker.mqtt_topic())
}
