//! A checkpoint's part in a backlog file. It is durable before the main file refers to it.
//!
//! A power cut in between leaves orphaned segments here. Readers stop at the end that the main file has
//! recorded, and segments beyond it are removed before new ones are added.

use hashbrown::HashMap;
use redb::{Durability, ReadableTable};
use tidegate_model::{QueueId, Seq};

use super::file::BacklogFile;
use crate::cold::backlog_ids::{OWNER_KEY, OwningStore};
use crate::cold::create::random_salt;
use crate::cold::repack::RepackResult;
use crate::cold::segment::{SegmentIndex, segment_key, split_key};
use crate::cold::shared_blocks::SharedBlockPlan;
use crate::cold::write::{CheckpointResult, WriteTables};
use crate::cold::{CheckpointMeta, META, META_KEY, damaged, redb_error};
use crate::error::StoreError;
use crate::hot::queue::BacklogPart;
use crate::hot::repacked::RepackedPart;
use crate::hot::{CheckpointSnapshot, HotTier, QueuePlan, RepackGoal};

impl QueuePlan {
    /// Whether a backlog file may still contain messages of this settled run.
    pub(crate) fn is_needed_elsewhere(&self, run: &(Seq, Seq)) -> bool {
        let repacked = |part: &BacklogPart| self.repacked.iter().find(|repacked| repacked.file == part.file);
        self.parts.iter().any(|part| match repacked(part) {
            Some(repacked) => repacked.runs.binary_search(run).is_ok(),
            None => run.0 < part.end,
        })
    }

    /// The floor that the backlog files allow. `floor` applies to files that were not repacked.
    pub(crate) fn floor_elsewhere(&self, floor: Seq) -> Seq {
        let repacked = |part: &BacklogPart| self.repacked.iter().find(|repacked| repacked.file == part.file);
        let floors = self.parts.iter().map(|part| repacked(part).map_or(floor, |repacked| repacked.floor));
        floors.min().unwrap_or(Seq::MAX)
    }
}

/// What each queue has in backlog files.
type QueueExtents = HashMap<QueueId, Vec<BacklogPart>>;

/// One checkpoint's work in one backlog file.
#[derive(Debug, Default)]
pub(crate) struct BacklogFilePlan {
    /// Queues with messages or settled segments for this file.
    queues: Vec<QueuePlan>,
    /// For each queue: its index in the snapshot, and its recorded end in this file.
    origins: Vec<(usize, Seq)>,
    /// Deleted queues that have something here.
    deleted: Vec<QueueId>,
    /// Set if segments are to be repacked.
    repacking: Option<RepackGoal>,
    /// Whether this may be the last checkpoint before the store closes.
    is_last: bool,
}

/// One more than the queue's last sequence number in `file`; 0 if it has no part there.
fn end_in(parts: &[BacklogPart], file: u8) -> Seq {
    parts.iter().find(|part| part.file == file).map_or(0, |part| part.end)
}

impl BacklogFilePlan {
    /// Takes this file's work out of the snapshot. New messages are taken only for queues assigned to the
    /// configuration index `place`.
    pub(crate) fn take(snapshot: &mut CheckpointSnapshot, file: u8, place: Option<u8>) -> Self {
        let mut file_plan =
            Self { repacking: snapshot.repacking, is_last: snapshot.is_last, ..Self::default() };
        for (at, plan) in snapshot.queues.iter_mut().enumerate() {
            let end = end_in(&plan.parts, file);
            let comes = place.is_some() && plan.place == place && !plan.entries.is_empty();
            let sweeps = if end > 0 { plan.sweeps.clone() } else { Vec::new() };
            let is_sparse = |(_, runs): &(_, Vec<_>)| end > 0 && !runs.is_empty();
            let row = if file_plan.repacking.is_some() { plan.row.clone().filter(is_sparse) } else { None };
            if !comes && sweeps.is_empty() && row.is_none() {
                continue;
            }
            file_plan.origins.push((at, end));
            file_plan.queues.push(QueuePlan {
                queue: plan.queue,
                entries: if comes { std::mem::take(&mut plan.entries) } else { Vec::new() },
                place: None,
                parts: Vec::new(),
                is_unswept: false,
                repacked: Vec::new(),
                is_scattered: plan.is_scattered,
                indexed: plan.indexed.clone(),
                row,
                segments: 0,
                sweeps,
                floor: plan.floor,
            });
        }
        let gone = snapshot.gone.iter().filter(|(_, part)| part.file == file);
        file_plan.deleted = gone.map(|(queue, _)| *queue).collect();
        file_plan
    }

