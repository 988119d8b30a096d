//! The recipe of an unpacker's store, with the IDs that it has seen and with messages of which the last piece
//! is missing, and the check that goes on from there.
//!
//! The first half is in the cold tier at the kill, because the unpacker was stopped in between. The second
//! half is in the WAL. The figures of packs are part of the surfaces only where packs are configured, so
//! they are recorded here.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tidegate_model::pack::checksum;

use super::surfaces::{Surface, assert_offered};
use super::{folder_with, image, newest_release, record, recorded_store, releases_since};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};
use crate::stomp::client::drain;

/// The oldest release that writes such a store.
const FIRST_RELEASE: &str = "0.1.0-3";
const FILES: [&str; 2] = ["unpacker.lz4", "unpacker-surfaces.txt"];

/// The numbers in the IDs of the readings before the stop and before the kill. The gaps make several ranges.
const SEEN: [&[u32]; 2] = [&[1, 2, 3, 6, 7], &[8, 9, 12]];
/// Those that come after the kill: in the gaps, and behind all.
const NEW: [u32; 5] = [4, 5, 10, 11, 13];
/// The numbers in the IDs of the pictures that begin before the stop and before the kill.
const PICTURES: [u32; 2] = [100, 101];
const PIECE_BYTES: usize = 1_000;
const PIECES: usize = 3;

/// The bridge is there for its figures, and stays offline.
fn options() -> GatewayOptions {
    GatewayOptions::new().config(&format!(
        "[store]\nring = '1MiB'\n[limits]\npacket_max = '8KiB'\nstore_queue_max = '64KiB'\n\
         [[unpack]]\nfilter = 'sites/+/pack'\n\
         [[queue_def]]\nname = 'unpacked'\nbind = ['sites/+/reading', 'sites/+/picture']\n\
         [[bridge]]\nname = 'onward'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'unpacker'\n\
         pack = {{ topic = 'plant/pack' }}\n\
         [[bridge.out]]\nfilter = 'plant/#'\nkeep_qos0 = true\n",
        free_port()
    ))
}

fn pack(lines: impl Iterator<Item = Value>) -> Message {
    let mut gzip = GzEncoder::new(vec![], Compression::default());
    for line in [json!({"pack": 1, "queue": "datacenter"})].into_iter().chain(lines) {
        writeln!(gzip, "{line}").unwrap();
    }
    Message::new("sites/17/pack", gzip.finish().unwrap(), 1)
}

fn id(number: u32) -> String {
    format!("4xq0m7c2ktb9e-{number}")
}

fn readings(numbers: &[u32]) -> Message {
    pack(numbers.iter().map(|n| json!({"id": id(*n), "topic": "sites/17/reading", "text": n.to_string()})))
}

fn picture(number: u32) -> String {
    (0..PIECES * PIECE_BYTES / 10).map(|at| format!("{number:04}:{at:04},")).collect()
}

fn piece(number: u32, index: usize) -> Message {
    let whole = picture(number);
    let offset = index * PIECE_BYTES;
    let piece = json!({"offset": offset, "size": whole.len(), "crc32": checksum(whole.as_bytes())});
    let text = &whole[offset..offset + PIECE_BYTES];
    pack([json!({"id": id(number), "topic": "sites/17/picture", "piece": piece, "text": text})].into_iter())
}

fn send(unpacker: &Gateway, packs: impl IntoIterator<Item = Message>) {
    let mut gateway = Login::fresh(Version::V5, "gateway-17").open(unpacker.address()).unwrap();
    gateway.publish_all(packs, 1).unwrap();
}

fn recipe() -> Vec<u8> {
    let mut unpacker = options().start();
    send(&unpacker, [readings(SEEN[0]), piece(PICTURES[0], 0)]);
    assert!(unpacker.stop().success());
    unpacker.restart();
    send(&unpacker, [readings(SEEN[1]), piece(PICTURES[0], 1), piece(PICTURES[1], 0), piece(PICTURES[1], 1)]);
    unpacker.kill();
    std::fs::read(unpacker.store_file()).unwrap()
}

/// Returns the figures of the unpacker that has passed.
fn check(store: &[u8]) -> Surface {
    let unpacker = options().start_in(folder_with(store));
    assert_eq!(unpacker.status()["unpack"]["incomplete_messages"], PICTURES.len());
    let seen = SEEN.concat();
    send(&unpacker, SEEN.map(readings));
    assert_eq!(unpacker.status()["unpack"]["duplicates"], seen.len());
    send(&unpacker, [readings(&NEW)]);
    send(&unpacker, PICTURES.map(|number| piece(number, PIECES - 1)));

    let expected = seen.iter().chain(&NEW).map(u32::to_string).chain(PICTURES.map(picture));
    assert_eq!(drain(unpacker.stomp_address(), "unpacked"), expected.collect::<Vec<_>>());
    assert_eq!(unpacker.status()["unpack"]["incomplete_messages"], 0);
    unpacker.await_failed_link("onward");
    Surface::figures_of(&unpacker)
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let store = recipe();
    let figures = check(&store);
    record(FILES[0], image::compress(&store));
    record(FILES[1], figures.to_string());
}

#[test]
#[ignore = "slow"]
fn the_unpacker_of_every_release_goes_on_dropping_repeated_packs_and_completes_its_pieces() {
    for release in releases_since(FIRST_RELEASE) {
        eprintln!("--- release {release}");
        let figures = check(&recorded_store(release, FILES[0]));
        if release == newest_release() {
            assert_offered(FILES[1], &figures);
        }
    }
}
