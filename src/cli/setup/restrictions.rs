//! The lines of `check` about whom a valid configuration keeps out, although none of its lines says so.
//! They are no warnings, since each is usually meant.

use tidegate_access::policy::AccessConfig;
use tidegate_access::roles::WebUiUsers;
use tidegate_model::text::name;
use tidegate_settings::Settings;

/// The most users or ACL lines that one line names.
const NAMED_MAX: usize = 5;

/// One line for each restriction, behind `prefix`.
pub(super) fn lines(settings: &Settings, access: &AccessConfig, prefix: &str) -> String {
    let mut found = Vec::new();

    let viewers: Vec<_> =
        WebUiUsers::of(access).only_viewers().iter().map(|user| name(user).to_string()).collect();
    found.extend(listed(&viewers).map(|users| format!("viewers without MQTT and STOMP: {users}")));

    if let Some(rules) = &access.rules.rules {
        let places: Vec<_> = rules.queue_closers().map(|at| rules.place(at)).collect();
        found.extend(listed(&places).map(|places| format!("a deny for # closes named queues too: {places}")));
    } else if access.policy.tokens.as_ref().is_some_and(|tokens| tokens.has_acl_claim()) {
        found.push("a token without the claim of jwt.acl_claim is rejected".to_owned());
    }

    for listener in &settings.listeners {
        let meets_strangers = listener.proxy_protocol || listener.transport.is_websocket();
        if meets_strangers && listener.anonymous && listener.is_anonymous_local {
            found.push(format!("anonymous only from this machine: {}", listener.url));
        }
    }

    if !settings.admin.names.is_empty() && settings.admin.http.is_some_and(|it| it.ip().is_loopback()) {
        found.push("with admin.names, local requests to admin.http need a login".to_owned());
    }
    found.iter().map(|line| format!("{prefix}access    {line}\n")).collect()
}

fn listed(all: &[String]) -> Option<String> {
    match all.len() {
        0 => None,
        1..=NAMED_MAX => Some(all.join(", ")),
        count => Some(format!("{} and {} more", all[..NAMED_MAX].join(", "), count - NAMED_MAX)),
    }
}
