//! Ways out of a plant with real programs on them: tinyproxy, the SOCKS server MicroSocks, and Mosquitto's
//! WebSocket. TLS goes from the gateway to Mosquitto through both proxies.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::harness::{
    Ca, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually, free_port, needs,
};
use crate::interop::tools::mosquitto;

/// Messages of each way.
const MESSAGES: u64 = 300;
const PASSWORD: &str = "s3cret";

/// Mosquitto and a proxy.
fn found(proxy: &str) -> Option<(PathBuf, PathBuf)> {
    let [mosquitto, _] = mosquitto()?;
    Some((mosquitto, needs::peer(|| needs::program(proxy))?))
}

/// A program on the way, which ends with the test.
struct Service(Child);

impl Service {
    /// Starts it, and waits until it takes connections.
    fn start(command: &mut Command, port: u16, log: &Path) -> Self {
        let log = File::create(log).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let service = Self(command.spawn().unwrap());
        eventually("a connection to the service", PATIENCE, || {
            std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).map(drop).map_err(|e| e.to_string())
        });
        service
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        drop(self.0.wait());
    }
}

/// Mosquitto with a port for plain MQTT, one for TLS and one for WebSocket.
struct Central {
    _process: Service,
    folder: TempDir,
    plain: u16,
    tls: u16,
    websocket: u16,
}

