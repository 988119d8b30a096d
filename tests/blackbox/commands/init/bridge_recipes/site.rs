//! The tutorial's site: the files of `init`, with TLS on both sides, and a central Mosquitto behind a cable.
//!
//! The gateway gets no `--listen` and no `--set`, so only its files decide what it does.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tempfile::TempDir;

use super::central_acl;
use super::paste::pasted;
use super::recipe::{Apply, Place, Recipe};
use crate::commands::init::bridge_test::Central;
use crate::commands::init::{init, said};
use crate::harness::{
    Ca, Client, Far, Gateway, GatewayOptions, Login, PATIENCE, Proxy, Tunnel, Version, admin, eventually,
    folder_on_disk, free_port, moved, program, run_program, write_script,
};
use crate::interop::import::HASH;

/// The site's name and its user at the central broker. It is not the manual's, as on a second site.
pub const NAME: &str = "gw";
/// The password of each user of [`Central`].
const CENTRAL_PASSWORD: &str = "right";
/// Two devices, a program with all topics, and the manual's users of the web UI.
const USERS: [&str; 5] = ["pump-1", "pump-2", "program", "ann", "bob"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uplink {
    Plain,
    /// `init --metered`.
    Metered,
}

pub struct Site {
    process: Option<Child>,
    folder: TempDir,
    /// The port that stands for the tutorial's 8883.
    port: u16,
    /// The way of the devices to that port. It trusts only the CA of `init`.
    devices: Tunnel,
    /// The first is the one that `init` has named.
    pub brokers: Vec<Broker>,
}

/// A central broker.
pub struct Broker {
    pub cable: Proxy,
    _unpacker: Option<Gateway>,
    central: Central,
}

impl Site {
    /// The datacenter has what `block` needs: brokers, rights and unpackers.
    pub fn start(block: &str, uplink: Uplink) -> Self {
        let unpacks = uplink == Uplink::Metered || block.contains("pack = ");
        let count = central_urls(block).len().max(1);
        let brokers: Vec<_> = (0..count).map(|_| Broker::start(&central_acl(block), unpacks)).collect();
        let folder = folder_on_disk();
        let port = free_port();
        set_up(folder.path(), port, &brokers, uplink);
        let devices = Tunnel::to(Far::Tls(port, trusting(&folder.path().join("devices-ca.pem"))));
        let mut site = Self { process: None, folder, port, devices, brokers };
        site.write_config(&site.on_this_machine(&site.config()));
        site.restart();
        site
    }

    /// Does what the recipe's page says.
    pub fn follow(&mut self, recipe: &Recipe) {
        let recipe = Recipe { block: self.on_this_machine(&self.filled_in(recipe)), ..recipe.clone() };
        self.write_config(&pasted(&self.config(), &recipe));
        if recipe.place == Place::ConfD {
            fs::write(self.path("conf.d/recipe.toml"), &recipe.block).unwrap();
        }
        match recipe.apply {
            Apply::Reload => eprintln!("{}", self.run("reload")),
            Apply::Restart => self.restart(),
        }
    }

    pub fn config(&self) -> String {
        fs::read_to_string(self.path("tidegate.toml")).unwrap()
    }

    pub fn write_config(&self, text: &str) {
        fs::write(self.path("tidegate.toml"), text).unwrap();
    }

    /// Runs a command, which must succeed. Returns its output in one line.
    pub fn run(&self, command: &str) -> String {
        let data = self.path("data").display().to_string();
        let words: Vec<&str> = command.split(' ').chain(["--data-dir", &data]).collect();
        let done = run_program(&words, self.folder.path());
        assert!(done.status.success(), "{command}: {}", done.output);
        done.output.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    pub fn client(&self, user: &str) -> Client {
        log_in(self.devices.address(), user, "secret")
    }

    pub fn await_status(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        eventually(what, PATIENCE, || {
            let (_, body) =
                admin::get(&self.path("data/admin.sock"), "/status").map_err(|it| it.to_string())?;
            if serde_json::from_str(&body).is_ok_and(|status| holds(&status)) { Ok(()) } else { Err(body) }
        });
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn restart(&mut self) {
        if let Some(process) = &mut self.process {
            let id = rustix::process::Pid::from_child(process);
            rustix::process::kill_process(id, rustix::process::Signal::TERM).unwrap();
            eventually("the stop", PATIENCE, || process.try_wait().unwrap().ok_or_else(String::new));
        }
        let log = File::options().create(true).append(true).open(self.path("log")).unwrap();
        let mut command = Command::new(program());
        command.args(["run", "--config"]).arg(self.path("tidegate.toml"));
        command.arg("--data-dir").arg(self.path("data"));
        self.process = Some(command.stdin(Stdio::null()).stderr(log).spawn().unwrap());
        self.await_status("the start", |status| status["links"].is_array());
    }

    /// The block with the reader's own brokers and user. Only a whole bridge or file gets the site's name.
    fn filled_in(&self, recipe: &Recipe) -> String {
        let mut block = match recipe.place {
            Place::WholeBridge | Place::WholeFile => recipe.block.replace("site-7", NAME),
            _ => recipe.block.replace("username = \"site-7\"", &format!("username = \"{NAME}\"")),
        };
        for (url, broker) in central_urls(&recipe.block).into_iter().zip(&self.brokers) {
            block = block.replace(url, &broker.url());
        }
        block
    }

    /// The text with the test's folder, free ports of 127.0.0.1, and a short wait for a pack.
    fn on_this_machine(&self, text: &str) -> String {
        let text = text.replace("/mnt/card", "/etc/tidegate").replace("/usr/local/bin", "/etc/tidegate");
        let text = moved(&text, self.folder.path());
        let mut parts: Vec<String> = Vec::new();
        for part in text.split('"') {
            let is_wait_for_pack =
                text.contains("pack = {") && parts.last().is_some_and(|it| it == ", within = ");
            parts.push(if is_wait_for_pack { "100ms".to_owned() } else { self.with_own_port(part) });
        }
        parts.join("\"")
    }

    /// Moves a value that is the address of a listener. Those of the test's own stay.
    fn with_own_port(&self, value: &str) -> String {
        let Some((host, port)) = value.rsplit_once(':') else { return value.to_owned() };
        let Ok(port) = port.parse::<u16>() else { return value.to_owned() };
        let is_own = port == self.port || self.brokers.iter().any(|broker| broker.url() == value);
        let port = match port {
            _ if is_own => port,
            8883 => self.port,
            _ => free_port(),
        };
        format!("{}:{port}", host.replace("0.0.0.0", "127.0.0.1"))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.kill());
            drop(process.wait());
        }
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.config(), self.log());
        }
    }
}