    pub(crate) fn queues(&self) -> &[QueuePlan] {
        &self.queues
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.deleted.is_empty()
    }

    /// Whether the plan may remove segments.
    pub(crate) fn has_sweeps(&self) -> bool {
        !self.deleted.is_empty() || self.queues.iter().any(|plan| !plan.sweeps.is_empty())
    }

    /// After a failure, returns the messages to the snapshot for the main file, and the sweeps to `hot` for
    /// the next checkpoint. That finds the segments of deleted queues as orphans.
    pub(crate) fn give_back(self, snapshot: &mut CheckpointSnapshot, hot: &mut HotTier) {
        for (plan, (at, _)) in self.queues.into_iter().zip(self.origins) {
            if !plan.sweeps.is_empty() {
                snapshot.queues[at].is_unswept = true;
                hot.put_back_sweeps(&plan);
            }
            if !plan.entries.is_empty() {
                debug_assert!(
                    snapshot.queues[at].entries.is_empty(),
                    "a queue's new messages go to one file"
                );
                snapshot.queues[at].entries = plan.entries;
            }
        }
    }

    /// Records in the snapshot what the queues durably have in this file now.
    pub(crate) fn record_in_snapshot(
        self,
        snapshot: &mut CheckpointSnapshot,
        file: u8,
        written: &CheckpointResult,
        repacked: Vec<Option<RepackResult>>,
    ) {
        debug_assert!(
            written.queues.len() == self.queues.len() && repacked.len() == self.queues.len(),
            "I10: the main file refers only to queues that the backlog file has committed"
        );
        let results = self.queues.iter().zip(&self.origins).zip(written.queues.iter().zip(repacked));
        for ((plan, (at, _)), (done, repacked)) in results {
            let whole = &mut snapshot.queues[*at];
            whole.repacked.extend(repacked.map(|RepackResult { floor, runs, .. }| RepackedPart {
                file,
                floor,
                runs,
            }));
            if let Some(last) = plan.entries.last() {
                whole.parts.retain(|part| part.file != file);
                whole.parts.push(BacklogPart { file, end: last.seq + 1 });
            }
            whole.is_unswept |= done.swept.is_none();
            if done.swept.is_some() && !plan.sweeps.is_empty() {
                whole.parts.retain(|part| part.file != file || part.end > plan.floor);
            }
        }
    }
}

/// Serials advance by a random step, so that two diverging copies of a file can be told apart.
fn next_serial(serial: u64) -> u64 {
    serial + 1 + (random_salt() >> 44)
}

