//! `tidegate store forget`: abandons the messages of a backlog file that will not come back.

use tidegate_model::{QueueId, Seq};

use super::Backlogs;
use super::monitor::has_any;
use crate::cold::read::CommitReader;
use crate::error::StoreError;
use crate::repair::salvage::{QueueInFile, count};
use crate::state::SharedState;

impl Backlogs {
    /// Removes all references to the backlog file `name`; returns the number of abandoned messages. No broker
    /// may be running, because it would hold the old counts.
    ///
    /// # Errors
    /// If the file is unknown or in use, or another unavailable file has messages of the same queues.
    pub fn forget(&self, shared: &SharedState, name: &str) -> Result<u64, StoreError> {
        let Some(backlog) = self.all().iter().find(|backlog| *backlog.name == *name) else {
            let names: Vec<&str> = self.all().iter().map(|backlog| &*backlog.name).collect();
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(StoreError::Options(format!(
                "the store has no backlog file called \"{name}\"; it has: {known}"
            )));
        };
        if backlog.file().is_some() {
            return Err(StoreError::Options(format!(
                "{} is available, so there is nothing to forget. To remove messages, purge their queues: tidegate queue purge QUEUE",
                backlog.place.path().display()
            )));
        }
        let _no_checkpoint = shared.checkpoint_lock();
        let ours: Vec<QueueId> = {
            let hot = shared.hot();
            let ours = hot.queues.iter().filter(|(_, queue)| has_any(queue, backlog.number));
            ours.map(|(id, _)| *id).collect()
        };
        let mut lost = 0;
        for id in ours {
            lost += self.recount(shared, id, Some(backlog.number))?;
        }
        shared.hot().count();
        backlog.state().forget();
        self.has_new_records.store(true, std::sync::atomic::Ordering::Release);
        Ok(lost)
    }

    /// Compares the queue's counts with its files, except `abandoned`. Settles the missing messages and
    /// returns their number.
    pub(super) fn recount(
        &self,
        shared: &SharedState,
        id: QueueId,
        abandoned: Option<u8>,
    ) -> Result<u64, StoreError> {
        let files = self.files();
        let mut accesses = vec![(0, shared.cold.access()?)];
        for file in &files {
            accesses.push((file.number, file.cold.access()?));
        }
        let mut hot = shared.hot();
        let Some(queue) = hot.queues.get_mut(&id) else { return Ok(0) };
        let mut ends: Vec<(u8, Seq)> = vec![(0, Seq::MAX)];
        for part in queue.parts.iter().filter(|part| Some(part.file) != abandoned) {
            ends.push((part.file, part.end));
        }
        let mut parts = Vec::new();
        for (file, end) in ends {
            let Some((_, access)) = accesses.iter().find(|(number, _)| *number == file) else {
                return Err(StoreError::Options(
                    "another backlog file with messages of the same queues is unavailable: bring that back first".into(),
                ));
            };
            parts.push(QueueInFile { file: CommitReader::of(access)?, end });
        }
        let there = count(&mut parts, id, queue)?;
        let lost = queue.cold_messages.saturating_sub(there.messages);
        queue.parts.retain(|part| Some(part.file) != abandoned);
        queue.lose(&there.holes, there.messages, there.bytes);
        hot.touch(id);
        Ok(lost)
    }
}
