//! `tidegate session`: lists, disconnects and ends client sessions.

use std::io::{IsTerminal, stdin};
use std::path::Path;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Args, Subcommand};
use tidegate_admin::client;
use tidegate_admin::report::table::bytes;
use tidegate_admin::request::clients::{ClientEnvelope, ClientResponse, ClientSummary};
use tidegate_model::rejections::text::{grouped, plain};
use tidegate_model::text::table::Heading::{Number, Text};
use tidegate_model::text::table::fitted;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{duration, messages};

use super::decode;
use super::local::LocalArgs;
use crate::output::{self, TerminalSize, confirm, show, show_with_verdict};
use crate::say;
use crate::text::counted;

/// Bytes of a client identifier or a user name that are shown.
const LINE_BYTES_MAX: usize = 400;

/// The arguments of `tidegate session`.
#[derive(Clone, Debug, Args)]
pub struct SessionArgs {
    #[command(subcommand)]
    what: SessionJob,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    local: LocalArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum SessionJob {
    /// Lists sessions, the largest backlog first.
    List,
    /// Disconnects a client and keeps its session.
    Disconnect {
        /// Client ID.
        client: String,
    },
    /// Deletes an offline client's session and the messages that end with it.
    End {
        /// Client ID.
        client: String,
        /// Deletes queued messages without confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// `tidegate session`.
pub fn session(args: &SessionArgs) -> anyhow::Result<ExitCode> {
    let socket = args.local.socket()?;
    match &args.what {
        SessionJob::List if args.json => output::show_json(&client::get(&socket, "/api/v1/clients")?)?,
        SessionJob::List => list(&socket)?,
        SessionJob::Disconnect { client } => {
            let path = format!("/api/v1/clients/{}/disconnect", encode_segment(client));
            let body = client::post(&socket, &path)
                .map_err(|error| explain_rejection("nothing was changed", error))?;
            if args.json { output::show_json(&body)? } else { show("The client is disconnected.\n")? }
        }
        SessionJob::End { client, yes } => return end(&socket, client, *yes, args.json),
    }
    Ok(ExitCode::SUCCESS)
}

fn read(body: &str) -> anyhow::Result<ClientResponse> {
    let envelope: ClientEnvelope = decode(body)?;
    Ok(envelope.answer)
}

fn list(socket: &Path) -> anyhow::Result<()> {
    let envelope: ClientEnvelope = decode(&client::get(socket, "/api/v1/clients?link=false")?)?;
    let ClientResponse::Clients(clients) = envelope.answer else {
        bail!("unexpected response from the gateway")
    };
    if clients.is_empty() && TerminalSize::stdout().is_some() {
        return show("No client has a session.\n");
    }

    let missing = envelope.total.unwrap_or(0).saturating_sub(clients.len() as u64);
    show_with_verdict(&table(&clients, missing, output::columns()), &total(&clients))
}

/// Deletes the session `name`. If messages would be lost, that takes `yes` or the user's confirmation.
fn end(socket: &Path, name: &str, yes: bool, json: bool) -> anyhow::Result<ExitCode> {
    let path = format!("/api/v1/clients/{}", encode_segment(name));
    let ClientResponse::Client(known) = read(&client::get(socket, &path)?)? else {
        bail!("unexpected response from the gateway")
    };
    let shown = plain(name, LINE_BYTES_MAX);
    let Some(found) = &known.client else {
        let sudo = tidegate_files::sudo::prefix();
        bail!("there is no session \"{shown}\"; `{sudo}tidegate session list` lists them");
    };

    let count = found.ends_with_session();
    if count > 0 && !found.connected && !yes {
        let loss = loss(&shown, count, found.queued());
        if !stdin().is_terminal() {
            bail!("{loss}; add --yes to delete the session anyway");
        }
        if !confirm(&format!("{loss}, as would later ones. Delete the session?"))? {
            say("Nothing was changed.\n")?;
            return Ok(ExitCode::FAILURE);
        }
    }

    // Delete unconditionally only if the user has agreed to lose messages, including those that arrive meanwhile.
    let has_agreed = yes || (count > 0 && !found.connected);
    let body = client::delete(socket, &if has_agreed { path } else { format!("{path}?seen=0") });
    let body = body.map_err(|error| explain_rejection("the session was not deleted", error))?;
    match read(&body)? {
        _ if json => output::show_json(&body)?,
        ClientResponse::Ended(deleted) => show(&format!("Deleted the session and {}.\n", messages(deleted)))?,
        _ => bail!("unexpected response from the gateway"),
    }
    Ok(ExitCode::SUCCESS)
}

/// What ends with the session of `client`: `count` messages, `own` of them in its own queue.
fn loss(client: &str, count: u64, own: u64) -> String {
    let queued = counted(count, "message is", "messages are");
    let loss = format!("{queued} queued for \"{client}\" and would be lost");
    match count.saturating_sub(own) {
        0 => loss,
        others => format!("{loss}, {} of them in shared queues whose last member it is", grouped(others)),
    }
}

/// If the gateway rejected the request, puts `what` before its reason.
fn explain_rejection(what: &str, error: client::ClientError) -> anyhow::Error {
    match error {
        client::ClientError::ErrorStatus { .. } => anyhow::anyhow!("{what}: {}", error.sentence()),
        error => error.into(),
    }
}

/// `missing` counts the sessions that the gateway has left out.
fn table(clients: &[ClientSummary], missing: u64, columns: usize) -> String {
    let row = |client: &ClientSummary| {
        let state = if client.connected { "connected" } else { "offline" };
        let oldest = client.oldest_ms.map_or_else(|| "-".to_owned(), duration);
        let name = plain(&client.client, LINE_BYTES_MAX).into_string();
        let user = plain(client.user.as_deref().unwrap_or("-"), LINE_BYTES_MAX).into_string();
        [name, state.to_owned(), grouped(client.queued()), bytes(client.queued_bytes()), oldest, user]
    };
    let head =
        [Text("CLIENT"), Text("STATE"), Number("QUEUED"), Number("SIZE"), Number("OLDEST"), Text("USER")];
    let mut out = fitted(head, &clients.iter().map(row).collect::<Vec<_>>(), columns);
    if missing > 0 {
        let more = counted(missing, "more session is", "more sessions are");
        out += &format!("{more} not listed. These have the largest backlogs.\n");
    }
    out
}

fn total(clients: &[ClientSummary]) -> String {
    let sessions = counted(clients.len() as u64, "session", "sessions");
    let offline = grouped(clients.iter().filter(|client| !client.connected).count() as u64);
    let queued = grouped(clients.iter().map(ClientSummary::queued).sum());
    format!("{sessions} listed, {offline} offline. {queued} queued, counting each session's copy.\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_fits_a_terminal_names_stay_whole_and_nothing_is_left_out_in_silence() {
        let client = ClientSummary {
            client: format!("\u{1b}[31m{}", "x".repeat(60)),
            waiting: 123_456_789,
            waiting_bytes: u64::MAX,
            oldest_ms: Some(1_000_000_000_000),
            ..ClientSummary::default()
        };
        let text = table(std::slice::from_ref(&client), 0, 80);
        assert!(!text.contains('\u{1b}') && text.contains(&"x".repeat(60)) && !text.contains("not listed"));
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(table(&[client], 7, 80).contains("\n7 more sessions are not listed."));
    }
}
