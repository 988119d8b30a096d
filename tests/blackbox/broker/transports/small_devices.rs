//! Devices with small buffers, few ciphers, and no patience at the end of a connection.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

use rustix::process::{Signal, kill_process};

use super::World;
use crate::harness::{Login, Message, PATIENCE, Version, Will};
use crate::interop::tools;

/// What a record adds to its content with AES-GCM in TLS 1.2; TLS 1.3 adds less.
const RECORD_OVERHEAD_BYTES: usize = 24;
const APPLICATION_DATA: u8 = 23;

/// `openssl s_client`, which is killed at the end.
struct Device(Child);

impl Device {
    fn connect(port: u16, options: &[&str]) -> Self {
        let mut command = Command::new("openssl");
        command.args(["s_client", "-quiet", "-connect", &format!("127.0.0.1:{port}")]).args(options);
        Self(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn no_record_after_the_handshake_is_longer_than_the_hello_asks_for_or_else_than_2000_bytes() {
    let Some(_) = tools::openssl() else { return };
    let world = World::new();
    let mut home = Login::fresh(Version::V311, "home").open(world.gateway.address()).unwrap();
    home.publish(&Message::retained("a", [b'x'; 10_000], 1)).unwrap();
    let limits = [(&["-maxfraglen", "512"][..], 512), (&[], 2000)];
    for (version, (asked, bytes_max)) in
        limits.into_iter().flat_map(|limit| [("-tls1_2", limit), ("-tls1_3", limit)])
    {
        let tap = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut device = Device::connect(tap.local_addr().unwrap().port(), &[&[version], asked].concat());
        let subscribe = b"\x82\x06\0\x01\0\x01a\0";
        let packets = [&Login::fresh(Version::V311, "plug").encode()[..], subscribe].concat();
        device.0.stdin.as_mut().unwrap().write_all(&packets).unwrap();
        let mut near = tap.accept().unwrap().0;
        let mut far = TcpStream::connect(("127.0.0.1", world.mqtts)).unwrap();
        far.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut from = near.try_clone().unwrap();
        let mut to = far.try_clone().unwrap();
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        let mut received = 0;
        let mut long = Vec::new();
        while received < 10_000 {
            let mut header = [0; 5];
            far.read_exact(&mut header).unwrap();
            let mut record = vec![0; usize::from(u16::from_be_bytes([header[3], header[4]]))];
            if header[0] == APPLICATION_DATA && record.len() > bytes_max + RECORD_OVERHEAD_BYTES {
                long.push(received);
            }
            far.read_exact(&mut record).unwrap();
            near.write_all(&[&header[..], &record].concat()).unwrap();
            received += if header[0] == APPLICATION_DATA { record.len() } else { 0 };
        }
        // In TLS 1.3 the first such record is the encrypted part of the handshake.
        assert!(long.is_empty() || (version == "-tls1_3" && long == [0]), "{version}: after {long:?} bytes");
    }
}

#[test]
fn a_refused_handshake_names_its_true_cause() {
    let Some(_) = tools::openssl() else { return };
    // The listener's key is an ECDSA key.
    let world = World::new();
    for (options, cause) in [
        (&["-tls1_2", "-cipher", "ECDHE-RSA-AES128-GCM-SHA256"][..], "its ciphers need an RSA key"),
        (&["-tls1_3", "-sigalgs", "rsa_pss_rsae_sha256"], "the kind of key in key_file"),
        (&["-tls1_3", "-groups", "P-521"], "none of the curves"),
        (&["-tls1_2", "-cipher", "AES128-SHA"], "no cipher suite in common"),
    ] {
        let _device = Device::connect(world.mqtts, options);
        crate::harness::eventually("the refusal", PATIENCE, || {
            let (_, refused) = world.gateway.get("/api/v1/refused");
            if refused.contains(cause) { Ok(()) } else { Err(format!("no \"{cause}\" in {refused}")) }
        });
    }
}

#[test]
fn a_disconnect_that_has_arrived_counts_though_a_write_fails_before_it_is_read() {
    let world = World::new();
    let mut watcher = Login::fresh(Version::V311, "watcher").open(world.gateway.address()).unwrap();
    watcher.subscribe("sensor/#", 1).unwrap();
    let mut sensor = UnixStream::connect(&world.socket).unwrap();
    sensor.set_read_timeout(Some(PATIENCE)).unwrap();
    sensor.set_write_timeout(Some(PATIENCE)).unwrap();
    let login = Login::fresh(Version::V311, "sensor").will(Will::new("sensor/will", "lost", 1));
    sensor.write_all(&login.encode()).unwrap();
    sensor.read_exact(&mut [0; 4]).unwrap();
    // The socket is closed before the gateway answers the first PINGREQ, and holds more than one read takes.
    kill_process(world.gateway.pid(), Signal::STOP).unwrap();
    let reading = Message::new("sensor/reading", "21.5", 0).encode(Version::V311);
    let written = sensor.write_all(&[&b"\xc0\0".repeat(70_000)[..], &reading, b"\xe0\0"].concat());
    drop(sensor);
    kill_process(world.gateway.pid(), Signal::CONT).unwrap();
    written.unwrap();
    assert_eq!(watcher.take().unwrap().text(), "21.5");
    watcher.publish(&Message::new("sensor/last", "last", 1)).unwrap();
    assert_eq!(watcher.take().unwrap().text(), "last");
}
