//! Lines that make Mosquitto stricter. The expected codes are those of its `handle_connect.c`.

use std::net::TcpListener;

use rustls::version::{TLS12, TLS13};

use super::*;
use crate::harness::{Ca, Far, Message, Tunnel, needs, shakes_hands};
use crate::interop::import::HASH;

const CERTIFICATE: &str = "certfile {dir}/server.pem\nkeyfile {dir}/server.key\n";

impl Site {
    /// Writes `ca.pem`, and the files of [`CERTIFICATE`].
    fn write_certificates(&self) -> Ca {
        let ca = Ca::new("site");
        ca.write(&self.path("ca.pem"));
        ca.sign("server", self.folder.path());
        ca
    }

    /// The reason code of the CONNACK. A return code of MQTT 3.x is given as its equal in MQTT 5.0.
    fn answer(&self, login: &Login) -> u8 {
        login.ask(self.address).unwrap().connack.reason
    }

    fn await_why(&self, part: &str) {
        eventually(part, PATIENCE, || {
            let why = self.command("why").output.split_whitespace().collect::<Vec<_>>().join(" ");
            if why.contains(part) { Ok(()) } else { Err(why) }
        });
    }
}

#[test]
fn tls_version_keeps_out_a_device_with_tls_1_2() {
    let site = Site::new(&format!("{OPEN}{CERTIFICATE}tls_version tlsv1.3\n"));
    let ca = site.write_certificates();
    let _gateway = site.run();

    let is_admitted = [&TLS12, &TLS13].map(|version| {
        let tunnel = Tunnel::to(Far::Tls(site.address.port(), ca.client_of(&[version], None)));
        Login::fresh(Version::V5, "probe").open(tunnel.address()).is_ok()
    });
    assert_eq!(is_admitted, [false, true]);
    site.await_why("it does not offer TLS 1.3");
}

#[test]
fn bridge_tls_version_rejects_a_central_broker_with_tls_1_2() {
    for (version, is_accepted) in [(&TLS12, false), (&TLS13, true)] {
        let central = TcpListener::bind("127.0.0.1:0").unwrap();
        let site = Site::new(&format!(
            "{OPEN}connection up\naddress localhost:{}\nbridge_cafile {{dir}}/ca.pem\nbridge_tls_version tlsv1.3\n\
             topic # out 1\n",
            central.local_addr().unwrap().port()
        ));
        let own = site.write_certificates().sign("central", site.folder.path());
        let _gateway = site.run();

        assert_eq!(shakes_hands(&central, &own, version), is_accepted);
        if !is_accepted {
            site.await_text("stderr", "below the bridge's `tls_version_min`");
        }
    }
}

#[test]
fn accept_protocol_versions_rejects_the_other_versions_until_a_reload_adds_them() {
    let site = Site::new(&format!("{OPEN}accept_protocol_versions 4\n"));
    let _gateway = site.run();
    let answers =
        || Version::ALL.map(|version| site.answer(&Login::fresh(version, &format!("meter-{version}"))));
    assert_eq!(answers(), [0x84, 0, 0x84]);
    site.await_why("it speaks MQTT 5.0, which this listener does not accept");

    site.configure(&format!("{OPEN}accept_protocol_versions 3, 5\n"));
    assert!(site.command("reload").status.success());
    assert_eq!(answers(), [0, 0x84, 0]);
}

#[test]
fn allow_zero_length_clientid_false_rejects_an_empty_id() {
    for first in ["", "per_listener_settings true\n"] {
        let site = Site::new(&format!("{first}{OPEN}allow_zero_length_clientid false\n"));
        let _gateway = site.run();
        let answers =
            |id| [Version::V311, Version::V5].map(|version| site.answer(&Login::fresh(version, id)));
        assert_eq!(answers(""), [0x85, 0x80]);
        site.await_why("its client ID is empty");
        assert_eq!(answers("meter"), [0, 0]);
    }
}

#[test]
fn use_username_as_clientid_rejects_a_client_without_a_user_name() {
    let site = Site::new(&format!("{OPEN}use_username_as_clientid true\n"));
    let _gateway = site.run();
    let answers = Version::ALL.map(|version| site.answer(&Login::fresh(version, "nameless")));
    assert_eq!(answers, [0x87; 3]);
    site.await_why("it sends no user name");
}

