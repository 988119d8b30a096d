//! A gateway that stops or reloads while the central broker acknowledges.

use rustix::process::{Signal, kill_process};

use super::reload::reload;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Proxy, Version};

/// The stop races with the acknowledgement, so one round may not show a fault.
const ROUNDS: usize = 20;

#[test]
#[ignore = "slow"]
fn a_message_that_is_acknowledged_during_a_stop_is_not_sent_again() {
    // This central broker acknowledges a message when its reader has.
    let central = Gateway::with(&["durability.hold=1s"]);
    let mut reader = Login::persistent(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("plant/#", 1).unwrap();
    let config = format!(
        "[durability]\nhold = '0ms'\n\
         [[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\nout = [{{ filter = 'plant/#' }}]\n",
        central.address()
    );
    let mut gateway = GatewayOptions::new().config(&config).start();
    for round in 0..ROUNDS {
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device.publish(&Message::new("plant/a", round.to_string(), 1)).unwrap();
        device.disconnect().unwrap();
        central.await_status("the message", |status| {
            (status["traffic"]["messages_in"][1] == round + 1).then_some(())
        });

        // When the gateway goes on, it finds the PUBACK and the signal at the same time.
        kill_process(gateway.pid(), Signal::STOP).unwrap();
        assert_eq!(reader.message().unwrap().text(), round.to_string());
        reader.ping().unwrap();
        gateway.signal_stop();
        kill_process(gateway.pid(), Signal::CONT).unwrap();
        assert!(gateway.await_stop().success());

        gateway.restart();
        assert_eq!(gateway.status()["bridges"][0]["ledger"]["waiting_at_start"], 0, "round {round}");
    }
}

#[test]
#[ignore = "slow"]
fn stops_and_reloads_during_a_drain_resend_nothing() {
    const LAPS: u64 = 8;
    const MESSAGES_PER_LAP: u64 = 3_000;
    // This central broker acknowledges without waiting for its disk.
    let central = GatewayOptions::new().config("[[topic_rule]]\nfilter = '#'\ndurability = 'memory'").start();
    let mut reader = Login::persistent(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("plant/#", 0).unwrap();
    let received = |status: &serde_json::Value| status["traffic"]["messages_in"][1].as_u64().unwrap();

    let uplink = Proxy::to(central.address()).unwrap();
    let config = |lap: u64| {
        format!(
            "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gateway'\nkeep_alive = '{}s'\n\
             backoff_min = '50ms'\nbackoff_max = '200ms'\nout = [{{ filter = 'plant/#' }}]\n",
            uplink.address(),
            60 + lap
        )
    };
    let mut gateway = GatewayOptions::new().config(&config(0)).start();

    for lap in 1..=LAPS {
        uplink.cut();
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device
            .publish_all((0..MESSAGES_PER_LAP).map(|n| Message::new("plant/a", n.to_string(), 1)), 50)
            .unwrap();
        uplink.mend();
        central.await_status("the drain", |status| {
            (received(status) > (lap - 1) * MESSAGES_PER_LAP).then_some(())
        });

        gateway.use_config(&config(lap));
        if lap % 2 == 0 {
            reload(&gateway, &config(lap), 0);
        } else {
            assert!(gateway.stop().success());
            gateway.restart();
        }

        gateway.await_status("an empty queue", |status| {
            (status["bridges"][0]["ledger"]["waiting"] == 0).then_some(())
        });
        let count = central.await_status("all messages", |status| {
            Some(received(status)).filter(|count| *count >= lap * MESSAGES_PER_LAP)
        });
        assert_eq!(count, lap * MESSAGES_PER_LAP, "lap {lap}");
    }
}
