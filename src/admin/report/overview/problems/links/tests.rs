use tidegate_model::status::LoginHint;

use super::*;

#[test]
fn the_advised_exclusion_is_the_very_topic_or_a_placeholder() {
    let long = "a".repeat(EXCLUSION_BYTES_MAX);
    for (local, list) in
        [(r#"a "b"\%h"#, r#"["a \"b\"\\%%h"]"#), ("a\nb", r#"["TOPIC"]"#), (&long, r#"["TOPIC"]"#)]
    {
        assert_eq!(exclusion_advice(Some(local)).split_once("exclude = ").unwrap().1, list);
    }
}

#[test]
fn only_a_bridge_of_mqtt_3_1_1_without_any_acknowledgement_is_advised_qos_0() {
    let last = LastRejection::default();
    let stuck = LinkFault::Stuck { millis: LATE_MILLIS, by: StallCause::Unacknowledged { topic: "a" } };
    for fault in [stuck, LinkFault::Rejects { last: &last, blocks: true }] {
        for (is_mqtt311, acked, is_advised) in [(true, 0, true), (true, 1, false), (false, 0, false)] {
            let link = LinkSnapshot { is_mqtt311, acked, ..LinkSnapshot::default() };
            let shown = format!("{:?}", fault.describe(&link, &Status::default()));
            assert_eq!(shown.contains("out 0"), is_advised, "{shown}");
        }
    }
}

#[test]
fn a_fresh_rejection_is_a_warning_only_while_the_link_reconnects_and_messages_are_late() {
    let warns = |age_ms, connected_since, oldest_ms| {
        let mut link = LinkSnapshot { connected_since, ..LinkSnapshot::default() };
        link.progress.last_refusal =
            Some(LastRejection { age_ms, acknowledged_since: 3, ..LastRejection::default() });
        let bridge = BridgeStatus { oldest_ms: Some(oldest_ms), ..BridgeStatus::default() };
        matches!(
            rejects(&link, &bridge, &OverviewFacts::default(), 60_000),
            Some(LinkFault::Rejects { blocks: true, .. })
        )
    };
    assert!(warns(29_000, None, 20_000));
    assert!(warns(29_000, Some(59_000), 20_000));
    assert!(!warns(30_000, None, 20_000));
    assert!(!warns(29_000, Some(0), 20_000));
    assert!(!warns(29_000, None, 1_000));
}

#[test]
fn only_a_bridge_with_a_stored_session_is_advised_a_clean_start() {
    for login_hint in [None, Some(LoginHint::StoredSession)] {
        let failed_stage = Some(LinkStage::Login);
        let link = LinkSnapshot { failed_stage, rejected: true, login_hint, ..LinkSnapshot::default() };
        let remedy = offline_remedy(&link, &BridgeFiles::default());
        assert!(remedy.starts_with("Check client_id, the user name and the password"), "{remedy}");
        assert_eq!(remedy.contains("session_expiry = \"0s\""), login_hint.is_some(), "{remedy}");
    }
}
