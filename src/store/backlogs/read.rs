//! Reads the messages of a queue in order, whichever files they are in.
//!
//! Segments of several files never lie within each other, so the file with the lowest number goes on until
//! another one's turn comes. Where a file is away, nobody knows what comes next: the queue waits, and keeps
//! its order.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashMap;
use tidegate_model::storage::{PageEntry, Seq};

use super::{BacklogFile, survive};
use crate::cold::read::{ColdQuery, FileReader, Source};
use crate::error::StoreError;
use crate::state::Shared;

/// How often a file is tried that refuses everything: after a checkpoint that found no space it is opened
/// again at once.
const REOPEN_LOOKS_MAX: u32 = 200;

/// The time between two of these.
const REOPEN_LOOK_EVERY: Duration = Duration::from_millis(5);

/// As [`survive`], if need be after the file was opened again.
fn survive_reopening<T>(mut work: impl FnMut() -> Result<T, StoreError>) -> Result<T, StoreError> {
    for _ in 0..REOPEN_LOOKS_MAX {
        match survive(&mut work) {
            Err(StoreError::Interrupted { .. }) => std::thread::sleep(REOPEN_LOOK_EVERY),
            other => return other,
        }
    }
    survive(work)
}

/// What became of a query.
#[derive(Debug)]
pub enum QueryResult {
    /// Unsettled messages in ascending order, and where to go on: everything unsettled and wanted before is
    /// among them.
    Page(Vec<PageEntry>, Seq),
    /// The same for somebody who looks, without what is in a file that is away.
    Part(Vec<PageEntry>, Seq),
    /// The next messages are in a file that is away.
    Away,
}

/// The loader's memory, for each file.
#[derive(Debug, Default)]
pub struct ColdReader {
    own: FileReader,
    others: HashMap<u8, (Weak<BacklogFile>, FileReader)>,
}

/// A file that has something for the query.
struct Next {
    /// Where its next segment begins.
    first: Seq,
    /// What counts of it ends here.
    until: Seq,
    /// `None`: the store's own.
    file: Option<Arc<BacklogFile>>,
}

fn source_of(file: &BacklogFile) -> Source<'_> {
    Source { cold: &file.cold, found: &file.found, counters: &file.counters }
}

impl ColdReader {
    /// Answers the query.
    ///
    /// # Errors
    /// When the store's own file cannot be read. Another one counts as away then.
    pub fn read(&mut self, shared: &Shared, query: &ColdQuery) -> Result<QueryResult, StoreError> {
        let own = Source { cold: &shared.cold, found: &shared.found, counters: &shared.counters };
        if query.parts.iter().all(|part| part.end <= query.from) {
            let (entries, next) = self.own.read(&own, query, query.until)?;
            return Ok(QueryResult::Page(entries, next));
        }
        loop {
            let Some((mut nexts, is_whole)) = self.others_of(shared, query) else {
                return Ok(QueryResult::Away);
            };
            let answer = if is_whole { QueryResult::Page } else { QueryResult::Part };
            if let Some(first) = self.own.first_from(&own, query.queue, query.from)? {
                nexts.push(Next { first, until: Seq::MAX, file: None });
            }
            nexts.sort_by_key(|next| next.first);
            let mut nexts = nexts.into_iter();
            let Some(now) = nexts.next() else { return Ok(answer(Vec::new(), query.until)) };
            let until = nexts.next().map_or(Seq::MAX, |after| after.first).min(now.until).min(query.until);
            let Some(file) = now.file else {
                let (entries, next) = self.own.read(&own, query, until)?;
                return Ok(answer(entries, next));
            };
            let reader = self.reader_of(&file);
            match survive_reopening(|| reader.read(&source_of(&file), query, until)) {
                Ok((entries, next)) => return Ok(answer(entries, next)),
                Err(error) => shared.backlogs.fail(shared, file.number, &error),
            }
        }
    }

    /// The files for backlogs that have something for the query, and whether none that may have is away.
    /// `None`: one is, and the query is to go on in order.
    fn others_of(&mut self, shared: &Shared, query: &ColdQuery) -> Option<(Vec<Next>, bool)> {
        let (mut nexts, mut is_whole) = (Vec::new(), true);
        for part in query.parts.iter().filter(|part| part.end > query.from) {
            let file = shared.backlogs.file(part.file);
            let first = file.as_ref().map(|file| {
                let reader = self.reader_of(file);
                survive_reopening(|| reader.first_from(&source_of(file), query.queue, query.from))
            });
            match (file, first) {
                (Some(file), Some(Ok(first))) => {
                    let first = first.filter(|first| *first < part.end);
                    nexts.extend(first.map(|first| Next { first, until: part.end, file: Some(file) }));
                }
                (file, first) => {
                    if let (Some(file), Some(Err(error))) = (file, first) {
                        shared.backlogs.fail(shared, file.number, &error);
                    }
                    // Whoever only looks sees what is there.
                    if !query.is_look {
                        return None;
                    }
                    is_whole = false;
                }
            }
        }
        Some((nexts, is_whole))
    }

    /// What is remembered of a file that was opened anew is forgotten.
    fn reader_of(&mut self, file: &Arc<BacklogFile>) -> &mut FileReader {
        let ours = Arc::downgrade(file);
        let (known, reader) = self.others.entry(file.number).or_default();
        if !known.ptr_eq(&ours) {
            (*known, *reader) = (ours, FileReader::default());
        }
        reader
    }
}
