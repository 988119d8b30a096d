//! The rows of [`RowSpace::Broker`](tidegate_model::storage::RowSpace::Broker).
//!
//! ```text
//! retained/b/<bridge>                            version | rules | list in force | central brokers | links |
//!                                                when sweeps are due | how often their pauses have doubled
//! retained/g/<bridge> 0 <central u64> <topic>    version | is a deletion | queue (0: none)
//! retained/i/<bridge> 0 <topic>                  version; the value came in over the bridge
//! retained/marker                                version; changes may have left before they were stored
//! retained/restored                              version | when an unpacker's store was restored
//! ```
//! Numbers are varints, and texts and lists begin with their lengths. A bridge without a readable row is new.

use tidegate_model::bridge::retained::RetainedRule;
use tidegate_model::varint::{put_bytes, put_varint, take_varint};
use tidegate_model::{QueueId, Wall};

use super::RetainedSync;
use super::bridge::{BridgeSync, CentralBrokerSync, LinkSync, SweepProgress};
use super::gaps::{CentralId, RetainedChange};
use super::restored::RestoredAt;
use super::sweep_pause::SweepPause;
use crate::state::journal::fields::{put_list, take_list, take_text};

pub(super) const VERSION: u8 = 1;
pub(super) const MARKER: &[u8] = b"retained/marker";
pub(super) const RESTORED: &[u8] = b"retained/restored";
const BRIDGE: &[u8] = b"retained/b/";
const GAP: &[u8] = b"retained/g/";
const INBOUND: &[u8] = b"retained/i/";

pub(super) fn bridge_key(bridge: &str) -> Box<[u8]> {
    [BRIDGE, bridge.as_bytes()].concat().into()
}

pub(super) fn gap_key(bridge: &str, central: CentralId, topic: &str) -> Box<[u8]> {
    [GAP, bridge.as_bytes(), &[0], &central.to_be_bytes(), topic.as_bytes()].concat().into()
}

pub(super) fn inbound_key(bridge: &str, topic: &str) -> Box<[u8]> {
    [INBOUND, bridge.as_bytes(), &[0], topic.as_bytes()].concat().into()
}

pub(super) fn encode_gap(change: RetainedChange) -> Box<[u8]> {
    let mut out = vec![VERSION, change.is_deletion.into()];
    put_varint(&mut out, change.queue.map_or(0, |queue| queue.0.into()));
    out.into()
}

pub(super) fn encode_time(at: Wall) -> Box<[u8]> {
    let mut out = vec![VERSION];
    put_varint(&mut out, at.0);
    out.into()
}

/// Encodes a bridge's rules, central brokers and links for the store, so that a restart can tell which
/// retained values to resend.
pub(super) fn encode_bridge(bridge: &BridgeSync) -> Box<[u8]> {
    let mut out = vec![VERSION];
    put_list(&mut out, &bridge.rules, |out, rule| {
        put_bytes(out, rule.filter.as_bytes());
        put_bytes(out, rule.prefix.as_bytes());
        put_list(out, rule.target.as_slice(), |out, target| put_varint(out, *target));
    });
    put_list(&mut out, &bridge.list, |out, (name, weight)| {
        put_bytes(out, name.as_bytes());
        put_varint(out, (*weight).into());
    });
    put_list(&mut out, &bridge.gaps.centrals().collect::<Vec<_>>(), |out, (central, has_strays)| {
        put_varint(out, *central);
        put_varint(out, (*has_strays).into());
    });
    put_list(&mut out, &bridge.links, |out, link| {
        put_bytes(out, link.client_id.as_bytes());
        put_target(out, &link.primary);
        put_list(out, link.standby.as_slice(), put_target);
    });
    for target in bridge.links.iter().flat_map(LinkSync::targets) {
        put_list(&mut out, target.sweep_due.as_slice(), |out, at| put_varint(out, at.0));
    }
    for target in bridge.links.iter().flat_map(LinkSync::targets) {
        put_varint(&mut out, target.pause.doublings.into());
    }
    out.into()
}

