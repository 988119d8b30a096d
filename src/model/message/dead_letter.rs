//! The user properties that a dead letter gets.

/// User property: the queue that the message comes from.
pub const ORIGIN: &str = "dead-letter-origin";

/// User property: why the message became a dead letter.
pub const REASON: &str = "dead-letter-reason";

/// User property: how often the message was redelivered.
pub const COUNT: &str = "dead-letter-count";

/// User property: when the message became a dead letter, in milliseconds since 1970.
pub const TIME: &str = "dead-letter-time";

/// User property of a message that a bridge could not forward: the address of the central broker.
pub const UPSTREAM: &str = "dead-letter-upstream";

/// User property of a message that a bridge could not forward: what the central broker responded or did. Of a
/// pack: why it could not be unpacked.
pub const DETAIL: &str = "dead-letter-detail";

/// User property of a pack whose publisher was under an ACL: the publisher's client identifier.
pub const CLIENT: &str = "dead-letter-client";
