//! The MQTT clients of a run, each with a fixed role.

use tidegate_mqtt::Version;

use crate::kit::{Random, mqtt};

pub const CLIENTS: usize = 15;
/// The last client plays the bridge, through a port of the hub.
pub const BRIDGE: usize = 14;
/// Two sessions belong to no client: the shared subscription, and the workers' durable subscription.
pub const GROUP: usize = CLIENTS;
pub const DURABLE_SUB: usize = CLIENTS + 1;
pub const DURABLE_FILTER: &str = "t/#";
/// The MQTT client that consumes named queues beside the workers.
pub const QUEUE_CONSUMER: usize = 13;
/// The shared subscription of the two members.
pub const GROUP_FILTER: &str = "$share/g/t/#";
/// Reads the retained values at the end.
pub const READER: usize = 6;
/// What [`QUEUE_CONSUMER`] may subscribe to.
pub const QUEUE_FILTERS: [&str; 2] = ["$queue/work", "$queue/brief"];
/// What the bridge forwards.
pub const BRIDGE_FILTER: &str = "t/#";
/// Messages that the bounded queue takes.
pub const BOUNDED_MESSAGES_MAX: u64 = 30;
/// Messages that the lossy queue keeps.
pub const LOSSY_MESSAGES_MAX: u64 = 20;

const NEVER: u32 = u32::MAX;

#[derive(Clone, Copy, Debug)]
pub struct Role {
    pub name: &'static str,
    pub version: Version,
    /// Seconds that the session outlives its connection; 0: it does not.
    pub expiry: u32,
    pub publishes: bool,
    pub subscribes: bool,
    /// Connects with a will.
    pub will: bool,
    /// Its queue may lose messages.
    pub lossy: bool,
}

const fn role(name: &'static str, version: Version, expiry: u32) -> Role {
    Role { name, version, expiry, publishes: false, subscribes: false, will: false, lossy: false }
}

const fn publisher(role: Role) -> Role {
    Role { publishes: true, ..role }
}

const fn subscriber(role: Role) -> Role {
    Role { subscribes: true, ..role }
}

use Version::{V5, V31, V311};

/// By client number.
pub const ROLES: [Role; CLIENTS] = [
    publisher(role("pub-5", V5, NEVER)),
    publisher(role("pub-311", V311, NEVER)),
    publisher(role("pub-transient", V5, 0)),
    subscriber(role("sub-5", V5, NEVER)),
    subscriber(role("sub-311", V311, NEVER)),
    publisher(subscriber(role("both-5", V5, 120))),
    subscriber(role("sub-transient", V31, 0)),
    Role { lossy: true, ..subscriber(role("lossy-5", V5, NEVER)) },
    subscriber(role("member-5", V5, NEVER)),
    subscriber(role("member-311", V311, NEVER)),
    Role { will: true, ..role("will-5", V5, NEVER) },
    Role { will: true, ..role("will-31", V31, 0) },
    subscriber(role("bounded-5", V5, NEVER)),
    subscriber(role("taker-5", V5, NEVER)),
    subscriber(role("$bridge/up", V5, NEVER)),
];

/// The name of a session.
pub fn name(session: usize) -> &'static str {
    match session {
        GROUP => GROUP_FILTER,
        DURABLE_SUB => "dsub/log",
        client => ROLES[client].name,
    }
}

/// Its queue may lose messages.
pub fn is_lossy(session: usize) -> bool {
    ROLES.get(session).is_some_and(|role| role.lossy)
}

/// A member of the shared subscription.
pub fn is_member(session: usize) -> bool {
    name(session).starts_with("member")
}

/// Its session outlives its connection.
pub fn is_durable(client: usize) -> bool {
    ROLES[client].expiry > 0
}

fn any(random: &mut Random, has: impl Fn(&Role) -> bool) -> usize {
    let all: Vec<usize> = (0..BRIDGE).filter(|client| has(&ROLES[*client])).collect();
    *random.pick(&all)
}

pub fn any_publisher(random: &mut Random) -> usize {
    any(random, |role| role.publishes)
}

pub fn any_subscriber(random: &mut Random) -> usize {
    any(random, |role| role.subscribes)
}

/// What most runs begin with.
pub fn first_subscription(client: usize, random: &mut Random) -> Option<(&'static str, u8)> {
    let qos = *random.pick(&[1, 2, 2]);
    match ROLES[client].name {
        _ if is_member(client) => Some((GROUP_FILTER, qos)),
        "bounded-5" => Some(("b/#", 1)),
        "both-5" => Some(("w/#", 2)),
        "taker-5" => Some((QUEUE_FILTERS[0], qos)),
        _ if ROLES[client].subscribes => Some(("t/#", qos)),
        _ => None,
    }
}

/// Whether a filter of these clients selects the topic.
pub fn matches(filter: &str, topic: &str) -> bool {
    mqtt::matches(filter.strip_prefix("$share/g/").unwrap_or(filter), topic)
}
