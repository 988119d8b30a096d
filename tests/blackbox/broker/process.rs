//! The process: start, stop, store file, configuration, admin interface.

use std::collections::BTreeSet;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tidegate_mqtt::{ReasonCode, Version};

use crate::harness::{
    Gateway, GatewayOptions, Login, Message, PATIENCE, Random, eventually, folder_on_disk, for_both_versions,
    free_port, program_word, run_program, shell_word, write_script,
};

#[test]
fn a_stop_says_goodbye_to_bridges_and_ends_with_success() {
    for_both_versions(|version| {
        let mut gateway = Gateway::start();
        let mut client = Login::fresh(version, "bridge").like_a_bridge().open(gateway.address()).unwrap();
        gateway.signal_stop();
        let reason = client.closed_because().unwrap();
        assert_eq!(reason, version.is_v5().then_some(ReasonCode::ServerShuttingDown.byte()));
        assert!(gateway.await_stop().success());
    });
}

#[test]
fn a_stop_does_not_wait_for_a_stalled_reader_of_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let fifo = folder.path().join("fifo");
    let script = folder.path().join("stalled");
    // Nobody reads the pipe, and `dd` fills it to the last byte.
    let lines = format!(
        "#!/bin/sh\nmkfifo {fifo}\nexec 1<>{fifo}\ndd if=/dev/zero of={fifo} bs=4096 oflag=nonblock\n\
         exec {} \"$@\" 2>&1\n",
        program_word(),
        fifo = shell_word(&fifo)
    );
    write_script(&script, &lines);
    let mut gateway = GatewayOptions::new().verbose().program(Some(script)).start();

    // A line for each message fills the queue before the pipe.
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    for qos in [0; 6000].into_iter().chain([1]) {
        device.publish(&Message::new("t", "x", qos)).unwrap();
    }
    assert!(gateway.stop().success());
}

#[test]
fn the_service_manager_hears_of_readiness_signs_of_life_and_the_end() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    // Read at once, as systemd does: the socket holds ten notices, and a slow start sends more.
    let (sender, notices) = std::sync::mpsc::sync_channel(1024);
    std::thread::spawn(move || {
        let mut text = [0; 512];
        while let Ok(length) = manager.recv(&mut text)
            && sender.send(String::from_utf8_lossy(&text[..length]).into_owned()).is_ok()
        {}
    });
    let heard = |wanted: &str| {
        assert!(notices.iter().any(|notice| notice.lines().any(|line| line == wanted)), "no {wanted}");
    };
    let options = GatewayOptions::new().variable("NOTIFY_SOCKET", path.to_str().unwrap());
    let mut gateway = options.variable("WATCHDOG_USEC", "150000").start();
    heard("READY=1");
    heard("WATCHDOG=1");
    heard("WATCHDOG=1");
    gateway.signal_stop();
    heard("STOPPING=1");
    assert!(gateway.await_stop().success());
}

#[test]
fn a_stop_under_load_loses_nothing_that_was_acknowledged() {
    let mut gateway = Gateway::start();
    let login = Login::persistent(Version::V5, "device");
    login.open(gateway.address()).unwrap().subscribe("load/#", 1).unwrap();
    let acknowledged: [AtomicU64; 4] = Default::default();
    std::thread::scope(|scope| {
        for (n, acknowledged) in acknowledged.iter().enumerate() {
            let address = gateway.address();
            scope.spawn(move || {
                let login = Login::fresh(Version::V311, &format!("publisher-{n}"));
                let mut publisher = login.open(address).unwrap();
                for count in 0.. {
                    let message = Message::new(&format!("load/{n}"), count.to_string(), 1);
                    if publisher.publish(&message).is_err() {
                        return;
                    }
                    acknowledged.store(count + 1, Ordering::SeqCst);
                }
            });
        }
        eventually("some load", PATIENCE, || {
            let total: u64 = acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).sum();
            if total >= 500 { Ok(()) } else { Err(total.to_string()) }
        });
        assert!(gateway.stop().success());
    });
    gateway.restart();
    let mut device = login.open(gateway.address()).unwrap();
    let mut publisher = Login::fresh(Version::V5, "end").open(gateway.address()).unwrap();
    publisher.publish(&Message::new("load/end", "end", 1)).unwrap();
    let mut next = [0; 4];
    for message in device.messages_until("end").unwrap() {
        let n: usize = message.topic.trim_start_matches("load/").parse().unwrap();
        assert_eq!(message.text(), next[n].to_string(), "publisher {n}");
        next[n] += 1;
    }
    for (n, acknowledged) in acknowledged.iter().enumerate() {
        let acknowledged = acknowledged.load(Ordering::SeqCst);
        assert!(next[n] >= acknowledged, "publisher {n}: {} of {acknowledged} acknowledged ones", next[n]);
    }
}

