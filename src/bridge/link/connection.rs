//! The state of one connection to the central broker. It starts anew with each.

use std::collections::BTreeMap;

use tidegate_model::time::Mono;

use super::retained::Confirmations;
use super::send_queue::SendQueue;
use crate::orders::Tag;

/// What one upstream connection has agreed on and where it stands.
#[derive(Clone, Debug, Default)]
pub(super) struct Connection {
    pub accepted_at: Option<Mono>,
    pub no_retain: bool,
    /// Filters that the upstream does not let in, and what it says.
    pub refused_filters: BTreeMap<String, String>,
    pub remarks: Vec<String>,
    /// When an acknowledgement came last, or the wait for one began.
    pub progress_at: Mono,
    /// Messages that the upstream has answered for.
    pub answered: u64,
    /// When the login was written.
    pub opened_at: Mono,
    pub send_queue: SendQueue,
    /// The message whose bytes are written next.
    pub encoding: Option<Tag>,
    /// At the last sample of the send queue, much of this message had not arrived yet.
    pub crossing: Option<Tag>,
    /// When a sample last showed that bytes of the oldest message had arrived.
    pub transmitted_at: Option<Mono>,
    /// Messages do not wait for the answers of others any more, but for the bounds of the window.
    pub is_relaxed: bool,
    /// A newer token waits for the next login.
    pub is_renewing: bool,
    pub probe: Probe,
    pub retained: Confirmations,
}

/// Whether the upstream still answers for what it gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Probe {
    /// It does.
    #[default]
    None,
    /// It is asked for a sign of life.
    Ask,
    /// It was asked.
    Asked,
    /// It lives, and has read everything that was sent before this moment.
    Alive(Mono),
}
