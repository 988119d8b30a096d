//! A gateway with the manual's bridges.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tidegate_model::bridge::placement::spread;

use super::network::{HOSTS, NAMES, address};
use super::nodes::Broker;
use super::traffic::{MQTT_PORT, Place};
use super::{SITE, SITE_PASSWORD, await_that};
use crate::harness::{Gateway, GatewayOptions, moved};
use crate::interop::upstream::peers::nats::rights::assert_nats_port_closed;
use crate::interop::upstream::two_sites::{Traffic, neighbour};

pub struct Site {
    pub name: String,
    pub gateway: Gateway,
    logs: PathBuf,
}

impl Site {
    /// A gateway that prefers `node`, not yet started. It leaves its log in the folder `logs`.
    pub fn prepare(node: usize, options: GatewayOptions, bridges: &str, logs: &Path) -> Self {
        let mut names = (1..100).map(|number| format!("site-{number}"));
        let name = names.find(|name| spread(&HOSTS, name)[0] == node).expect("gateways are spread");
        let mut gateway = options.prepare();
        let mut config = moved(bridges, gateway.folder()).replace(SITE, &name);
        for (name, host) in NAMES.iter().zip(HOSTS) {
            config = config.replace(&format!("{name}.example.com"), host);
        }
        gateway.use_config(&config);
        let password = gateway.folder().join("datacenter.password");
        std::fs::write(&password, SITE_PASSWORD).unwrap();
        std::fs::set_permissions(password, Permissions::from_mode(0o600)).unwrap();
        Self { name, gateway, logs: logs.to_owned() }
    }

    pub fn place(&self) -> Place {
        Place::Gateway(self.gateway.address())
    }

    /// The logins of `other_site` can neither read nor command this one. No reading may have been sent yet.
    pub fn assert_closed_to(&self, broker: &dyn Broker, other_site: &str) {
        let central = address(0, MQTT_PORT);
        let mut traffic = Traffic::open(central, &self.name, self.gateway.address(), broker.device_prefix());
        let neighbour = neighbour(&broker.bridges(), other_site);
        traffic.assert_closed_to(&neighbour, other_site);
        if let Some(port) = broker.nats_port() {
            assert_nats_port_closed(address(0, port), &mut traffic, &neighbour, other_site);
        }
    }

    pub fn await_primary(&self) {
        self.await_links("its preferred node", |link| link["at_home"] == true);
    }

    /// Also leaves what `status` then says beside the log.
    pub fn await_failover(&self) {
        self.await_links("another node", |link| link["at_home"] == false);
        std::fs::write(self.logs.join("status.txt"), self.gateway.run(&["status"]).output).unwrap();
    }

    /// Waits until each bridge is connected as wanted, and has sent its backlog.
    fn await_links(&self, to: &str, is_wanted: impl Fn(&Value) -> bool) {
        await_that(&format!("{} to forward to {to}", self.name), || {
            let status = self.gateway.status();
            let links = status["links"].as_array().filter(|links| !links.is_empty()).ok_or("no bridge")?;
            let works = |link: &Value| link["state"] == "up" && link["queue_messages"].as_u64() <= Some(1);
            let other = links.iter().find(|link| !works(link) || !is_wanted(link));
            other.map_or(Ok(()), |link| Err(link.to_string()))
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        drop(std::fs::write(self.logs.join(format!("{}.log", self.name)), self.gateway.log()));
    }
}
