//! The levels of a topic by which it is placed at one of several central brokers.

use std::fmt;

use serde::de::{self, Deserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use tidegate_model::text::units::Count;

/// `key` of `[[bridge.out]]`: the topic levels that choose the shard, as a count from the start or as a list
/// of positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RawKeyLevels {
    First(u64),
    These(Vec<u64>),
}

struct Levels;

impl<'de> Visitor<'de> for Levels {
    type Value = RawKeyLevels;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number of levels such as 2, or a list of levels such as [2, 4]")
    }

    fn visit_u64<E: de::Error>(self, levels: u64) -> Result<RawKeyLevels, E> {
        Ok(RawKeyLevels::First(levels))
    }

    fn visit_i64<E: de::Error>(self, levels: i64) -> Result<RawKeyLevels, E> {
        let levels = u64::try_from(levels).map(RawKeyLevels::First);
        levels.map_err(|_| E::invalid_value(de::Unexpected::Other("a negative number"), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<RawKeyLevels, E> {
        let wrong = || E::custom(format!("expected {}, found \"{text}\"", &Self as &dyn de::Expected));
        if let Ok(levels) = text.trim().parse() {
            return Ok(RawKeyLevels::First(levels));
        }
        let list = text.trim().trim_start_matches('[').trim_end_matches(']').split(',');
        let list: Result<Vec<u64>, _> = list.map(|level| level.trim().parse()).collect();
        list.map(RawKeyLevels::These).map_err(|_| wrong())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<RawKeyLevels, A::Error> {
        let mut levels = Vec::new();
        while let Some(level) = list.next_element::<Count>()? {
            levels.push(level.0);
        }
        if levels.is_empty() {
            Err(de::Error::invalid_length(0, &self))
        } else {
            Ok(RawKeyLevels::These(levels))
        }
    }
}

impl<'de> Deserialize<'de> for RawKeyLevels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Levels)
    }
}

impl Serialize for RawKeyLevels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::First(levels) => serializer.serialize_u64(*levels),
            Self::These(levels) => levels.serialize(serializer),
        }
    }
}
