//! Lines that cost Mosquitto no disk space do not fill the gateway's disk.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use super::*;
use crate::harness::{Disk, Message, Random, needs};

const GENEROUS: &str = "message_size_limit 268435455\n";

/// The limit on packets that `check` shows, and all that it prints.
fn packet_max(site: &Site) -> (String, String) {
    let output = site.command("check").output;
    let value = output.lines().find_map(|line| line.strip_prefix("packet_max = ")).expect(&output);
    (value.split('"').nth(1).expect(value).to_owned(), output)
}

#[test]
fn a_generous_size_limit_is_16_mib_before_and_after_the_store_is_made() {
    let site = Site::new(&format!("{OPEN}{GENEROUS}"));
    let (before, output) = packet_max(&site);
    assert!(output.contains("is taken as 16 MiB"), "{output}");
    let _gateway = site.run();
    assert!(site.client("camera").publish(&Message::new("a", vec![1; 16 << 20], 1)).unwrap() < 0x80);
    assert_eq!(packet_max(&site).0, before);
}

#[test]
fn a_generous_size_limit_keeps_what_an_existing_store_allows() {
    let site = Site::new(&format!("{OPEN}max_packet_size {}\n", 18 << 20));
    site.run().stop();
    assert!(site.read("stderr").contains("an empty store takes 468 MiB"), "{}", site.read("stderr"));
    site.configure(&format!("{OPEN}max_packet_size 268435455\n"));
    let (size, output) = packet_max(&site);
    assert!(size == "18MiB" && output.contains("which the existing store allows"), "{output}");
}

#[test]
fn a_size_that_the_disk_cannot_hold_is_refused_with_its_line_unless_the_store_exists() {
    let Some(disk) = Disk::mount(64) else { return };
    let open = OPEN.replace("{dir}", &disk.path().display().to_string());
    let large = format!("{open}message_size_limit 5000000\n");
    let site = Site::new(&large);
    let files = || fs::read_dir(disk.path()).unwrap().count();
    let before = files();
    for command in ["check", "run"] {
        let Stopped { status, output, .. } = site.command(command);
        assert_eq!(status.code(), Some(2), "{output}");
        assert!(output.contains("mosquitto.conf:4: ") && output.contains("message_size_limit"), "{output}");
    }
    assert_eq!(files(), before);
    // The default size is never refused, although this disk is smaller than its reserve.
    site.configure(&open);
    site.run().stop();
    site.configure(&large);
    assert!(site.command("check").status.success());
}

#[test]
fn what_the_central_acl_rejects_is_dropped_and_shown_once_dead_letters_fill_the_disk() {
    let central = Site::new(&format!("{OPEN}acl_file acl\n"));
    central.write("acl", "topic readwrite plant/#\n");
    let _central = central.run();
    assert_dumps_are_dropped_and_readings_arrive(&central, central.address);
}

#[test]
fn what_exceeds_the_size_limit_of_the_central_broker_gives_way_too() {
    let central = Site::new(&format!("{OPEN}message_size_limit 10000\n"));
    let _central = central.run();
    assert_dumps_are_dropped_and_readings_arrive(&central, with_mosquittos_puback(central.address));
}

/// MQTT does not say how a broker rejects a payload that fits its Maximum Packet Size.
#[test]
#[ignore = "peer version"]
fn what_exceeds_the_size_limit_of_a_central_mosquitto_gives_way_too_and_holds_up_no_reading() {
    let Some(mosquitto) = needs::mosquitto(|| needs::program("mosquitto")) else { return };
    let central = Site::new(&format!("{OPEN}message_size_limit 10000\n"));
    let mut command = Command::new(mosquitto);
    let _central = Process::start_mosquitto(
        command.arg("-c").arg(central.path("mosquitto.conf")),
        &central.path("stderr"),
    );
    central.await_text("stderr", " running");
    assert_dumps_are_dropped_and_readings_arrive(&central, central.address);
}

/// Relays one connection to `central`. A PUBACK for too large a payload gets Mosquitto's reason code, 0x95,
/// instead of tidegate's 0x83.
fn with_mosquittos_puback(central: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || -> io::Result<()> {
        let (mut near, _) = listener.accept()?;
        let mut far = TcpStream::connect(central)?;
        let mut from = near.try_clone()?;
        let mut to = far.try_clone()?;
        thread::spawn(move || io::copy(&mut from, &mut to));

        loop {
            let mut header = [0; 2];
            far.read_exact(&mut header)?;
            assert!(header[1] < 0x80, "the length of each answer fits one byte");
            let mut body = vec![0; header[1].into()];
            far.read_exact(&mut body)?;
            if header[0] == 0x40 && body.get(2) == Some(&0x83) {
                body[2] = 0x95;
            }
            near.write_all(&[&header[..], &body].concat())?;
        }
    });
    address
}

/// A gateway with a small disk bridges over `uplink` to `central`, which rejects large messages on `debug/dump`.
fn assert_dumps_are_dropped_and_readings_arrive(central: &Site, uplink: SocketAddr) {
    let bridge = format!("connection dc\naddress {uplink}\nbridge_protocol_version mqttv50\n");
    let site =
        Site::new(&format!("{OPEN}max_queued_messages 1\n{bridge}notifications false\ntopic # out 1\n"));
    fs::create_dir(site.path("conf.d")).unwrap();
    site.write("conf.d/disk.toml", "[store]\ndisk_max = \"56MiB\"\n");
    let _gateway = site.run();
    let mut reader = central.client("reader");
    reader.subscribe("plant/#", 1).unwrap();
    let mut device = site.client("device");
    // Dumps that compress would not fill the disk.
    let mut random = Random::for_test("dumps");
    // The wait for each reading keeps dumps that the bridge has not yet tried from filling the disk themselves.
    for level in 0..45 {
        for _ in 0..10 {
            assert_eq!(device.publish(&Message::new("debug/dump", random.bytes(50_000), 1)).unwrap(), 0);
        }
        device.publish(&Message::new("plant/level", level.to_string(), 1)).unwrap();
        assert_eq!(reader.message().unwrap().text(), level.to_string());
    }
    eventually("the problem", PATIENCE, || {
        let output = site.command("status").output;
        let parts =
            ["dead-letters drops its oldest", "publishers are accepted", "queue purge '$queue/dead-letters'"];
        let words = output.split_whitespace().collect::<Vec<_>>().join(" ");
        if parts.iter().all(|part| words.contains(part)) { Ok(()) } else { Err(output) }
    });
}
