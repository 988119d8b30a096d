//! A link on a thread that it shares: its turns are short, and it outlasts the long turns of others.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Mutex;

use super::upstream::Upstream;
use super::*;
use crate::status::LinkCounters;

/// Starts a link, and records the most that `count` has grown in one turn of its task.
fn start_observed(config: LinkConfig, count: fn(&LinkCounters) -> u64) -> (Running, Arc<Mutex<u64>>) {
    let (broker, ports) = FakeBroker::start();
    let status = Arc::new(LinkStatus::new(&config.name));
    let (stop, stopped) = watch::channel(false);
    let link = LinkTask::new(config, status.clone(), clock(), system_lookup(), LinkThreads::current());

    let most = Arc::new(Mutex::new(0));
    let seen = (Arc::clone(&status), Arc::clone(&most));
    let task = tokio::spawn(async move {
        let (status, most) = seen;
        let mut link = pin!(link.run(ports, stopped));
        let observe = poll_fn(|cx| {
            let before = count(&status.snapshot().counters);
            let polled = link.as_mut().poll(cx);
            let mut most = most.lock().unwrap();
            *most = (count(&status.snapshot().counters) - before).max(*most);
            polled
        });
        observe.await;
    });
    (Running { broker, status, stop, task }, most)
}

#[tokio::test]
async fn a_drain_sends_a_bounded_number_of_bytes_in_each_turn() {
    const MESSAGES: u16 = 200;
    let upstream = Upstream::start(MqttVersion::V4).await;
    let config = LinkConfig {
        window: MESSAGES,
        inflight_bytes_max: 8 << 20,
        ..config(MqttVersion::V4, upstream.port())
    };
    let (link, most) = start_observed(config, |counters| counters.sent_bytes);
    for _ in 0..MESSAGES {
        link.broker.enqueue("out/picture", &[0; 20_000]);
    }

    let mut peer = upstream.login().await;
    peer.serve(MESSAGES.into()).await;
    link.broker.until_settled(MESSAGES.into()).await;
    let most = *most.lock().unwrap();
    assert!((1..640 << 10).contains(&most), "{most}");
    link.stop().await;
}

#[tokio::test]
async fn a_flood_of_commands_is_read_in_short_turns() {
    const MESSAGES: usize = 1_000;
    let upstream = Upstream::start(MqttVersion::V4).await;
    let config = with_inbound(config(MqttVersion::V4, upstream.port()));
    let (link, most) = start_observed(config, |counters| counters.received);
    let mut peer = upstream.login_subscribed(false).await;

    // A PUBLISH of QoS 0 with 512 bytes.
    let command = [&[0x30, 0xfd, 3, 0, 6][..], b"down/a", &[0; 501]].concat();
    peer.write(&command.repeat(MESSAGES)).await;
    link.broker.until("all commands", |broker| broker.published.len() == MESSAGES).await;
    let most = *most.lock().unwrap();
    assert!((1..=65).contains(&most), "{most}");
    link.stop().await;
}

#[tokio::test]
async fn an_acknowledgement_that_arrives_while_the_thread_stands_still_is_in_time() {
    const ACK_TIMEOUT_MILLIS: u64 = 1_500;
    let upstream = Upstream::start(MqttVersion::V4).await;
    let config =
        LinkConfig { ack_timeout_millis: ACK_TIMEOUT_MILLIS, ..config(MqttVersion::V4, upstream.port()) };
    let link = Running::start(config);
    let mut peer = upstream.login().await;

    // The timer and the socket are ready at once, and either may be served first.
    for round in 0..3 {
        link.broker.enqueue_numbers(round..round + 1);
        let id = peer.publish().await.id;
        peer.puback(id).await;
        std::thread::sleep(Duration::from_millis(ACK_TIMEOUT_MILLIS + 100));
        link.broker.until_settled(round as usize + 1).await;
    }
    assert_eq!(link.status.snapshot().counters.failures, 0);
    link.stop().await;
}
