//! What `init`, `bridge test` and `status` say about an unpacker behind a central tidegate.

use super::{init, said};
use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, run_program};

fn bridge(central: &Gateway, client_id: &str, more: &str) -> String {
    format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = '{client_id}'\n{more}\n",
        central.address()
    )
}

fn site(central: &Gateway, receipts: bool) -> String {
    let pack = format!("pack = {{ topic = 'site/pack', receipts = {receipts} }}\nack_timeout = '5s'");
    bridge(central, "site", &format!("{pack}\nout = [{{ filter = '#', remote_prefix = 'site/' }}]"))
}

fn unpacker(central: &Gateway) -> Gateway {
    let rules = "in = [{ filter = '+/pack' }]\nout = [{ filter = 'site/#' }]\n[[unpack]]\nfilter = '+/pack'";
    let unpacker = GatewayOptions::new().config(&bridge(central, "unpacker", rules)).start();
    unpacker.await_status("its bridge", |status| (status["links"][0]["state"] == "up").then_some(()));
    unpacker
}

/// Whether `bridge test` passes, and its output in one line.
fn tested(config: &str) -> (bool, String) {
    tested_with(config, &[])
}

fn tested_with(config: &str, flags: &[&str]) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("t.toml").display().to_string();
    std::fs::write(&file, config).unwrap();
    let done = run_program(&[&["bridge", "test", "--config", &file], flags].concat(), folder.path());
    (done.status.success(), done.output.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
#[ignore = "slow"]
fn without_an_unpacker_messages_wait_and_status_and_test_say_why() {
    for (receipts, headline, step) in [
        (false, "No unpacker at dc", "FAILED pack"),
        (true, "No receipt from the unpacker at dc", "FAILED receipt"),
    ] {
        let central = Gateway::start();
        let gateway = GatewayOptions::new().config(&site(&central, receipts)).start();
        let mut reader = Login::fresh(Version::V5, "reader").keep_alive(0).open(central.address()).unwrap();
        reader.subscribe("site/a", 1).unwrap();
        let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
        device.publish(&Message::new("a", "21.5", 1)).unwrap();
        eventually(headline, PATIENCE, || {
            let said = gateway.run(&["status"]).output;
            if said.contains(headline) { Ok(()) } else { Err(said) }
        });
        let (has_passed, said) = tested(&site(&central, receipts));
        assert!(!has_passed && said.contains(step), "{said}");

        let _unpacker = unpacker(&central);
        assert_eq!(reader.message().unwrap().payload, b"21.5");
        gateway.await_status("an empty queue", |status| {
            (status["links"][0]["queue_messages"] == 0).then_some(())
        });
        let (has_passed, said) = tested(&site(&central, receipts));
        assert!(has_passed && said.contains("ok pack") && said.contains("ok receipt") == receipts, "{said}");
    }
}

#[test]
#[ignore = "slow"]
fn a_site_whose_packs_only_a_wide_subscriber_gets_keeps_them_and_logs_why_once() {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").keep_alive(0).open(central.address()).unwrap();
    reader.subscribe("site/#", 1).unwrap();
    let gateway = GatewayOptions::new().config(&site(&central, true)).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("a", "21.5", 1)).unwrap();
    assert_eq!(reader.message().unwrap().topic, "site/pack");
    let warning = "no receipt confirms the packs";
    gateway.await_line(&[warning, "dc"]);

    assert_eq!(reader.message().unwrap().topic, "site/pack");
    let _unpacker = unpacker(&central);
    assert!(gateway.run(&["queue", "retry", "dc"]).status.success());
    while reader.message().unwrap().payload != b"21.5" {}
    assert_eq!(gateway.log().matches(warning).count(), 1);
}

#[test]
fn a_test_passes_at_an_unpacker_whose_consumers_want_only_real_topics_and_leaves_nothing() {
    let unpacker = GatewayOptions::new().config("unpack = [{ filter = '+/pack' }]").start();
    let mut database = Login::fresh(Version::V5, "database").open(unpacker.address()).unwrap();
    database.subscribe("site/+/level", 1).unwrap();
    for receipts in [true, false] {
        let (has_passed, said) = tested(&site(&unpacker, receipts));
        assert!(has_passed && said.contains("the unpacker's ACL is not tested"), "{said}");

        let (has_passed, said) = tested_with(&site(&unpacker, receipts), &["--topic", "tank/level"]);
        assert!(has_passed && !said.contains("not tested"), "{said}");
        assert_eq!(database.message().unwrap().topic, "site/tank/level");
    }
    assert!(!unpacker.run(&["queue", "list"]).output.contains("dead-letters"));
}

