//! With receipts each message comes out once and in order, through a broker that may lose anything.

use super::*;

const SITES: [u64; 3] = [1, 2, 3];
const PICTURE_BYTES: u64 = 200_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillBroker,
    KillUnpacker,
    KillGateway,
    /// The unpacker is down for so long.
    Absence(Duration),
}

/// For `TIDEGATE_RECEIPT_KILLS` kills of Mosquitto, two fifths as many of the unpacker and of gateways.
/// The unpacker is once down for `TIDEGATE_RECEIPT_ABSENCE_SECONDS`.
fn faults(random: &mut Random) -> Vec<Fault> {
    let kills = parameter("RECEIPT_KILLS").unwrap_or(5) as usize;
    let mut faults = vec![Fault::KillBroker; kills];
    faults.extend([Fault::KillUnpacker, Fault::KillGateway].repeat(kills * 2 / 5));
    faults.sort_by_cached_key(|_| random.number());
    let absence = Duration::from_secs(parameter("RECEIPT_ABSENCE_SECONDS").unwrap_or(0));
    faults.insert(faults.len() / 3, Fault::Absence(absence));
    // The gateways try again at a new connection, so the test need not wait for their longest pause.
    faults.push(Fault::KillBroker);
    faults
}

/// The site's part of `TIDEGATE_RECEIPT_MESSAGES` messages, with a picture after each thousand.
fn publications(site: u64, random: &mut Random) -> Vec<Message> {
    let mut sent = Vec::new();
    for n in (0..parameter("RECEIPT_MESSAGES").unwrap_or(3000)).filter(|n| SITES[*n as usize % 3] == site) {
        sent.push(publication(n, random));
        if n % 1000 == 500 {
            let bytes = random.between(PICTURE_BYTES / 2, PICTURE_BYTES) as usize;
            sent.push(Message::new("sensors/camera", random.bytes(bytes), 1));
        }
    }
    sent
}

#[test]
#[ignore = "slow"]
fn through_a_mosquitto_that_stores_nothing_and_kills_of_all_three_each_message_comes_out_once_and_in_order() {
    let Some(tools) = Tools::find() else { return };
    let mut random = Random::for_test("receipts through a lossy broker");
    let mut mosquitto = Upstream::with(&tools, "");
    let config = format!("{UNPACK}{}", packs_from(mosquitto.address()));
    let mut unpacker = GatewayOptions::new().expect_error("client_id").config(&config).start();
    let reader = |unpacker: &Gateway, site| {
        reader_of(unpacker.address(), &format!("reader-{site}"), &format!("sites/{site}/#"))
    };
    for site in SITES {
        reader(&unpacker, site).disconnect().unwrap();
    }
    let mut gateways = SITES.map(|site| {
        let pack = format!("pack = {{ topic = 'sites/{site}/pack', bytes_max = '8KiB', receipts = true }}");
        site_options(site, mosquitto.address(), &pack).start()
    });
    // A central broker that is new to the bridge gets all retained values. There are none yet.
    gateways.iter().for_each(await_drained);

    let sent = SITES.map(|site| publications(site, &mut random));
    let faults = faults(&mut random);
    let mut duplicates = 0;
    let mut with_backlog = 0;
    for (round, fault) in faults.iter().enumerate() {
        let part = |sent: &[Message]| {
            sent[sent.len() * round / faults.len()..sent.len() * (round + 1) / faults.len()].to_vec()
        };
        std::thread::scope(|scope| {
            for (gateway, sent) in gateways.iter().zip(&sent) {
                scope.spawn(|| publish(gateway, part(sent)));
            }
            let_packs_flow(&unpacker);
            with_backlog += usize::from(
                gateways.iter().any(|gateway| gateway.status()["links"][0]["queue_messages"] != 0),
            );
            match *fault {
                Fault::KillBroker => {
                    mosquitto.kill();
                    mosquitto.restart();
                }
                Fault::KillUnpacker | Fault::Absence(_) => {
                    duplicates += unpacked(&unpacker, "duplicates");
                    unpacker.kill();
                    if let Fault::Absence(time) = *fault {
                        std::thread::sleep(time);
                    }
                    unpacker.restart();
                }
                Fault::KillGateway => {}
            }
        });
        // Its device has all acknowledgements by now: what a device sends again would be a new message.
        if let Fault::KillGateway = fault {
            let gateway = &mut gateways[random.below(3) as usize];
            gateway.kill();
            gateway.restart();
        }
    }

    gateways.iter().for_each(await_drained);
    for ((site, gateway), sent) in SITES.into_iter().zip(&gateways).zip(&sent) {
        let mut reader = reader(&unpacker, site);
        assert_eq!(assert_arrive(&mut reader, sent, &[&format!("gateway-{site}")]), []);
        assert_no_more(&mut reader, gateway);
    }
    let pictures = sent.iter().flatten().filter(|message| message.topic == "sensors/camera").count();
    println!(
        "{} messages and {pictures} pictures once and in order; {} faults, {with_backlog} with a backlog; \
         {} duplicates dropped",
        sent.iter().map(Vec::len).sum::<usize>() - pictures,
        faults.len(),
        duplicates + unpacked(&unpacker, "duplicates"),
    );
    assert!(with_backlog > 0, "no fault met a message");
    assert_eq!(unpacked(&unpacker, "dead_letters"), 0);
}
