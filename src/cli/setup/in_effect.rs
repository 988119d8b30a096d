//! The lines of `tidegate check` about what a configuration brings about. They are no mistakes, but its author
//! should know them.

use tidegate_settings::{LoadedConfig, QueueInEffect};

/// The longest name of a queue with which the others are aligned.
const ALIGNED_CHARS_MAX: usize = 24;

pub(super) struct LimitsInEffect {
    queues: Vec<QueueInEffect>,
    name_width: usize,
    notices: Vec<String>,
}

impl LimitsInEffect {
    pub(super) fn of(loaded: &LoadedConfig) -> Self {
        let queues = loaded.queues_in_effect();
        let widths = queues.iter().map(|queue| queue.name.chars().count());
        let name_width = widths.filter(|width| *width <= ALIGNED_CHARS_MAX).max().unwrap_or(0);
        let notices = [loaded.age_notices(), super::bridge::late_wills(&loaded.settings.bridges)].concat();
        Self { queues, name_width, notices }
    }

    /// The lines for a terminal.
    pub(super) fn summary(&self) -> String {
        let notices = self.notices.iter().map(|notice| format!("note      {notice}\n"));
        self.queues.iter().map(|queue| self.line(queue)).chain(notices).collect()
    }

    /// The same as TOML comments, with the source of each limit.
    pub(super) fn comments(&self) -> String {
        let mut text = String::new();
        if !self.queues.is_empty() {
            text += "\n# The limits in effect for each queue, and where they are set:\n";
        }
        for queue in &self.queues {
            text += &format!("# {}", self.line(queue));
            text.extend(queue.sources.iter().map(|source| format!("#             {source}\n")));
        }

        text.extend(self.notices.iter().map(|notice| format!("\n# Note: {notice}.\n")));
        text
    }

    fn line(&self, queue: &QueueInEffect) -> String {
        format!("queue     {:<width$}  {}\n", queue.name, queue.limits, width = self.name_width)
    }
}
