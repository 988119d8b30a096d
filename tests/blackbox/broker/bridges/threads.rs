//! A bridge shares the event thread with the local clients, and neither holds the other up.
//!
//! No test here measures time. A call of the gateway hangs until the test releases it, and clients must be served
//! meanwhile.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;

use super::reload::reload;
use super::waiting;
use crate::harness::{
    Ca, Client, Deadline, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually,
    free_port,
};

/// A central broker with TLS, its consumer, and the files that a bridge needs for it.
struct Central {
    files: TempDir,
    broker: Gateway,
    uplink: Proxy,
    consumer: Client,
    /// Messages that `assert_forwards` has sent.
    sent: u32,
}

impl Central {
    fn start() -> Self {
        let files = tempfile::tempdir().unwrap();
        let ca = Ca::new("central");
        ca.write(&files.path().join("ca"));
        fs::write(files.path().join("password"), "secret").unwrap();

        let (cert, key) = ca.sign("localhost", files.path());
        let port = free_port();
        let url = format!("mqtts://127.0.0.1:{port}");
        let config = format!("[[listener]]\nurl = '{url}'\ncert_file = {cert:?}\nkey_file = {key:?}\n");
        let broker = GatewayOptions::new().listen(&url).config(&config).start();

        let mut consumer = Login::fresh(Version::V5, "consumer").open(broker.address()).unwrap();
        consumer.subscribe("up/#", 1).unwrap();
        Self { files, broker, uplink: Proxy::to(([127, 0, 0, 1], port).into()).unwrap(), consumer, sent: 0 }
    }

    /// A bridge that forwards `up/NAME` over the uplink, with TLS and the files.
    fn secure_bridge(&self, name: &str) -> String {
        let at = self.files.path().display();
        let keys = format!("username = 'site'\npassword_file = '{at}/password'\nca_file = '{at}/ca'");
        bridge(name, &format!("mqtts://localhost:{}", self.uplink.address().port()), &keys)
    }

    /// A bridge that forwards `up/NAME`, and needs neither the uplink nor a file.
    fn plain_bridge(&self, name: &str) -> String {
        bridge(name, &format!("mqtt://{}", self.broker.address()), "")
    }

    fn assert_forwards(&mut self, gateway: &Gateway, name: &str) {
        self.sent += 1;
        let sent = Message::new(&format!("up/{name}"), self.sent.to_string(), 1);
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device.publish(&sent).unwrap();
        // After a cut, an earlier message may come again.
        self.consumer.messages_until(&sent.text()).unwrap();
    }

    /// Makes the secure bridges reconnect, and returns when one waits for the file with this name.
    fn reconnect_with_hanging(&self, name: &str) -> HangingFile {
        let path = self.files.path().join(name);
        let content = fs::read(&path).unwrap();
        let pipe = path.with_extension("pipe");
        mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).unwrap();
        fs::rename(pipe, &path).unwrap();
        self.uplink.cut();
        self.uplink.mend();

        // A pipe without a reader refuses this writer.
        let mut options = OpenOptions::new();
        options.write(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
        let writer = eventually("a reader", PATIENCE, || options.open(&path).map_err(|e| e.to_string()));
        HangingFile { path, content, writer }
    }
}

/// A pipe in the place of a file. Its reader waits until this is dropped.
struct HangingFile {
    path: PathBuf,
    content: Vec<u8>,
    writer: File,
}

impl Drop for HangingFile {
    fn drop(&mut self) {
        let next = self.path.with_extension("next");
        fs::write(&next, &self.content).unwrap();
        fs::rename(next, &self.path).unwrap();
        self.writer.write_all(&self.content).unwrap();
    }
}

fn bridge(name: &str, url: &str, keys: &str) -> String {
    format!(
        "[[bridge]]\nname = '{name}'\nclient_id = '{name}'\nurl = '{url}'\nbackoff_min = '50ms'\n\
         backoff_max = '200ms'\nsubscriber_wait = '0s'\n{keys}\nout = [{{ filter = 'up/{name}', keep_qos0 = false }}]\n"
    )
}

