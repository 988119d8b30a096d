//! The user properties that a dead letter gets.

/// User property: the queue that the message comes from.
pub const ORIGIN: &str = "dead-letter-origin";

/// User property: why it left, see [`Reason::text`].
pub const REASON: &str = "dead-letter-reason";

/// User property: how often it had come back.
pub const COUNT: &str = "dead-letter-count";

/// User property: when, in milliseconds since 1970.
pub const TIME: &str = "dead-letter-time";

/// User property of what a link could not pass on: the address of the upstream.
pub const UPSTREAM: &str = "dead-letter-upstream";

/// User property of what a link could not pass on: what the upstream said or did, as a sentence.
pub const DETAIL: &str = "dead-letter-detail";
