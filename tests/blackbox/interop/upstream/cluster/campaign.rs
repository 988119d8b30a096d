//! The campaign `clusters`: each failure once on each server, on a new cluster with three gateways. It writes
//! the table of `README.md` in this folder.
//!
//! `TIDEGATE_CLUSTER_SCENES` is `all`, or a list of servers, failures and pairs of them, such as
//! `rabbitmq,cut-off,nats/full`. `TIDEGATE_CLUSTER_AT_ONCE` is the number of scenes that run side by side.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use super::flows::{Flow, Flows, Tallies};
use super::nats::Nats;
use super::network::{self, NODES, others};
use super::nodes::{Broker, Cluster};
use super::rabbitmq::RabbitMq;
use super::site::Site;
use super::{log_folder, results_folder};
use crate::harness::{GatewayOptions, needs};

/// How long a cluster stays without a quorum or without room: longer than `down_after`.
const OUTAGE: Duration = Duration::from_secs(45);
/// How long messages flow between two steps of a scene.
const CALM: Duration = Duration::from_secs(10);
/// The commands that a dying node can have in flight to the gateways, and which the cluster redelivers late.
/// An abandoned login takes those of the whole outage, which are about fifty.
const COMMANDS_IN_FLIGHT_MAX: usize = 6;

struct Server {
    key: &'static str,
    /// The variable that names its program.
    variable: &'static str,
    broker: fn(PathBuf) -> Box<dyn Broker>,
}

const SERVERS: [Server; 3] = [
    Server { key: "nats", variable: "NATS_BIN", broker: |program| Box::new(Nats { program }) },
    Server { key: "nats-new", variable: "NATS_NEW_BIN", broker: |program| Box::new(Nats { program }) },
    Server { key: "rabbitmq", variable: "RABBITMQ_BIN", broker: |program| Box::new(RabbitMq { program }) },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    RollingRestart,
    KilledLeader,
    LostQuorum,
    CutOff,
    Full,
}

impl Failure {
    const ALL: [Self; 5] =
        [Self::RollingRestart, Self::KilledLeader, Self::LostQuorum, Self::CutOff, Self::Full];

    fn key(self) -> &'static str {
        match self {
            Self::RollingRestart => "rolling-restart",
            Self::KilledLeader => "killed-leader",
            Self::LostQuorum => "lost-quorum",
            Self::CutOff => "cut-off",
            Self::Full => "full",
        }
    }

    fn gateway(self) -> GatewayOptions {
        match self {
            // A node that rejoins completes the logins that the bridge has given up. The cluster then tells
            // the bridge that its session was taken over, as the manual says.
            Self::CutOff => GatewayOptions::new().expect_error("does another client use the same client_id?"),
            _ => GatewayOptions::new(),
        }
    }

    /// Causes the failure, and repairs it. `site` is the gateway that prefers the node `leader`.
    fn play(self, cluster: &mut Cluster<'_>, leader: usize, site: &Site) {
        match self {
            Self::RollingRestart => {
                for node in 0..NODES {
                    cluster.await_replicas();
                    cluster.stop(node);
                    cluster.start(&[node]);
                    sleep(CALM);
                }
            }
            Self::KilledLeader => {
                cluster.kill(leader);
                site.await_failover();
                sleep(CALM);
                cluster.start(&[leader]);
            }
            Self::LostQuorum => {
                let follower = others(leader)[1];
                cluster.kill(leader);
                cluster.kill(follower);
                sleep(OUTAGE);
                cluster.start(&[leader, follower]);
            }
            Self::CutOff => {
                cluster.cut_off(leader);
                site.await_failover();
                sleep(CALM);
                cluster.rejoin(leader);
            }
            Self::Full => {
                cluster.set_full(true);
                sleep(OUTAGE);
                cluster.set_full(false);
            }
        }
    }
}

/// One failure of one server.
struct Scene {
    name: String,
    broker: Box<dyn Broker>,
    failure: Failure,
    /// Stays empty if the scene does not come to its end.
    result: OnceLock<Measured>,
}

struct Measured {
    version: String,
    tallies: Tallies,
}

