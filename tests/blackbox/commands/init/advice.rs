//! Advice works when it is pasted: no command needs a `--config` that the advice does not show.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use super::{init, said};
use crate::broker::access::Place;
use crate::harness::{
    Filter, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, Will, eventually, free_port, program,
};
use crate::interop::tools;
use crate::stomp::client::Stomp;

/// The sources of everything that gives advice about a gateway that is set up.
const SOURCES: [&str; 9] =
    ["access", "admin", "broker", "cli/remote", "driver", "model", "net", "settings", "store"];
/// Commands that need more than one gateway's folder. Each has tests of its own, and is only parsed here.
const PARSED_ONLY: [&str; 8] =
    ["bridge test", "fleet", "import-mosquitto", "init", "run", "store forget", "store restore", "watch"];

/// Runs a line in a shell of a machine on which `gateway` has the default data folder.
fn paste(gateway: &Gateway, line: &str) -> Output {
    let script = format!("tidegate() {{ \"$0\" \"$@\"; }}\necho secret | {{\n{line}\n}}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).arg(program()).env("STATE_DIRECTORY", gateway.folder().join("data"));
    shell.current_dir(gateway.folder()).output().unwrap()
}

/// The command of `tidegate why CLIENT` that begins with `start`, as one would mark it with the mouse.
fn advised(gateway: &Gateway, client: &str, start: &str) -> String {
    eventually(start, PATIENCE, || {
        let told = said(&paste(gateway, &format!("tidegate why {client}")));
        let rest = &told[told.find(start).ok_or_else(|| told.clone())?..];
        let last = rest.lines().position(|line| !line.ends_with('\\')).unwrap();
        Ok(rest.lines().take(last + 1).collect::<Vec<_>>().join("\n"))
    })
}

#[test]
fn the_advised_passwd_lets_the_device_in() {
    let gateway = Place::new().users_stored_with(&["ann"], &[]).start();
    let login = Login::fresh(Version::V5, "boiler").user("the boiler", "secret");
    assert!(login.open(gateway.address()).is_err());
    let line = advised(&gateway, "boiler", "tidegate passwd");
    let done = paste(&gateway, &line);
    assert!(done.status.success(), "{line}\n{}", said(&done));
    login.open(gateway.address()).unwrap();
}

#[test]
fn the_advised_acl_explain_asks_about_what_was_denied() {
    let gateway = Place::new().rules("allow all plant/#\ndeny write alarm/#\n").start();
    let login = |id: &str| Login::fresh(Version::V5, id);
    let long = format!("tele/{}/it's, hot", "x".repeat(40));
    login("a").open(gateway.address()).unwrap().publish(&Message::new(&long, "1", 1)).unwrap();
    login("b").open(gateway.address()).unwrap().publish(&Message::new("alarm/1", "1", 1)).unwrap();
    assert!(
        login("c").open(gateway.address()).unwrap().subscribe_all(None, &[Filter::new("cmnd/#", 1)]).is_ok()
    );
    assert!(login("d").will(Will::new("lwt, d", "0", 1)).open(gateway.address()).is_err());
    for (client, topic) in [("a", &*long), ("b", "alarm/1"), ("c", "cmnd/#"), ("d", "lwt, d")] {
        let line = advised(&gateway, client, "tidegate acl explain");
        let done = paste(&gateway, &line);
        let answer = String::from_utf8_lossy(&done.stdout);
        let verdict = answer.lines().next().unwrap_or_default();
        assert!(
            verdict.starts_with("denied: an anonymous") && verdict.ends_with(topic),
            "{line}\n{}",
            said(&done)
        );
    }
}

#[test]
fn a_user_name_is_never_offered_as_a_command() {
    let gateway = Place::new().users_stored_with(&["ann"], &[]).start();
    let login = Login::fresh(Version::V5, "boiler").user("x: tidegate why;id #", "secret");
    assert!(login.open(gateway.address()).is_err());
    assert!(advised(&gateway, "boiler", "tidegate passwd").contains("USER"));
    for command in ["tidegate status", "tidegate status --all", "tidegate why boiler"] {
        let told = said(&paste(&gateway, command));
        assert!(!told.contains("\n  tidegate why;id"), "{told}");
    }
}

#[test]
fn a_quoted_argument_is_not_wrapped() {
    let command = r"tidegate session end 'it'\''s a, b' --yes";
    for columns in 20..60 {
        let lines = tidegate_model::text::wrap::hanging(&format!("To end it: {command}"), "  ", columns);
        assert!(
            lines.contains(r"'it'\''s a, b'") && lines.replace("\\\n  ", "").contains(command),
            "{lines}"
        );
    }
}

#[test]
fn another_users_gateway_does_not_choose_what_is_run_or_written() {
    let gateway = GatewayOptions::new().config("[store]\n").start();
    gateway.status();
    let is_asked =
        |command: &str| said(&paste(&gateway, command)).contains("running gateway's configuration");
    let acting = ["tidegate bridge test none --data-dir data", "tidegate cert device pump --data-dir data"];
    assert_eq!(acting.map(is_asked), [true; 2]);
    // Only root can give a file away.
    if std::os::unix::fs::chown(gateway.folder().join("data/admin.sock"), Some(65_534), None).is_ok() {
        assert_eq!(acting.map(is_asked), [false; 2]);
        assert!(is_asked("tidegate check"));
    }
}

#[test]
fn check_and_acl_explain_judge_what_the_gateway_runs_with() {
    let (options, folder) = Place::new().rules("allow all plant/#\n").options();
    let options = options.variable("TIDEGATE__ACCESS__DENIED_WILL", "drop");
    let gateway = options.set("limits.receive_max=7").start_in(folder);
    let config = gateway.folder().join("tidegate.toml");
    let explained = paste(&gateway, "tidegate acl explain - plug write tele/plug");
    let which = format!("reading the running gateway's configuration, {}", config.display());
    assert!(explained.status.code() == Some(1) && said(&explained).contains(&which), "{}", said(&explained));
    let checked = said(&paste(&gateway, "tidegate check"));
    assert!(checked.contains("receive_max = 7") && checked.contains("denied_will = \"drop\""), "{checked}");
    fs::write(&config, "nonsense = 1\n").unwrap();
    assert_eq!(paste(&gateway, "tidegate check").status.code(), Some(2));
    assert!(paste(&gateway, "tidegate store stats").status.success(), "it reads no file");
}

#[test]
fn without_a_gateway_on_the_default_folder_the_installed_configuration_counts() {
    let Some(mut apart) = tools::apart() else { return };
    let gateway = Gateway::start();
    let folder = gateway.folder();
    fs::create_dir_all(folder.join("etc/tidegate")).unwrap();
    let config = format!("store.data_dir = '{}/data'\naccess.acl_file = 'acl'\n", folder.display());
    fs::write(folder.join("etc/tidegate/tidegate.toml"), config).unwrap();
    fs::write(folder.join("etc/tidegate/acl"), "allow all plant/#\n").unwrap();
    let script = "mount --bind etc /etc; exec 2>&1
        for command in 'acl explain - c write a' 'acl explain - c write a --data-dir other' 'session list'; do
            $0 $command; echo \"exit $?\"
        done
        mkdir -p other; touch other/tidegate.db; $0 session list || echo exit offline";
    apart.args(["sh", "-c", script]).arg(program()).env("STATE_DIRECTORY", folder.join("other"));
    let told = said(&apart.current_dir(folder).output().unwrap());
    let codes: Vec<_> = told.lines().filter_map(|line| line.strip_prefix("exit ")).collect();
    assert_eq!(codes, ["1", "1", "0", "offline"], "{told}");
    assert_eq!(told.matches("reading the installed configuration").count(), 3, "{told}");
}

/// The product code below `path`, without comments, and with continued strings joined.
fn code(path: &Path) -> String {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name.starts_with("test") {
        return String::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| code(&entry.unwrap().path())).collect();
    }
    let text = if name.ends_with(".rs") { fs::read_to_string(path).unwrap() } else { String::new() };
    let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines().map(str::trim_start);
    let lines = lines.filter(|line| !line.starts_with("//"));
    lines.map(|line| line.strip_suffix('\\').map_or_else(|| format!("{line}\n"), str::to_owned)).collect()
}

