//! What is said of a connection that is offline or uses a standby, and the remedy for each step that can fail.

use tidegate_bridge::advice;
use tidegate_model::status::{LinkSnapshot, LinkStage, LoginHint};
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{cause, span};

use super::retry_command;
use crate::report::overview::BridgeFiles;
use crate::report::overview::problems::join;

const NO_ROUTE_ADVICE: &str = "Check this gateway's own network: its cable, Wi-Fi or modem, and its routes.";
/// A longer pause before the next attempt is named in the remedy.
const SHORT_PAUSE_MILLIS: u64 = 60_000;

/// A sentence on the primary, from a failover until the failback. Otherwise it is empty.
pub(super) fn primary_outage(link: &LinkSnapshot, now: u64) -> String {
    let Some(failed) = link.home_away_since else { return String::new() };
    let ago = |then: u64| span(now.saturating_sub(then) / 1000);
    let why = link.home_error.as_deref().map(|error| format!(": {}", cause(error))).unwrap_or_default();
    let back = link.home_back_since.map(|back| format!(" It has accepted logins for {}.", ago(back)));
    format!("Its primary failed {} ago{why}.{}", ago(failed), back.unwrap_or_default())
}

/// When the backoff ends and how to skip it. Empty for an ordinary, short one.
pub(super) fn next_attempt(link: &LinkSnapshot, now: u64) -> Remedy {
    let millis = link.next_attempt.map_or(0, |at| at.saturating_sub(now));
    if !link.rejected && !link.is_paused_by_budget && millis <= SHORT_PAUSE_MILLIS {
        return Remedy::new();
    }
    let time = span(millis.div_ceil(1000));
    let why = if link.is_paused_by_budget { ", because the budget cannot pay for one sooner" } else { "" };
    Remedy::from(format!("The next attempt is in {time}{why}.")).run("To try now", retry_command(link))
}

pub(super) fn offline_remedy(link: &LinkSnapshot, files: &BridgeFiles) -> String {
    match link.failed_stage {
        _ if link.has_no_route => NO_ROUTE_ADVICE.to_owned(),
        Some(LinkStage::Credentials) => {
            let source = files.secret_path().unwrap_or_else(|| "password_command".into());
            format!("Check {source} as the service's user. The bridge reads it again at each attempt.")
        }
        Some(LinkStage::Tls) => {
            let trust = files.certificate_paths().unwrap_or_else(|| "whether it needs a ca_file".to_owned());
            format!(
                "Check the host name against the central broker's certificate, then {trust} and the clock."
            )
        }
        Some(LinkStage::Login) if link.login_hint == Some(LoginHint::NeedsMqtt5) => {
            join([remedy_without_files(link.failed_stage), advice::NEEDS_MQTT5])
        }
        Some(LinkStage::Login) if link.rejected => {
            let retry = files.secret_path().map(|path| format!("A change of {path} is tried at once."));
            let check = "Check client_id, the user name and the password, here and at the central broker.";
            let clean_start =
                if link.login_hint == Some(LoginHint::StoredSession) { advice::CLEAN_START } else { "" };
            join([check, &retry.unwrap_or_default(), clean_start])
        }
        stage => remedy_without_files(stage).to_owned(),
    }
}

fn remedy_without_files(failed_stage: Option<LinkStage>) -> &'static str {
    match failed_stage {
        Some(LinkStage::Lookup) if tidegate_files::container::is_in_container() => {
            "Check the host name in the bridge's url. A container that started before the network was up has no DNS server: restart the container, and set dns: in its Compose file."
        }
        Some(LinkStage::Lookup) => {
            "Check the host name in the bridge's url, and the DNS settings of this gateway."
        }
        Some(LinkStage::Connect) => {
            "Check that the central broker is running, the port is correct, and no firewall blocks it."
        }
        Some(LinkStage::Login) => {
            "Check that the central broker is running behind its proxy or load balancer, and that its policy allows this client."
        }
        Some(LinkStage::Subscribe) => {
            "The central broker accepts the login but does not acknowledge the subscriptions. Check its log."
        }
        _ => "Messages are queued, and the bridge reconnects automatically.",
    }
}