/// A gateway with one retained message, stopped.
fn stopped_gateway() -> Gateway {
    let options =
        GatewayOptions::new().expect_error("set aside").expect_error("damaged").expect_error("store");
    let mut gateway = options.start();
    let mut client = Login::fresh(Version::V5, "client").open(gateway.address()).unwrap();
    client.publish(&Message::retained("a/b", "kept", 1)).unwrap();
    drop(client);
    assert!(gateway.stop().success());
    gateway
}

fn assert_set_aside(gateway: &Gateway, damaged: &[u8]) {
    gateway.assert_serves();
    let status = gateway.status();
    let path = status["store"]["set_aside"].as_str().unwrap_or_else(|| panic!("no alarm in {status}"));
    assert!(std::fs::read(path).unwrap() == damaged, "the damaged file is kept as it was");
    let (code, body) = gateway.get("/health");
    assert_eq!(code, 200, "{body}");
    assert!(body.contains("degraded") && body.contains("set aside"), "{body}");
}

#[test]
fn a_null_filled_store_is_set_aside_with_an_alarm_and_service_goes_on() {
    let mut gateway = stopped_gateway();
    let length = std::fs::metadata(gateway.store_file()).unwrap().len();
    let nulls = vec![0; usize::try_from(length).unwrap()];
    std::fs::write(gateway.store_file(), &nulls).unwrap();
    gateway.restart();
    assert_set_aside(&gateway, &nulls);
}

#[test]
fn a_store_of_noise_is_set_aside_with_an_alarm_and_service_goes_on() {
    let mut gateway = stopped_gateway();
    let length = std::fs::metadata(gateway.store_file()).unwrap().len();
    let noise = Random::for_test("noise").bytes(usize::try_from(length).unwrap());
    std::fs::write(gateway.store_file(), &noise).unwrap();
    gateway.restart();
    assert_set_aside(&gateway, &noise);
}

#[test]
fn an_empty_or_cut_off_store_does_not_keep_the_gateway_from_serving() {
    for keep in [0, 100, 5000, 1 << 20] {
        let mut gateway = stopped_gateway();
        let file = std::fs::OpenOptions::new().write(true).open(gateway.store_file()).unwrap();
        file.set_len(keep).unwrap();
        gateway.restart();
        gateway.assert_serves();
    }
}

#[test]
fn a_second_process_on_the_same_store_is_refused_and_the_first_goes_on() {
    let gateway = Gateway::start();
    let second = gateway.second_process();
    assert!(!second.status.success());
    let output = second.output.to_lowercase();
    assert!(
        output.contains("in use") || output.contains("already") || output.contains("another"),
        "{output}"
    );
    assert!(output.contains("data"), "the message names the folder: {output}");
    gateway.assert_serves();
}

#[test]
fn an_unknown_key_is_refused_with_file_line_and_the_nearest_known_key() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("typo.toml");
    std::fs::write(&file, "[store]\nring = \"8MiB\"\n\n[limits]\npacket_maxx = \"1MiB\"\n").unwrap();
    let data = folder.path().join("data");
    let arguments = ["run", "--config", file.to_str().unwrap(), "--data-dir", data.to_str().unwrap()];
    let refused = run_program(&arguments, folder.path());
    assert!(!refused.status.success());
    for part in ["typo.toml", "5", "packet_maxx", "packet_max"] {
        assert!(refused.output.contains(part), "{part} is missing in: {}", refused.output);
    }
    assert!(refused.output.replace("packet_maxx", "").contains("packet_max"), "{}", refused.output);
}

#[test]
fn an_unknown_key_of_a_flag_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let arguments = ["run", "--data-dir", data.to_str().unwrap(), "--set", "limits.conections_max=3"];
    let refused = run_program(&arguments, folder.path());
    assert!(!refused.status.success());
    assert!(refused.output.contains("connections_max"), "{}", refused.output);
}

#[test]
fn a_taken_port_is_an_error_that_names_it() {
    let gateway = Gateway::start();
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let url = format!("mqtt://{}", gateway.address());
    let arguments = ["run", "--data-dir", data.to_str().unwrap(), "--listen", &url];
    let refused = run_program(&arguments, folder.path());
    assert!(!refused.status.success());
    assert!(refused.output.contains(&gateway.address().to_string()), "{}", refused.output);
}

