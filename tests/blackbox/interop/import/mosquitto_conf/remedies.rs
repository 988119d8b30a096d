//! Each printed command that changes permissions is run, and the gateway starts afterwards. These tests need
//! root.

use super::*;
use crate::harness::needs;
use crate::interop::import::login;

/// The service's user, which has a group of its own.
const SERVICE: u32 = 900;
/// A user without a name, as in a container.
const NAMELESS: u32 = 901;
const CONF: &str = "listener {port} 127.0.0.1\npassword_file {dir}/passwd\npersistence_location {dir}/lib\n";
const BRIDGE: &str = "connection up\ntopic a out 1\nremote_username u\nremote_password p\n";

/// A site whose password file has the users ann and bob, and is open to all.
fn site(config: &str) -> Option<Site> {
    needs::peer(|| needs::program("setfacl"))?;
    let site = user::site(config)?;
    site.write("users", "root:x:0:0::/:\ntidegate:x:900:900::/:\nnobody:x:65534:65534::/:\n");
    site.write("groups", "root:x:0:\ntidegate:x:900:\nnogroup:x:65534:\n");
    site.shell(r"printf 'ann:secret\nbob:secret\n' | ./program passwd --batch passwd");
    site.shell("chown 0:0 passwd && chmod 644 passwd");
    Some(site)
}

impl Site {
    /// Runs its arguments as `user`, on a machine that has the site's users and groups.
    fn machine(&self, user: u32) -> Command {
        let script = "mount --bind users /etc/passwd && mount --bind groups /etc/group && \
                      mount --bind lib /var/lib && exec \"$@\"";
        let mut command = Command::new("unshare");
        command.current_dir(self.folder.path()).args(["--mount", "sh", "-c", script, "sh"]);
        command.args(["setpriv", "--clear-groups", &format!("--reuid={user}"), &format!("--regid={user}")]);
        command.env_remove("SUDO_USER");
        command
    }

    /// Runs `script` as root, and returns its output.
    fn shell(&self, script: &str) -> String {
        let done = self.machine(0).args(["sh", "-c", script]).output().unwrap();
        assert!(done.status.success(), "{script}: {done:?}");
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
    }

    fn start_as(&self, user: u32, config: &str) -> Process {
        let mut command = self.machine(user);
        command.args(["./program", "run", "--config", config]);
        Process::start(&mut command, &self.path("stderr"))
    }

    /// Runs the commands that the gateway has printed.
    fn follow_advice(&self) {
        let said = self.read("stderr");
        let commands: Vec<_> = said.lines().filter_map(|line| line.split_once("run as root: ")).collect();
        assert!(!commands.is_empty(), "{said}");
        for (_, command) in commands {
            self.shell(command);
        }
    }

    fn assert_serves(&self, user: u32, config: &str) {
        let gateway = self.start_as(user, config);
        self.await_text("stderr", ": ready");
        login("ann").open(self.address).unwrap();
        gateway.stop();
    }
}

#[test]
fn the_gateway_starts_after_its_secrets_are_closed_as_advised_and_after_passwd() {
    for (user, owner) in [("root", "0:0"), ("tidegate", "0:0"), ("tidegate", "0:900"), ("nobody", "0:0")] {
        let config = format!("user {user}\n{CONF}{BRIDGE}address 127.0.0.1:{}\n", free_port());
        let Some(site) = site(&config) else { return };
        site.shell(&format!("chown {owner} passwd && ./program passwd -D passwd bob"));
        site.assert_serves(0, "mosquitto.conf");
        site.follow_advice();
        site.shell("echo secret | ./program passwd passwd carl");
        site.assert_serves(0, "mosquitto.conf");
        assert_eq!(site.shell("stat -c %a passwd mosquitto.conf"), "640\n640\n", "{user}");
    }
}

