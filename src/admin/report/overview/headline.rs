//! The headline: the most urgent thing that is true of the messages, and the sentences that explain it.
//!
//! It is computed from the ledgers and from the age of the oldest message. Each function here finds one kind
//! of fault. The first that is found makes the headline, and the others are named behind its explanation.
//! "All messages get through" is left only if none is found and no counter says otherwise.

use tidegate_model::refusals::text::owner;
use tidegate_model::text::{cause, counted, messages, name, span, topic, waiting};

use super::bridges::{BridgeView, LATE_MILLIS, pack_within_ms};
use super::{Facts, LinkView, Overview, Problem, Severity, Watch, losses, refused, sum_of};
use crate::report::status::Status;
use crate::report::table::bytes;

/// Messages that have waited for so long are a backlog, not just in flight.
const BACKLOG_MILLIS: u64 = 2000;
/// So many waiting messages are a backlog, however young they are.
const BACKLOG_MESSAGES: u64 = 100;
/// Findings that are named behind the first one.
const OTHERS_MAX: usize = 3;
/// Warnings under which messages get through all the same.
const HARMLESS: [&str; 4] = ["link_at_standby", "clock_unset", "disk_soon", "certificate"];

/// One thing that is true.
#[derive(Clone, Debug, Default)]
pub(crate) struct Finding {
    /// A sentence without its full stop.
    pub head: String,
    /// Whole sentences.
    pub text: String,
}

/// All that the headline is made from.
pub(crate) struct Evidence<'a> {
    pub overview: &'a Overview,
    pub status: &'a Status,
    pub facts: &'a Facts,
    pub watch: &'a Watch,
}

impl Finding {
    /// The first sentence of a problem, and the rest with its remedy.
    fn of(problem: &Problem) -> Self {
        let (head, rest) = problem.text.split_once(". ").unwrap_or((&problem.text, ""));
        Self { head: head.trim_end_matches('.').to_owned(), text: join([rest, &ended(&problem.hint)]) }
    }
}

