//! What releases have promised: the stores of each one open whole, and what people have written against in the
//! newest one goes away only on purpose.
//!
//! `tests/data/<release>` holds a store that the release's own program has written before it was killed
//! (`store.lz4`). That of the newest also has what people and programs see of it (`surfaces.txt`). `tests/released/README.md` says
//! how the next release is added.

mod bridge_queues;
#[cfg(target_arch = "x86_64")]
mod budget;
mod commands;
mod exclusions;
mod image;
mod keys;
mod last_good;
mod older_gateway;
mod state;
mod stomp_subscriptions;
mod surfaces;
mod takeover;
mod times;
mod turns;
mod unpacker;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::harness::{Gateway, GatewayOptions, Login, Version, free_port};
use surfaces::{Surface, assert_offered};

/// The names of all releases, the oldest first.
fn releases() -> Vec<&'static str> {
    let lines = include_str!("../../released/releases.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').expect("a name and a commit").0).collect()
}

fn newest_release() -> &'static str {
    releases().pop().unwrap()
}

/// The release `first` and all later ones.
fn releases_since(first: &str) -> Vec<&'static str> {
    let mut all = releases();
    let at = all.iter().position(|release| *release == first).expect("it is in releases.txt");
    all.split_off(at)
}

fn data(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(release)
}

/// A store that a release has written.
fn recorded_store(release: &str, file: &str) -> Vec<u8> {
    image::decompress(&std::fs::read(data(release).join(file)).unwrap())
}

/// Writes a file of the release that `TIDEGATE_WRITE_RELEASE` names, if any.
fn record(file: &str, content: impl AsRef<[u8]>) {
    if let Ok(release) = std::env::var("TIDEGATE_WRITE_RELEASE") {
        std::fs::create_dir_all(data(&release)).unwrap();
        std::fs::write(data(&release).join(file), content).unwrap();
    }
}

/// A gateway's folder with a copy of a store.
fn folder_with(store: &[u8]) -> tempfile::TempDir {
    let folder = tempfile::Builder::new().prefix("tidegate-test-").tempdir().unwrap();
    std::fs::create_dir(folder.path().join("data")).unwrap();
    std::fs::write(folder.path().join("data/tidegate.db"), store).unwrap();
    folder
}

/// How the gateway runs whose store is kept; its link leads to `upstream`, a port of 127.0.0.1.
fn options(upstream: u16) -> GatewayOptions {
    GatewayOptions::new().config(&format!(
        "[store]\nring = '1MiB'\n[limits]\npacket_max = '8KiB'\nstore_queue_max = '64KiB'\nwill_grace = '1s'\n\
         [[queue_def]]\nname = 'orders'\nbind = ['factory/+/orders']\n\
         [[bridge]]\nname = 'central'\nurl = 'mqtt://127.0.0.1:{upstream}'\nclient_id = 'gateway'\nbackoff_max = '1s'\n\
         [[bridge.out]]\nfilter = 'plant/#'\n"
    ))
}

/// A gateway that was killed when it held all that [`state`] knows of.
fn killed() -> Gateway {
    let mut gateway = options(free_port()).start();
    state::fill_before_stop(&gateway);
    gateway.stop();
    gateway.restart();
    let there = state::fill_before_kill(&gateway);
    gateway.kill();
    drop(there);
    gateway
}

/// Starts the program under test on a copy of a store; its upstream is there and wants everything.
fn open_copy(store: &[u8]) -> (Gateway, Gateway, crate::harness::Client) {
    let upstream = Gateway::start();
    let mut central = Login::fresh(Version::V5, "central").open(upstream.address()).unwrap();
    central.subscribe("plant/#", 1).unwrap();
    (options(upstream.address().port()).start_in(folder_with(store)), upstream, central)
}

#[test]
fn the_table_of_releases_names_each_recorded_one() {
    let names = std::fs::read_dir(data("")).unwrap().map(|entry| entry.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap());
    let recorded: BTreeSet<_> = names.filter(|name| data(name).join("store.lz4").exists()).collect();
    let listed: BTreeSet<_> = releases().into_iter().map(String::from).collect();
    assert_eq!(listed, recorded, "tests/released/releases.txt, and the folders of tests/data");
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let gateway = killed();
    let store = std::fs::read(gateway.store_file()).unwrap();
    let (again, _upstream, mut central) = open_copy(&store);
    // The surfaces are looked at before anything is taken out.
    let surface = Surface::of(&again);
    record("store.lz4", image::compress(&store));
    record("surfaces.txt", surface.to_string());
    state::check(&again, &mut central);
}

#[test]
fn the_store_of_every_release_opens_with_all_that_it_held() {
    for release in releases() {
        eprintln!("--- release {release}");
        let store = recorded_store(release, "store.lz4");
        let (gateway, _upstream, mut central) = open_copy(&store);
        state::check(&gateway, &mut central);
    }
}

#[test]
#[ignore = "slow"]
fn nothing_that_the_newest_release_offered_has_gone_by_accident() {
    let (gateway, _upstream, _central) = open_copy(&recorded_store(newest_release(), "store.lz4"));
    assert_offered("surfaces.txt", &Surface::of(&gateway));
}
