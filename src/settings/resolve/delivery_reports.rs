//! `[[delivery_report]]`: the commands whose outcome is reported.

use tidegate_model::delivery_report::{DeliveryReportRule, RULES_MAX, TOPIC_LEVELS};
use tidegate_model::{BrokerConfig, pack, topic};

use super::{KeyCheck, topics};
use crate::place::SettingsError;
use crate::raw::RawDeliveryReport;

/// Checks each `[[delivery_report]]`.
pub fn rules(
    raw: &[RawDeliveryReport],
    limits: &BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<Vec<DeliveryReportRule>, SettingsError> {
    if raw.len() > RULES_MAX {
        let what = format!("expected at most {RULES_MAX} tables, found {}; + matches any device", raw.len());
        return check.fail("delivery_report", what);
    }

    let mut rules = Vec::new();
    for (index, RawDeliveryReport { filter, topic }) in raw.iter().enumerate() {
        topics::filter(&format!("delivery_report[{index}].filter"), filter, limits, check)?;
        if let Some(what) = fault(topic, limits) {
            let what = format!("the topic of the reports {what}; write one such as topic = \"reports\"");
            return check.fail(&format!("delivery_report[{index}].topic"), what);
        }
        rules.push(DeliveryReportRule { filter: filter.as_str().into(), topic: topic.as_str().into() });
    }
    Ok(rules)
}

fn fault(parent: &str, limits: &BrokerConfig) -> Option<String> {
    if parent.is_empty() {
        return Some("is missing".to_owned());
    }
    if parent.starts_with('$') || parent.ends_with('/') || pack::is_unsafe(parent) {
        return Some("starts with $, ends with /, or has a control character".to_owned());
    }
    let check_topic = |level: &&str| topic::check_name(&format!("{parent}/{level}"), limits).err();
    TOPIC_LEVELS.iter().find_map(check_topic).map(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use crate::tests::Case;
    use crate::{effective_toml, memory_parts};

    const ONE: &str = "[[delivery_report]]\nfilter = '+/commands/#'\ntopic = 'reports'\n";

    #[test]
    fn the_tables_of_all_files_apply_in_their_order() {
        let inbox = "[[delivery_report]]\nfilter = '$queue/inbox/+'\ntopic = 'inbox/reports'";
        let loaded = Case::new(ONE).file("conf.d/1.toml", inbox).load().unwrap();
        let rules = &loaded.settings.limits.delivery_reports;
        assert_eq!(rules.iter().map(|rule| &*rule.topic).collect::<Vec<_>>(), ["reports", "inbox/reports"]);
        assert_eq!(Case::new(&effective_toml(&loaded).unwrap()).settings().limits.delivery_reports, *rules);
    }

    #[test]
    fn reports_count_in_the_memory_sum_only_with_a_table() {
        let part = |text| {
            let parts = memory_parts(&Case::new(text).settings().limits, &[], &[]);
            parts.into_iter().find(|(name, _)| name == "delivery reports").map(|(_, bytes)| bytes)
        };
        assert_eq!([part(ONE), part("")], [Some(32 << 20), None]);
    }

    #[test]
    fn a_table_that_cannot_work_is_refused_with_its_place_and_a_remedy() {
        for (lines, said) in [
            ("filter = 'a'", "is missing; write one such as topic = \"reports\""),
            ("filter = 'a'\ntopic = 'r/#'", "wildcard"),
            ("filter = 'a'\ntopic = '$SYS/r'", "starts with $"),
            ("filter = 'a'\ntopic = 'r/'", "ends with /"),
            ("topic = 'r'", "write one such as"),
            ("filter = '$share/g/a'\ntopic = 'r'", "write \"a\" alone"),
            ("filter = '$SYS/#'\ntopic = 'r'", "reserved topics"),
        ] {
            let error = Case::new(&format!("[[delivery_report]]\n{lines}")).load().unwrap_err().to_string();
            assert!(error.contains("t.toml:") && error.contains(said), "{error}");
        }
        let error = Case::new(&ONE.repeat(65)).load().unwrap_err().to_string();
        assert!(error.contains("at most 64 tables"), "{error}");
    }
}
