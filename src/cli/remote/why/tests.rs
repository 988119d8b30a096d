use tidegate_admin::request::clients::{Client, SentTo, Subscription};

use super::*;

fn flat(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn wrong_password(client: &str, user: &str) -> Refused {
    Refused {
        cause: Cause::WrongPassword.code().into(),
        client: client.into(),
        user: user.into(),
        text: format!("{client} is rejected: wrong password."),
        hint: "Correct it.".into(),
        count: 2,
        first: 1000,
        last: 61_000,
        may_be_resolved: Some(false),
        ..Refused::default()
    }
}

#[test]
fn an_offline_client_is_described_below_its_rejection() {
    let client = Client {
        client: "pump-3".into(),
        away_since: Some(1_000),
        waiting: 3404,
        waiting_bytes: 2048,
        ..Client::default()
    };
    let known = ClientDetails {
        client: Some(client),
        subscriptions: vec![Subscription { filter: "a/\u{1b}#".into(), qos: 1 }],
        topics: vec![SentTo { topic: "plant/pump".into(), count: 1420, last: 59_000, qos: 0 }],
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
    assert_eq!(about("pump-3", &known, &Advice::default(), 61_000), expected);
}

#[test]
fn each_client_of_a_user_is_counted_in_one_state() {
    let client = |id: &str, connected| Client { client: id.into(), connected, ..Client::default() };
    let known = ClientDetails {
        user_clients: vec![client("a", true), client("b", false), client("c", false)],
        user_clients_total: 5,
        refused: ["a", "b", "d"].map(|id| wrong_password(id, "pumps")).into(),
        ..ClientDetails::default()
    };
    let text = about("pumps", &known, &Advice::default(), 61_000);
    assert_eq!(
        opening(&text),
        "User pumps has 6 clients: 2 rejected, 1 connected, 1 offline, 2 not listed.\n"
    );
}

#[test]
fn a_name_is_called_unknown_only_if_the_gateway_has_looked_everywhere() {
    let said = |is_user, address_clients_total| {
        flat(&unknown(
            "pump-4",
            &ClientDetails { is_user, address_clients_total, ..ClientDetails::default() },
        ))
    };
    assert!(said(Some(false), Some(0)).starts_with("pump-4 is unknown"));
    assert!(said(None, Some(0)).contains("only on the gateway"));
    assert!(!said(None, None).contains("is unknown") && !said(None, None).contains("no bridge"));
}

#[test]
fn an_older_gateway_is_not_believed_that_a_client_without_an_id_has_logged_in() {
    let refused = Refused { ended: Some(1000), may_be_resolved: None, ..wrong_password("", "") };
    assert!(flat(&entry(&refused, &Advice::default(), 2000)).ends_with("1.0 s ago. It may be another one."));
}
