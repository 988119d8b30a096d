//! What to do about a problem: a list of steps, each with its command as a field.
//!
//! Screens print from the fields, so that they mark and adapt only real commands. The log and the `hint` of
//! the API get the steps as one line of prose.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::shell::{self, CLAUSE_ENDS};

/// The steps against one problem, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Remedy {
    steps: Vec<RemedyStep>,
}

/// One step of a remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemedyStep {
    /// Sentences for a person. If there is a command, the last one leads to it, and has no closing mark.
    pub text: String,
    /// A line for a POSIX shell, with all names quoted. A word in capitals, such as `FILE`, may be a
    /// placeholder. `None`: the step has no command.
    pub command: Option<String>,
    /// Where to run the command; `None`: there is none.
    pub place: Option<CommandPlace>,
}

/// Where to run a command: on the gateway that has the problem, or elsewhere, as the step's text says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandPlace {
    /// On the gateway that has the problem.
    Gateway,
    /// On another machine. A place that a later release adds reads as this one.
    #[serde(other)]
    Elsewhere,
}

impl Remedy {
    /// A remedy without steps.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a step without a command, unless `sentences` is empty.
    pub fn say(mut self, sentences: impl Into<String>) -> Self {
        let text = sentences.into();
        if !text.is_empty() {
            self.steps.push(RemedyStep { text, command: None, place: None });
        }
        self
    }

    /// Adds a command for this gateway. The names in it must be [quoted](shell::quoted).
    pub fn run(self, text: impl Into<String>, command: impl AsRef<str>) -> Self {
        self.with_command(text.into(), command.as_ref(), CommandPlace::Gateway)
    }

    /// Adds a command for another machine, which `text` names.
    pub fn run_elsewhere(self, text: impl Into<String>, command: impl AsRef<str>) -> Self {
        self.with_command(text.into(), command.as_ref(), CommandPlace::Elsewhere)
    }

    /// Adds the steps of `later`.
    pub fn then(mut self, later: Self) -> Self {
        self.steps.extend(later.steps);
        self
    }

    /// The remedy with the `steps` of a gateway's response.
    pub fn from_steps(steps: &[RemedyStep]) -> Self {
        Self { steps: steps.to_vec() }
    }

    /// Finds the steps in a line that exists only as prose, such as one of the log.
    pub fn from_prose(line: &str) -> Self {
        let words = shell::words(line);
        let mut remedy = Self::new();
        let mut done = 0;
        // Join the words into a text, capitalised after a command, since it becomes a sentence of its own.
        let text_of = |from: usize, to: usize| {
            let mut text = words[from..to].join(" ");
            if let Some(first) = text.get_mut(..1).filter(|_| from > 0) {
                first.make_ascii_uppercase();
            }
            text
        };

        for found in shell::commands(&words, false) {
            let clause = words[found.clone()].join(" ");
            let command = clause.trim_end_matches(CLAUSE_ENDS).trim_matches(['(', ')']);
            remedy = remedy.run(text_of(done, found.start).trim_end_matches([':', ' ']), command);
            done = found.end;
        }
        remedy.say(text_of(done, words.len()))
    }

    /// The steps in their order.
    pub fn steps(&self) -> &[RemedyStep] {
        &self.steps
    }

    fn with_command(mut self, text: String, command: &str, place: CommandPlace) -> Self {
        let command = shell::map_chain(command, |words| shell::with_flags(words, &[]));
        self.steps.push(RemedyStep { text, command: Some(command), place: Some(place) });
        self
    }
}

impl<T: Into<String>> From<T> for Remedy {
    fn from(sentences: T) -> Self {
        Self::new().say(sentences)
    }
}

/// One line of prose. A command at its end has no full stop, which would be pasted with it.
impl fmt::Display for Remedy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for step in &self.steps {
            write!(out, "{separator}{}", step.text)?;
            separator = if step.command.is_some() { ". " } else { " " };
            if let Some(command) = &step.command {
                write!(out, ": {command}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(remedy: &Remedy) -> Vec<&str> {
        remedy.steps().iter().filter_map(|step| step.command.as_deref()).collect()
    }

    #[test]
    fn the_prose_of_a_remedy_reads_back_as_its_steps() {
        let remedy = Remedy::new()
            .run("Do", "tidegate passwd f '--delete' && tidegate reload")
            .run("Then", "tidegate why 'a && b, c'")
            .say("A restart of tidegate does not help.");
        assert_eq!(commands(&remedy)[0], "tidegate passwd f -- '--delete' && tidegate reload");
        assert_eq!(Remedy::from_prose(&remedy.to_string()), remedy);
    }

    #[test]
    fn a_command_stands_in_the_prose_as_it_is_to_be_pasted() {
        let remedy = Remedy::new().run_elsewhere("There", "tidegate session end '--yes'");
        assert_eq!(remedy.to_string(), "There: tidegate session end -- '--yes'");
    }

    #[test]
    fn only_commands_for_this_gateway_are_found_in_prose() {
        for (hint, found) in [
            ("Edit it and run tidegate reload, or wait.", &["tidegate reload"][..]),
            ("See the memory (tidegate check). Or: tidegate why", &["tidegate check", "tidegate why"]),
            ("Run tidegate status at the unpacker. It retries.", &[]),
            ("To set one up, run tidegate init --unpacker in the datacenter.", &[]),
            ("Add filter = \"a: tidegate queue purge dc. b\" to it.", &[]),
        ] {
            assert_eq!(commands(&Remedy::from_prose(hint)), found);
        }
    }
}
