//! The prompts of `tidegate init`. On a terminal an invalid answer is asked for again; a flag or a script
//! gets one try.

use std::io::{self, BufRead, IsTerminal, Read};

use anyhow::{Context, bail};

use crate::setup::passwd;

/// Longest answer in bytes.
const ANSWER_BYTES_MAX: u64 = 4096;
/// Times that a question is asked.
const TRIES_MAX: usize = 5;

/// Asks on the terminal, or reads the answers of a script.
pub struct Prompt {
    /// Nothing is asked: each answer is the one in brackets.
    pub yes: bool,
}

impl Prompt {
    /// The flag's answer, or one to the question, without blanks around it; the empty one means `default`.
    pub fn text(
        &self,
        question: &str,
        flag: &str,
        given: Option<&str>,
        default: &str,
        check: &dyn Fn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<String> {
        let is_asked = given.is_none() && !self.yes;
        for _ in 0..TRIES_MAX {
            let answer = match given {
                Some(given) => given.to_owned(),
                None if self.yes => default.to_owned(),
                None => {
                    eprint!("{question} [{default}]: ");
                    line(&format!("{flag} answers this question"))?
                }
            };
            let answer = match answer.trim() {
                "" if is_asked => default,
                answer => answer,
            };
            let wrong = match answer {
                "" => "an answer is needed".to_owned(),
                _ => match check(answer) {
                    Ok(()) => return Ok(answer.to_owned()),
                    Err(error) => error.to_string(),
                },
            };
            if !is_asked || !io::stdin().is_terminal() {
                bail!("{flag}: {wrong}; nothing was written");
            }
            eprintln!("   {wrong}");
        }
        bail!("{flag}: no good answer came; nothing was written")
    }

    /// A password; the empty one is an answer where one can be made.
    pub fn password(&self, question: &str, may_be_empty: bool) -> anyhow::Result<String> {
        if self.yes && may_be_empty {
            return Ok(String::new());
        }
        if !io::stdin().is_terminal() {
            let password = line("passwords are lines of standard input")?;
            if password.is_empty() && !may_be_empty {
                bail!("the password at the central broker is empty; nothing was written");
            }
            return Ok(password);
        }
        for _ in 0..TRIES_MAX {
            let first = passwd::hidden(&format!("{question}: "))?;
            match (first.is_empty(), may_be_empty) {
                (false, true) if passwd::hidden("   The same again: ")? != first => {
                    eprintln!("   the two passwords differ");
                }
                (true, false) => eprintln!("   a password is needed"),
                _ => return Ok(first),
            }
        }
        bail!("no password came; nothing was written")
    }
}

/// One line of standard input.
fn line(remedy: &str) -> anyhow::Result<String> {
    let mut text = String::new();
    let count = io::stdin()
        .lock()
        .take(ANSWER_BYTES_MAX)
        .read_line(&mut text)
        .context("the answer cannot be read")?;
    if count == 0 {
        eprintln!();
        bail!(
            "the answers end here, and nothing was written; {remedy}, and --yes takes what stands in brackets"
        );
    }
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
}
