//! The store's part of a status.

use std::sync::atomic::{AtomicU64, Ordering};

use tidegate_model::status::{BacklogSnapshot, LossStatus, StoreStatus, causes};
use tidegate_model::text::remedy::Remedy;

use crate::{BacklogStatus, Counters, Loss, StoreTools, UnavailableReason};

impl StoreTools {
    /// The store's status, without the room for messages, which the broker adds.
    pub fn status(&self, counters: &Counters) -> StoreStatus {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let loss = self.loss();
        StoreStatus {
            commits: get(&counters.commits),
            syncs: causes([
                ("ring", get(&counters.ring_syncs)),
                ("checkpoint", get(&counters.cold_syncs)),
                ("header", get(&counters.header_syncs)),
            ]),
            bytes_written: causes([
                ("ring", get(&counters.ring_bytes)),
                ("checkpoint", get(&counters.cold_bytes)),
                ("header", get(&counters.header_bytes)),
                ("scratch", get(&counters.scratch_bytes)),
            ]),
            messages_enqueued: get(&counters.messages_enqueued),
            messages_settled: get(&counters.messages_settled),
            message_bytes: get(&counters.message_bytes_enqueued),
            ring_used_bytes: get(&counters.ring_used_bytes),
            ring_size_bytes: get(&counters.ring_size_bytes),
            checkpoints: get(&counters.checkpoints),
            file_bytes: get(&counters.file_bytes),
            set_aside: loss.as_ref().and_then(|loss| Some(loss.renamed_file.as_ref()?.display().to_string())),
            loss: loss.as_ref().map(LossStatus::from),
            backlogs: self.backlogs().iter().map(backlog_snapshot).collect(),
            ..StoreStatus::default()
        }
    }
}

impl From<&Loss> for LossStatus {
    fn from(loss: &Loss) -> Self {
        Self {
            messages: loss.messages,
            at_least: loss.at_least,
            causes: loss.codes(),
            text: loss.to_string(),
            remedy: loss.remedy().to_string(),
            steps: loss.remedy(),
        }
    }
}

fn backlog_snapshot(backlog: &BacklogStatus) -> BacklogSnapshot {
    let state = match &backlog.unavailable {
        Some(why) => why.word(),
        None if backlog.is_full => "full",
        None => "in_use",
    };
    let remedy = backlog
        .unavailable
        .as_ref()
        .map(|why| Remedy::from(sentence(why) + ".").then(why.remedy(&backlog.name, &backlog.path)));
    BacklogSnapshot {
        name: backlog.name.to_string(),
        file: backlog.path.display().to_string(),
        state: state.to_owned(),
        away: remedy.as_ref().map(Remedy::to_string),
        steps: remedy.unwrap_or_default(),
        stored_bytes: backlog.stored_bytes,
        file_bytes: backlog.file_bytes,
        bytes_written: backlog.written_bytes,
        queues: backlog.queues,
    }
}

/// The text of `why`, with its first letter capitalised.
fn sentence(why: &UnavailableReason) -> String {
    let text = why.to_string();
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}
