//! Gateways that are bridged with each other for everything and both ways.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Version, free_port, needs};

/// How long it must be quiet at the end.
const QUIET: Duration = Duration::from_secs(1);

fn gateways<const N: usize>(upstreams: [&[usize]; N]) -> [Gateway; N] {
    gateways_with(None, upstreams)
}

/// The first gateway runs `first_program`, if there is one.
fn gateways_with<const N: usize>(
    mut first_program: Option<PathBuf>,
    upstreams: [&[usize]; N],
) -> [Gateway; N] {
    let ports = [(); N].map(|()| free_port());
    let mut number = 0;
    upstreams.map(|upstreams| {
        let links = upstreams.iter().map(|to| {
            format!(
                "[[bridge]]\nname = \"to-{to}\"\nurl = \"mqtt://127.0.0.1:{}\"\nclient_id = \"gateway-{number}\"\n\
                 backoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n[[bridge.out]]\nfilter = \"#\"\n[[bridge.in]]\nfilter = \"#\"\n\n",
                ports[*to]
            )
        });
        let config = format!("# gateway {number}\n{}", links.collect::<String>());
        let gateway = GatewayOptions::new().config(&config).listen(&format!("mqtt://127.0.0.1:{}", ports[number]));
        number += 1;
        gateway.program(first_program.take()).start()
    })
}

fn await_links(gateways: &[Gateway]) {
    for gateway in gateways {
        gateway.await_status("its links", |status| {
            let links = status["links"].as_array()?;
            links.iter().all(|link| link["state"] == "up").then_some(())
        });
    }
}

fn everything(address: SocketAddr) -> Client {
    let mut client = Login::fresh(Version::V5, "witness").open(address).unwrap();
    client.subscribe("#", 1).unwrap();
    client
}

/// Publishes one message at each gateway; how often each of them comes, as `[where][from where]`.
fn copies<const N: usize>(gateways: &[Gateway; N], retain: bool) -> [[usize; N]; N] {
    let mut witnesses = gateways.each_ref().map(|gateway| everything(gateway.address()));
    for (from, gateway) in gateways.iter().enumerate() {
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        let message = Message { retain, ..Message::new(&format!("from/{from}"), from.to_string(), 1) };
        device.publish(&message).unwrap();
    }
    let mut counts = [[0; N]; N];
    for (witness, counts) in witnesses.iter_mut().zip(&mut counts) {
        while let Some(message) = witness.message_within(QUIET).unwrap() {
            counts[message.text().parse::<usize>().unwrap()] += 1;
            assert!(counts.iter().sum::<usize>() < 100, "it goes in circles");
        }
    }
    // Those that were looked at first are quiet still.
    for witness in &mut witnesses {
        assert!(witness.message_within(Duration::from_millis(10)).unwrap().is_none());
    }
    counts
}

#[test]
fn in_a_line_of_gateways_each_message_arrives_once_everywhere() {
    let gateways = gateways([&[1], &[2], &[]]);
    await_links(&gateways);
    for retain in [false, true] {
        assert_eq!(copies(&gateways, retain), [[1; 3]; 3], "retained: {retain}");
    }
}

#[test]
fn in_a_triangle_of_gateways_each_message_arrives_at_most_twice_and_then_it_is_quiet() {
    let gateways = gateways([&[1], &[2], &[0]]);
    await_links(&gateways);
    for retain in [false, true] {
        let copies = copies(&gateways, retain);
        assert!(
            copies.iter().flatten().all(|count| (1..=2).contains(count)),
            "retained: {retain}, {copies:?}"
        );
    }
}

#[test]
fn a_gateway_of_the_previous_release_makes_no_loop_with_this_one() {
    let Some(previous) = needs::previous_release() else { return };
    let pairs: [([&[usize]; 2], usize); 3] = [([&[1], &[]], 1), ([&[], &[0]], 1), ([&[1], &[0]], 2)];
    for (upstreams, bridges) in pairs {
        let gateways = gateways_with(Some(previous.clone()), upstreams);
        await_links(&gateways);
        for retain in [false, true] {
            assert_eq!(
                copies(&gateways, retain),
                [[1, bridges], [bridges, 1]],
                "{upstreams:?}, retained: {retain}"
            );
        }
    }
}

#[test]
fn a_message_with_the_gateways_own_name_in_its_path_is_not_taken_in_from_a_client() {
    let nowhere = free_port();
    let config = format!(
        "[[bridge]]\nname = \"away\"\nurl = \"mqtt://127.0.0.1:{nowhere}\"\nclient_id = \"gateway-0\"\n[[bridge.out]]\n\
         filter = \"#\"\n"
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut witness = everything(gateway.address());
    let mut other = Login::fresh(Version::V5, "gateway-9").open(gateway.address()).unwrap();
    for (name, text) in [("gateway-0", "came back"), ("gateway-1", "new")] {
        let user = vec![("tidegate-via".to_owned(), name.to_owned())];
        assert!(other.publish(&Message { user, ..Message::new("a", text, 1) }).unwrap() < 0x80);
    }
    assert_eq!(witness.message().unwrap().text(), "new");
    assert_eq!(gateway.status()["traffic"]["dropped"]["came_back"], 1);
}
