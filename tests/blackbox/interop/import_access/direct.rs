//! `tidegate run --config mosquitto.conf`, beside Mosquitto with the same file.

use std::io::{Read, Write as _};
use std::net::{TcpListener, TcpStream};

use super::*;
use crate::harness::{Message, Proxy, Will};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

const RULES: &str = "topic read public/#\npattern read end/#\nuser admin\ntopic readwrite #\n\
                     topic readwrite $aws/#\nuser ann\ntopic readwrite home/#\ntopic deny home/safe\n";
const OTHER_RULES: &str = "pattern read end/#\npattern write public/#\nuser ann\ntopic read plant/#\n";

impl Site {
    /// Writes mosquitto.conf and the files that it may name. `{dir}` stands for their folder.
    fn configure(&self, config: &str) -> String {
        self.passwords("passwd", &["admin", "ann", "bob"]);
        self.write("aclfile", RULES);
        self.write("other-aclfile", OTHER_RULES);
        let config = format!("{config}persistence_location {{dir}}\n").replace("{dir}", &self.shown(""));
        self.write("mosquitto.conf", &config);
        config
    }

    fn run(&self) -> Process {
        let mut command = Command::new(program());
        command.arg("run").arg("--config").arg(self.path("mosquitto.conf"));
        let process = Process::start(&mut command, &self.path("tidegate.txt"));
        eventually("the gateway", PATIENCE, || match self.log().contains(": ready") {
            true => Ok(()),
            false => Err(self.log()),
        });
        process
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.path("tidegate.txt")).unwrap()
    }

    /// Runs a command with the configuration.
    fn command(&self, arguments: &[&str]) -> Stopped {
        run_program(&[arguments, &["--config", &self.shown("mosquitto.conf")]].concat(), self.folder.path())
    }
}

/// A listener for users with the main ACL, then `others`.
fn per_listener(users: SocketAddr, others: &str) -> String {
    format!(
        "per_listener_settings true\nlistener {} 127.0.0.1\nallow_anonymous true\n\
         password_file {{dir}}/passwd\nacl_file {{dir}}/aclfile\n{others}",
        users.port()
    )
}

#[test]
#[ignore = "slow"]
fn both_brokers_admit_and_deliver_the_same_with_the_same_file() {
    let Some(site) = Site::find() else { return };
    let [users, second] = [loopback(), loopback()];
    let listener = format!("listener {} 127.0.0.1\nallow_anonymous true\n", second.port());
    let common = "password_file {dir}/passwd\nacl_file {dir}/aclfile\n";
    for config in [
        format!("pid_file {{dir}}/pid\n{common}listener {} 127.0.0.1\n{listener}", users.port()),
        per_listener(users, &listener),
        per_listener(users, &format!("{listener}acl_file {{dir}}/aclfile\n")),
        per_listener(
            users,
            &format!("{listener}password_file {{dir}}/passwd\nacl_file {{dir}}/other-aclfile\n"),
        ),
    ] {
        let config = site.configure(&config);
        let decisions = || {
            let mut said = String::new();
            for address in [users, second] {
                for who in [anonymous(), login("ann")] {
                    rights(
                        &who,
                        address,
                        users,
                        &["public/a", "home/a", "home/safe", "plant/a", "$aws/a"],
                        &mut said,
                    );
                }
                site.doors(address, &mut said);
                let _ =
                    writeln!(said, "subscribes: {}", open(address, &login("bob")).subscribe("x", 1).is_ok());
            }
            said
        };
        let mosquitto = site.mosquitto(&config);
        let before = decisions();
        mosquitto.stop();
        let tidegate = site.run();
        assert_eq!(decisions(), before, "{config}");
        tidegate.stop();
        assert_has_both(&before);
    }
}

