//! The bundle for whoever is to help: what it holds, and what it never does.

use std::fs::Permissions;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::harness::{Ca, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, free_port, program};

/// There is one of these in every place where a configuration can hold a secret, in a message, and in a
/// login.
const SECRETS: [&str; 8] = [
    "secret-of-the-bridge",
    "secret-of-the-proxy",
    "secret-in-a-comment",
    "secret-in-the-file",
    "secret-in-the-proxy-file",
    "secret-for-all-the-tokens-that-are-signed",
    "secret-of-ann",
    "secret-that-is-wrong",
];
const PAYLOAD: &str = "what a message says is nobody's business";

/// The configuration of a gateway whose secrets lie in `folder`.
fn config(folder: &Path) -> String {
    let write = |name: &str, text: &str| {
        let file = folder.join(name);
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        file.display().to_string()
    };
    let (cert, key) = Ca::new("authority").sign("gateway", folder);
    let bridge = |name: &str, scheme: &str, rest: &str| {
        let port = free_port();
        format!(
            "[[bridge]]\nname = '{name}'\nurl = '{scheme}://127.0.0.1:{port}'\nclient_id = 'g-{name}'\n{rest}\nout = [{{ filter = 'up/#' }}]\n"
        )
    };
    let proxy = "proxy = 'socks5://127.0.0.1:9'\nproxy_username = 'p'";
    let first = format!(
        "username = 'up'\npassword = 'secret-of-the-bridge'\n{proxy}\nproxy_password = 'secret-of-the-proxy'"
    );
    let second = format!(
        "username = 'up'\npassword_file = '{}'\ncert_file = '{}'\nkey_file = '{}'\n{proxy}\nproxy_password_file = '{}'",
        write("bridge.password", "secret-in-the-file\n"),
        cert.display(),
        key.display(),
        write("proxy.password", "secret-in-the-proxy-file\n"),
    );
    let tokens = write("tokens", "secret-for-all-the-tokens-that-are-signed");
    [
        "# password = \"secret-in-a-comment\"\n".to_owned(),
        bridge("one", "mqtt", &first),
        bridge("two", "mqtts", &second),
        format!("[access]\npassword_file = '{}'\n", folder.join("users").display()),
        format!("[jwt]\nalgorithm = 'HS256'\nkey_file = '{tokens}'\n"),
    ]
    .concat()
}

fn set_password(folder: &Path) {
    let mut command = Command::new(program());
    command.arg("passwd").arg(folder.join("users")).arg("ann").stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"secret-of-ann\n").unwrap();
    assert!(child.wait().unwrap().success());
}

