//! The canonical form of header values, and its hash, for segment filters.
//!
//! `10`, `+10`, `10.0` and `1e1` are one number, `true` and `TRUE` one boolean, and any other text is itself.
//! Equal values have equal forms, so one hash serves comparisons with texts, numbers and booleans. Stores
//! keep these hashes, so they never change.

use std::cmp::Ordering;

use super::fields::Field;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CanonicalValue<'a> {
    Text(&'a str),
    Int(i64),
    /// The bits of a number that is not a whole one, or too large for one.
    Float(u64),
    Bool(bool),
}

impl<'a> CanonicalValue<'a> {
    pub(crate) fn of_text(text: &'a str) -> Self {
        parse_number(text).map_or_else(|| Self::of_words(text), Self::of_number)
    }

    /// The canonical form of a text that is not a number.
    fn of_words(text: &'a str) -> Self {
        parse_bool(text).map_or(Self::Text(text), Self::Bool)
    }

    pub(crate) fn of_number(number: Number) -> Self {
        match number {
            Number::Int(number) => Self::Int(number),
            Number::Float(number) => {
                let whole = number as i64;
                let is_whole = compare_exactly(whole, number) == Some(Ordering::Equal);
                if is_whole { Self::Int(whole) } else { Self::Float(number.to_bits()) }
            }
        }
    }

    /// The hash of a header of this name with this value.
    pub(crate) fn item(self, name: &str) -> u64 {
        HeaderHasher::named(name).item(self)
    }
}

/// A header's name, for the hashes of many values.
#[derive(Clone, Copy)]
pub struct HeaderHasher(Hasher);

impl HeaderHasher {
    /// The header of this name.
    pub fn named(name: &str) -> Self {
        Self(Hasher::default().bytes(name.as_bytes()))
    }

    fn item(self, value: CanonicalValue<'_>) -> u64 {
        let hash = match value {
            CanonicalValue::Text(text) => self.0.bytes(text.as_bytes()),
            CanonicalValue::Int(number) => self.0.word(1).word(number.cast_unsigned()),
            CanonicalValue::Float(bits) => self.0.word(2).word(bits),
            CanonicalValue::Bool(value) => self.0.word(3).word(u64::from(value)),
        };
        hash.finish()
    }

    /// The [`item`] of this header with this value and, for a number, its floor and ceiling.
    pub fn describe(self, value: Field<'_>) -> (u64, Option<(i64, i64)>) {
        let (form, number) = match value {
            Field::Text(text) => match parse_number(text) {
                Some(number) => (CanonicalValue::of_number(number), Some(number)),
                None => (CanonicalValue::of_words(text), None),
            },
            Field::Number(number) => (CanonicalValue::Int(number), Some(Number::Int(number))),
            Field::Bool(value) => (CanonicalValue::Bool(value), None),
        };
        (self.item(form), number.map(bounds))
    }
}

/// The hash of a header: equal ones have equal hashes, however their values are written.
pub fn item(name: &str, value: Field<'_>) -> u64 {
    HeaderHasher::named(name).describe(value).0
}

/// The hash of a header's name.
pub fn name_hash(name: &str) -> u32 {
    Hasher::default().bytes(name.as_bytes()).finish() as u32
}

/// The floor and the ceiling of a number.
pub(crate) fn bounds(number: Number) -> (i64, i64) {
    match number {
        Number::Int(number) => (number, number),
        // Round outwards to whole numbers. The casts saturate for a float beyond the range of `i64`.
        Number::Float(number) => (number.floor() as i64, number.ceil() as i64),
    }
}

/// A hash of eight bytes at a time.
#[derive(Clone, Copy)]
struct Hasher(u64);

impl Default for Hasher {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher {
    fn word(self, word: u64) -> Self {
        let product = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self(product ^ (product >> 32))
    }

    fn bytes(self, bytes: &[u8]) -> Self {
        let (words, rest) = bytes.as_chunks();
        let state = words.iter().fold(self, |state, word| state.word(u64::from_le_bytes(*word)));
        // Hash the length with the last bytes, so that trailing zero bytes change the hash.
        state.word(rest.iter().rev().fold(bytes.len() as u64, |word, byte| (word << 8) | u64::from(*byte)))
    }

    /// The last steps of splitmix64: all bits depend on all bytes.
    fn finish(self) -> u64 {
        let state = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        state ^ (state >> 31)
    }
}

/// A number as it is written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Number {
    Int(i64),
    Float(f64),
}

/// The truth value that a text names, in any case: Python writes `False`.
pub fn parse_bool(text: &str) -> Option<bool> {
    if text.eq_ignore_ascii_case("true") {
        Some(true)
    } else if text.eq_ignore_ascii_case("false") {
        Some(false)
    } else {
        None
    }
}

/// The number that a text looks like: digits, perhaps with a sign, a fraction and an exponent.
pub(crate) fn parse_number(text: &str) -> Option<Number> {
    let plain = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'+' | b'-' | b'.' | b'e' | b'E');
    if text.is_empty() || !text.bytes().all(plain) {
        return None;
    }
    match text.parse() {
        Ok(whole) => Some(Number::Int(whole)),
        Err(_) => text.parse().ok().map(Number::Float),
    }
}

/// Compares an integer with a float exactly; a large integer would lose precision as a float.
#[expect(clippy::cast_possible_truncation, reason = "what does not fit was answered before")]
pub(crate) fn compare_exactly(whole: i64, other: f64) -> Option<Ordering> {
    const BEYOND: f64 = 9_223_372_036_854_775_808.0;
    match other {
        _ if other.is_nan() => None,
        _ if other >= BEYOND => Some(Ordering::Less),
        _ if other < -BEYOND => Some(Ordering::Greater),
        _ => {
            let floor = other.floor();
            let order = whole.cmp(&(floor as i64));
            Some(if order.is_eq() && other > floor { Ordering::Less } else { order })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_have_one_form_and_others_have_their_own() {
        let of = |text| item("n", Field::Text(text));
        for same in
            [&["10", "+10", "10.0", "1e1", "010"][..], &["0", "-0", "-0.0"], &["true", "TRUE", "True"]]
        {
            assert!(same.iter().all(|text| of(text) == of(same[0])), "{same:?}");
        }
        assert_eq!((of("10"), of("false")), (item("n", Field::Number(10)), item("n", Field::Bool(false))));
        let others =
            ["10", "10.5", "-10", "ten", "", " 10", "0x0A", "true", "false", "9223372036854775808", "1e999"];
        for (at, one) in others.iter().enumerate() {
            assert!(others[..at].iter().all(|other| of(other) != of(one)), "{one}");
        }
        assert_ne!(of("10"), item("m", Field::Text("10")));
    }

    #[test]
    fn hashes_are_those_that_stores_have() {
        let hashes = [
            item("machine", Field::Text("press-7")),
            item("size", Field::Number(10)),
            item("size", Field::Text("-0.5")),
            item("urgent", Field::Bool(true)),
            item("Maß", Field::Text("größer")),
            u64::from(name_hash("topic")),
        ];
        assert_eq!(hashes, FROZEN);
    }

    /// Never to be changed: a store's filters would then say that what is there is not.
    const FROZEN: [u64; 6] = [
        0x8719_af26_1b85_3308,
        0x2d90_0e31_86a7_9f92,
        0xa4f1_5718_ed0e_c3b7,
        0xed21_24bd_f66d_0597,
        0x4667_8afa_1144_4c75,
        0x0000_0000_5542_dc57,
    ];
}
