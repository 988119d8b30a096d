//! `tidegate check` and its neighbours, for people who come from other brokers.

use std::fs;
use std::process::Command;

use crate::harness::{free_port, needs, program_word, run_program};

/// The exit code and what `check` says of these files, without the name of their folder.
fn checked(config: &str, acl: &str) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let hash = format!("$6${}${}==", "A".repeat(16), "A".repeat(86));
    for (name, text) in [("t.toml", config), ("acl", acl), ("passwords", &format!("pump-1:{hash}\n"))] {
        fs::write(path(name), text).unwrap();
    }
    let done =
        run_program(&["check", "--config", &path("t.toml"), "--data-dir", &path("data")], folder.path());
    (done.status.code(), done.output.replace(&path(""), ""))
}

fn bridge(scheme: &str, rule: &str) -> String {
    format!(
        "[[bridge]]\nname = 'dc'\nurl = '{scheme}://127.0.0.1:1'\nclient_id = 'g'\n[[bridge.out]]\n{rule}\n"
    )
}

#[test]
fn a_star_and_a_prefix_without_its_slash_get_a_warning_at_their_line() {
    for (config, warning) in [
        (bridge("mqtt", "filter = 'a/*'"), Some("t.toml:6: bridge[0].out[0].filter: * is not a wildcard")),
        (
            bridge("mqtt", "filter = 'a/#'\nremote_prefix = 'sites/17'"),
            Some("the topics are sites/17a/#; write \"sites/17/\""),
        ),
        (
            bridge("mqtt", "filter = 'a/#'\nlocal_prefix = 'up'"),
            Some("t.toml:7: bridge[0].out[0].local_prefix: "),
        ),
        ("[[topic_rule]]\nfilter = 'a.*'\n".to_owned(), Some("topic_rule[0].filter: * is not a wildcard")),
        (
            "[[queue_def]]\nname = 'q'\nbind = ['a/*']\n".to_owned(),
            Some("queue_def[0].bind: * is not a wildcard"),
        ),
        (bridge("mqtt", "filter = 'a/#'\nremote_prefix = 'site-'"), None),
        (bridge("mqtt", "filter = '/a/#'\nremote_prefix = 'site'"), None),
        (bridge("mqtt", "filter = ''\nlocal_prefix = 'a'\nremote_prefix = 'b'"), None),
        (bridge("nats", "filter = 'a/#'\nremote_prefix = 'x'"), None),
    ] {
        let (code, said) = checked(&config, "");
        let warns = said.contains("not a wildcard") || said.contains("does not end in /");
        assert!(code == Some(0) && warns == warning.is_some(), "{config}\n{said}");
        assert!(warning.is_none_or(|warning| said.contains(warning)), "{config}\n{said}");
    }
}

#[test]
fn an_acl_is_checked_against_the_password_file_and_for_mosquittos_format() {
    let config = "[access]\npassword_file = 'passwords'\nacl_file = 'acl'\n";
    let many: String = (0..8).map(|n| format!("allow all a user u{n}\n")).collect();
    for (acl, code, part) in [
        (
            "allow all a user pump-1\nallow all b user pump1\n",
            0,
            "acl:2: the rule is for user \"pump1\", who is not in the password file; did you mean \"pump-1\"?",
        ),
        ("group g pump-1 zoe\nallow all a group g\n", 0, "acl:2: the rule is for user \"zoe\""),
        ("deny everything listener lan\n", 2, "acl:1: no listener has name = \"lan\""),
        ("deny write a/*\n", 0, "acl:1: * is not a wildcard"),
        (
            "allow all /queue/orders\n",
            0,
            "acl:1: rules name topics, so \"/queue/orders\" does not match that STOMP destination; write $queue/orders",
        ),
        ("allow all /topic/a/#\n", 0, "STOMP destination; write a/#"),
        (&many, 0, "acl:6: 3 more of the same"),
        (
            "# old\nuser pump-1\ntopic readwrite a/#\n",
            2,
            "acl:2: this is an ACL in Mosquitto's format; convert it with: tidegate import-mosquitto",
        ),
    ] {
        let (ended, said) = checked(config, acl);
        assert!(ended == Some(code) && said.contains(part), "{acl}\n{said}");
    }
    let (_, said) = checked(config, "allow all a user pump-*\nallow all b user pump-1\n");
    assert!(!said.contains("the rule is for user"), "{said}");
    let only_mqtt = format!("{config}[[listener]]\nurl = 'mqtt://127.0.0.1:1'\n");
    let (_, said) = checked(&only_mqtt, "allow all /topic/qos0\nallow all $queue/orders\n");
    assert!(!said.contains("STOMP destination"), "{said}");
    let (code, said) = checked("# old\nlistener 1883\nallow_anonymous true\n", "");
    assert!(code == Some(2) && said.contains("t.toml:2: this is a Mosquitto configuration"), "{said}");
}

#[test]
fn a_command_without_a_configuration_says_so_and_names_the_installed_one() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let listen = format!("mqtt://127.0.0.1:{}", free_port());
    for command in ["check", "check --topic a", "acl explain ann c1 write a", "bridge where a"] {
        let words: Vec<&str> = command.split(' ').chain(["--data-dir", &data, "--listen", &listen]).collect();
        let said = run_program(&words, folder.path()).output;
        assert!(said.contains("the built-in defaults apply"), "{command}: {said}");
        assert!(said.contains("--config /etc/tidegate/tidegate.toml"), "{command}: {said}");
    }
}

