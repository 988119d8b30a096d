//! Each message comes out once and in order, through cuts, kills and a cloned card.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use super::*;
use crate::harness::Proxy;

const PACK: &str =
    "pack = { topic = 'sites/17/pack', within = '20ms', bytes_max = '8KiB', receipts = false }";
const PUBACK_BYTES: usize = 4;

/// A proxy that can stall either direction until the next cut.
struct Uplink {
    proxy: Proxy,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    cuts: AtomicUsize,
    holds_acks: AtomicBool,
    /// What the present connection has brought back since its CONNACK.
    ack_bytes: AtomicUsize,
}

impl Uplink {
    /// Each connection stalls when it has carried `bytes_max` to the unpacker.
    fn to(unpacker: &Gateway, bytes_max: usize) -> Self {
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        let proxy = Proxy::watched(unpacker.address(), move || {
            let up = Arc::clone(&shared);
            let down = Arc::clone(&shared);
            let cuts = shared.cuts.load(SeqCst);
            let mut sent = 0;
            let mut is_connack = true;
            let there = move |bytes: &[u8]| {
                sent += bytes.len();
                up.stall(cuts, || sent > bytes_max);
            };
            let back = move |bytes: &[u8]| {
                down.stall(cuts, || down.holds_acks.load(SeqCst));
                if !std::mem::take(&mut is_connack) && down.cuts.load(SeqCst) == cuts {
                    down.ack_bytes.fetch_add(bytes.len(), SeqCst);
                }
            };
            [Box::new(there), Box::new(back)]
        });
        Self { proxy: proxy.unwrap(), state }
    }

    /// Ends the connection, and refuses new ones during `meanwhile`.
    fn cut(&self, meanwhile: impl FnOnce()) {
        self.proxy.cut();
        self.state.cuts.fetch_add(1, SeqCst);
        self.state.holds_acks.store(false, SeqCst);
        self.state.ack_bytes.store(0, SeqCst);
        meanwhile();
        self.proxy.mend();
    }
}

impl Drop for Uplink {
    fn drop(&mut self) {
        self.state.cuts.fetch_add(1, SeqCst);
    }
}

