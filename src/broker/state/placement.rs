//! Which of a bridge's queues a message joins: there is one for each central broker and priority.
//!
//! `$bridge/dc` is the queue of the link `dc`, with everything of normal priority. `$bridge/dc:high` and
//! `$bridge/dc:low` are beside it where rules ask for them, and `$bridge/dc:live` where what is new is to
//! overtake what has waited. No name of a link contains a colon, so none of these names can be that of another
//! link.
//!
//! A message joins one of them, whichever rules match it: the one that leaves first. Where no rule sets a
//! priority, a message from a pack keeps a high one.
//!
//! The queue of normal priority has the bridge's name, so what was stored without priorities leaves from
//! there.

use std::cell::RefCell;

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::placement::BrokerRanking;
use tidegate_model::bridge::sharding::{BrokerList, ShardingConfig};
use tidegate_model::{Priority, SessionKey};

use crate::state::session::share::BridgeShare;
use crate::state::session::table::Sessions;

/// How each bridge with several central brokers divides the topics among them. `BridgeShare::upstreams` is the
/// index.
#[derive(Debug, Default)]
pub(crate) struct ShardPlacements(Vec<Placement>);

/// How the topics of one bridge are divided among its central brokers now.
#[derive(Debug)]
pub(crate) struct Placement {
    config: ShardingConfig,
    /// The central brokers that share the topics now. A change of the configuration may not have reached this
    /// list yet.
    list: BrokerList,
    /// The central brokers of `list`, prepared for ranking them by a topic's key.
    brokers: BrokerRanking,
    /// The bridge's session of normal priority for each central broker, in the order of `list`.
    owners: Vec<SessionKey>,
    /// A cache of the latest lookup: a topic, and the session for its central broker. All sessions of the
    /// bridge look up the same topic in turn.
    last: RefCell<(String, Option<SessionKey>)>,
}

impl Placement {
    pub(crate) fn new(config: &ShardingConfig, list: &BrokerList, sessions: &Sessions) -> Self {
        let owner = |name: &str| sessions.of_client(&queue_of(&config.bridge, name));
        let owners = list.iter().map(|(name, _)| owner(name).expect("each broker in force has its session"));
        Self {
            config: config.clone(),
            list: list.clone(),
            brokers: BrokerRanking::new(list.iter().map(|(name, weight)| (&**name, *weight))),
            owners: owners.collect(),
            last: RefCell::default(),
        }
    }

    /// The bridge's session of normal priority for the central broker that gets this topic.
    fn owner(&self, topic: &str) -> Option<SessionKey> {
        if let [only] = &self.owners[..] {
            return Some(*only);
        }
        let mut last = self.last.borrow_mut();
        let (last_topic, last_owner) = &mut *last;
        if last_topic != topic || last_owner.is_none() {
            let (key, masters) = self.config.keys.key(topic);
            *last_owner = self.brokers.master(key, masters, self.config.gateway).map(|at| self.owners[at]);
            last_topic.clear();
            last_topic.push_str(topic);
        }
        *last_owner
    }
}

impl ShardPlacements {
    pub(crate) fn replace_all(&mut self, all: Vec<Placement>) {
        self.0 = all;
    }

    pub(crate) fn replace(&mut self, at: usize, placement: Placement) {
        self.0[at] = placement;
    }

    /// Whether a message on `topic` belongs to the priority and central broker that `share` describes, rather
    /// than to another queue of the bridge. `was_high`: the message came in a pack with high priority.
    #[inline(never)]
    pub(crate) fn may_join(
        &self,
        share: &BridgeShare,
        topic: &str,
        was_high: bool,
        sessions: &Sessions,
    ) -> bool {
        let main = sessions.get(share.main_session).and_then(|session| session.share());
        share.has(topic, main.is_some_and(|share| share.leads), was_high)
            && share.upstreams.is_none_or(|at| self.0[at].owner(topic) == Some(share.main_session))
    }

    /// Whether the named queue with this `topic` belongs to the central broker that `share` describes.
    pub(crate) fn is_shard_of(&self, share: &BridgeShare, topic: &str) -> bool {
        let placement = share.upstreams.and_then(|at| self.0.get(at));
        placement.is_none_or(|placement| placement.owner(topic) == Some(share.main_session))
    }

    /// The central brokers among which the bridge divides its topics now. `None`: the bridge has only one.
    pub(crate) fn list_in_force(&self, bridge: &str) -> Option<&BrokerList> {
        self.of(bridge).map(|placement| &placement.list)
    }

    /// The client identifier of the link that gets a topic. `None`: the bridge has one broker.
    pub(crate) fn link_for<'a>(&self, bridge: &str, topic: &str, sessions: &'a Sessions) -> Option<&'a str> {
        Some(sessions.get(self.of(bridge)?.owner(topic)?)?.client_id())
    }

    /// Whether an earlier `list` of central brokers assigned `topic` to the same broker as now. `brokers` is
    /// that list prepared for lookups. An empty list stands for a bridge with one broker.
    pub(crate) fn had_same_link(
        &self,
        bridge: &str,
        list: &BrokerList,
        brokers: &BrokerRanking,
        topic: &str,
        sessions: &Sessions,
    ) -> bool {
        let Some(Placement { config, .. }) = self.of(bridge) else {
            return list.iter().all(|(name, _)| name.is_empty());
        };
        let (key, masters) = config.keys.key(topic);
        let master = if list.is_empty() { None } else { brokers.master(key, masters, config.gateway) };
        self.link_for(bridge, topic, sessions) == Some(&queue_of(bridge, master.map_or("", |at| &list[at].0)))
    }

    fn of(&self, bridge: &str) -> Option<&Placement> {
        self.0.iter().find(|placement| *placement.config.bridge == *bridge)
    }
}