#[test]
fn the_admin_interface_tells_health_status_and_metrics() {
    let gateway = Gateway::start();
    let mut client = Login::persistent(Version::V5, "device").open(gateway.address()).unwrap();
    client.subscribe("a/b", 1).unwrap();
    client.disconnect().unwrap();
    let mut publisher = Login::fresh(Version::V5, "publisher").open(gateway.address()).unwrap();
    for n in 0..5 {
        publisher.publish(&Message::new("a/b", n.to_string(), 1)).unwrap();
    }
    publisher.publish(&Message::retained("r/1", "x", 1)).unwrap();

    let (code, body) = gateway.get("/health");
    assert_eq!(code, 200);
    assert!(body.contains("\"ready\""), "{body}");
    gateway.await_status("the five messages", |status| {
        (status["queues_total"]["messages"] == 5
            && status["retained"]["messages"] == 1
            && status["sessions"]["disconnected"] == 1
            && status["subscriptions"] == 1
            && status["traffic"]["messages_in"][1] == 6)
            .then_some(())
    });
    let (code, metrics) = gateway.get("/metrics");
    assert_eq!(code, 200);
    assert!(metrics.lines().any(|line| line.starts_with("# TYPE tidegate_")), "{metrics}");
    assert!(metrics.contains("\ntidegate_build_info{"), "{metrics}");
    assert_eq!(gateway.get("/nothing/here").0, 404);
}

#[test]
fn a_start_that_creates_a_store_names_the_one_that_it_leaves_behind() {
    const CREATED: &str = "created a new store in";
    let state = tempfile::tempdir().unwrap();
    let of_service = |folder: &str| GatewayOptions::new().variable("STATE_DIRECTORY", folder).start();
    let data_dir = |gateway: &Gateway| gateway.folder().join("data").display().to_string();

    let mut old = of_service(state.path().to_str().unwrap());
    old.await_line(&["INFO", CREATED, &data_dir(&old)]);
    assert!(old.stop().success());

    let mut new = of_service(&data_dir(&old));
    new.await_line(&["WARN", CREATED, &data_dir(&new), &data_dir(&old), "Copy the contents", "passwords"]);
    assert!(new.stop().success());
    new.restart();
    assert!(new.stop().success());
    assert_eq!(new.log().matches(CREATED).count(), 1, "a store that exists is not new");
}

#[test]
fn a_stopped_gateway_starts_again_and_again_on_the_same_data() {
    let mut gateway = Gateway::start();
    let mut client = Login::fresh(Version::V5, "client").open(gateway.address()).unwrap();
    client.publish(&Message::retained("a/b", "kept", 1)).unwrap();
    drop(client);
    for round in 0..10 {
        if round % 2 == 0 {
            gateway.kill();
        } else {
            assert!(gateway.stop().success());
        }
        gateway.restart();
    }
    let mut reader = Login::fresh(Version::V5, "reader").open(gateway.address()).unwrap();
    reader.subscribe("a/b", 1).unwrap();
    assert_eq!(reader.message().unwrap().text(), "kept");
}

#[test]
fn a_listener_whose_address_is_not_there_yet_keeps_nobody_waiting() {
    // An address for documents: no machine has it.
    let url = format!("mqtt://192.0.2.7:{}", free_port());
    let anyone = "allow_anonymous_remote = \"yes, anyone who reaches this address may connect\"";
    let config = format!("[[listener]]\nurl = \"{url}\"\n{anyone}\n");
    let gateway = GatewayOptions::new().config(&config).listen(&url).start();
    gateway.assert_serves();
    gateway.await_line(&["does not have the address 192.0.2.7 yet"]);
}

#[test]
fn a_unix_socket_whose_folder_is_not_there_yet_keeps_nobody_waiting() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().join("run/other-program");
    let url = format!("mqtt+unix://{}/mqtt.sock", place.display());
    let config = format!("[[listener]]\nurl = \"{url}\"\n");
    let gateway = GatewayOptions::new().config(&config).listen(&url).start();
    gateway.assert_serves();
    gateway.await_line(&["other-program yet"]);
    std::fs::create_dir_all(&place).unwrap();
    eventually("the socket", PATIENCE, || {
        std::os::unix::net::UnixStream::connect(place.join("mqtt.sock")).map_err(|error| error.to_string())
    });
}

