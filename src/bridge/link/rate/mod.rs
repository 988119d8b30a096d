//! Rate control: how fast a link may send. Pure. The parts do not know each other, and a message leaves
//! when both allow it.
//!
//! | part | delays messages by |
//! |---|---|
//! | [`RateLimit`] | `rate_max` and `bytes_per_second_max` |
//! | [`RateDiscovery`] | the rate that the central broker has shown to accept |

mod discovery;
mod limit;

pub(super) use discovery::RateDiscovery;
pub(super) use limit::RateLimit;