impl RetainedSync {
    /// Loads one stored row about the bridges' retained values at a start. `None`: the row is about something
    /// else, or cannot be read.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (&VERSION, mut rest) = value.split_first()? else { return None };
        if key == MARKER {
            self.write_ahead.was_interrupted = true;
        } else if key == RESTORED {
            self.set_restored_at(RestoredAt(Some(Wall(take_varint(&mut rest)?))));
        } else if let Some(name) = key.strip_prefix(BRIDGE) {
            let at = self.bridge_named(std::str::from_utf8(name).ok()?);
            decode_bridge(&mut self.bridges[at], rest)?;
            self.bridges[at].stored = value.into();
        } else if let Some(key) = key.strip_prefix(GAP) {
            let (name, key) = split_name(key)?;
            let (central, topic) = key.split_first_chunk()?;
            let is_deletion = take_varint(&mut rest)? != 0;
            let queue = Some(QueueId(take_varint(&mut rest)?.try_into().ok()?)).filter(|queue| queue.0 != 0);
            let at = self.bridge_named(name);
            let change = RetainedChange { is_deletion, is_stored: true, queue };
            let topic = std::str::from_utf8(topic).ok()?;
            self.bridges[at].gaps.insert(u64::from_be_bytes(*central), topic, change);
        } else {
            let (name, topic) = split_name(key.strip_prefix(INBOUND)?)?;
            let at = self.bridge_named(name);
            self.bridges[at].inbound.insert(std::str::from_utf8(topic).ok()?.into());
        }
        Some(())
    }
}

/// Fills `bridge` with the rules, central brokers and links from its stored row. `None`: the row cannot be
/// read.
fn decode_bridge(bridge: &mut BridgeSync, mut input: &[u8]) -> Option<()> {
    let input = &mut input;
    let rules = take_list(input, |input| {
        let filter = take_text(input)?;
        let prefix = take_text(input)?;
        Some(RetainedRule { filter, prefix, target: take_list(input, take_varint)?.pop() })
    })?;
    let list = take_list(input, |input| Some((take_text(input)?, take_varint(input)?.try_into().ok()?)))?;
    let centrals = take_list(input, |input| Some((take_varint(input)?, take_varint(input)? != 0)))?;
    bridge.links = take_list(input, |input| {
        let link = LinkSync::new(take_text(input)?, take_target(input)?);
        Some(LinkSync { standby: take_list(input, take_target)?.pop(), ..link })
    })?;
    // Read the remaining fields as optional: an older row may end here, or after the next part.
    for target in bridge.links.iter_mut().flat_map(LinkSync::targets_mut) {
        target.sweep_due = take_list(input, take_varint).and_then(|mut at| at.pop()).map(Wall);
    }
    for target in bridge.links.iter_mut().flat_map(LinkSync::targets_mut) {
        target.pause.doublings = take_varint(input).and_then(|count| count.try_into().ok()).unwrap_or(0);
    }
    bridge.rules = rules;
    bridge.list = list;
    for (central, has_strays) in centrals {
        bridge.gaps.add_central(central, has_strays);
    }
    Some(())
}

fn put_target(out: &mut Vec<u8>, target: &CentralBrokerSync) {
    put_varint(out, target.central);
    out.extend([target.sweep.is_some(), target.is_deferred, target.resumes].map(u8::from));
    put_list(out, target.pause.since.as_slice(), |out, at| put_varint(out, at.0));
}

fn take_target(input: &mut &[u8]) -> Option<CentralBrokerSync> {
    let central = take_varint(input)?;
    let mut flag = || Some(take_varint(input)? != 0);
    let sweep = flag()?.then(SweepProgress::default);
    let is_deferred = flag()?;
    let resumes = flag()?;
    let pause = SweepPause { since: take_list(input, take_varint)?.pop().map(Wall), doublings: 0 };
    Some(CentralBrokerSync { central, sweep, is_deferred, resumes, pause, ..CentralBrokerSync::new(central) })
}

fn split_name(key: &[u8]) -> Option<(&str, &[u8])> {
    let end = key.iter().position(|byte| *byte == 0)?;
    Some((std::str::from_utf8(&key[..end]).ok()?, &key[end + 1..]))
}
