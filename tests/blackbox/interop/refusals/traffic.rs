//! Clients that are logged in, and ask for what cannot be.

use std::path::Path;
use std::time::Duration;

use super::{World, begin};
use crate::harness::{GatewayOptions, PATIENCE, Proxy, eventually};
use crate::interop::tools::{Clients, Tools};

#[test]
fn clients_of_stomp_are_told_which_frame_was_wrong() {
    let Some(clients) = Clients::find() else { return };
    let world = World::start();
    let port = world.gateway.stomp_address().port();
    let script = format!(
        "import stomp, time\n\
         c = stomp.Connection12([('127.0.0.1', {port})])\n\
         c.connect('ann', 'secret', wait=True)\n\
         c.subscribe('/exchange/plant/jobs', id='1')\n\
         time.sleep(1)\n"
    );
    world.run(Path::new(&clients.python), &["-c", &script]);
    let parts = [
        "The user ann at 127.0.0.1 is disconnected",
        "/exchange/plant/jobs: unknown destination",
        "Correct the frame",
    ];
    world.await_line(&parts);
    let script = format!(
        "const {{Client}} = require('@stomp/stompjs'); globalThis.WebSocket = require('ws');\
         const client = new Client({{brokerURL: 'ws://127.0.0.1:{}/mqtt', reconnectDelay: 0,\
           connectHeaders: {{login: 'ann', passcode: 'secret'}},\
           onConnect: () => client.publish({{destination: 'plant/7', body: 'x'}}), onStompError: () => process.exit(3)}});\
         client.activate()",
        world.ws
    );
    world.run(&clients.node, &["-e", &script]);
    world.await_line(&[
        "is disconnected",
        "plant/7: unknown destination: it begins with /topic/",
        "Correct the frame",
    ]);
}

#[test]
fn a_publisher_is_told_whose_queue_is_full() {
    let Some(tools) = Tools::find() else { return };
    let world = World::with(GatewayOptions::new().set("queue.messages_max=3").set("queue.overflow=reject"));
    let port = world.gateway.address().port().to_string();
    let always = ["-h", "127.0.0.1", "-p", &port, "-u", "ann", "-P", "secret", "-q", "1"];
    let logger = ["-i", "logger", "-c", "-t", "plant/#", "-E"];
    let subscriber = tools.mosquitto_pub.with_file_name("mosquitto_sub");
    assert!(world.run(&subscriber, &[&always[..], &logger].concat()));
    let more = ["-i", "meter-7", "-V", "5", "-t", "plant/7", "-m", "x", "--repeat", "5"];
    world.run(&tools.mosquitto_pub, &[&always[..], &more].concat());
    let parts = ["meter-7 at 127.0.0.1 cannot publish to plant/7", "the queue of logger is full, 3 messages"];
    world.await_line(&parts);
    world.await_line(&["meter-7", "Check the queue's consumer, or raise messages_max"]);
}

#[test]
#[ignore = "slow"]
fn a_device_whose_link_dies_in_a_large_packet_is_cut_off_when_others_wait_for_the_memory() {
    let Some(tools) = Tools::find() else { return };
    let options = GatewayOptions::new().set("limits.packet_max=128KiB").set("limits.read_buffers_max=128KiB");
    let world = World::with(options);
    let picture = world.file("picture");
    std::fs::write(&picture, vec![7; 100_000]).unwrap();
    let publish = |port: u16, name: &str| {
        let port = port.to_string();
        let always =
            ["-h", "127.0.0.1", "-p", &port, "-u", "ann", "-P", "secret", "-q", "1", "-t", "plant/1"];
        begin(&tools.mosquitto_pub, &[&always[..], &["-i", name, "-f", &picture]].concat())
    };
    let link = Proxy::to(world.gateway.address()).unwrap();
    link.swallow_after(80_000);
    let mut far = publish(link.address().port(), "camera-1");
    world.gateway.await_status("half a packet", |status| {
        (status["memory"]["tracked"]["read_buffers"].as_u64()? > 64 << 10).then_some(())
    });
    let mut near = publish(world.gateway.address().port(), "camera-2");
    eventually("the second picture", PATIENCE.max(Duration::from_secs(30)), || {
        near.try_wait().unwrap().ok_or_else(|| "it still waits".to_owned())
    });
    assert!(near.wait().unwrap().success());
    let parts =
        ["camera-1 at 127.0.0.1", "too slowly while others waited for memory", "limits.read_buffers_max"];
    world.await_line(&parts);
    far.kill().unwrap();
    far.wait().unwrap();
}
