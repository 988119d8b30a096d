//! What `check` says about bridges and packs, for the files of `init` and for later changes to them.

use std::fs;

use super::{init, said};
use crate::harness::{
    Gateway, GatewayOptions, Login, Message, Version, folder_on_disk, free_port, run_program,
};

/// The configuration that `init` writes with these flags.
fn written(flags: &str) -> String {
    let folder = folder_on_disk();
    let flags: Vec<&str> = flags.split(' ').chain(["--yes", "--no-test"]).collect();
    let done = init(folder.path(), &flags, "");
    assert!(done.status.success(), "{}", said(&done));
    let config = fs::read_to_string(folder.path().join("tidegate.toml")).unwrap();
    config.replace("[access]\npassword_file = \"passwords\"\n", "")
}

/// The warnings of `check`, in one line.
fn warnings(config: &str) -> String {
    let folder = folder_on_disk();
    let path = |name: &str| folder.path().join(name).display().to_string();
    fs::write(path("t.toml"), config).unwrap();
    let listen = format!("mqtt://127.0.0.1:{}", free_port());
    let words = ["check", "--config", &path("t.toml"), "--data-dir", &path("data"), "--listen", &listen];
    let done = run_program(&words, folder.path());
    assert!(done.status.success(), "{config}\n{}", done.output);
    let start = done.output.find("warning: ").unwrap_or(done.output.len());
    done.output[start..].split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_bridge_of_init_adds_nothing_to_a_reading() {
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("#", 1).unwrap();
    let config =
        written(&format!("--name site --listen mqtt://127.0.0.1:1 --upstream mqtt://{}", central.address()));
    let gateway = GatewayOptions::new().config(&config).set("admin.http=off").start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.publish(&Message::new("level", "5", 1)).unwrap();
    let arrived = reader.message().unwrap();
    assert_eq!(arrived.topic, "site/level");
    assert!(arrived.user.is_empty(), "{arrived:?}");
}

#[test]
fn check_asks_for_loop_detection_when_a_later_rule_needs_it() {
    let config = written("--name site --listen mqtt://127.0.0.1:1 --upstream mqtt://127.0.0.1:2");
    assert_eq!(warnings(&config), "");
    let second_bridge =
        "[[bridge]]\nname = 'b'\nurl = 'mqtt://127.0.0.1:3'\nclient_id = 'b'\nin = [{ filter = 'x/#' }]";
    for (rule, is_needed) in [
        ("[[bridge.out]]\nfilter = 'logs/#'\nremote_prefix = 'archive/'", false),
        ("[[bridge.out]]\nfilter = '$SYS/broker/uptime'", true),
        ("[[bridge.out]]\nfilter = '+/alarms/#'\npriority = 'high'", false),
        ("[[bridge.in]]\nfilter = 'commands/#'", true),
        (second_bridge, true),
    ] {
        let changed = format!("{config}\n{rule}\n");
        assert_eq!(warnings(&changed).contains("remove mark_path = false"), is_needed, "{rule}");
        assert!(!warnings(&changed.replace("mark_path = false", "")).contains("mark_path"), "{rule}");
    }
}

#[test]
fn a_rule_without_a_prefix_needs_loop_detection_only_where_it_names_topics() {
    const RULE: &str = "\n[[bridge.out]]\nfilter = 'spBv1.0/#'\n";
    let config = written("--name site --listen mqtt://127.0.0.1:1 --upstream mqtt://127.0.0.1:2");
    let above = config.replace("\n[[bridge.out]]\n", &format!("{RULE}[[bridge.out]]\n"));
    assert!(warnings(&above).contains("remove mark_path = false"));

    let below = warnings(&format!("{config}{RULE}"));
    assert!(below.contains("move this rule above") && !below.contains("mark_path"), "{below}");
}

#[test]
fn check_warns_of_an_unpack_that_no_out_rule_covers() {
    let config = written("--unpacker --upstream mqtt://127.0.0.1:2");
    assert_eq!(warnings(&config), "");
    for (out, is_covered) in [("+/#", true), ("sites/#", false), ("+/sensors/#", false)] {
        let warnings = warnings(&config.replace("filter = \"#\"", &format!("filter = \"{out}\"")));
        assert_eq!(warnings.contains("no out rule covers +/#"), !is_covered, "{out}: {warnings}");
    }
}

#[test]
fn check_says_what_packs_without_receipts_risk() {
    let config = written("--name site --listen mqtt://127.0.0.1:1 --upstream mqtt://127.0.0.1:2 --metered");
    let warnings = warnings(&config.replace("receipts = true", "receipts = false"));
    assert!(warnings.contains("any subscriber at the central broker looks like an unpacker"), "{warnings}");
}

/// A bridge that packs what it sends below `site/`.
fn packing(central: &str, out: &str, inbound: &str) -> String {
    format!(
        "[[bridge]]\nname = 'b'\nurl = 'mqtt://{central}'\nclient_id = 'b'\n\
         pack = {{ topic = 'site/pack', receipts = true }}\n\
         out = [{{ filter = '{out}' }}]\nin = [{{ filter = '{inbound}' }}]\n"
    )
}

#[test]
fn check_warns_of_an_in_filter_that_brings_packed_readings_back() {
    for (out, inbound, come_back) in [
        ("site/#", "site/#", true),
        ("#", "site/#", true),
        ("site/sensors/#", "+/sensors/+", true),
        ("site/level", "#", true),
        ("site/#", "site/commands/#", false),
        ("site/#", "site/+/set", false),
        ("#", "other/#", false),
    ] {
        let warnings = warnings(&packing("127.0.0.1:3", out, inbound));
        assert_eq!(warnings.contains("comes back down"), come_back, "{out}, {inbound}: {warnings}");
    }
    let metered = written("--name site --listen mqtt://127.0.0.1:1 --upstream mqtt://127.0.0.1:2 --metered");
    assert_eq!(warnings(&metered), "");
}

#[test]
fn no_reading_comes_back_from_a_direct_unpacker_and_check_knows_that() {
    let unpacker = GatewayOptions::new().config("[[unpack]]\nfilter = '+/pack'\n").start();
    let mut centre = Login::fresh(Version::V5, "centre").open(unpacker.address()).unwrap();
    centre.subscribe("site/level", 1).unwrap();
    let config = packing(&unpacker.address().to_string(), "site/#", "site/#");
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    device.subscribe("site/#", 1).unwrap();
    device.publish(&Message::new("site/level", "5", 1)).unwrap();
    centre.message().unwrap();
    centre.publish(&Message::new("site/command", "stop", 1)).unwrap();
    assert_eq!([(); 2].map(|()| device.message().unwrap().topic), ["site/level", "site/command"]);
    gateway
        .await_status("the unpacker", |status| (status["links"][0]["pack"]["direct"] == true).then_some(()));
    let checked = gateway.run(&["check"]);
    assert!(checked.status.success() && !checked.output.contains("unbatched"), "{}", checked.output);
}

#[test]
fn check_warns_of_in_filters_whose_copies_the_bridge_cannot_tell_apart() {
    let fleet = "[fleet]\nbridge = 'b'\nremote = 'see'";
    let bridge = "[[bridge]]\nname = 'b'\nurl = 'mqtt://127.0.0.1:3'\nclient_id = 'b'";
    for (rules, overlaps) in [
        ("{ filter = 'a/+' }, { filter = 'c', qos = 0 }, { filter = '+/b' }", false),
        ("{ filter = 'a/+' }, { filter = 'c' }, { filter = '+/b', qos = 0 }", true),
        ("{ filter = 'a/+' }, { filter = '+/b', on_demand = true }", true),
        ("{ filter = 'a/#', qos = 0 }, { filter = 'b', remote_prefix = 'a/' }", true),
        ("{ filter = 'a/#', qos = 0 }, { filter = 'a/b', remote_prefix = 'all/' }", false),
        ("{ filter = 'a/b', qos = 0 }, { filter = 'b', remote_prefix = 'a/' }", false),
        ("{ filter = '#', qos = 0 }", false),
        ("{ filter = 'a/#' }, { filter = 'a/b', qos = 0 }", true),
        ("{ filter = 'a/b', qos = 0 }, { filter = 'a/#', retain = false }", true),
        ("{ filter = 'a/#', on_demand = true }, { filter = 'a/b', qos = 0 }", true),
    ] {
        let warnings = warnings(&format!("{fleet}\n{bridge}\nin = [{rules}]"));
        assert_eq!(warnings.contains("each command twice"), overlaps, "{rules}: {warnings}");
    }
}

#[test]
fn check_warns_if_a_bridge_sends_back_what_another_fetches_from_the_same_address() {
    let bridge = |name, port| {
        format!("[[bridge]]\nname = '{name}'\nurl = 'mqtt://127.0.0.1:{port}'\nclient_id = '{name}'")
    };
    for (port, exclude, warns) in [(3, "debug/#", true), (3, "+/firmware/#", false), (4, "debug/#", false)] {
        let first = format!("{}\nexclude = ['{exclude}']\nout = [{{ filter = '#' }}]", bridge("a", 3));
        let warnings =
            warnings(&format!("{first}\n{}\nin = [{{ filter = '+/firmware/#' }}]", bridge("b", port)));
        assert_eq!(warnings.contains("sends back"), warns, "{warnings}");
    }
}

#[test]
fn check_warns_of_a_rule_that_forwards_the_presence_without_a_prefix() {
    let bridge = "[presence]\n[[bridge]]\nname = 'b'\nurl = 'mqtt://127.0.0.1:3'\nclient_id = 'b'";
    for (prefix, warns) in [("", true), ("site-7/", false)] {
        let warnings =
            warnings(&format!("{bridge}\nout = [{{ filter = '$online/#', remote_prefix = '{prefix}' }}]"));
        assert_eq!(warnings.contains("with [presence] rejects"), warns, "{warnings}");
    }
}

#[test]
fn check_names_the_users_whom_a_rule_with_their_name_skips() {
    let folder = folder_on_disk();
    let (users, acl) = (folder.path().join("users"), folder.path().join("acl"));
    let hash = "$7$101$AeqTvLxu0XvZ6CYy$nEQoRCXQaWLx+aYouLLoHdxpTWxsgpRG+4syE94y5OYzHee8c4p6ARvWtEqxrFe1rrS9wY2I4Gcw7HewuYmgQQ==";
    let names = (10..35).map(|number| format!("hall/{number}")).chain(["yard".to_owned()]);
    fs::write(&users, names.map(|name| format!("{name}:{hash}\n")).collect::<Vec<_>>().concat()).unwrap();
    fs::write(&acl, "allow all %u/# user *\nallow all hall/10/# user hall/10\n").unwrap();

    let warnings = warnings(&format!("[access]\npassword_file = {users:?}\nacl_file = {acl:?}"));
    for (user, is_named) in [("hall/10", false), ("hall/11", true), ("hall/30", true), ("yard", false)] {
        let warning = format!("acl:1: the rule skips the user \"{user}\"");
        assert_eq!(warnings.contains(&warning), is_named, "{user}: {warnings}");
    }
    assert!(warnings.contains("skip further users: 4"), "{warnings}");
}

#[test]
fn check_warns_of_a_bridge_that_fills_a_queue_which_it_forwards() {
    let bridge = "[[bridge]]\nname = 'b'\nurl = 'mqtt://127.0.0.1:3'\nclient_id = 'b'";
    let out = "out = [{ filter = 'orders', local_prefix = '$queue/' }]";
    for (rule, fills) in [
        ("filter = 'orders', local_prefix = '$queue/'", true),
        ("filter = '+', local_prefix = '$queue/', remote_prefix = 'down/'", true),
        ("filter = 'results', local_prefix = '$queue/'", false),
        ("filter = '#'", false),
    ] {
        let warnings = warnings(&format!("{bridge}\n{out}\nin = [{{ {rule} }}]"));
        assert_eq!(warnings.contains("fills $queue/orders"), fills, "{rule}: {warnings}");
    }
}

#[test]
fn a_queue_rule_that_an_earlier_one_covers_gets_a_warning() {
    let rules = |clients: [&str; 2]| {
        clients.map(|client| format!("[[queue_rule]]\nclient = '{client}'\nmessages_max = 5\n")).concat()
    };
    assert!(warnings(&rules(["pump-*", "pump-1*"])).contains("has no effect"));
    assert!(warnings(&rules(["$bridge/dc", "$bridge/dc:low"])).contains("has no effect"));
    assert_eq!(warnings(&rules(["pump-1*", "pump-*"])), "");
}
