//! The path mark, by which a gateway recognizes a message that it has forwarded. Pure.
//!
//! A program such as Node-RED copies the user properties of a reading into the command that it derives. So a
//! mark is `NAME#CHECKSUM`, and holds only for the message that the checksum fits. Bridges change prefixes, so
//! the checksum covers the payload and the last levels of the topic: those that the gateway's own rule kept.
//!
//! A mark without a checksum always holds. Releases up to 0.15.0 recognize only those. So where one gateway marks
//! for another, as an unpacker does, the other asks for the checksum by *announcing* its name as `NAME#`.

use super::VIA_PROPERTY;
use crate::Properties;

/// What stands between the name and the checksum.
pub const SEPARATOR: &str = "#";
/// Gateways that a message may have crossed; one more hop and it is dropped.
const HOPS_MAX: usize = 16;
/// A gateway drops a message with this many of its own marks, whatever has changed it on its way.
const LAPS_MAX: usize = 3;
/// The length of a checksum, which is hexadecimal.
const CHECKSUM_DIGITS: usize = 8;

/// The value of [`VIA_PROPERTY`] for a message that `gateway` forwards from the topic `local` to `remote`.
pub fn mark(gateway: &str, local: &str, remote: &str, payload: &[u8]) -> String {
    let kept = last_levels(remote).zip(last_levels(local)).take_while(|(one, other)| one == other).count();
    let levels = if kept == 0 { usize::MAX } else { kept };
    let checksum = checksums(remote, payload).take(levels).last().expect("a topic has a level");

    // Build the mark by hand: `format!` would cost each forwarded message several hundred instructions.
    let mut mark = String::with_capacity(gateway.len() + SEPARATOR.len() + CHECKSUM_DIGITS);
    mark.push_str(gateway);
    mark.push_str(SEPARATOR);
    mark.extend((0..CHECKSUM_DIGITS).rev().filter_map(|at| char::from_digit(checksum >> (4 * at) & 0xf, 16)));
    mark
}

/// The mark for a message that has come from another gateway, by the name that this gateway has `announced`.
pub fn mark_for(announced: &str, topic: &str, payload: &[u8]) -> String {
    match announced.strip_suffix(SEPARATOR) {
        Some(gateway) => mark(gateway, topic, topic, payload),
        None => announced.to_owned(),
    }
}

/// The name of the gateway that has `announced` itself so.
pub fn gateway_name(announced: &str) -> &str {
    announced.strip_suffix(SEPARATOR).unwrap_or(announced)
}

/// Whether the message has crossed the gateway `own` before, or too many others.
pub fn is_looping(topic: &str, payload: &[u8], properties: &Properties, own: &str) -> bool {
    let marks = || properties.user.iter().filter(|(name, _)| &**name == VIA_PROPERTY);
    let own_marks = || marks().filter_map(|(_, mark)| OwnMark::parse(mark, own));
    marks().count() >= HOPS_MAX
        || own_marks().count() >= LAPS_MAX
        || own_marks().any(|mark| mark.holds_for(topic, payload))
}

/// A mark that names this gateway.
enum OwnMark {
    Plain,
    Checksum(u32),
}

impl OwnMark {
    /// `None`: the mark names another gateway than `own`.
    fn parse(mark: &str, own: &str) -> Option<Self> {
        match mark.strip_prefix(own)? {
            // Accept `NAME#` as a mark without a checksum: an unpacker of 0.15.0 copies the announced name.
            "" | SEPARATOR => Some(Self::Plain),
            rest => {
                let digits = rest.strip_prefix(SEPARATOR).filter(|digits| digits.len() == CHECKSUM_DIGITS)?;
                u32::from_str_radix(digits, 16).ok().map(Self::Checksum)
            }
        }
    }

    fn holds_for(&self, topic: &str, payload: &[u8]) -> bool {
        match self {
            Self::Plain => true,
            Self::Checksum(own) => checksums(topic, payload).any(|checksum| checksum == *own),
        }
    }
}

/// The checksums of the payload with the last level of the topic, with its last two levels, and so on.
fn checksums(topic: &str, payload: &[u8]) -> impl Iterator<Item = u32> {
    last_levels(topic).scan(crc32c::crc32c(payload), |checksum, level| {
        // Rotate the checksum between topic levels, which is cheaper than hashing the slash in another call.
        *checksum = crc32c::crc32c_append(checksum.rotate_left(1), level);
        Some(*checksum)
    })
}

fn last_levels(topic: &str) -> impl Iterator<Item = &[u8]> {
    topic.as_bytes().rsplit(|byte| *byte == b'/')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn comes_back(marks: &[&str], topic: &str, payload: &str) -> bool {
        let user = marks.iter().map(|mark| (VIA_PROPERTY.into(), (*mark).into())).collect();
        is_looping(topic, payload.as_bytes(), &Properties { user, ..Properties::default() }, "gw")
    }

    #[test]
    fn a_mark_holds_for_its_message_under_any_prefix() {
        let own = mark("gw", "stat/a/POWER", "site/stat/a/POWER", b"ON");
        for topic in ["site/stat/a/POWER", "stat/a/POWER", "hub/site/stat/a/POWER"] {
            assert!(comes_back(&["other", &own], topic, "ON"), "{topic}");
        }
        assert!(comes_back(&[&mark("gw", "a", "events/up", b"1")], "events/up", "1"));
    }

    #[test]
    fn a_copied_mark_holds_for_no_other_message() {
        let own = mark("gw", "stat/a/POWER", "site/stat/a/POWER", b"ON");
        assert!(!comes_back(&[&own], "site/stat/a/POWER", "OFF"));
        assert!(!comes_back(&[&own], "site/cmnd/a/POWER", "ON"));
        assert!(!comes_back(&[&own], "site/sta/ta/POWER", "ON"));
    }

    #[test]
    fn a_mark_without_a_checksum_always_holds() {
        assert!(comes_back(&["gw"], "a", "1"));
        assert!(comes_back(&["gw#"], "a", "1"));
    }

    #[test]
    fn the_mark_of_another_gateway_never_holds() {
        assert!(!comes_back(&["other", "gw~", "gw#2", &mark("gw2", "a", "a", b"1")], "a", "1"));
    }

    #[test]
    fn only_a_gateway_that_asks_for_it_gets_a_checksum() {
        assert_eq!(mark_for("gw", "a", b"1"), "gw");
        assert_eq!(mark_for("gw#", "a", b"1"), mark("gw", "a", "a", b"1"));
    }

    #[test]
    fn a_message_that_changes_on_its_way_is_bounded_by_laps_and_hops() {
        assert!(!comes_back(&["gw#00000000"; LAPS_MAX - 1], "a", "1"));
        assert!(comes_back(&["gw#00000000"; LAPS_MAX], "a", "1"));
        assert!(!comes_back(&["other"; HOPS_MAX - 1], "a", "1"));
        assert!(comes_back(&["other"; HOPS_MAX], "a", "1"));
    }
}
