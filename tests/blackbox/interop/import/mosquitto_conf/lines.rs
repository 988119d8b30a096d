//! Certificates, the PID file, the log, signals, the plugins of Mosquitto 2.1, and warnings.

use std::io::{Read, Write};
use std::net::TcpStream;

use rustix::process::{Pid, Signal, kill_process};
use rustls::{ClientConnection, StreamOwned};

use super::*;
use crate::harness::{Ca, Message, Will, for_both_versions};
use crate::interop::import::{HASH, login};

#[test]
fn a_single_certificate_is_sent_with_its_intermediates_from_cafile_and_with_no_other() {
    let site = Site::new(&format!("{OPEN}certfile server.pem\nkeyfile server.key\ncafile all.pem\n"));
    let root = Ca::new("root");
    let upper = root.intermediate("upper");
    let lower = upper.intermediate("lower");
    lower.sign("server", site.folder.path());
    let mut all = String::new();
    for ca in [&upper, &root.intermediate("unrelated"), &root, &lower] {
        ca.write(&site.path("one.pem"));
        all += &site.read("one.pem");
    }
    site.write("all.pem", &all);
    let _gateway = site.run();
    let connection = ClientConnection::new(root.client(None), "localhost".try_into().unwrap()).unwrap();
    let mut stream = StreamOwned::new(connection, TcpStream::connect(site.address).unwrap());
    stream.sock.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01c").unwrap();
    let mut connack = [0; 4];
    stream.read_exact(&mut connack).unwrap();
    assert_eq!(connack, [0x20, 2, 0, 0]);
    assert_eq!(stream.conn.peer_certificates().unwrap().len(), 3);
}

#[test]
fn a_payload_over_message_size_limit_is_rejected_and_its_client_stays_connected() {
    let site = Site::new(&format!("{OPEN}message_size_limit 3\n"));
    let _gateway = site.run();
    for_both_versions(|version| {
        let mut reader = site.client("reader");
        reader.subscribe("#", 1).unwrap();
        let writer = || Login::fresh(version, "writer");
        let refused = writer().will(Will::new("will", "four", 0)).ask(site.address).unwrap();
        assert_eq!(refused.connack.reason, if version.is_v5() { 0x95 } else { 0x87 });
        let mut writer = writer().will(Will::new("will", "end", 0)).open(site.address).unwrap();
        writer.send(&Message::new("a", "four", 0)).unwrap();
        for qos in [1, 2] {
            // MQTT allows no "Packet too large" in an acknowledgement.
            let reason = writer.publish(&Message::retained("a", vec![0; 20_000], qos)).unwrap();
            assert_eq!(reason, if version.is_v5() { 0x83 } else { 0 });
        }
        writer.publish(&Message::new("a/topic/that/does/not/count", "one", 1)).unwrap();
        assert_eq!(reader.message().unwrap().text(), "one");
        drop(writer);
        assert!(reader.messages_until("end").unwrap().is_empty());
    });
    assert!(site.command("why").output.contains("limits.payload_max"));
}

#[test]
fn scripts_find_the_process_in_its_pid_file_and_their_signals_do_not_end_it() {
    let site = Site::new(&format!("{OPEN}pid_file {{dir}}/pid\n"));
    site.write("pid", "the longer text of an earlier run");
    let gateway = site.run();
    let pid = site.read("pid");
    assert!(!site.command("run").status.success(), "the store is in use");
    assert_eq!(site.read("pid"), pid, "the second start leaves the file alone");
    assert_eq!(pid, gateway.id().to_string());
    for (signal, name) in [(Signal::USR1, "SIGUSR1"), (Signal::USR2, "SIGUSR2")] {
        kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), signal).unwrap();
        site.await_text("stderr", name);
    }
    site.client("device").ping().unwrap();
    gateway.stop();
    assert!(!site.path("pid").exists());
}

#[test]
fn the_log_file_is_appended_to_and_follows_its_rotation() {
    let site = Site::new(&format!("{OPEN}log_dest file {{dir}}/the log\n"));
    site.write("the log", "of Mosquitto\n");
    let gateway = site.run();
    site.await_text("the log", ": ready");
    fs::rename(site.path("the log"), site.path("rotated")).unwrap();
    gateway.hang_up();
    site.await_text("the log", "configuration reloaded");
    let rotated = site.read("rotated");
    assert!(rotated.starts_with("of Mosquitto\n") && !rotated.contains("reloaded"), "{rotated}");
}

