//! What needs attention, and what that makes of the gateway's health.

use tidegate_model::text::{cause, counted, messages, name, span};
use tidegate_model::topic::QUEUE_PREFIX;

use super::connections::CONNECTING_MILLIS;
use super::losses::local_drops;
use super::{Action, Facts, Problem, Severity, Watch, bridges, certificates, now_of, refused, silence};
use crate::report::status::{BacklogSnapshot, Health, HealthState, LinkSnapshot, Status};

/// Problems that are listed.
const PROBLEMS_MAX: usize = 20;
/// Most problems about rejected clients.
const REFUSED_MAX: usize = 8;
/// A disk that will be full within this time is reported.
const FULL_SOON_S: u64 = 7 * 86_400;
/// Within this time it is a warning.
const FULL_NOW_S: u64 = 86_400;
/// A transaction that waits longer for its decision has been forgotten.
const DECISION_MILLIS: u64 = 600_000;

/// The worst first, at most `PROBLEMS_MAX`. `watch` must have sampled the status.
pub fn problems(status: &Status, facts: &Facts, watch: &mut Watch) -> Vec<Problem> {
    let now = now_of(status);
    let mut found = Vec::new();
    found.extend(super::damage::problem(status));
    found.extend(disk(status, facts, watch).map(with_queues));
    found.extend(watch.written_per_day().and_then(|bytes| super::wear::problem(bytes, facts)));
    found.extend(facts.stalled.iter().map(|session| with_queues(session.problem())));
    found.extend(status.store.backlogs.iter().filter_map(backlog));
    // A session that gives way is not at a bound of its own, and has its problem already.
    let gives_way = |problem: &Problem| {
        facts.stalled.iter().any(|session| session.missed.is_some() && *session.name == *problem.subject)
    };
    found.extend(dropping(status, watch).filter(|problem| !gives_way(problem)));
    found.extend(status.links.iter().filter_map(|link| offline(link, status, watch)));
    found.extend(status.links.iter().filter_map(|link| at_standby(link, now)));
    found.extend(facts.short_lived.iter().map(|link| short_lived(link)));
    found.extend(bridges::problems(status, facts, watch));
    found.extend(facts.refused.iter().filter_map(refused::problem).take(REFUSED_MAX));
    found.extend(dead_letters(status, facts));
    found.extend(prepared(status, facts));
    found.extend(silence::problems(&facts.silent, now));
    found.extend(status.links.iter().filter_map(time_unknown));
    match clock(status, facts) {
        // Without the date, expiry of certificates cannot be judged.
        Some(unset) => found.push(unset),
        None => found.extend(certificates::problems(&facts.certificates, &status.links, now)),
    }
    for problem in &mut found {
        if problem.since == 0 {
            problem.since = status.started_wall + watch.since(&problem.short(), status.uptime_ms);
        }
    }
    found.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    found.truncate(PROBLEMS_MAX);
    found
}

/// The result of `/health`.
#[must_use]
pub fn health(problems: &[Problem]) -> Health {
    let grave = problems.iter().filter(|problem| problem.severity > Severity::Info);
    let reasons: Vec<String> = grave.map(|problem| problem.text.clone()).collect();
    let state = if reasons.is_empty() { HealthState::Ready } else { HealthState::Degraded };
    Health { state, reasons }
}

fn problem(code: &str, severity: Severity, text: String, hint: String) -> Problem {
    Problem { code: code.to_owned(), severity, text, hint, ..Problem::default() }
}

fn disk(status: &Status, facts: &Facts, watch: &Watch) -> Option<Problem> {
    let owners = |crowding: &super::DiskUsage| format!("The largest backlogs belong to {}.", crowding.owners);
    let room = "Use a larger disk, or raise store.disk_max if it is set. To find unused sessions: tidegate session list";
    if status.store.capacity == crate::report::status::StoreCapacity::Full {
        let text = "The disk or the disk budget is full: messages for long queues are rejected or dropped. Delivery continues.";
        let owners = facts.crowding.as_ref().map(owners).unwrap_or_default();
        return Some(problem(
            "disk_full",
            Severity::Bad,
            text.to_owned(),
            format!("{owners} {room}").trim().to_owned(),
        ));
    }
    let soon = watch.full_in_s(status.store.room_bytes).filter(|seconds| *seconds < FULL_SOON_S);
    let soon_text = soon.map(|seconds| format!("At this rate it will be full in {}.", span(seconds)));
    if let Some(crowding) = &facts.crowding {
        let percent = crowding.percent;
        let hint =
            format!("{} {} {room}", owners(crowding), soon_text.unwrap_or_default()).replace("  ", " ");
        let text = match crowding.refuses {
            true => format!(
                "The disk is {percent} % full, and messages for long queues without a consumer are rejected."
            ),
            false => format!("The disk is {percent} % full."),
        };
        let severity = if crowding.refuses { Severity::Bad } else { Severity::Warn };
        return Some(problem("disk_soon", severity, text, hint));
    }
    let seconds = soon?;
    let severity = if seconds < FULL_NOW_S { Severity::Warn } else { Severity::Info };
    let text = format!("At this rate the disk will be full in {}.", span(seconds));
    Some(problem("disk_soon", severity, text, room.to_owned()))
}

