//! Notes that links store in the local broker.

/// What a link notes for its next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The filters that it has subscribed to at its central broker.
    Asked,
    /// Its addresses that have separate sessions.
    Apart,
    /// The name by which its central broker knows it, and that broker's address.
    Known,
    /// The filters of removed `out` rules for which messages may wait.
    Removed,
    /// Its main address, then the filters that former main addresses may still have.
    Former,
    /// The longest safe interval of pings, and the shortest one that has failed.
    Pings,
    /// Which of its central brokers have had subscribers, and for which of them it waits.
    Subscribers,
    /// The bytes that its bridge has used. All links of a bridge share this note, and it outlives them.
    Usage,
    /// Its pack topic with receipts, until its last pack has a receipt.
    Packs,
}
