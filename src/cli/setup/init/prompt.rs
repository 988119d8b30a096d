//! The prompts of `tidegate init`. On a terminal an invalid reply is asked for again; a flag or a script
//! gets one try.

use std::io::{self, BufRead, IsTerminal, Read};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, bail};

use crate::setup::passwd;
use crate::text::{COLUMNS, wrapped};

/// Longest reply in bytes.
const REPLY_BYTES_MAX: u64 = 4096;
/// Columns that a question leaves free for a short reply.
const REPLY_COLUMNS: usize = 5;
/// Times that a question is asked.
const TRIES_MAX: usize = 5;
/// How long a pipe that stays open is watched for a line too many.
const SURPLUS_WAIT: Duration = Duration::from_millis(500);

/// Asks on the terminal, or reads the replies of a script.
pub struct Prompter {
    /// Set by `--yes`: no question is asked, and each reply is its default.
    pub yes: bool,
}

impl Prompter {
    /// Whether a person replies on a terminal. Only then may the questions depend on what happens.
    pub(crate) fn is_interactive(&self) -> bool {
        !self.yes && io::stdin().is_terminal()
    }

    /// Asks a yes-or-no question. Call it only if [`Self::is_interactive`].
    pub(crate) fn confirm(&self, question: &str, default: bool) -> anyhow::Result<bool> {
        debug_assert!(!self.yes, "a confirmation is asked only in an interactive run, never with --yes");
        let check = |reply: &str| yes_or_no(reply).map(drop).context("answer yes or no");
        let reply = self.text(question, "a flag", None, if default { "yes" } else { "no" }, &check)?;
        Ok(yes_or_no(&reply) == Some(true))
    }

    /// Returns `given`, the value of `flag`, or else asks `question`. The reply is trimmed and must pass
    /// `check`; an empty reply to the question means `default`.
    pub fn text(
        &self,
        question: &str,
        flag: &str,
        given: Option<&str>,
        default: &str,
        check: &dyn Fn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<String> {
        Ok(self.own_text(question, flag, given, default, check)?.unwrap_or_else(|| default.to_owned()))
    }

    /// As [`text`](Self::text), but `None` if the default was accepted.
    pub fn own_text(
        &self,
        question: &str,
        flag: &str,
        given: Option<&str>,
        default: &str,
        check: &dyn Fn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<Option<String>> {
        let is_asked = given.is_none() && !self.yes;
        let is_piped = is_asked && !io::stdin().is_terminal();
        for _ in 0..TRIES_MAX {
            let reply = match given {
                Some(given) => given.to_owned(),
                None if self.yes => String::new(),
                None => {
                    let is_long = question.len() + default.len() + " []: ".len() + REPLY_COLUMNS > COLUMNS;
                    match default {
                        "" => eprint!("{question}: "),
                        _ => eprint!("{question}{}[{default}]: ", if is_long { "\n   " } else { " " }),
                    }
                    line(&format!("{flag} answers this question"))?
                }
            };
            let is_own = given.is_some() || !reply.trim().is_empty();
            let reply = if is_own { reply.trim() } else { default };

            let wrong = match reply {
                "" => "an answer is needed".to_owned(),
                _ => match check(reply) {
                    Ok(()) => return Ok(is_own.then(|| reply.to_owned())),
                    Err(error) if is_piped && is_own => reason_without_reply(&error, flag),
                    Err(error) => error.to_string(),
                },
            };
            if !is_asked || is_piped {
                bail!("{flag}: {wrong}; nothing was written");
            }
            eprint!("{}", wrapped(&wrong, 3));
        }
        bail!("{flag}: no good answer came; nothing was written")
    }

    /// A password, which may be empty. A new one is typed twice, and `--yes` leaves it empty.
    pub fn password(&self, question: &str, is_new: bool) -> anyhow::Result<String> {
        if self.yes && is_new {
            return Ok(String::new());
        }
        if !io::stdin().is_terminal() {
            return line("passwords are lines of standard input: devices, then bridge");
        }
        for _ in 0..TRIES_MAX {
            let first = passwd::hidden(&format!("{question}: "))?;
            if first.is_empty() || !is_new || passwd::hidden("   The same again: ")? == first {
                return Ok(first);
            }
            eprintln!("   the two passwords differ");
        }
        bail!("no password came; nothing was written")
    }

    /// Whether a script has further replies on standard input.
    pub fn has_piped_replies(&self) -> anyhow::Result<bool> {
        if self.yes || io::stdin().is_terminal() {
            return Ok(false);
        }
        let mut input = io::stdin().lock();
        Ok(!input.fill_buf().context("the answer cannot be read")?.is_empty())
    }

    /// The next line of a script, which may be empty.
    pub fn piped_device_password(&self, device: &str) -> anyhow::Result<String> {
        line(&format!("each device needs a line with its password, and {device} has none"))
    }

    /// Fails if a script has another line behind the bridge's `password`. That password was then meant for a
    /// device, and must not go to the central broker.
    pub fn reject_input_after(&self, password: &str) -> anyhow::Result<()> {
        if io::stdin().is_terminal() {
            return Ok(());
        }
        // Read the next line on another thread, with a timeout: the script may keep the pipe open forever.
        let (sender, receiver) = mpsc::sync_channel(1);
        thread::spawn(move || sender.send(next_line()));
        let Ok(Ok(Some(surplus))) = receiver.recv_timeout(SURPLUS_WAIT) else { return Ok(()) };
        if surplus.is_empty() || surplus == password {
            return Ok(());
        }
        let remedy = match self.yes {
            true => "with --yes, give only the password at the central broker",
            false => "give one password for each device, then the one at the central broker",
        };
        bail!("standard input has more lines than answers, and nothing was written; {remedy}")
    }
}

/// Parses "y", "yes", "n" or "no" in any case. `None` for any other reply.
pub(crate) fn yes_or_no(reply: &str) -> Option<bool> {
    match reply.to_ascii_lowercase().as_str() {
        "y" | "yes" => Some(true),
        "n" | "no" => Some(false),
        _ => None,
    }
}

/// Whether the reply is "none", in any case.
pub fn is_none(reply: &str) -> bool {
    reply.eq_ignore_ascii_case("none")
}

/// Why a piped reply is rejected. A script whose lines have slipped gives a password to another question, so only
/// a constant reason is shown: any other could quote a part of the reply.
fn reason_without_reply(error: &anyhow::Error, flag: &str) -> String {
    match error.downcast_ref::<&'static str>() {
        Some(reason) => (*reason).to_owned(),
        None => format!(
            "this line of standard input is no valid answer, and is not shown since it may be a password; check \
             the order of the lines, or give the answer with {flag} to see what is wrong"
        ),
    }
}

/// One line of standard input.
fn line(remedy: &str) -> anyhow::Result<String> {
    let Some(line) = next_line().context("the answer cannot be read")? else {
        eprintln!();
        bail!(
            "the answers end here, and nothing was written; {remedy}, and --yes takes what stands in brackets"
        );
    };
    Ok(line)
}

/// Reads a line of standard input, without its line ending. `None` at the end of the input.
fn next_line() -> io::Result<Option<String>> {
    let mut text = String::new();
    let count = io::stdin().lock().take(REPLY_BYTES_MAX).read_line(&mut text)?;
    Ok((count > 0).then(|| text.trim_end_matches(['\n', '\r']).to_owned()))
}