/// What the test's gateway has for an argument of a command.
fn value(command: &str, argument: &str) -> &'static str {
    match (command, argument) {
        (_, "amount") => "5MB",
        ("queue retry" | "bridge grant", _) => "dc",
        ("queue move", "queue") => "dead-letters",
        ("store backup", _) => "backup.db",
        ("passwd", "file") => "passwords",
        (_, "queue" | "to") => "orders",
        (_, "url") => "mqtt://127.0.0.1",
        (_, "user") => "pump",
        (_, "topic" | "filter") => "pump/level",
        _ => "old",
    }
}

/// The command at the start of `text`, which follows `tidegate `, with values for its placeholders.
fn command_in(text: &str) -> Option<String> {
    let clause = text.split(['"', '`', '\\', ')', ';', ',', '\n']).next()?.split(". ").next()?;
    // Keep the quotes that protect a `$` from the shell.
    let words = clause.trim_end_matches('.').split(' ');
    let mut words =
        words.map(|word| if word.contains('$') { word } else { word.trim_matches('\'') }).peekable();
    let program = tidegate_cli::command();
    let mut command = &program;
    let mut path = Vec::new();
    while let Some(below) = words.peek().and_then(|word| command.find_subcommand(word)) {
        command = below;
        path.extend(words.next());
    }
    let path = (!path.is_empty()).then(|| path.join(" "))?;
    let mut line = path.clone();
    let mut arguments = command.get_positionals();
    let is_placeholder = |word: &&str| word.starts_with(|c: char| c == '{' || c.is_ascii_uppercase());
    while let Some(word) = words.next() {
        if let Some(flag) = word.strip_prefix("--") {
            line += &format!(" {word}");
            line.extend(words.next_if(is_placeholder).map(|_| format!(" {}", value(&path, flag))));
        } else if let Some(argument) =
            arguments.next().filter(|it| it.is_required_set() || is_placeholder(&word))
        {
            line += " ";
            line += if is_placeholder(&word) { value(&path, argument.get_id().as_str()) } else { word };
        } else {
            break;
        }
    }
    // Prose may name a command without its arguments.
    line.extend(
        arguments
            .filter(|it| it.is_required_set())
            .map(|it| format!(" {}", value(&path, it.get_id().as_str()))),
    );
    Some(line)
}