impl Sessions {
    /// The sessions of a link, one for each priority in use.
    pub(crate) fn all_of_link(&self, link: &str) -> impl Iterator<Item = SessionKey> {
        Priority::ALL.into_iter().filter_map(move |priority| self.of_client(&priority.queue_of(link)))
    }

    /// Whether the session `publisher` is `key`, or belongs to the same bridge.
    #[inline]
    pub(crate) fn is_same_client(&self, publisher: Option<SessionKey>, key: SessionKey) -> bool {
        let Some(publisher) = publisher else { return false };
        publisher == key || self[key].share().is_some_and(|share| self.is_of_same_bridge(publisher, share))
    }

    #[inline(never)]
    fn is_of_same_bridge(&self, publisher: SessionKey, share: &BridgeShare) -> bool {
        let of_publisher = || self[publisher].share().and_then(|share| share.upstreams);
        share.main_session == publisher || (share.upstreams.is_some() && of_publisher() == share.upstreams)
    }
}

/// The client ID of a bridge's main session for one central broker. An empty `broker` gives that of the
/// bridge itself.
pub(crate) fn queue_of(bridge: &str, broker: &str) -> String {
    if broker.is_empty() {
        format!("{BRIDGE_PREFIX}{bridge}")
    } else {
        format!("{BRIDGE_PREFIX}{bridge}/{broker}")
    }
}

/// Strips the central broker's name from a bridge session's client ID: `$bridge/dc/a` gives `$bridge/dc`.
pub(crate) fn bridge_of(link: &str) -> &str {
    let name = link.strip_prefix(BRIDGE_PREFIX).unwrap_or(link);
    let end = name.find('/').unwrap_or(name.len());
    &link[..link.len() - name.len() + end]
}

/// The name of the bridge that a session belongs to: `dc` of `$bridge/dc/a:high`.
pub(crate) fn bridge_name(client_id: &str) -> Option<&str> {
    bridge_of(Priority::split(client_id)?.0).strip_prefix(BRIDGE_PREFIX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tidegate_model::api::table::Key;
    use tidegate_model::bridge::sharding::ShardKeySource;
    use tidegate_model::{BrokerConfig, QueueKey};

    use super::*;
    use crate::state::pools::Pools;
    use crate::state::session::Session;

    /// The topic is a number, which is its key.
    #[derive(Debug)]
    struct Numbers;

    impl ShardKeySource for Numbers {
        fn key(&self, topic: &str) -> (u64, u8) {
            (topic.parse::<u64>().unwrap().wrapping_mul(0x9e37_79b9_7f4a_7c15), 1)
        }
    }

    #[test]
    fn a_topic_joins_the_queue_of_exactly_one_central_broker_and_each_gets_some() {
        let list: BrokerList = vec![("a".into(), 1), ("b".into(), 1)];
        let mut sessions = Sessions::default();
        let pools = Pools::new(&BrokerConfig::default());
        let shares = ["$bridge/dc/a", "$bridge/dc/b"].map(|name| {
            let share = BridgeShare { upstreams: Some(0), ..BridgeShare::of(sessions.next_key()) };
            sessions.insert(Session::new(name.into(), QueueKey::at(0), None, &pools));
            (name, share)
        });
        let config = ShardingConfig {
            bridge: "dc".into(),
            list: list.clone(),
            gateway: 0,
            keys: Arc::new(Numbers),
            mark: 0,
            failover_millis: 0,
        };
        let placements = ShardPlacements(vec![Placement::new(&config, &list, &sessions)]);
        let mut counts = [0; 2];
        for topic in (0..100).map(|number| number.to_string()) {
            let link = placements.link_for("dc", &topic, &sessions).unwrap();
            for ((name, share), count) in shares.iter().zip(&mut counts) {
                assert_eq!(placements.may_join(share, &topic, false, &sessions), *name == link, "{topic}");
                *count += usize::from(*name == link);
            }
        }
        assert!(counts[0] + counts[1] == 100 && counts.iter().all(|count| *count > 25), "{counts:?}");
        assert_eq!(placements.link_for("other", "1", &sessions), None);
    }

    #[test]
    fn the_name_of_a_queue_tells_the_link_and_the_priority() {
        for priority in Priority::ALL {
            let name = priority.queue_of("$bridge/dc/a");
            assert_eq!(Priority::split(&name), Some(("$bridge/dc/a", priority)), "{name}");
            assert_eq!(bridge_name(&name), Some("dc"), "{name}");
        }
        assert_eq!(Priority::split("device:high"), None);
    }
}
