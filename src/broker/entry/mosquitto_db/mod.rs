//! Takes over the file in which Mosquitto keeps its state: retained values, sessions, subscriptions, queued
//! messages, and the backlog of its bridges.
//!
//! A driver calls [`Takeover::step`] between the preparation of the bridges and the first client, and has
//! each batch written before the next step. A batch holds its records together with the [`TakeoverProgress`], so
//! after a crash each record still has its effect exactly once.
//!
//! | module | job |
//! |---|---|
//! | `chunk` | decodes one chunk |
//! | `reader` | walks the file, and finds the messages that chunks name |
//! | `apply` | decides what one record becomes, and gives that to `recovery::import` |
//! | `report` | the counts, and their row |

mod apply;
mod chunk;
#[cfg(any(test, feature = "simulation"))]
pub mod fuzz;
mod reader;
mod report;

use std::sync::Arc;

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::glob::pattern_matches;
use tidegate_model::storage::RowSpace;
use tidegate_model::{BrokerConfig, Now, RecoveredState};

use crate::Broker;
use crate::entry::recovery::import::Import;
use crate::state::journal::BATCH_BYTES_MAX;
use reader::Reader;

pub use reader::{DatabaseFile, ReadError};
pub use report::TakeoverProgress;

/// The most records of one step.
const STEP_RECORDS_MAX: usize = 16_384;
/// The most sentences that are kept about exceeded limits.
const EXCEEDED_MAX: usize = 8;

/// What the configuration says about the sessions in the file.
#[derive(Clone, Debug, Default)]
pub struct TakeoverPlan {
    /// The bridges that get a backlog.
    pub bridges: Vec<TakeoverBridge>,
    /// The listeners, which decide the rights of a session until its client connects.
    pub listeners: Vec<TakeoverListener>,
}

/// One of our listeners.
#[derive(Clone, Debug)]
pub struct TakeoverListener {
    /// The TCP port. `None` for a Unix socket.
    pub port: Option<u16>,
    /// The listener's name in ACL rules.
    pub name: Option<Arc<str>>,
    /// Whether the listener authenticates users, so that a session's user name identifies its owner.
    pub has_users: bool,
}

/// One of our bridges, and the session in which Mosquitto has its backlog.
#[derive(Clone, Debug)]
pub struct TakeoverBridge {
    /// The bridge's name in tidegate's configuration.
    pub name: String,
    /// A pattern for the client ID of the bridge's session in Mosquitto. Mosquitto derives that ID from the
    /// host name, so each earlier container may have left a session with copies of the messages.
    pub pattern: String,
    /// The client ID that follows from the bridge's present one. If the file lacks it, or `pattern` has no
    /// `*`, the newest session that matches `pattern` is used.
    pub client: String,
}

/// How well a client ID fits a bridge, from worst to best. A session can fit several: `local.host.eu.up`
/// matches the patterns of the bridges `up` and `eu.up`, and must not send its backlog to the wrong broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Pattern { length: usize },
    Exact,
}

impl TakeoverPlan {
    /// `None` if the session of `client` is no bridge's.
    fn best_fit(&self, client: &str) -> Option<Fit> {
        self.bridges.iter().filter_map(|bridge| bridge.fit(client)).max()
    }
}

impl TakeoverBridge {
    fn fit(&self, client: &str) -> Option<Fit> {
        let exact = if self.pattern.contains('*') { &self.client } else { &self.pattern };
        if client == exact {
            return Some(Fit::Exact);
        }
        pattern_matches(&self.pattern, client).then_some(Fit::Pattern { length: self.pattern.len() })
    }
}

/// A takeover in progress.
#[derive(Debug)]
pub struct Takeover<S> {
    reader: Reader<S>,
    plan: TakeoverPlan,
    progress: TakeoverProgress,
    /// Records that this process has read.
    read: u64,
    /// The limits that those records have exceeded, a sentence for each.
    exceeded: Vec<String>,
}

/// Whether the store has no messages, retained values or client sessions, which older data from Mosquitto
/// could replace or follow.
pub fn is_unused(recovered: &RecoveredState) -> bool {
    recovered.queues.iter().all(|queue| queue.messages == 0)
        && recovered.rows.iter().all(|(space, key, _)| match space {
            RowSpace::Session => key.starts_with(BRIDGE_PREFIX.as_bytes()),
            space => *space != RowSpace::Retained,
        })
}

impl<S: DatabaseFile> Takeover<S> {
    /// Begins, or continues behind `progress`, which must be of the same file.
    ///
    /// # Errors
    /// If the file has another format or cannot be read.
    pub fn new(
        source: S,
        mut plan: TakeoverPlan,
        progress: TakeoverProgress,
        limits: &BrokerConfig,
    ) -> Result<Self, ReadError> {
        let reader = Reader::open(source, limits.packet_bytes_max)?;
        let mut found: Vec<Option<String>> = vec![None; plan.bridges.len()];
        reader.for_each_client(|client| {
            let Some(best) = plan.best_fit(client) else { return };
            for (bridge, found) in plan.bridges.iter().zip(&mut found) {
                if bridge.fit(client) == Some(best) && found.as_ref() != Some(&bridge.client) {
                    *found = Some(client.to_owned());
                }
            }
        })?;
        for (bridge, found) in plan.bridges.iter_mut().zip(found) {
            bridge.client = found.unwrap_or_default();
        }
        Ok(Self { reader, plan, progress, read: 0, exceeded: Vec::new() })
    }

    /// Gives the broker as many records as one batch takes.
    ///
    /// # Errors
    /// If the file cannot be read. The broker's open batch must not be written then.
    pub fn step(&mut self, broker: &mut Broker, now: Now) -> Result<(), ReadError> {
        // Limit the batch to an eighth of the log, so that it fits into one record even with a large last message.
        let bytes_max = (broker.limits().wal_bytes / 8).min(BATCH_BYTES_MAX as u64) as usize;
        let mut import = Import::new(broker, now);
        for _ in 0..STEP_RECORDS_MAX {
            let Some(record) = self.reader.next_record()? else {
                self.progress.is_finished = true;
                break;
            };
            self.read += 1;
            if self.read > self.progress.records {
                self.progress.records = self.read;
                match apply::record(&mut import, &self.plan, record, now) {
                    Ok(Some(what)) => self.progress.taken[what as usize] += 1,
                    Ok(None) => {}
                    Err(omission) => self.leave_out(omission),
                }
                if import.view().journal.memory() >= bytes_max {
                    break;
                }
            }
        }
        import.put_row(report::ROW_KEY, self.progress.encode());
        Ok(())
    }

    fn leave_out(&mut self, omission: apply::RecordOmission) {
        self.progress.left_out[omission.reason as usize] += 1;
        if let Some(detail) = omission.detail
            && self.exceeded.len() < EXCEEDED_MAX
            && !self.exceeded.contains(&detail)
        {
            self.exceeded.push(detail);
        }
    }

    /// Names the limits that have left something out since this start, and the invalid names.
    pub fn exceeded(&self) -> &[String] {
        &self.exceeded
    }

    /// The position in the file, and the counts so far.
    pub fn progress(&self) -> &TakeoverProgress {
        &self.progress
    }

    /// The offset at which the file is damaged, if it is. Valid once the takeover has finished.
    pub fn damaged_at(&self) -> Option<u64> {
        self.reader.damaged_at()
    }

    /// Whether Mosquitto wrote the file while it was running, rather than at its shutdown.
    pub fn is_autosave(&self) -> bool {
        self.reader.is_autosave()
    }
}