#[test]
fn the_gateway_starts_after_the_remedy_for_each_file_that_it_cannot_open() {
    for user in [SERVICE, NAMELESS] {
        let Some(site) = site("") else { return };
        let config = "store.data_dir = 'the data'\naccess.password_file = 'the keys/passwd'\n";
        site.write("t.toml", &format!("{config}[[listener]]\nurl = 'mqtt://{}'\n", site.address));
        site.shell(&format!("mkdir conf.d 'the keys' && install -m 600 -o {user} passwd 'the keys'"));
        site.assert_serves(0, "t.toml");
        for mistake in [
            "chmod 700 'the data'",
            "chown -R 0:0 'the data' && chmod 755 'the data'",
            "chown 0:0 'the data/tidegate.db'",
            "chmod 400 'the data/tidegate.db'",
            "chown 0:0 'the keys/passwd'",
            "chmod 700 'the keys'",
            "chmod 700 conf.d",
            "chmod 600 t.toml",
        ] {
            eprintln!("user {user}: {mistake}");
            site.shell(mistake);
            let refused = site.start_as(user, "t.toml");
            eventually("the remedy", PATIENCE, || {
                let said = site.read("stderr");
                if said.contains("run as root: ") && said.ends_with('\n') { Ok(()) } else { Err(said) }
            });
            drop(refused);
            site.follow_advice();
            site.assert_serves(user, "t.toml");
        }
    }
}

#[test]
fn the_gateway_starts_after_the_remedy_for_a_socket_that_root_has_left_behind() {
    let Some(site) = site(&format!("{CONF}listener 0 {{dir}}/run/mqtt.sock\n")) else { return };
    site.shell("mkdir -m 755 run && chown tidegate lib");
    drop(std::os::unix::net::UnixListener::bind(site.path("run/mqtt.sock")).unwrap());
    site.shell("chmod 755 run/mqtt.sock");
    let refused = site.start_as(SERVICE, "mosquitto.conf");
    site.await_text("stderr", &format!("chown tidegate:tidegate {}\n", site.path("run").display()));
    drop(refused);
    site.follow_advice();
    site.assert_serves(SERVICE, "mosquitto.conf");
}

#[test]
fn the_service_reads_mosquittos_data_after_the_advice_of_the_importer() {
    let Some(site) = site(&format!("{CONF}persistence true\n")) else { return };
    site.shell("install -m 600 -o nobody /dev/null lib/mosquitto.db && install -d -o tidegate data");
    let said = site.shell("./program import-mosquitto mosquitto.conf --output etc").replace("\\\n", "");
    site.shell(said[said.find("chgrp ").unwrap()..].lines().next().unwrap());
    let mut command = site.machine(SERVICE);
    command.args(["./program", "run", "--config", "etc/tidegate.toml", "--data-dir", "data"]);
    let _gateway = Process::start(command.args(["--set", "admin.http=off"]), &site.path("stderr"));
    site.await_text("stderr", "mosquitto.db is empty");
    site.await_text("stderr", ": ready");
}

#[test]
fn a_reload_locks_out_a_deleted_user_although_only_root_can_read_the_configuration() {
    let Some(site) = site(CONF) else { return };
    site.write("broker.conf", &format!("user nobody\ninclude_dir {}\n", site.path("parts").display()));
    site.shell("mkdir -m 700 parts && mv mosquitto.conf parts && chmod 600 broker.conf");
    let gateway = site.start_as(0, "broker.conf");
    site.await_text("stderr", ": ready");
    login("bob").open(site.address).unwrap();
    site.shell("./program passwd -D passwd bob");
    gateway.hang_up();
    site.await_text("stderr", "broker.conf cannot be read again");
    assert!(login("bob").open(site.address).is_err());
    login("ann").open(site.address).unwrap();

    site.shell("chmod 600 passwd");
    gateway.hang_up();
    site.await_text("stderr", "the configuration was not reloaded");
}

#[test]
fn cert_without_root_asks_for_sudo_and_keeps_the_key_closed() {
    let Some(site) = site("") else { return };
    site.shell("./program cert server --new-ca --dir ca localhost");
    for mode in ["755", "700"] {
        site.shell(&format!("chmod {mode} ca"));
        let done = site.machine(SERVICE).args(["./program", "cert", "device", "a", "--dir", "ca"]).output();
        let said = String::from_utf8(done.unwrap().stderr).unwrap();
        assert!(said.contains("sudo") && !said.contains("run as root"), "{said}");
    }
}