impl State {
    fn stall(&self, cuts: usize, is_stalled: impl Fn() -> bool) {
        while is_stalled() && self.cuts.load(SeqCst) == cuts {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Cut,
    KillGateway,
    KillUnpacker,
}

/// `TIDEGATE_PACK_CUTS` cuts, and `TIDEGATE_PACK_KILLS` kills of each side, in random order.
fn faults(random: &mut Random) -> Vec<Fault> {
    let cuts = parameter("PACK_CUTS").unwrap_or(4);
    let kills = parameter("PACK_KILLS").unwrap_or(2);
    let counts = [(Fault::Cut, cuts), (Fault::KillGateway, kills), (Fault::KillUnpacker, kills)];
    let mut faults: Vec<_> =
        counts.into_iter().flat_map(|(fault, count)| vec![fault; count as usize]).collect();
    faults.sort_by_cached_key(|_| random.number());
    faults
}

#[test]
#[ignore = "slow"]
fn through_cuts_and_kills_of_both_sides_each_publication_comes_out_once_and_in_order() {
    let mut random = Random::for_test("packs through faults");
    let sent: Vec<_> =
        (0..parameter("PACK_MESSAGES").unwrap_or(2400)).map(|n| publication(n, &mut random)).collect();
    let mut unpacker = GatewayOptions::new().config(UNPACK).start();
    reader(unpacker.address()).disconnect().unwrap();
    let uplink = Uplink::to(&unpacker, usize::MAX);
    let mut gateway = site(uplink.proxy.address(), PACK);
    // A central broker that is new to the bridge gets all retained values. There are none yet.
    await_drained(&gateway);
    let faults = faults(&mut random);
    let mut duplicates = 0;
    for (round, batch) in sent.chunks(sent.len().div_ceil(faults.len())).enumerate() {
        // Every other fault hits packs that were unpacked and not acknowledged. The others hit the recovery.
        let (first, rest) = batch.split_at(1);
        publish(&gateway, first.to_vec());
        if round % 2 == 0 {
            await_drained(&gateway);
            uplink.state.holds_acks.store(true, SeqCst);
        }
        let before = unpacked(&unpacker, "packs");
        publish(&gateway, rest.to_vec());
        unpacker
            .await_status("a pack", |status| (status["unpack"]["packs"].as_u64()? > before).then_some(()));
        match faults[round] {
            Fault::Cut => uplink.cut(|| {}),
            Fault::KillGateway => {
                gateway.kill();
                uplink.cut(|| gateway.restart());
            }
            Fault::KillUnpacker => {
                duplicates += unpacked(&unpacker, "duplicates");
                unpacker.kill();
                uplink.cut(|| unpacker.restart());
            }
        }
    }
    await_drained(&gateway);
    let mut reader = reader(unpacker.address());
    assert_eq!(assert_arrive(&mut reader, &sent, &["gateway-17"]), []);
    assert_no_more(&mut reader, &gateway);
    duplicates += unpacked(&unpacker, "duplicates");
    println!("{} publications, {} faults, {duplicates} duplicates dropped", sent.len(), faults.len());
    assert!(duplicates > 0, "nothing was resent");
    assert_eq!(unpacked(&unpacker, "dead_letters"), 0);
}

#[test]
fn a_message_that_no_connection_can_carry_arrives_once_and_an_alarm_passes_it() {
    const CONNECTION_BYTES_MAX: usize = 96 << 10;
    let mut random = Random::for_test("pieces through cuts");
    let size = parameter("PACK_LARGE_BYTES").unwrap_or(300_000) as usize;
    let photo = Message {
        content_type: Some("image/png".into()),
        ..Message::new("sensors/photo", random.bytes(size), 1)
    };
    let behind = Message::new("sensors/a", "21.5", 1);
    let alarm = Message::new("alarms/door", "open", 1);
    let mut unpacker = GatewayOptions::new().config(UNPACK).start();
    reader(unpacker.address()).disconnect().unwrap();
    let uplink = Uplink::to(&unpacker, CONNECTION_BYTES_MAX);
    let gateway = site(uplink.proxy.address(), PACK);
    publish(&gateway, [photo.clone(), behind.clone()]);
    let is_drained = || gateway.status()["links"][0]["queue_messages"] == 0;
    let mut cuts = 0;
    while !is_drained() {
        eventually("six acknowledged pieces", PATIENCE, || {
            let acks = uplink.state.ack_bytes.load(SeqCst) / PUBACK_BYTES;
            (acks >= 6 || is_drained()).then_some(()).ok_or_else(|| acks.to_string())
        });
        uplink.cut(|| match cuts {
            0 => publish(&gateway, [alarm.clone()]),
            1 => {
                unpacker.kill();
                unpacker.restart();
            }
            _ => {}
        });
        cuts += 1;
        assert!(cuts < size / 4096, "the message makes no progress");
    }
    let mut reader = reader(unpacker.address());
    for sent in [alarm, photo, behind] {
        assert_same(&sent, reader.message().unwrap(), &["gateway-17"]);
    }
    assert_no_more(&mut reader, &gateway);
    println!("{size} bytes through {cuts} cuts");
    assert_eq!(["incomplete_messages", "dead_letters"].map(|counter| unpacked(&unpacker, counter)), [0, 0]);
}

#[test]
fn a_cloned_card_loses_no_new_message_and_does_not_repeat_its_backlog() {
    let mut random = Random::for_test("packs of a cloned card");
    let sent: Vec<_> = (0..90).map(|n| reading(n, &mut random)).collect();
    let unpacker = GatewayOptions::new().config(UNPACK).start();
    let mut reader = reader(unpacker.address());
    let uplink = Proxy::to(unpacker.address()).unwrap();
    uplink.cut();
    let mut gateway = site(uplink.address(), PACK);
    publish(&gateway, sent[..30].to_vec());
    assert!(gateway.stop().success());
    let card = gateway.folder().join("card");
    std::fs::copy(gateway.store_file(), &card).unwrap();
    uplink.mend();
    // Both copies put their new messages at the same places of the queue.
    for new in sent[30..].chunks(30) {
        std::fs::copy(&card, gateway.store_file()).unwrap();
        gateway.restart();
        publish(&gateway, new.to_vec());
        await_drained(&gateway);
        gateway.kill();
    }
    assert_eq!(assert_arrive(&mut reader, &sent, &["gateway-17"]), []);
    assert_eq!(["messages", "duplicates"].map(|counter| unpacked(&unpacker, counter)), [90, 30]);
}
