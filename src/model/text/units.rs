//! Sizes, durations and counts, as the configuration, the command line and the admin API take them.
//!
//! Each type parses from text (environment variables and flags hold nothing else) and, where TOML has a
//! number, from that number; each displays in the largest unit that loses nothing, so that what
//! `tidegate check` prints can be read back.

use std::fmt;
use std::str::FromStr;

use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde::{Serialize, Serializer};

/// A number of bytes: `8MiB`, `64KiB`, `512B` or plain bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size(pub u64);

/// Bytes as carriers count them, in powers of 1,000: `500kB`, `20MB`, `1.5GB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume(pub u64);

/// A duration in milliseconds: `250ms`, `10s`, `5m` or `5min`, `12h`, `90d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span(pub u64);

/// A duration, or `auto`, which is `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanOrAuto(pub Option<Span>);

/// A plain number, without the leniency of reading `yes` or `1.5` as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count(pub u64);

/// A value, or the word that says there is no bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound<T>(pub Option<T>);

/// A value with a unit, which serde reads from a text or a number.
pub trait Unit: Copy + fmt::Display + FromStr<Err = UnitError> {
    /// The description of a valid value, which follows "expected" in an error.
    const EXPECTED: &'static str;
    /// As [`EXPECTED`](Self::EXPECTED), for a key that also accepts [`NONE`](Self::NONE).
    const EXPECTED_OR_NONE: &'static str;
    /// The word for the absence of a bound.
    const NONE: &'static str;

    /// From a TOML integer; `None` where a bare number would be ambiguous.
    fn from_number(number: u64) -> Option<Self>;

    /// What to write in place of a text that is not valid, in quotes. It follows "did you mean".
    fn suggestion(text: &str) -> Option<String> {
        let _ = text;
        None
    }
}

const SIZE_UNITS: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];
const VOLUME_UNITS: [(&str, u64); 5] =
    [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000), ("B", 1)];
const SPAN_UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Units of size as other programs write them, in lower case, for suggestions. All are read as binary units.
const FOREIGN_SIZE_UNITS: [(&[&str], u64); 5] = [
    (&["b", "byte", "bytes"], 1),
    (&["k", "kb", "kib"], 1 << 10),
    (&["m", "mb", "mib"], 1 << 20),
    (&["g", "gb", "gib"], 1 << 30),
    (&["t", "tb", "tib"], 1 << 40),
];
/// Units of time as other programs write them, for suggestions.
const FOREIGN_SPAN_UNITS: [(&[&str], u64); 8] = [
    (&["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"], 1),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "week", "weeks"], 7 * 86_400_000),
    (&["mo", "month", "months"], 30 * 86_400_000),
    (&["y", "year", "years"], 365 * 86_400_000),
];

impl Unit for Size {
    const EXPECTED: &'static str = "a size such as \"8MiB\", \"64KiB\" or a number of bytes";
    const EXPECTED_OR_NONE: &'static str =
        "a size such as \"8MiB\", \"64KiB\", a number of bytes, or \"unlimited\"";
    const NONE: &'static str = "unlimited";

    fn from_number(number: u64) -> Option<Self> {
        Some(Self(number))
    }

    fn suggestion(text: &str) -> Option<String> {
        sum_of_parts(text, &FOREIGN_SIZE_UNITS).map(|bytes| format!("\"{}\"", Self(bytes)))
    }
}

impl Unit for Volume {
    const EXPECTED: &'static str = "an amount with its unit, such as \"500kB\", \"20MB\" or \"1.5GB\"";
    const EXPECTED_OR_NONE: &'static str = Self::EXPECTED;
    const NONE: &'static str = "unlimited";

    fn from_number(_: u64) -> Option<Self> {
        None
    }
}

impl Unit for Span {
    const EXPECTED: &'static str =
        "a duration with its unit, such as \"250ms\", \"10s\", \"5m\", \"12h\" or \"90d\"";
    const EXPECTED_OR_NONE: &'static str =
        "a duration with its unit, such as \"250ms\", \"10s\", \"5m\", \"12h\" or \"90d\", or \"never\"";
    const NONE: &'static str = "never";

    fn from_number(_: u64) -> Option<Self> {
        None
    }

