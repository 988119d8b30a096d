//! How a key is declared: one line in [`keys!`].

use std::fmt::Display;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use tidegate_model::text::units::{Bound, Count, Size, Span, SpanOrAuto, Volume};

/// Declares a section of the file. Unknown keys are rejected, and each key has one of these forms:
///
/// | form | default | checked by |
/// |---|---|---|
/// | `pub key: Span => field in 100..=60_000` | `field` of the type after `for` | [`Section::apply`] |
/// | `pub key: bool => field` | the same | nothing: `apply` copies it |
/// | `pub key: String = "off".into()` | as written | code in `resolve` |
/// | `pub key: Option<String>` | that of its type | code in `resolve` |
macro_rules! keys {
    ($(#[$doc:meta])* pub struct $name:ident { $($keys:tt)* }) => {
        keys! { $(#[$doc])* pub struct $name for () { $($keys)* } }
    };
    (
        $(#[$doc:meta])*
        pub struct $name:ident for $checked:ty {
            $(
                $(#[$attribute:meta])*
                pub $key:ident: $type:ty $(= $default:expr)? $(=> $($field:ident).+ $(in $range:expr)?)?,
            )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $($(#[$attribute])* pub $key: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                let _checked = <$checked>::default();
                Self { $($key: keys!(@default $($default)? $(; _checked.$($field).+ $(, $range)?)?),)* }
            }
        }

        impl $crate::raw::Section for $name {
            type Checked = $checked;

            fn apply(&self, _checked: &mut $checked) -> Result<(), (&'static str, String)> {
                $($(keys!(@apply stringify!($key), self.$key, _checked.$($field).+ $(, $range)?);)?)*
                Ok(())
            }
        }
    };
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (@default ; $field:expr) => { $field };
    (@default ; $field:expr, $range:expr) => { $crate::raw::Number::of($field) };
    (@apply $name:expr, $key:expr, $field:expr) => { $field.clone_from(&$key) };
    (@apply $name:expr, $key:expr, $field:expr, $range:expr) => {
        $crate::raw::Number::set($key, &mut $field, $range).map_err(|what| ($name, what))?
    };
}
pub(super) use keys;

/// A section that [`keys!`] has declared.
pub trait Section {
    /// The struct that receives the section's checked values.
    type Checked;

    /// Copies each key that is declared with `=> field` into `checked`. The error has the name of a key that
    /// is out of range, and the message for the user.
    fn apply(&self, checked: &mut Self::Checked) -> Result<(), (&'static str, String)>;
}

/// A value with a range. The program keeps it as a `V`, in the same unit as the range.
pub trait Number<V>: Copy {
    fn of(value: V) -> Self;

    /// Stores the value in `field` if it is within `range`. The error is the message for the user.
    fn set(self, field: &mut V, range: RangeInclusive<u64>) -> Result<(), String>;
}

/// A [`Span`], or a [`Bound`] of one, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seconds<T = Span>(pub T);

macro_rules! numbers {
    ($($unit:ident),*) => {$(
        impl<V: TryFrom<u64> + Into<u64>> Number<V> for $unit {
            fn of(value: V) -> Self {
                Self(value.into())
            }

            fn set(self, field: &mut V, range: RangeInclusive<u64>) -> Result<(), String> {
                within(self.0, range, Self).map(|value| *field = value)
            }
        }
    )*};
}
numbers!(Count, Size, Span, Volume);

impl<V: TryFrom<u64> + Into<u64>> Number<V> for Seconds {
    fn of(value: V) -> Self {
        Self(Span(value.into().saturating_mul(1000)))
    }

    fn set(self, field: &mut V, range: RangeInclusive<u64>) -> Result<(), String> {
        let Self(span @ Span(millis)) = self;
        if !millis.is_multiple_of(1000) {
            return Err(format!("expected whole seconds, found {span}"));
        }
        within(millis / 1000, range, |secs| Span(secs.saturating_mul(1000))).map(|value| *field = value)
    }
}

impl<V: TryFrom<u64> + Into<u64> + Default> Number<Option<V>> for Seconds<Bound<Span>> {
    fn of(value: Option<V>) -> Self {
        Self(Bound(value.map(|secs| <Seconds>::of(secs).0)))
    }

    fn set(self, field: &mut Option<V>, range: RangeInclusive<u64>) -> Result<(), String> {
        Bound(self.0.0.map(Seconds)).set(field, range)
    }
}

/// Whole seconds. "auto" leaves the field as it is.
impl<V: TryFrom<u64> + Into<u64>> Number<V> for SpanOrAuto {
    fn of(value: V) -> Self {
        Self(Some(<Seconds>::of(value).0))
    }

    fn set(self, field: &mut V, range: RangeInclusive<u64>) -> Result<(), String> {
        self.0.map(Seconds).set(field, range)
    }
}

/// "unlimited" is `None`.
impl<V: Default, N: Number<V>> Number<Option<V>> for Bound<N> {
    fn of(value: Option<V>) -> Self {
        Self(value.map(N::of))
    }

    fn set(self, field: &mut Option<V>, range: RangeInclusive<u64>) -> Result<(), String> {
        *field = None;
        self.0.map_or(Ok(()), |number| number.set(field.get_or_insert_default(), range))
    }
}

/// A key that is absent leaves its field as it is.
impl<V, N: Number<V>> Number<V> for Option<N> {
    fn of(_: V) -> Self {
        None
    }

    fn set(self, field: &mut V, range: RangeInclusive<u64>) -> Result<(), String> {
        self.map_or(Ok(()), |number| number.set(field, range))
    }
}

fn within<V: TryFrom<u64>, U: Display>(
    value: u64,
    range: RangeInclusive<u64>,
    show: fn(u64) -> U,
) -> Result<V, String> {
    if range.contains(&value)
        && let Ok(converted) = V::try_from(value)
    {
        return Ok(converted);
    }
    Err(format!("expected {} to {}, found {}", show(*range.start()), show(*range.end()), show(value)))
}

pub(crate) const KIB: u64 = 1 << 10;
pub const MIB: u64 = 1 << 20;
pub(crate) const GIB: u64 = 1 << 30;
pub(crate) const TIB: u64 = 1 << 40;
/// The largest value of any limit on disk space.
pub(crate) const DISK_BYTES_MAX: u64 = 1 << 50;
pub(crate) const HOUR_MILLIS: u64 = 3_600_000;
pub(crate) const DAY_MILLIS: u64 = 24 * HOUR_MILLIS;
pub const DAY_SECS: u64 = 86_400;
pub(crate) const CENTURY_SECS: u64 = 36_500 * DAY_SECS;
