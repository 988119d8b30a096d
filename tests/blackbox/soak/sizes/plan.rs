//! What a seed draws: a board, a configuration, the quantities, and the actions.

use super::site::Configuration;
use crate::harness::{Board, Random};

/// About so many bytes go to all consumers in one burst, so that a seed takes seconds.
const BURST_BYTES: usize = 40_000_000;
/// The same for the deliveries of small messages.
const BURST_DELIVERIES: usize = 4_000;
/// Messages of one burst. All bursts of a run stay below Mosquitto's `max_queued_messages`.
const BURST_MESSAGES_MAX: usize = 100;
/// The most bytes that one message makes for all consumers of one kind.
const FAN_OUT_BYTES_MAX: usize = 100_000_000;
/// Online clients of all kinds. `small.toml` allows 200 connections, and visitors need some of them.
const ONLINE_MAX: usize = 120;
/// Room in a packet for its header and topic.
const HEADER_BYTES: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quantity {
    Payload,
    Retained,
    Clients,
    OfflineSessions,
    SharedSubscriptions,
    NamedQueues,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A burst, while the online consumers read.
    Publish,
    /// A burst, while nobody reads.
    Stall,
    /// New clients subscribe to the retained messages.
    Subscribe,
    /// The online consumers lose their connections with a burst in flight.
    Reconnect,
    /// A reload adds a bridge, which gets all retained messages.
    Reload,
    /// SIGKILL during a burst.
    Kill,
    Restart,
    /// The jobs of a named queue move to another one, and back.
    Move,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub board: Board,
    pub configuration: Configuration,
    pub payload_bytes: usize,
    pub qos: u8,
    /// Clients that publish at once.
    pub cameras: usize,
    /// Messages of one action.
    pub burst: usize,
    pub retained: usize,
    /// Clients that subscribe to the retained messages at once.
    pub viewers: usize,
    /// Online subscribers, half of them with clean sessions.
    pub clients: usize,
    pub offline: usize,
    pub shared: usize,
    pub queues: usize,
    pub actions: Vec<Action>,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        use Quantity::{Clients, NamedQueues, OfflineSessions, Payload, Retained, SharedSubscriptions};
        let mut random = Random(seed);
        let configuration = Configuration::ALL[seed as usize % Configuration::ALL.len()];
        let large = draw_quantities(&mut random);

        let mut payload_bytes = 100;
        if large.contains(&Payload) {
            payload_bytes =
                (configuration.packet_bytes_max() - HEADER_BYTES) * random.one_of(&[3, 6, 9, 10]) / 10;
        }
        let mut count = |quantity, usual, choices: &[usize]| {
            let drawn = if large.contains(&quantity) { random.one_of(choices) } else { usual };
            drawn.min(FAN_OUT_BYTES_MAX / payload_bytes)
        };
        let clients = count(Clients, 2, &[12, 60, ONLINE_MAX]);
        let shared = count(SharedSubscriptions, 1, &[7, 40, ONLINE_MAX]).min(ONLINE_MAX + 1 - clients);
        let offline = count(OfflineSessions, 1, &[30, 300, 1_200]);
        let queues = count(NamedQueues, 1, &[10, 60, 200]);
        let retained_max = retained_within(configuration.retained_bytes_max(), payload_bytes);
        let retained = count(Retained, 2, &[10, 60, 5_000]).min(retained_max);

        let copies = clients + shared + offline + queues + 1;
        let burst = (BURST_BYTES / (copies * payload_bytes)).min(BURST_DELIVERIES / copies);
        // Several large messages in one batch matter more than the time that they take.
        let burst_min = (4 * BURST_BYTES / (copies * payload_bytes)).clamp(1, 8);
        let viewers = (FAN_OUT_BYTES_MAX / (retained * payload_bytes)).min(10 * BURST_DELIVERIES / retained);
        Self {
            board: Board::draw(seed),
            configuration,
            payload_bytes,
            qos: random.one_of(&[1, 1, 2]),
            cameras: random.one_of(&[1, 8]),
            burst: burst.clamp(burst_min, BURST_MESSAGES_MAX),
            retained,
            viewers: viewers.min(clients).clamp(1, 60),
            clients,
            offline,
            shared,
            queues,
            actions: draw_actions(&large, &mut random),
        }
    }

    /// The memory that the total of `check` omits, by `docs/reference/limits-details.md`.
    pub fn omitted_bytes(&self) -> u64 {
        // Any client can be slow. The consumers of a burst share its payloads while those are in memory, but
        // each reads its own copy from the disk.
        let slow_clients = self.clients
            + self.shared
            + self.viewers.max(super::VISITORS_MAX.min(self.offline + self.queues));
        let qos_2_copies = if self.qos == 2 { self.shared } else { 0 };
        let next_batch = (1 << 20) + (1 + qos_2_copies) * self.payload_bytes;
        (slow_clients * self.payload_bytes + next_batch) as u64
    }
}

/// How many retained messages fit into `bytes`. Each takes about 300 bytes more than its size.
pub fn retained_within(bytes: usize, payload_bytes: usize) -> usize {
    bytes / (payload_bytes + 400)
}

/// Two or three quantities, of which the payload is mostly one.
fn draw_quantities(random: &mut Random) -> Vec<Quantity> {
    use Quantity::{Clients, NamedQueues, OfflineSessions, Payload, Retained, SharedSubscriptions};
    let mut large = if random.one_in(5) { Vec::new() } else { vec![Payload] };
    let count = 2 + random.index(2);
    while large.len() < count {
        let quantity = random.one_of(&[Retained, Clients, OfflineSessions, SharedSubscriptions, NamedQueues]);
        if !large.contains(&quantity) {
            large.push(quantity);
        }
    }
    large
}

/// A first burst, and then four actions. Retained messages and named queues get the action that uses them.
fn draw_actions(large: &[Quantity], random: &mut Random) -> Vec<Action> {
    use Action::{Kill, Move, Publish, Reconnect, Reload, Restart, Stall, Subscribe};
    let mut actions = vec![Publish];
    for _ in 0..4 {
        actions.push(random.one_of(&[Stall, Subscribe, Reconnect, Reload, Kill, Restart, Move]));
    }
    for (quantity, action) in [(Quantity::Retained, Subscribe), (Quantity::NamedQueues, Move)] {
        if large.contains(&quantity) && !actions.contains(&action) {
            actions.insert(1 + random.index(actions.len()), action);
        }
    }
    actions
}
