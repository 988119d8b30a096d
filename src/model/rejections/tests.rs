use super::*;

fn at(seconds: u64) -> Now {
    Now { mono: Mono(seconds * 1_000_000), wall: Wall(1_700_000_000_000 + seconds * 1000) }
}

fn pump() -> RejectedPeer<'static> {
    RejectedPeer { client: Some("pump-3"), user: Some("ann"), address: Some([192, 168, 1, 63].into()) }
}

fn logged(line: Option<RejectionLogLine<'_>>) -> Option<u64> {
    line.map(|line| line.entry.count)
}

#[test]
fn a_client_that_tries_again_and_again_has_one_entry_and_a_line_an_hour() {
    let mut refusals = RejectionLog::default();
    let mut lines = vec![];
    for second in 0..7300 {
        lines.extend(logged(refusals.record_for_known_user(
            RejectionCause::WrongPassword,
            pump(),
            "",
            1,
            at(second),
        )));
    }
    assert_eq!(lines, [1, 3601, 7201]);
    let entries = refusals.entries();
    let [entry] = entries[..] else { panic!("{} entries", entries.len()) };
    assert_eq!((entry.count, entry.first, entry.last), (7300, at(0).wall, at(7299).wall));
}

#[test]
fn the_sentence_names_who_and_why_and_the_hint_can_be_copied() {
    let mut refusals = RejectionLog::default();
    refusals.set_files(Some("/etc/tidegate/passwords".into()), None);
    let entry =
        refusals.record_for_known_user(RejectionCause::WrongPassword, pump(), "", 1, at(0)).unwrap().entry;
    assert_eq!(entry.text(), "pump-3 at 192.168.1.63 is rejected: wrong password for user ann.");
    let command = "tidegate passwd /etc/tidegate/passwords ann && tidegate reload";
    assert!(entry.remedy().to_string().ends_with(command), "{}", entry.remedy());
}

#[test]
fn the_remedy_for_a_denial_names_the_path_of_the_acl() {
    let mut refusals = RejectionLog::default();
    refusals.set_files(None, Some("/etc/tidegate/acl".into()));
    for cause in [
        RejectionCause::PublishDenied,
        RejectionCause::SubscribeDenied,
        RejectionCause::WillDenied,
        RejectionCause::WillDropped,
    ] {
        let hint = refusals
            .record_for_known_user(cause, pump(), "plant/1", 1, at(0))
            .unwrap()
            .entry
            .remedy()
            .to_string();
        assert!(hint.to_lowercase().contains("edit /etc/tidegate/acl"), "{hint}");
    }
}

#[test]
fn each_cause_makes_sentences_whatever_is_known() {
    let nobody = RejectedPeer::default();
    let hostile =
        RejectedPeer { client: Some("{user}\n'; reboot #"), user: Some("{who}\u{1b}["), address: None };
    for cause in RejectionCause::ALL {
        for who in [nobody, pump(), hostile] {
            let mut refusals = RejectionLog::default();
            refusals.record_for_known_user(*cause, who, "{detail}", 1, at(0));
            let entry = refusals.entries()[0];
            let text = format!("{} {}", entry.text(), entry.remedy());
            assert!(!text.contains(char::is_control) && !text.contains("  "), "{text}");
            assert!(!text.contains("{who}?[ ") || who == hostile, "{text}");
        }
    }
}

#[test]
fn a_broadcast_that_is_too_large_for_many_clients_hides_no_rejection() {
    let mut refusals = RejectionLog::default();
    refusals.record_for_known_user(RejectionCause::Nobody, pump(), "", 1, at(0));
    for client in (0..10 * ENTRIES_MAX).map(|number| number.to_string()) {
        let who = RejectedPeer { client: Some(&client), ..RejectedPeer::default() };
        refusals.record(
            Rejection { is_harmless: true, ..Rejection::new(RejectionCause::TooLargeForClient, who, "") },
            at(1),
        );
    }

    assert!(refusals.entries().iter().any(|entry| &*entry.client == "pump-3"));
    assert!(refusals.record_for_known_user(RejectionCause::WrongPassword, pump(), "", 1, at(2)).is_some());
}

#[test]
fn the_entry_that_was_not_seen_for_longest_makes_room() {
    let mut refusals = RejectionLog::default();
    for client in 0..ENTRIES_MAX as u64 + 10 {
        refusals.record_for_known_user(RejectionCause::Nobody, pump(), "", 1, at(client));
        let client_id = client.to_string();
        refusals.record_for_known_user(
            RejectionCause::Nobody,
            RejectedPeer { client: Some(&client_id), ..RejectedPeer::default() },
            "",
            1,
            at(client),
        );
    }
    let entries = refusals.entries();
    assert_eq!(entries.len(), ENTRIES_MAX);
    assert!(entries.iter().any(|entry| &*entry.client == "pump-3"));
    assert!(!entries.iter().any(|entry| &*entry.client == "5"));
    assert!(entries.windows(2).all(|pair| pair[0].last >= pair[1].last));
}

#[test]
fn a_crowd_does_not_fill_the_log_and_what_was_left_out_is_counted() {
    let mut refusals = RejectionLog::default();
    let mut note = |client: u32, second| {
        let client = client.to_string();
        let who = RejectedPeer { client: Some(&client), ..RejectedPeer::default() };
        refusals
            .record_for_known_user(RejectionCause::Nobody, who, "", 1, at(second))
            .map(|line| line.left_out)
    };
    let lines = (0..100).filter_map(|client| note(client, 1)).count();
    assert_eq!(lines, LINES_PER_MINUTE_MAX as usize);
    assert_eq!(note(99, 61), Some(70), "it was not told yet");
}

