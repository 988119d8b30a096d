//! A remedy is made from its cause, and works as the web UI prints it.

use std::fs;
use std::time::Duration;

use serde_json::json;

use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Random, Version, eventually, free_port,
    run_program,
};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::problems::health;
use crate::page::{DEFAULTS, go, open_with_key, shows, text};

/// A gateway with a small disk, a camera that fills it, and an operator's browser.
struct Site {
    gateway: Gateway,
    camera: Client,
    browser: Browser,
    pictures: u64,
}

impl Site {
    fn start(config: &str) -> Option<Self> {
        let mut browser = Browser::start(chromium()?);
        let http = format!("admin.http=127.0.0.1:{}", free_port());
        let settings = [
            "store.ring=1MiB",
            "store.disk_max=24MiB",
            "limits.packet_max=64KiB",
            "limits.store_queue_max=1MiB",
            &http,
        ];
        let gateway =
            settings.iter().fold(GatewayOptions::new().config(config), |all, one| all.set(one)).start();
        let camera = Login::fresh(Version::V5, "camera").keep_alive(0).open(gateway.address()).unwrap();
        open_with_key(&mut browser, &gateway);
        Some(Self { gateway, camera, browser, pictures: 0 })
    }

    fn forget(&self, client: &str, filter: &str) {
        let mut logger = Login::persistent(Version::V5, client).open(self.gateway.address()).unwrap();
        logger.subscribe(filter, 1).unwrap();
        logger.disconnect().unwrap();
    }

    fn is_accepted(&mut self, topic: &str) -> bool {
        self.pictures += 1;
        self.camera.publish(&Message::new(topic, Random(self.pictures).bytes(60_000), 1)).unwrap() < 0x80
    }

    /// Publishes until the web UI reports the rejections with a remedy that has the words `cause`. Returns its text.
    fn fill(&mut self, topic: &str, cause: &str) -> String {
        let shown = eventually(cause, 3 * PATIENCE, || {
            assert!((0..2000).any(|_| !self.is_accepted(topic)), "the disk never fills");
            let shown = self.browser.value("document.querySelector('.headline')?.innerText ?? ''");
            let shown = shown.as_str().unwrap().to_owned();
            let is_reported = shown.starts_with("The disk is") && shown.contains("are rejected");
            if is_reported && shown.contains(cause) { Ok(shown) } else { Err(shown) }
        });
        let all = text(&mut self.browser) + &self.gateway.run(&["status", "--all"]).output;
        assert!(!all.contains("are dropped") && !all.contains("or dropped"), "{all}");
        shown
    }

    /// The rejection of the camera has the same remedy, and blames no session.
    fn assert_rejection_says(&mut self, cause: &str) -> String {
        go(&mut self.browser, "devices");
        shows(&mut self.browser, "camera at 127.0.0.1 cannot publish");
        let shown = text(&mut self.browser);
        assert!(shown.contains(cause) && !shown.contains("session end"), "{shown}");
        go(&mut self.browser, "overview");
        shows(&mut self.browser, "The disk is");
        shown
    }

    /// The commands below the headline that begin with `start`.
    fn commands(&mut self, start: &str) -> Vec<String> {
        let all = self
            .browser
            .value("[...document.querySelectorAll('.remedy code')].map((one) => one.textContent)");
        let all: Vec<String> = serde_json::from_value(all).unwrap();
        all.into_iter().filter(|command| command.starts_with(start)).collect()
    }

    /// Runs each of these commands. `--yes` stands for the answer that a terminal would ask for.
    fn run_all(&mut self, start: &str, count: usize) {
        let commands = self.commands(start);
        assert_eq!(commands.len(), count, "{commands:?}");
        for command in commands {
            let (is_done, said) = run_as_printed(&format!("{command} --yes"));
            assert!(is_done, "{command}: {said}");
        }
    }