/// The offline session `old`, a retained message, the queue `orders` with a message, and a dead letter from
/// the queue `origin`.
fn fill(gateway: &Gateway, origin: &str) {
    let mut old =
        Login::persistent(Version::V5, "old").user("pump", "secret").open(gateway.address()).unwrap();
    old.publish(&Message::retained("pump/level", "1", 1)).unwrap();
    old.disconnect().unwrap();
    let login = "CONNECT\naccept-version:1.2\nhost:x\nlogin:pump\npasscode:secret\n\n\0";
    let mut client = Stomp::with(gateway.stomp_address(), login);
    for queue in &["orders", origin] {
        client.put(queue, "x");
    }
    client.subscribe("s", origin, "client-individual");
    let message = client.message();
    client.send(format!("NACK\nid:{}\nrequeue:false\nreceipt:n\n\n\0", message.header("ack")));
    client.receipt("n");
}

#[test]
#[ignore = "slow"]
fn every_command_that_a_remedy_prints_runs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let code: String = SOURCES.iter().map(|folder| code(&root.join(folder))).collect();
    let code = code.replace("a tidegate store", "a store");
    let lines: BTreeSet<String> = code.split("tidegate ").skip(1).filter_map(command_in).collect();
    assert!(lines.len() >= 25, "the sources are read in a wrong way: {lines:?}");
    let folder = tempfile::tempdir().unwrap();
    let central = format!("mqtt://127.0.0.1:{}", free_port());
    let flags = ["--name", "a", "--listen", "mqtts://127.0.0.1:1", "--user", "pump", "--no-test"];
    let done = init(
        folder.path(),
        &[&flags[..], &["--upstream", &central, "--upstream-user", "none", "--budget", "20"]].concat(),
        "secret\n",
    );
    assert!(done.status.success(), "{}", said(&done));
    let config =
        fs::read_to_string(folder.path().join("tidegate.toml")).unwrap().replace("\"datacenter\"", "\"dc\"");
    let web_ui = format!("admin.http=127.0.0.1:{}", free_port());
    let gateway = GatewayOptions::new().config(&config).set(&web_ui).start_in(folder);
    let mut failures = String::new();
    for (number, line) in lines.iter().enumerate() {
        eprintln!("tidegate {line}");
        let words = std::iter::once("tidegate").chain(line.split(' '));
        if let Some(error) =
            tidegate_cli::command().try_get_matches_from(words).err().filter(|it| it.use_stderr())
        {
            failures += &format!("tidegate {line}\n{error}\n");
        } else if !PARSED_ONLY.iter().any(|other| line.starts_with(other)) {
            fill(&gateway, &format!("bad-{number}"));
            let done = paste(&gateway, &format!("tidegate {line}"));
            if !done.status.success() {
                failures += &format!("tidegate {line}\n{}\n", said(&done));
            }
        }
    }
    assert!(failures.is_empty(), "{failures}");
}