impl Scene {
    fn run(&self) -> Measured {
        let broker = &*self.broker;
        let logs = log_folder(&self.name);
        let mut sites: [Site; NODES] =
            std::array::from_fn(|node| Site::prepare(node, self.failure.gateway(), &broker.bridges(), &logs));
        let names = sites.each_ref().map(|site| site.name.clone());
        network::within(|machines| {
            let mut cluster = Cluster::new(broker, machines, &names, &logs);
            Flows::prepare(broker);
            for site in &mut sites {
                site.gateway.restart();
                site.await_primary();
            }
            // The rights are the same in each scene, so one for each server tries them.
            if self.failure == Failure::KilledLeader {
                sites[0].assert_closed_to(broker, &names[1]);
            }
            let leader = cluster.leader();
            let mut flows = Flows::start(broker, &sites, leader);
            sleep(CALM);
            flows.await_new_messages();

            println!("{} begins, and {} leads", self.name, network::NAMES[leader]);
            let began = SystemTime::now();
            self.failure.play(&mut cluster, leader, &sites[leader]);
            for site in &sites {
                site.await_primary();
            }
            sleep(CALM);
            flows.await_new_messages();
            let tallies = flows.finish();
            std::fs::write(logs.join("arrivals.txt"), flows.describe(began)).unwrap();
            Measured { version: cluster.version(), tallies }
        })
    }

    fn row(&self) -> Option<String> {
        let Measured { version, tallies } = self.result.get()?;
        let cells = tallies.map(|tally| tally.to_string()).join(" | ");
        Some(format!("| {} | {version} | {cells} |\n", self.failure.key().replace('-', " ")))
    }

    fn fault(&self) -> Option<&'static str> {
        let Some(Measured { tallies, .. }) = self.result.get() else { return Some("it did not end") };
        let [stream, up, direct_up, commands, direct_commands] = tallies;
        let overtaken_max = direct_commands.overtaken + COMMANDS_IN_FLIGHT_MAX;
        if stream.lost > 0 {
            Some("readings are missing in the stream")
        } else if up.lost > 0 && direct_up.lost == 0 {
            Some("only messages from gateways were lost")
        } else if commands.lost > 0 && direct_commands.lost == 0 {
            Some("only commands for gateways were lost")
        } else if self.failure == Failure::KilledLeader && commands.overtaken > overtaken_max {
            Some("the failover changed the order of commands")
        } else {
            None
        }
    }
}

fn chosen_scenes(list: &str) -> Vec<Scene> {
    let mut unknown: Vec<&str> = list.split(',').collect();
    let mut scenes = Vec::new();
    for failure in Failure::ALL {
        for Server { key, variable, broker } in SERVERS {
            let name = format!("{key}/{}", failure.key());
            let words = ["all", key, failure.key(), &name];
            unknown.retain(|word| !words.contains(word));
            if list.split(',').any(|word| words.contains(&word)) {
                scenes.push(Scene {
                    name,
                    broker: broker(program_in(variable)),
                    failure,
                    result: OnceLock::new(),
                });
            }
        }
    }
    assert!(unknown.is_empty(), "no such server or failure: {unknown:?}");
    scenes
}

fn program_in(variable: &str) -> PathBuf {
    let program = std::env::var_os(variable).and_then(|path| std::path::absolute(path).ok());
    let program = program.filter(|program| program.is_file());
    program.unwrap_or_else(|| panic!("{variable} names no program; see the README.md beside this campaign"))
}

fn table(scenes: &[Scene]) -> String {
    let titles = Flow::ALL.map(Flow::title).join(" | ");
    let rows: String = scenes.iter().filter_map(Scene::row).collect();
    format!("| failure | cluster | {titles} |\n|---|---|{}\n{rows}", "---|".repeat(Flow::ALL.len()))
}

#[test]
fn a_failing_cluster_loses_no_message_of_a_gateway_unless_direct_clients_lose_some_too() {
    let Some(list) = needs::campaign("TIDEGATE_CLUSTER_SCENES") else { return };
    let at_once = std::env::var("TIDEGATE_CLUSTER_AT_ONCE").map_or(1, |text| text.parse().expect("a number"));
    let scenes = chosen_scenes(&list);
    network::is_possible().unwrap();
    let waiting = Mutex::new(scenes.iter());
    let next = || waiting.lock().unwrap().next();
    let work = || {
        while let Some(scene) = next() {
            // The other scenes still run. This one is reported at the end, since it has no result.
            drop(catch_unwind(AssertUnwindSafe(|| scene.result.get_or_init(|| scene.run()))));
            print!("{}", scene.row().unwrap_or_default());
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..at_once {
            scope.spawn(work);
        }
    });
    let table = table(&scenes);
    println!("\nlost/repeated/overtaken, and the longest pause\n\n{table}");
    std::fs::write(results_folder().join("table.md"), table).unwrap();
    let fault = |scene: &Scene| Some(format!("{}: {}\n", scene.name, scene.fault()?));
    let faults: String = scenes.iter().filter_map(fault).collect();
    assert!(faults.is_empty(), "{faults}the logs are in {}", results_folder().display());
}