    fn assert_recovers(&mut self, topic: &str) {
        eventually("no problem", 3 * PATIENCE, || {
            let health = health(&self.gateway);
            if health["problems"] == json!([]) { Ok(()) } else { Err(health.to_string()) }
        });
        assert!((0..10).all(|_| self.is_accepted(topic)));
        self.browser.until(
            "state.overview.health.state === 'ready' && !document.querySelector('.remedy, .problems')",
        );
    }
}

/// Runs a command whose words have no blanks, in a directory that tells nothing of the gateway.
fn run_as_printed(command: &str) -> (bool, String) {
    let words: Vec<&str> = command.split(' ').skip(1).map(|word| word.trim_matches('\'')).collect();
    let done = run_program(&words, tempfile::tempdir().unwrap().path());
    (done.status.success(), done.output)
}

fn bridge(central: &Gateway, more: &str) -> String {
    let url = format!("mqtt://{}", central.address());
    format!("[[bridge]]\nname = 'dc'\nclient_id = 'site'\nurl = '{url}'\nbackoff_max = '1s'\n{more}\n")
}

#[test]
#[ignore = "slow"]
fn a_disk_that_one_session_fills_has_room_after_its_remedy() {
    let Some(mut site) = Site::start(DEFAULTS) else { return };
    site.forget("logger", "cam/#");
    site.fill("cam/1", "session end logger");
    site.run_all("tidegate session end", 1);
    site.assert_recovers("cam/1");
}

#[test]
#[ignore = "slow"]
fn a_disk_that_five_sessions_share_has_room_after_the_command_of_each() {
    let Some(mut site) = Site::start(DEFAULTS) else { return };
    for number in 1..=5 {
        site.forget(&format!("logger-{number}"), "cam/#");
    }
    let shown = site.fill("cam/1", "all of them frees room");
    assert_eq!(shown.matches("was last connected").count(), 5, "{shown}");
    assert!(shown.matches("MiB").count() == 1 && !shown.contains("session list"), "{shown}");
    site.run_all("tidegate session end", 5);
    site.assert_recovers("cam/1");
}

#[test]
#[ignore = "slow"]
fn a_disk_that_seven_sessions_share_has_room_after_those_of_the_list_have_ended_too() {
    let Some(mut site) = Site::start(DEFAULTS) else { return };
    for number in 1..=7 {
        site.forget(&format!("logger-{number}"), "cam/#");
    }
    site.fill("cam/1", "7 queues share");
    let list = site.commands("tidegate session list").remove(0);
    site.run_all("tidegate session end", 5);

    let (_, listed) = run_as_printed(&list);
    let others: Vec<_> = listed.split_whitespace().filter(|word| word.starts_with("logger-")).collect();
    assert_eq!(others.len(), 2, "{listed}");
    for client in others {
        assert!(site.gateway.run(&["session", "end", client, "--yes"]).status.success());
    }
    site.assert_recovers("cam/1");
}

#[test]
#[ignore = "slow"]
fn a_disk_that_a_shared_subscription_fills_has_room_after_its_remedy() {
    let Some(mut site) = Site::start(DEFAULTS) else { return };
    site.forget("worker", "$share/crew/cam/#");
    site.fill("cam/1", "Check its subscribers");
    site.run_all("tidegate queue purge", 1);
    site.assert_recovers("cam/1");
}

#[test]
#[ignore = "slow"]
fn a_disk_that_a_named_queue_fills_has_room_after_its_remedy() {
    for (queue, cause) in [("jobs", "Start a consumer"), ("dead-letters", "send the dead letters again")] {
        let Some(mut site) = Site::start(DEFAULTS) else { return };
        let topic = format!("$queue/{queue}");
        site.fill(&topic, cause);
        let rejection = site.assert_rejection_says(cause);
        assert!(!rejection.contains("which is offline"), "{rejection}");
        site.run_all("tidegate queue purge", 1);
        site.assert_recovers("$queue/jobs");
    }
}

