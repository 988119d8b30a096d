//! The tutorial, run as it stands: its commands on a terminal, with the answers that it shows.
//!
//! It has a network, processes and an `/etc` of its own. There `broker.example.com` is a Mosquitto on
//! 127.0.0.1 with a private CA, a password file and an ACL.

use std::fs;
use std::path::Path;

use crate::broker::terminal::Desk;
use crate::harness::{Page, pages, program};
use crate::interop::tools;

/// Typed at the prompts for the password at the central broker, in turn.
const PASSWORDS: [&str; 2] = ["wrong", "right"];

/// What a gateway and its datacenter have before the first command. `sudo`, `apt` and `systemctl` stand in
/// for those of an installed system.
const BEFORE: &str = r#"set -eu -o pipefail
trap 'echo "ENDED with $?"' EXIT
export PATH="$PWD/bin:$PATH:/usr/sbin" STATE_DIRECTORY="$PWD/data"
ip link set lo up
key() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@" 2>/dev/null; }
key -x509 -keyout ca.key -subj '/CN=Example CA' -out ca.crt
echo subjectAltName=DNS:broker.example.com >names
key -keyout central.key -subj /CN=broker.example.com |
    openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -extfile names -out central.crt 2>/dev/null
printf 'site-7:right\nreader:reader\n' >logins
mosquitto_passwd -U logins
printf 'user site-7\ntopic write site-7/#\nuser reader\ntopic read #\n' >rules
printf '%s\n' 'user root' 'password_file logins' 'acl_file rules' 'listener 1884 127.0.0.1' \
    'listener 8884 127.0.0.1' 'cafile ca.crt' 'certfile central.crt' 'keyfile central.key' >central.conf
mount --bind etc /etc
mosquitto -c central.conf >central.log 2>&1 &
reader() { mosquitto_sub -h 127.0.0.1 -p 1884 -u reader -P reader -i reader -c -q 1 -t '#' "$@"; }
until reader -E 2>/dev/null; do sleep 0.02; done
sudo() { "$@"; }
apt() { :; }
systemctl() {
    tidegate run --config /etc/tidegate/tidegate.toml </dev/null >gateway.log 2>&1 &
    until tidegate status >/dev/null 2>&1 && grep --quiet 'as site-7 (' central.log; do sleep 0.02; done
}
password() { sed -n "s/^the password of user $1 is //p" printed; }
"#;

/// What the test wants to know afterwards.
const AFTER: &str = r#"
reader -v -C 3 -W 30 | sort >arrived
openssl x509 -in ca.crt -noout -fingerprint -sha256 >fingerprint
device() { mosquitto_pub -V 5 -h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -q 1 -m x "$@" 2>&1; }
device -u pump-2 -P "$(password pump-2)" -t pump-1/level >foreign || true
device -u pump-3 -P third -t pump-3/level >added
"#;

/// The commands of the page. What they print is kept in `printed`.
fn script(page: &Page) -> String {
    let blocks = page.blocks().filter(|block| block.language == "sh");
    let step = |text: &str| match text.replace("-P PASSWORD", "-P \"$(password pump-1)\"") {
        text if text.contains("systemctl") => format!("{text}\n"),
        text => format!("{{\n{text}\n}} | tee -a printed\n"),
    };
    format!("{BEFORE}{}{AFTER}", blocks.map(|block| step(block.text)).collect::<String>())
}

/// The lines of the page that stand for the terminal.
fn shown(page: &Page) -> impl Iterator<Item = &str> {
    page.blocks().filter(|block| block.language == "text").flat_map(|block| block.text.lines())
}

/// Each question without its default, and its answer.
fn dialogue(page: &Page) -> Vec<(&str, &str)> {
    let mut passwords = PASSWORDS.into_iter();
    let (mut dialogue, mut before) = (vec![], "");
    for line in shown(page) {
        if let Some((question, answer)) = line.split_once("]:") {
            let question = question.split_once('[').unwrap().0.trim();
            dialogue.push((if question.is_empty() { before } else { question }, answer.trim()));
        } else if line.trim() == "Password there:" {
            dialogue.push(("Password there", passwords.next().unwrap()));
        }
        before = line.trim();
    }
    dialogue.into_iter().chain([("Password", "third"), ("The same again", "third")]).collect()
}

/// The files of a system on which the package is installed.
fn lay(folder: &Path) {
    for (name, text) in [
        ("etc/passwd", "root:x:0:0::/:/bin/sh\n"),
        ("etc/group", "root:x:0:\n"),
        ("etc/nsswitch.conf", "hosts: files\n"),
        ("etc/hosts", "127.0.0.1 localhost broker.example.com\n"),
        ("etc/systemd/system/tidegate.service", include_str!("../../../config/system/tidegate.service")),
        ("etc/tidegate/tidegate.toml", include_str!("../../../cross/debian/tidegate.toml")),
    ] {
        fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        fs::write(folder.join(name), text).unwrap();
    }
    fs::create_dir(folder.join("bin")).unwrap();
    std::os::unix::fs::symlink(program(), folder.join("bin/tidegate")).unwrap();
}

#[test]
fn the_tutorial_leads_from_nothing_to_tls_users_acl_and_a_bridge() {
    let (Some(apart), Some(_)) = (tools::apart(), tools::mosquitto()) else { return };
    let page = pages().into_iter().find(|page| page.name == "docs/tutorial.md").unwrap();
    let steps = page.text.split("## Later").next().unwrap().matches("```sh").count();
    assert!(steps <= 6, "{steps} steps");
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    let folder = folder.path();
    lay(folder);
    fs::write(folder.join("script"), script(&page)).unwrap();
    let flags: Vec<_> = apart.get_args().map(|flag| flag.to_str().unwrap()).collect();
    // All processes end with the first one.
    let alone = "--pid --fork --kill-child timeout --foreground 120 bash script";
    let mut desk = Desk::run(&format!("cd {}; unshare {} {alone}", folder.display(), flags.join(" ")));
    for (question, answer) in dialogue(&page) {
        desk.shows(&[question, ": "]);
        desk.press(&format!("{answer}\n"));
    }
    let screen = desk.end();
    assert!(screen.contains("ENDED with 0"), "{screen}");

    let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
    let printed = read("printed");
    eprintln!("{printed}");
    let is_output =
        |line: &&str| !line.contains("]:") && (!line.starts_with("   ") || line.contains("subject"));
    for line in shown(&page).filter(is_output) {
        assert!(printed.contains(line.trim_end_matches('…')), "not printed: {line}");
    }
    let of_init = printed.split("\nOK: ").next().unwrap();
    assert!(of_init.lines().all(|line| line.chars().count() <= 80));
    assert!(of_init.split("Written to").nth(1).unwrap().lines().count() < 23);
    let fingerprint = read("fingerprint");
    let (first, second) = fingerprint.trim().split_once('=').unwrap().1.split_at(48);
    assert!(printed.contains(first) && printed.contains(second), "{fingerprint}");
    let test = "site-7/tidegate-test {\"test\":\"tidegate bridge test\"}\n";
    assert_eq!(read("arrived"), format!("site-7/pump-1/level 21.5\n{test}{test}"));
    assert!(read("foreign").contains("Not authorized"), "{}", read("foreign"));
    assert_eq!(read("added"), "");
    assert_eq!(
        read("central.log").matches("as site-7 (").count(),
        1,
        "the test has left the bridge connected"
    );
}