fn serves_while_hanging(file: &str) {
    let mut central = Central::start();
    let gateway = GatewayOptions::new().config(&central.secure_bridge("a")).start();
    central.assert_forwards(&gateway, "a");

    let hanging = central.reconnect_with_hanging(file);
    gateway.assert_serves();
    drop(hanging);
    central.assert_forwards(&gateway, "a");
}

#[test]
fn local_clients_are_served_while_the_password_file_of_a_bridge_hangs() {
    serves_while_hanging("password");
}

#[test]
fn local_clients_are_served_while_a_handshake_waits_for_its_cas() {
    serves_while_hanging("ca");
}

#[test]
fn a_bridge_that_a_reload_adds_gets_the_place_of_a_removed_one_on_the_event_thread() {
    let mut central = Central::start();
    let config =
        |second| central.plain_bridge("a") + &central.plain_bridge(second) + &central.secure_bridge("z");
    let gateway = GatewayOptions::new().config(&config("b")).start();
    reload(&gateway, &config("c"), 0);
    for name in ["a", "c", "z"] {
        central.assert_forwards(&gateway, name);
    }

    // The background thread stands still, so only bridges on the event thread can forward.
    let hanging = central.reconnect_with_hanging("password");
    for name in ["a", "c"] {
        central.assert_forwards(&gateway, name);
    }
    drop(hanging);
    central.assert_forwards(&gateway, "z");
}

/// How often the gateway's background thread has gone to sleep.
fn background_sleeps(gateway: &Gateway) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", gateway.pid().as_raw_nonzero())).unwrap();
    let mut statuses =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok());
    let status = statuses.find(|status| status.starts_with("Name:\tside\n")).unwrap();
    let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    count.unwrap().trim().parse().unwrap()
}

#[test]
fn forwarded_messages_do_not_wake_the_background_thread() {
    const MESSAGES: u64 = 200;
    let mut central = Central::start();
    let gateway = GatewayOptions::new().config(&central.secure_bridge("a")).start();
    central.assert_forwards(&gateway, "a");

    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let before = background_sleeps(&gateway);
    for _ in 0..MESSAGES {
        device.send(&Message::new("up/a", "reading", 0)).unwrap();
        central.consumer.message().unwrap();
    }
    let sleeps = background_sleeps(&gateway) - before;
    assert!(sleeps < MESSAGES / 4, "{sleeps}");
}

#[test]
fn a_burst_of_3000_small_messages_with_qos_0_is_forwarded_whole() {
    const MESSAGES: usize = 3_000;
    let mut central = Central::start();
    let gateway = GatewayOptions::new().config(&central.plain_bridge("a")).start();
    central.assert_forwards(&gateway, "a");

    let mut poller = Login::fresh(Version::V5, "poller").open(gateway.address()).unwrap();
    poller.raw(&Message::new("up/a", "{\"celsius\":21.5}", 0).encode(Version::V5).repeat(MESSAGES)).unwrap();
    for number in 0..MESSAGES {
        central.consumer.message().unwrap_or_else(|error| panic!("after {number} messages: {error}"));
    }
}

