//! How the topics of a bridge are sharded over several central brokers.

use std::fmt::Debug;
use std::sync::Arc;

/// The largest backlog, over all queues of a bridge, at which a changed list of central brokers takes effect.
pub const CHANGE_MESSAGES_MAX: u64 = 1000;

/// Computes the shard key of a topic.
pub trait ShardKeySource: Debug + Send + Sync {
    /// The hash of the topic's key, and how many masters it has.
    fn key(&self, topic: &str) -> (u64, u8);
}

/// What the configuration says of the central brokers of one bridge.
#[derive(Clone, Debug)]
pub struct ShardingConfig {
    /// The name of the bridge.
    pub bridge: Box<str>,
    /// The bridge's central brokers, with their weights.
    pub list: BrokerList,
    /// The hash of this gateway's name, for topics with several masters.
    pub gateway: u64,
    /// The shard keys of topics.
    pub keys: Arc<dyn ShardKeySource>,
    /// A fingerprint that changes whenever topics may map to other brokers of the same list.
    pub mark: u64,
    /// Milliseconds after which a disconnected link no longer holds up messages that the other links could
    /// send.
    pub failover_millis: u64,
}

impl ShardingConfig {
    /// Whether the bridge has one central broker, without a name.
    pub fn is_plain(&self) -> bool {
        matches!(&self.list[..], [(name, _)] if name.is_empty())
    }
}

/// Central brokers by name, with their weights. The one without a name has the bridge's own queue: it is the
/// only one of a plain bridge.
pub type BrokerList = Vec<(Box<str>, u8)>;
