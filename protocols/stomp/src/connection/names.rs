//! The name of a MESSAGE, by which ACK and NACK refer to it: `SESSION-SUBSCRIPTION-NUMBER`.
//!
//! The name of an *unrecorded* message ends in [`UNRECORDED_MARK`]. So its acknowledgement can be told from a
//! second one for a settled message, although the connection has a record of neither.

use super::event::SubscriptionTag;
use super::subscriptions::DeliveryKey;
use core::fmt;

/// Hexadecimal digits of a session's number.
const SESSION_DIGITS: usize = 16;
const UNRECORDED_MARK: &str = "-u";

/// What the `message-id` and `ack` headers say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MessageName {
    pub(super) session: u64,
    pub(super) key: DeliveryKey,
    /// See [`super::Connection::unrecorded_message_head`].
    pub(super) is_unrecorded: bool,
}

impl MessageName {
    /// Reads a name. Only the spelling that `Display` writes is one.
    pub(super) fn parse(name: &str) -> Option<MessageName> {
        let (session, rest) = split_session(name)?;
        let unmarked = rest.strip_suffix(UNRECORDED_MARK);
        let (subscription, number) = unmarked.unwrap_or(rest).split_once('-')?;

        let subscription = SubscriptionTag(u32::try_from(canonical(subscription)?).ok()?);
        let key = (subscription, canonical(number)?);
        Some(MessageName { session, key, is_unrecorded: unmarked.is_some() })
    }
}

impl fmt::Display for MessageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MessageName { session, key: (SubscriptionTag(subscription), number), is_unrecorded } = *self;
        write!(f, "{session:016x}-{subscription}-{number}")?;
        if is_unrecorded {
            f.write_str(UNRECORDED_MARK)?;
        }
        Ok(())
    }
}

/// The session that a name begins with, and what follows its hyphen.
pub(super) fn split_session(name: &str) -> Option<(u64, &str)> {
    let (session, rest) = name.split_once('-')?;
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if session.len() != SESSION_DIGITS || !session.bytes().all(is_hex) {
        return None;
    }
    Some((u64::from_str_radix(session, 16).ok()?, rest))
}

/// A number in its one spelling.
fn canonical(digits: &str) -> Option<u64> {
    let plain = digits.bytes().all(|byte| byte.is_ascii_digit()) && !digits.starts_with('0');
    if plain { digits.parse().ok() } else { None }
}