#[test]
fn lines_without_effect_are_named_at_the_start_and_in_check() {
    let site = Site::new(&format!(
        "{OPEN}persistence false\nacl_file acl\nmemory_limit 1000\npid_file {{dir}}/no/pid\n\
         log_dest file {{dir}}/no/log\n"
    ));
    site.write("acl", "topic #\n");
    let checked = site.command("check");
    assert!(checked.status.success(), "{}", checked.output);
    let _gateway = site.run();
    for part in [
        "mosquitto.conf:4: persistence",
        "check_retain_source",
        "mosquitto.conf:6: memory_limit",
        "max_queued_messages",
        "max_packet_size",
        "cannot write pid_file",
        "standard error only",
    ] {
        assert!(site.read("stderr").contains(part), "{part}\n{}", site.read("stderr"));
        assert!(checked.output.contains(part), "{part}\n{}", checked.output);
    }
}

#[test]
fn the_lines_of_debians_file_get_at_most_two_warnings_even_if_its_files_cannot_be_written() {
    let site = Site::new(
        "pid_file {dir}/no/mosquitto.pid\npersistence true\npersistence_location {dir}\n\
         log_dest file {dir}/no/mosquitto.log\n",
    );
    let output = site.command("check").output;
    // The machine may have a broker on the default port, or its temporary files in memory.
    let is_about_file = |line: &&str| !line.contains("1883") && !line.contains("the store's folder");
    let warnings = output.lines().filter(|line| line.contains("warning: ")).filter(is_about_file);
    assert_eq!(warnings.count(), 2, "{output}");
}

#[test]
fn a_listener_that_admits_nobody_is_a_warning_and_rejects_everybody() {
    let closed = "persistence_location {dir}\nlistener {port} 127.0.0.1\n";
    let site = Site::new(&format!("per_listener_settings true\n{closed}"));
    let gateway = site.run();
    assert!(site.read("stderr").contains("admits nobody"), "{}", site.read("stderr"));
    for who in [Login::fresh(Version::V311, "anonymous"), login("ann")] {
        assert!(who.ask(site.address).is_ok() && who.open(site.address).is_err());
    }

    site.write("passwd", &format!("ann:{HASH}\n"));
    let other = format!("listener {} 127.0.0.1\npassword_file passwd\n", free_port());
    site.configure(&format!("per_listener_settings true\n{closed}{other}"));
    assert!(!site.command("reload").status.success());
    assert!(login("ann").open(site.address).is_err(), "the users are those of the other listener");
    gateway.stop();
    let _gateway = site.run();
    assert!(site.read("stderr").contains("no client could connect"), "{}", site.read("stderr"));
    assert!(login("ann").open(site.address).is_err());
}

#[test]
fn a_container_without_a_listener_says_in_log_and_status_why_other_machines_cannot_connect() {
    let site = Site::new("persistence_location {dir}\n");
    let mut command = Command::new(program());
    command.env("container", "oci");
    // The default port may be in use on this machine.
    command.arg("run").arg("--listen").arg(format!("mqtt://{}", site.address));
    command.arg("--config").arg(site.path("mosquitto.conf"));
    let _gateway = Process::start(&mut command, &site.path("stderr"));
    site.await_text("stderr", ": ready");
    assert!(site.read("stderr").contains("has no listener"), "{}", site.read("stderr"));
    let status = site.command("status");
    assert!(status.status.success() && status.output.contains("other machines"), "{}", status.output);
}

#[test]
#[ignore = "slow"]
fn the_plugins_for_passwords_and_the_acl_count_as_their_options_however_they_are_loaded() {
    let passwords = "/usr/lib/mosquitto_password_file.so\nplugin_opt_password_file {dir}/passwd";
    let acl = "/usr/lib/mosquitto_acl_file.so\nplugin_opt_acl_file {dir}/acl";
    let listener = "listener {port} 127.0.0.1";
    let open: SocketAddr = ([127, 0, 0, 1], free_port()).into();
    let other = format!("listener {} 127.0.0.1\nlistener_allow_anonymous true", open.port());
    for (lines, is_for_all) in [
        (format!("{other}\n{listener}\nplugin {passwords}\nplugin {acl}"), true),
        (
            format!(
                "per_listener_settings true\nglobal_plugin {acl}\nglobal_plugin {passwords}\n{other}\n{listener}"
            ),
            true,
        ),
        (format!("per_listener_settings true\n{listener}\nplugin {acl}\nplugin {passwords}\n{other}"), false),
        (
            format!(
                "plugin_load p {passwords}\nplugin_load a {acl}\n{listener}\nplugin_use p\nplugin_use a\n{other}"
            ),
            false,
        ),
    ] {
        let site = Site::new(&format!("persistence_location {{dir}}\n{lines}\n"));
        site.write("passwd", &format!("ann:{HASH}\n"));
        site.write("acl", "user ann\ntopic home/#\n");
        let gateway = site.run();
        let mut ann = login("ann").open(site.address).unwrap();
        ann.subscribe("#", 1).unwrap();
        ann.publish(&Message::new("plant/a", "denied", 1)).unwrap();
        let mut stranger = Login::fresh(Version::V311, "stranger").open(open).unwrap();
        stranger.publish(&Message::new("home/a", "from the other listener", 1)).unwrap();
        ann.publish(&Message::new("home/a", "end", 1)).unwrap();
        assert_eq!(ann.messages_until("end").unwrap().len(), usize::from(!is_for_all), "{lines}");
        for who in [Login::fresh(Version::V311, "c"), login("ann").user("ann", "wrong"), login("eve")] {
            assert!(who.open(site.address).is_err(), "{lines}");
        }
        gateway.stop();
    }
}

