//! What the log says when real clients are rejected: each cause is provoked by a program that people use.

mod logins;
mod traffic;

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::harness::{Ca, Deadline, Gateway, GatewayOptions, PATIENCE, free_port, run_program};
use crate::interop::tools::{Clients, Tools, openssl_and_curl};

/// A gateway with passwords, rules and listeners of all kinds.
struct World {
    gateway: Gateway,
    files: tempfile::TempDir,
    ca: Ca,
    mqtts: u16,
    mutual: u16,
    ws: u16,
}

impl World {
    fn start() -> Self {
        Self::with(GatewayOptions::new())
    }

    fn with(mut options: GatewayOptions) -> Self {
        let files = tempfile::tempdir().unwrap();
        let ca = Ca::new("tidegate interop authority");
        ca.sign("server", files.path());
        ca.write(&files.path().join("ca.pem"));
        let revoked = ca.sign("revoked", files.path());
        ca.revoke(&[&revoked.0], 2099, &files.path().join("clients.crl"));
        let batch = files.path().join("batch");
        std::fs::write(&batch, "ann:secret\neve:secret\n").unwrap();
        let passwords = files.path().join("passwords").display().to_string();
        let made = Command::new(crate::harness::program())
            .args(["passwd", &passwords, "--batch", "--scram"])
            .stdin(std::fs::File::open(&batch).unwrap())
            .stdout(Stdio::null())
            .status();
        assert!(made.unwrap().success());
        std::fs::write(files.path().join("acl"), "allow write plant/#\nallow read plant/#\n").unwrap();
        let [mqtts, mutual, ws] = std::array::from_fn(|_| free_port());
        let at = |name: &str| files.path().join(name).display().to_string();
        let tls = format!("cert_file = \"{}\"\nkey_file = \"{}\"\n", at("server.pem"), at("server.key"));
        let urls = [
            (format!("mqtts://127.0.0.1:{mqtts}"), tls.clone()),
            (
                format!("mqtts://127.0.0.1:{mutual}"),
                format!(
                    "{tls}client_ca_file = \"{}\"\nclient_crl_file = \"{}\"\n",
                    at("ca.pem"),
                    at("clients.crl")
                ),
            ),
            (format!("ws://127.0.0.1:{ws}/mqtt"), String::new()),
        ];
        let mut config = format!("[access]\npassword_file = \"{passwords}\"\nacl_file = \"{}\"\n", at("acl"));
        for (url, more) in &urls {
            config += &format!("[[listener]]\nurl = \"{url}\"\n{more}");
            options = options.listen(url);
        }
        Self { gateway: options.config(&config).start(), files, ca, mqtts, mutual, ws }
    }

