//! Where the search of a queue for expired messages stands.

use tidegate_model::Mono;

/// Where the next pass over expired messages stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pass {
    /// None is planned: there is a consumer, or nothing that waits in front will expire.
    #[default]
    None,
    /// Planned.
    Due(Mono),
    /// In flight: the page that was asked for belongs to it.
    Reading,
}