    /// The unit is spelled out, because a limit that is too short deletes messages.
    fn suggestion(text: &str) -> Option<String> {
        let text = text.trim();
        let offer = |text: &str| {
            let span = Self(sum_of_parts(text, &FOREIGN_SPAN_UNITS)?);
            let spelling = if text.parse() == Ok(span) { text.to_owned() } else { span.to_string() };
            Some(format!("\"{spelling}\" ({})", span.in_words()))
        };

        let units: Vec<&str> =
            text.split(|c: char| !c.is_alphabetic()).filter(|unit| !unit.is_empty()).collect();
        match units[..] {
            [] => {
                let [seconds, minutes, hours, days] =
                    ["s", "m", "h", "d"].map(|unit| offer(&format!("{text}{unit}")));
                Some(format!("{}, {}, {} or {}", seconds?, minutes?, hours?, days?))
            }
            // Suggest months for a lone `M`, as systemd reads it, although other programs read it as minutes.
            ["M"] => offer(&text.replace('M', "months")),
            _ if units.contains(&"M") => None,
            _ => offer(text),
        }
    }
}

impl Span {
    /// The duration in the largest unit that loses nothing, spelled out: `1 minute`, `36 hours`.
    pub fn in_words(self) -> String {
        let mut units = SPAN_UNITS.iter().zip(["day", "hour", "minute", "second", "millisecond"]);
        let exact = units.find(|((_, factor), _)| self.0.is_multiple_of(*factor));
        let ((_, factor), word) = exact.expect("the last unit is one");
        super::counted(self.0 / factor, word, &format!("{word}s"))
    }
}

impl Unit for Count {
    const EXPECTED: &'static str = "a whole number";
    const EXPECTED_OR_NONE: &'static str = "a whole number or \"unlimited\"";
    const NONE: &'static str = "unlimited";

    fn from_number(number: u64) -> Option<Self> {
        Some(Self(number))
    }
}

/// Why a text is no size, duration or count. The message follows the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// The text does not begin with digits.
    #[error("is not a whole number with a unit")]
    Number,
    /// The unit is missing or unknown; holds the known ones.
    #[error("needs a unit: {0}")]
    Unit(&'static str),
    /// The value exceeds 64 bits.
    #[error("is too large")]
    Overflow,
}

/// Splits `8MiB` into 8 and `MiB`.
fn number_and_unit(text: &str) -> Result<(u64, &str), UnitError> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let error = if number.is_empty() { UnitError::Number } else { UnitError::Overflow };
    Ok((number.parse().map_err(|_| error)?, unit.trim_start()))
}

fn scaled(number: u64, unit: &str, units: &[(&str, u64)], known: &'static str) -> Result<u64, UnitError> {
    let (_, factor) = units.iter().find(|(name, _)| *name == unit).ok_or(UnitError::Unit(known))?;
    number.checked_mul(*factor).ok_or(UnitError::Overflow)
}

/// Parses and sums up numbers with units, such as `1.5GB` or `1h 30min`. `None`: the text has another form, a
/// part is not a whole number of the base unit, or the sum is 0.
fn sum_of_parts(text: &str, units: &[(&[&str], u64)]) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let mut rest = &*text;
    let mut sum = 0u64;
    while !rest.is_empty() {
        let letters = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(letters);
        let tail = tail.trim_start();
        let next = tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(next);
        let (_, factor) = units.iter().find(|(names, _)| names.contains(&unit.trim_end()))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if number.ends_with('.') {
            return None;
        }
        let scale = 10u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        let parts = format!("{whole}{fraction}").parse::<u64>().ok()?.checked_mul(*factor)?;
        sum = sum.checked_add(parts.is_multiple_of(scale).then_some(parts / scale)?)?;
        rest = tail;
    }
    (sum > 0).then_some(sum)
}

/// A measured time or a timeout for a sentence: `250 ms`, `1.5 s`, `90 s`, `14 min`.
pub fn duration(millis: u64) -> String {
    match (millis, millis % 1000 / 100) {
        (0..1000, _) => format!("{millis} ms"),
        (1000..10_000, tenths @ 1..) => format!("{}.{tenths} s", millis / 1000),
        (1000..120_000, _) => format!("{} s", millis / 1000),
        _ => super::span(millis / 1000),
    }
}

fn write_scaled(f: &mut fmt::Formatter<'_>, value: u64, units: &[(&str, u64)]) -> fmt::Result {
    let exact = units.iter().find(|(_, factor)| value != 0 && value.is_multiple_of(*factor));
    let (name, factor) =
        exact.or(units.iter().find(|(_, factor)| *factor == 1)).expect("each table has a unit of one");
    write!(f, "{}{name}", value / factor)
}