#[test]
fn a_few_things_that_are_refused_are_named_and_each_is_told_once() {
    let mut refusals = RejectionLog::default();
    let topics = ["a", "b", "a", "c", "d", "e", "d"];
    let lines = topics.map(|topic| {
        refusals.record_for_known_user(RejectionCause::PublishDenied, pump(), topic, 1, at(0)).is_some()
    });
    assert_eq!(lines, [true, true, false, true, false, false, false]);
    assert_eq!(refusals.entries()[0].detail(), "b; a; d");
    let ports = ["MQTT", "HTTP", "MQTT"];
    let lines = ports.map(|spoken| {
        refusals.record_for_known_user(RejectionCause::PlainOnTls, pump(), spoken, 1, at(1)).is_some()
    });
    assert_eq!(lines, [true, true, false]);
    assert!(refusals.entries()[0].text().contains("speaks MQTT without TLS"));
    let long = "x".repeat(5000);
    refusals.record_for_known_user(RejectionCause::PublishDenied, pump(), &long, 1, at(2));
    assert!(refusals.entries()[0].detail().len() <= DETAIL_BYTES_MAX + 4);
}

#[test]
fn a_second_fault_is_told_however_long_the_first_one_took() {
    let mut refusals = RejectionLog::default();
    let faults =
        ["jobs", "rates", "jobs", "orders", "bills"].map(|name| format!("{name}: {}", "x".repeat(90)));
    let lines = faults.map(|fault| {
        refusals.record_for_known_user(RejectionCause::StompError, pump(), &fault, 1, at(0)).is_some()
    });
    assert_eq!(lines, [true, true, true, false, false], "some lines, not one for each try");
}

#[test]
fn an_address_of_version_4_is_the_same_in_the_clothes_of_version_6() {
    let mut refusals = RejectionLog::default();
    let mapped = RejectedPeer { address: "::ffff:192.168.1.63".parse().ok(), ..pump() };
    refusals.record_for_known_user(RejectionCause::Nobody, pump(), "", 1, at(0));
    refusals.record_for_known_user(RejectionCause::Nobody, mapped, "", 1, at(0));
    assert_eq!(refusals.entries()[0].count, 2);
}

#[test]
fn a_login_ends_the_rejections_that_kept_that_client_out_until_it_is_rejected_again() {
    let mut refusals = RejectionLog::default();
    let nameless = RejectedPeer { address: pump().address, ..RejectedPeer::default() };
    let rejected = [
        (RejectionCause::WrongPassword, pump(), true),
        (RejectionCause::TlsUntrusted, nameless, false),
        (RejectionCause::PublishDenied, pump(), false),
        (RejectionCause::WrongPassword, RejectedPeer { client: Some("pump-4"), ..pump() }, false),
        (
            RejectionCause::TlsUntrusted,
            RejectedPeer { address: Some([192, 168, 1, 64].into()), ..nameless },
            false,
        ),
        (RejectionCause::WrongPassword, RejectedPeer { user: Some("bob"), ..nameless }, false),
    ];
    for (cause, who, _) in rejected {
        refusals.record_for_known_user(cause, who, "", 1, at(0));
    }
    refusals.on_login_accepted(pump(), at(5));
    let ended: Vec<_> = refusals.entries.iter().map(|entry| entry.ended).collect();
    assert_eq!(ended, rejected.map(|(.., ends)| ends.then_some(at(5).wall)));
    refusals.record_for_known_user(RejectionCause::WrongPassword, pump(), "", 1, at(9));
    assert_eq!(refusals.entries[0].ended, None);
}

#[test]
fn a_client_without_an_identifier_is_recognized_only_by_its_address_and_its_user() {
    let script = RejectedPeer { client: None, user: Some("ann"), ..pump() };
    let anonymous = RejectedPeer { user: None, ..script };
    for (rejected, accepted, is_resolved, change) in [
        (script, script, true, None),
        (
            script,
            RejectedPeer { client: Some("panel"), ..script },
            false,
            Some(ResolvingChange::LoginFromAddress),
        ),
        (script, RejectedPeer { user: Some("bob"), ..script }, false, None),
        (anonymous, script, false, Some(ResolvingChange::LoginFromAddress)),
        (anonymous, RejectedPeer { address: None, ..script }, false, None),
    ] {
        let mut refusals = RejectionLog::default();
        refusals.record_for_known_user(RejectionCause::Token, rejected, "", 1, at(0));
        refusals.on_login_accepted(accepted, at(5));
        let entry = &refusals.entries[0];
        assert_eq!((entry.ended.is_some(), entry.change), (is_resolved, change), "{rejected:?} {accepted:?}");
    }
}

#[test]
fn a_denied_topic_is_known_whatever_its_sentence_says() {
    let mut refusals = RejectionLog::default();
    let denial = Rejection::new(RejectionCause::ReadDenied, pump(), "a, b, which stops the queue c, d");
    let entry = refusals.record(Rejection { topic: Some("a, b"), ..denial }, at(0)).unwrap().entry;
    assert!(entry.remedy().to_string().ends_with("read 'a, b'"), "{}", entry.remedy());

    refusals.on_new_acl(|_, topic| topic != "a, b", at(1));
    assert_eq!(refusals.entries()[0].ended, None);
    refusals.on_new_acl(|_, topic| topic == "a, b", at(2));
    assert_eq!(refusals.entries()[0].ended, Some(at(2).wall));
}
