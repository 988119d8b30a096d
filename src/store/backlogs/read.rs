//! Reads the cold messages of a queue in order, across all files.
//!
//! Segment ranges never overlap, so the file with the lowest sequence number is read until the next file's
//! segment begins. If a needed file is unavailable, the queue waits, which keeps its order.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashMap;
use tidegate_model::Seq;
use tidegate_model::storage::PageEntry;

use super::{BacklogFile, Backlogs, catch_damage};
use crate::cold::read::{ColdQuery, ColdSource, FileReader};
use crate::error::StoreError;
use crate::state::SharedState;

/// The most retries of a read while the file's database is reopened, after a checkpoint that found no space.
const REOPEN_RETRIES_MAX: u32 = 200;

const REOPEN_RETRY_EVERY: Duration = Duration::from_millis(5);

/// As [`catch_damage`], with retries while the file is reopened.
fn retry_while_reopening<T>(mut work: impl FnMut() -> Result<T, StoreError>) -> Result<T, StoreError> {
    for _ in 0..REOPEN_RETRIES_MAX {
        match catch_damage(&mut work) {
            Err(StoreError::Interrupted { .. }) => std::thread::sleep(REOPEN_RETRY_EVERY),
            other => return other,
        }
    }
    catch_damage(work)
}

#[derive(Debug)]
pub enum ColdQueryResult {
    /// Unsettled messages in ascending order, and the sequence number to continue from.
    Page(Vec<PageEntry>, Seq),
    /// As `Page`, for browsing: without the messages of an unavailable file.
    Part(Vec<PageEntry>, Seq),
    /// The next messages are in an unavailable file.
    Unavailable,
}

/// The loader's caches, one for each file.
#[derive(Debug, Default)]
pub struct ColdReader {
    own: FileReader,
    others: HashMap<u8, (Weak<BacklogFile>, FileReader)>,
}

/// A file with segments for the query.
struct Next {
    /// The first sequence number of the file's next segment.
    first: Seq,
    /// The sequence number at which the queue's valid segments in the file end.
    until: Seq,
    /// The backlog file; `None` for the main file.
    file: Option<Arc<BacklogFile>>,
}

fn source_of(file: &BacklogFile) -> ColdSource<'_> {
    ColdSource { cold: &file.cold, pending_filters: &file.pending_filters, counters: &file.counters }
}

impl ColdReader {
    pub fn read(
        &mut self,
        shared: &SharedState,
        backlogs: &Backlogs,
        query: &ColdQuery,
    ) -> Result<ColdQueryResult, StoreError> {
        let own = ColdSource {
            cold: &shared.cold,
            pending_filters: &shared.pending_filters,
            counters: &shared.counters,
        };
        if query.parts.iter().all(|part| part.end <= query.from) {
            let (entries, next) = self.own.read(&own, query, query.until)?;
            return Ok(ColdQueryResult::Page(entries, next));
        }
        loop {
            let Some((mut nexts, is_whole)) = self.others_of(shared, backlogs, query) else {
                return Ok(ColdQueryResult::Unavailable);
            };
            let to_result = if is_whole { ColdQueryResult::Page } else { ColdQueryResult::Part };
            if let Some(first) = self.own.first_from(&own, query.queue, query.from)? {
                nexts.push(Next { first, until: Seq::MAX, file: None });
            }
            nexts.sort_by_key(|next| next.first);
            let mut nexts = nexts.into_iter();
            let Some(now) = nexts.next() else { return Ok(to_result(Vec::new(), query.until)) };
            let until = nexts.next().map_or(Seq::MAX, |after| after.first).min(now.until).min(query.until);
            let Some(file) = now.file else {
                let (entries, next) = self.own.read(&own, query, until)?;
                return Ok(to_result(entries, next));
            };
            let reader = self.reader_of(&file);
            match retry_while_reopening(|| reader.read(&source_of(&file), query, until)) {
                Ok((entries, next)) => return Ok(to_result(entries, next)),
                Err(error) => backlogs.fail(shared, file.number, &error),
            }
        }
    }

    /// The backlog files with segments for the query, and whether all were available. `None`: one is
    /// unavailable, and the query must keep the order.
    fn others_of(
        &mut self,
        shared: &SharedState,
        backlogs: &Backlogs,
        query: &ColdQuery,
    ) -> Option<(Vec<Next>, bool)> {
        let mut nexts = Vec::new();
        let mut is_whole = true;
        for part in query.parts.iter().filter(|part| part.end > query.from) {
            let file = backlogs.file(part.file);
            let first = file.as_ref().map(|file| {
                let reader = self.reader_of(file);
                retry_while_reopening(|| reader.first_from(&source_of(file), query.queue, query.from))
            });
            match (file, first) {
                (Some(file), Some(Ok(first))) => {
                    let first = first.filter(|first| *first < part.end);
                    nexts.extend(first.map(|first| Next { first, until: part.end, file: Some(file) }));
                }
                (file, first) => {
                    if let (Some(file), Some(Err(error))) = (file, first) {
                        backlogs.fail(shared, file.number, &error);
                    }
                    // Make a delivery wait for the unavailable file, which keeps the order. Browsing skips the file.
                    if !query.is_browse {
                        return None;
                    }
                    is_whole = false;
                }
            }
        }
        Some((nexts, is_whole))
    }

    /// The file's cache; a reopened file gets an empty one.
    fn reader_of(&mut self, file: &Arc<BacklogFile>) -> &mut FileReader {
        let ours = Arc::downgrade(file);
        let (known, reader) = self.others.entry(file.number).or_default();
        if !known.ptr_eq(&ours) {
            *known = ours;
            *reader = FileReader::default();
        }
        reader
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_meets_a_reopening_is_repeated_and_one_that_meets_damage_is_not() {
        let interrupted = || Err(StoreError::Interrupted { what: "read" });
        let mut answers =
            [interrupted(), interrupted(), Ok(1), Err(crate::cold::damaged("a page")), Ok(2)].into_iter();
        let mut read = || retry_while_reopening(|| answers.next().unwrap());
        assert_eq!(read().unwrap(), 1);
        assert!(matches!(read(), Err(StoreError::Damaged(_))));
    }
}
