//! Logins that fail in the ways that few clients know, and logins that end later.

use std::path::Path;

use super::{World, begin};
use crate::harness::{GatewayOptions, run_program};
use crate::interop::tools::{Clients, Tools, openssl};

/// An MQTT.js client that proves with SCRAM-SHA-256 that it knows a password: node -e SCRIPT PORT PASSWORD.
/// Ends well if it is let in.
const SCRAM: &str = "
const [port, password] = process.argv.slice(1), crypto = require('crypto');
const authenticationMethod = 'SCRAM-SHA-256', bare = 'n=ann,r=a-nonce-of-the-client';
const properties = (text) => ({authenticationMethod, authenticationData: Buffer.from(text)});
const options = {protocolVersion: 5, clientId: 'boiler-1', reconnectPeriod: 0, properties: properties('n,,' + bare)};
const client = require('mqtt').connect('mqtt://127.0.0.1:' + port, options);
const hmac = (key, text) => crypto.createHmac('sha256', key).update(text).digest();
client.handleAuth = (packet, answer) => {
  const challenge = packet.properties.authenticationData.toString();
  const field = (name) => challenge.split(',').find((part) => part.startsWith(name + '=')).slice(2);
  const salted = crypto.pbkdf2Sync(password, Buffer.from(field('s'), 'base64'), Number(field('i')), 32, 'sha256');
  const key = hmac(salted, 'Client Key'), last = 'c=biws,r=' + field('r');
  const signature = hmac(crypto.createHash('sha256').update(key).digest(), [bare, challenge, last].join());
  const proof = Buffer.from(key.map((byte, at) => byte ^ signature[at])).toString('base64');
  answer(null, {cmd: 'auth', reasonCode: 24, properties: properties(last + ',p=' + proof)});
};
client.on('connect', () => process.exit(0));
client.on('error', () => process.exit(3));
";

/// Devices that come back at a time, each with a password of its own and a large will: node -e SCRIPT PORT.
const CROWD: &str = "
const will = {topic: 'plant/gone', payload: Buffer.alloc(60000)};
for (let i = 0; i < 200; i++) {
  const login = {clientId: 'crowd-' + i, username: 'ann', password: 'guess-' + i, will, reconnectPeriod: 0};
  require('mqtt').connect('mqtt://127.0.0.1:' + process.argv[1], login).on('error', () => {});
}
";

#[test]
fn clients_with_extended_authentication_are_told_what_is_wrong() {
    let Some(clients) = Clients::find() else { return };
    let world = World::start();
    let port = world.gateway.address().port().to_string();
    assert!(world.run(&clients.node, &["-e", SCRAM, &port, "secret"]), "{}", world.gateway.log());
    assert!(!world.run(&clients.node, &["-e", SCRAM, &port, "wrong"]));
    world.await_line(&[
        "boiler-1 at 127.0.0.1",
        "is rejected",
        "unknown user or wrong password",
        "tidegate passwd",
    ]);
    let script = format!(
        "import paho.mqtt.client as m\n\
         from paho.mqtt.properties import Properties\n\
         p = Properties(m.PacketTypes.CONNECT)\n\
         p.AuthenticationMethod = 'GS2-KRB5'\n\
         p.AuthenticationData = b'a ticket'\n\
         c = m.Client(m.CallbackAPIVersion.VERSION2, 'boiler-2', protocol=m.MQTTv5, reconnect_on_failure=False)\n\
         c.connect('127.0.0.1', {port}, properties=p)\n\
         c.loop_forever()\n"
    );
    world.run(Path::new(&clients.python), &["-c", &script]);
    world.await_line(&["boiler-2 at 127.0.0.1", "requests an unsupported authentication method"]);
    world.await_line(&["boiler-2", "a user name and password, or for SCRAM-SHA-256"]);
}

#[test]
fn a_crowd_whose_passwords_wait_to_be_checked_is_told_to_come_back_later() {
    let Some(clients) = Clients::find() else { return };
    let world = World::with(GatewayOptions::new().set("access.failures_per_minute=0"));
    let port = world.gateway.address().port().to_string();
    let mut crowd = begin(&clients.node, &["-e", CROWD, &port]);
    world.await_line(&[
        "crowd-",
        "cannot log in for now",
        "too many logins are waiting",
        "access.hash_memory_max",
    ]);
    crowd.kill().unwrap();
    crowd.wait().unwrap();
}

#[test]
fn a_device_whose_user_is_deleted_is_told_that_its_login_has_ended() {
    let Some(tools) = Tools::find() else { return };
    let world = World::start();
    let port = world.gateway.address().port().to_string();
    let subscriber = tools.mosquitto_pub.with_file_name("mosquitto_sub");
    let login = ["-h", "127.0.0.1", "-p", &port, "-i", "panel-9", "-u", "eve", "-P", "secret"];
    let mut panel = begin(&subscriber, &[&login[..], &["-t", "plant/#", "-E"]].concat());
    assert!(panel.wait().unwrap().success(), "eve may log in: {}", world.gateway.log());
    let mut panel = begin(&subscriber, &[&login[..], &["-t", "plant/#"]].concat());
    world.gateway.await_status("a subscriber", |status| (status["sessions"]["connected"] == 1).then_some(()));
    let deleted = run_program(&["passwd", &world.file("passwords"), "eve", "--delete"], world.files.path());
    assert!(deleted.status.success(), "{}", deleted.output);
    world.gateway.signal_reload();
    world.await_line(&[
        "panel-9 at 127.0.0.1",
        "its login is no longer valid",
        "its user was changed or removed",
    ]);
    panel.kill().unwrap();
    panel.wait().unwrap();
}

#[test]
fn devices_whose_certificate_is_out_of_date_are_told_so() {
    let (Some(tools), Some(openssl)) = (Tools::find(), openssl()) else { return };
    let world = World::start();
    let old = world.ca.sign_for_years("old", 2020..2021, world.files.path());
    let early = world.ca.sign_for_years("early", 3000..3001, world.files.path());
    let [old, old_key, early, early_key] =
        [old.0, old.1, early.0, early.1].map(|file| file.display().to_string());
    let port = world.mutual.to_string();
    let ca = world.file("ca.pem");
    let always = ["-h", "localhost", "-p", &port, "-t", "plant/1", "-m", "x", "--cafile", &ca];
    world.run(&tools.mosquitto_pub, &[&always[..], &["--cert", &old, "--key", &old_key]].concat());
    world.await_line(&["at 127.0.0.1", "its certificate has expired", "check the clock of this gateway"]);
    let mutual = format!("127.0.0.1:{port}");
    world.run(&openssl, &["s_client", "-connect", &mutual, "-cert", &early, "-key", &early_key]);
    world.await_line(&[
        "at 127.0.0.1",
        "its certificate is not valid yet",
        "Give the device a new certificate",
    ]);
}