impl Central {
    fn start(mosquitto: &Path) -> Self {
        let folder = tempfile::Builder::new().prefix("tidegate-ways-").tempdir().unwrap();
        let ca = Ca::new("datacenter");
        ca.write(&folder.path().join("ca.pem"));
        let (cert, key) = ca.sign("localhost", folder.path());
        let [plain, tls, websocket] = [free_port(), free_port(), free_port()];
        let config = format!(
            "allow_anonymous true\n{}listener {plain} 127.0.0.1\nlistener {tls} 127.0.0.1\ncertfile {}\nkeyfile {}\n\
             listener {websocket} 127.0.0.1\nprotocol websockets\n",
            // Without this line it drops root's rights and cannot read the key.
            if rustix::process::geteuid().is_root() { "user root\n" } else { "" },
            cert.display(),
            key.display(),
        );
        let file = folder.path().join("mosquitto.conf");
        std::fs::write(&file, config).unwrap();
        let mut command = Command::new(mosquitto);
        let process = Service::start(command.arg("-c").arg(file), plain, &folder.path().join("log.txt"));
        Self { _process: process, folder, plain, tls, websocket }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A gateway that reaches it at `url`, in the way that `keys` say.
    fn gateway(&self, url: &str, keys: &str) -> Gateway {
        let config = format!(
            "[[bridge]]\nname = \"central\"\nurl = \"{url}\"\nclient_id = \"gateway-17\"\nbackoff_min = \"50ms\"\n\
             backoff_max = \"500ms\"\n{keys}\n[[bridge.out]]\nfilter = \"plant/#\"\n\n[[bridge.in]]\nfilter = \"cmd/#\"\n"
        );
        GatewayOptions::new().config(&config).start()
    }

    fn trust(&self) -> String {
        format!("ca_file = \"{}\"\n", self.file("ca.pem").display())
    }

    /// Every message arrives once and in order, and a command comes back.
    fn check(&self, gateway: &Gateway) {
        let address = (Ipv4Addr::LOCALHOST, self.plain).into();
        let mut reader = Login::fresh(Version::V5, "reader").open(address).unwrap();
        reader.subscribe("plant/#", 1).unwrap();
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device.subscribe("cmd/#", 1).unwrap();
        for n in 0..MESSAGES {
            device.publish(&Message::new("plant/a", n.to_string(), 1)).unwrap();
        }
        for n in 0..MESSAGES {
            assert_eq!(reader.message().unwrap().text(), n.to_string());
        }
        reader.publish(&Message::new("cmd/pump", "start", 1)).unwrap();
        assert_eq!(device.message().unwrap().text(), "start");
    }
}

#[test]
fn messages_cross_tinyproxy_with_a_password_and_tls_from_end_to_end() {
    let Some((mosquitto, tinyproxy)) = found("/usr/bin/tinyproxy") else { return };
    let central = Central::start(&mosquitto);
    let port = free_port();
    let config = format!("Port {port}\nListen 127.0.0.1\nTimeout 60\nBasicAuth gw {PASSWORD}\n");
    std::fs::write(central.file("tinyproxy.conf"), config).unwrap();
    let mut command = Command::new(tinyproxy);
    command.arg("-d").arg("-c").arg(central.file("tinyproxy.conf"));
    let _proxy = Service::start(&mut command, port, &central.file("tinyproxy.txt"));

    let password = central.file("proxy.password");
    std::fs::write(&password, "wrong\n").unwrap();
    let keys = format!(
        "{}proxy = \"http://127.0.0.1:{port}\"\nproxy_username = \"gw\"\nproxy_password_file = \"{}\"\n",
        central.trust(),
        password.display()
    );
    let gateway = central.gateway(&format!("mqtts://localhost:{}", central.tls), &keys);
    let said = gateway.await_status("a refused login", |status| {
        status["links"][0]["last_error"].as_str().map(str::to_owned)
    });
    assert!(said.starts_with("the proxy rejects the login"), "{said}");
    gateway.await_line(&["the bridge is offline", "the proxy rejects the login", "proxy_password_file"]);
    std::fs::write(&password, format!("{PASSWORD}\n")).unwrap();
    central.check(&gateway);
}

#[test]
fn messages_cross_a_socks_server_with_tls_from_end_to_end() {
    let Some((mosquitto, microsocks)) = found("microsocks") else { return };
    let central = Central::start(&mosquitto);
    let port = free_port();
    let mut command = Command::new(microsocks);
    // Without `-b` it tries only the first address of a name. In a container, that of localhost is ::1.
    command.args(["-i", "127.0.0.1", "-b", "127.0.0.1", "-p", &port.to_string()]);
    let _proxy = Service::start(&mut command, port, &central.file("microsocks.txt"));
    let keys = format!("{}proxy = \"socks5://127.0.0.1:{port}\"\n", central.trust());
    let gateway = central.gateway(&format!("mqtts://localhost:{}", central.tls), &keys);
    central.check(&gateway);
}

#[test]
fn messages_reach_mosquitto_over_a_websocket() {
    let Some([mosquitto, _]) = mosquitto() else { return };
    let central = Central::start(&mosquitto);
    let gateway = central.gateway(&format!("ws://127.0.0.1:{}/mqtt", central.websocket), "");
    central.check(&gateway);
}

/// The ServerHello of TLS 1.3 at the start of `bytes` has the extension `pre_shared_key`. The server sends no
/// certificate then (RFC 8446, 2.2).
fn is_resumed(bytes: &[u8]) -> bool {
    let number = |at: usize| usize::from(u16::from_be_bytes([bytes[at], bytes[at + 1]]));
    // Behind the headers, version and random: session id, cipher suite, compression, length of the
    // extensions.
    let first = 44 + usize::from(bytes[43]) + 5;
    let next = |at: &usize| Some(at + 4 + number(at + 2)).filter(|next| *next < 5 + number(3));
    std::iter::successors(Some(first), next).any(|at| number(at) == 41)
}

#[test]
#[ignore = "peer version"]
fn later_tls_connections_to_mosquitto_are_resumed() {
    let Some([mosquitto, _]) = mosquitto() else { return };
    let central = Central::start(&mosquitto);
    let downloads = Arc::new(Mutex::new(Vec::<Vec<u8>>::new()));
    let all = Arc::clone(&downloads);
    let uplink = Proxy::watched((Ipv4Addr::LOCALHOST, central.tls).into(), move || {
        let (all, mut connections) = (Arc::clone(&all), all.lock().unwrap());
        let index = connections.len();
        connections.push(Vec::new());
        [Box::new(|_| {}), Box::new(move |bytes| all.lock().unwrap()[index].extend(bytes))]
    })
    .unwrap();
    let keys = format!("{}server_name = \"localhost\"\n", central.trust());
    let gateway = central.gateway(&format!("mqtts://{}", uplink.address()), &keys);
    for reconnects in 0..4 {
        gateway.await_status("a connection", |status| {
            let link = &status["links"][0];
            (link["state"] == "up" && link["reconnects"] == reconnects).then_some(())
        });
        let bytes = downloads.lock().unwrap().last().unwrap().clone();
        eprintln!(
            "connection {}: {} bytes from Mosquitto, resumed: {}",
            reconnects + 1,
            bytes.len(),
            is_resumed(&bytes)
        );
        assert_eq!(is_resumed(&bytes), reconnects > 0);
        uplink.cut();
        uplink.mend();
    }
    central.check(&gateway);
}
