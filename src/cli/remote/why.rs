//! `tidegate why`: recently rejected clients, or everything known about one client.

use std::process::ExitCode;

use anyhow::bail;
use clap::Args;
use tidegate_admin::report::refused::Refused;
use tidegate_admin::report::table::bytes;
use tidegate_admin::request::clients::{Client, ClientDetails, ClientEnvelope, ClientResponse, Connection};
use tidegate_model::refusals::Cause;
use tidegate_model::refusals::text::plain;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{duration, instant};

use super::decode;
use super::local::LocalArgs;
use super::via_upstream::RemoteArgs;
use crate::advice::Advice;
use crate::output::{Screen, show_json, show_with_verdict};
use crate::text::{counted, times, wrapped};

/// Filters and rules that are shown.
const LINES_MAX: usize = 12;
/// Bytes of a name, a filter or a rule that are shown.
const TEXT_BYTES_MAX: usize = 200;

/// The arguments of `tidegate why`.
#[derive(Clone, Debug, Args)]
pub struct WhyArgs {
    /// Client ID or user name; default: all recently rejected clients.
    name: Option<String>,
    #[command(flatten)]
    local: LocalArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Queries the gateway and prints the explanation.
pub fn why(args: &WhyArgs) -> anyhow::Result<ExitCode> {
    let reach = args.remote.reach(&args.local.settings())?;
    let ask = |name: &str| reach.get(&format!("/api/v1/clients/{}", encode_segment(name)));
    let body = match &args.name {
        Some(name) => ask(name)?,
        None => reach.get("/api/v1/refused")?,
    };
    if args.json {
        show_json(&body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let envelope: ClientEnvelope = decode(&body)?;
    let now = envelope.now;
    let advice = Advice::new(&args.local.settings(), &reach);
    let (text, verdict) = match (envelope.answer, &args.name) {
        (ClientResponse::Refused(mut refused), _) => {
            if Screen::stdout().is_some() {
                // The end of the list stays in view.
                refused.reverse();
            }
            let count = counted(refused.len() as u64, "entry", "entries");
            advice.fit_rejections(&mut refused);
            let more = advice.commands("For one client: tidegate why NAME");
            let text = lately(&refused, now) + &after_remedies(&refused, &advice);
            (text, format!("{count}, the most recent last. {more}\n"))
        }
        (ClientResponse::Client(mut known), Some(name)) => {
            let mut name = name.clone();
            // A user with one client stands for that client.
            if !is_client(&known)
                && let [only] = &known.user_clients[..]
            {
                name.clone_from(&only.client);
                let ClientResponse::Client(own) = decode::<ClientEnvelope>(&ask(&name)?)?.answer else {
                    bail!("unexpected response from the gateway")
                };
                let mut refused = std::mem::replace(&mut known, own).refused;
                refused.retain(|refused| refused.client != name);
                known.refused.extend(refused);
            }
            advice.fit_rejections(&mut known.refused);
            (about(&name, &known, &advice, now), verdict(&plain(&name, TEXT_BYTES_MAX), &known, now))
        }
        _ => bail!("unexpected response from the gateway"),
    };
    show_with_verdict(&text, &verdict)?;
    Ok(ExitCode::SUCCESS)
}

fn lately(refused: &[Refused], now: u64) -> String {
    if refused.is_empty() {
        return "No client has been rejected since the gateway started.\n".to_owned();
    }
    let entries: Vec<String> = refused.iter().map(|refused| entry(refused, now)).collect();
    entries.join("\n")
}

pub(crate) fn entry(refused: &Refused, now: u64) -> String {
    let times = times(refused.count, refused.first, refused.last, now);
    let is_denial = Cause::DENIALS.map(Cause::code).contains(&refused.cause.as_str());
    let hint = match refused.ended {
        Some(at) if is_denial => {
            format!("Resolved: the ACL was changed {} ago.", duration(now.saturating_sub(at)))
        }
        Some(at) => format!("Resolved: it logged in {} ago.", duration(now.saturating_sub(at))),
        None => refused.hint.clone(),
    };
    [wrapped(&refused.text, 0), wrapped(&times, 2), wrapped(&hint, 2)].concat()
}

fn after_remedies(refused: &[Refused], advice: &Advice) -> String {
    let has_remedy = refused.iter().any(|refused| refused.ended.is_none());
    match advice.after_remedies() {
        Some(sentence) if has_remedy => format!("\n{}", wrapped(&sentence, 0)),
        _ => String::new(),
    }
}

/// Whether the queried name is a client ID with a session or a recent connection.
fn is_client(known: &ClientDetails) -> bool {
    known.client.is_some() || !known.connections.is_empty()
}

/// Whether the client is connected, or else why not, and what waits for it.
fn verdict(name: &str, known: &ClientDetails, now: u64) -> String {
    let last = known.connections.first();
    let state = match (&known.client, last.and_then(|last| last.disconnected)) {
        (Some(client), _) => presence(name, client, now),
        (None, Some(at)) => format!("{name} has been offline for {}.", duration(now.saturating_sub(at))),
        (None, None) if known.user_clients.is_empty() => format!("{name} has no session."),
        (None, None) => {
            format!("{name} is a user with {}.", counted(known.user_clients_total, "client", "clients"))
        }
    };
    let ending = last.and_then(|last| ending(last, known.user.as_deref()));
    let lines = [Some(state), ending, known.client.as_ref().map(queue)];
    lines.iter().flatten().map(|line| wrapped(line, 0)).collect()
}

/// How the last connection ended; `None`: it is open.
fn ending(last: &Connection, user: Option<&str>) -> Option<String> {
    let why = last.text.as_ref()?;
    let from = last.address.as_deref().unwrap_or("this machine");
    let advice = if last.is_lost() { " Check its power and network." } else { "" };
    Some(format!("It was last connected from {from}{}: {why}.{advice}", as_user(user)))
}

fn as_user(user: Option<&str>) -> String {
    user.map_or_else(String::new, |user| format!(" as user {}", plain(user, TEXT_BYTES_MAX)))
}

fn connection(one: &Connection, now: u64) -> String {
    let since = instant(one.connected);
    let from = one.address.as_deref().unwrap_or("this machine");
    let length = duration(one.disconnected.unwrap_or(now).saturating_sub(one.connected));
    format!("{since} from {from}, for {length}: {}", one.text.as_deref().unwrap_or("still connected"))
}

/// The other clients of the user `name`.
fn user_clients(name: &str, known: &ClientDetails, advice: &Advice, now: u64) -> String {
    let line = |client: &Client| {
        let state = match (client.connected, client.away_since) {
            (true, _) => "connected".to_owned(),
            (false, Some(at)) => format!("offline for {}", duration(now.saturating_sub(at))),
            (false, None) => "offline".to_owned(),
        };
        let from = client.address.as_ref().map_or_else(String::new, |address| format!(" at {address}"));
        format!("  {}{from}: {state}\n", plain(&client.client, TEXT_BYTES_MAX))
    };
    let lines: String = known.user_clients.iter().map(line).collect();
    let more = match known.user_clients_total.saturating_sub(known.user_clients.len() as u64) {
        0 => String::new(),
        more => format!("  and {more} more\n"),
    };
    let details = advice.commands("For one of them: tidegate why CLIENT");
    format!("\nThese clients log in as {name}. {details}\n{lines}{more}")
}

pub(crate) fn about(name: &str, known: &ClientDetails, advice: &Advice, now: u64) -> String {
    let name = plain(name, TEXT_BYTES_MAX);
    let is_user = !known.user_clients.is_empty();
    if !is_client(known) && !is_user && known.refused.is_empty() && known.topics.is_empty() {
        let text = format!(
            "{name} is unknown: no recent client has this client ID or user name, and none was rejected. \
             The record begins when the gateway starts: for the time before, search the log for this name. \
             If the device has never connected, check its address and port, and any firewall in between."
        );
        return wrapped(&text, 0);
    }
    let mut out = verdict(&name, known, now);
    if is_user {
        out += &user_clients(&name, known, advice, now);
    }
    if !known.connections.is_empty() {
        out += "\nIts last connections:\n";
        out += &list(known.connections.iter().map(|one| connection(one, now)));
    }
    if !known.topics.is_empty() {
        out += "\nIt has published to (sampled above 4 messages per second):\n";
        out += &list(known.topics.iter().map(|sent| {
            let ago = duration(now.saturating_sub(sent.last));
            format!("{}: {}, the last {ago} ago", sent.topic, counted(sent.count, "message", "messages"))
        }));
    }
    if !known.subscriptions.is_empty() {
        out += "\nIt subscribes to:\n";
        out += &list(known.subscriptions.iter().map(|one| format!("{} (QoS {})", one.filter, one.qos)));
    }
    // Without a login it is not known which rules apply.
    if is_client(known) || (known.user.is_some() && !is_user) {
        out += &rules(known);
    }
    for refused in &known.refused {
        out += "\n";
        out += &entry(refused, now);
    }
    out + &after_remedies(&known.refused, advice)
}

fn presence(name: &str, client: &Client, now: u64) -> String {
    let user = as_user(client.user.as_deref());
    if client.link {
        return format!("{name} is a bridge of this gateway.");
    }
    if client.connected {
        let from = client.address.as_deref().unwrap_or("this machine");
        let protocol = client.protocol.as_deref().unwrap_or("an unknown protocol");
        let heard = client.last_ms.map(|millis| format!(" Its last packet came {} ago.", duration(millis)));
        return format!(
            "{name} is connected from {from}{user}, over {protocol}.{}",
            heard.unwrap_or_default()
        );
    }
    let since = client
        .away_since
        .map_or_else(String::new, |since| format!(" for {}", duration(now.saturating_sub(since))));
    let kept = match client.kept_s {
        Some(seconds) => format!("kept for {} after it disconnects", duration(seconds * 1000)),
        None => "kept until it is deleted".to_owned(),
    };
    format!("{name} has been offline{since}. Its session is {kept}.")
}

fn queue(client: &Client) -> String {
    if client.waiting == 0 {
        return "No message waits for it.".to_owned();
    }
    let oldest =
        client.oldest_ms.map_or_else(String::new, |age| format!(", the oldest for {}", duration(age)));
    let in_flight = match client.under_way {
        0 => String::new(),
        sent => format!(" {} in flight.", counted(sent, "is", "are")),
    };
    let waiting = counted(client.waiting, "message waits", "messages wait");
    format!("{waiting} for it ({}){oldest}.{in_flight}", bytes(client.waiting_bytes))
}

fn rules(known: &ClientDetails) -> String {
    let Some(rules) = &known.rules else {
        return "\nThere is no ACL: it may use every topic.\n".to_owned();
    };
    let default = if known.allowed_by_default { "allowed" } else { "denied" };
    if rules.is_empty() {
        return format!("\nNo ACL rule applies to it: everything is {default}.\n");
    }
    let rules = list(rules.iter().cloned());
    format!(
        "\nThese ACL rules apply to it; the first match decides:\n{rules}  everything else is {default}\n"
    )
}

/// An indented line for each of the first `LINES_MAX` texts, then the number of the remaining ones.
fn list(texts: impl ExactSizeIterator<Item = String>) -> String {
    let more = texts.len().saturating_sub(LINES_MAX);
    let mut out: String =
        texts.take(LINES_MAX).map(|text| format!("  {}\n", plain(&text, TEXT_BYTES_MAX))).collect();
    if more > 0 {
        out += &format!("  and {more} more\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use tidegate_admin::request::clients::{SentTo, Subscription};

    use super::*;

    #[test]
    fn an_offline_device_is_described_with_its_backlog_and_its_rejections() {
        let client = Client {
            client: "pump-3".into(),
            away_since: Some(1_000),
            waiting: 3404,
            waiting_bytes: 2048,
            ..Client::default()
        };
        let refused = Refused {
            text: "pump-3 is rejected: wrong password.".into(),
            hint: "Correct it.".into(),
            count: 2,
            first: 1000,
            last: 61_000,
            ..Refused::default()
        };
        let subscriptions = vec![Subscription { filter: "a/\u{1b}#".into(), qos: 1 }];
        let topics = vec![SentTo { topic: "plant/pump".into(), count: 1420, last: 59_000, qos: 0 }];
        let refused = vec![refused];
        let known = ClientDetails {
            client: Some(client),
            subscriptions,
            topics,
            refused,
            ..ClientDetails::default()
        };
        let text = about("pump-3", &known, &Advice::default(), 61_000);
        for part in [
            "pump-3 has been offline for 1 min. Its session is kept until it is deleted.",
            "3,404 messages wait for it (2.0 KiB).",
            "  plant/pump: 1,420 messages, the last 2.0 s ago\n",
            "  a/?# (QoS 1)",
            "it may use every topic",
            "  2 times in 1 min, most recently 0.0 s ago.\n  Correct it.",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }

    #[test]
    fn a_device_that_never_came_is_told_from_one_that_was_rejected() {
        let text = about("pump-4", &ClientDetails::default(), &Advice::default(), 0);
        assert!(text.contains("pump-4 is unknown") && text.contains("firewall"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}