#[test]
fn a_file_that_would_lose_a_listener_a_bridge_or_a_protection_is_refused_at_its_line() {
    let Some(site) = Site::find() else { return };
    let start = format!("listener {} 127.0.0.1\npassword_file {{dir}}/passwd\n", loopback().port());
    site.write("wrong-aclfile", "user ann\ntopic denied a\n");
    for (lines, said) in [
        ("plugin /lib/mosquitto_dynamic_security.so\n", "mosquitto.conf:3: plugin: plugins are not loaded"),
        (
            "acl_fiel {dir}/aclfile\n",
            "mosquitto.conf:3: acl_fiel: Mosquitto has no such option; is \"acl_file\"",
        ),
        ("acl_file {dir}/missing\n", "mosquitto.conf:3: acl_file: "),
        ("acl_file {dir}/wrong-aclfile\n", "wrong-aclfile:2: topic: expected read, write"),
        ("mount_point a/\n", "mosquitto.conf:3: mount_point: "),
        ("per_listener_settings true\n", "mosquitto.conf:3: per_listener_settings: move it"),
        (
            "connection up\naddress 127.0.0.1:1\nbridge_tls_use_os_certs True\ntopic # out 1\n",
            "mosquitto.conf:5: bridge_tls_use_os_certs: expected true or false",
        ),
        ("connection up\ntopic # out 1\n", "mosquitto.conf:3: connection: the bridge is left out"),
    ] {
        site.configure(&format!("{start}{lines}"));
        for command in ["check", "run"] {
            let done = site.command(&[command]);
            assert!(done.status.code() == Some(2) && done.output.contains(said), "{lines}{}", done.output);
        }
    }
    site.configure(&format!("{start}log_dest topic\nmax_inflight_messages 7\n"));
    let done = site.command(&["check", "--set", "limits.sessions_max=77"]);
    for said in ["mosquitto.conf:3: log_dest: NOT", "sessions_max = 77  # flag", "mosquitto.conf:4\n", "# OK"]
    {
        assert!(done.status.success() && done.output.contains(said), "{said}\n{}", done.output);
    }
    assert_eq!(done.output.contains("stays root"), rustix::process::geteuid().is_root(), "{}", done.output);
}

#[test]
fn a_reload_does_not_take_the_acl_off_a_listener_that_stays_open() {
    let Some(site) = Site::find() else { return };
    let [local, guarded] = [loopback(), loopback()];
    let block = |at: SocketAddr| format!("listener {} 127.0.0.1\nallow_anonymous true\n", at.port());
    let first = format!("per_listener_settings true\n{}", block(local));
    site.configure(&format!("{first}{}acl_file {{dir}}/aclfile\n", block(guarded)));
    let tidegate = site.run();
    assert!(site.command(&["reload"]).status.success());
    site.configure(&first);
    let done = site.command(&["reload"]);
    assert!(!done.status.success() && done.output.contains("restart the gateway"), "{}", done.output);
    let mut client = open(guarded, &anonymous());
    client.subscribe("#", 1).unwrap();
    let mut writer = open(local, &Login::fresh(Version::V311, "writer"));
    writer.publish(&Message::new("plant/a", "secret", 1)).unwrap();
    writer.publish(&Message::new("public/a", "end", 1)).unwrap();
    assert!(client.messages_until("end").unwrap().is_empty());
    tidegate.stop();
}

#[test]
fn password_and_acl_files_are_read_again_where_they_are() {
    let Some(site) = Site::find() else { return };
    let address = loopback();
    site.configure(&per_listener(address, ""));
    let tidegate = site.run();
    let bob_writes =
        || carries(open(address, &login("bob")), "plant/a", open(address, &login("admin")), false);
    assert!(!bob_writes() && login("eve").open(address).is_err());
    site.passwords("passwd", &["admin", "bob", "eve"]);
    site.write("aclfile", &format!("{RULES}user bob\ntopic write plant/#\n"));
    tidegate.hang_up();
    drop(open(address, &login("eve")));
    assert!(bob_writes() && login("ann").open(address).is_err());
    let explained = site.command(&["acl", "explain", "bob", "c", "write", "plant/a"]).output;
    assert!(explained.contains("aclfile:10: allow write"), "{explained}");

    site.write("aclfile", "topic wrote a\n");
    let done = site.command(&["reload"]);
    assert!(!done.status.success() && done.output.contains("aclfile:1: topic: "), "{}", done.output);
    assert!(bob_writes(), "the old rules stay");

    site.write("aclfile", "");
    let done = site.command(&["reload"]);
    assert!(done.status.success() && done.output.contains("there are no rules in it"), "{}", done.output);
    assert!(open(address, &login("admin")).subscribe("#", 1).is_err(), "an empty file allows nothing");
    tidegate.stop();
}

#[test]
fn a_password_file_that_is_added_ends_the_connections_of_unchecked_names() {
    let Some(site) = Site::find() else { return };
    let address = loopback();
    let config =
        format!("listener {} 127.0.0.1\nallow_anonymous true\nacl_file {{dir}}/aclfile\n", address.port());
    site.configure(&config);
    let tidegate = site.run();
    let impostor = Login::fresh(Version::V311, "c").user("admin", "a guess");
    let mut claimed = open(address, &impostor);
    let mut nameless = open(address, &anonymous());
    site.configure(&format!("{config}password_file {{dir}}/passwd\n"));
    assert!(site.command(&["reload"]).status.success());
    claimed.closed().unwrap();
    nameless.ping().unwrap();
    assert!(impostor.open(address).is_err());
    tidegate.stop();
}