#[test]
fn localhost_is_served_on_both_of_its_addresses() {
    let port = free_port();
    let gateway = GatewayOptions::new().listen(&format!("mqtt://localhost:{port}")).start();
    gateway.assert_serves();
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    for address in ["127.0.0.1", "[::1]"].iter().take(1 + usize::from(has_ipv6)) {
        std::net::TcpStream::connect(format!("{address}:{port}")).unwrap();
    }
}

#[test]
fn a_listener_whose_certificate_is_no_good_keeps_nobody_waiting() {
    let port = free_port();
    let config = format!(
        "[[listener]]\nurl = \"mqtts://127.0.0.1:{port}\"\ncert_file = \"a.pem\"\nkey_file = \"a.key\"\n"
    );
    let options = GatewayOptions::new().config(&config).listen(&format!("mqtts://127.0.0.1:{port}"));
    let gateway = options.expect_error("rejects all clients until this is fixed").start();
    gateway.assert_serves();
    gateway.await_line(&["a.pem: cannot be opened"]);
}

#[test]
fn one_wrong_line_of_the_password_file_shuts_out_nobody_else() {
    let folder = tempfile::tempdir().unwrap();
    let hash = "$6$JRBA7eItBZVURG4C$nBcGA9YR23i8ZKx9rfWk1js/CGdUgoY2t8Gv2tyLtY2Dmm/eZCG9FSBojNGci1xjtrxIXeluyryDEVdSpo7E5A==";
    std::fs::write(folder.path().join("users"), format!("ann:{hash}\nbob:typed by hand\n")).unwrap();
    let options = GatewayOptions::new().config("[access]\npassword_file = \"users\"\n");
    let gateway = options.expect_error("one user cannot log in").start_in(folder);
    Login::fresh(Version::V5, "a").user("ann", "secret").open(gateway.address()).unwrap();
    assert!(Login::fresh(Version::V5, "b").user("bob", "typed by hand").open(gateway.address()).is_err());
    gateway.await_line(&["users:2: user \"bob\": the password is not hashed"]);
}

/// The program's word about a configuration file and those beside it.
fn checked(command: &str, config: &[u8], others: &[(&str, &str)]) -> (Option<i32>, String) {
    let folder = folder_on_disk();
    let file = folder.path().join("tidegate.toml");
    std::fs::write(&file, config).unwrap();
    for (name, text) in others {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let data = folder.path().join("data");
    let arguments = [command, "--config", file.to_str().unwrap(), "--data-dir", data.to_str().unwrap()];
    let done = run_program(&arguments, folder.path());
    (done.status.code(), done.output)
}

fn listener() -> String {
    format!("[[listener]]\nurl = \"mqtt://127.0.0.1:{}\"\n", free_port())
}

#[test]
fn check_ends_with_a_verdict() {
    let (code, said) = checked("check", listener().as_bytes(), &[]);
    let last = said.lines().last().unwrap_or_default();
    assert!(code == Some(0) && last.starts_with("# OK: the broker starts"), "{said}");
    let bridge = "[[bridge]]\nname = \"up\"\nurl = \"mqtts://broker.example.com\"\nclient_id = \"g\"\ncert_file = \"a.pem\"\n\
                  key_file = \"a.key\"\n[[bridge.out]]\nfilter = \"#\"\n";
    let pair = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let one = pair();
    let other = pair();
    let files = [("a.pem", &*one.cert.pem()), ("a.key", &*other.signing_key.serialize_pem())];
    let (code, said) = checked("check", (listener() + bridge).as_bytes(), &files);
    let last = said.lines().last().unwrap_or_default();
    assert!(code == Some(2) && last.starts_with("NOT OK: 1 mistake"), "{said}");
    assert!(said.contains("bridge \"up\"") && said.contains("belongs to another certificate"), "{said}");
}

#[test]
fn check_says_that_the_broker_starts_only_once_a_port_in_use_is_free() {
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = format!("[[listener]]\nurl = \"mqtt://{}\"\n", other.local_addr().unwrap());
    let (code, said) = checked("check", config.as_bytes(), &[]);
    assert!(code == Some(0) && said.contains("once its ports are free, with 1 warning"), "{said}");
}

#[test]
fn check_and_run_name_the_remedy_for_a_store_that_cannot_be_written() {
    use std::os::unix::fs::OpenOptionsExt;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("tidegate.toml"), listener()).unwrap();
    let store = folder.path().join("tidegate.db");
    std::fs::File::options().write(true).create_new(true).mode(0o400).open(store).unwrap();
    for command in ["check --user root", "run"] {
        let is_root = rustix::process::geteuid().is_root();
        // Root may write every file.
        let (limit, command) = match is_root {
            true => (&["--bounding-set=-dac_override"][..], command),
            false => (&[][..], command.trim_end_matches(" --user root")),
        };
        let mut run = std::process::Command::new("setpriv");
        run.args(limit).args(["timeout", "60"]).arg(crate::harness::program()).args(command.split(' '));
        run.args(["--config", "tidegate.toml", "--data-dir", "."]).current_dir(folder.path());
        let done = run.output().unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        let names_it = said.contains("tidegate.db cannot be written") && said.contains("run as root: chown");
        assert!(!done.status.success() && names_it, "{command}: {said}");
    }
}

