//! Keys that another key overrules, or that do nothing without another.

use super::{Finding, Review};

pub(super) fn find(review: Review<'_>) -> impl Iterator<Item = Finding> {
    let of_access = anonymous_clients(review).chain(passwords(review)).chain(token_rules(review));
    of_access.chain(fleet(review)).chain(backlogs(review))
}

fn anonymous_clients(review: Review<'_>) -> impl Iterator<Item = Finding> {
    review.written.listener.iter().enumerate().filter_map(move |(index, listener)| {
        if listener.allow_anonymous != Some(false) || listener.allow_anonymous_remote.is_none() {
            return None;
        }
        let consent = format!("listener[{index}].allow_anonymous_remote");
        let (line, remedy) = match review.origins.is_from_mosquitto(&consent) {
            true => ("allow_anonymous true", "write false there"),
            false => ("allow_anonymous_remote", "remove that line"),
        };
        let what = format!(
            "has no effect, because {line} ({}) lets anyone connect; {remedy} once every device has a login",
            review.origins.of(&consent)
        );
        Some(Finding { key: format!("listener[{index}].allow_anonymous"), what })
    })
}

fn passwords(review: Review<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (index, bridge) in review.written.bridge.iter().enumerate() {
        let pairs = [
            ("password", bridge.password.is_some() && bridge.password_file.is_some()),
            ("proxy_password", bridge.proxy_password.is_some() && bridge.proxy_password_file.is_some()),
        ];
        for (name, _) in pairs.into_iter().filter(|(_, has_both)| *has_both) {
            let key = format!("bridge[{index}].{name}");
            let what = format!(
                "has no effect, because {name}_file ({}) applies; keep the right password in that file, and \
                 remove this key",
                review.origins.of(&format!("{key}_file"))
            );
            found.push(Finding { key, what });
        }
    }
    found
}

fn token_rules(review: Review<'_>) -> Option<Finding> {
    let access = &review.settings.access;
    if !access.has_token_rules() || access.acl_file.is_some() {
        return None;
    }
    let what = "there is no ACL file, so a token without this claim may publish and subscribe to any topic; to deny \
                that, set `acl_file` in [access]. That file needs rules for the clients without a token, or else \
                only a comment";
    Some(Finding { key: "jwt.acl_claim".to_owned(), what: what.to_owned() })
}

/// An explicit `bridge = "off"` switches the reports off on purpose, for example at one site of many.
fn fleet(review: Review<'_>) -> Option<Finding> {
    if review.origins.is_set("fleet.bridge") {
        return None;
    }
    let key = match review.written.fleet.remote.as_str() {
        "off" => ["fleet.every", "fleet.topic"].into_iter().find(|key| review.origins.is_set(key))?,
        _ => "fleet.remote",
    };
    let what = "has no effect, because this gateway reports to no fleet; set `bridge` in [fleet] to the name of \
                the bridge that is to carry the reports";
    Some(Finding { key: key.to_owned(), what: what.to_owned() })
}

fn backlogs(review: Review<'_>) -> impl Iterator<Item = Finding> {
    let written = review.written;
    written.backlog.iter().enumerate().filter_map(move |(index, file)| {
        let of_rules = written.queue_rule.iter().map(|rule| &rule.backlog);
        let of_definitions = written.queue_def.iter().map(|def| &def.backlog);
        let of_tables = written.bridge_queue.iter().map(|table| &table.backlog);
        if of_rules.chain(of_definitions).chain(of_tables).flatten().any(|name| *name == file.name) {
            return None;
        }
        let what = format!(
            "no queue names this file, so new messages go to the store's own disk; add backlog = \"{}\" to a \
             [[bridge_queue]], [[queue_def]] or [[queue_rule]]. Keep this section while the file holds messages",
            file.name
        );
        Some(Finding { key: format!("backlog[{index}].name"), what })
    })
}
