//! A gateway that stops while the central broker acknowledges.

use rustix::process::{Signal, kill_process};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};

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
