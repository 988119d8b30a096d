//! Rate and memory of both sides.

use std::time::Instant;

use flate2::{Compress, Compression, Crc, FlushCompress};
use tidegate_model::message::MessageId;
use tidegate_model::pack::{self, MessageToPack, PACK_BYTES_MAX, PackHead, ReadError, Writer};
use tidegate_model::{Qos, Wall};

use super::*;
use crate::harness::{Packet, Proxy, program, write_script};

const MIB: u64 = 1 << 20;
const GATEWAYS: u64 = 200;
const READINGS_PER_SECOND_MIN: f64 = 50_000.0;
const UNPACKER_BYTES_MAX: u64 = 64 * MIB;
/// Messages that are not checkpointed yet are in memory, and an ID adds so much to each.
const ID_BYTES: u64 = 130;
/// What IDs may take beside a small backlog, and when the write-ahead log of 8 MiB is full of readings.
const IDS_BYTES_MAX: (u64, u64) = (3 * MIB, 6 * MIB);
/// The bridge holds 5,120 messages, which fill a satellite uplink.
const PACKING_BYTES_MAX: u64 = 4 * MIB;

/// The readings with these numbers, as the gateway of `site` would pack them.
fn pack_of(site: u64, numbers: std::ops::Range<u64>, random: &mut Random) -> Message {
    let mut writer = Writer::new(&PackHead {
        queue: "datacenter".into(),
        via: Some(format!("gateway-{site}")),
        ..PackHead::default()
    });
    for number in numbers {
        let Message { topic, payload, .. } = reading(number, random);
        let topic = format!("sites/{site}/{topic}");
        let id = Some(MessageId { run: site, number });
        let time = Some(Wall(1_790_000_000_000 + 100 * number));
        let item = MessageToPack {
            topic: &topic,
            payload: &payload,
            qos: Qos::AtLeastOnce,
            id,
            time,
            ..MessageToPack::default()
        };
        writer.push(&item).unwrap();
    }
    Message::new(&format!("sites/{site}/pack"), writer.finish(PACK_BYTES_MAX).unwrap().bytes, 1)
}

/// Each gateway sends its pack, and then each awaits the acknowledgement.
fn send_round(gateways: &mut [Client], packs: &[Message]) {
    for (gateway, pack) in gateways.iter_mut().zip(packs) {
        gateway.send(&Message { id: 1, ..pack.clone() }).unwrap();
    }
    for gateway in gateways.iter_mut() {
        assert_eq!(gateway.finish(1, 1).unwrap(), 0);
    }
}

/// With `TIDEGATE_PACK_ROUNDS`, each gateway sends so many packs of 200 readings, and the rate is checked.
#[test]
#[ignore = "slow"]
fn one_unpacker_stores_the_readings_of_200_gateways_in_bounded_memory() {
    let large = parameter("PACK_ROUNDS");
    let (rounds, each) = large.map_or((2, 25), |rounds| (rounds, 200));
    let mut random = Random::for_test("packs of a fleet");
    let mut round =
        |at| (0..GATEWAYS).map(|site| pack_of(site, at * each..(at + 1) * each, &mut random)).collect();
    let packs: Vec<Vec<Message>> = (0..rounds).map(&mut round).collect();
    let unpacker = GatewayOptions::new().config(UNPACK).start();
    reader(unpacker.address()).disconnect().unwrap();
    let open = |site| Login::fresh(Version::V5, &format!("gateway-{site}")).open(unpacker.address()).unwrap();
    let mut gateways: Vec<_> = (0..GATEWAYS).map(open).collect();

    let begun = Instant::now();
    let readings = GATEWAYS * rounds * each;
    for packs in &packs {
        send_round(&mut gateways, packs);
    }
    let rate = readings as f64 / begun.elapsed().as_secs_f64();
    send_round(&mut gateways, &packs[0]);
    let peak = unpacker.peak_rss();
    println!("{readings} readings of {GATEWAYS} gateways: {rate:.0} a second, in {} KiB", peak >> 10);
    assert_eq!(unpacker.status()["queues_total"]["messages"], readings);
    assert_eq!(
        ["topics", "duplicates"].map(|counter| unpacked(&unpacker, counter)),
        [GATEWAYS, GATEWAYS * each]
    );
    assert!(peak <= UNPACKER_BYTES_MAX, "{peak} bytes");
    assert!(large.is_none() || rate >= READINGS_PER_SECOND_MIN, "{rate:.0} readings a second");
}

