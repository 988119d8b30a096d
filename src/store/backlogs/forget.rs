//! Gives up what a file for backlogs holds that does not come back. Only an order does that.

use redb::ReadableDatabase;
use tidegate_model::storage::{QueueId, Seq};

use super::Backlogs;
use super::monitor::has_any;
use crate::cold::redb_error;
use crate::error::StoreError;
use crate::repair::salvage::{Part, count};
use crate::state::Shared;

impl Backlogs {
    /// From now on the store refers to nothing in the file called `name`. Returns how many messages were
    /// given up. Nobody may have the queues' counters: the broker is not there.
    ///
    /// # Errors
    /// When there is no such file, when it is in use, or when another one is away that has messages of the
    /// same queues.
    pub fn forget(&self, shared: &Shared, name: &str) -> Result<u64, StoreError> {
        let Some(backlog) = self.all().iter().find(|backlog| *backlog.name == *name) else {
            let names: Vec<&str> = self.all().iter().map(|backlog| &*backlog.name).collect();
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(StoreError::Options(format!(
                "the store has no file for backlogs called \"{name}\"; it has: {known}"
            )));
        };
        if backlog.file().is_some() {
            return Err(StoreError::Options(format!(
                "{} is there, and nothing of it need be given up. To remove messages, empty their queues: tidegate queue purge QUEUE",
                backlog.place.path().display()
            )));
        }
        let _no_checkpoint = shared.folding();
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
        self.is_news.store(true, std::sync::atomic::Ordering::Release);
        Ok(lost)
    }

    /// Compares what the queue counts with what its files hold, without the one that is `given_up`. What is
    /// missing is settled from now on; returns how many messages that are.
    pub(super) fn recount(
        &self,
        shared: &Shared,
        id: QueueId,
        given_up: Option<u8>,
    ) -> Result<u64, StoreError> {
        let files = self.files();
        let mut accesses = vec![(0, shared.cold.access()?)];
        for file in &files {
            accesses.push((file.number, file.cold.access()?));
        }
        let mut hot = shared.hot();
        let Some(queue) = hot.queues.get_mut(&id) else { return Ok(0) };
        let mut ends: Vec<(u8, Seq)> = vec![(0, Seq::MAX)];
        queue
            .parts
            .iter()
            .filter(|part| Some(part.file) != given_up)
            .for_each(|part| ends.push((part.file, part.end)));
        let mut parts = Vec::new();
        for (file, end) in ends {
            let Some((_, access)) = accesses.iter().find(|(number, _)| *number == file) else {
                return Err(StoreError::Options(
                    "another file for backlogs with messages of the same queues is away: bring that back first".into(),
                ));
            };
            parts.push(Part { tx: access.begin_read().map_err(redb_error("begin"))?, end });
        }
        let there = count(&parts, id, queue)?;
        let lost = queue.cold_messages.saturating_sub(there.messages);
        queue.parts.retain(|part| Some(part.file) != given_up);
        queue.lose(&there.holes, there.messages, there.bytes);
        hot.touch(id);
        Ok(lost)
    }
}
