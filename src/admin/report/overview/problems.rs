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
/// A disk that is full within that time is worth a word.
const FULL_SOON_S: u64 = 7 * 86_400;
/// And within that time a warning.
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
    found.extend(status.links.iter().filter_map(|link| away(link, status, watch)));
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
    let owners = |crowding: &super::DiskUsage| format!("The most waits for {}.", crowding.owners);
    let room = "Give the store a larger disk, or a higher store.disk_max if it has one. Or end sessions that nobody needs any more: tidegate session list";
    if status.store.capacity == crate::report::status::StoreCapacity::Full {
        let text = "The disk or the disk budget is full: messages for long queues are refused or dropped, deliveries go on.";
        let owners = facts.crowding.as_ref().map(owners).unwrap_or_default();
        return Some(problem(
            "disk_full",
            Severity::Bad,
            text.to_owned(),
            format!("{owners} {room}").trim().to_owned(),
        ));
    }
    let soon = watch.full_in_s(status.store.room_bytes).filter(|seconds| *seconds < FULL_SOON_S);
    let soon_text = soon.map(|seconds| format!("It is full in {} if it fills on like this.", span(seconds)));
    if let Some(crowding) = &facts.crowding {
        let percent = crowding.percent;
        let hint =
            format!("{} {} {room}", owners(crowding), soon_text.unwrap_or_default()).replace("  ", " ");
        let text = match crowding.refuses {
            true => format!(
                "The disk is {percent} % full, and messages for long queues without a consumer are refused."
            ),
            false => format!("The disk is {percent} % full."),
        };
        let severity = if crowding.refuses { Severity::Bad } else { Severity::Warn };
        return Some(problem("disk_soon", severity, text, hint));
    }
    let seconds = soon?;
    let severity = if seconds < FULL_NOW_S { Severity::Warn } else { Severity::Info };
    let text = format!("The disk is full in {} if it fills on like this.", span(seconds));
    Some(problem("disk_soon", severity, text, room.to_owned()))
}

/// Adds a link to the queues.
fn with_queues(problem: Problem) -> Problem {
    let action = Action { label: "See what waits".to_owned(), href: "#queues".to_owned() };
    Problem { action: Some(action), ..problem }
}

