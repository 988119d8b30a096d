//! The message and the fields of an event, as text.
//!
//! Fields follow the message. If that ends with a command, they follow as a shell's comment, so that the
//! command can be copied with the rest of its line.

use std::fmt::{self, Debug, Write};

use tidegate_admin::report::log_line::FIELDS_COMMENT;
use tidegate_model::rejections::text::plain;
use tidegate_model::text::shell::ends_with_command;
use tracing::Event;
use tracing::field::{Field, Visit};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// The message of an event, followed by its fields.
pub(super) fn text_of(event: &Event<'_>) -> String {
    let mut text = EventText::default();
    event.record(&mut text);
    text.joined()
}

/// The library's format of fields, except behind a command.
pub(super) struct FieldFormatter;

impl<'writer> FormatFields<'writer> for FieldFormatter {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = EventText::default();
        fields.record(&mut text);
        if text.has_fields_behind_command() {
            return writer.write_str(&plain(&text.joined(), usize::MAX));
        }
        DefaultFields::new().format_fields(writer, fields)
    }
}

/// An event as text.
#[derive(Default)]
struct EventText {
    message: String,
    /// Each begins with a space.
    fields: String,
}

impl EventText {
    fn has_fields_behind_command(&self) -> bool {
        !self.fields.is_empty() && ends_with_command(&self.message)
    }

    fn joined(&self) -> String {
        let separator = if self.has_fields_behind_command() { FIELDS_COMMENT.trim_end() } else { "" };
        format!("{}{separator}{}", self.message, self.fields)
    }
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Append the field's text. Ignore the result, since writing to a `String` cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