impl FromStr for Size {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let (number, unit) = number_and_unit(text)?;
        scaled(number, if unit.is_empty() { "B" } else { unit }, &SIZE_UNITS, "B, KiB, MiB, GiB or TiB")
            .map(Self)
    }
}

impl FromStr for Volume {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let [tera, giga, mega, kilo, _] = VOLUME_UNITS.map(|(_, factor)| factor);
        let units: [(&[&str], u64); 5] =
            [(&["tb"], tera), (&["gb"], giga), (&["mb"], mega), (&["kb"], kilo), (&["b"], 1)];
        let binary = || match text.parse() {
            Ok(Size(bytes)) if text.ends_with("iB") => Some(bytes),
            _ => None,
        };
        sum_of_parts(text, &units)
            .or_else(binary)
            .map(Self)
            .ok_or(UnitError::Unit("kB, MB or GB, such as 20MB"))
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_scaled(f, self.0, &VOLUME_UNITS)
    }
}

impl Serialize for Volume {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl FromStr for Span {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let (number, unit) = number_and_unit(text)?;
        let unit = match unit {
            "" if number == 0 => "ms",
            "min" => "m",
            unit => unit,
        };
        scaled(number, unit, &SPAN_UNITS, "ms, s, m, h or d, such as 15m").map(Self)
    }
}

impl FromStr for Count {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        text.trim().parse().map(Self).map_err(|_| UnitError::Number)
    }
}

impl<T: Unit> FromStr for Bound<T> {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        if text.trim() == T::NONE {
            return Ok(Self(None));
        }
        text.parse().map(|value| Self(Some(value)))
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_scaled(f, self.0, &SIZE_UNITS)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_scaled(f, self.0, &SPAN_UNITS)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl<T: Unit> fmt::Display for Bound<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(value) => value.fmt(f),
            None => f.write_str(T::NONE),
        }
    }
}

/// Reads text and numbers, and rejects everything else with the unit's own words.
struct Reader<T> {
    expected: &'static str,
    from_text: fn(&str) -> Option<T>,
    from_number: fn(u64) -> Option<T>,
    suggestion: fn(&str) -> Option<String>,
}

impl<T> Reader<T> {
    fn error<E: de::Error>(&self, found: impl fmt::Display, text: &str) -> E {
        let suggestion = (self.suggestion)(text)
            .map_or_else(String::new, |suggestion| format!("; did you mean {suggestion}?"));
        E::custom(format!("expected {}, found {found}{suggestion}", self.expected))
    }
}

impl<T> Visitor<'_> for Reader<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        (self.from_text)(text).ok_or_else(|| self.error(format_args!("\"{text}\""), text))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        (self.from_number)(number).ok_or_else(|| self.error(number, &number.to_string()))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        match u64::try_from(number) {
            Ok(number) => self.visit_u64(number),
            Err(_) => Err(E::custom(format!("expected {}, found {number}", self.expected))),
        }
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<T, E> {
        Err(E::custom(format!("expected {}, found {value}", self.expected)))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<T, E> {
        Err(self.error(value, &value.to_string()))
    }
}

macro_rules! serde_for {
    ($($unit:ty),*) => {$(
        impl<'de> Deserialize<'de> for $unit {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_any(Reader {
                    expected: Self::EXPECTED,
                    from_text: |text| text.parse().ok(),
                    from_number: Self::from_number,
                    suggestion: Self::suggestion,
                })
            }
        }
    )*};
}
serde_for!(Size, Volume, Span, Count);

impl<'de, T: Unit> Deserialize<'de> for Bound<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Reader {
            expected: T::EXPECTED_OR_NONE,
            from_text: |text| text.parse().ok(),
            from_number: |number| T::from_number(number).map(|value| Self(Some(value))),
            suggestion: |text| suggestion_or_none::<T>(text),
        })
    }
}

impl<'de> Deserialize<'de> for SpanOrAuto {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Reader {
            expected: "a duration with its unit, such as \"250ms\" or \"60s\", or \"auto\"",
            from_text: |text| match text.trim() {
                "auto" => Some(Self(None)),
                text => text.parse().ok().map(|span| Self(Some(span))),
            },
            from_number: |_| None,
            suggestion: Span::suggestion,
        })
    }
}

impl Serialize for SpanOrAuto {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(span) => span.serialize(serializer),
            None => serializer.serialize_str("auto"),
        }
    }
}

