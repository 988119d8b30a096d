//! Many gateways, one Mosquitto as their central broker, and `tidegate fleet`, which sees from there how each
//! of them is.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value;
use tidegate_mqtt::Version;

use crate::harness::{Gateway, GatewayOptions, Login, Message, Random, eventually, run_program};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

/// Gateways, unless `TIDEGATE_FLEET_GATEWAYS` says otherwise. One in ten of them is killed.
const GATEWAYS_DEFAULT: usize = 5;
/// For a busy machine with many gateways.
const PATIENCE: Duration = Duration::from_secs(60);
const PAYLOAD_BYTES: usize = 32 << 10;

/// A small one: its store has 16 MiB, and its devices need a user name.
fn gateway(number: usize, upstream: &Upstream) -> Gateway {
    let config = format!(
        "[access]\npassword_file = \"passwords\"\n[store]\nring = \"1MiB\"\ndisk_max = \"16MiB\"\n\
         [limits]\npacket_max = \"64KiB\"\nstore_queue_max = \"1MiB\"\nconnections_max = 20\nsessions_max = 20\n\
         [fleet]\nbridge = \"central\"\n\
         [[bridge]]\nname = \"central\"\nurl = \"mqtt://{}\"\nclient_id = \"gateway-{number}\"\nkeep_alive = \"5s\"\n\
         [[bridge.out]]\nfilter = \"plant/#\"\n\
         [[listener]]\nurl = \"mqtt://127.0.0.1:{{port}}\"\nallow_anonymous = true\n",
        upstream.address()
    );
    let mut gateway = GatewayOptions::new().config(&config).prepare();
    std::fs::write(gateway.folder().join("passwords"), "").unwrap();
    gateway.spawn();
    gateway
}

struct Central<'a>(&'a Upstream, tempfile::TempDir);

impl Central<'_> {
    fn ask(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let url = format!("mqtt://{}", self.0.address());
        let stopped = run_program(&[&["fleet", "--url", &url], arguments].concat(), self.1.path());
        (stopped.status.code(), stopped.output)
    }

    /// State and problems of each gateway.
    fn states(&self) -> BTreeMap<String, (String, String)> {
        let (code, text) = self.ask(&["--json"]);
        assert_eq!(code, Some(0), "{text}");
        let answer: Value = serde_json::from_str(&text).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let gateways = answer["gateways"].as_array().unwrap().iter();
        gateways
            .map(|one| (text(&one["gateway"]), (text(&one["state"]), one["report"]["problems"].to_string())))
            .collect()
    }

    /// Waits until all of `wanted` (gateway, state, a part of its problems) are so.
    fn await_states(&self, wanted: &[(String, &str, &str)]) -> Duration {
        let began = Instant::now();
        eventually("the states", PATIENCE, || {
            let states = self.states();
            let is_so = |(name, state, problem): &&(String, &str, &str)| {
                states.get(name).is_some_and(|(found, problems)| found == state && problems.contains(problem))
            };
            match wanted.iter().find(|wanted| !is_so(wanted)) {
                None => Ok(()),
                Some(missing) => Err(format!("{missing:?} is not in {states:?}")),
            }
        });
        began.elapsed()
    }
}

/// Fills the store for a client that does not come back.
fn fill_disk(gateway: &Gateway) {
    let away = Login::persistent(Version::V5, "away");
    away.open(gateway.address()).unwrap().subscribe("fill/#", 1).unwrap();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let mut noise = Random(1);
    for _ in 0..2000 {
        let payload = noise.bytes(PAYLOAD_BYTES);
        if device.publish(&Message::new("fill/a", payload, 1)).unwrap() >= 0x80 {
            return;
        }
    }
    panic!("the disk has room for more than it may use");
}

#[test]
#[ignore = "slow"]
fn the_datacenter_sees_which_gateways_are_gone_full_or_refuse_a_device() {
    let Some(tools) = Tools::find() else { return };
    let count =
        std::env::var("TIDEGATE_FLEET_GATEWAYS").map_or(GATEWAYS_DEFAULT, |text| text.parse().unwrap());
    let upstream = Upstream::start(&tools);
    let central = Central(&upstream, tempfile::tempdir().unwrap());
    assert_eq!(central.ask(&[]), (Some(0), "No gateway has reported to this broker yet.\n".to_owned()));
    let mut gateways: Vec<Gateway> = (0..count).map(|number| gateway(number, &upstream)).collect();
    gateways.iter_mut().for_each(Gateway::await_ready);
    let name = |number: usize| format!("gateway-{number}");
    let well: Vec<_> = (0..count).map(|number| (name(number), "ready", "[]")).collect();
    central.await_states(&well);
    assert_eq!(central.ask(&[]).1, format!("All {count} gateways are healthy.\n"));

    let killed = count.div_ceil(10);
    for gateway in gateways.iter_mut().take(killed) {
        gateway.kill();
    }
    fill_disk(&gateways[killed]);
    let stranger = Login::fresh(Version::V5, "pump-3").user("nobody-knows", "secret");
    assert!(stranger.open(gateways[killed + 1].address()).is_err());
    let mut wanted: Vec<_> = (0..killed).map(|number| (name(number), "away", "")).collect();
    wanted.push((name(killed), "degraded", "disk_"));
    wanted.push((name(killed + 1), "degraded", "login_refused:pump-3"));
    let took = central.await_states(&wanted);
    eprintln!(
        "{count} gateways, {killed} killed, one disk full, one login refused: the list shows it after {took:.1?}"
    );

    let (_, text) = central.ask(&[]);
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    assert!(text.contains("  offline  ") && text.contains("login_refused:pump-3"), "{text}");
    eprintln!("{text}");
    assert_eq!(central.ask(&["--alert", "offline=1h"]), (Some(0), String::new()));
    let (code, line) = central.ask(&["--alert", "offline=0s"]);
    assert!(code == Some(2) && line.contains("gateway-0 has been offline"), "{line}");
}
