//! `tidegate session`: lists, disconnects and ends client sessions.

use std::io::{IsTerminal, stdin};
use std::path::Path;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Args, Subcommand};
use tidegate_admin::client;
use tidegate_admin::report::table::bytes;
use tidegate_admin::request::clients::{CLIENTS_LISTED_MAX, Client, ClientEnvelope, ClientResponse};
use tidegate_model::refusals::text::{grouped, plain};
use tidegate_model::text::table::Heading::{Number, Text};
use tidegate_model::text::table::fitted;
use tidegate_model::text::url::encode_segment;
use tidegate_model::text::{duration, messages, waiting};

use super::decode;
use super::local::LocalArgs;
use crate::output::{self, confirm, show, show_with_verdict};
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
    /// Deletes an offline client's session and queued messages.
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
    let body = match &args.what {
        SessionJob::List => client::get(&socket, "/api/v1/clients")?,
        SessionJob::Disconnect { client } => {
            let path = format!("/api/v1/clients/{}/disconnect", encode_segment(client));
            client::post(&socket, &path).map_err(|error| told("nothing was changed", error))?
        }
        SessionJob::End { client, yes } => match end(&socket, client, *yes)? {
            Some(body) => body,
            None => {
                say("Nothing was changed.\n")?;
                return Ok(ExitCode::FAILURE);
            }
        },
    };
    match (args.json, read(&body)?) {
        (true, _) => output::show_json(&body)?,
        (false, ClientResponse::Clients(clients)) => {
            show_with_verdict(&table(&clients, output::columns()), &total(&clients))?;
        }
        (false, ClientResponse::Ended(count)) => {
            show(&format!("Deleted the session and {}.\n", messages(count)))?
        }
        (false, ClientResponse::Disconnected(_)) => show("The client is disconnected.\n")?,
        _ => bail!("unexpected response from the gateway"),
    }
    Ok(ExitCode::SUCCESS)
}

fn read(body: &str) -> anyhow::Result<ClientResponse> {
    let envelope: ClientEnvelope = decode(body)?;
    Ok(envelope.answer)
}

/// Deletes the session `name` and returns the gateway's response, or `None` if the user did not confirm.
fn end(socket: &Path, name: &str, yes: bool) -> anyhow::Result<Option<String>> {
    let path = format!("/api/v1/clients/{}", encode_segment(name));
    let ClientResponse::Client(known) = read(&client::get(socket, &path)?)? else {
        bail!("unexpected response from the gateway")
    };
    let shown = plain(name, LINE_BYTES_MAX);
    let Some(found) = known.client else {
        let sudo = tidegate_files::sudo::prefix();
        bail!("there is no session \"{shown}\"; `{sudo}tidegate session list` lists them");
    };
    if found.waiting > 0 && !found.connected && !yes {
        let loss = format!("{} for \"{shown}\" and would be lost", waiting(found.waiting));
        if !stdin().is_terminal() {
            bail!("{loss}; add --yes to delete the session anyway");
        }
        if !confirm(&format!("{loss}. Delete the session?"))? {
            return Ok(None);
        }
    }
    let ended = client::delete(socket, &format!("{path}?seen={}", found.waiting));
    ended.map(Some).map_err(|error| told("the session was not deleted", error))
}

/// If the gateway refused the request, puts `what` before its reason.
fn told(what: &str, error: client::ClientError) -> anyhow::Error {
    match error {
        client::ClientError::Refused { .. } => anyhow::anyhow!("{what}: {}", error.sentence()),
        error => error.into(),
    }
}

fn table(clients: &[Client], columns: usize) -> String {
    let row = |client: &Client| {
        let state = match (client.connected, client.link) {
            (true, true) => "bridge",
            (true, false) => "connected",
            (false, _) => "offline",
        };
        let oldest = client.oldest_ms.map_or_else(|| "-".to_owned(), duration);
        let name = plain(&client.client, LINE_BYTES_MAX).into_string();
        let user = plain(client.user.as_deref().unwrap_or("-"), LINE_BYTES_MAX).into_string();
        [name, state.to_owned(), grouped(client.waiting), bytes(client.waiting_bytes), oldest, user]
    };
    let head =
        [Text("CLIENT"), Text("STATE"), Number("WAITING"), Number("SIZE"), Number("OLDEST"), Text("USER")];
    let mut out = fitted(head, &clients.iter().map(row).collect::<Vec<_>>(), columns);
    if clients.len() == CLIENTS_LISTED_MAX {
        out += "There are more sessions. These have the largest backlogs.\n";
    }
    out
}

fn total(clients: &[Client]) -> String {
    let sessions = counted(clients.len() as u64, "session", "sessions");
    let offline = grouped(clients.iter().filter(|client| !client.connected).count() as u64);
    let queued = waiting(clients.iter().map(|client| client.waiting).sum());
    format!("{sessions} listed, {offline} offline. {queued}.\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_fits_a_terminal_names_stay_whole_and_nothing_is_left_out_in_silence() {
        let client = Client {
            client: format!("\u{1b}[31m{}", "x".repeat(60)),
            waiting: 123_456_789,
            waiting_bytes: u64::MAX,
            oldest_ms: Some(1_000_000_000_000),
            ..Client::default()
        };
        let text = table(std::slice::from_ref(&client), 80);
        assert!(
            !text.contains('\u{1b}') && text.contains(&"x".repeat(60)) && !text.contains("There are more")
        );
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(table(&vec![client; CLIENTS_LISTED_MAX], 80).ends_with("the largest backlogs.\n"));
    }
}
