//! A gateway with a device, an uplink that can be cut, and a central broker.

use serde_json::Value;

use super::central::Central;
use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Proxy, Version};

/// See the module's text.
pub struct Site {
    pub gateway: Gateway,
    pub uplink: Proxy,
    device: Option<Client>,
    /// Topic and count of what is published before each look.
    pub flow: Option<(&'static str, u32)>,
    _central: Central,
}

impl Site {
    /// `bridge` holds keys of the bridge `dc`, and may go on with other sections. Empty: there is no bridge.
    pub fn start(bridge: &str) -> Self {
        let central = Central::start();
        let uplink = Proxy::to(central.address).unwrap();
        let gateway = GatewayOptions::new().config(&config(&uplink, bridge)).start();
        let site = Self { gateway, uplink, device: None, flow: None, _central: central };
        if !bridge.is_empty() && !bridge.contains("stranger") {
            site.await_connected(true);
        }
        site
    }

    pub fn await_connected(&self, wanted: bool) {
        let is_so = |status: &Value| (status["links"][0]["connected_since"].is_u64() == wanted).then_some(());
        self.gateway.await_status("the state of the bridge", is_so);
    }

    pub fn cut(&mut self) -> &mut Self {
        self.uplink.cut();
        self.await_connected(false);
        self
    }

    pub fn mend(&mut self) -> &mut Self {
        self.uplink.mend();
        self.await_connected(true);
        self
    }

    pub fn reload(&mut self, bridge: &str) -> &mut Self {
        std::fs::write(self.gateway.folder().join("tidegate.toml"), config(&self.uplink, bridge)).unwrap();
        self.run(&["reload"])
    }

    pub fn run(&mut self, arguments: &[&str]) -> &mut Self {
        let done = self.gateway.run(arguments);
        assert!(done.status.success(), "{arguments:?}: {}", done.output);
        self
    }

    pub fn kill_and_restart(&mut self) -> &mut Self {
        self.device = None;
        self.gateway.kill();
        self.gateway.restart();
        self
    }

    pub fn publish(&mut self, topic: &str, qos: u8, count: u32) -> &mut Self {
        self.repeat(&Message::new(topic, "21.5", qos), count)
    }

    /// Returns when the gateway has taken all of them.
    pub fn repeat(&mut self, message: &Message, count: u32) -> &mut Self {
        let login = || Login::fresh(Version::V5, "meter").open(self.gateway.address()).unwrap();
        let device = self.device.get_or_insert_with(login);
        let messages = (0..count).map(|_| message.clone());
        if message.qos == 0 {
            for message in messages {
                device.send(&message).unwrap();
            }
            device.ping().unwrap();
        } else {
            device.publish_all(messages, 20).unwrap();
        }
        self
    }

    /// Waits until a term of the ledger, given as a JSON pointer, has this value.
    pub fn await_term(&mut self, term: &str, count: u64) -> &mut Self {
        let has = |status: &Value| (*status["bridges"][0]["ledger"].pointer(term)? == count).then_some(());
        self.gateway.await_status(&format!("{term} = {count}"), has);
        self
    }

    /// The overview, whose ledgers must balance.
    pub fn overview(&self) -> Value {
        let overview = super::overview(&self.gateway);
        for bridge in overview["bridges"].as_array().unwrap() {
            let ledger = &bridge["ledger"];
            let sum = |terms: &[&str]| terms.iter().map(|term| ledger[term].as_u64().unwrap()).sum::<u64>();
            let dropped: u64 =
                ledger["dropped"].as_object().unwrap().values().filter_map(Value::as_u64).sum();
            let left =
                ["acknowledged", "sent_qos0", "waiting", "dead_letters", "expired", "purged", "moved_out"];
            let entered = sum(&["waiting_at_start", "matched", "moved_in", "retained_resent"]);
            assert_eq!(entered, sum(&left) + dropped, "{ledger}");
        }
        overview
    }
}

fn config(uplink: &Proxy, bridge: &str) -> String {
    if bridge.is_empty() {
        return "# no bridge\n".to_owned();
    }
    let client_id = if bridge.contains("client_id") { "" } else { "client_id = 'gateway'\n" };
    format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nprotocol = 5\nbackoff_min = '100ms'\nbackoff_max = '500ms'\n\
         {client_id}{bridge}\n",
        uplink.address()
    )
}
