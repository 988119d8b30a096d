//! The scripts of the Home Assistant app and of the Debian package, with their paths moved below a temporary
//! folder.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{
    Ca, Client, Disk, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port, needs,
    program, write_script,
};

/// A file of the repository, with the folders `moved` below `root`.
fn shipped(name: &str, root: &Path, moved: &[&str]) -> String {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).unwrap();
    moved.iter().fold(text, |text, folder| text.replace(folder, &format!("{}{folder}", root.display())))
}

/// A process that ends with the test.
struct App(Child);

impl App {
    /// Stops it cleanly, as the Supervisor does.
    fn stop(mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for App {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// As [`lay_app`], and returns what starts the app and logs in.
fn install_app(root: &Path, supervisor: &str) -> Option<impl Fn() -> (App, Client) + use<>> {
    let address = ([127, 0, 0, 1], free_port()).into();
    let spawn = lay_app(root, supervisor, address)?;
    Some(move || {
        let app = spawn();
        let open = || app_login().open(address).map_err(|error| error.to_string());
        (app, eventually("the app", PATIENCE, open))
    })
}

fn app_login() -> Login {
    Login::fresh(Version::V5, "ha").user("ha", "secret")
}

/// Lays the Home Assistant app below `root`, with its Supervisor at `supervisor`. Returns what spawns it.
/// `None`: a tool of the base image is missing.
fn lay_app(root: &Path, supervisor: &str, address: SocketAddr) -> Option<impl Fn() -> App + use<>> {
    needs::peer(|| needs::program("jq").and(needs::program("curl")))?;
    let root = root.to_owned();
    for part in &["data", "bin", "etc/tidegate"] {
        fs::create_dir_all(root.join(part)).unwrap();
    }
    let moved =
        |name: &str| shipped(&format!("config/home-assistant/{name}"), &root, &["/data", "/etc/tidegate"]);
    let config = moved("tidegate.toml").replace("0.0.0.0:1883", &address.to_string());
    assert!(config.contains(&format!("data_dir = \"{}/data\"", root.display())), "{config}");
    fs::write(root.join("etc/tidegate/tidegate.toml"), config).unwrap();
    let script = moved("run.sh").replace("http://supervisor/", &format!("http://{supervisor}/"));
    fs::write(root.join("run.sh"), script).unwrap();
    fs::write(root.join("data/options.json"), r#"{"logins": [{"username": "ha", "password": "secret"}]}"#)
        .unwrap();
    symlink(program(), root.join("bin/tidegate")).unwrap();
    write_script(&root.join("bin/with-contenv"), "#!/bin/sh\nSUPERVISOR_TOKEN=token exec \"$@\"\n");
    Some(move || {
        let mut run = Command::new("bash");
        run.arg(root.join("run.sh")).env_clear().env("PATH", format!("{}/bin:/usr/bin:/bin", root.display()));
        // An emulator finds its libraries by these.
        run.envs(std::env::vars().filter(|(name, _)| name.starts_with("QEMU_")));
        App(run.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    })
}

/// Answers one request to the Supervisor. Returns its first line and its body.
fn answer(supervisor: &TcpListener, status: u16) -> (String, Vec<u8>) {
    let (mut stream, _) = supervisor.accept().unwrap();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let head: Vec<_> =
        (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    assert!(head.iter().any(|line| line == "Authorization: Bearer token"), "{head:?}");
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).unwrap();
    write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").unwrap();
    (head[0].clone(), body)
}

#[test]
fn the_home_assistant_app_provides_the_mqtt_service_with_a_login_that_stays() {
    let folder = tempfile::tempdir().unwrap();
    let supervisor = TcpListener::bind("127.0.0.1:0").unwrap();
    let Some(start) = install_app(folder.path(), &supervisor.local_addr().unwrap().to_string()) else {
        return;
    };
    // At first there is no entry to delete.
    let requests = std::thread::spawn(move || [400, 200, 200, 200].map(|status| answer(&supervisor, status)));
    drop(start());
    let (app, client) = start();
    eventually("the requests", PATIENCE, || requests.is_finished().then_some(()).ok_or_else(String::new));
    let [(delete, _), first, _, second] = requests.join().unwrap();
    assert_eq!([&*delete, &*first.0], ["DELETE /services/mqtt HTTP/1.1", "POST /services/mqtt HTTP/1.1"]);
    assert_eq!(first, second);
    let service: serde_json::Value = serde_json::from_slice(&first.1).unwrap();
    assert!(service["port"] == 1883 && service["ssl"] == false && service["host"] != "", "{service}");
    let [user, password] = ["username", "password"].map(|name| service[name].as_str().unwrap());
    let login = Login::fresh(Version::V311, "z2m");
    let address = client.writer().unwrap().peer_addr().unwrap();
    let login = login.user(user, password);
    assert!(password.len() == 48 && login.open(address).is_ok());

    drop(app);
    let options = r#"{"logins": [{"username": "ha", "password": "secret"}], "mqtt_service": false}"#;
    fs::write(folder.path().join("data/options.json"), options).unwrap();
    let _app = start();
    assert!(login.open(address).is_err());
}

#[test]
fn the_home_assistant_app_calls_the_supervisor_over_its_socket_without_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("supervisor.sock");
    let supervisor = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let Some(start) = install_app(folder.path(), &format!("127.0.0.1:{}", free_port())) else { return };
    let script = format!("#!/bin/sh\nSUPERVISOR_SOCKET='{}' exec \"$@\"\n", socket.display());
    write_script(&folder.path().join("bin/with-contenv"), &script);

    let first_line = move |_| BufReader::new(supervisor.accept().unwrap().0).lines().next().unwrap().unwrap();
    let requests = std::thread::spawn(move || [(); 2].map(first_line));
    let _app = start();
    eventually("the requests", PATIENCE, || requests.is_finished().then_some(()).ok_or_else(String::new));
    assert_eq!(requests.join().unwrap(), ["DELETE /services/mqtt HTTP/1.1", "POST /services/mqtt HTTP/1.1"]);
}

#[test]
fn the_home_assistant_app_keeps_its_data_in_data_with_an_empty_environment() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    // It starts although the Supervisor does not answer.
    let Some(start) = install_app(root, &format!("127.0.0.1:{}", free_port())) else { return };
    let (app, mut client) = start();
    client.publish(&Message::retained("plug/state", "ON", 1)).unwrap();
    drop(app);
    assert!(root.join("data/tidegate.db").exists());
    fs::write(root.join("data/passwords"), "# set in the web UI\n").unwrap();
    let (_app, mut client) = start();
    client.subscribe("plug/state", 1).unwrap();
    assert_eq!(client.message().unwrap().payload, b"ON");
    assert!(root.join("data/passwords").exists());
    for deprecated in ["addon_config", "armv7", "armhf", "i386"] {
        assert!(
            !shipped("config/home-assistant/config.yaml", root, &[]).contains(deprecated),
            "{deprecated}"
        );
    }
}

#[test]
fn the_only_start_of_the_home_assistant_app_passes_a_typo_and_admits_no_removed_login() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let address = ([127, 0, 0, 1], free_port()).into();
    let Some(spawn) = lay_app(root, &format!("127.0.0.1:{}", free_port()), address) else { return };
    let admits = || {
        let ask = || app_login().ask(address).map_err(|error| error.to_string());
        let app = spawn();
        let reason = eventually("the app", PATIENCE, ask).connack.reason;
        app.stop();
        reason == 0
    };
    assert!(admits());

    fs::create_dir(root.join("etc/tidegate/conf.d")).unwrap();
    fs::write(root.join("etc/tidegate/conf.d/typo.toml"), "limits.conections_max = 50\n").unwrap();
    assert!(admits());

    fs::write(root.join("data/options.json"), r#"{"logins": [], "mqtt_service": false}"#).unwrap();
    assert!(!admits());
}

/// Runs `postinst` for an upgrade of the gateway in `root`. Returns whether it restarts the service.
fn upgrade_restarts(root: &Path) -> bool {
    let script = shipped("cross/debian/postinst", Path::new(r#""$ROOT""#), &["/etc/"])
        .replace("/var/lib/tidegate", r#""$ROOT/data""#)
        .replace("/run/systemd/system", r#""$ROOT""#);
    let bin = root.join("bin");
    fs::create_dir_all(&bin).unwrap();
    for tool in ["getent", "systemctl", "deb-systemd-invoke"] {
        write_script(&bin.join(tool), &format!("#!/bin/sh\ntouch \"$ROOT/ran-{tool}\"\n"));
    }
    let with_config = format!("'{}' \"$@\" --config \"$ROOT/tidegate.toml\"", program().display());
    write_script(&bin.join("tidegate"), &format!("#!/bin/sh\nexec {with_config}\n"));

    let mut run = Command::new("sh");
    run.args(["-c", &script, "postinst", "configure", "0.17.0"]).env("ROOT", root).env("HOME", root);
    let done = run.env("PATH", format!("{}:/usr/bin:/bin", bin.display())).output().unwrap();
    let said = String::from_utf8_lossy(&done.stderr);
    let restarts = fs::remove_file(root.join("ran-deb-systemd-invoke")).is_ok();
    assert!(done.status.success() && said.contains("NOT RESTARTED") != restarts, "{said}");
    restarts
}

#[test]
fn an_upgrade_spares_the_old_process_unless_the_last_good_files_help() {
    let folder = tempfile::tempdir().unwrap();
    let (cert_file, key_file) = Ca::new("the site").sign("server", folder.path());
    let token_key = folder.path().join("token-key");
    fs::write(&token_key, "0123456789abcdef".repeat(4)).unwrap();
    let config = format!(
        "[jwt]\nalgorithm = 'HS256'\nkey_file = 'token-key'\n[[listener]]\nurl = 'mqtts://127.0.0.1:{}'\n\
         cert_file = {cert_file:?}\nkey_file = {key_file:?}\n",
        free_port()
    );
    let mut gateway = GatewayOptions::new().config(&config).start_in(folder);
    gateway.kill();
    let root = gateway.folder();

    for config in [config.as_str(), "limits.conections_max = 50\n"] {
        fs::write(root.join("tidegate.toml"), config).unwrap();
        assert!(upgrade_restarts(root), "{config}");
        for key in [&key_file, &token_key] {
            let good = fs::read(key).unwrap();
            fs::write(key, "no key").unwrap();
            assert!(!upgrade_restarts(root), "{key:?} with {config}");
            fs::write(key, good).unwrap();
        }
    }

    let copy = root.join("data/last-good");
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o660)).unwrap();
    assert!(!upgrade_restarts(root));
    fs::remove_file(copy).unwrap();
    assert!(!upgrade_restarts(root));
}

/// Runs `postrm purge` on the folders below `root`; users and services of this machine are not seen.
fn purge(root: &Path) {
    let script = shipped("cross/debian/postrm", Path::new(r#""$ROOT""#), &["/var/lib/", "/etc/"]);
    let bin = root.join("bin");
    fs::create_dir_all(&bin).unwrap();
    for tool in ["getent", "deb-systemd-helper", "userdel", "groupdel"] {
        write_script(&bin.join(tool), &format!("#!/bin/sh\ntouch \"$ROOT/ran-{tool}\"\n"));
    }
    let mut run = Command::new("sh");
    run.args(["-c", &script, "postrm", "purge"]).env("PATH", format!("{}:/usr/bin:/bin", bin.display()));
    assert!(run.env("ROOT", root).status().unwrap().success() && root.join("ran-groupdel").exists());
}

#[test]
fn a_purge_removes_the_data_also_from_a_disk_that_is_mounted_on_its_folder() {
    let folder = tempfile::tempdir().unwrap();
    let [data, config] = ["var/lib/tidegate", "etc/tidegate"].map(|part| folder.path().join(part));
    let install = || {
        for place in [&data, &config] {
            fs::create_dir_all(place.join("sub")).unwrap();
            fs::write(place.join("sub/.file"), "").unwrap();
        }
    };
    install();
    purge(folder.path());
    assert!(!data.exists() && !config.exists());

    let Some(disk) = Disk::mount(8) else { return };
    fs::create_dir(&data).unwrap();
    assert!(Command::new("mount").arg("--bind").arg(disk.path()).arg(&data).status().unwrap().success());
    let purged = std::panic::catch_unwind(|| (install(), purge(folder.path())));
    assert!(Command::new("umount").arg(&data).status().unwrap().success() && purged.is_ok());
    let left: Vec<_> = fs::read_dir(disk.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert!(left == ["lost+found"] && !config.exists(), "{left:?}");
}
