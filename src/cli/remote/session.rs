//! `tidegate session`: lists, disconnects and ends client sessions.

use std::fmt::Write as _;
use std::io::{BufRead, IsTerminal, stdin};
use std::path::Path;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Args, Subcommand};
use tidegate_admin::client;
use tidegate_admin::report::table::{bytes, duration};
use tidegate_admin::request::clients::{CLIENTS_LISTED_MAX, Client, ClientEnvelope, ClientResponse};
use tidegate_model::refusals::text::plain;
use tidegate_model::text::table::Column::{Left, Right};
use tidegate_model::text::table::{Table, width};
use tidegate_model::text::url::encode_segment;

use super::decode;
use super::local::Here;
use crate::say;
use crate::text::counted;

/// Longest client identifier that has the rest of its line beside it.
const NAME_CHARS_MAX: usize = 30;
const SESSIONS: Table<'_> =
    Table { columns: &[Left(NAME_CHARS_MAX), Left(15), Right(9), Right(10), Right(12)], gap: 1 };
/// Bytes of a client identifier that are shown.
const LINE_BYTES_MAX: usize = 400;

/// What to do with the sessions of which broker.
#[derive(Clone, Debug, Args)]
pub struct SessionArgs {
    #[command(subcommand)]
    what: SessionJob,
    /// Prints the answer as it comes, for programs.
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    local: Here,
}

#[derive(Clone, Debug, Subcommand)]
enum SessionJob {
    /// Lists the sessions, those with the most bytes that wait first.
    List,
    /// Ends the connection of a client. Its session stays, and it may come back at once.
    Disconnect {
        /// The client identifier.
        client: String,
    },
    /// Ends the session of a client that is away, with the messages that wait for it.
    End {
        /// The client identifier.
        client: String,
        /// Does not ask, even if messages are lost.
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
            client::post(&socket, &path).map_err(|error| told("nothing was done", error))?
        }
        SessionJob::End { client, yes } => match end(&socket, client, *yes)? {
            Some(body) => body,
            None => {
                say("Nothing was done.\n")?;
                return Ok(ExitCode::FAILURE);
            }
        },
    };
    let text = match (args.json, read(&body)?) {
        (true, _) => format!("{body}\n"),
        (false, ClientResponse::Clients(clients)) => table(&clients),
        (false, ClientResponse::Ended(messages)) => {
            format!("The session has ended. {} went with it.\n", counted(messages, "message", "messages"))
        }
        (false, ClientResponse::Disconnected(_)) => "The connection has ended.\n".to_owned(),
        _ => bail!("an unexpected answer"),
    };
    say(&text)?;
    Ok(ExitCode::SUCCESS)
}

fn read(body: &str) -> anyhow::Result<ClientResponse> {
    let envelope: ClientEnvelope = decode(body)?;
    Ok(envelope.answer)
}

/// `None`: the person at the terminal does not want it.
fn end(socket: &Path, name: &str, yes: bool) -> anyhow::Result<Option<String>> {
    let path = format!("/api/v1/clients/{}", encode_segment(name));
    let ClientResponse::Client(known) = read(&client::get(socket, &path)?)? else {
        bail!("an unexpected answer")
    };
    let Some(found) = known.client else {
        bail!("there is no session {name:?}; `tidegate session list` shows all of them");
    };
    let messages = counted(found.waiting, "message waits", "messages wait");
    if found.waiting > 0 && !found.connected && !yes {
        if !stdin().is_terminal() {
            bail!(
                "{messages} for {name:?} and would be lost: repeat the command with --yes if nobody needs them"
            );
        }
        say(&format!(
            "{messages} for {} and will be lost. End the session? [y/N] ",
            plain(name, LINE_BYTES_MAX)
        ))?;
        let mut answer = String::new();
        stdin().lock().read_line(&mut answer)?;
        if !matches!(answer.trim(), "y" | "Y" | "yes") {
            return Ok(None);
        }
    }
    let ended = client::delete(socket, &format!("{path}?seen={}", found.waiting));
    ended.map(Some).map_err(|error| told("the session stays", error))
}

/// What has not happened, with the gateway's reason.
fn told(what: &str, error: client::ClientError) -> anyhow::Error {
    match error {
        client::ClientError::Refused { .. } => anyhow::anyhow!("{what}: {}", error.sentence()),
        error => error.into(),
    }
}

fn table(clients: &[Client]) -> String {
    let mut out = SESSIONS.row(&[&"CLIENT", &"STATE", &"WAITING", &"SIZE", &"OLDEST"]) + "\n";
    for client in clients {
        let state = match (client.connected, client.link) {
            (true, true) => "link",
            (true, false) => "connected",
            (false, _) => "away",
        };
        let oldest = client.oldest_ms.map_or_else(|| "-".to_owned(), duration);
        let name = plain(&client.client, LINE_BYTES_MAX);
        let name = match width(&name) > NAME_CHARS_MAX {
            true => {
                // Not shortened, because `session end` needs the whole name.
                let _ = writeln!(out, "{name}");
                ""
            }
            false => &*name,
        };
        let (waiting, size) = (client.waiting, bytes(client.waiting_bytes));
        let _ = writeln!(out, "{}", SESSIONS.row(&[&name, &state, &waiting, &size, &oldest]));
    }
    if clients.len() == CLIENTS_LISTED_MAX {
        out += "There are more. These are the ones for which the most waits.\n";
    }
    out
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
        let text = table(std::slice::from_ref(&client));
        assert!(
            !text.contains('\u{1b}') && text.contains(&"x".repeat(60)) && !text.contains("There are more")
        );
        assert!(text.lines().all(|line| line.chars().count() <= 84), "{text}");
        assert!(table(&vec![client; CLIENTS_LISTED_MAX]).ends_with("for which the most waits.\n"));
    }
}
