//! `[[unpack]]`: the topics on which packs arrive.

use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::config::kind::ProtocolKind;
use tidegate_model::limits::unpack::FILTERS_MAX;
use tidegate_model::topic::{self, Filter};
use tidegate_model::{BrokerConfig, pack};

use super::KeyCheck;
use crate::place::SettingsError;
use crate::raw::RawUnpack;

const EXAMPLE: &str = "write one such as \"+/pack\"";

/// Checks the filters of all `[[unpack]]` sections, and returns them without duplicates.
pub fn filters(
    raw: &[RawUnpack],
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<Vec<Box<str>>, SettingsError> {
    let mut filters: Vec<Box<str>> = Vec::new();
    for (index, RawUnpack { filter, .. }) in raw.iter().enumerate() {
        if let Some(what) = fault(filter, limits) {
            return check.fail(&format!("unpack[{index}].filter"), what);
        }
        if !filters.iter().any(|known| **known == **filter) {
            filters.push(filter.as_str().into());
        }
    }
    if filters.len() > FILTERS_MAX {
        let what =
            format!("expected at most {FILTERS_MAX} filters, found {}; + matches any site", filters.len());
        return check.fail("unpack", what);
    }
    Ok(filters)
}

/// The value of [`BrokerConfig::unpack_wait_millis`]: the shortest `subscriber_wait` of the MQTT bridges.
/// Bridges of other protocols cannot set that key.
pub fn wait_millis(limits: &BrokerConfig, bridges: &[LinkConfig]) -> Option<u64> {
    if limits.unpack.is_empty() {
        return None;
    }
    bridges
        .iter()
        .filter(|link| link.kind == ProtocolKind::Mqtt)
        .map(|link| link.subscriber_wait_millis)
        .min()
}

fn fault(text: &str, limits: &BrokerConfig) -> Option<String> {
    let what = match Filter::parse(text, limits) {
        Err(error) => error.to_string(),
        Ok(filter) if filter.is_shared() => {
            return Some(format!("the filter applies to topics: write \"{}\" alone", filter.filter));
        }
        Ok(_) if text.starts_with('$') => "starts with $, and no such topic comes out of a pack".to_owned(),
        Ok(_) if text.rsplit('/').next().is_some_and(topic::has_wildcard) => {
            "ends with a wildcard, so plain messages of a site would be taken for packs".to_owned()
        }
        Ok(_) if pack::parent(text).is_none() => {
            "has no parent, and only topics below the parent of a pack come out of it".to_owned()
        }
        Ok(_) => return None,
    };
    Some(format!("the filter \"{text}\" {what}; {EXAMPLE}"))
}

#[cfg(test)]
mod tests {
    use crate::tests::Case;
    use crate::{effective_toml, memory_parts};

    const ONE: &str = "[[unpack]]\nfilter = 'sites/+/pack'\n";

    #[test]
    fn filters_of_all_files_count_once_and_bring_their_part_of_the_memory() {
        let other = format!("{ONE}[[unpack]]\nfilter = 'ships/+/+/p'");
        let loaded = Case::new(ONE).file("conf.d/1.toml", &other).load().unwrap();
        let limits = &loaded.settings.limits;
        assert_eq!(limits.unpack, ["sites/+/pack".into(), "ships/+/+/p".into()]);
        assert_eq!(Case::new(&effective_toml(&loaded).unwrap()).settings().limits.unpack, limits.unpack);
        let has_part = |limits| memory_parts(limits, &[], &[]).iter().any(|(name, _)| name == "unpacking");
        let plain = Case::new("").settings().limits;
        assert!(has_part(limits) && !has_part(&plain));
    }

    #[test]
    fn a_filter_that_cannot_work_is_refused_with_what_to_write() {
        for (line, said) in [
            ("", "write one such as"),
            ("filter = 'a/#/b'", "wildcard"),
            ("filter = '$share/g/a/pack'", "write \"a/pack\" alone"),
            ("filter = '$queue/pack'", "starts with $"),
            ("filter = 'sites/#'", "ends with a wildcard"),
            ("filter = 'sites/+/+'", "ends with a wildcard"),
            ("filter = 'pack'", "has no parent"),
            ("filter = '/pack'", "has no parent"),
            ("filtre = 'a/pack'", "filter"),
        ] {
            let error = Case::new(&format!("[[unpack]]\n{line}")).load().unwrap_err().to_string();
            assert!(error.contains("t.toml:") && error.contains(said), "{error}");
        }
    }
}