/// As [`Unit::suggestion`], where the absence of a bound has a word of its own too.
fn suggestion_or_none<T: Unit>(text: &str) -> Option<String> {
    const NO_BOUND: [&str; 7] = ["none", "never", "unlimited", "infinite", "off", "0", "-1"];
    let is_no_bound = NO_BOUND.contains(&&*text.trim().to_ascii_lowercase());
    if is_no_bound { Some(format!("\"{}\"", T::NONE)) } else { T::suggestion(text) }
}

impl Serialize for Size {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for Count {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0)
    }
}

impl<T: Unit + Serialize> Serialize for Bound<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(value) => value.serialize(serializer),
            None => serializer.serialize_str(T::NONE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_in_a_sentence_has_milliseconds_only_below_a_second() {
        let said = [999, 1000, 1500, 10_400, 90_001, 120_000].map(duration);
        assert_eq!(said, ["999 ms", "1 s", "1.5 s", "10 s", "90 s", "2 min"]);
    }

    #[test]
    fn sizes_are_read_in_binary_units_and_plain_bytes() {
        for (text, bytes) in
            [("8MiB", 8 << 20), ("64KiB", 64 << 10), ("512B", 512), ("7", 7), ("1 GiB", 1 << 30), ("0", 0)]
        {
            assert_eq!(text.parse(), Ok(Size(bytes)), "{text}");
        }
        for text in ["8MB", "8mib", "-1", "", "MiB", "1.5MiB", "99999999999TiB"] {
            assert!(text.parse::<Size>().is_err(), "{text}");
        }
    }

    #[test]
    fn durations_need_their_unit() {
        for (text, millis) in
            [("250ms", 250), ("10s", 10_000), ("5m", 300_000), ("2h", 7_200_000), ("90d", 7_776_000_000)]
        {
            assert_eq!(text.parse(), Ok(Span(millis)), "{text}");
        }
        for text in ["10", "never", "1 fortnight", "s", "1h30m"] {
            assert!(text.parse::<Span>().is_err(), "{text}");
        }
        assert_eq!("90min".parse(), Ok(Span(5_400_000)));
        assert!(matches!("10".parse::<Span>(), Err(UnitError::Unit(_))));
        assert_eq!("99999999999999999d".parse::<Span>(), Err(UnitError::Overflow));
        assert_eq!("never".parse::<Bound<Span>>(), Ok(Bound(None)));
    }

    #[test]
    fn units_of_other_programs_are_understood_well_enough_to_say_what_to_write() {
        let size = Size::suggestion;
        for (text, suggestion) in [
            ("8MB", "8MiB"),
            ("64k", "64KiB"),
            ("1.5 GB", "1536MiB"),
            ("2 gib", "2GiB"),
            ("100 Bytes", "100B"),
        ] {
            assert_eq!(size(text), Some(format!("{suggestion:?}")), "{text}");
        }
        let span = Span::suggestion;
        for (text, suggestion) in [
            ("7", r#""7s" (7 seconds), "7m" (7 minutes), "7h" (7 hours) or "7d" (7 days)"#),
            ("5 Min", r#""5m" (5 minutes)"#),
            ("1h30m", r#""90m" (90 minutes)"#),
            ("2 weeks", r#""14d" (14 days)"#),
            ("0.5s", r#""500ms" (500 milliseconds)"#),
            ("1 H", r#""1h" (1 hour)"#),
            ("1M", r#""30d" (30 days)"#),
            ("6 M", r#""180d" (180 days)"#),
        ] {
            assert_eq!(span(text).as_deref(), Some(suggestion), "{text}");
        }
        for text in
            ["", "much", "1M2d", "1.2.3MB", "8MB!", "0.0001s", "-5", "99999999999999999999s", "1.", "."]
        {
            assert_eq!((size(text), span(text)), (None, None), "{text}");
        }
        assert_eq!(suggestion_or_none::<Count>("none").as_deref(), Some("\"unlimited\""));
        assert_eq!(suggestion_or_none::<Span>("0").as_deref(), Some("\"never\""));
    }

    #[test]
    fn what_is_displayed_reads_back_as_the_same_value() {
        for bytes in [0, 1, 1023, 1024, 1 << 20, (1 << 20) + 1, 3 << 30, u64::MAX] {
            assert_eq!(Size(bytes).to_string().parse(), Ok(Size(bytes)));
            assert_eq!(Span(bytes).to_string().parse(), Ok(Span(bytes)));
        }
        assert_eq!(Size(8 << 20).to_string(), "8MiB");
        assert_eq!(Span(90 * 86_400_000).to_string(), "90d");
        assert_eq!(Bound::<Count>(None).to_string(), "unlimited");
    }
}
