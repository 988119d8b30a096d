//! A log line as a terminal shows it, for `tidegate run` and `tidegate log`.

use tidegate_model::rejections::text::plain;
use tidegate_model::text::wrap::hanging;
use tidegate_model::text::{duration, instant, without_errno};

/// What stands between a message that ends with a command and its fields.
pub const FIELDS_COMMENT: &str = "  # ";

/// `2026-12-24 09:35:02 UTC  WARN  text`, wrapped to `columns`. `at` is milliseconds since 1970.
pub fn render(at: u64, level: &str, text: &str, columns: usize) -> String {
    let text = without_errno(&plain(text, usize::MAX));
    let words: Vec<String> = text.split(' ').map(|word| timed(word).unwrap_or_else(|| word.into())).collect();
    let level = plain(level, 9).to_uppercase();
    let line = format!("{}  {level:<5} {}", instant(at), words.join(" "));
    match line.split_once(FIELDS_COMMENT) {
        // Begin each wrapped line of the fields with `#`, so that a shell cannot run what a peer put into a field.
        Some((message, fields)) => {
            hanging(message, "    ", columns) + &hanging(&format!("    # {fields}"), "    # ", columns)
        }
        None => hanging(&line, "    ", columns),
    }
}

/// A field in milliseconds as a duration: `pause=1.5s` of `pause_millis=1500`.
fn timed(field: &str) -> Option<String> {
    let (key, value) = field.split_once('=')?;
    let name = match key {
        "millis" => "took",
        _ => key.strip_suffix("_millis").or_else(|| key.strip_suffix("_ms"))?,
    };
    Some(format!("{name}={}", duration(value.parse().ok()?).replace(' ', "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_a_named_time_zone_durations_with_units_and_no_errno() {
        let text =
            "offline: Connection refused (os error 111) name=\"dc\" pause_millis=90000 millis=1540\u{1b}";
        assert_eq!(
            render(1_798_104_902_000, "warn", text.trim_end_matches('\u{1b}'), 80),
            "2026-12-24 09:35:02 UTC  WARN  offline: Connection refused name=\"dc\" pause=1min\n    took=1.5s\n"
        );
        assert!(!render(0, "info", text, 80).contains('\u{1b}'));
    }

    #[test]
    fn the_fields_behind_a_command_are_comments_on_lines_of_their_own() {
        let lines =
            render(0, "info", "Run: tidegate reload  # cause=\"wrong_password\" client=\"a-long-name\"", 52);
        let lines: Vec<&str> = lines.lines().collect();
        assert!(lines[0].ends_with(" Run: tidegate reload"), "{lines:?}");
        assert_eq!(lines[1..], ["    # cause=\"wrong_password\" client=\"a-long-name\""]);
    }
}
