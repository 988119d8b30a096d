//! Who may come in afterwards: never more than before.

use super::*;

fn files(text: &str) -> Memory {
    Memory::new(text)
        .file("passwd", include_str!("samples/passwd"))
        .file("other-passwd", include_str!("samples/other-passwd"))
        .file("acl", include_str!("samples/acl"))
}

/// URL of each listener, and whether it takes anonymous clients.
fn doors(text: &str) -> (ConvertedConfig, Vec<(String, bool)>) {
    let import = files(text).import(ImportTarget::Folder).unwrap();
    let loaded = checked(&import).unwrap_or_else(|error| panic!("{error}\n{}", import.config));
    let doors = loaded.settings.listeners.iter().map(|listener| (listener.url.clone(), listener.anonymous));
    (import, doors.collect())
}

#[test]
fn a_listener_takes_anonymous_clients_exactly_where_it_did() {
    let tls = "certfile /c\nkeyfile /k\ncafile /a\nrequire_certificate true\n";
    let each = "per_listener_settings true\nlistener 1 127.0.0.1\nallow_anonymous true\nlistener 2\n";
    let default = "mqtt://localhost:1883";
    for (text, expected) in [
        ("", &[(default, true)][..]),
        ("password_file passwd", &[(default, true)]),
        ("allow_anonymous false\npassword_file passwd", &[(default, false)]),
        ("allow_anonymous true\nlistener 1", &[("mqtt://[::]:1", true)]),
        ("allow_anonymous true\nlistener 1\npassword_file passwd", &[("mqtt://[::]:1", true)]),
        ("listener 1\npassword_file passwd", &[("mqtt://[::]:1", false)]),
        (&format!("{each}password_file passwd"), &[("mqtt://127.0.0.1:1", true), ("mqtt://[::]:2", false)]),
        (
            &format!("{each}{tls}allow_anonymous true"),
            &[("mqtt://127.0.0.1:1", true), ("mqtts://[::]:2", true)],
        ),
        (
            &format!("{each}{tls}use_identity_as_username true"),
            &[("mqtt://127.0.0.1:1", true), ("mqtts://[::]:2", false)],
        ),
    ] {
        let (import, found) = doors(text);
        let expected: Vec<_> =
            expected.iter().map(|(url, anonymous)| ((*url).to_owned(), *anonymous)).collect();
        assert_eq!(found, expected, "{text}\n{}", import.config);
    }
}

#[test]
fn a_listener_that_would_let_nobody_in_or_whose_files_are_not_the_common_ones_is_left_out() {
    let open = "per_listener_settings true\nlistener 1 127.0.0.1\nallow_anonymous true\n";
    let users = "per_listener_settings true\nlistener 1 127.0.0.1\npassword_file passwd\n";
    for (text, why) in [
        (format!("{open}listener 2\nallow_anonymous false"), "no client could connect"),
        (format!("{open}listener 2\npassword_file missing"), "no such file"),
        (format!("{users}listener 2\npassword_file other-passwd"), "another password_file"),
        (format!("{users}listener 2"), "no client could connect"),
        (
            "allow_anonymous true\nlistener 1 127.0.0.1\nlistener 1 127.0.0.1".into(),
            "has its address already",
        ),
    ] {
        let (import, found) = doors(&text);
        assert_eq!(found.len(), 1, "{text}");
        let said = import.report.findings().iter().find(|finding| finding.text.contains("is left out: "));
        assert!(said.is_some_and(|finding| finding.text.contains(why)), "{text}\n{}", import.report);
    }
}

#[test]
fn where_no_listener_is_left_nobody_comes_in() {
    for text in [
        "listener 1883",
        "listener 1883\npassword_file missing",
        "allow_anonymous true\nlistener 70000",
        "allow_anonymous true\nplugin /usr/lib/mosquitto_dynamic_security.so\nlistener 1883",
        "allow_anonymous false",
    ] {
        let (import, found) = doors(text);
        assert_eq!(found, [("mqtt://localhost:1883".to_owned(), false)], "{text}");
        let passwords = import.files.iter().find(|file| file.name == "passwords").unwrap();
        assert!(passwords.content.lines().all(|line| line.starts_with('#')), "{text}");
        assert!(import.report.to_string().contains("tidegate passwd passwords USER"), "{}", import.report);
        // Without a folder there is no such file, and the broker does not start.
        let import = files(text).import(ImportTarget::Text).unwrap();
        assert!(checked(&import).unwrap_err().to_string().contains("passwords"), "{text}");
    }
}

#[test]
fn a_protection_without_a_counterpart_leaves_nobody_a_way_in() {
    let certificates = "listener 8883\ncertfile /c\nkeyfile /k\ncafile /a\nrequire_certificate true\n\
                        use_identity_as_username true";
    let lines = [
        "plugin /usr/lib/mosquitto_dynamic_security.so",
        "auth_plugin /go-auth.so",
        "global_plugin /any.so",
        "clientid_prefixes secure-",
        "allow_zero_length_clientid never",
    ];
    for listener in [certificates, "password_file passwd", "listener 1\npassword_file passwd", ""] {
        for (first, line) in lines.iter().flat_map(|line| [("", line), ("per_listener_settings true", line)])
        {
            let text = format!("{first}\n{listener}\n{line}\n");
            let import = files(&text).import(ImportTarget::Folder).unwrap();
            let (name, _) = line.split_once(' ').unwrap();
            assert!(
                import.report.causes(LineOutcome::Lost).any(|it| it.option == name),
                "{text}{}",
                import.report
            );
            let settings = checked(&import).unwrap().settings;
            assert!(
                matches!(&settings.listeners[..], [only] if !only.anonymous && only.tls.is_none()),
                "{text}"
            );
            let in_force = settings.access.password_file.unwrap();
            let users = import.files.iter().find(|file| in_force.ends_with(&file.name)).unwrap();
            assert!(users.content.lines().all(|line| line.starts_with('#')), "{text}");
        }
    }
    let (import, found) =
        doors("plugin /lib/mosquitto_message_timestamp.so\nlistener 1\nallow_anonymous true");
    assert_eq!((said(&import, "plugin").0, found[0].1), (LineOutcome::Dropped, true));
}

