//! Filters for the messages of a queue: a topic filter, a selector and a range of publish times.

use std::sync::Arc;

use serde::Deserialize;
use tidegate_model::rejections::text::plain;
use tidegate_model::selector::{Mistake, Selector, SelectorError, mistakes};
use tidegate_model::text::units::Span;
use tidegate_model::time::parse_utc;
use tidegate_model::topic::{Filter, TopicError};
use tidegate_model::{BrokerConfig, Wall};

/// A filter as the user wrote it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct MessageConditions {
    /// An MQTT topic filter.
    pub filter: Option<String>,
    /// A condition on headers, in the syntax of a STOMP selector.
    #[serde(rename = "where")]
    pub selector: Option<String>,
    /// Matches messages published at this time or later: `2h` (ago), `2026-03-01`, `2026-03-01T06:30`, all in
    /// UTC.
    pub since: Option<String>,
    /// Matches messages published before this time.
    pub until: Option<String>,
}

/// Parsed [`MessageConditions`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MessageFilter {
    /// A valid topic filter.
    pub filter: Option<Arc<str>>,
    /// A selector on headers.
    pub selector: Option<Arc<Selector>>,
    /// Matches messages published at this time or later.
    pub since: Option<FilterTime>,
    /// Matches messages published before this time.
    pub until: Option<FilterTime>,
}

/// An absolute or relative time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterTime {
    /// A number of milliseconds before now.
    Ago(u64),
    /// An absolute time.
    At(Wall),
}

impl FilterTime {
    /// The absolute time; a relative one counts back from `now`.
    pub fn at(self, now: Wall) -> Wall {
        match self {
            Self::Ago(millis) => Wall(now.0.saturating_sub(millis)),
            Self::At(wall) => wall,
        }
    }
}

/// Why [`MessageConditions`] cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConditionError {
    /// The selector has a syntax error.
    #[error("the selector is invalid {0}")]
    Selector(#[from] SelectorError),
    /// The selector of a purge or a move is valid, but does not select what it seems to.
    #[error("the selector has a mistake at character {}: {}", .0.position, .0)]
    Mistake(Mistake),
    /// The topic filter is invalid.
    #[error("the filter \"{}\" {}", plain(.0, usize::MAX), .1)]
    Filter(String, TopicError),
    /// The topic filter is that of a shared subscription.
    #[error("no topic of a message begins with $share/: write the filter without $share/GROUP/")]
    SharedFilter,
    /// `since` or `until` is neither a duration nor a date.
    #[error(
        "{0:?} is not a time: give an age such as 90m, 2h or 3d, or a UTC time such as 2026-03-01 or 2026-03-01T06:30"
    )]
    Time(String),
}

impl ConditionError {
    /// The number of the character at which the selector is wrong, counted from 1.
    pub fn position(&self) -> Option<usize> {
        match self {
            Self::Selector(error) => Some(error.position),
            Self::Mistake(mistake) => Some(mistake.position),
            Self::Filter(..) | Self::SharedFilter | Self::Time(_) => None,
        }
    }
}

impl MessageConditions {
    /// Whether no condition is given, so all messages match.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Parses the conditions.
    ///
    /// # Errors
    /// [`ConditionError`] names the part that cannot be understood.
    pub fn parse(&self) -> Result<MessageFilter, ConditionError> {
        let when = |text: &Option<String>| text.as_deref().map(when).transpose();
        Ok(MessageFilter {
            filter: self.filter.as_deref().map(topic_filter).transpose()?,
            selector: self.selector.as_deref().map(Selector::parse).transpose()?.map(Arc::new),
            since: when(&self.since)?,
            until: when(&self.until)?,
        })
    }

    /// The parts of the selector that do not select what they seem to, each as a [`ConditionError::Mistake`].
    pub fn mistakes(&self) -> Vec<ConditionError> {
        let found = self.selector.as_deref().map(mistakes).unwrap_or_default();
        found.into_iter().map(ConditionError::Mistake).collect()
    }

    /// Parses the conditions of a purge or a move.
    ///
    /// # Errors
    /// As [`parse`](Self::parse), and the first of the [`mistakes`](Self::mistakes).
    pub fn parse_for_change(&self) -> Result<MessageFilter, ConditionError> {
        let parsed = self.parse()?;
        self.mistakes().into_iter().next().map_or(Ok(parsed), Err)
    }
}

fn topic_filter(text: &str) -> Result<Arc<str>, ConditionError> {
    // Parse with the highest topic limits: queued messages may date from a configuration with higher ones.
    let limits =
        BrokerConfig { topic_bytes_max: u16::MAX, topic_levels_max: u16::MAX, ..BrokerConfig::default() };
    let filter =
        Filter::parse(text, &limits).map_err(|error| ConditionError::Filter(text.to_owned(), error))?;
    if filter.is_shared() { Err(ConditionError::SharedFilter) } else { Ok(text.into()) }
}

fn when(text: &str) -> Result<FilterTime, ConditionError> {
    let ago = text.parse().ok().map(|Span(millis)| FilterTime::Ago(millis));
    // Accept the suffix " UTC", with which the commands print times.
    let date = text.strip_suffix(" UTC").unwrap_or(text);
    ago.or_else(|| parse_utc(date).map(FilterTime::At)).ok_or_else(|| ConditionError::Time(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        for (text, expected) in [
            ("2h", FilterTime::Ago(7_200_000)),
            ("90min", FilterTime::Ago(5_400_000)),
            ("1970-01-02", FilterTime::At(Wall(86_400_000))),
            ("2000-02-29T00:00:01Z", FilterTime::At(Wall(951_782_401_000))),
            ("2026-03-01 06:30", FilterTime::At(Wall(1_772_346_600_000))),
            (&tidegate_model::text::instant(1_772_346_601_500), FilterTime::At(Wall(1_772_346_601_000))),
        ] {
            assert_eq!(when(text), Ok(expected), "{text}");
        }
        for text in
            ["", "2", "h", "2 hours ago", "2026-02-29", "2026-13-01", "2026-03-01T24:00", "26-3-1", "+5h"]
        {
            assert_eq!(when(text), Err(ConditionError::Time(text.to_owned())));
        }
    }

    #[test]
    fn a_wrong_selector_says_where() {
        let typed =
            MessageConditions { selector: Some("machine = ".to_owned()), ..MessageConditions::default() };
        let error = typed.parse().unwrap_err().to_string();
        assert!(error.starts_with("the selector is invalid at character 11: "), "{error}");
    }
}
