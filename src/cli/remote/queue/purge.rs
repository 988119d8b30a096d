//! `tidegate queue purge`. On a terminal it counts what will go, asks, and deletes only that.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use anyhow::bail;
use tidegate_admin::Overview;
use tidegate_admin::request::queues::QueueLine;
use tidegate_model::rejections::text::grouped;
use tidegate_model::status::QueueName;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{messages, name};

use super::count::MatchCount;
use super::search::FilterArgs;
use super::{CommonArgs, line_of, show};
use crate::remote::decode;
use crate::{output, say};

impl CommonArgs {
    /// Deletes messages. Without a terminal, or with `yes`, it does not ask.
    pub(super) fn purge(&self, queue: &str, filter: &FilterArgs, yes: bool) -> anyhow::Result<ExitCode> {
        self.socket()?;
        let path = filter.path("purge", queue);
        let is_on_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
        if yes || self.json || !is_on_terminal {
            return self.work_on("Deleted", &path, || None);
        }

        let lines = self.lines_to_purge(queue)?;
        let count = self.count(queue, filter)?;
        // Do not purge while a backlog file is unreadable: if it came back, uncounted messages would be deleted.
        if let Some(missing) = &count.missing {
            bail!("nothing was deleted, since {missing}");
        }
        if count.matches == 0 {
            say(&format!("no match among {}, so nothing was deleted\n", messages(count.total)))?;
            return Ok(ExitCode::SUCCESS);
        }

        let question = self.question(queue, &count)?;
        if lines.len() > 1 {
            output::show_notice(&show::queues(&lines, output::columns()));
        }
        if !output::confirm(&question)? {
            say("nothing was deleted\n")?;
            return Ok(ExitCode::SUCCESS);
        }

        self.work_on("Deleted", &format!("{path}&snapshot={}", encode_segment(&count.snapshot)), || None)
    }

    /// The queues that the name stands for, of which there is at least one.
    fn lines_to_purge(&self, queue: &str) -> anyhow::Result<Vec<QueueLine>> {
        let mut lines = self.rows_named(queue)?;
        if lines.is_empty() {
            lines.extend(self.subscribers_called(queue)?.iter().filter(|one| one.name == queue).map(line_of));
        }
        if lines.is_empty() {
            bail!("there is no queue \"{}\"", name(QueueName::from(queue).in_lists()));
        }
        Ok(lines)
    }

    fn question(&self, queue: &str, count: &MatchCount) -> anyhow::Result<String> {
        let overview: Overview = decode(&self.reach()?.get("/api/v1/overview?history=0")?)?;
        Ok(format!(
            "Permanently delete {} of {} in \"{}\" on the gateway \"{}\"?",
            grouped(count.matches),
            messages(count.total.max(count.matches)),
            name(QueueName::from(queue).in_lists()),
            name(&overview.gateway.name)
        ))
    }
}