/// Writes the checkpoint and removes orphaned segments of its queues; of all queues if `all_parts` is given.
///
/// # Errors
/// If redb fails. It is then unknown what is durable, and the main file must not refer to it.
pub(crate) fn write_file_plan(
    file: &BacklogFile,
    file_plan: &BacklogFilePlan,
    all_parts: Option<&QueueExtents>,
    owner: OwningStore,
    next_shared_block: u64,
) -> Result<(CheckpointResult, Vec<Option<RepackResult>>), StoreError> {
    let database = file.cold.access()?;
    file.cold.region().check_system_tables()?;
    file.cold.region().begin_commit();
    let mut tx = database.begin_write().map_err(redb_error("begin"))?;
    tx.set_durability(Durability::Immediate).map_err(redb_error("begin"))?;
    tx.set_quick_repair(true);
    let before = *file.meta();
    let meta = CheckpointMeta { serial: next_serial(before.serial), next_shared_block, ..before };
    let mut written = CheckpointResult { meta, ..CheckpointResult::default() };
    let mut repacked = Vec::new();
    let found = file.pending_filters.take();
    let filters;
    {
        let mut tables = WriteTables::open(&tx)?;
        tables.repacking = file_plan.repacking;
        tables.shares = SharedBlockPlan::plan(&file_plan.queues, next_shared_block);
        tables.write_shared_blocks(&mut written)?;
        if let Some(all_parts) = all_parts
            && file.removes_orphans()
        {
            tables.remove_unknown(all_parts, file.number, &mut written)?;
        }
        for (plan, (_, end)) in file_plan.queues.iter().zip(&file_plan.origins) {
            if !plan.entries.is_empty() && file.removes_orphans() {
                tables.remove_behind(plan.queue, *end, &mut written)?;
            }
            let done = tables.write_messages(plan, &mut written)?;
            written.queues.push(done);
            repacked.push(tables.repack_queue(plan, &mut written)?);
        }
        tables.write_shares()?;
        filters = tables.write_filters(&found, file_plan.is_last, &mut written)?;
        tables.remove_queues(&file_plan.deleted, &mut written)?;
        let mut table = tx.open_table(META).map_err(redb_error("open a table"))?;
        table.insert(META_KEY, written.meta.encode().as_slice()).map_err(redb_error("write"))?;
        table.insert(OWNER_KEY, owner.encode().as_slice()).map_err(redb_error("write"))?;
    }
    tx.commit().map_err(redb_error("commit"))?;
    found.forget(&filters);
    Ok((written, repacked))
}

impl WriteTables<'_> {
    /// Removes orphaned segments: those beyond a known queue's end now, those of unknown queues over the next
    /// checkpoints.
    fn remove_unknown(
        &mut self,
        all_parts: &QueueExtents,
        file: u8,
        written: &mut CheckpointResult,
    ) -> Result<(), StoreError> {
        for queue in self.queues_here()? {
            match all_parts.get(&queue) {
                Some(parts) => self.remove_behind(queue, end_in(parts, file), written)?,
                None => drop(self.deleted.insert(queue.0, ()).map_err(redb_error("write"))?),
            }
        }
        Ok(())
    }

    fn queues_here(&self) -> Result<Vec<QueueId>, StoreError> {
        let mut found = Vec::new();
        let mut next = Some(0);
        while let Some(queue) = next {
            let from = segment_key(QueueId(queue), 0);
            let item = self.index.range(&from..).map_err(redb_error("read"))?.next();
            let Some(item) = item else { break };
            let (queue, _) = split_key(item.map_err(redb_error("read"))?.0.value());
            found.push(queue);
            next = queue.0.checked_add(1);
        }
        Ok(found)
    }

    /// Removes the segments of the queue from `end` on.
    fn remove_behind(
        &mut self,
        queue: QueueId,
        end: Seq,
        written: &mut CheckpointResult,
    ) -> Result<(), StoreError> {
        let from = segment_key(queue, end);
        let to = segment_key(queue, Seq::MAX);
        let mut found = Vec::new();
        for item in self.index.range(&from..=&to).map_err(redb_error("read"))? {
            let (key, raw) = item.map_err(redb_error("read"))?;
            let index = SegmentIndex::decode(raw.value()).ok_or_else(|| damaged("a segment's index"))?;
            found.push((*key.value(), index));
        }
        for (key, index) in &found {
            self.remove_segment(key, index, written)?;
            written.meta.stored_bytes = written.meta.stored_bytes.saturating_sub(index.stored);
        }
        written.removed += found.len() as u64;
        Ok(())
    }
}
