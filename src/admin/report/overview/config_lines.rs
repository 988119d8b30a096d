//! Names the line of the user's own configuration that limits a queue or the store, and the ACL file, for the
//! remedy of a loss.

use std::path::{Path, PathBuf};

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::limits::{BridgeQueueLimits, BridgeQueueName, LimitKey, LimitSource, ResolvedLimits};
use tidegate_model::rejections::text::grouped;
use tidegate_model::status::{QueueKind, QueueStatus, Status, dropped_when_full};
use tidegate_model::{BrokerConfig, Overflow, Priority};
use tidegate_store::EmptyStoreSize;

use crate::report::table::bytes;

/// The limits of queues and the ACL file, as the configuration sets them.
#[derive(Debug, Default)]
pub struct ConfigLines {
    limits: BrokerConfig,
    acl_file: Option<PathBuf>,
}

impl ConfigLines {
    /// Copies the queue limits.
    pub fn new(limits: &BrokerConfig, acl_file: Option<PathBuf>) -> Self {
        Self { limits: limits.clone(), acl_file }
    }

    pub(super) fn acl_file(&self) -> Option<&Path> {
        self.acl_file.as_deref()
    }

    pub(super) fn is_mosquitto_conf(&self) -> bool {
        self.limits.is_mosquitto_conf
    }

    /// The advice to lower `store.disk_reserve`, if that keeps more of the disk free than the `space_bytes` that
    /// messages may use in all. `None` also if it is `store.disk_max` that keeps the space so small.
    pub fn reserve_advice(&self, space_bytes: u64) -> Option<String> {
        let limits = &self.limits;
        let empty =
            EmptyStoreSize { wal_bytes: limits.wal_bytes, queue_bytes_max: limits.store_queue_bytes_max };
        // Detect a store limited by `disk_max`: it gives messages far more than half of the space beyond its
        // fixed part.
        let is_at_max = |max: u64| max.saturating_sub(empty.fixed_bytes()) / 2 <= space_bytes;
        if space_bytes >= limits.disk_reserve_bytes || limits.disk_bytes_max.is_some_and(is_at_max) {
            return None;
        }
        Some(format!(
            "store.disk_reserve keeps {} of this small disk free: lower it and restart the gateway.",
            bytes(limits.disk_reserve_bytes)
        ))
    }

    /// The keys that limit `queue` and their place, such as `messages_max in [queue]`. `None`: it has no
    /// limit of its own.
    pub fn queue_limit(&self, kind: QueueKind, queue: &str) -> Option<String> {
        let resolved = match kind {
            QueueKind::Session => self.limits.limits_of_session(queue),
            _ => self.limits.limits_of(queue),
        };
        let line = |key: LimitKey, in_mosquitto: &'static str| match resolved.source(key) {
            _ if key.is_default_in(&resolved.limits) => None,
            LimitSource::General if self.limits.is_mosquitto_conf => {
                Some((in_mosquitto, "mosquitto.conf".to_owned()))
            }
            _ => Some((key.name(), self.section(key, &resolved))),
        };

        match (line(LimitKey::Messages, "max_queued_messages"), line(LimitKey::Bytes, "max_queued_bytes")) {
            (Some((one, place)), Some((other, same))) if place == same => {
                Some(format!("{one} and {other} in {place}"))
            }
            (Some((one, here)), Some((other, there))) => {
                Some(format!("{one} in {here} and {other} in {there}"))
            }
            (one, other) => one.or(other).map(|(key, place)| format!("{key} in {place}")),
        }
    }

    /// The remedy for a bridge that drops messages at a limit. Each priority and shard can have its own.
    /// `None`: only the disk limits the queue that drops.
    pub(super) fn full_bridge_remedy(&self, bridge: &str, status: &Status) -> Option<String> {
        let queue = self.dropping_queue(bridge, status)?;
        let limit = self.queue_limit(QueueKind::Bridge, &queue)?;
        // Advise only a higher limit if the policy drops nothing: even `reject` drops messages such as wills.
        if !self.drops_by_policy(&queue) {
            return Some(format!("Raise {limit}."));
        }

        let resolved = self.limits.limits_of(&queue);
        let mut bounds = [LimitKey::Messages, LimitKey::Bytes]
            .into_iter()
            .filter(|key| !key.is_default_in(&resolved.limits));
        let place = match bounds.all(|key| resolved.source(key) == resolved.source(LimitKey::Overflow)) {
            true => "there".to_owned(),
            false => format!("in {}", self.section(LimitKey::Overflow, &resolved)),
        };
        Some(format!("Raise {limit}, or set overflow = \"reject\" {place}."))
    }

    /// The bridge's queue that has dropped most. The status lists only the largest queues, so failing that it
    /// is one that can drop.
    fn dropping_queue(&self, bridge: &str, status: &Status) -> Option<String> {
        let is_own = |queue: &&QueueStatus| {
            BridgeQueueName::parse(&queue.name).is_some_and(|it| it.bridge() == bridge)
        };
        let dropped = |queue: &&QueueStatus| dropped_when_full(&queue.dropped);
        let worst =
            status.queues.iter().filter(is_own).filter(|queue| dropped(queue) > 0).max_by_key(dropped);
        if let Some(worst) = worst {
            return Some(worst.name.clone());
        }

        let links = status.links_of(bridge).map(|link| format!("{BRIDGE_PREFIX}{}", link.name));
        let priorities = [Priority::Normal, Priority::Low, Priority::High];
        let queues = links.flat_map(|link| priorities.map(|priority| priority.queue_of(&link)));
        let limited = queues.filter(|queue| self.queue_limit(QueueKind::Bridge, queue).is_some());
        limited.min_by_key(|queue| !self.drops_by_policy(queue))
    }

    fn drops_by_policy(&self, queue: &str) -> bool {
        matches!(self.limits.limits_of(queue).limits.overflow, Overflow::DropHead | Overflow::DropTail)
    }

    /// The section in which `key` has to be changed.
    fn section(&self, key: LimitKey, resolved: &ResolvedLimits) -> String {
        let limits = &self.limits;
        let default =
            if key.differs(&limits.queue, &resolved.limits) { "" } else { " (by default from [queue])" };
        match resolved.source(key) {
            LimitSource::General | LimitSource::DeadLetters => "[queue]".to_owned(),
            LimitSource::Rule(at) => {
                format!(
                    "the [[queue_rule]] with client = \"{}\"{default}",
                    limits.queue_rules[at].client_pattern
                )
            }
            LimitSource::Definition(at) => {
                format!("the [[queue_def]] with name = \"{}\"{default}", limits.queue_defs[at].name)
            }
            LimitSource::Table(at) => {
                format!("the [[bridge_queue]] {}", selectors(&limits.bridge_queues[at]))
            }
        }
    }
}

/// The remedy for a queue that has dropped a message of `size` bytes, which exceeds the limit in `line` by itself.
pub(super) fn oversize_remedy(size: u32, line: &str) -> String {
    let size = grouped(size.into());
    format!("The last one had {size} bytes. Send smaller messages, or raise {line} and restart the gateway.")
}

fn selectors(table: &BridgeQueueLimits) -> String {
    match (&table.bridge, table.priority.map(Priority::word)) {
        (Some(bridge), Some(priority)) => format!("with bridge = \"{bridge}\" and priority = \"{priority}\""),
        (Some(bridge), None) => format!("with bridge = \"{bridge}\""),
        (None, Some(priority)) => format!("with priority = \"{priority}\""),
        (None, None) => "for all bridges".to_owned(),
    }
}
