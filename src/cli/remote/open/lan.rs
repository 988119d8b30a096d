//! The addresses under which other machines reach this one, as the kernel lists them.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};

use tidegate_model::SharedSort;

/// The most addresses for which a login link is printed.
const ADDRESSES_MAX: usize = 2;

/// This machine's addresses in the local network. If the interface of the default route has any, only those.
pub fn addresses() -> Vec<Ipv4Addr> {
    found(own(), &fs::read_to_string("/proc/net/route").unwrap_or_default())
}

fn found(mut own: Vec<Ipv4Addr>, routes: &str) -> Vec<Ipv4Addr> {
    own.retain(|address| !address.is_link_local());
    let routes: Vec<Route> = routes.lines().skip(1).filter_map(route).collect();
    let default_interface = routes.iter().find(|route| route.mask == 0).map(|route| route.device);
    let is_on_default_interface = |address: &Ipv4Addr| {
        let net = |route: &&Route| route.mask != 0 && address.to_bits() & route.mask == route.network;
        routes.iter().filter(net).any(|route| Some(route.device) == default_interface)
    };
    if own.iter().any(is_on_default_interface) {
        // Keep only addresses on the default route's interface: the others belong to containers and tunnels.
        own.retain(is_on_default_interface);
    }
    own.truncate(ADDRESSES_MAX);
    own
}

/// This machine's IPv4 addresses, except loopback ones.
pub fn own() -> Vec<Ipv4Addr> {
    let ipv4 = |interface: if_addrs::Interface| match interface.ip() {
        IpAddr::V4(address) if !address.is_loopback() => Some(address),
        _ => None,
    };
    let mut own: Vec<Ipv4Addr> = if_addrs::get_if_addrs().into_iter().flatten().filter_map(ipv4).collect();
    own.shared_sort();
    own.dedup();
    own
}

struct Route<'a> {
    device: &'a str,
    network: u32,
    mask: u32,
}

/// Parses a line of /proc/net/route: device, network, gateway, flags, three counts, mask. The addresses are
/// hexadecimal, in the machine's byte order.
fn route(line: &str) -> Option<Route<'_>> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let address = |at: usize| {
        let bits = u32::from_str_radix(fields.get(at)?, 16).ok()?;
        Some(u32::from_be_bytes(bits.to_ne_bytes()))
    };
    Some(Route { device: fields.first()?, network: address(1)?, mask: address(7)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: [Ipv4Addr; 3] =
        [Ipv4Addr::new(169, 254, 3, 4), Ipv4Addr::new(172, 17, 0, 1), Ipv4Addr::new(192, 168, 1, 20)];

    /// As the kernel of this machine writes it.
    fn routes(lines: &[(&str, [u8; 4], [u8; 4])]) -> String {
        let hex = |address: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(address));
        let line = |(device, network, mask): &(&str, [u8; 4], [u8; 4])| {
            format!("{device}\t{}\t00000000\t0001\t0\t0\t0\t{}\t0\t0\t0\n", hex(*network), hex(*mask))
        };
        "Iface\tDestination\n".to_owned() + &lines.iter().map(line).collect::<String>()
    }

    #[test]
    fn the_address_beside_the_way_out_is_named_and_those_of_containers_are_not() {
        let routes = routes(&[
            ("eth0", [0; 4], [0; 4]),
            ("docker0", [172, 17, 0, 0], [255, 255, 0, 0]),
            ("eth0", [192, 168, 1, 0], [255, 255, 255, 0]),
        ]);
        assert_eq!(found(OWN.into(), &routes), [Ipv4Addr::new(192, 168, 1, 20)]);
    }

    #[test]
    fn without_a_way_out_all_but_link_local_addresses_are_named() {
        assert_eq!(
            found(OWN.into(), "a\nb c d"),
            [Ipv4Addr::new(172, 17, 0, 1), Ipv4Addr::new(192, 168, 1, 20)]
        );
    }
}