#[test]
fn user_names_are_trusted_only_where_mosquitto_checks_no_password() {
    for (login, is_trusted) in [("", true), ("password_file passwd", false)] {
        let import = files(&format!("listener 1\nallow_anonymous true\n{login}\nacl_file acl"));
        let import = import.import(ImportTarget::Folder).unwrap();
        assert_eq!(checked(&import).unwrap().settings.listeners[0].trusts_user_names, is_trusted);
        assert_eq!(
            import.report.to_string().contains("add a password_file"),
            is_trusted,
            "{}",
            import.report
        );
    }
}

#[test]
fn a_listener_without_an_acl_beside_one_with_an_acl_is_named_in_the_rules() {
    let (import, found) = doors(
        "per_listener_settings true\nlistener 1 127.0.0.1\nallow_anonymous true\nlistener 1 127.0.0.2\n\
         allow_anonymous true\nlistener 2\nallow_anonymous true\npassword_file passwd\nacl_file acl",
    );
    assert!(import.report.is_complete() && found.len() == 3, "{}", import.report);
    let rules = &import.files[1].content;
    assert!(rules.contains("\nallow everything listener 1\nallow everything listener 1-2\n"), "{rules}");
}

#[test]
fn the_default_listener_requires_a_client_id_if_the_file_says_so() {
    let import = files("allow_zero_length_clientid false\n").import(ImportTarget::Folder).unwrap();
    let listeners = checked(&import).unwrap().settings.listeners;
    assert!(matches!(&listeners[..], [only] if only.connect_rules.requires_client_id));
}

#[test]
fn user_names_that_become_client_ids_need_no_password_file() {
    let text = "listener 1883\nallow_anonymous true\nuse_username_as_clientid true\n";
    let listeners = checked(&files(text).import(ImportTarget::Folder).unwrap()).unwrap().settings.listeners;
    assert!(listeners[0].connect_rules.has_user_as_client_id && listeners[0].trusts_user_names);
}

#[test]
fn a_deny_that_mosquitto_never_reaches_is_imported_as_a_comment() {
    let acl = "topic read plant/#\npattern deny +/secret\nuser ann\ntopic deny #\n";
    let conf = Memory::new("listener 1 127.0.0.1\nallow_anonymous true\nacl_file acl").file("acl", acl);
    let import = conf.import(ImportTarget::Folder).unwrap();
    checked(&import).unwrap();
    let written = &import.files.iter().find(|file| file.name == "acl").unwrap().content;
    assert!(written.contains("as in Mosquitto: deny read,write \"+/secret\""), "{written}");
    assert!(written.contains("\ndeny read,write \"#\" user \"ann\""), "{written}");
}

#[test]
fn allow_anonymous_true_is_the_consent_for_clients_of_a_proxy() {
    for option in ["protocol websockets", "enable_proxy_protocol 2"] {
        let (_, loaded) = imported(&format!("allow_anonymous true\nlistener 1 127.0.0.1\n{option}"));
        let listener = &loaded.settings.listeners[0];
        assert!(listener.anonymous && !listener.is_anonymous_local, "{option}");
    }
}

#[test]
fn a_plugins_file_that_a_later_one_replaces_is_warned_of() {
    for (plugin, file, warns) in [("acl", "other", true), ("password", "other", true), ("acl", "same", false)]
    {
        let text = format!(
            "global_plugin mosquitto_{plugin}_file.so\nlistener 1\nplugin_opt_{plugin}_file same\n\
             listener 2\nplugin_opt_{plugin}_file {file}\n"
        );
        let files = Memory::new(&text).file("same", "").file("other", "");
        let report = files.import(ImportTarget::Folder).unwrap().report;
        for text in [report.to_string(), report.warnings().join("\n")] {
            let warning = text.lines().find(|line| line.contains("mosquitto.conf:5 replaces it"));
            assert_eq!(
                warning.map(|line| line.contains("mosquitto.conf:3: ")),
                warns.then_some(true),
                "{text}"
            );
        }
    }
}

#[test]
fn each_user_whom_a_pattern_skips_is_named() {
    let (_, hash) = include_str!("samples/passwd").lines().next().unwrap().split_once(':').unwrap();
    let files = Memory::new("listener 1\npassword_file passwd\nacl_file acl\n")
        .file("passwd", &format!("hall/1:{hash}\nyard:{hash}\nhall/2:{hash}\n"))
        .file("acl", "user yard\ntopic read #\n\npattern write %u/#\n");
    let import = files.import(ImportTarget::Folder).unwrap();
    let report = import.report.to_string();
    for user in ["hall/1", "hall/2"] {
        assert!(report.contains(&format!("acl:4: pattern: the rule skips the user \"{user}\"")), "{report}");
    }
    assert!(!report.contains("yard"), "{report}");
}
