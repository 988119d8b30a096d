//! `[log]`: the format, and filter directives with the targets that users know.

use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

use crate::keys::nearest;

/// Shape of the log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `Journald` when standard error is connected to the journal, else `Human`.
    #[default]
    Auto,
    /// For reading; coloured on a terminal.
    Human,
    /// One JSON object a line.
    Json,
    /// Priority prefix, no time: the journal adds it.
    Journald,
}

/// The prefix of log targets in directives and output: `tidegate::store`.
pub const TARGET_PREFIX: &str = "tidegate::";
/// The prefix of log targets inside the program, where each part is a crate: `tidegate_store`.
pub const CRATE_PREFIX: &str = "tidegate_";
/// Parts that directives may name by themselves, and their paths below [`CRATE_PREFIX`].
const NESTED_PARTS: [(&str, &str); 3] =
    [("fleet", "admin::fleet"), ("import", "cli::import"), ("logging", "driver::logging")];

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// What is logged, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// Directives of tracing's `Targets`, such as `info` or `info,tidegate::bridge=debug`.
    pub level: String,
    /// Shape of the lines.
    pub format: LogFormat,
}

/// Why filter directives cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message documents its variant")]
pub enum DirectiveError {
    #[error("it is empty; write one of {}", LEVELS.join(", "))]
    Empty,
    #[error("\"{0}\" is none of {levels}", levels = LEVELS.join(", "))]
    UnknownLevel(String),
    #[error("\"{0}\" is none of {levels}; did you mean \"{1}\"?", levels = LEVELS.join(", "))]
    MisspeltLevel(String, &'static str),
    #[error(transparent)]
    Syntax(#[from] ParseError),
}

impl LogSettings {
    /// Parses comma-separated filter directives, ignoring blanks and empty ones.
    ///
    /// # Errors
    /// When a directive is neither a level nor a target.
    pub fn directives(text: &str) -> Result<Targets, DirectiveError> {
        let directives: Vec<&str> = text.split(',').map(str::trim).filter(|one| !one.is_empty()).collect();
        if directives.is_empty() {
            return Err(DirectiveError::Empty);
        }
        for word in directives.iter().filter(|one| !one.contains('=')) {
            // Reject a word that is neither a level nor a target: tracing would take it for a target, and log
            // nothing else.
            let is_part = word.starts_with("tidegate") || word.contains("::");
            if !is_part && word.parse::<LevelFilter>().is_err() {
                let near = match word.to_ascii_lowercase().as_str() {
                    "verbose" | "all" | "finest" => Some("debug"),
                    "warning" | "notice" => Some("warn"),
                    "fatal" | "critical" | "quiet" => Some("error"),
                    word => nearest(word, LEVELS),
                };
                let word = (*word).to_owned();
                return Err(match near {
                    Some(near) => DirectiveError::MisspeltLevel(word, near),
                    None => DirectiveError::UnknownLevel(word),
                });
            }
        }
        let all: Vec<String> = directives.into_iter().map(in_crates).collect();
        Ok(all.join(",").parse()?)
    }
}

/// Rewrites a directive's target from the user's form, `tidegate::store`, to the crate's, `tidegate_store`.
fn in_crates(directive: &str) -> String {
    let Some(path) = directive.strip_prefix(TARGET_PREFIX) else { return directive.to_owned() };
    let (part, rest) = path.split_at(path.find([':', '=']).unwrap_or(path.len()));
    let nested = NESTED_PARTS.iter().find(|(name, _)| *name == part);
    format!("{CRATE_PREFIX}{}{rest}", nested.map_or(part, |(_, path)| path))
}