#[test]
fn a_plugin_that_cannot_be_replaced_by_an_option_keeps_the_gateway_from_starting() {
    let plugin = "plugin /usr/lib/mosquitto_acl_file.so\n";
    for (lines, said) in [
        (plugin.to_owned(), "add plugin_opt_acl_file"),
        (format!("acl_file acl\n{plugin}plugin_opt_acl_file other\n"), "another acl_file"),
        ("plugin_use unknown\n".to_owned(), "plugin_use"),
    ] {
        let site = Site::new(&format!("{OPEN}{lines}"));
        site.write("acl", "topic #\n");
        let done = site.command("run");
        assert!(done.status.code() == Some(2) && done.output.contains(said), "{lines}{}", done.output);
    }
}

#[test]
fn the_dashboard_of_mosquitto_is_left_out_with_a_warning() {
    let site =
        Site::new(&format!("{OPEN}listener {}\nprotocol http_api\nhttp_dir /dashboard\n", free_port()));
    let _gateway = site.run();
    site.client("device").ping().unwrap();
    assert!(site.read("stderr").contains("dashboard is not served"), "{}", site.read("stderr"));
}

#[test]
fn the_data_of_the_sqlite_plugin_stops_a_new_store_and_is_a_warning_beside_one_in_use() {
    let site = Site::new(&format!("{OPEN}persistence true\nplugin /usr/lib/mosquitto_persist_sqlite.so\n"));
    site.write("mosquitto.sqlite3", "SQLite format 3\0 and the rest of its first page");
    for command in ["check", "run", "run"] {
        let done = site.command(command);
        assert!(!done.status.success() && done.output.contains("mosquitto.sqlite3"), "{}", done.output);
    }
    fs::rename(site.path("mosquitto.sqlite3"), site.path("away")).unwrap();
    let gateway = site.run();
    site.client("device").publish(&Message::retained("state", "on", 1)).unwrap();
    gateway.stop();
    fs::rename(site.path("away"), site.path("mosquitto.sqlite3")).unwrap();
    let _gateway = site.run();
    assert!(site.read("stderr").contains("mosquitto.sqlite3 is not taken over"), "{}", site.read("stderr"));
}

#[test]
fn only_clients_set_aliases_unless_the_file_asks_for_them() {
    let site = Site::new(OPEN);
    let _gateway = site.run();
    let mut device = Login::fresh(Version::V5, "device").aliases(5).open(site.address).unwrap();
    device.subscribe("#", 1).unwrap();
    for topic in ["plant/press/level", "", ""] {
        device.publish(&Message { alias: Some(1), ..Message::new(topic, "7", 1) }).unwrap();
        let message = device.message().unwrap();
        assert_eq!((message.topic.as_str(), message.alias), ("plant/press/level", None));
    }
}

#[test]
fn log_type_all_logs_no_message_and_names_the_flag_that_does() {
    for is_verbose in [false, true] {
        let site = Site::new(&format!("{OPEN}log_type all\n"));
        let mut command = Command::new(program());
        command.arg("run").args(is_verbose.then_some("-v")).arg("--config").arg(site.path("mosquitto.conf"));
        let gateway = Process::start(&mut command, &site.path("stderr"));
        site.await_text("stderr", ": ready");
        site.client("device").publish(&Message::new("plant/level", "7", 1)).unwrap();
        gateway.stop();
        let log = site.read("stderr");
        assert_eq!(log.contains("plant/level"), is_verbose, "{log}");
        let warning = log.lines().find(|line| line.contains("mosquitto.conf:4: log_type")).expect(&log);
        assert!(warning.contains("WARN") && warning.contains(" -v"), "{warning}");
    }
}

#[test]
fn a_unix_socket_adds_the_rights_of_its_group_to_what_the_umask_gives() {
    let site = Site::new(&format!("{OPEN}listener 0 {{dir}}/mqtt.sock\n"));
    for (umask, mode) in [("077", 0o770), ("022", 0o775), ("000", 0o777)] {
        let mut command = Command::new("sh");
        command.args(["-c", r#"umask "$0"; exec "$@""#, umask]).arg(program());
        let gateway = site.run_with(command);
        let found = fs::metadata(site.path("mqtt.sock")).unwrap().permissions().mode();
        assert_eq!(found & 0o777, mode, "umask {umask}");
        gateway.stop();
    }
}