#[test]
fn check_tells_of_a_unix_socket_whose_place_is_taken_or_not_there_yet() {
    for (path, expected, said) in [
        ("/etc/passwd", Some(2), "listener mqtt+unix:///etc/passwd: the path exists and is not a socket"),
        ("/run/no-such-program/mqtt.sock", Some(0), "there is no folder /run/no-such-program yet"),
    ] {
        let config = listener() + &format!("[[listener]]\nurl = \"mqtt+unix://{path}\"\n");
        let (code, output) = checked("check", config.as_bytes(), &[]);
        assert!(code == expected && output.contains(said), "{output}");
    }
}

#[test]
fn a_file_that_says_nothing_or_something_unseen_is_a_question() {
    for (config, said) in [
        (&b""[..], "is empty: was it lost in a copy?"),
        (&[0; 4096], "contains only NUL bytes"),
        (b"[log]\nlevel = \"verbose\"\n", "did you mean \"debug\"?"),
        (b"[log]\n\xc2\xa0level = \"info\"\n", "column 1 contains a non-breaking space (U+00A0)"),
        (b"[log]\nlevel = \"info\" # f\xfcr alle\n", "tidegate.toml:2: is not UTF-8: byte 0xFC"),
    ] {
        for command in ["check", "run"] {
            let (code, output) = checked(command, config, &[]);
            assert!(code == Some(2) && output.contains(said), "{command}: {output}");
        }
    }
}

#[test]
fn files_that_windows_has_saved_are_read() {
    let config = listener() + "[access]\npassword_file = \"users\"\nacl_file = \"acl\"\n";
    let wide: Vec<u8> = format!("\u{feff}{}", config.replace('\n', "\r\n"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let (code, said) =
        checked("check", &wide, &[("users", "\u{feff}# nobody yet\r\n"), ("acl", "\u{feff}allow all #\r\n")]);
    assert!(code == Some(0), "{said}");
}

#[test]
fn a_reload_names_what_waits_for_a_restart_and_does_not_claim_success() {
    let gateway = GatewayOptions::new().config("# nothing yet\n").start();
    std::fs::write(gateway.folder().join("tidegate.toml"), "[admin]\nsys_interval = \"7s\"\n").unwrap();
    let done = gateway.run(&["reload"]);
    assert_eq!(done.status.code(), Some(3), "{}", done.output);
    assert!(done.output.contains("NOT applied") && done.output.contains("admin"), "{}", done.output);
    gateway.assert_serves();
}

#[test]
fn however_many_ask_for_the_status_each_gets_what_is_true_now() {
    let gateway = Gateway::start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let is_over = AtomicBool::new(false);
    let ask_always = || {
        let mut seen = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            seen.push(gateway.status()["uptime_ms"].as_u64().unwrap());
        }
        seen
    };
    let (counts, seen) = std::thread::scope(|scope| {
        let askers: Vec<_> = (0..8).map(|_| scope.spawn(ask_always)).collect();
        let publish_and_ask = |_| {
            device.publish(&Message::new("plant/a", "x", 1)).ok()?;
            gateway.status()["traffic"]["messages_in"][1].as_u64()
        };
        let counts: Vec<_> = (1..=20).map(publish_and_ask).collect();
        is_over.store(true, Ordering::Relaxed);
        let seen = askers.into_iter().flat_map(|asker| asker.join().unwrap());
        (counts, seen.collect::<Vec<u64>>())
    });
    assert_eq!(counts, (1..=20).map(Some).collect::<Vec<_>>());
    let snapshots = seen.iter().collect::<BTreeSet<_>>().len();
    assert!(snapshots * 4 <= seen.len(), "{snapshots} snapshots for {} questions", seen.len());
}
