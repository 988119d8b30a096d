//! What links have the local broker remember.

/// What a link notes for its next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The filters that it has asked its upstream for.
    Asked,
    /// Its addresses, of which each has sessions of its own.
    Apart,
    /// What its central broker calls it, and where that is.
    Known,
    /// The filters of removed `out` rules for which messages may wait.
    Removed,
    /// Its main address, then the filters that former main addresses may still have.
    Former,
}
