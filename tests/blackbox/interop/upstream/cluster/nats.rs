//! NATS JetStream, with the manual's file and stream.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::network::{Machine, NAMES, NODES, address, output_of};
use super::nodes::Broker;
use super::traffic::Arrival;
use super::{BACKEND, BACKEND_PASSWORD, PAGE, POLL, await_that};
use crate::harness::{Deadline, manual_block};
use crate::interop::upstream::peers::nats::rights::{STREAM, server_file, stream};
use crate::interop::upstream::peers::nats_reader::Client;

const PORT: u16 = 4222;
/// A request during an election gets no answer, so it is repeated soon.
const API_WAIT: Duration = Duration::from_secs(2);
/// How long running nodes may take to form a cluster: longer than an election.
const FORMING_WAIT: Duration = Duration::from_secs(15);
/// The streams in which the MQTT port keeps messages of QoS 1, and sessions.
const MQTT_MESSAGES: &str = "$MQTT_msgs";
const MQTT_SESSIONS: &str = "$MQTT_sess";

pub struct Nats {
    pub program: PathBuf,
}

impl Broker for Nats {
    fn version(&self, _: &Machine) -> String {
        output_of(Command::new(&self.program).arg("-v")).replace("nats-server: v", "NATS ")
    }

    fn install(&self, machine: &Machine, node: usize, sites: &[String]) {
        let file = server_file(sites);
        let file = file.replace("server_name: node1", &format!("server_name: {}", NAMES[node]));
        let file = file.replace("/var/lib/nats", &machine.home().display().to_string());
        machine.write("nats-server.conf", &file);
    }

    fn server(&self, machine: &Machine) -> Command {
        let mut command = machine.shell("exec \"$0\" --config nats-server.conf --pid pid");
        command.arg(&self.program);
        command
    }

    fn set_up(&self, _: &[Machine], _: &[String]) -> Result<(), String> {
        for node in 0..NODES {
            await_that("the start of a node", || TcpStream::connect(address(node, PORT)));
        }
        let deadline = Deadline::after(FORMING_WAIT);
        loop {
            match ask(&format!("STREAM.CREATE.{STREAM}"), &stream()) {
                Err(_) if !deadline.is_over() => std::thread::sleep(POLL),
                result => return result.map(drop),
            }
        }
    }

    fn bridges(&self) -> String {
        manual_block(PAGE, "urls = [\"nats://")
    }

    fn mqtt_topic(&self) -> &'static str {
        "answers/valve"
    }

    fn device_prefix(&self) -> &'static str {
        ""
    }

    fn nats_port(&self) -> Option<u16> {
        Some(PORT)
    }

    fn stream_topic(&self) -> Option<&'static str> {
        Some("sensors/flow")
    }

    fn read_stream(&self) -> Vec<Arrival> {
        await_that("the messages of the stream", || {
            let count = info(STREAM)?["state"]["messages"].as_u64().expect("a count");
            let mut client = connect()?;
            client.replay(STREAM)?;
            let mut arrivals = Vec::new();
            for _ in 0..count {
                let message = client.next_stored().ok_or("it ends early")?;
                arrivals.push(Arrival::new(&message.payload, message.stored_at.expect("it was stored")));
            }
            Ok::<_, String>(arrivals)
        })
    }

    fn leader(&self, _: &Machine) -> usize {
        await_that("a leader of the stream", || leader_in(&info(STREAM)?))
    }

    fn await_replicas(&self, _: &Machine) {
        for stream in [STREAM, MQTT_MESSAGES, MQTT_SESSIONS] {
            await_that("two current followers", || {
                let info = info(stream)?;
                let followers = info["cluster"]["replicas"].as_array().into_iter().flatten();
                let current = followers.filter(|follower| follower["current"] == true).count();
                if current == NODES - 1 { Ok(()) } else { Err(info.to_string()) }
            });
        }
    }

    fn set_full(&self, _: &Machine, is_full: bool) {
        // A limit below what the stream holds would delete messages, and more arrive until it applies.
        const ROOM_MESSAGES: u64 = 60;
        let count = || info(STREAM).map(|info| info["state"]["messages"].as_u64().expect("a count"));
        let limit = await_that("another limit", || {
            let limit = count()? + ROOM_MESSAGES;
            let mut stream = stream();
            if is_full {
                stream["max_msgs"] = limit.into();
            }
            ask(&format!("STREAM.UPDATE.{STREAM}"), &stream).map(|_| limit)
        });
        if is_full {
            await_that("a full stream", || (count()? >= limit).then_some(()).ok_or("it has room".to_owned()));
        }
    }
}

/// Waits until the streams and subscriptions of the MQTT port have leaders other than the node `dead`.
pub fn await_elections(dead: usize) {
    let is_led = |info: &Value| if leader_in(info)? == dead { Err(info.to_string()) } else { Ok(()) };
    await_that("new leaders", || {
        is_led(&info(MQTT_MESSAGES)?)?;
        is_led(&info(MQTT_SESSIONS)?)?;
        let names = ask(&format!("CONSUMER.NAMES.{MQTT_MESSAGES}"), &json!({}))?;
        for name in names["consumers"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            is_led(&ask(&format!("CONSUMER.INFO.{MQTT_MESSAGES}.{name}"), &json!({}))?)?;
        }
        Ok::<_, String>(())
    });
}

fn leader_in(info: &Value) -> Result<usize, String> {
    NAMES.iter().position(|name| info["cluster"]["leader"] == *name).ok_or_else(|| info.to_string())
}

fn info(stream: &str) -> Result<Value, String> {
    ask(&format!("STREAM.INFO.{stream}"), &json!({}))
}

fn ask(what: &str, body: &Value) -> Result<Value, String> {
    connect()?.ask(what, body)
}

fn connect() -> Result<Client, String> {
    let open = |node| Client::open(address(node, PORT), BACKEND, BACKEND_PASSWORD, API_WAIT).ok();
    (0..NODES).find_map(open).ok_or_else(|| "no node listens".into())
}