/// Adds a button that opens the queues.
fn with_queues(problem: Problem) -> Problem {
    let action = Action { label: "Show queues".to_owned(), href: "#queues".to_owned() };
    Problem { action: Some(action), ..problem }
}

/// A file for backlogs that is not in use, or takes no more.
fn backlog(backlog: &BacklogSnapshot) -> Option<Problem> {
    let shown = name(&backlog.name);
    let (code, text, hint) = match (&backlog.away, &*backlog.state) {
        (Some(why), _) => {
            let text = match backlog.queues {
                0 => format!("The backlog {shown} is unavailable. It holds no messages."),
                _ => {
                    format!("The backlog {shown} is unavailable. Its messages are delivered when it is back.")
                }
            };
            ("backlog_away", text, why.clone())
        }
        (None, "full") => (
            "backlog_full",
            format!("The backlog {shown} is full: new messages for its long queues are rejected or dropped."),
            "Check their consumers, raise its disk_max, or use a larger disk.".to_owned(),
        ),
        _ => return None,
    };
    Some(Problem { subject: shown.into(), ..problem(code, Severity::Bad, text, hint) })
}

fn dropping(status: &Status, watch: &Watch) -> Option<Problem> {
    let (count, since) = watch.dropped_lately(local_drops(status), now_of(status))?;
    let of = |queue: &crate::report::status::QueueStatus| -> u64 {
        ["queue_full_oldest", "queue_full_newest"].iter().filter_map(|cause| queue.dropped.get(*cause)).sum()
    };
    let queue = status
        .queues
        .iter()
        .filter(|queue| of(queue) > 0 && !queue.name.contains(super::LINK_PREFIX))
        .max_by_key(|queue| of(queue));
    let queue = queue.map_or("A queue", |queue| queue.name.strip_prefix(QUEUE_PREFIX).unwrap_or(&queue.name));
    let text = format!(
        "{} is full and drops messages. {} dropped in the last hour.",
        name(queue),
        counted(count, "was", "were")
    );
    let hint = "Check its consumer. Unless the disk is full, raise messages_max and bytes_max in [queue] and restart the gateway.";
    let found = problem("dropping", Severity::Bad, text, hint.to_owned());
    Some(Problem { subject: name(queue).into(), count, since, ..found })
}

/// For how long a bridge has been offline, in words.
pub(crate) fn offline_for(link: &LinkSnapshot, watch: &Watch) -> String {
    let known = watch.connections.of(link);
    let time = span(known.offline_ms.unwrap_or(0) / 1000);
    if known.is_lower_bound { format!("at least {time}") } else { time }
}

fn offline(link: &LinkSnapshot, status: &Status, watch: &Watch) -> Option<Problem> {
    if link.connected_since.is_some() {
        return None;
    }
    let offline_ms = watch.connections.of(link).offline_ms.unwrap_or(0);
    // An outage may be older than this process, which has just begun to try.
    if link.last_error.is_none() && offline_ms.min(status.uptime_ms) < CONNECTING_MILLIS {
        return None;
    }
    let since = now_of(status).saturating_sub(offline_ms);
    let why = link.last_error.as_ref().map_or_else(String::new, |error| format!(": {}", cause(error)));
    let (code, what) = match link.stage.as_deref() {
        Some("credentials") => ("link_login", format!("No password for {}", name(&link.name))),
        // The uplink works, and the central broker refuses this gateway.
        Some("login") => ("link_login", format!("{} has rejected the login", name(&link.name))),
        _ => ("link_away", format!("No connection to {}", name(&link.name))),
    };
    let text = format!("{what} for {}{}", offline_for(link, watch), ended(&why));
    let hint = match link.stage.as_deref() {
        Some("credentials") => {
            "Check password_file, azure_key_file or password_command as the service's user. The bridge reads it again at each attempt."
        }
        Some("lookup") => {
            "The host name does not resolve. Check the bridge's url and the DNS settings of this gateway."
        }
        Some("connect") => {
            "Check that the central broker is running, the port is correct, and no firewall blocks it."
        }
        Some("tls") => {
            "Check the host name against the central broker's certificate, then ca_file and the clock: date"
        }
        Some("login") => {
            "Check client_id, the user name and the password, here and at the central broker. password_file is read again at each attempt."
        }
        Some("subscribe") => {
            "The central broker accepts the login but does not acknowledge the subscriptions. Check its log."
        }
        _ => "Messages are queued, and the bridge reconnects automatically.",
    };
    let found = problem(code, Severity::Warn, text, hint.to_owned());
    Some(Problem { subject: name(&link.name).into(), since, count: link.queue_messages, ..found })
}

