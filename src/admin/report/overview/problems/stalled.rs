//! The problem of a stalled session that fills a disk.

use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{counted, messages};

use super::Diagnosis;
use super::HeadlineRank::{DataAtRisk, Unreliable};
use crate::report::overview::Problem;
use crate::report::overview::Severity::{Bad, Warn};

const GIVES_WAY: &str = "When the disk is 95 % full, it loses messages. With store.stalled_sessions_give_way = false, \
                         publishers of its topics are rejected instead.";
const DOES_NOT_GIVE_WAY: &str = "Publishers of its topics are rejected when the disk is nearly full. With \
                                 store.stalled_sessions_give_way = true it loses messages instead, unless its queue \
                                 has overflow = \"block\".";

/// A session that is offline or acknowledges nothing, and fills a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StalledSession {
    /// The session's name, sanitized for display.
    pub name: String,
    /// Whether the session's client is connected.
    pub is_connected: bool,
    /// Messages in the session's queue.
    pub waiting: u64,
    /// Whether the session loses messages on a nearly full disk.
    pub gives_way: bool,
    /// Messages that the session has missed or lost; `None`: it still gets and keeps all.
    pub missed: Option<u64>,
    /// What the publishers notice.
    pub publishers: PublisherImpact,
    /// The owners of the other queues that hold the same messages, as text for a person.
    pub shares_with: Option<String>,
    /// How to get rid of its backlog.
    pub remedy: Remedy,
    /// Set if the session holds little of the disk, so that deleting it would not help: the number of all stalled
    /// sessions.
    pub small_among: Option<u64>,
}

/// What a stalled session means for publishers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PublisherImpact {
    /// They are accepted, since the disk has room or leftovers make some.
    #[default]
    Accepted,
    /// Backlogs that do not give way have filled the disk too.
    AtRisk,
    /// The session's queue has lately rejected one.
    Rejected,
}

impl StalledSession {
    /// The problem and its remedy.
    pub fn problem(&self) -> Problem {
        self.describe().problem
    }

    pub(super) fn describe(&self) -> Diagnosis {
        let list = Remedy::new().run("To see which sessions hold the most", "tidegate session list");
        if let (None, Some(count)) = (self.missed, self.small_among) {
            let headline = format!(
                "{} the disk together",
                counted(count, "stalled session fills", "stalled sessions fill")
            );
            return Diagnosis::new("session_stalled", Warn, Unreliable, headline).remedy(list);
        }

        let is_grave = self.missed.is_some() && self.publishers != PublisherImpact::Accepted;
        let severity = if is_grave { Bad } else { Warn };
        let rank = if self.missed.is_some() { DataAtRisk } else { Unreliable };
        let remedy = match (self.small_among, self.missed) {
            (Some(_), _) => list,
            (None, Some(_)) => self.remedy.clone(),
            (None, None) if self.gives_way => Remedy::from(GIVES_WAY).then(self.remedy.clone()),
            (None, None) => Remedy::from(DOES_NOT_GIVE_WAY).then(self.remedy.clone()),
        };
        let mut diagnosis = Diagnosis::new("session_stalled", severity, rank, self.headline())
            .cause(self.cause())
            .remedy(remedy);
        diagnosis.problem.subject.clone_from(&self.name);
        diagnosis
    }

    fn headline(&self) -> String {
        let state = if self.is_connected { "acknowledges nothing" } else { "is offline" };
        let backlog = messages(self.waiting);
        match (self.small_among, &self.shares_with) {
            (Some(_), _) => format!("{} {state} and misses new messages for lack of disk space", self.name),
            (None, Some(others)) => {
                format!("{} {state} and fills the disk with {backlog}, shared with {others}", self.name)
            }
            (None, None) => format!("{} {state} and fills the disk with {backlog}", self.name),
        }
    }

    fn cause(&self) -> String {
        let mut sentences = Vec::new();
        if self.small_among.is_some() {
            sentences.push("It holds little of the disk.".to_owned());
        }

        match self.missed {
            Some(0) | None => {}
            Some(missed) => sentences.push(format!("It has missed {}.", messages(missed))),
        }
        let publishers = match (self.publishers, self.missed) {
            (PublisherImpact::Rejected, Some(_)) => {
                "Publishers are rejected if their messages have no other recipient."
            }
            (PublisherImpact::Rejected, None) => "Publishers of its topics are rejected.",
            (PublisherImpact::Accepted, Some(_)) => "It gets no new ones, and publishers are accepted.",
            (PublisherImpact::AtRisk, Some(_)) => "It gets no new ones.",
            (_, None) => return sentences.join(" "),
        };
        sentences.push(publishers.to_owned());
        sentences.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logger(missed: Option<u64>, publishers: PublisherImpact) -> Problem {
        StalledSession { name: "logger".into(), waiting: 7, missed, publishers, ..StalledSession::default() }
            .problem()
    }

    #[test]
    fn a_session_that_misses_messages_is_a_warning_while_publishers_are_accepted() {
        let problem = logger(Some(3), PublisherImpact::Accepted);
        assert_eq!(problem.severity, Warn);
        assert!(
            problem.text.contains("missed 3 messages") && problem.text.contains("publishers are accepted")
        );
        assert_eq!(logger(Some(3), PublisherImpact::AtRisk).severity, Bad);
    }

    #[test]
    fn a_session_whose_publishers_are_rejected_is_not_said_to_miss_messages() {
        let problem = logger(Some(0), PublisherImpact::Rejected);
        assert_eq!(problem.severity, Bad);
        assert!(
            problem.text.contains("Publishers are rejected") && !problem.text.contains("missed"),
            "{problem:?}"
        );
    }
}
