//! The rows of `queue list` and `queue show` with the figures of the screens.
//!
//! `GET /queues` has a row for each priority of a bridge, and scripts rely on these rows. But its figures are
//! those of the broker's tables: they lack the messages of `memory` topics, and count as in flight what is on no
//! connection. So the figures of each owner's merged queue are divided among its rows. JSON keeps the former.

use anyhow::bail;
use tidegate_admin::report::overview::QueueView;
use tidegate_admin::request::queues::{QueueLine, QueueResponse};
use tidegate_model::Priority;
use tidegate_model::status::QueueName;
use tidegate_model::text::url::encode_segment;

use super::CommonArgs;
use super::list::{self, QueueList};
use crate::remote::decode;
use crate::remote::via_upstream::AdminClient;

/// The most queues for `memory` topics that are asked for. A remote response has room for them.
const MEMORY_QUEUES_MAX: usize = 100;
/// What stands before the name of a row to name its queue for `memory` topics.
const MEMORY_PREFIX: &str = "$client/$memory/";

impl CommonArgs {
    /// The rows of all named queues and bridges.
    pub(super) fn all_rows(&self) -> anyhow::Result<Vec<QueueLine>> {
        let mut rows = rows_of(self.get_list("/queues")?)?;
        if self.json || rows.is_empty() {
            return Ok(rows);
        }

        let admin = self.reach()?;
        let mut views = list::longest(&admin, usize::MAX)?.queues;
        // Fetch by name each bridge that is missing from the longest queues, as behind many sessions' backlogs.
        for bridge in rows.iter().filter(|row| row.of_bridge().is_some()).map(owner) {
            if views.iter().all(|view| view.name != bridge) {
                views.extend(list::called(&admin, bridge)?);
            }
        }
        adjust(&mut rows, &views, &admin)?;
        Ok(rows)
    }

    /// The row of the queue called `name`, or all rows of the bridge called `name`.
    pub(super) fn rows_named(&self, name: &str) -> anyhow::Result<Vec<QueueLine>> {
        let mut rows = rows_of(self.get("/queues")?)?;
        let name = QueueName::resolve(name, rows.iter().map(QueueLine::key));
        let is_named = |row: &QueueLine| name.selects(row.kind, &row.name);
        let named: Vec<_> = rows.iter().filter(|row| is_named(row)).cloned().collect();
        if self.json {
            return Ok(named);
        }

        let admin = self.reach()?;
        let mut views: Vec<QueueView> = Vec::new();
        for owner in named.iter().map(owner) {
            if views.iter().all(|view| view.name != owner) {
                views.extend(list::called(&admin, owner)?);
            }
        }
        adjust(&mut rows, &views, &admin)?;
        Ok(rows.into_iter().filter(is_named).collect())
    }
}

pub(super) fn rows_of(response: QueueResponse) -> anyhow::Result<Vec<QueueLine>> {
    let QueueResponse::Queues(rows) = response else { bail!("unexpected response from the gateway") };
    Ok(rows)
}

/// Gives the `rows` the figures of their owners among `views`.
fn adjust(rows: &mut [QueueLine], views: &[QueueView], admin: &AdminClient) -> anyhow::Result<()> {
    let has_priorities = rows.iter().any(|row| priority(row) != Priority::Normal);
    let in_memory = if has_priorities { memory_queues(admin)? } else { Vec::new() };

    for view in views.iter().filter(|view| !view.queue_kind().is_of_subscribers()) {
        let mut own: Vec<&mut QueueLine> = rows.iter_mut().filter(|row| owner(row) == view.name).collect();
        divide(view, &mut own, &in_memory);
    }
    Ok(())
}

/// The queues in which the priorities of bridges keep the messages of `memory` topics.
fn memory_queues(admin: &AdminClient) -> anyhow::Result<Vec<QueueView>> {
    let find = encode_segment("$memory/$bridge/");
    let body = admin.get(&format!("/api/v1/queues?find={find}&empty=false&limit={MEMORY_QUEUES_MAX}"))?;
    Ok(decode::<QueueList>(&body)?.queues)
}

/// Divides the figures of `whole` among the `rows` of its priorities. `in_memory` has their queues for `memory`
/// topics.
fn divide(whole: &QueueView, rows: &mut [&mut QueueLine], in_memory: &[QueueView]) {
    // Leave the rows unchanged without merged figures, as when a remote list fell back to the overview's.
    let Some(activity) = whole.activity else { return };

    let mut messages = whole.messages;
    let mut bytes = whole.bytes;
    for row in rows.iter_mut().filter(|row| priority(row) != Priority::Normal) {
        let is_own = |part: &&QueueView| part.name.strip_prefix(MEMORY_PREFIX) == Some(row.name.as_str());
        if let Some(part) = in_memory.iter().find(is_own) {
            row.messages += part.messages;
            row.bytes += part.bytes;
        }
        messages = messages.saturating_sub(row.messages);
        bytes = bytes.saturating_sub(row.bytes);
    }
    if let Some(normal) = rows.iter_mut().find(|row| priority(row) == Priority::Normal) {
        normal.messages = messages;
        normal.bytes = bytes;
    }

    // Spread the bridge's total in flight over its priorities, the highest first, as it sends them.
    let mut in_flight = activity.in_flight;
    for wanted in Priority::ALL {
        if let Some(row) = rows.iter_mut().find(|row| priority(row) == wanted) {
            row.under_way = in_flight.min(row.messages);
            in_flight -= row.under_way;
        }
    }
}

/// The name of the merged queue that the row is a part of.
fn owner(row: &QueueLine) -> &str {
    split(row).map_or(&row.name, |(link, _)| link)
}

fn priority(row: &QueueLine) -> Priority {
    split(row).map_or(Priority::Normal, |(_, priority)| priority)
}

fn split(row: &QueueLine) -> Option<(&str, Priority)> {
    row.of_bridge().and(Priority::split(&row.name))
}

#[cfg(test)]
mod tests {
    use tidegate_admin::report::overview::{QueueActivity, QueueKind};

    use super::*;

    #[test]
    fn the_rows_of_a_bridge_add_up_to_its_merged_queue() {
        let row = |name: &str, messages| QueueLine {
            name: name.into(),
            kind: QueueKind::Bridge,
            messages,
            under_way: messages,
            ..QueueLine::default()
        };
        let view = |name: &str, messages| QueueView { name: name.into(), messages, ..QueueView::default() };
        let activity = Some(QueueActivity { in_flight: 20, ..QueueActivity::default() });
        let whole = QueueView { activity, ..view("$bridge/dc", 110) };
        let mut rows = [row("$bridge/dc", 60), row("$bridge/dc:high", 3), row("$bridge/dc:low", 30)];

        divide(&whole, &mut rows.each_mut(), &[view("$client/$memory/$bridge/dc:high", 2)]);
        assert_eq!(rows.map(|row| (row.messages, row.under_way)), [(75, 15), (5, 5), (30, 0)]);
    }
}