#[test]
fn a_client_whose_will_is_denied_is_admitted_without_it_and_named() {
    let Some(site) = Site::find() else { return };
    let address = loopback();
    site.configure(&per_listener(address, ""));
    let tidegate = site.run();
    let mut admin = open(address, &login("admin"));
    admin.subscribe("#", 1).unwrap();
    let first = login("ann").will(Will::new("plant/status", "denied", 1)).open(address).unwrap();
    let why = site.command(&["why"]).output;
    assert!(why.contains("without its will") && why.contains("plant/status"), "{why}");
    drop(first);
    drop(login("ann").will(Will::new("home/status", "end", 1)).open(address).unwrap());
    assert!(admin.messages_until("end").unwrap().is_empty());
    tidegate.stop();
}

#[test]
fn an_offline_session_and_a_will_keep_the_rights_of_their_listener_across_a_kill() {
    let Some(site) = Site::find() else { return };
    let [users, local] = [loopback(), loopback()];
    site.configure(&per_listener(
        users,
        &format!("listener {} 127.0.0.1\nallow_anonymous true\n", local.port()),
    ));
    site.write("conf.d/own.toml", "[limits]\nwill_grace = \"1s\"\n");
    let tidegate = site.run();
    let logger = Login::persistent(Version::V311, "logger");
    let mut client = open(local, &logger);
    client.subscribe("plant/#", 1).unwrap();
    client.disconnect().unwrap();
    let driver = open(local, &anonymous().will(Will::new("plant/driver", "end", 1)));
    drop((tidegate, driver));

    let tidegate = site.run();
    open(users, &login("admin")).publish(&Message::new("plant/a", "while offline", 1)).unwrap();
    let mut client = open(local, &logger);
    let mut texts = [0, 1].map(|_| client.message().unwrap().text());
    texts.sort_unstable();
    assert_eq!(texts, ["end", "while offline"]);
    tidegate.stop();
}

#[test]
#[ignore = "slow"]
fn a_bridge_that_drops_in_an_outage_is_named_with_the_line_that_mends_it() {
    let (Some(site), Some(tools)) = (Site::find(), Tools::find()) else { return };
    let central = Upstream::start(&tools);
    let address = loopback();
    let uplink = Proxy::to(central.address()).unwrap();
    uplink.cut();
    let config = format!(
        "listener {} 127.0.0.1\nallow_anonymous true\nconnection up\naddress {}\nrestart_timeout 1\n\
         remote_username u\nremote_password a=b\ntopic tele/# out 0\n",
        address.port(),
        uplink.address()
    );
    site.configure(&config);
    let tidegate = site.run();
    let remedy = "queue_qos0_messages true";
    assert!(site.log().contains(remedy), "{}", site.log());
    assert!(site.command(&["status"]).output.contains(remedy));
    site.configure(&format!("{remedy}\n{config}"));
    let done = site.command(&["reload"]);
    assert!(done.status.success() && !done.output.contains("drops messages"), "{}", done.output);
    assert!(!site.command(&["status"]).output.contains(remedy));

    let mut office = open(central.address(), &anonymous());
    office.subscribe("tele/#", 1).unwrap();
    let mut plug = open(address, &anonymous());
    for n in 0..50 {
        plug.send(&Message::new("tele/plug", n.to_string(), 0)).unwrap();
    }
    plug.publish(&Message::new("tele/plug", "end", 1)).unwrap();
    uplink.mend();
    assert_eq!(office.messages_until("end").unwrap().len(), 50);
    tidegate.stop();
}