#[test]
fn simultaneous_bursts_of_three_pollers_with_qos_0_are_forwarded_whole() {
    const MESSAGES: usize = 1_000;
    let mut central = Central::start();
    let gateway = GatewayOptions::new().config(&central.plain_bridge("a")).start();
    central.assert_forwards(&gateway, "a");
    let mut pollers =
        ["a", "b", "c"].map(|name| Login::fresh(Version::V5, name).open(gateway.address()).unwrap());
    let burst = Message::new("up/a", "{\"celsius\":21.5}", 0).encode(Version::V5).repeat(MESSAGES);

    for lap in 0..3 {
        // The gateway finds all bursts in one round of its event loop.
        kill_process(gateway.pid(), Signal::STOP).unwrap();
        for poller in &mut pollers {
            poller.raw(&burst).unwrap();
        }
        kill_process(gateway.pid(), Signal::CONT).unwrap();

        for number in 0..pollers.len() * MESSAGES {
            central.consumer.message().unwrap_or_else(|error| panic!("lap {lap}, after {number}: {error}"));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_backlog_drains_while_local_clients_flood_other_topics() {
    const BACKLOG: usize = 5_000;
    let central = Central::start();
    central.uplink.cut();
    let gateway = GatewayOptions::new().config(&central.secure_bridge("a")).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish_all(vec![Message::new("up/a", "reading", 1); BACKLOG], 100).unwrap();

    let flood = &Message::new("here", [0; 100], 0).encode(Version::V5).repeat(1_000);
    let is_drained = &AtomicBool::new(false);
    let deadline = Deadline::after(4 * PATIENCE);
    std::thread::scope(|scope| {
        for name in ["one", "two", "three", "four"] {
            let mut client = Login::fresh(Version::V5, name).open(gateway.address()).unwrap();
            scope.spawn(move || {
                while !is_drained.load(Ordering::Relaxed) {
                    assert!(!deadline.is_over(), "the backlog has not drained beside the floods");
                    client.raw(flood).unwrap();
                }
            });
        }
        central.uplink.mend();
        eventually("an empty queue", 4 * PATIENCE, || match waiting(&gateway.status()) {
            0 => Ok(()),
            left => Err(left.to_string()),
        });
        is_drained.store(true, Ordering::Relaxed);
    });
}

/// Calls into the C library that hang. A preloaded library makes them so, which needs a C compiler and a program
/// that is linked dynamically.
#[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
mod hanging_calls {
    use super::*;
    use crate::harness::needs;

    /// In the folder `$HANG_IN`, a call removes the file with its name, and then waits for the file `released`.
    const LIBRARY: &str = r#"
        #define _GNU_SOURCE
        #include <dlfcn.h>
        #include <errno.h>
        #include <fcntl.h>
        #include <linux/netlink.h>
        #include <netdb.h>
        #include <stdlib.h>
        #include <unistd.h>
        #define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

        static int hang(const char *call) {
            int folder = open(getenv("HANG_IN"), O_RDONLY | O_CLOEXEC);
            int is_chosen = unlinkat(folder, call, 0) == 0;
            while (is_chosen && faccessat(folder, "released", F_OK, 0) != 0) usleep(5000);
            close(folder);
            return is_chosen;
        }

        int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints, struct addrinfo **out) {
            return hang("lookup") ? EAI_AGAIN : NEXT(getaddrinfo)(name, port, hints, out);
        }

        /* The kernel has no sock_diag. Any question on the first thread is fatal, since it would wait too. */
        int socket(int domain, int type, int protocol) {
            if (domain != AF_NETLINK || protocol != NETLINK_SOCK_DIAG) return NEXT(socket)(domain, type, protocol);
            if (gettid() == getpid()) abort();
            hang("sock_diag");
            errno = EPROTONOSUPPORT;
            return -1;
        }
    "#;

    fn serves_while_hanging(call: &str) {
        let folder = tempfile::tempdir().unwrap();
        let Some(options) = GatewayOptions::new().preload(LIBRARY, folder.path()) else { return };
        let chosen = folder.path().join(call);
        fs::write(&chosen, "").unwrap();

        let mut central = Central::start();
        let options = options.config(&central.secure_bridge("a"));
        let gateway = options.variable("HANG_IN", folder.path().to_str().unwrap()).start();
        let maps = fs::read_to_string(format!("/proc/{}/maps", gateway.pid().as_raw_nonzero())).unwrap();
        if !maps.contains("preloaded.so") {
            return needs::lack("it needs a program that is linked dynamically");
        }

        eventually(
            "a call that hangs",
            PATIENCE,
            || if chosen.exists() { Err(gateway.log()) } else { Ok(()) },
        );
        gateway.assert_serves();
        fs::write(folder.path().join("released"), "").unwrap();
        central.assert_forwards(&gateway, "a");
    }

    #[test]
    #[ignore = "slow"]
    fn local_clients_are_served_while_a_name_lookup_hangs() {
        serves_while_hanging("lookup");
    }

    #[test]
    #[ignore = "slow"]
    fn local_clients_are_served_while_the_kernel_looks_for_sock_diag() {
        serves_while_hanging("sock_diag");
    }
}
