//! The names that `tidegate queue` takes: those that the screens print, and a named queue's topic.

use anyhow::anyhow;
use tidegate_admin::report::overview::{QueueKind, without_queue_prefix};
use tidegate_model::refusals::text::word;
use tidegate_model::text::name;

use super::{CommonArgs, QueueJob, list};

impl QueueJob {
    /// The queue that the job works on, and the target of a move.
    fn names_mut(&mut self) -> [Option<&mut String>; 2] {
        match self {
            Self::List | Self::Retry { .. } => [None, None],
            Self::Move { queue, to, .. } => [Some(queue), to.as_mut()],
            Self::Show { queue }
            | Self::Peek { queue, .. }
            | Self::Export { queue, .. }
            | Self::Import { queue, .. }
            | Self::Purge { queue, .. }
            | Self::Delete { queue } => [Some(queue), None],
        }
    }
}

impl CommonArgs {
    /// `job` with `orders` in place of `$queue/orders` and `/queue/orders`, unless a queue has that very
    /// name.
    pub(super) fn with_plain_names(&self, job: &QueueJob) -> anyhow::Result<QueueJob> {
        let mut job = job.clone();
        for typed in job.names_mut().into_iter().flatten() {
            if let Some(plain) = without_queue_prefix(typed)
                && self.queues_named(typed)?.is_empty()
            {
                *typed = plain.to_owned();
            }
        }
        Ok(job)
    }

    /// Why `job` has failed, if it names the queue of a session or of a shared subscription. The gateway
    /// would call such a queue unknown, although `queue list` shows it.
    pub(super) fn explain_failure(&self, job: &QueueJob) -> Option<anyhow::Error> {
        let (QueueJob::Peek { queue, .. }
        | QueueJob::Export { queue, .. }
        | QueueJob::Move { queue, .. }
        | QueueJob::Purge { queue, .. }
        | QueueJob::Delete { queue }) = job
        else {
            return None;
        };
        let found = list::called(&self.reach().ok()?, queue).ok()?;
        let is_of_clients = |kind| matches!(kind, QueueKind::Session | QueueKind::Shared);
        if !found.iter().all(|one| is_of_clients(one.queue_kind())) {
            return None;
        }
        let first = found.first()?;

        let mut client = String::new();
        let owner = match first.queue_kind() {
            QueueKind::Session => {
                word(first.label(), "CLIENT", &mut client);
                "its session"
            }
            _ => {
                client.push_str("CLIENT");
                "the session of its last member"
            }
        };
        Some(anyhow!(
            "\"{}\" is the queue of a {}, which only subscribers can read. To delete its messages, end {owner}: \
             {}tidegate session end {client}",
            name(first.label()),
            first.kind_name(),
            tidegate_files::sudo::prefix(),
        ))
    }
}
