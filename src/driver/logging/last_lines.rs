//! Keeps the last lines from `info` up for operators, beside what goes to standard error.

use tidegate_admin::routes::log;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::fields::text_of;

/// The tracing layer that keeps recent lines. It sees only events that pass the log's filter.
pub(super) struct LastLinesLayer;

impl<S: Subscriber> Layer<S> for LastLinesLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO {
            return;
        }
        log::keep(metadata.level().as_str(), part(metadata.target()), &text_of(event));
    }
}

/// The part of the gateway that a log target belongs to, such as `bridge` for `tidegate_bridge::io`.
fn part(target: &str) -> &str {
    match target.strip_prefix(tidegate_settings::CRATE_PREFIX) {
        Some(ours) => ours.split("::").next().unwrap_or(ours),
        None => target.split("::").nth(1).unwrap_or(target),
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn lines_from_info_up_are_kept_with_their_fields() {
        let subscriber = tracing_subscriber::registry().with(LastLinesLayer);
        tracing::subscriber::with_default(subscriber, || {
            tracing::debug!("not this one");
            tracing::warn!(queue = "a\u{1b}", error = %"b", "nearly full of last lines");
        });
        let lines = log::lines(0).lines;
        let line = lines.iter().find(|line| line.text.contains("last lines")).unwrap();
        assert_eq!((line.level.as_str(), line.part.as_str()), ("warn", "driver"));
        assert_eq!(line.text, "nearly full of last lines queue=\"a\\u{1b}\" error=b");
        assert!(lines.iter().all(|line| !line.text.contains("not this one")));
    }
}
