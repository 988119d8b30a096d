//! A release starts on whatever its predecessors ran on: on the copy of the last good files that each has left.
//!
//! `last-good/<release>` is such a copy, with [`FOLDER`] for the gateway's folder. Its files have valid lines of many
//! kinds, and some that `check` already objected to.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::broker::access::passwd;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};

const FOLDER: &str = "/etc/tidegate";

const CONFIG: &str = "\
[access]
password_file = 'passwords'
acl_file = 'acl'
failures_per_minute = 0

[admin]
operators = ['ann']
viewers = ['group screens']

[limits]
memory_budget = '20MiB'

[[queue_def]]
name = 'orders'
bind = ['factory/+/orders']

[[bridge]]
name = 'central'
url = 'mqtt://127.0.0.1:1'
client_id = 'gateway'
exclude = ['+/camera/#']
out = [{ filter = '+/alarms/#', priority = 'high' }, { filter = '#' }]
in = [{ filter = '+/commands/#', remote_prefix = 'site-7/' }]
";
const RECIPE: &str = "[[bridge]]\nname = 'central'\nexclude = ['+/debug/#']\n";
const ACL: &str = "\
group screens bob
deny subscribe exactly #
allow write +/commands/# user ann
deny write +/commands/#
allow read +/level group screens
allow all %u/# user *
deny everything user late
deny write firmware/#
deny all #
";

fn copies() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/last-good")
}

fn options() -> GatewayOptions {
    GatewayOptions::new().expect_error("last good files").expect_error("cannot log in")
}

fn recipe() -> String {
    // A start without a copy, beside a store, accepts what `check` refuses.
    let mut gateway = options().start();
    gateway.kill();
    let write = |name: &str, text: &str| fs::write(gateway.folder().join(name), text).unwrap();
    passwd(
        gateway.folder(),
        &["passwords", "--batch"],
        "ann:ann\nbob:bob\npump:pump\nlate:late\ngone:gone\n",
    );
    write("passwords", &(fs::read_to_string(gateway.folder().join("passwords")).unwrap() + "eve:plain\n"));
    write("data/passwords", "gone:!\n");
    write("acl", ACL);
    fs::create_dir(gateway.folder().join("conf.d")).unwrap();
    write("conf.d/recipe.toml", RECIPE);
    gateway.use_config(CONFIG);
    gateway.restart();
    gateway.kill();

    let copy = fs::read_to_string(gateway.folder().join("data/last-good")).unwrap();
    copy.replace(gateway.folder().to_str().unwrap(), FOLDER)
}

fn check(copy: &str) {
    let mut gateway = options().config("\0").prepare();
    let data = gateway.folder().join("data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("passwords"), "").unwrap();
    fs::write(data.join("last-good"), copy.replace(FOLDER, gateway.folder().to_str().unwrap())).unwrap();
    fs::set_permissions(data.join("last-good"), fs::Permissions::from_mode(0o600)).unwrap();
    gateway.restart();

    for (user, topic, is_allowed) in [
        ("pump", "pump/level", true),
        ("pump", "pump/commands/stop", false),
        ("ann", "pump/commands/stop", true),
        ("bob", "bob/level", false),
        ("late", "late/level", true),
        ("gone", "gone/level", false),
    ] {
        assert_eq!(may_publish(&gateway, user, topic), is_allowed, "{user} to {topic}");
    }
    assert_eq!(gateway.status()["bridges"][0]["name"], "central");
}

fn may_publish(gateway: &Gateway, user: &str, topic: &str) -> bool {
    let client = Login::fresh(Version::V5, user).user(user, user).open(gateway.address());
    client.is_ok_and(|mut client| client.publish(&Message::new(topic, "x", 1)).unwrap() < 0x80)
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let copy = recipe();
    if let Ok(release) = std::env::var("TIDEGATE_WRITE_RELEASE") {
        fs::write(copies().join(release), &copy).unwrap();
    }
    check(&copy);
}

#[test]
fn the_gateway_starts_on_the_copy_of_every_release() {
    let files: Vec<_> = fs::read_dir(copies()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!files.is_empty());
    for file in files {
        eprintln!("--- {}", file.display());
        check(&fs::read_to_string(file).unwrap());
    }
}