#[test]
fn check_and_the_help_of_the_setup_commands_fit_80_by_24() {
    let Some(()) = needs::terminal() else { return };
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("t.toml");
    fs::write(&file, bridge("mqtt", "filter = 'a/*'\nremote_prefix = 'site'")).unwrap();
    let check = format!("check --config {} --data-dir {}", file.display(), folder.path().display());
    let helps = [
        "check",
        "passwd",
        "bridge",
        "bridge test",
        "bridge where",
        "acl",
        "acl explain",
        "cert server",
        "cert device",
    ];
    for command in
        helps.map(|command| format!("{command} --help")).into_iter().chain([check, "init -h".into()])
    {
        let line = format!("stty cols 80 rows 24; {} {command}", program_word());
        let done = Command::new("script").args(["-q", "-e", "-c", &line, "/dev/null"]).output().unwrap();
        let lines: Vec<String> = String::from_utf8_lossy(&done.stdout).lines().map(without_styles).collect();
        assert!(done.status.success() && lines.len() > 4, "{command}: {lines:?}");
        assert!(
            lines.len() <= 24 && lines.iter().all(|line| line.chars().count() <= 80),
            "{}",
            lines.join("\n")
        );
    }
}

fn without_styles(line: &str) -> String {
    let mut parts = line.trim_end().split('\u{1b}');
    let first = parts.next().unwrap_or_default();
    std::iter::once(first)
        .chain(parts.map(|part| part.split_once('m').map_or(part, |(_, text)| text)))
        .collect()
}

#[test]
fn a_duplicate_key_names_the_earlier_line_and_how_to_join_the_two() {
    for (config, line, remedy) in [
        (
            "[[bridge]]\nout = []\n[[bridge]]\nout = [\n{ filter = 'a' },\n]\n[[bridge.out]]\n[[bridge.out]]",
            7,
            "line 4 has out = [...]: write each of its entries as a table [[bridge.out]]",
        ),
        (
            "# é\nstore.data_dir = 'a'\n[store]",
            3,
            "line 2 has store.data_dir: put the keys of both below one",
        ),
        ("[store]\r\n[log]\r\n[ store ] # a", 3, "line 1 has it too: put the keys of both below one [store]"),
        ("[bridge]\n[[bridge]]", 2, "line 1 has it too: write both as [[bridge]]"),
        ("[[listener]]\n[listener]", 2, "line 1 has it too: write both as [[listener]]"),
        ("\n[[bridge.in]]\n[[bridge]]", 3, "[[bridge]] must come before its parts, such as that on line 2"),
        ("[[bridge]]\npack = {}\n[bridge.pack]", 3, "line 2 has pack = {...}: put the keys of both between"),
        (
            "[[bridge]]\nexclude = ['a']\nexclude = [\n'b']",
            3,
            "line 2 has exclude too: join the two in one list",
        ),
        ("[[bridge]]\npassword = 'secret'\n'password' = 'secret'", 3, "line 2 has password too: keep one"),
        ("[[bridge]]\nout = [{ qos = 1 },\n{ qos = 1, qos = 2 }]", 3, "line 3 has qos too: keep one"),
    ] {
        let (code, said) = checked(config, "");
        let expected = format!("t.toml:{line}: duplicate key; {remedy}");
        assert!(code == Some(2) && said.contains(&expected) && !said.contains("secret"), "{config}\n{said}");
    }
}

#[test]
fn topic_in_a_rule_is_answered_with_filter() {
    for section in ["bridge.out", "bridge.in", "topic_rule"] {
        let (_, said) = checked(&format!("[[bridge]]\n[[{section}]]\ntopic = 'a/#'"), "");
        assert!(said.contains("did you mean \"filter\"?"), "{said}");
    }
}

#[test]
fn a_small_memory_budget_is_answered_in_mebibytes_and_with_the_example_that_fits() {
    let (_, said) = checked("limits.memory_budget = '16MiB'", "");
    assert!(said.contains(" MiB of memory") && said.contains("config/examples/small.toml"), "{said}");
}

#[test]
fn a_command_of_another_program_is_answered_with_ours_for_the_same_purpose() {
    let folder = tempfile::tempdir().unwrap();
    for (typed, tip) in [
        ("version", "'tidegate --version'"),
        ("serve", "'tidegate run'"),
        ("devices", "'tidegate clients'"),
        ("users", "'tidegate passwd'"),
        ("subscriptions", "'tidegate why CLIENT'"),
        ("bridge list", "'tidegate status'"),
        ("bridge status datacenter", "'tidegate status'"),
        ("bridge retry datacenter", "'tidegate queue retry BRIDGE'"),
        ("bridge tset", "'test'"),
        ("statsu", "'status'"),
    ] {
        let done = run_program(&typed.split(' ').collect::<Vec<_>>(), folder.path());
        assert_eq!(done.status.code(), Some(2));
        assert!(done.output.contains(tip) && done.output.matches("tip:").count() == 1, "{}", done.output);
    }
}

#[test]
fn passwd_with_only_a_user_says_that_the_file_comes_first() {
    let folder = tempfile::tempdir().unwrap();
    let said = |arguments: &[&str]| run_program(arguments, folder.path()).output;
    assert!(said(&["passwd", "pump-1"]).contains(": tidegate passwd FILE pump-1\n"));
    assert!(said(&["passwd", "-D", "pump-1"]).contains(": tidegate passwd FILE pump-1 -D\n"));
    assert!(!said(&["passwd", "/etc/passwords"]).contains("comes first"), "here the user is missing");
}
