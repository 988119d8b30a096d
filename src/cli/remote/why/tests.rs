use tidegate_admin::request::clients::{ClientStates, ClientSummary, PublishedTopic, Subscription};
use tidegate_model::text::remedy::Remedy;

use super::*;

fn flat(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn wrong_password(client: &str, user: &str) -> RejectionView {
    RejectionView {
        cause: RejectionCause::WrongPassword.code().into(),
        client: client.into(),
        user: user.into(),
        text: format!("{client} is rejected: wrong password."),
        steps: Remedy::from("Correct it.").steps().to_vec(),
        count: 2,
        first: 1000,
        last: 61_000,
        ..RejectionView::default()
    }
}

#[test]
fn an_offline_client_is_described_below_its_rejection() {
    let client = ClientSummary {
        client: "pump-3".into(),
        away_since: Some(1_000),
        waiting: 3404,
        waiting_bytes: 2048,
        ..ClientSummary::default()
    };
    let known = ClientDetails {
        client: Some(client),
        subscriptions: vec![Subscription { filter: "a/\u{1b}#".into(), qos: 1, queue: None }],
        topics: vec![PublishedTopic { topic: "plant/pump".into(), count: 1420, last: 59_000, qos: 0 }],
        refused: vec![wrong_password("pump-3", "pumps")],
        ..ClientDetails::default()
    };
    let expected = "\
pump-3 is rejected: wrong password.
  2 times in 1 min, most recently 0.0 s ago.
  Correct it.

pump-3 has been offline for 1 min. Its session is kept until it is deleted.
3,404 messages are queued for it (2.0 KiB).
  publishes    plant/pump, last 2.0 s ago (at least 1,420 messages)
  subscribes   a/?# (QoS 1)
  ACL          none: it may use every topic
";
    assert_eq!(describe_client("pump-3", &known, &AdviceFormatter::default(), 61_000), expected);
}

#[test]
fn each_client_of_a_user_is_counted_in_one_state() {
    let refused = ["a", "b", "d"].map(|id| wrong_password(id, "pumps"));
    let members = [("a", true), ("b", false), ("c", false)].into();
    let user_states = ClientStates::count(&members, refused.iter());
    let known = ClientDetails { user_states, refused: refused.into(), ..ClientDetails::default() };
    let text = describe_client("pumps", &known, &AdviceFormatter::default(), 61_000);
    assert_eq!(opening(&text), "User name pumps has 4 clients: 2 rejected, 1 connected, 1 offline.\n");
}

#[test]
fn a_name_is_called_unknown_only_if_the_gateway_has_looked_everywhere() {
    let said = |is_user| flat(&unknown("pump-4", &ClientDetails { is_user, ..ClientDetails::default() }));
    assert!(said(Some(false)).starts_with("pump-4 is unknown"));
    assert!(said(None).contains("only on the gateway"));
}
