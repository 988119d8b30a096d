//! RabbitMQ with quorum queues, with the manual's files and commands.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use super::network::{Machine, NAMES, NODES, address, output_of};
use super::nodes::Broker;
use super::traffic::MQTT_PORT;
use super::{CONSUMER, PAGE, SITE, await_that};
use crate::harness::manual_block;
use crate::interop::upstream::two_sites::RECIPES;

/// One scheduler, which does not spin while it waits.
const LIGHT_ERLANG: &str = "+S 1:1 +SDcpu 1:1 +sbwt none +sbwtdcpu none +sbwtdio none";

pub struct RabbitMq {
    /// `rabbitmq-server`. Its tools lie beside it, and Erlang there or on the path.
    pub program: PathBuf,
}

impl RabbitMq {
    fn shell(&self, machine: &Machine, script: &str) -> Command {
        let tools = self.program.parent().expect("a file has a folder");
        let home = machine.home();
        let mut command = machine.shell(script);
        command.env("PATH", format!("{}:{}", tools.display(), std::env::var("PATH").unwrap()));
        command.env("LC_ALL", "C.UTF-8").env("RABBITMQ_CONF_ENV_FILE", "/dev/null");
        command.env("RABBITMQ_MNESIA_BASE", home).env("RABBITMQ_PID_FILE", home.join("pid"));
        command.env("RABBITMQ_LOG_BASE", home).env("RABBITMQ_LOGS", "-");
        command.env("RABBITMQ_CONFIG_FILE", home.join("rabbitmq.conf"));
        command.env("RABBITMQ_ENABLED_PLUGINS_FILE", home.join("enabled_plugins"));
        command.env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", LIGHT_ERLANG);
        command.env("RABBITMQ_CTL_ERL_ARGS", LIGHT_ERLANG);
        // By default all nodes would bind their scheduler to the first core.
        command.env("RABBITMQ_SCHEDULER_BIND_TYPE", "u");
        command
    }

    fn run(&self, machine: &Machine, script: &str) -> String {
        output_of(&mut self.shell(machine, script))
    }
}

impl Broker for RabbitMq {
    fn version(&self, machine: &Machine) -> String {
        format!("RabbitMQ {}", self.run(machine, "rabbitmqctl version"))
    }

    fn install(&self, machine: &Machine, _: usize, _: &[String]) {
        machine.write("rabbitmq.conf", include_str!("../../../../../config/examples/cluster/rabbitmq.conf"));
        machine
            .write("enabled_plugins", include_str!("../../../../../config/examples/cluster/enabled_plugins"));
        machine.run("umask 077; echo secret >.erlang.cookie");
    }

    fn server(&self, machine: &Machine) -> Command {
        self.shell(machine, "exec rabbitmq-server")
    }

    fn set_up(&self, machines: &[Machine], sites: &[String]) -> Result<(), String> {
        for node in 0..NODES {
            await_that("the start of a node", || TcpStream::connect(address(node, MQTT_PORT)));
        }
        let run = |commands: String| self.run(&machines[0], &commands.replace("sudo ", ""));
        run(manual_block(RECIPES, "add_user backend"));
        for site in sites {
            run(manual_block(RECIPES, "add_user site-7").replace(SITE, site));
        }
        run(manual_block(PAGE, "set_policy"));
        Ok(())
    }

    fn bridges(&self) -> String {
        manual_block(PAGE, "name = \"datacenter\"\nurls = [\"mqtt://")
    }

    fn mqtt_topic(&self) -> &'static str {
        "sensors/flow"
    }

    fn device_prefix(&self) -> &'static str {
        "pump-1/"
    }

    fn leader(&self, machine: &Machine) -> usize {
        await_that("a leader of the consumer's queue", || {
            let queues = self.run(machine, "rabbitmqctl list_queues name leader");
            let queue = queues.lines().find(|line| line.contains(CONSUMER)).unwrap_or_default();
            NAMES.iter().position(|name| queue.contains(name)).ok_or(queues)
        })
    }

    fn await_replicas(&self, machine: &Machine) {
        self.run(machine, "rabbitmq-upgrade await_online_quorum_plus_one");
    }

    /// A disk alarm on one node blocks the publishers of all.
    fn set_full(&self, machine: &Machine, is_full: bool) {
        let limit = if is_full { "1000000GB" } else { "50MB" };
        self.run(machine, &format!("rabbitmqctl set_disk_free_limit {limit}"));
    }
}