/// A file for backlogs that is not in use, or takes no more.
fn backlog(backlog: &BacklogSnapshot) -> Option<Problem> {
    let shown = name(&backlog.name);
    let (code, text, hint) = match (&backlog.away, &*backlog.state) {
        (Some(why), _) => {
            let text = match backlog.queues {
                0 => format!("The backlog {shown} is not in use. Nothing waits in it."),
                _ => format!("The backlog {shown} is not in use: messages in it wait until it is back."),
            };
            ("backlog_away", text, why.clone())
        }
        (None, "full") => (
            "backlog_full",
            format!("The backlog {shown} is full: new messages for its long queues are refused or dropped."),
            "Look after their consumers, raise its disk_max, or give it a larger disk.".to_owned(),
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
    let hint = "Look after its consumer. Unless the disk is full, raise messages_max and bytes_max of [queue] and \
                start the gateway again.";
    let found = problem("dropping", Severity::Bad, text, hint.to_owned());
    Some(Problem { subject: name(queue).into(), count, since, ..found })
}

/// For how long a link has been offline, in words.
pub(crate) fn offline_for(link: &LinkSnapshot, watch: &Watch) -> String {
    let known = watch.connections.of(link);
    let time = span(known.offline_ms.unwrap_or(0) / 1000);
    if known.is_lower_bound { format!("at least {time}") } else { time }
}

fn away(link: &LinkSnapshot, status: &Status, watch: &Watch) -> Option<Problem> {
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
        Some("login") => ("link_login", format!("{} has not let this gateway in", name(&link.name))),
        _ => ("link_away", format!("No connection to {}", name(&link.name))),
    };
    let text = format!("{what} for {}{}", offline_for(link, watch), ended(&why));
    let hint = match link.stage.as_deref() {
        Some("credentials") => {
            "Check password_file, azure_key_file or password_command as the user of the service. Each attempt tries again."
        }
        Some("lookup") => {
            "Its name is not found. Look at the name in the configuration, and at the DNS of this gateway."
        }
        Some("connect") => "Is the broker up, is its port right, and does a firewall let this gateway out?",
        Some("tls") => {
            "Compare the name with the one in the broker's certificate, look at ca_file and at the clock: date"
        }
        Some("login") => {
            "Does the broker know this client_id, user name and password? Correct them there, or here: password_file is read anew at each try."
        }
        Some("subscribe") => "The broker answers the login and not the subscriptions: look at its log.",
        _ => "Messages wait here, and the link tries again by itself.",
    };
    let found = problem(code, Severity::Warn, text, hint.to_owned());
    Some(Problem { subject: name(&link.name).into(), since, count: link.queue_messages, ..found })
}

/// Another address stands in for the first one.
fn at_standby(link: &LinkSnapshot, now: u64) -> Option<Problem> {
    let since = link.home_away_since.filter(|_| link.connected_since.is_some())?;
    let why = link.home_error.as_ref().map_or_else(String::new, |error| format!(": {}", cause(error)));
    let text = format!(
        "{} uses {}, since its first address has not worked for {}{}",
        name(&link.name),
        cause(&link.address),
        span(now.saturating_sub(since) / 1000),
        ended(&why)
    );
    let hint = "Messages get through, and the link goes back by itself. If that broker is gone for good, take it out of the configuration.";
    let found = problem("link_at_standby", Severity::Warn, text, hint.to_owned());
    Some(Problem { subject: name(&link.name).into(), since, ..found })
}

/// With a full stop behind it.
fn ended(text: &str) -> String {
    if text.ends_with('.') { text.to_owned() } else { format!("{text}.") }
}

fn short_lived(link: &str) -> Problem {
    let text = format!("Connections to {} do not last.", name(link));
    let hint = "Most likely another client uses the same client identifier: give each gateway a client_id of its own.";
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
        let (code, text) = match refused {
            0 => ("dead_letters", format!("{} could not be worked on.", messages(*waiting))),
            _ => {
                let waits =
                    counted(*waiting, "message that was refused waits", "messages that were refused wait");
                ("link_parked", format!("{waits} in {shown}."))
            }
        };
        let mut word = String::new();
        tidegate_model::refusals::text::word(dead, "QUEUE", &mut word);
        let hint = format!(
            "Look at them: tidegate queue peek {word}. Put them back once the cause is mended: tidegate queue move {word}"
        );
        let action = Action {
            label: "Look".to_owned(),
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
    let subject = counted(count, "transaction has", "transactions have");
    let text = format!("{subject} not been decided, the oldest for {}.", span(waited / 1000));
    let hint = "See them: tidegate txn list";
    Some(Problem { since, count, ..problem("prepared", Severity::Warn, text, hint.to_owned()) })
}

fn time_unknown(link: &LinkSnapshot) -> Option<Problem> {
    let count = link.progress.counters.get("without_time").copied().filter(|count| *count > 0)?;
    let text = format!(
        "Bridge {} has sent {} without a time: the clock was not set.",
        name(&link.name),
        messages(count)
    );
    let hint = "Give the gateway a time server that it reaches, or a clock with a battery: timedatectl";
    let subject = link.name.clone();
    Some(Problem { subject, count, ..problem("time_unknown", Severity::Info, text, hint.to_owned()) })
}

fn clock(status: &Status, facts: &Facts) -> Option<Problem> {
    facts.clock.as_ref().filter(|clock| *clock == "unset")?;
    let text = "The clock has not been set since the start. Times are wrong, and TLS may fail.";
    let hint = "Give the gateway a time server that it reaches, or a clock with a battery: timedatectl";
    Some(Problem {
        since: status.started_wall,
        ..problem("clock_unset", Severity::Warn, text.to_owned(), hint.to_owned())
    })
}
