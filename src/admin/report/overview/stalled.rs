//! Sessions that are offline or acknowledge nothing, and fill a disk.

use tidegate_model::text::messages;

use super::{Problem, Severity};

/// A session that fills a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StalledSession {
    /// Its name, safe to show.
    pub name: String,
    /// Its name as one word of a command; `None`: it is a shared subscription.
    pub word: Option<String>,
    /// It has a connection.
    pub is_connected: bool,
    /// Messages that wait for it.
    pub waiting: u64,
    /// Messages that it has missed; `None`: `store.stalled_sessions_give_way` is not set.
    pub missed: Option<u64>,
}

impl StalledSession {
    /// What is the matter, and what to do.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let Self { name, waiting, .. } = self;
        let state = if self.is_connected { "acknowledges nothing" } else { "is offline" };
        let fills = format!("{name} {state} and fills the disk with {}.", messages(*waiting));
        let end = match &self.word {
            Some(word) if !self.is_connected => {
                format!("If it does not come back: tidegate session end {word}")
            }
            Some(word) => format!("Restart that client. See what it does: tidegate why {word}"),
            None => "Start one of its subscribers, or end their sessions: tidegate session list".to_owned(),
        };
        let (severity, text, hint) = match self.missed {
            Some(missed) => {
                let text =
                    format!("{fills} It keeps them and gets no more: it has missed {}.", messages(missed));
                (Severity::Bad, text, end)
            }
            None => {
                let advice = "Publishers of its topics are refused when the disk is nearly full. With \
                              store.stalled_sessions_give_way = true it misses new messages instead, and the others go on.";
                (Severity::Warn, fills, format!("{advice} {end}"))
            }
        };
        Problem {
            code: "session_stalled".to_owned(),
            subject: name.as_str().into(),
            severity,
            text,
            hint,
            ..Problem::default()
        }
    }
}