impl Broker {
    pub fn client(&self, user: &str) -> Client {
        log_in(self.central.plain, user, CENTRAL_PASSWORD)
    }

    fn start(acl: &str, unpacks: bool) -> Self {
        let central = Central::start(acl).unwrap();
        let port = central.url.rsplit(':').next().unwrap().parse().unwrap();
        let cable = Proxy::to(SocketAddr::new(central.plain.ip(), port)).unwrap();
        Self { cable, _unpacker: unpacks.then(|| start_unpacker(&central)), central }
    }

    fn url(&self) -> String {
        format!("mqtts://localhost:{}", self.cable.address().port())
    }
}

/// The addresses in a block that are not those of listeners.
fn central_urls(block: &str) -> Vec<&str> {
    let is_local = |url: &str| ["//0.0.0.0", "//127.0.0.1", "//localhost"].iter().any(|it| url.contains(it));
    let values = block.split('"').skip(1).step_by(2);
    values.filter(|value| value.contains("://") && !is_local(value)).collect()
}

/// Step 2 of the tutorial, and the files that the pages have their reader make.
fn set_up(folder: &Path, port: u16, brokers: &[Broker], uplink: Uplink) {
    let cas: String = brokers.iter().map(|it| fs::read_to_string(it.central.ca()).unwrap()).collect();
    let ca_file = folder.join("ca.crt");
    fs::write(&ca_file, cas).unwrap();
    let flags = format!(
        "--name {NAME} --listen mqtts://127.0.0.1:{port} --tls-names localhost --devices pump-1 \
         --upstream {} --upstream-ca {} --upstream-user {NAME}{}",
        brokers[0].url(),
        ca_file.display(),
        if uplink == Uplink::Metered { " --metered" } else { "" }
    );
    run_init(folder, &flags);
    // These hashes are quick to check.
    fs::write(folder.join("passwords"), USERS.map(|user| format!("{user}:{HASH}\n")).concat()).unwrap();
    let acl = fs::read_to_string(folder.join("acl")).unwrap();
    fs::write(folder.join("acl"), acl + "allow everything user program\n").unwrap();
    fs::create_dir_all(folder.join("conf.d")).unwrap();
    write_script(&folder.join("fetch-token"), &format!("#!/bin/sh\necho {CENTRAL_PASSWORD}\n"));
    Ca::new("public").sign("letsencrypt", folder);
}

fn start_unpacker(central: &Central) -> Gateway {
    let folder = tempfile::tempdir().unwrap();
    run_init(
        folder.path(),
        &format!("--unpacker --upstream mqtt://{} --upstream-user unpacker", central.plain),
    );
    let config = fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    let unpacker = GatewayOptions::new().config(&config).set("admin.http=off").start_in(folder);
    unpacker.await_status("its bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    unpacker
}

fn run_init(folder: &Path, flags: &str) {
    let flags: Vec<&str> = flags.split(' ').chain(["--yes", "--no-test"]).collect();
    let done = init(folder, &flags, &format!("{CENTRAL_PASSWORD}\n"));
    assert!(done.status.success(), "{}", said(&done));
}

fn trusting(ca_file: &Path) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca_file).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(tidegate_files::certificates::crypto_provider());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
}

/// The broker chooses the client ID, so that a user can have several connections.
fn log_in(address: SocketAddr, user: &str, password: &str) -> Client {
    Login::fresh(Version::V5, "").user(user, password).open(address).unwrap()
}