    fn file(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    /// Runs a client to its end, which a refusal brings about; whether it succeeded.
    fn run(&self, program: &Path, arguments: &[&str]) -> bool {
        let mut child = begin(program, arguments);
        let deadline = Deadline::after(PATIENCE);
        while child.try_wait().unwrap().is_none() && !deadline.is_over() {
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = child.kill();
        child.wait().unwrap().success()
    }

    fn await_line(&self, parts: &[&str]) {
        self.gateway.await_line(parts);
    }
}

/// Starts a client.
fn begin(program: &Path, arguments: &[&str]) -> Child {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().unwrap()
}

#[test]
fn clients_of_mosquitto_are_told_from_each_other_by_what_is_wrong() {
    let Some(tools) = Tools::find() else { return };
    let world = World::start();
    let publish = |port: u16, more: &[&str]| {
        let port = port.to_string();
        let always = ["-h", "127.0.0.1", "-p", &port, "-t", "plant/1", "-m", "x", "-q", "1"];
        world.run(&tools.mosquitto_pub, &[&always[..], more].concat());
    };
    let plain = world.gateway.address().port();
    publish(plain, &["-i", "pump-1", "-u", "ann", "-P", "wrong"]);
    world.await_line(&["pump-1 at 127.0.0.1", "wrong password for user ann"]);
    publish(plain, &["-i", "pump-2", "-u", "bob", "-P", "secret"]);
    world.await_line(&["pump-2 at 127.0.0.1", "there is no user of the name"]);
    publish(plain, &["-i", "pump-3"]);
    world.await_line(&["pump-3 at 127.0.0.1", "sends no user name"]);
    let ca = world.file("ca.pem");
    publish(plain, &["--cafile", &ca]);
    world.await_line(&["speaks TLS", "port does not use TLS"]);
    publish(world.mqtts, &["-i", "pump-4"]);
    world.await_line(&["speaks MQTT without TLS", "port requires TLS"]);
    let other = world.file("other.pem");
    Ca::new("somebody else").write(Path::new(&other));
    publish(world.mqtts, &["--cafile", &other]);
    world.await_line(&["does not trust the certificate of this gateway", "the CA that signed it"]);
    publish(world.mutual, &["--insecure", "--cafile", &ca]);
    world.await_line(&["sends no certificate"]);
    let cert = world.file("revoked.pem");
    let key = world.file("revoked.key");
    publish(world.mutual, &["--insecure", "--cafile", &ca, "--cert", &cert, "--key", &key]);
    world.await_line(&["its certificate was revoked", "client_crl_file"]);
}

#[test]
fn openssl_and_curl_are_told_what_is_wrong() {
    let Some([openssl, curl]) = openssl_and_curl() else { return };
    let world = World::start();
    let foreign = Ca::new("somebody else").sign("intruder", world.files.path());
    let cert = foreign.0.display().to_string();
    let key = foreign.1.display().to_string();
    let mutual = format!("127.0.0.1:{}", world.mutual);
    world.run(&openssl, &["s_client", "-connect", &mutual, "-cert", &cert, "-key", &key]);
    world.await_line(&["signed by an unknown CA", "client_ca_file"]);
    world.run(&openssl, &["s_client", "-connect", &world.gateway.address().to_string()]);
    world.await_line(&["speaks TLS", "port does not use TLS"]);
    world.run(&curl, &["--noproxy", "*", "-m", "3", &format!("http://{}/", world.gateway.address())]);
    world.await_line(&["an HTTP request", "this port is for MQTT"]);
    world.run(&curl, &["--noproxy", "*", "-m", "3", &format!("http://127.0.0.1:{}/mqtt", world.ws)]);
    world.await_line(&["this port is for WebSockets", "an ordinary HTTP request"]);
    let _ = &world.ca;
}

#[test]
fn paho_and_mqtt_js_are_told_what_is_wrong() {
    let Some(clients) = Clients::find() else { return };
    let world = World::start();
    let port = world.gateway.address().port();
    let paho = |name: &str, keep_alive: u32, then: &str| {
        let script = format!(
            "import sys, time, paho.mqtt.client as m\n\
             c = m.Client(m.CallbackAPIVersion.VERSION2, client_id='{name}', reconnect_on_failure=False)\n\
             c.username_pw_set('ann', 'secret')\n\
             {then}\n\
             c.connect('127.0.0.1', {port}, {keep_alive})\n\
             t = time.time() + 3\n\
             while time.time() < t and c.loop(0.1) == 0: pass\n"
        );
        world.run(Path::new(&clients.python), &["-c", &script]);
    };
    paho("meter-1", 60, "c.on_connect = lambda c, *a: c.publish('office/1', 'x', 1)");
    world.await_line(&["meter-1 at 127.0.0.1 may not publish to office/1"]);
    paho("meter-2", 60, "c.on_connect = lambda c, *a: c.subscribe('office/#')");
    world.await_line(&["meter-2 at 127.0.0.1 may not subscribe to office/#"]);
    paho("meter-3", 60, "c.will_set('office/state', 'gone')");
    world.await_line(&["meter-3 at 127.0.0.1", "may not publish its will to office/state"]);
    paho("meter-4", 60, "c.on_connect = lambda c, *a: c.publish('plant/1', b'x' * 1500000, 1)");
    world.await_line(&["meter-4 at 127.0.0.1", "1,500,0", "plant/1", "limits.packet_max"]);
    let js = |url: &str, more: &str| {
        let script = format!(
            "const c = require('mqtt').connect('{url}', {{username: 'ann', password: 'secret', reconnectPeriod: 0, {more}}});\
             c.on('error', () => {{}}); setTimeout(() => process.exit(0), 3000)"
        );
        world.run(&clients.node, &["-e", &script]);
    };
    js(&format!("ws://127.0.0.1:{}/wrong", world.ws), "clientId: 'panel-1'");
    world.await_line(&["requests the WebSocket path /wrong", "serves /mqtt"]);
    js(&format!("mqtts://127.0.0.1:{}", world.mqtts), "clientId: 'panel-2'");
    world.await_line(&["closed the connection", "not trust the certificate"]);
    let data = world.gateway.folder().join("data").display().to_string();
    let told = run_program(&["why", "--data-dir", &data, "meter-1"], world.files.path());
    assert!(told.status.success() && told.output.contains("office/1"), "{}", told.output);
}