/// The bridge has failed over to a standby.
fn at_standby(link: &LinkSnapshot, now: u64) -> Option<Problem> {
    let since = link.home_away_since.filter(|_| link.connected_since.is_some())?;
    let why = link.home_error.as_ref().map_or_else(String::new, |error| format!(": {}", cause(error)));
    let text = format!(
        "{} uses the standby {}. Its primary has been offline for {}{}",
        name(&link.name),
        cause(&link.address),
        span(now.saturating_sub(since) / 1000),
        ended(&why)
    );
    let hint = "Messages get through, and the bridge fails back automatically. If the primary is retired, remove it from the configuration.";
    let found = problem("link_at_standby", Severity::Warn, text, hint.to_owned());
    Some(Problem { subject: name(&link.name).into(), since, ..found })
}

/// With a full stop behind it.
fn ended(text: &str) -> String {
    if text.ends_with('.') { text.to_owned() } else { format!("{text}.") }
}

fn short_lived(link: &str) -> Problem {
    let text = format!("The connection to {} keeps dropping.", name(link));
    let hint = "Another client probably uses the same client ID. Give each gateway a unique client_id.";
    Problem {
        subject: name(link).into(),
        ..problem("link_short_lived", Severity::Warn, text, hint.to_owned())
    }
}

fn dead_letters(status: &Status, facts: &Facts) -> Vec<Problem> {
    let refused: u64 = status.links.iter().map(|link| link.parked).sum();
    let mut found = Vec::new();
    for (dead, waiting) in facts.dead_letters.iter().filter(|(_, waiting)| *waiting > 0) {
        let shown = name(dead);
        let code = if refused == 0 { "dead_letters" } else { "link_parked" };
        let text = format!("{} in {shown}.", counted(*waiting, "dead letter waits", "dead letters wait"));
        let mut word = String::new();
        tidegate_model::refusals::text::word(dead, "QUEUE", &mut word);
        let hint = format!(
            "To inspect them: tidegate queue peek {word}. To retry them after fixing the cause: tidegate queue move {word}"
        );
        let action = Action {
            label: "Details".to_owned(),
            href: format!("#queue/{}", tidegate_model::text::url::encode_segment(dead)),
        };
        let (subject, count, action) = (shown.into(), *waiting, Some(action));
        found.push(Problem { subject, count, action, ..problem(code, Severity::Info, text, hint) });
    }
    found
}

fn prepared(status: &Status, facts: &Facts) -> Option<Problem> {
    let since = facts.prepared_since?;
    let waited = now_of(status).saturating_sub(since);
    if waited < DECISION_MILLIS {
        return None;
    }
    let count = status.work.transactions_prepared;
    let subject = counted(count, "prepared transaction awaits", "prepared transactions await");
    let text = format!("{subject} commit or rollback, the oldest for {}.", span(waited / 1000));
    let hint = "To list them: tidegate txn list";
    Some(Problem { since, count, ..problem("prepared", Severity::Warn, text, hint.to_owned()) })
}

fn time_unknown(link: &LinkSnapshot) -> Option<Problem> {
    let count = link.progress.counters.get("without_time").copied().filter(|count| *count > 0)?;
    let text = format!(
        "Bridge {} has sent {} without a timestamp: the clock was not set.",
        name(&link.name),
        messages(count)
    );
    let hint = "Configure a reachable NTP server, or add a real-time clock. To check: timedatectl";
    let subject = link.name.clone();
    Some(Problem { subject, count, ..problem("time_unknown", Severity::Info, text, hint.to_owned()) })
}

fn clock(status: &Status, facts: &Facts) -> Option<Problem> {
    facts.clock.as_ref().filter(|clock| *clock == "unset")?;
    let text = "The clock has not been set since the start. Times are wrong, and TLS may fail.";
    let hint = "Configure a reachable NTP server, or add a real-time clock. To check: timedatectl";
    Some(Problem {
        since: status.started_wall,
        ..problem("clock_unset", Severity::Warn, text.to_owned(), hint.to_owned())
    })
}