#[test]
fn each_loss_is_one_problem_whose_remedy_is_a_line_of_mosquitto_conf() {
    let Some(site) = Site::find() else { return };
    let address = loopback();
    site.configure(&format!(
        "listener {} 127.0.0.1\nallow_anonymous true\nmax_queued_messages 1\nconnection up\naddress {}\n\
         topic tele/# out 0\n",
        address.port(),
        loopback()
    ));
    let tidegate = site.run();
    let mut panel = open(address, &Login::persistent(Version::V311, "panel"));
    panel.subscribe("tele/#", 1).unwrap();
    panel.disconnect().unwrap();
    let mut plug = open(address, &anonymous());
    let status = eventually("both losses", PATIENCE, || {
        for _ in 0..30 {
            plug.publish(&Message::new("tele/plug", "x", 1)).unwrap();
        }
        let status = site.command(&["status"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
        let has_both = status.contains("up has dropped") && status.contains("panel is full");
        if has_both { Ok(status) } else { Err(status) }
    });
    for remedy in ["queue_qos0_messages true", "max_queued_messages in mosquitto.conf"] {
        assert!(status.contains(remedy), "{remedy} in {status}");
    }
    for absent in ["drops messages in an outage", "keep_qos0", "[queue]"] {
        assert!(!status.contains(absent), "{absent} in {status}");
    }
    tidegate.stop();
}

/// Refuses logins of MQTT 5.0 as an old broker does, and connects the first other one to `central`.
fn without_mqtt_5(central: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let copy = |mut from: TcpStream, mut to: TcpStream| drop(std::io::copy(&mut from, &mut to));
    std::thread::spawn(move || {
        for mut near in listener.incoming().flatten() {
            let mut connect = [0; 1024];
            let bytes = near.read(&mut connect).unwrap();
            if connect[..bytes].windows(5).any(|part| part == b"MQTT\x05") {
                near.write_all(&[0x20, 2, 0, 1]).unwrap();
                continue;
            }
            let mut far = TcpStream::connect(central).unwrap();
            far.write_all(&connect[..bytes]).unwrap();
            let from = far.try_clone().unwrap();
            let to = near.try_clone().unwrap();
            std::thread::spawn(move || copy(from, to));
            return copy(near, far);
        }
    });
    address
}

#[test]
#[ignore = "slow"]
fn both_ways_to_a_broker_without_mqtt_5_brings_everything_in_and_sends_nothing_back() {
    let (Some(site), Some(tools)) = (Site::find(), Tools::find()) else { return };
    let central = Upstream::with(&tools, "");
    let address = loopback();
    site.configure(&format!(
        "listener {} 127.0.0.1\nallow_anonymous true\nconnection up\naddress {}\nnotifications false\n\
         bridge_protocol_version mqttv311\ntopic lamp both 1\ntopic pump/# in 1\ntopic pump/state out 1\n",
        address.port(),
        without_mqtt_5(central.address())
    ));
    let mut office = open(central.address(), &anonymous());
    office.subscribe("#", 1).unwrap();
    let tidegate = site.run();
    let mut shed = open(address, &anonymous());
    shed.subscribe("#", 1).unwrap();
    let texts_until = |client: &mut Client, last: &str| -> Vec<String> {
        client.messages_until(last).unwrap().iter().map(Message::text).collect()
    };
    shed.publish(&Message::new("lamp", "on", 1)).unwrap();
    shed.publish(&Message::new("pump/state", "running", 1)).unwrap();
    assert_eq!(texts_until(&mut office, "running"), ["on"]);
    office.publish(&Message::new("lamp", "off", 1)).unwrap();
    office.publish(&Message::new("pump/set", "stop", 1)).unwrap();
    assert_eq!(texts_until(&mut shed, "stop"), ["on", "running", "on", "off"], "only the lamp's echo comes");
    shed.publish(&Message::new("pump/state", "stopped", 1)).unwrap();
    assert_eq!(texts_until(&mut office, "stopped"), ["off", "stop"], "nothing was sent back");
    assert!(site.log().contains("local subscribers get them twice"), "{}", site.log());
    tidegate.stop();
}

#[test]
#[ignore = "slow"]
fn cleansession_keeps_the_backlog_and_brings_no_old_command() {
    let (Some(site), Some(tools)) = (Site::find(), Tools::find()) else { return };
    for version in ["mqttv311", "mqttv50"] {
        let central = Upstream::with(&tools, "");
        let address = loopback();
        let uplink = Proxy::to(central.address()).unwrap();
        uplink.cut();
        // An earlier run without the line has left a session, in which a command waits.
        let mut earlier = open(central.address(), &Login::persistent(Version::V311, "gateway"));
        earlier.subscribe("valve", 1).unwrap();
        earlier.disconnect().unwrap();
        let mut office = open(central.address(), &anonymous());
        office.subscribe("level", 1).unwrap();
        office.publish(&Message::new("valve", "old", 1)).unwrap();
        site.configure(&format!(
            "listener {} 127.0.0.1\nallow_anonymous true\nconnection up\naddress {}\nrestart_timeout 1\n\
             remote_clientid gateway\ncleansession true\nbridge_protocol_version {version}\n\
             topic valve in 1\ntopic level out 1\n",
            address.port(),
            uplink.address()
        ));
        let tidegate = site.run();
        let mut shed = open(address, &anonymous());
        shed.subscribe("valve", 1).unwrap();
        shed.publish(&Message::new("level", version, 1)).unwrap();
        uplink.mend();
        office.messages_until(version).unwrap();
        office.publish(&Message::new("valve", "new", 1)).unwrap();
        assert_eq!(shed.message().unwrap().text(), "new", "{version}");
        tidegate.stop();
    }
}