#[test]
fn use_username_as_clientid_gives_each_user_one_session_and_its_own_topics() {
    let access = "password_file {dir}/passwd\nacl_file {dir}/acl\n";
    let site = Site::new(&format!("{OPEN}{access}use_username_as_clientid true\n"));
    site.write("passwd", &format!("ann:{HASH}\nbob:{HASH}\n"));
    site.write("acl", "pattern readwrite %c/#\n");
    let _gateway = site.run();
    let login = |user, id| Login::persistent(Version::V5, id).user(user, "secret");

    let mut ann = login("ann", "phone").open(site.address).unwrap();
    assert_eq!(ann.connack.assigned_id, None);
    assert_ne!(site.answer(&login("ann", "other").user("ann", "wrong")), 0);
    for id in ["phone", "ann"] {
        let mut bob = login("bob", id).open(site.address).unwrap();
        assert_eq!(bob.publish(&Message::new("ann/door", "open", 1)).unwrap(), 0x87);
    }
    assert!(ann.publish(&Message::new("ann/door", "open", 1)).unwrap() < 0x80);

    let again = login("ann", "").open(site.address).unwrap();
    assert!(again.connack.session_present);
    assert_eq!(again.connack.assigned_id.as_deref(), Some("ann"));
    ann.closed().unwrap();
}

#[test]
fn use_username_as_clientid_takes_the_name_in_a_certificate() {
    let mutual = "cafile {dir}/ca.pem\nrequire_certificate true\nuse_identity_as_username true\n";
    let site = Site::new(&format!("{OPEN}{CERTIFICATE}{mutual}use_username_as_clientid true\n"));
    let ca = site.write_certificates();
    let _gateway = site.run();

    let own = ca.sign("pump-1", site.folder.path());
    let tunnel = Tunnel::to(Far::Tls(site.address.port(), ca.client(Some(&own))));
    let pump = Login::fresh(Version::V5, "").user("admin", "any").open(tunnel.address()).unwrap();
    assert_eq!(pump.connack.assigned_id.as_deref(), Some("pump-1"));
}

#[test]
fn max_queued_bytes_counts_only_the_payloads_of_short_readings() {
    // Without a limit on messages, Mosquitto keeps 2,000 of them.
    for (line, count) in [("", 900), ("max_queued_messages 0\n", 2000)] {
        let site = Site::new(&format!("{OPEN}max_queued_bytes 10000\n{line}"));
        let _gateway = site.run();
        let recorder = Login::persistent(Version::V5, "recorder");
        let mut client = recorder.open(site.address).unwrap();
        client.subscribe("plant/#", 1).unwrap();
        client.half_close().unwrap();
        client.closed().unwrap();

        let topic = format!("plant/{}", "boiler/".repeat(25));
        let readings = (0..count).map(|n| Message::new(&topic, format!("{n:05}"), 1));
        site.client("sensor").publish_all(readings, 100).unwrap();
        let mut client = recorder.open(site.address).unwrap();
        for n in 0..count {
            assert_eq!(client.message().unwrap().text(), format!("{n:05}"));
        }
    }
}

#[test]
fn a_listener_without_an_address_serves_ipv4_whatever_the_kernels_default_is() {
    const ONLY_V6: &str = "ip link set lo up; echo 1 >/proc/sys/net/ipv6/bindv6only; exec \"$0\" \"$@\"";
    let Some(()) = needs::root_with_mounts() else { return };
    let Some(_) = needs::peer(|| needs::program("ip").and(needs::program("nsenter"))) else { return };
    if !std::path::Path::new("/proc/sys/net/ipv6").exists() {
        return needs::lack("IPv6");
    }

    for (address, serves_ipv4) in [("", true), ("::", false)] {
        let site = Site::new(&format!("{}pid_file {{dir}}/pid\n", OPEN.replace("127.0.0.1", address)));
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-ec", ONLY_V6]).arg(program());
        let _gateway = site.run_with(command);

        let pid = eventually("the pid file", PATIENCE, || {
            site.read("pid").trim().parse::<u32>().map_err(|_| String::new())
        });
        let connect = format!(": </dev/tcp/127.0.0.1/{}", site.address.port());
        let mut device = Command::new("nsenter");
        device.args(["--net", "--target", &pid.to_string(), "bash", "-c", &connect]);
        assert_eq!(device.output().unwrap().status.success(), serves_ipv4, "{address}");
    }
}
