//! Rate control: how fast a link may send. Pure. The parts do not know each other, and a message leaves
//! when both allow it.
//!
//! | part | delays messages by |
//! |---|---|
//! | [`RateLimit`] | `rate_max` and `bytes_per_second_max` |
//! | [`RateProbe`] | the rate that the central broker has shown to accept |

mod limit;
mod probe;

pub(super) use limit::RateLimit;
pub(super) use probe::RateProbe;