#[test]
#[ignore = "slow"]
fn a_disk_that_a_bridge_fills_has_room_once_the_central_broker_is_back() {
    let mut central = Gateway::start();
    central.stop();
    let Some(mut site) = Site::start(&bridge(&central, "out = [{ filter = 'cam/#' }]")) else { return };
    site.fill("cam/1", "check the uplink and the central broker");
    site.assert_rejection_says("check the uplink and the central broker");

    central.restart();
    let mut archive = Login::persistent(Version::V5, "archive").open(central.address()).unwrap();
    archive.subscribe("cam/#", 1).unwrap();
    archive.disconnect().unwrap();
    site.assert_recovers("cam/1");
}

#[test]
#[ignore = "slow"]
fn a_disk_that_waits_for_an_unmetered_link_has_room_after_its_remedy() {
    let central = Gateway::start();
    let keys = "budget = { bytes = '20MB', unmetered = ['wlan9'], hold_low = true }\n\
                out = [{ filter = 'cam/#', priority = 'low' }]";
    let Some(mut site) = Site::start(&bridge(&central, keys)) else { return };
    let shown = site.fill("cam/1", "wait for an unmetered link");
    assert!(shown.contains("disk_part") && !shown.contains("check the uplink"), "{shown}");
    site.assert_rejection_says("wait for an unmetered link");
    site.run_all("tidegate queue purge", 1);
    site.assert_recovers("cam/1");
}

#[test]
#[ignore = "slow"]
fn a_held_queue_that_rejects_a_camera_has_no_room_within_a_minute() {
    let central = Gateway::start();
    let keys = "budget = { bytes = '20MB', unmetered = ['wlan9'], hold_low = true }\n\
                out = [{ filter = 'cam/#', priority = 'low' }]\n[[topic_rule]]\nfilter = 'cam/#'\ndisk_part = 10";
    let Some(mut site) = Site::start(&bridge(&central, keys)) else { return };
    let shown = eventually("the problem", Duration::from_secs(60), || {
        assert!((0..2000).any(|_| !site.is_accepted("cam/1")), "the part never fills");
        let shown = text(&mut site.browser);
        if shown.contains("has no room") { Ok(shown) } else { Err(shown) }
    });
    assert!(shown.contains("The last rejection was of camera, for cam/1"), "{shown}");
    assert!(!shown.contains("will be full"), "{shown}");
}

#[test]
fn a_refused_file_is_named_with_its_mistake_and_its_commands_reach_this_gateway() {
    let Some(program) = chromium() else { return };
    let options = GatewayOptions::new().config("[queue]\n").expect_error("reload_failed");
    let mut gateway = options.set(&format!("admin.http=127.0.0.1:{}", free_port())).start();
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    let file = gateway.folder().join("tidegate.toml");
    fs::write(&file, "[queue]\nmesages_max = 5\n").unwrap();
    assert!(!gateway.run(&["reload"]).status.success());
    shows(&mut browser, "tidegate.toml:2");
    assert!(!text(&mut browser).contains("has started"));

    gateway.kill();
    gateway.use_config("[queue]\nmesages_max = 5\n");
    gateway.restart();
    open_with_key(&mut browser, &gateway);
    shows(&mut browser, "has started on its copy");
    for shown in [text(&mut browser), gateway.run(&["status"]).output] {
        assert!(shown.contains("tidegate.toml:2") && shown.contains("mesages_max"), "{shown}");
        assert!(!shown.contains("may fail"), "{shown}");
    }

    let printed =
        browser.value("[...document.querySelectorAll('.problems code')].map((one) => one.textContent)");
    let [check, reload]: [String; 2] = serde_json::from_value(printed).unwrap();
    assert_eq!(health(&gateway)["problems"][0]["steps"][0]["command"], "tidegate check");
    assert!(check.starts_with(&format!("tidegate check --config {}", file.display())), "{check}");
    let (is_valid, said) = run_as_printed(&check);
    assert!(!is_valid && said.contains("mesages_max"), "{said}");

    fs::write(&file, "[queue]\n").unwrap();
    let (_, said) = run_as_printed(&reload);
    assert_eq!(health(&gateway)["problems"], json!([]), "{said}");
}