/// What `GET /api/v1/PATH` gives.
fn over_http(gateway: &Gateway, path: &str) -> Vec<u8> {
    // The socket comes a moment after the gateway serves its devices.
    gateway.status();
    let mut stream = UnixStream::connect(gateway.folder().join("data/admin.sock")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET /api/v1/{path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let start = answer.windows(4).position(|end| end == b"\r\n\r\n").unwrap() + 4;
    assert!(answer.starts_with(b"HTTP/1.0 200"), "{:?}", String::from_utf8_lossy(&answer[..start]));
    answer.split_off(start)
}

/// Everything in a bundle, as one text.
fn unpacked(file: &Path) -> String {
    let output = Command::new("tar").arg("-xzOf").arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_bundle_has_what_helps_and_no_payload_password_or_key() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    set_password(folder);
    let gateway = GatewayOptions::new().config(&config(folder)).start();
    gateway.await_failed_link("one");
    assert!(
        Login::fresh(Version::V5, "pump-3")
            .user("ann", "secret-that-is-wrong")
            .open(gateway.address())
            .is_err()
    );
    let mut device =
        Login::fresh(Version::V5, "pump-4").user("ann", "secret-of-ann").open(gateway.address()).unwrap();
    assert!(device.publish(&Message::new("up/pump", PAYLOAD, 1)).unwrap() < 0x80);

    let bundle = folder.join("support.tar.gz");
    let told = gateway.run(&["support", &bundle.display().to_string()]);
    assert!(told.status.success() && told.output.contains("overview.json"), "{}", told.output);
    assert!(told.output.contains("but no payloads, passwords or"), "{}", told.output);
    assert!(std::fs::metadata(&bundle).unwrap().len() < 2_000_000);
    let text = unpacked(&bundle);
    for part in [
        "pump-3 at 127.0.0.1 is rejected",
        "Bridge one has been offline",
        "password = \"***\"",
        "MemTotal",
        "tidegate 0.",
    ] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    let users = std::fs::read_to_string(folder.join("users")).unwrap();
    let key = std::fs::read_to_string(folder.join("gateway.key")).unwrap();
    let files = users.lines().filter_map(|line| Some(line.split_once(':')?.1)).chain(key.lines());
    for secret in SECRETS.into_iter().chain([PAYLOAD]).chain(files) {
        assert!(!text.contains(secret), "{secret}");
    }
    // Those who have no shell get the same over HTTP.
    let other = folder.join("over-http.tar.gz");
    std::fs::write(&other, over_http(&gateway, "support")).unwrap();
    let got = unpacked(&other);
    assert!(got.contains("pump-3 at 127.0.0.1 is rejected") && got.contains("password = \"***\""), "{got}");
    assert!(!SECRETS.iter().any(|secret| got.contains(secret)), "{got}");
    gateway.await_line(&[" INFO ", ") has downloaded a support bundle"]);

    let again = gateway.run(&["support", &bundle.display().to_string()]);
    assert!(!again.status.success() && again.output.contains("exists"), "{}", again.output);
}

#[test]
fn the_configuration_is_shown_over_http_with_every_default_and_without_secrets() {
    let folder = tempfile::tempdir().unwrap();
    set_password(folder.path());
    let flag = "bridge.one.proxy_password=secret-in-a-flag";
    let gateway = GatewayOptions::new().config(&config(folder.path())).set(flag).start();
    let shown = String::from_utf8(over_http(&gateway, "config")).unwrap();
    let document: toml_edit::DocumentMut = shown.parse().unwrap_or_else(|error| panic!("{error}\n{shown}"));
    let bridge = &document["bridge"][0];
    let keys = ["name", "password", "proxy_password"].map(|key| bridge[key].as_str());
    assert_eq!(keys, [Some("one"), Some("***"), Some("***")]);
    // What the program was started with is there too.
    let port = format!("url = \"mqtt://127.0.0.1:{}\"", gateway.address().port());
    assert!(shown.contains(&port) && shown.contains("receive_max = "), "{shown}");
    assert!(!SECRETS.iter().chain([&"secret-in-a-flag"]).any(|secret| shown.contains(secret)), "{shown}");
}

#[test]
fn a_gateway_that_does_not_start_has_a_bundle_too_and_its_mistake_shows_no_password() {
    let folder = tempfile::tempdir().unwrap();
    let gateway = GatewayOptions::new().prepare();
    let wrong = "[[bridge]]\nname = 'up'\nurl = 'mqtt://ann:secret-of-ann@host:port'\n";
    std::fs::write(gateway.folder().join("tidegate.toml"), wrong).unwrap();
    let bundle = folder.path().join("support.tar.gz");
    let told = gateway.run(&["support", &bundle.display().to_string()]);
    assert!(told.status.success(), "{}", told.output);
    let text = unpacked(&bundle);
    assert!(text.contains("NOT OK") || text.contains("bridge.up"), "{text}");
    assert!(!text.contains("secret-of-ann"), "{text}");
}

/// A STOMP broker that refuses each message with `error`, which gets the CONNECT and the SEND frame.
fn quoting_broker(error: fn(&str, &str) -> String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let serve = move |mut stream: TcpStream| -> Option<()> {
        let mut frames = BufReader::new(stream.try_clone().ok()?).split(0);
        let login = String::from_utf8(frames.next()?.ok()?).ok()?;
        stream.write_all(b"CONNECTED\nversion:1.2\n\n\0").ok()?;
        let send = String::from_utf8(frames.next()?.ok()?).ok()?;
        write!(stream, "ERROR\nmessage:refused\n\n{}\0", error(&login, &send)).ok()?;
        frames.next().map(drop)
    };
    std::thread::spawn(move || listener.incoming().flatten().take(100).filter_map(serve).count());
    port
}

#[test]
fn a_token_as_user_name_and_a_payload_that_a_central_broker_quotes_are_shown_nowhere() {
    const TOKEN: &str = "token-0123456789";
    let ports = [
        quoting_broker(|_, send| format!("this frame:\n-----\n{send}\n-----")),
        quoting_broker(|_, send| format!("no JSON: {}", send.split_once("\n\n").unwrap().1)),
        quoting_broker(|login, _| format!("not for {login}")),
    ];
    let empty = tempfile::NamedTempFile::new().unwrap();
    let bridge = |(n, port): (usize, &u16)| {
        let password = if n == 1 { String::new() } else { format!("password_file = {:?}", empty.path()) };
        format!(
            "[[bridge]]\nname = 'b{n}'\nurl = 'stomp://127.0.0.1:{port}'\nclient_id = 'g{n}'\n{password}\n\
             username = '{TOKEN}'\nout = [{{ filter = 'up/#', remote_prefix = '/queue/' }}]\n"
        )
    };
    let gateway =
        GatewayOptions::new().config(&ports.iter().enumerate().map(bridge).collect::<String>()).start();
    let mut device = Login::fresh(Version::V5, "lock").open(gateway.address()).unwrap();
    device.publish(&Message::new("up/code", PAYLOAD, 1)).unwrap();
    for said in ["this frame: ----- SEND …", "no JSON: ***", "login:***"] {
        gateway.await_line(&[said]);
    }
    let bundle = gateway.folder().join("support.tar.gz");
    assert!(gateway.run(&["support", &bundle.display().to_string()]).status.success());
    let paths = ["/health", "/status", "/api/v1/overview", "/api/v1/bridges/b0", "/api/v1/config"];
    for text in paths.map(|path| gateway.get(path).1).into_iter().chain([unpacked(&bundle), gateway.log()]) {
        assert!(!text.contains(TOKEN) && !text.contains(&PAYLOAD[..12]), "{text}");
    }
}

#[test]
fn the_status_in_the_bundle_is_whole_with_many_clients() {
    let gateway = GatewayOptions::new().config("[store]\n").start();
    // Long names make it as large as many more clients do.
    let login = |n: u32| Login::fresh(Version::V5, &format!("{n:0900}"));
    let _clients: Vec<_> = (0..200).map(|n| login(n).open(gateway.address()).unwrap()).collect();
    let bundle = gateway.folder().join("support.tar.gz");
    assert!(gateway.run(&["support", &bundle.display().to_string()]).status.success());
    let tar =
        Command::new("tar").arg("-xzOf").arg(bundle).arg("tidegate-support/status.json").output().unwrap();
    let status: serde_json::Value = serde_json::from_slice(&tar.stdout).unwrap();
    assert!(tar.stdout.len() > 200_000 && status["queues"].as_array().unwrap().len() >= 200);
}

#[test]
fn a_token_that_looks_like_json_leaves_the_status_valid() {
    let bridge = |user: &str| {
        let port = free_port();
        format!(
            "[[bridge]]\nname = 'b{port}'\nurl = 'mqtt://127.0.0.1:{port}'\nclient_id = 'g{port}'\n\
             username = '{user}'\nout = [{{ filter = 'up/#' }}]\n"
        )
    };
    let gateway = GatewayOptions::new().config(&["queues", "true", "false"].map(bridge).concat()).start();
    gateway.status();
    let bundle = gateway.folder().join("support.tar.gz");
    assert!(gateway.run(&["support", &bundle.display().to_string()]).status.success());
    let tar =
        Command::new("tar").arg("-xzOf").arg(bundle).arg("tidegate-support/status.json").output().unwrap();
    let status: serde_json::Value = serde_json::from_slice(&tar.stdout).unwrap();
    assert!(status["queues"].is_array(), "{status}");
}