impl Evidence<'_> {
    /// The headline and its text.
    pub fn headline(&self) -> (String, String) {
        let mut found = self.findings().into_iter();
        let first = found.next().unwrap_or_else(|| self.without_fault());
        let others: Vec<String> = found.take(OTHERS_MAX).map(|other| format!("{}.", other.head)).collect();
        let flow = &self.overview.flow;
        let is_unused = flow.waiting == 0 && self.status.traffic.messages_in == [0; 3];
        let lost = losses::sentence(self.overview, self.status);
        let is_needless = is_unused && losses::is_flawless(self.overview, self.status);
        let parts = [&*first.text, &self.waits(), &others.join(" "), if is_needless { "" } else { &lost }];
        (first.head, join(parts))
    }

    /// The most urgent first.
    fn findings(&self) -> Vec<Finding> {
        let problems = &self.overview.health.problems;
        let of = |codes: &'static [&str]| {
            problems.iter().filter(move |problem| codes.contains(&problem.code.as_str())).map(Finding::of)
        };
        let mut bad: Vec<&Problem> = problems.iter().filter(|one| one.severity == Severity::Bad).collect();
        bad.sort_by_key(|problem| !problem.code.starts_with("store_"));
        let mut found: Vec<Finding> = bad.into_iter().map(alarm).collect();
        found.extend(self.offline());
        found.extend(self.warnings(&["link_refused", "link_stuck", "link_awaits_subscriber"]));
        found.extend(of(&["link_no_subscribers"]));
        found.extend(of(&["no_rule", "bridge_removed"]));
        let is_partial =
            |problem: &&Problem| problem.code == "link_refused" && problem.severity == Severity::Info;
        found.extend(problems.iter().filter(is_partial).map(Finding::of));
        if let Some(backlog) = self.backlog() {
            found.extend(of(&["link_throttled"]).chain([backlog]));
        }
        found.extend(self.warnings(&[
            "qos0_dropped",
            "session_stalled",
            "link_short_lived",
            "retained_deletions_missed",
        ]));
        found.extend(refused::finding(self.facts, self.overview.now));
        found.extend(self.nothing_matches());
        found
    }

    fn warnings(&self, codes: &'static [&str]) -> impl Iterator<Item = Finding> {
        let problems = self.overview.health.problems.iter().filter(|one| one.severity == Severity::Warn);
        problems.filter(move |problem| codes.contains(&problem.code.as_str())).map(Finding::of)
    }

    fn problem(&self, codes: &[&str], subject: &str) -> Option<&Problem> {
        let mut problems = self.overview.health.problems.iter();
        problems.find(|problem| codes.contains(&problem.code.as_str()) && *problem.subject == *name(subject))
    }

    /// The connection that has been offline longest. One that is stuck is reported as stuck, also between
    /// attempts.
    fn offline(&self) -> Option<Finding> {
        let links = self.overview.links.iter().zip(&self.status.links);
        let is_offline = |link: &LinkView| {
            link.state == "away"
                && self
                    .problem(&["link_stuck"], &link.name)
                    .is_none_or(|_| self.overview.now.saturating_sub(link.since) >= LATE_MILLIS)
        };
        let (link, seen) = links.filter(|(link, _)| is_offline(link)).min_by_key(|(link, _)| link.since)?;
        let time = super::problems::offline_for(seen, self.watch);
        let head = match self.problem(&["link_away", "link_login"], &link.name) {
            Some(_) => format!("No connection to {} for {time}", name(&link.name)),
            None => format!("Connecting to {}", name(&link.name)),
        };
        let why = link.error.as_ref().map_or_else(String::new, |error| format!("Cause: {}.", cause(error)));
        let drops = self.problem(&["qos0_dropped"], seen.bridge()).map(Finding::of);
        let drops = drops.map_or_else(String::new, |drops| format!("Messages are dropped. {}", drops.text));
        let drain = link.drain_s.map_or_else(String::new, |seconds| {
            format!("At the best rate so far, sending the backlog takes about {}.", span(seconds.max(1)))
        });
        Some(Finding { head, text: join([&why, &drops, &self.room(), &drain]) })
    }

    fn room(&self) -> String {
        match (self.overview.disk.full_in_s, self.overview.disk.room_bytes) {
            (Some(seconds), _) => format!("The disk has room for another {}.", span(seconds)),
            (None, Some(room)) if room > 0 => format!("The disk has room for another {}.", bytes(room)),
            (None, _) => String::new(),
        }
    }

    /// The connected bridge whose oldest message has waited for longest.
    fn backlog(&self) -> Option<Finding> {
        let is_sending = |bridge: &&BridgeView| {
            let links = || super::links_of(self.status, &bridge.name);
            links().any(|link| link.connected_since.is_some())
                && links()
                    .all(|link| self.problem(&["link_stuck", "link_awaits_subscriber"], &link.name).is_none())
        };
        let is_late = |bridge: &&BridgeView| {
            bridge.oldest_ms >= Some(BACKLOG_MILLIS + pack_within_ms(self.status, &bridge.name))
        };
        let late = self.overview.bridges.iter().filter(is_sending).filter(is_late);
        let bridge = late.max_by_key(|bridge| bridge.oldest_ms)?;
        if let Some(problem) = self.problem(&["backlog_growing"], &bridge.name) {
            return Some(Finding::of(problem));
        }
        let shown = name(&bridge.name);
        let (head, text) = match (bridge.drain_s, bridge.backlog_per_s) {
            (Some(seconds), _) => (
                format!("The backlog for {shown} is shrinking"),
                format!("At this rate it is sent in about {}.", span(seconds.max(1))),
            ),
            (None, Some(per_s)) if per_s > 0.0 => {
                (format!("The backlog for {shown} is growing"), String::new())
            }
            (None, _) => (format!("Messages wait for {shown}"), String::new()),
        };
        Some(Finding { head, text })
    }

    /// It makes a headline if the messages go nowhere, or if no other bridge forwards any either.
    fn nothing_matches(&self) -> Option<Finding> {
        let problems = self.overview.health.problems.iter();
        let found: Vec<&Problem> = problems.filter(|problem| problem.code == "nothing_matches").collect();
        let with_rules = self.status.bridges.iter().filter(|bridge| !bridge.filters.is_empty()).count();
        let first =
            found.first().filter(|first| first.severity > Severity::Info || found.len() == with_rules);
        first.map(|problem| Finding::of(problem))
    }

    /// What waits, in a sentence; nothing if nothing does.
    fn waits(&self) -> String {
        let flow = &self.overview.flow;
        if flow.waiting == 0 {
            return String::new();
        }
        let in_memory: u64 = self.status.bridges.iter().map(|bridge| bridge.in_memory).sum();
        let place = match in_memory {
            _ if self.status.bridges.is_empty() => " for local consumers".to_owned(),
            0 => " on disk".to_owned(),
            some => format!(" ({} in memory only)", tidegate_model::refusals::text::grouped(some)),
        };
        let oldest =
            flow.oldest_ms.map_or_else(String::new, |age| format!(", the oldest for {}", span(age / 1000)));
        format!("{}{place}{oldest}.", waiting(flow.waiting))
    }

    fn without_fault(&self) -> Finding {
        let (overview, status) = (self.overview, self.status);
        let forwarded = sum_of(status, |ledger| ledger.forwarded());
        let published: u64 = status.traffic.messages_in.iter().sum();
        let remarks = self.remarks();
        let is_harmless = |problem: &Problem| {
            problem.severity == Severity::Info || HARMLESS.iter().any(|code| problem.code.starts_with(code))
        };
        let is_healthy = remarks.is_empty()
            && overview.flow.waiting < BACKLOG_MESSAGES
            && losses::is_flawless(overview, status)
            && overview.health.problems.iter().all(is_harmless);
        let to = match &overview.links[..] {
            [link] => name(&link.name).into(),
            links => format!("{} central brokers", links.len()),
        };
        let head = match (overview.links.is_empty(), published + forwarded, forwarded) {
            (_, 0, _) if overview.flow.devices == 0 => "Ready, and no device is connected".to_owned(),
            (true, 0, _) => "Ready, and nothing has been published".to_owned(),
            (false, _, 0) => format!("Connected to {to}, and nothing has been forwarded"),
            _ if is_healthy => "All messages get through".to_owned(),
            (true, ..) => "Serving local clients".to_owned(),
            (false, ..) => format!("Forwarding to {to}"),
        };
        let devices = match overview.flow.devices {
            0 if published == 0 => "Devices appear here when they connect.".to_owned(),
            devices => format!("{} connected.", counted(devices, "device is", "devices are")),
        };
        let sent =
            (forwarded > 0).then(|| format!("{} forwarded to {to} since the start.", messages(forwarded)));
        Finding { head, text: join([&devices, &sent.unwrap_or_default(), &remarks.join(" ")]) }
    }

    /// What does not get through though nothing is at fault.
    fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if self.overview.flow.unmatched > 0 {
            let busiest = self.facts.busiest_unforwarded.iter().filter(|_| !self.status.links.is_empty());
            remarks.extend(
                busiest.map(|one| format!("The busiest topic that no rule forwards is {}.", topic(one))),
            );
        }
        let local = self.status.queues.iter().filter(|queue| !queue.name.contains(super::LINK_PREFIX));
        let late = local
            .filter(|queue| queue.messages > 0 && queue.oldest_age_ms.is_none_or(|age| age >= LATE_MILLIS));
        if let Some(queue) = late.max_by_key(|queue| queue.oldest_age_ms) {
            let age = queue
                .oldest_age_ms
                .map_or_else(String::new, |age| format!(", the oldest for {}", span(age / 1000)));
            remarks.push(format!("{} for {}{age}.", waiting(queue.messages), owner(&queue.name, 60)));
        }
        for link in &self.status.links {
            let refused = link.refused_filters.first();
            remarks.extend(
                refused.map(|one| format!("{} rejects the subscription {}.", name(&link.name), topic(one))),
            );
        }
        remarks
    }
}

/// A problem under which data is lost or at risk.
fn alarm(problem: &Problem) -> Finding {
    let (head, text) = match problem.code.as_str() {
        "store_set_aside" | "store_damaged" => ("The store has lost data", &*problem.text),
        "disk_full" => (
            "The disk is full",
            "New messages for long queues are rejected or dropped. Rejected QoS 1 and 2 messages stay with their publishers.",
        ),
        _ => return Finding::of(problem),
    };
    Finding { head: head.to_owned(), text: join([text, &ended(&problem.hint)]) }
}

/// With a full stop, since other sentences follow.
fn ended(text: &str) -> String {
    if text.is_empty() || text.ends_with(['.', '?']) { text.to_owned() } else { format!("{text}.") }
}

/// Sentences, without the empty ones.
fn join<const N: usize>(parts: [&str; N]) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}
