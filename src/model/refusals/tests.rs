use super::*;

fn at(seconds: u64) -> Now {
    Now { mono: Mono(seconds * 1_000_000), wall: Wall(1_700_000_000_000 + seconds * 1000) }
}

fn pump() -> Who<'static> {
    Who { client: Some("pump-3"), user: Some("ann"), address: Some([192, 168, 1, 63].into()) }
}

fn logged(line: Option<Line<'_>>) -> Option<u64> {
    line.map(|line| line.entry.count)
}

#[test]
fn a_client_that_tries_again_and_again_has_one_entry_and_a_line_an_hour() {
    let mut refusals = Refusals::default();
    let mut lines = vec![];
    for second in 0..7300 {
        lines.extend(logged(refusals.note(Cause::WrongPassword, pump(), "", 1, at(second))));
    }
    assert_eq!(lines, [1, 3601, 7201]);
    let entries = refusals.entries();
    let [entry] = entries[..] else { panic!("{} entries", entries.len()) };
    assert_eq!((entry.count, entry.first, entry.last), (7300, at(0).wall, at(7299).wall));
}

#[test]
fn the_sentence_names_who_and_why_and_the_hint_can_be_copied() {
    let mut refusals = Refusals::default();
    refusals.set_files(Some("/etc/tidegate/passwords".into()), None);
    let entry = refusals.note(Cause::WrongPassword, pump(), "", 1, at(0)).unwrap().entry;
    assert_eq!(entry.text(), "pump-3 at 192.168.1.63 is rejected: wrong password for user ann.");
    let command = "tidegate passwd /etc/tidegate/passwords ann && tidegate reload";
    assert!(entry.remedy().to_string().ends_with(command), "{}", entry.remedy());
}

#[test]
fn the_remedy_for_a_denial_names_the_path_of_the_acl() {
    let mut refusals = Refusals::default();
    refusals.set_files(None, Some("/etc/tidegate/acl".into()));
    for cause in [Cause::PublishDenied, Cause::SubscribeDenied, Cause::WillDenied, Cause::WillDropped] {
        let hint = refusals.note(cause, pump(), "plant/1", 1, at(0)).unwrap().entry.remedy().to_string();
        assert!(hint.to_lowercase().contains("edit /etc/tidegate/acl"), "{hint}");
    }
}

#[test]
fn each_cause_makes_sentences_whatever_is_known() {
    let nobody = Who::default();
    let hostile = Who { client: Some("{user}\n'; reboot #"), user: Some("{who}\u{1b}["), address: None };
    for cause in Cause::ALL {
        for who in [nobody, pump(), hostile] {
            let mut refusals = Refusals::default();
            let entry = refusals.note(*cause, who, "{detail}", 1, at(0)).unwrap().entry;
            let text = format!("{} {}", entry.text(), entry.remedy());
            assert!(!text.contains(char::is_control) && !text.contains("  "), "{text}");
            assert!(!text.contains("{who}?[ ") || who == hostile, "{text}");
        }
    }
}

#[test]
fn the_entry_that_was_not_seen_for_longest_makes_room() {
    let mut refusals = Refusals::default();
    for client in 0..ENTRIES_MAX as u64 + 10 {
        refusals.note(Cause::Nobody, pump(), "", 1, at(client));
        let client_id = client.to_string();
        refusals.note(Cause::Nobody, Who { client: Some(&client_id), ..Who::default() }, "", 1, at(client));
    }
    let entries = refusals.entries();
    assert_eq!(entries.len(), ENTRIES_MAX);
    assert!(entries.iter().any(|entry| &*entry.client == "pump-3"));
    assert!(!entries.iter().any(|entry| &*entry.client == "5"));
    assert!(entries.windows(2).all(|pair| pair[0].last >= pair[1].last));
}

#[test]
fn a_crowd_does_not_fill_the_log_and_what_was_left_out_is_counted() {
    let mut refusals = Refusals::default();
    let mut note = |client: u32, second| {
        let client = client.to_string();
        let who = Who { client: Some(&client), ..Who::default() };
        refusals.note(Cause::Nobody, who, "", 1, at(second)).map(|line| line.left_out)
    };
    let lines = (0..100).filter_map(|client| note(client, 1)).count();
    assert_eq!(lines, LINES_PER_MINUTE_MAX as usize);
    assert_eq!(note(99, 61), Some(70), "it was not told yet");
}

