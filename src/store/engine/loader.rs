//! Serves page requests: cold messages first, then hot ones.
//!
//! The index is read *before* the database, so a message that a checkpoint moves in between is found in the
//! database.

use std::ops::Range;
use std::sync::Arc;

use tidegate_model::storage::PageEntry;
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::{Page, PageRequest, Seq};

use crate::backlogs::{Backlogs, ColdQueryResult, ColdReader};
use crate::cold::read::ColdQuery;
use crate::counters::add;
use crate::error::StoreError;
use crate::hot::queue::HotQueue;
use crate::state::SharedState;
use crate::state::scratch_read::read_scratch;

/// Settled runs that one page skips; the next page continues behind them.
const RUNS_PER_PAGE_MAX: usize = 1024;

/// Serves one request.
///
/// # Errors
/// When the database cannot be read.
pub fn serve(
    shared: &SharedState,
    backlogs: &Backlogs,
    reader: &mut ColdReader,
    request: &PageRequest,
) -> Result<Page, StoreError> {
    let queue = request.queue;
    let from = request.from;
    let is_browse = request.is_browse;
    let (entries, next, is_unavailable) = match load(shared, backlogs, reader, request)? {
        ColdQueryResult::Page(entries, next) => (entries, next, false),
        ColdQueryResult::Part(entries, next) => (entries, next, true),
        ColdQueryResult::Unavailable => {
            return Ok(Page {
                queue,
                from,
                is_browse,
                entries: Vec::new(),
                next: from,
                is_unavailable: true,
            });
        }
    };
    add(&shared.counters.pages_loaded, 1);
    add(&shared.counters.page_messages, entries.len() as u64);
    Ok(Page { queue, from, is_browse, entries, next, is_unavailable })
}

/// Where the messages of a requested page are, according to the hot tier.
enum Plan {
    Hot(Vec<PageEntry>, Seq),
    Cold(ColdQuery),
    /// As `Cold`, in the scratch file at this range of the queue's extents.
    Scratch(ColdQuery, Range<u64>),
}

fn load(
    shared: &SharedState,
    backlogs: &Backlogs,
    reader: &mut ColdReader,
    request: &PageRequest,
) -> Result<ColdQueryResult, StoreError> {
    let mut request = request.clone();
    let mut is_whole = true;
    let to_result = |is_whole, entries, next| {
        if is_whole { ColdQueryResult::Page(entries, next) } else { ColdQueryResult::Part(entries, next) }
    };
    let _reading = shared.scratch.reading();
    loop {
        let plan = {
            let hot = shared.hot();
            match hot.queues.get(&request.queue) {
                Some(queue) => {
                    let indexed = if request.skip_condition.is_some() {
                        hot.indexed.get(&request.queue).cloned()
                    } else {
                        None
                    };
                    plan(queue, &request, indexed)
                }
                None => return Ok(ColdQueryResult::Page(Vec::new(), request.from)),
            }
        };
        let (entries, next) = match plan {
            Plan::Hot(entries, next) => return Ok(to_result(is_whole, entries, next)),
            Plan::Cold(query) => match reader.read(shared, backlogs, &query)? {
                ColdQueryResult::Page(entries, next) => (entries, next),
                ColdQueryResult::Part(entries, next) => {
                    is_whole = false;
                    (entries, next)
                }
                ColdQueryResult::Unavailable => return Ok(ColdQueryResult::Unavailable),
            },
            Plan::Scratch(query, written) => read_scratch(shared, &query, written)?,
        };
        // Return even an empty page to a selector's search, so that other queues are served in between.
        if !entries.is_empty() || request.skip_condition.is_some() {
            return Ok(to_result(is_whole, entries, next));
        }
        // All messages in that range were settled, so continue after it.
        request.from = next;
    }
}

fn plan(queue: &HotQueue, request: &PageRequest, indexed: Option<Arc<IndexedHeaders>>) -> Plan {
    let mut from = request.from.max(queue.floor);
    if let Some((_, end)) = queue.runs.range(..=from).next_back().filter(|(_, end)| from < **end) {
        from = *end;
    }
    if from >= queue.hot_first {
        return hot_page(queue, from, request);
    }
    let mut until = queue.hot_first;
    let mut runs: Vec<_> =
        queue.runs.range(from..).take(RUNS_PER_PAGE_MAX + 1).map(|(s, e)| (*s, *e)).collect();
    if runs.len() > RUNS_PER_PAGE_MAX
        && let Some((start, _)) = runs.pop()
    {
        until = until.min(start);
    }
    let query = ColdQuery {
        queue: request.queue,
        from,
        until,
        runs,
        parts: queue.parts.clone(),
        is_browse: request.is_browse,
        bytes_max: u64::from(request.bytes_max),
        messages_max: request.messages_max as usize,
        skip_condition: request.skip_condition.clone(),
        indexed,
    };
    match &queue.extents {
        Some(extents) => Plan::Scratch(query, extents.find(from)..extents.end()),
        None => Plan::Cold(query),
    }
}

fn hot_page(queue: &HotQueue, from: Seq, request: &PageRequest) -> Plan {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut memory = 0;
    let skip = usize::try_from(from - queue.hot_first).unwrap_or(usize::MAX).min(queue.entries.len());
    for (entry, seq) in queue.entries.range(skip..).zip(queue.hot_first + skip as u64..) {
        let Some(message) = &entry.message else { continue };
        let full = entries.len() >= request.messages_max as usize || bytes >= u64::from(request.bytes_max);
        if (full || memory >= request.memory()) && !entries.is_empty() {
            return Plan::Hot(entries, seq);
        }
        bytes += u64::from(message.size());
        let entry = PageEntry { seq, options: entry.options.clone(), message: message.clone() };
        memory += entry.memory();
        entries.push(entry);
    }
    Plan::Hot(entries, queue.tail.max(request.from))
}