#[test]
fn status_and_check_name_the_risk_of_packs_without_receipts_unless_the_broker_unpacks_them() {
    for (unpack, receipts, is_at_risk) in [
        ("# no unpacker", false, true),
        ("unpack = [{ filter = 'other/pack' }]", false, true),
        ("unpack = [{ filter = 'other/pack' }, { filter = '+/pack' }]", false, false),
        ("# no unpacker", true, false),
    ] {
        let central = GatewayOptions::new().config(unpack).start();
        let gateway = GatewayOptions::new().config(&site(&central, receipts)).start();
        gateway.await_status("a login", |status| {
            let link = &status["links"][0];
            (link["state"] == "up" && link["pack"]["direct"].is_boolean()).then_some(())
        });
        for command in ["status", "check"] {
            eventually(command, PATIENCE, || {
                let said = gateway.run(&[command]).output.split_whitespace().collect::<Vec<_>>().join(" ");
                if said.contains("looks like an unpacker") == is_at_risk { Ok(()) } else { Err(said) }
            });
        }
        let (code, health) = gateway.get("/health/ready");
        assert!(code == 200 && health.contains(r#""reasons":[]"#), "{health}");
    }
}

#[test]
fn packs_always_get_receipts_and_init_says_whether_an_unpacker_has_answered() {
    let central = Gateway::start();
    let url = format!("mqtt://{}", central.address());
    let printed = |name: &str, more: &[&str]| {
        let folder = tempfile::tempdir().unwrap();
        let flags = ["--yes", "--name", name, "--upstream", &url, "--metered"];
        let done = init(folder.path(), &[&flags[..], more].concat(), "");
        assert!(done.status.success(), "{}", said(&done));
        let config = std::fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
        assert!(config.contains("receipts = true"), "{config}");
        said(&done)
    };
    let untested = printed("site", &["--no-test"]);
    assert!(untested.contains("until an unpacker runs") && !untested.contains("\nOK: "), "{untested}");
    let nested = printed("north/site", &["--no-test"]);
    assert!(nested.contains("tidegate init --unpacker --name north/unpacker\n"), "{nested}");
    let _unpacker = unpacker(&central);
    let answered = printed("site", &[]);
    assert!(answered.ends_with("\nOK: an unpacker has stored a test pack.\n"), "{answered}");
    assert!(!answered.contains("--unpacker"), "{answered}");
}

#[test]
fn a_budget_sets_the_wait_for_packs_and_check_says_what_it_carries() {
    let made = |more: &[&str]| {
        let folder = tempfile::tempdir().unwrap();
        let flags = ["--yes", "--name", "a", "--upstream", "mqtt://127.0.0.1:1", "--no-test"];
        let done = init(folder.path(), &[&flags[..], more].concat(), "");
        let config = folder.path().join("tidegate.toml").display().to_string();
        let checked = run_program(&["check", "--config", &config], folder.path()).output;
        format!("{}\n{checked}", said(&done))
    };
    for (flags, parts) in [
        (&["--budget", "5"][..], &["wait up to 20 min", "\"5MB\"", "renews = 1", "\"high\""][..]),
        (
            &["--budget", "500MB", "--renews", "17"],
            &["within = \"10s\"", "renews = 17", "# Budget of bridge"],
        ),
        (&["--budget", "0.2"], &["warning", "raise budget.bytes, keep_alive"]),
        (&["--metered"], &["wait up to 5 min", "alarms/#"]),
        (&["--budget", "lots"], &["--budget: write the MB a month"]),
        (&["--budget", "5", "--renews", "32"], &["--renews: write a day of the month"]),
    ] {
        let said = made(flags);
        assert!(parts.iter().all(|part| said.contains(part)), "{flags:?}: {said}");
    }
}
