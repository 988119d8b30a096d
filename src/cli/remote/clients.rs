//! `tidegate clients`: who is connected, or recently was. The web UI lists the same clients.

use std::process::ExitCode;

use anyhow::bail;
use clap::Args;
use tidegate_admin::request::clients::{CLIENTS_LISTED_MAX, ClientEnvelope, ClientResponse, ClientSummary};
use tidegate_model::rejections::text::{grouped, plain};
use tidegate_model::status::{OverdueDevice, OverdueDevices};
use tidegate_model::text::table::Heading::{Number, Text};
use tidegate_model::text::table::fitted;
use tidegate_model::text::{counted, duration, span};

use super::decode;
use super::local::LocalArgs;
use super::via_upstream::{AdminClient, RemoteArgs};
use crate::advice::AdviceFormatter;
use crate::output::{TerminalSize, show, show_json, show_with_verdict};

/// The most clients that a remote gateway is asked for: its response has at most 64 KiB.
const REMOTE_CLIENTS_MAX: usize = 50;
/// Bytes of a client identifier or a user name that are shown.
const NAME_BYTES_MAX: usize = 400;

/// The arguments of `tidegate clients`.
#[derive(Clone, Debug, Args)]
pub struct ClientsArgs {
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    local: LocalArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Lists the clients by their names.
pub fn clients(args: &ClientsArgs) -> anyhow::Result<ExitCode> {
    let admin = args.remote.reach(&args.local.settings())?;
    let limit = if matches!(admin, AdminClient::Local(_)) { CLIENTS_LISTED_MAX } else { REMOTE_CLIENTS_MAX };
    let body =
        admin.get(&format!("/api/v1/clients?clients_only=true&recent=true&sort=name&limit={limit}"))?;
    if args.json {
        show_json(&body)?;
        return Ok(ExitCode::SUCCESS);
    }

    let ClientEnvelope { now, total, overdue, answer: ClientResponse::Clients(clients), .. } = decode(&body)?
    else {
        bail!("unexpected response from the gateway")
    };
    let overdue = overdue.unwrap_or_default();
    let screen = TerminalSize::stdout();
    let hints = if screen.is_some() {
        legend(&clients) + &unfinished_work(&clients) + &rejected_hint(&admin, &args.local, &clients)?
    } else {
        String::new()
    };
    if clients.is_empty() && overdue.count == 0 && screen.is_some() {
        show(&format!("No client is connected, and none has a session.\n{hints}"))?;
        return Ok(ExitCode::SUCCESS);
    }

    let missing = total.unwrap_or(0).saturating_sub(clients.len() as u64);
    let columns = screen.map_or(usize::MAX, |screen| screen.columns);
    let table = table(&clients, missing, now, columns) + &overdue_table(&overdue, columns);
    let connected = grouped(clients.iter().filter(|client| client.connected).count() as u64);
    let listed = counted(clients.len() as u64, "client", "clients");
    show_with_verdict(&(table + &hints), &format!("{listed} listed, {connected} of them connected.\n"))?;
    Ok(ExitCode::SUCCESS)
}

/// What the table alone would leave a reader to guess about these clients.
fn legend(clients: &[ClientSummary]) -> String {
    let has_other_queue = |client: &ClientSummary| {
        let has_shared_backlog = client.backlog.is_some_and(|backlog| backlog.shared > 0);
        let has_jobs_in_flight = client.under_way > client.queued_with_durable();
        has_shared_backlog || has_jobs_in_flight
    };

    let mut out = String::new();
    if clients.iter().any(is_lost) {
        out += "A lost client went offline without a DISCONNECT.\n";
    }
    if clients.iter().any(has_other_queue) {
        out += "QUEUED leaves out the messages of named queues and shared subscriptions.\n";
    }
    out
}

/// A client's ID, and beside it the `client-id` header of a STOMP client.
pub(crate) fn label(id: &str, header: Option<&str>) -> String {
    header.map_or_else(|| id.to_owned(), |header| format!("{id} ({header})"))
}

/// A line for each STOMP client that has messages in flight or has an open transaction.
fn unfinished_work(clients: &[ClientSummary]) -> String {
    let is_busy = |client: &&ClientSummary| {
        client.protocol.as_deref() == Some("STOMP") && client.under_way + client.transactions > 0
    };
    let line = |client: &ClientSummary| {
        let name = plain(&label(&client.client, client.stomp_client_id.as_deref()), NAME_BYTES_MAX);
        let open = match client.transactions {
            0 => String::new(),
            count => format!(", {}", counted(count, "open transaction", "open transactions")),
        };
        format!("{name}: {} in flight{open}.\n", grouped(client.under_way))
    };
    clients.iter().filter(is_busy).map(line).collect()
}

fn is_lost(client: &ClientSummary) -> bool {
    !client.connected && matches!(client.disconnect_reason.as_deref(), Some("connection_lost" | "keep_alive"))
}

/// A line on the clients that are rejected and not `listed`. Empty if there are none.
fn rejected_hint(admin: &AdminClient, local: &LocalArgs, listed: &[ClientSummary]) -> anyhow::Result<String> {
    let body = admin.get("/api/v1/refused")?;
    let ClientResponse::Refused(rejected) = decode::<ClientEnvelope>(&body)?.answer else {
        bail!("unexpected response from the gateway")
    };
    let is_listed = |name: &str| listed.iter().any(|client| client.client == name);
    if rejected.iter().all(|one| one.ended.is_some() || is_listed(&one.client)) {
        return Ok(String::new());
    }
    let advice = AdviceFormatter::new(&local.settings(), admin);
    Ok(format!("Rejected clients are not listed. To see them: {}\n", advice.command(&["tidegate", "why"])))
}

/// `missing` counts the clients that the gateway has left out.
fn table(clients: &[ClientSummary], missing: u64, now: u64, columns: usize) -> String {
    let head = [
        Text("CLIENT"),
        Text("USER"),
        Text("ADDRESS"),
        Text("PROTOCOL"),
        Text("STATE"),
        Number("QUEUED"),
        Number("LAST SEEN"),
    ];
    let rows: Vec<_> = clients.iter().map(|client| row(client, now)).collect();
    let mut out = fitted(head, &rows, columns);
    if missing > 0 {
        out += &format!("{} not listed.\n", counted(missing, "more client is", "more clients are"));
    }
    out
}

/// The overdue devices have a table of their own, since they may never have connected. Empty if there are none.
fn overdue_table(overdue: &OverdueDevices, columns: usize) -> String {
    if overdue.count == 0 {
        return String::new();
    }
    let head =
        [Text("DEVICE"), Text("NAMED BY"), Text("STATE"), Number("FOR"), Number("WITHIN"), Text("FILTER")];
    let row = |device: &OverdueDevice| {
        [
            plain(&device.name, NAME_BYTES_MAX).into_string(),
            device.kind.key().to_owned(),
            "overdue".to_owned(),
            span(device.overdue_ms / 1000),
            duration(device.within_ms),
            plain(device.filter.as_deref().unwrap_or("-"), NAME_BYTES_MAX).into_string(),
        ]
    };

    let mut out =
        format!("\n{}", fitted(head, &overdue.devices.iter().map(row).collect::<Vec<_>>(), columns));
    if overdue.unlisted() > 0 {
        let more = counted(overdue.unlisted(), "more overdue device is", "more overdue devices are");
        out += &format!("{more} not listed.\n");
    }
    out
}

fn row(client: &ClientSummary, now: u64) -> [String; 7] {
    let text = |text: Option<&str>| plain(text.unwrap_or("-"), NAME_BYTES_MAX).into_string();
    let tls = (client.tls == Some(true)).then_some("TLS");
    let protocol = [client.protocol.as_deref(), client.protocol_version.as_deref(), tls];
    let protocol = protocol.into_iter().flatten().collect::<Vec<_>>().join(" ");
    let state = match client.connected {
        true => "connected",
        false if is_lost(client) => "lost",
        false => "offline",
    };
    let silent_ms = client.last_ms.or_else(|| client.away_since.map(|since| now.saturating_sub(since)));
    let last_seen = match silent_ms.map(|millis| millis / 1000) {
        None => "-".to_owned(),
        // Show up to 1 s as "now": the gateway records the time of a packet only to the second.
        Some(0..=1) => "now".to_owned(),
        Some(seconds) => format!("{} ago", span(seconds)),
    };
    [
        text(Some(&label(&client.client, client.stomp_client_id.as_deref()))),
        text(client.user.as_deref()),
        text(client.address.as_deref()),
        text(Some(protocol.as_str()).filter(|protocol| !protocol.is_empty())),
        state.to_owned(),
        grouped(client.queued_with_durable()),
        last_seen,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_legend_explains_only_what_the_table_has() {
        let lost = ClientSummary { disconnect_reason: Some("keep_alive".into()), ..ClientSummary::default() };
        let worker = ClientSummary { connected: true, under_way: 4, ..lost.clone() };
        assert_eq!(legend(&[ClientSummary::default()]), "");
        assert_eq!(legend(&[lost]), "A lost client went offline without a DISCONNECT.\n");
        assert!(legend(&[worker]).starts_with("QUEUED leaves out"));
    }

    #[test]
    fn a_client_that_has_left_without_a_disconnect_is_lost() {
        let client = |name: &str, reason: &str| ClientSummary {
            client: name.into(),
            away_since: Some(0),
            disconnect_reason: Some(reason.into()),
            ..ClientSummary::default()
        };
        let expected = "\
CLIENT  USER  ADDRESS  PROTOCOL  STATE    QUEUED  LAST SEEN
?[1m    -     -        -         lost          0  4 min ago
dash    -     -        -         offline       0  4 min ago
1 more client is not listed.
";
        assert_eq!(
            table(&[client("\u{1b}[1m", "keep_alive"), client("dash", "disconnect")], 1, 240_000, 80),
            expected
        );
    }
}