/// `TIDEGATE_PACK_BACKLOG` sets the number of messages.
#[test]
#[ignore = "slow"]
fn a_gateway_that_packs_a_backlog_needs_bounded_memory_for_ids_and_for_packs() {
    let Some(tools) = Tools::find() else { return };
    let mosquitto = Upstream::start(&tools);
    let large = parameter("PACK_BACKLOG");
    let backlog = large.unwrap_or(10_000);
    let ids = "[[bridge.out]]\nfilter = 'sensors/#'\nremote_prefix = 'sites/17/'\nid_property = 'id'";
    // Nobody subscribes.
    let pack = "pack = { topic = 'sites/17/pack', receipts = false }\nsubscriber_wait = '0s'";
    let [plain, with_ids, packing] = ["", ids, pack].map(|more| {
        let uplink = Proxy::to(mosquitto.address()).unwrap();
        let mut random = Random::for_test("a packed backlog");
        uplink.cut();
        let options = site_options(17, uplink.address(), more);
        // A checkpoint takes memory too, so the three runs must agree on it. On a busy machine, the small
        // backlog takes just enough commits to start one in the default write-ahead log.
        let gateway = if large.is_some() { options } else { options.set("store.ring=32MiB") }.start();
        publish(&gateway, (0..backlog).map(|n| reading(n, &mut random)));
        uplink.mend();
        await_drained(&gateway);
        let packs = gateway.status()["links"][0]["pack"]["packs"].as_u64();
        assert!(more != pack || packs.is_some_and(|packs| packs < backlog / 20), "{packs:?} packs");
        gateway.peak_rss()
    });
    let kib = [plain, with_ids, packing].map(|bytes| bytes >> 10);
    println!("a backlog of {backlog}: {kib:?} KiB plain, with IDs, and with packs");
    let most = plain + (backlog * ID_BYTES).clamp(IDS_BYTES_MAX.0, IDS_BYTES_MAX.1);
    // Packed messages have IDs too. How much of a large backlog is in memory differs from run to run.
    let unpacked = if large.is_some() { most } else { with_ids };
    assert!(with_ids <= most && packing <= unpacked + PACKING_BYTES_MAX);
}

/// Valid gzip of so many MiB of blanks: one independent deflate block, repeated.
fn bomb(mib: usize) -> Vec<u8> {
    let blanks = vec![b' '; MIB as usize];
    let mut block = Vec::with_capacity(4096);
    let mut deflate = Compress::new(Compression::default(), false);
    deflate.compress_vec(&blanks, &mut block, FlushCompress::Full).unwrap();
    assert!(deflate.total_in() == MIB && block.ends_with(&[0, 0, 0xff, 0xff]));
    let mut one = Crc::new();
    let mut all = Crc::new();
    one.update(&blanks);
    for _ in 0..mib {
        all.combine(&one);
    }
    let header = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    let last_block = [1, 0, 0, 0xff, 0xff];
    let size = (mib as u64 * MIB) as u32;
    [&header[..], &block.repeat(mib), &last_block, &all.sum().to_le_bytes(), &size.to_le_bytes()].concat()
}

#[test]
fn a_pack_that_inflates_to_10_gb_is_refused_under_a_cap_of_64_mib_and_the_next_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let capped = folder.path().join("capped");
    let script =
        format!("#!/bin/sh\nexec prlimit --data={UNPACKER_BYTES_MAX} '{}' \"$@\"\n", program().display());
    write_script(&capped, &script);
    let unpacker = GatewayOptions::new().program(Some(capped)).config(UNPACK).start();
    let mut reader = reader(unpacker.address());
    let mut random = Random::for_test("bomb");
    let mut gateway = Login::fresh(Version::V5, "gateway-17").open(unpacker.address()).unwrap();
    let mut letters = Login::fresh(Version::V5, "letters").open(unpacker.address()).unwrap();
    letters.subscribe("$queue/dead-letters", 1).unwrap();

    // Deflate reaches 1,000 to 1, so 10 GB exceed `packet_max` and are refused by their header.
    let largest = Message { id: 1, ..Message::new(PACK_TOPIC, bomb(9537), 1) };
    assert_eq!(pack::read(&largest.payload), Err(ReadError::TooLarge));
    let mut hostile = Login::fresh(Version::V5, "hostile").open(unpacker.address()).unwrap();
    drop(hostile.send(&largest));
    assert!(!hostile.closed().unwrap().iter().any(|packet| matches!(packet, Packet::Puback { .. })));

    for (number, mib, reason) in [(1, 100, "inflates to more than"), (2, 600, "larger than")] {
        let bomb = Message::new(PACK_TOPIC, bomb(mib), 1);
        let begun = Instant::now();
        assert_eq!(gateway.publish(&bomb).unwrap(), 0);
        println!("{mib} MiB in {} bytes: refused in {:?}", bomb.payload.len(), begun.elapsed());
        let user = letters.message().unwrap().user;
        assert!(
            user.iter().any(|(name, why)| name == "dead-letter-detail" && why.contains(reason)),
            "{user:?}"
        );
        assert_eq!(gateway.publish(&pack_of(17, number..number + 1, &mut random)).unwrap(), 0);
        assert!(reader.message().unwrap().topic.starts_with("sites/17/sensors/"));
    }
    println!("the unpacker took {} KiB", unpacker.peak_rss() >> 10);
}
