//! The system calls that large messages take, on each transport and in each protocol.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use crate::harness::strace::Strace;
use crate::harness::{Ca, Far, GatewayOptions, Login, Message, PATIENCE, Tunnel, Version, free_port};

const BODY_BYTES: usize = 500_000;
/// Their messages are three times the gateway's read buffers.
const SENDERS: usize = 24;
/// A tunnel writes 8 KiB at a time, and the gateway may read each part as it arrives.
const READS_MAX: usize = BODY_BYTES / 2_000;

fn publish(address: SocketAddr, sender: usize) {
    let mut client = Login::fresh(Version::V311, &format!("sender-{sender}")).open(address).unwrap();
    client.publish(&Message::new("large", vec![b'x'; BODY_BYTES], 1)).unwrap();
    client.disconnect().unwrap();
}

fn send(address: SocketAddr, headers: &str) {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut answers = BufReader::new(&stream).split(0);
    let message =
        format!("SEND\ndestination:/topic/large\nreceipt:1\n{headers}\n{}\0", "x".repeat(BODY_BYTES));

    for (frame, expected) in
        [("CONNECT\naccept-version:1.2\nhost:/\n\n\0", "CONNECTED"), (&message, "RECEIPT")]
    {
        (&stream).write_all(frame.as_bytes()).unwrap();
        let answer = String::from_utf8(answers.next().unwrap().unwrap()).unwrap();
        assert!(answer.trim_start().starts_with(expected), "{answer}");
    }
}

fn assert_few_reads(protocol: &str, sender: impl Fn(SocketAddr, usize) + Sync) {
    let files = tempfile::tempdir().unwrap();
    let ca = Ca::new("tidegate test authority");
    ca.sign("server", files.path());
    let at = |name: &str| files.path().join(name);
    let keys = format!("cert_file = {:?}\nkey_file = {:?}\n", at("server.pem"), at("server.key"));
    let [tcp, tls, ws, wss] = std::array::from_fn(|_| free_port());
    let transports = [
        (format!("{protocol}://127.0.0.1:{tcp}"), "", Far::Tcp(tcp, Vec::new())),
        (format!("{protocol}s://127.0.0.1:{tls}"), &keys, Far::Tls(tls, ca.client(None))),
        (format!("ws://127.0.0.1:{ws}"), "", Far::Ws(ws, usize::MAX)),
        (format!("wss://127.0.0.1:{wss}"), &keys, Far::Wss(wss, ca.client(None), usize::MAX)),
        (format!("{protocol}+unix://{}", at("socket").display()), "", Far::Unix(at("socket"))),
    ];

    for (url, keys, far) in transports {
        let options = GatewayOptions::new().set("limits.read_buffers_max=4MiB").listen(&url);
        let gateway = options.config(&format!("[[listener]]\nurl = \"{url}\"\n{keys}")).start();
        let Some(strace) = Strace::attach(&gateway, &["--trace=recvfrom"]) else { return };
        let tunnel = Tunnel::with_sub_protocol(far, if protocol == "mqtt" { "mqtt" } else { "v12.stomp" });
        let send_as = |number| sender(tunnel.address(), number);

        for senders in [1, SENDERS] {
            let before = strace.count("recvfrom");
            std::thread::scope(|threads| {
                for number in 0..senders {
                    threads.spawn(move || send_as(number));
                }
            });
            let reads = (strace.count("recvfrom") - before) / senders;
            assert!((2..=READS_MAX).contains(&reads), "{url}, {senders} senders: {reads} reads each");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_large_publish_takes_few_reads_on_each_transport() {
    assert_few_reads("mqtt", publish);
}

#[test]
#[ignore = "slow"]
fn a_large_stomp_frame_takes_few_reads_on_each_transport() {
    for headers in [String::new(), format!("content-length:{BODY_BYTES}\n")] {
        assert_few_reads("stomp", |address, _| send(address, &headers));
    }
}
