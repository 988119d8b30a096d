//! A gateway, its central broker, and a fleet exporter there.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use tempfile::NamedTempFile;
use tidegate_admin::report::overview::{Overview, Problem};

use super::rules::Samples;
use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port, program,
    run_program,
};

pub const ALLOW_ALL: &str = "allow all #\n";

/// Its bridge `dc` forwards `plant/#`, and brings `commands/#` in.
pub struct Site {
    pub gateway: Gateway,
    _exporter: Exporter,
    exporter_address: String,
    central: Gateway,
    central_acl: NamedTempFile,
}

struct Exporter(Child);

impl Drop for Exporter {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Site {
    /// Returns when the exporter has the gateway's first report.
    pub fn start(config: &str, acl: &str) -> Self {
        Self::start_with(config, acl, GatewayOptions::start)
    }

    /// As [`start`](Self::start), for a test that starts the gateway in its own way.
    pub fn start_with(config: &str, acl: &str, start: impl FnOnce(GatewayOptions) -> Gateway) -> Self {
        let central_acl = NamedTempFile::new().unwrap();
        fs::write(&central_acl, acl).unwrap();
        let access = format!("[access]\nacl_file = '{}'\n", central_acl.path().display());
        let central = GatewayOptions::new().config(&access).start();
        let url = format!("mqtt://{}", central.address());
        let config = format!(
            "{config}[fleet]\nbridge = 'dc'\n[[bridge]]\nname = 'dc'\nurl = '{url}'\nclient_id = 'site'\n\
             out = [{{ filter = 'plant/#' }}]\nin = [{{ filter = 'commands/#' }}]\n"
        );
        let gateway = start(GatewayOptions::new().config(&config).set("store.disk_reserve=1MiB"));
        let exporter_address = format!("127.0.0.1:{}", free_port());
        let mut exporter = Command::new(program());
        exporter.args(["fleet", "--url", &url, "--metrics", &exporter_address]);
        let exporter = Exporter(exporter.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let site = Self { gateway, _exporter: exporter, exporter_address, central, central_acl };
        site.await_scrape("the first report", |text| text.contains("tidegate_gateway_degraded{"));
        site
    }

    /// Leaves the session of a subscriber called `retired` behind.
    pub fn retire(&self, filter: &str) {
        let mut client = Login::persistent(Version::V5, "retired").open(self.gateway.address()).unwrap();
        client.subscribe(filter, 1).unwrap();
        client.disconnect().unwrap();
    }

    /// A device that takes commands.
    pub fn valve(&self) -> Client {
        let mut valve = Login::fresh(Version::V5, "valve").open(self.gateway.address()).unwrap();
        valve.subscribe("commands/#", 1).unwrap();
        valve
    }

    pub fn send_command(&self, command: &Message) {
        Login::fresh(Version::V5, "backend").open(self.central.address()).unwrap().publish(command).unwrap();
    }

    pub fn set_central_acl(&self, acl: &str) {
        fs::write(&self.central_acl, acl).unwrap();
        let done = self.central.run(&["reload"]);
        assert!(done.status.success(), "{}", done.output);
    }

    pub fn accepts_reading(&self, device: &Login) -> bool {
        let Ok(mut client) = device.open(self.gateway.address()) else { return false };
        let reason = client.publish(&Message::new("plant/level", "21.5", 1));
        matches!(reason, Ok(0)) && client.disconnect().is_ok()
    }

    pub fn assert_forwards(&self, device: &Login) {
        let mut consumer = Login::fresh(Version::V5, "consumer").open(self.central.address()).unwrap();
        consumer.subscribe("plant/#", 1).unwrap();
        assert!(self.accepts_reading(device));
        assert_eq!(consumer.message().unwrap().text(), "21.5");
    }

    /// Repeats `trouble` until the gateway has the problem, for which no supervisor may restart it.
    pub fn await_problem(&self, code: &str, trouble: impl Fn()) -> Problem {
        let problem = eventually(code, PATIENCE, || {
            trouble();
            let overview: Overview = serde_json::from_str(&self.gateway.get("/api/v1/overview").1).unwrap();
            let problems = overview.health.problems;
            problems
                .iter()
                .find(|problem| problem.code == code)
                .cloned()
                .ok_or_else(|| format!("{problems:?}"))
        });
        println!("{} {}", problem.text, problem.hint);
        for probe in ["/health", "/health/live", "/health/ready"] {
            eventually(probe, PATIENCE, || {
                let (status, body) = self.gateway.get(probe);
                assert_eq!(status, 200, "{probe}");
                (body.contains("degraded") && body.contains(code)).then_some(()).ok_or(body)
            });
        }
        assert!(self.gateway.run(&["status"]).status.success());
        problem
    }

    /// Runs the first command of the problem's remedy, and returns its output.
    pub fn run_remedy(&self, problem: &Problem, flags: &[&str]) -> String {
        let command = problem.steps.iter().find_map(|step| step.command.as_ref()).expect(&problem.hint);
        let mut words: Vec<&str> = command.split(' ').skip(1).collect();
        words.extend(flags);
        let done = self.gateway.run(&words);
        assert!(done.status.success(), "{words:?}: {}", done.output);
        done.output
    }

    /// Those of `status` and of `fleet`, with `--alert full`.
    pub fn cron_exit_codes(&self) -> [i32; 2] {
        let url = format!("mqtt://{}", self.central.address());
        let fleet = run_program(&["fleet", "--url", &url, "--alert", "full=1s"], self.central.folder());
        [self.gateway.run(&["status", "--alert", "full=1s"]), fleet].map(|done| done.status.code().unwrap())
    }

    /// The samples of the gateway and the exporter, as soon as both have the problem, or neither.
    pub fn await_metrics(&self, code: &str, is_present: bool) -> Samples {
        let sample = format!("problem=\"{code}\"}} 1");
        let wanted = if is_present { 2 } else { 0 };
        self.await_scrape(&format!("{wanted} times {sample}"), |text| text.matches(&sample).count() == wanted)
    }

    fn await_scrape(&self, what: &str, fits: impl Fn(&str) -> bool) -> Samples {
        let text = eventually(what, PATIENCE, || {
            let fleet = self.scrape_exporter().map_err(|error| error.to_string())?;
            let text = self.gateway.get("/metrics").1 + &fleet;
            if fits(&text) { Ok(text) } else { Err(fleet) }
        });
        let lines = text.lines().filter(|line| line.starts_with("tidegate_"));
        lines
            .filter_map(|line| line.rsplit_once(' '))
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    fn scrape_exporter(&self) -> io::Result<String> {
        let mut stream = TcpStream::connect(&self.exporter_address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}