#[test]
fn a_few_things_that_are_refused_are_named_and_each_is_told_once() {
    let mut refusals = Refusals::default();
    let topics = ["a", "b", "a", "c", "d", "e", "d"];
    let lines = topics.map(|topic| refusals.note(Cause::PublishDenied, pump(), topic, 1, at(0)).is_some());
    assert_eq!(lines, [true, true, false, true, false, false, false]);
    assert_eq!(refusals.entries()[0].detail(), "b; a; d");
    let ports = ["MQTT", "HTTP", "MQTT"];
    let lines = ports.map(|spoken| refusals.note(Cause::PlainOnTls, pump(), spoken, 1, at(1)).is_some());
    assert_eq!(lines, [true, true, false]);
    assert!(refusals.entries()[0].text().contains("speaks MQTT without TLS"));
    let long = "x".repeat(5000);
    refusals.note(Cause::PublishDenied, pump(), &long, 1, at(2));
    assert!(refusals.entries()[0].detail().len() <= DETAIL_BYTES_MAX + 4);
}

#[test]
fn a_second_fault_is_told_however_long_the_first_one_took() {
    let mut refusals = Refusals::default();
    let faults =
        ["jobs", "rates", "jobs", "orders", "bills"].map(|name| format!("{name}: {}", "x".repeat(90)));
    let lines = faults.map(|fault| refusals.note(Cause::StompError, pump(), &fault, 1, at(0)).is_some());
    assert_eq!(lines, [true, true, true, false, false], "some lines, not one for each try");
}

#[test]
fn an_address_of_version_4_is_the_same_in_the_clothes_of_version_6() {
    let mut refusals = Refusals::default();
    let mapped = Who { address: "::ffff:192.168.1.63".parse().ok(), ..pump() };
    refusals.note(Cause::Nobody, pump(), "", 1, at(0));
    refusals.note(Cause::Nobody, mapped, "", 1, at(0));
    assert_eq!(refusals.entries()[0].count, 2);
}

#[test]
fn a_login_ends_the_rejections_that_kept_that_client_out_until_it_is_rejected_again() {
    let mut refusals = Refusals::default();
    let nameless = Who { address: pump().address, ..Who::default() };
    let rejected = [
        (Cause::WrongPassword, pump(), true),
        (Cause::TlsUntrusted, nameless, false),
        (Cause::PublishDenied, pump(), false),
        (Cause::WrongPassword, Who { client: Some("pump-4"), ..pump() }, false),
        (Cause::TlsUntrusted, Who { address: Some([192, 168, 1, 64].into()), ..nameless }, false),
        (Cause::WrongPassword, Who { user: Some("bob"), ..nameless }, false),
    ];
    for (cause, who, _) in rejected {
        refusals.note(cause, who, "", 1, at(0));
    }
    refusals.note_accepted(pump(), at(5));
    let ended: Vec<_> = refusals.entries.iter().map(|entry| entry.ended).collect();
    assert_eq!(ended, rejected.map(|(.., ends)| ends.then_some(at(5).wall)));
    refusals.note(Cause::WrongPassword, pump(), "", 1, at(9));
    assert_eq!(refusals.entries[0].ended, None);
}

#[test]
fn a_client_without_an_identifier_is_recognized_only_by_its_address_and_its_user() {
    let script = Who { client: None, user: Some("ann"), ..pump() };
    let anonymous = Who { user: None, ..script };
    for (rejected, accepted, is_resolved, change) in [
        (script, script, true, None),
        (script, Who { client: Some("panel"), ..script }, false, Some(Change::LoginFromAddress)),
        (script, Who { user: Some("bob"), ..script }, false, None),
        (anonymous, script, false, Some(Change::LoginFromAddress)),
        (anonymous, Who { address: None, ..script }, false, None),
    ] {
        let mut refusals = Refusals::default();
        refusals.note(Cause::Token, rejected, "", 1, at(0));
        refusals.note_accepted(accepted, at(5));
        let entry = &refusals.entries[0];
        assert_eq!((entry.ended.is_some(), entry.change), (is_resolved, change), "{rejected:?} {accepted:?}");
    }
}

#[test]
fn a_denied_topic_is_known_whatever_its_sentence_says() {
    let mut refusals = Refusals::default();
    let denial = Rejection::new(Cause::ReadDenied, pump(), "a, b, which stops the queue c, d");
    let entry = refusals.record(Rejection { topic: Some("a, b"), ..denial }, at(0)).unwrap().entry;
    assert!(entry.remedy().to_string().ends_with("read 'a, b'"), "{}", entry.remedy());

    refusals.note_new_acl(|_, topic| topic != "a, b", at(1));
    assert_eq!(refusals.entries()[0].ended, None);
    refusals.note_new_acl(|_, topic| topic == "a, b", at(2));
    assert_eq!(refusals.entries()[0].ended, Some(at(2).wall));
}
