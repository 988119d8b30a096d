//! `tidegate why`: recently rejected clients, or all that is known under one name.
//!
//! A name may stand for several things at once, such as a client and its user. Each gets its paragraphs, and
//! the bad news comes first.

mod backlogs;
mod client;
mod group;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use anyhow::bail;
use clap::Args;
use tidegate_admin::report::rejections::RejectionView;
use tidegate_admin::request::clients::{ClientDetails, ClientEnvelope, ClientResponse};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::rejections::text::plain;
use tidegate_model::status::{OverdueDevice, OverdueDevices};
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{duration, some_of};

use super::local::LocalArgs;
use super::via_upstream::{AdminClient, RemoteArgs};
use super::{decode, omissions};
use crate::advice::AdviceFormatter;
use crate::output::{TerminalSize, show_json, show_with_verdict};
use crate::text::{counted, times, wrapped};
use group::ClientGroup;

/// Bytes of a name, a filter or a rule that are shown.
const TEXT_BYTES_MAX: usize = 200;
/// The most clients of a user or an address that are described in full. More get a line each.
const DESCRIBED_MAX: usize = 3;
/// The web UI and JSON put this before a client ID to name the queue of its session.
const SESSION_PREFIX: &str = "$client/";

/// The arguments of `tidegate why`.
#[derive(Clone, Debug, Args)]
pub struct WhyArgs {
    /// Client ID, user, IP address, bridge or queue; default: all recently rejected clients.
    name: Option<String>,
    #[command(flatten)]
    local: LocalArgs,
    /// Prints JSON, about clients only.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Queries the gateway and prints the explanation.
pub fn why(args: &WhyArgs) -> anyhow::Result<ExitCode> {
    let reach = args.remote.reach(&args.local.settings())?;
    let name = args.name.as_deref().map(|name| name.strip_prefix(SESSION_PREFIX).unwrap_or(name));
    let body = reach.get(&name.map_or_else(|| "/api/v1/refused".to_owned(), path_of))?;
    if args.json {
        show_json(&body)?;
        return Ok(ExitCode::SUCCESS);
    }

    let ClientEnvelope { answer: response, now, overdue, .. } = decode(&body)?;
    let overdue = overdue.unwrap_or_default();
    let advice = AdviceFormatter::new(&args.local.settings(), &reach);
    let (text, verdict) = match (response, name) {
        (ClientResponse::Refused(rejected), _) => {
            let (rejections, verdict) = all_rejections(rejected, &advice, now);
            (all_overdue(&overdue) + &rejections, verdict)
        }
        (ClientResponse::Client(known), Some(name)) => {
            let text = explain(name, *known, &overdue, &reach, &advice, now)?;
            let verdict = opening(&text);
            (text, verdict)
        }
        _ => bail!("unexpected response from the gateway"),
    };
    show_with_verdict(&(text + &omissions(&body)), &verdict)?;
    Ok(ExitCode::SUCCESS)
}

fn path_of(name: &str) -> String {
    format!("/api/v1/clients/{}", encode_segment(name))
}

/// The paragraph on all overdue devices. Empty if there are none.
fn all_overdue(overdue: &OverdueDevices) -> String {
    if overdue.count == 0 {
        return String::new();
    }
    let subject = counted(overdue.count, "device is", "devices are");
    wrapped(&format!("{subject} overdue: {}.", some_of(&overdue.labels(), overdue.count)), 0) + "\n"
}

/// The paragraph on one overdue device.
fn overdue_device(device: &OverdueDevice) -> String {
    let time = duration(device.overdue_ms);
    wrapped(&format!("{} has been overdue for {time}. {}", device.label(), device.expectation()), 0)
}

/// The paragraph on the overdue sensors of a hub that have none of their own.
fn unlisted_overdue(overdue: &OverdueDevices) -> Option<String> {
    let more = counted(overdue.unlisted(), "more overdue device is", "more overdue devices are");
    (overdue.unlisted() > 0)
        .then(|| wrapped(&format!("{more} not listed here, but in the list of clients."), 0))
}

/// The list of rejections, and its verdict.
fn all_rejections(mut rejected: Vec<RejectionView>, advice: &AdviceFormatter, now: u64) -> (String, String) {
    if rejected.is_empty() {
        return ("No client has been rejected since the gateway started.\n".to_owned(), String::new());
    }
    if TerminalSize::stdout().is_some() {
        // On a terminal, list the most recent rejection last, since the end of the list stays in view.
        rejected.reverse();
    }

    let count = counted(rejected.len() as u64, "entry", "entries");
    let more = advice.command(&["tidegate", "why", "NAME"]);
    (entries(&rejected, advice, now), format!("{count}, the most recent last. For one client: {more}\n"))
}

/// All that is known under `name`. `known` is the gateway's response about clients.
fn explain(
    name: &str,
    mut known: ClientDetails,
    overdue: &OverdueDevices,
    reach: &AdminClient,
    advice: &AdviceFormatter,
    now: u64,
) -> anyhow::Result<String> {
    let members = describe_members(name, &mut known, reach, now)?;
    let of_clients = client_paragraphs(name, &known, members, advice, now);

    let mut paragraphs = backlogs::describe(name, reach, advice)?;
    paragraphs.extend(of_clients);
    if paragraphs.is_empty() && overdue.count > 0 {
        paragraphs.push(wrapped("The gateway remembers no connection of it since its start.", 0));
    }
    paragraphs.splice(..0, overdue.devices.iter().map(overdue_device).chain(unlisted_overdue(overdue)));
    Ok(if paragraphs.is_empty() { unknown(name, &known) } else { paragraphs.join("\n") })
}

/// A paragraph for each client of the user or address `name`, if they are few. Their rejections join `known`.
fn describe_members(
    name: &str,
    known: &mut ClientDetails,
    reach: &AdminClient,
    now: u64,
) -> anyhow::Result<Vec<String>> {
    let members = ClientGroup::of(name, known).map(|group| group.members).unwrap_or_default();
    if members.len() > DESCRIBED_MAX {
        return Ok(Vec::new());
    }

    let ids: Vec<String> = members.iter().map(|member| member.client.clone()).collect();
    let mut paragraphs = Vec::new();
    for id in ids {
        let ClientResponse::Client(own) = decode::<ClientEnvelope>(&reach.get(&path_of(&id))?)?.answer else {
            bail!("unexpected response from the gateway")
        };
        paragraphs.extend(client::describe(&id, &own, now));
        for rejected in own.refused {
            let is_listed = known.refused.iter().any(|listed| is_same_entry(listed, &rejected));
            if rejected.client == id && !is_listed {
                known.refused.push(rejected);
            }
        }
    }
    Ok(paragraphs)
}

fn is_same_entry(one: &RejectionView, other: &RejectionView) -> bool {
    one.cause == other.cause && one.client == other.client && one.address == other.address
}

/// What the gateway's response about the client `name` says, without asking for more.
pub(crate) fn describe_client(
    name: &str,
    known: &ClientDetails,
    advice: &AdviceFormatter,
    now: u64,
) -> String {
    let paragraphs = client_paragraphs(name, known, Vec::new(), advice, now);
    if paragraphs.is_empty() {
        return wrapped(&format!("{} is no client with a session or a recent connection.", shown(name)), 0);
    }
    paragraphs.join("\n")
}

/// The paragraphs about the client, the user and the address `name`. `members` describes the clients of the
/// user or address; without it they get a line each.
fn client_paragraphs(
    name: &str,
    known: &ClientDetails,
    members: Vec<String>,
    advice: &AdviceFormatter,
    now: u64,
) -> Vec<String> {
    let group = ClientGroup::of(name, known);
    let (open, resolved): (Vec<_>, Vec<_>) = known.refused.iter().partition(|one| one.ended.is_none());

    let mut paragraphs = Vec::from_iter(group.as_ref().map(ClientGroup::summary));
    paragraphs.extend(open.into_iter().map(|rejected| entry(rejected, advice, now)));
    paragraphs.extend(client::describe(name, known, now));
    if members.is_empty() {
        paragraphs.extend(group.and_then(|group| group.list(advice, now)));
    }
    paragraphs.extend(members);
    paragraphs.extend(resolved.into_iter().map(|rejected| entry(rejected, advice, now)));
    paragraphs.extend(after_remedies(&known.refused, advice));
    paragraphs
}

/// A paragraph for each rejection.
pub(crate) fn entries(rejected: &[RejectionView], advice: &AdviceFormatter, now: u64) -> String {
    let entries = rejected.iter().map(|rejected| entry(rejected, advice, now));
    entries.chain(after_remedies(rejected, advice)).collect::<Vec<_>>().join("\n")
}

/// One rejection, with its remedy or with what has resolved it.
fn entry(rejected: &RejectionView, advice: &AdviceFormatter, now: u64) -> String {
    let times = times(rejected.count, rejected.first, rejected.last, now);
    let is_denial = RejectionCause::DENIALS.map(RejectionCause::code).contains(&rejected.cause.as_str());
    let ago = |at: u64| duration(now.saturating_sub(at));
    let head = wrapped(&rejected.text, 0) + &wrapped(&times, 2);
    let outcome = match rejected.ended {
        Some(at) if is_denial => format!("Resolved: the ACL was changed {} ago.", ago(at)),
        Some(at) => format!("Resolved: it logged in {} ago.", ago(at)),
        None => return head + &advice.remedy(&rejected.remedy(), 2),
    };
    head + &wrapped(&outcome, 2)
}

fn after_remedies(rejected: &[RejectionView], advice: &AdviceFormatter) -> Option<String> {
    let has_remedy = rejected.iter().any(|rejected| rejected.ended.is_none());
    let sentence = advice.after_remedies()?;
    has_remedy.then(|| wrapped(&sentence, 0))
}

/// The text if nothing is known under `name`. It denies only what the gateway has looked for.
fn unknown(name: &str, known: &ClientDetails) -> String {
    let finding = match known.is_user {
        Some(_) => "is unknown: it is no recent client's ID or address, and no user, bridge or queue.",
        None => {
            "has not been seen: it is no recent client's ID, user name or address, and no bridge or queue. \
             Whether it is a user that has not logged in is told only on the gateway."
        }
    };
    let text = format!(
        "{} {finding} The record of clients begins when the gateway starts: for the time before, search the \
         log for this name. If a device has never connected, check its address and port, and any firewall in \
         between.",
        shown(name)
    );
    wrapped(&text, 0)
}

/// The lines of `text` above its first details, which are indented or follow a blank line.
fn opening(text: &str) -> String {
    text.split_inclusive('\n').take_while(|line| !line.starts_with([' ', '\n'])).collect()
}

/// The sentence on the `count` messages that have expired in a queue. `None`: none has.
fn expired(count: u64) -> Option<String> {
    (count > 0)
        .then(|| format!("{} expired since the gateway started.", counted(count, "message", "messages")))
}

/// A name, a filter or a rule, bounded and sanitized.
fn shown(text: &str) -> Box<str> {
    plain(text, TEXT_BYTES_MAX)
}
