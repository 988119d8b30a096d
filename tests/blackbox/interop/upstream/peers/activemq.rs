//! ActiveMQ. It speaks MQTT 3.1.1, and acknowledges and drops what is forbidden.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::{Kind, Peer, stomp_and_nats};
use crate::harness::{PATIENCE, manual_block};
use crate::interop::upstream::two_sites::{
    BACKEND, BACKEND_PASSWORD, FOREIGN, PRIVATE, RECIPES, SECOND_SITE, SITE, SITE_PASSWORD, TwoSites,
    for_both_sites, mqtt_bridge,
};

/// What the Debian package leaves to others.
const JARS: [&str; 3] = ["mqtt-client.jar", "hawtdispatch.jar", "hawtdispatch-transport.jar"];

static ACTIVEMQ: Kind = Kind {
    name: "activemq with libmqtt-client-java and libhawtdispatch-java",
    needs: &[
        "/usr/share/activemq/bin/activemq.jar",
        "/usr/share/java/mqtt-client.jar",
        "/usr/share/java/hawtdispatch.jar",
    ],
    files: &[("activemq.xml", include_str!("activemq.xml"))],
    helper: None,
    command: |place| {
        let libraries = place.file("lib");
        if std::fs::create_dir(&libraries).is_ok() {
            for jar in JARS {
                symlink(format!("/usr/share/java/{jar}"), libraries.join(jar)).unwrap();
            }
        }
        let folder = place.folder.path().display();
        let mut command = Command::new("java");
        // It lives for seconds: the quick compiler and the simple collector cost least.
        command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
        command.args(["-Xmx256M".to_owned(), format!("-Djava.io.tmpdir={folder}")]);
        command.args(["-Dactivemq.home=/usr/share/activemq".to_owned(), format!("-Dactivemq.base={folder}")]);
        command.args([format!("-Dactivemq.conf={folder}"), format!("-Dactivemq.data={folder}/data")]);
        command.args(["-jar", "/usr/share/activemq/bin/activemq.jar", "start"]);
        command.arg(format!("xbean:file:{folder}/activemq.xml"));
        command
    },
    end: Signal::KILL,
    forgets_queues_for: Duration::ZERO,
    forbidden: "plant/secret",
    tells: false,
    says_resumed: false,
};

#[test]
fn nothing_is_lost_on_the_way_to_activemq_over_mqtt_or_stomp_though_it_refuses_some() {
    stomp_and_nats::run_mqtt_and_stomp(&ACTIVEMQ);
}

#[test]
fn the_rights_of_the_manual_keep_two_sites_apart_over_mqtt_and_stomp() {
    // Advisory topics are on by default, and need rights too.
    let file = include_str!("activemq.xml").replace(" advisorySupport=\"false\"", "");
    let (before, _) = file.split_once("<plugins>").unwrap();
    let (_, after) = file.split_once("</plugins>").unwrap();
    let file = format!("{before}{}{after}", for_both_sites(&manual_block(RECIPES, "<plugins>")));
    let Some(central) = Peer::of_recipe(&ACTIVEMQ, &[("activemq.xml", &file)]) else { return };
    let stomp = SocketAddr::from((Ipv4Addr::LOCALHOST, central.place.own_port));
    let orders = manual_block(RECIPES, "stomps://");
    let orders = orders.replace("stomps://broker.example.com", &format!("stomp://{stomp}"));
    let mut sites = TwoSites::start(central.address(), &(mqtt_bridge(central.address()) + &orders));

    let subscribe = format!("SUBSCRIBE\nid:0\ndestination:/queue/{SITE}.orders\n\n");
    let send = format!("SEND\nreceipt:0\ndestination:/queue/{SITE}.orders\n\n{FOREIGN}");
    sites.first.publish("orders/new", PRIVATE);
    for frame in [&subscribe, &send] {
        let answer = stomp_answer(stomp, SECOND_SITE, SITE_PASSWORD, frame);
        assert!(answer.contains("is not authorized"), "{answer}");
    }
    let order = stomp_answer(stomp, BACKEND, BACKEND_PASSWORD, &subscribe);
    assert!(order.ends_with(PRIVATE), "{order}");
    sites.assert_apart();
}

/// Logs in, sends one frame, and returns the first that follows.
fn stomp_answer(address: SocketAddr, user: &str, password: &str, frame: &str) -> String {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut answers = BufReader::new(&socket).split(0);
    let mut ask = |frame: &str| {
        (&socket).write_all(format!("{frame}\0").as_bytes()).unwrap();
        String::from_utf8(answers.next().unwrap().unwrap()).unwrap()
    };
    let greeting = ask(&format!("CONNECT\nlogin:{user}\npasscode:{password}\n\n"));
    assert!(greeting.starts_with("CONNECTED"), "{greeting}");
    ask(frame)
}
