//! Links that come, change and go while the gateway runs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::harness::{Client, Gateway, GatewayOptions, Login, Message, Proxy, Version, eventually};

/// Longest wait for everything.
const PATIENCE: Duration = Duration::from_secs(120);
/// Messages between two changes, if `TIDEGATE_RELOAD_MESSAGES` does not say otherwise.
const MESSAGES_DEFAULT: u32 = 300;

fn link(name: &str, upstream: SocketAddr, filter: &str, more: &str) -> String {
    format!(
        "[[bridge]]\nname = \"{name}\"\nurl = \"mqtt://{upstream}\"\nclient_id = \"{name}\"\nbackoff_min = \"50ms\"\nbackoff_max = \"200ms\"\n\
         [[bridge.out]]\nfilter = \"{filter}\"\n{more}\n"
    )
}

/// Writes the configuration and has it read; what the command says.
pub(super) fn reload(gateway: &Gateway, config: &str, code: i32) -> String {
    std::fs::write(gateway.folder().join("tidegate.toml"), config).unwrap();
    let done = gateway.run(&["reload"]);
    assert_eq!(done.status.code(), Some(code), "{}", done.output);
    done.output
}

/// Publishes to a topic until `is_over`; `next` is the number of the message that comes next.
fn publish(address: SocketAddr, topic: &str, next: &AtomicU32, is_over: &AtomicBool) {
    let mut device = Login::fresh(Version::V5, topic).open(address).unwrap();
    while !is_over.load(Ordering::SeqCst) {
        let number = next.load(Ordering::SeqCst);
        device.publish(&Message::new(topic, number.to_string(), 1)).unwrap();
        next.store(number + 1, Ordering::SeqCst);
    }
}

fn await_more(next: &AtomicU32, count: u32) -> u32 {
    let until = next.load(Ordering::SeqCst) + count;
    eventually("more messages", PATIENCE, || match next.load(Ordering::SeqCst) {
        now if now >= until => Ok(now),
        now => Err(format!("{now} of {until}")),
    })
}

/// Takes messages until all numbers of `wanted` have come on a topic that ends so.
fn take(central: &mut Client, seen: &mut BTreeSet<(String, u32)>, topic: &str, wanted: std::ops::Range<u32>) {
    let until = Instant::now() + PATIENCE;
    let has = |seen: &BTreeSet<(String, u32)>, n: u32| {
        ["", "site/"].iter().any(|prefix| seen.contains(&(format!("{prefix}{topic}"), n)))
    };
    let mut missing: BTreeSet<u32> = wanted.filter(|n| !has(seen, *n)).collect();
    while !missing.is_empty() {
        assert!(
            Instant::now() < until,
            "{topic}: {} are missing, such as {:?}",
            missing.len(),
            missing.first()
        );
        let message = central.message().unwrap();
        let number = message.text().parse().unwrap();
        if message.topic.ends_with(topic) {
            missing.remove(&number);
        }
        seen.insert((message.topic, number));
    }
}

#[test]
#[ignore = "slow"]
fn bridges_come_change_and_go_under_load_and_nothing_is_lost() {
    let count =
        std::env::var("TIDEGATE_RELOAD_MESSAGES").map_or(MESSAGES_DEFAULT, |text| text.parse().unwrap());
    let upstream = Gateway::start();
    let (to, proxy) = (upstream.address(), Proxy::to(upstream.address()).unwrap());
    let always = link("always", to, "a/#", "");
    let gateway = GatewayOptions::new().config(&always).expect_error("was not reloaded").start();
    let mut central = Login::fresh(Version::V5, "central").open(to).unwrap();
    central.subscribe("#", 1).unwrap();
    let a = AtomicU32::new(0);
    let b = AtomicU32::new(0);
    let is_over = AtomicBool::new(false);
    let mut seen = BTreeSet::new();
    std::thread::scope(|scope| {
        scope.spawn(|| publish(gateway.address(), "a/x", &a, &is_over));
        scope.spawn(|| publish(gateway.address(), "b/x", &b, &is_over));
        await_more(&b, count);

        let added = link("other", proxy.address(), "b/#", "");
        let said = reload(&gateway, &format!("{always}{added}"), 0);
        assert!(said.contains("bridge \"other\" is added") && !said.contains("always"), "{said}");
        let first = b.load(Ordering::SeqCst) + 1;
        await_more(&b, count);

        let changed = link("other", proxy.address(), "b/#", "remote_prefix = \"site/\"\n");
        let said = reload(&gateway, &format!("{always}{changed}"), 0);
        assert!(said.contains("bridge \"other\" is changed"), "{said}");
        let last = await_more(&b, count);
        take(&mut central, &mut seen, "b/x", first..last);
        assert!(seen.contains(&("site/b/x".to_owned(), last - 1)));

        let wrong = reload(&gateway, &format!("{always}{}", changed.replace("b/#", "b/#/c")), 2);
        assert!(wrong.contains("toml:") && wrong.contains("b/#/c"), "{wrong}");
        gateway.signal_reload();
        gateway.await_line(&["was not reloaded", "b/#/c"]);
        let kept = b.load(Ordering::SeqCst);
        proxy.cut();
        await_more(&b, count);
        let said = reload(&gateway, &always, 0);
        assert!(said.contains("bridge \"other\" is removed"), "{said}");
        assert!(said.contains("messages wait in $bridge/other, whose bridge was removed"), "{said}");
        gateway.await_line(&["$bridge/other", "not in the configuration any more"]);
        let waiting = gateway.run(&["queue", "peek", "$bridge/other", "--count", "1"]).output;
        await_more(&b, count);
        assert_eq!(waiting, gateway.run(&["queue", "peek", "$bridge/other", "--count", "1"]).output);
        // It comes back and goes on with what waits.
        proxy.mend();
        reload(&gateway, &format!("{always}{changed}"), 0);
        take(&mut central, &mut seen, "b/x", kept..kept + count / 2);
        is_over.store(true, Ordering::SeqCst);
    });
    take(&mut central, &mut seen, "a/x", 0..a.load(Ordering::SeqCst));
    let links = gateway.status()["links"].clone();
    assert_eq!((&links[0]["name"], &links[0]["reconnects"]), (&"always".into(), &0.into()), "{links}");
    assert_eq!(links[1]["name"], "other");
}
