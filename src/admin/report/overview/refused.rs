//! Who was rejected, as problems.

use tidegate_model::text::{counted, name, span};

use super::headline::Finding;
use super::{Action, Facts, Problem, RejectedClient, Severity};

/// Older rejections are not reported.
pub const RECENT_MILLIS: u64 = 3_600_000;

/// A client that has not retried for this long makes no headline.
const HEADLINE_MILLIS: u64 = 600_000;

/// The causes by the code of their problem. Other causes are no problem of their own, such as a port probe,
/// or a full disk that is reported already.
const CODES: [(&str, &[&str]); 9] = [
    (
        "login_refused",
        &[
            "wrong_password",
            "unknown_user",
            "nobody",
            "token",
            "scram",
            "method",
            "too_many_tries",
            "login_ended",
            "other_user",
            "client_id",
        ],
    ),
    ("same_client_id", &["same_client_id"]),
    ("not_tls", &["plain_on_tls", "tls_on_plain"]),
    (
        "tls_failed",
        &["tls_untrusted", "tls_authority", "tls_expired", "tls_revoked", "tls_no_certificate", "tls"],
    ),
    ("too_large", &["too_large"]),
    (
        "protocol",
        &[
            "protocol",
            "stomp_error",
            "foreign_wildcard",
            "topic_refused",
            "filter_refused",
            "will_refused",
            "bad_pack",
        ],
    ),
    ("not_allowed", &["publish_denied", "subscribe_denied", "will_denied"]),
    ("too_many", &["full", "retained_full", "logins_busy"]),
    ("client_stalled", &["stalled"]),
];

/// Problems that end when the client connects.
const OVER_ONCE_HERE: [&str; 3] = ["login_refused", "not_tls", "tls_failed"];

/// The problem with this code is about a rejected client.
pub(crate) fn is_rejection(code: &str) -> bool {
    CODES.iter().any(|(known, _)| *known == code)
}

/// Devices that cannot connect, or else clients whose requests are rejected, with the latest cause.
pub(crate) fn finding(facts: &Facts, now: u64) -> Option<Finding> {
    let recent = facts.refused.iter().filter(|away| now.saturating_sub(away.refused.last) < HEADLINE_MILLIS);
    let (locked_out, others): (Vec<_>, Vec<_>) =
        recent.filter_map(|away| Some((away, problem(away)?))).partition(|(away, problem)| {
            OVER_ONCE_HERE.contains(&problem.code.as_str())
                || (!away.is_here && ["full", "logins_busy"].contains(&away.refused.cause.as_str()))
        });
    let found = if locked_out.is_empty() { &others } else { &locked_out };
    let (_, latest) = found.first()?;
    let clients: std::collections::BTreeSet<_> =
        found.iter().map(|(away, _)| (&away.refused.client, &away.refused.address)).collect();
    let count = clients.len() as u64;
    let head = match (locked_out.is_empty(), facts.refused_more) {
        (false, false) => format!("{} cannot connect", counted(count, "device", "devices")),
        (false, true) => format!("At least {} cannot connect", counted(count, "device", "devices")),
        (true, _) if latest.code == "client_stalled" => "A stalled client was disconnected".to_owned(),
        (true, _) if count == 1 => "This gateway rejects requests of a client".to_owned(),
        (true, _) => "This gateway rejects requests of several clients".to_owned(),
    };
    Some(Finding { head, text: latest.text.clone() })
}

/// `None`: it is no problem of its own, or none any more.
pub(crate) fn problem(away: &RejectedClient) -> Option<Problem> {
    let refused = &away.refused;
    let (code, _) = CODES.iter().find(|(_, causes)| causes.contains(&refused.cause.as_str()))?;
    if away.is_here && OVER_ONCE_HERE.contains(code) {
        return None;
    }
    let subject = [&refused.client, &refused.user].into_iter().find(|text| !text.is_empty());
    let subject = subject.or(refused.address.as_ref()).cloned().unwrap_or_default();
    let times = match refused.count {
        0 | 1 => String::new(),
        count => {
            let during = refused.last.saturating_sub(refused.first) / 1000;
            format!("{} in {}. ", counted(count, "time", "times"), span(during.max(1)))
        }
    };
    let device = [&refused.client, &refused.user].into_iter().find(|text| !text.is_empty());
    let action = |label: &str, page: &str, name: &str| Action {
        label: label.to_owned(),
        href: format!("#{page}/{}", tidegate_model::text::url::encode_segment(name)),
    };
    let is_password = ["wrong_password", "unknown_user"].contains(&refused.cause.as_str());
    let action = match &refused.user {
        user if is_password && !user.is_empty() => Some(action("Set password", "access", user)),
        _ => device.map(|device| action("Details", "device", device)),
    };
    Some(Problem {
        code: (*code).to_owned(),
        severity: Severity::Warn,
        since: refused.first,
        subject: name(&subject).into(),
        count: refused.count,
        text: refused.text.clone(),
        hint: format!("{times}{}", refused.hint),
        action,
    })
}

#[cfg(test)]
mod tests {
    use tidegate_model::refusals::Cause;

    use super::*;

    #[test]
    fn each_cause_that_is_named_exists_and_belongs_to_one_problem() {
        let known: Vec<&str> = Cause::ALL.iter().map(|cause| cause.code()).collect();
        let mut named: Vec<&str> = CODES.iter().flat_map(|(_, causes)| causes.iter().copied()).collect();
        assert!(named.iter().all(|cause| known.contains(cause)), "{named:?}");
        let all = named.len();
        named.sort_unstable();
        named.dedup();
        assert_eq!(named.len(), all);
    }
}
