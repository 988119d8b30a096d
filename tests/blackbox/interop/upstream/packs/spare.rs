//! The manual's recipe for two unpackers: both forward the same IDs, and the destination stores each once.

use super::recipes::adapted;
use super::*;
use crate::interop::upstream::peers::nats::NATS;
use crate::interop::upstream::peers::{Peer, nats_reader};

pub(super) const SPARE: &str = include_str!("../../../../../config/examples/packs/spare.toml");
pub(super) const PACK: &str = "pack = { topic = 'sites/17/pack', bytes_max = '1KiB', receipts = true }";

pub(super) fn start_both(mosquitto: &Upstream, config: &str) -> [Gateway; 2] {
    ["unpacker-a", "unpacker-b"].map(|name| {
        let config = config.replace("unpacker-a", name);
        let unpacker = GatewayOptions::new().expect_error("client_id").config(&config).start();
        await_subscription(&unpacker, mosquitto);
        unpacker
    })
}

pub(super) fn numbered(numbers: std::ops::Range<u64>) -> impl Iterator<Item = Message> {
    numbers.map(|n| Message::new(if n % 20 == 0 { "alarms/a" } else { "sensors/a" }, n.to_string(), 1))
}

/// Waits until the unpacker has forwarded everything. Returns how many messages since its start.
pub(super) fn await_forwarded(unpacker: &Gateway) -> u64 {
    eventually("empty queues", DRAIN_PATIENCE, || {
        let status = unpacker.status();
        let links = status["links"].as_array().unwrap();
        let is_drained = links.iter().all(|link| link["state"] == "up" && link["queue_messages"] == 0);
        is_drained.then(|| status["unpack"]["messages"].as_u64().unwrap()).ok_or_else(|| status.to_string())
    })
}

/// `TIDEGATE_SPARE_KILLS` kills of each unpacker, with 200 messages before and 200 during each.
#[test]
fn a_jetstream_has_each_message_once_while_either_of_two_unpackers_is_killed() {
    let Some((tools, nats)) = Tools::find().zip(Peer::start(&NATS)) else { return };
    let mosquitto = Upstream::with(&tools, "");
    let stream = nats.second_address();
    nats_reader::make_stream(stream, "sites", "sites.>");
    let (_comment, recipe) = SPARE.split_once("\n\n").unwrap();
    let config = adapted(recipe, mosquitto.address()).replace(
        "nats+tls://nats.example.com\"",
        &format!("nats://{stream}\"\nusername = 'operator'\npassword = 'secret'"),
    );
    let mut unpackers = start_both(&mosquitto, &config);
    let gateway = site(mosquitto.address(), PACK);

    let mut victims = [0, 1].repeat(parameter("SPARE_KILLS").unwrap_or(2) as usize);
    let mut random = Random::for_test("two unpackers");
    let mut sent = 0;
    let mut forwarded = 0;
    victims.sort_by_cached_key(|_| random.number());
    for victim in &victims {
        let unpacker = &mut unpackers[*victim];
        std::thread::scope(|scope| {
            scope.spawn(|| publish(&gateway, numbered(sent..sent + 400)));
            let_packs_flow(unpacker);
            forwarded += unpacked(unpacker, "messages");
            unpacker.kill();
        });
        sent += 400;
        // The other one does all the work.
        await_drained(&gateway);
        unpacker.restart();
        await_subscription(unpacker, &mosquitto);
    }
    publish(&gateway, numbered(sent..sent + 400));
    sent += 400;
    await_drained(&gateway);
    forwarded += unpackers.iter().map(await_forwarded).sum::<u64>();

    let mut stored = nats_reader::read(stream, "sites", sent);
    println!(
        "{} kills: {sent} messages, {forwarded} or more forwarded, {} stored",
        victims.len(),
        stored.len()
    );
    stored.sort_unstable();
    assert!(stored.into_iter().eq(0..sent), "a gap, or a message twice");
    assert!(forwarded > sent, "no message came from both");
}
