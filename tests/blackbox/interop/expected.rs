//! Sensors that `[[expect]]` declares die in several ways. The operator sees each at the gateway, on its state
//! topic at a central Mosquitto, and in `tidegate fleet`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tidegate_mqtt::Version;

use crate::harness::{
    Client, Gateway, GatewayOptions, Login, Message, PATIENCE, Proxy, Will, eventually, run_program,
};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;
use crate::stomp::client::Stomp;

/// Of the password "secret".
const HASH: &str = "$7$101$AeqTvLxu0XvZ6CYy$nEQoRCXQaWLx+aYouLLoHdxpTWxsgpRG+4syE94y5OYzHee8c4p6ARvWtEqxrFe1rrS9wY2I4Gcw7HewuYmgQQ==";
/// The time between two messages of a sensor.
const PAUSE: Duration = Duration::from_millis(200);

fn write_users(gateway: &Gateway, users: &[&str]) {
    let lines: String = users.iter().map(|user| format!("{user}:{HASH}\n")).collect();
    std::fs::write(gateway.folder().join("passwords"), lines).unwrap();
}

/// A gateway with these users, whose freezers must publish their temperature.
fn shop(users: &[&str], within: &str, more: &str) -> Gateway {
    let config = format!(
        "[access]\npassword_file = 'passwords'\n\
         [[expect]]\nuser = 'freezer-*'\nwithin = '{within}'\nfilter = '%u/temp'\nstate_topic = 'alive/%u'\n{more}"
    );
    let mut gateway = GatewayOptions::new().config(&config).prepare();
    write_users(&gateway, users);
    gateway.restart();
    gateway
}

fn login(user: &str) -> Login {
    Login::fresh(Version::V311, &format!("esp-{user}")).user(user, "secret")
}

/// The topic on which each sensor that has power publishes.
type Powered = Mutex<BTreeMap<&'static str, &'static str>>;

/// Plays the sensors until `powered` is dropped. Each logs in anew for each message, and leaves by its will.
fn run_sensors(gateway: SocketAddr, powered: Weak<Powered>) {
    std::thread::spawn(move || {
        while let Some(sensors) = powered.upgrade().map(|powered| powered.lock().unwrap().clone()) {
            for (user, topic) in sensors {
                let will = Will::new(&format!("{user}/temp"), "unknown", 0);
                // It fails while the gateway is down.
                let _ = login(user).will(will).open(gateway).and_then(|mut sensor| {
                    sensor.send(&Message::new(&format!("{user}/{topic}"), "-18", 0))?;
                    sensor.ping()
                });
            }
            std::thread::sleep(PAUSE);
        }
    });
}

fn overdue(gateway: &Gateway) -> BTreeSet<String> {
    let devices = gateway.status()["overdue"]["devices"].as_array().unwrap().clone();
    devices.iter().map(|device| device["name"].as_str().unwrap().to_owned()).collect()
}

fn await_overdue(gateway: &Gateway, wanted: &[&str]) {
    eventually("the overdue devices", PATIENCE, || {
        let found = overdue(gateway);
        found.iter().eq(wanted).then_some(()).ok_or(format!("{found:?}"))
    });
}

/// What a command prints, without its line breaks.
fn unwrapped(output: &str) -> String {
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The operator in the head office.
struct Office {
    central: Upstream,
    subscriber: Client,
    /// The changes of each device's state. QoS 1 may repeat one.
    states: BTreeMap<String, String>,
}

impl Office {
    /// Waits until the gateway and the state topics name exactly the `dead`, which are sorted.
    fn await_dead(&mut self, gateway: &Gateway, dead: &[&str], alive: &[&str]) {
        await_overdue(gateway, dead);
        let alert = gateway.run(&["status", "--alert", "overdue=1"]);
        assert_eq!(alert.status.code(), Some(2));
        for output in [alert.output, gateway.run(&["status"]).output] {
            assert!(dead.iter().all(|name| output.contains(name)), "{output}");
        }

        let has = |states: &BTreeMap<String, String>, names: &[&str], state: char| {
            names.iter().all(|name| states.get(*name).is_some_and(|states| states.ends_with(state)))
        };
        while !has(&self.states, dead, '0') || !has(&self.states, alive, '1') {
            let message = self.subscriber.message().unwrap();
            let states = self.states.entry(message.topic.replace("shop/alive/", "")).or_default();
            if !states.ends_with(&message.text()) {
                *states += &message.text();
            }
        }
    }

    /// Waits until the fleet's list names the `dead`. While others are overdue, a change takes up to a minute.
    fn await_fleet(&self, gateway: &Gateway, dead: &[&str]) {
        let url = format!("mqtt://{}", self.central.address());
        let fleet =
            |flags: &[&str]| run_program(&[&["fleet", "--url", &url], flags].concat(), gateway.folder());
        eventually("the fleet's list", PATIENCE + Duration::from_secs(60), || {
            let list = unwrapped(&fleet(&[]).output);
            let is_current = list.contains(&format!("shop has {} overdue device", dead.len()));
            (is_current && dead.iter().all(|name| list.contains(name))).then_some(()).ok_or(list)
        });
        let exit_code = |least: usize| fleet(&["--alert", &format!("overdue={least}")]).status.code();
        assert_eq!([dead.len(), dead.len() + 1].map(exit_code), [Some(2), Some(0)]);
    }
}

#[test]
#[ignore = "slow"]
fn the_head_office_learns_of_each_dead_sensor_through_a_kill_of_the_gateway() {
    let Some(tools) = Tools::find() else { return };
    let central = Upstream::start(&tools);
    let mut subscriber = Login::fresh(Version::V5, "office").keep_alive(0).open(central.address()).unwrap();
    subscriber.subscribe("shop/alive/#", 1).unwrap();
    let bridge = format!(
        "[fleet]\nbridge = 'central'\n[[bridge]]\nname = 'central'\nurl = 'mqtt://{}'\nclient_id = 'shop'\n\
         [[bridge.out]]\nfilter = 'alive/#'\nremote_prefix = 'shop/'",
        central.address()
    );
    let mut office = Office { central, subscriber, states: BTreeMap::new() };

    let all @ [before, during, looping, never, well] =
        ["freezer-before", "freezer-during", "freezer-looping", "freezer-never", "freezer-well"];
    let mut gateway = shop(&all, "5s", &bridge);
    let sensors = [(before, "temp"), (during, "temp"), (looping, "online"), (well, "temp")];
    let powered = Arc::new(Mutex::new(BTreeMap::from(sensors)));
    run_sensors(gateway.address(), Arc::downgrade(&powered));
    office.await_dead(&gateway, &[looping, never], &[before, during, well]);
    office.await_fleet(&gateway, &[looping, never]);

    powered.lock().unwrap().remove(before);
    office.await_dead(&gateway, &[before, looping, never], &[during, well]);

    gateway.kill();
    powered.lock().unwrap().remove(during);
    // A sensor that was being played while the gateway died is given the time to fail.
    std::thread::sleep(PAUSE);
    gateway.restart();
    assert!(overdue(&gateway).contains(before));
    office.await_dead(&gateway, &[before, during, looping, never], &[well]);

    powered.lock().unwrap().insert(before, "temp");
    office.await_dead(&gateway, &[during, looping, never], &[before, well]);
    office.await_fleet(&gateway, &[during, looping, never]);
    assert_eq!(all.map(|name| office.states[name].as_str()), ["101", "10", "0", "0", "1"]);
}

#[test]
fn each_screen_names_an_overdue_device_while_the_probes_pass() {
    let gateway = shop(&["freezer-1"], "100ms", "");
    let _connected = login("freezer-1").open(gateway.address()).unwrap();
    await_overdue(&gateway, &["freezer-1"]);

    for (command, said) in [
        (
            "status",
            "The device freezer-1 is overdue. It must publish on freezer-1/temp at least every 0.1 s.",
        ),
        ("why", "1 device is overdue: freezer-1."),
        ("why freezer-1", "freezer-1 has been overdue for"),
        ("why esp-freezer-1", "freezer-1 has been overdue for"),
        ("clients", "freezer-1 user overdue"),
        ("check --show", "expected devices"),
    ] {
        let output = gateway.run(&command.split(' ').collect::<Vec<_>>()).output;
        assert!(unwrapped(&output).contains(said), "{command}: {output}");
    }
    assert_eq!(gateway.status()["health"]["state"], "degraded");
    assert!(gateway.get("/metrics").1.contains("\ntidegate_devices_overdue 1\n"));
    assert_eq!(["/health/live", "/health/ready"].map(|path| gateway.get(path).0), [200, 200]);
}

#[test]
fn each_screen_names_the_dead_sensor_of_a_hub_through_a_kill() {
    let rule = |tank: &str, within: &str| {
        format!("[[expect]]\nclient = 'hub'\nwithin = '{within}'\nfilter = 'modbus/{tank}'\n")
    };
    let mut gateway = GatewayOptions::new().config(&(rule("fuel", "1h") + &rule("bilge", "100ms"))).start();
    await_overdue(&gateway, &["hub"]);
    gateway.await_line(&["The device hub (modbus/bilge) is overdue"]);
    gateway.kill();
    gateway.restart();
    await_overdue(&gateway, &["hub"]);

    for (command, said) in [
        ("status", "The device hub (modbus/bilge) is overdue."),
        ("status --alert overdue=1", "1 device is overdue: hub (modbus/bilge)"),
        ("why", "1 device is overdue: hub (modbus/bilge)."),
        ("why hub", "hub (modbus/bilge) has been overdue for"),
        ("clients", "0.1 s modbus/bilge"),
    ] {
        let output = gateway.run(&command.split(' ').collect::<Vec<_>>()).output;
        assert!(unwrapped(&output).contains(said) && !output.contains("fuel"), "{command}: {output}");
    }
}

#[test]
fn why_names_ten_sensors_of_a_dead_hub_and_counts_the_others() {
    let rule = |tank| format!("[[expect]]\nclient = 'hub'\nwithin = '100ms'\nfilter = 'tank/{tank}'\n");
    let gateway = GatewayOptions::new().config(&(0..12).map(rule).collect::<String>()).start();
    gateway.await_status("all", |status| (status["overdue"]["count"] == 12).then_some(()));

    let output = unwrapped(&gateway.run(&["why", "hub"]).output);
    assert_eq!(output.matches("has been overdue").count(), 10, "{output}");
    assert!(output.contains("2 more overdue devices are not listed"), "{output}");
}

#[test]
#[ignore = "slow"]
fn the_central_broker_gets_a_state_once_that_a_full_queue_has_missed_before_a_kill() {
    let Some(tools) = Tools::find() else { return };
    for retain in [false, true] {
        let central = Upstream::start(&tools);
        let mut office = Login::fresh(Version::V5, "office").keep_alive(0).open(central.address()).unwrap();
        office.subscribe("#", 1).unwrap();
        let uplink = Proxy::to(central.address()).unwrap();
        uplink.cut();
        let bridge = format!(
            "[[bridge_queue]]\nmessages_max = 10\n\
             [[bridge]]\nname = 'central'\nurl = 'mqtt://{}'\nclient_id = 'shop'\nbackoff_max = '1s'\n\
             time_property = 'time'\nid_property = 'id'\nout = [{{ filter = '#', retain = {retain} }}]\n\
             [clock]\ntrusted = true",
            uplink.address()
        );
        let mut gateway = shop(&["freezer-1", "till"], "3s", &bridge);
        let mut till = login("till").open(gateway.address()).unwrap();
        for _ in 0..10 {
            till.publish(&Message::new("sale", "1", 1)).unwrap();
        }
        till.subscribe("alive/#", 1).unwrap();
        assert_eq!(till.message().unwrap().text(), "0");
        assert_eq!(gateway.status()["bridges"][0]["ledger"]["dropped"]["queue_full"], 1);
        // This acknowledgement follows the commit of the state.
        till.publish(&Message::new("$queue/sync", "1", 1)).unwrap();

        gateway.kill();
        gateway.restart();
        uplink.mend();
        let arrived: Vec<Message> = (0..11).map(|_| office.message().unwrap()).collect();
        let state = &arrived[10];
        assert_eq!((state.topic.as_str(), state.text().as_str()), ("alive/freezer-1", "0"));
        assert_eq!(Vec::from_iter(state.user.iter().map(|(name, _)| name.as_str()).take(2)), ["time", "id"]);
        assert_eq!(office.message_within(Duration::from_secs(6)).unwrap().map(|again| again.topic), None);
    }
}

#[test]
fn a_problem_names_ten_devices_and_the_list_of_clients_has_all() {
    let users: Vec<String> = (10..22).map(|number| format!("freezer-{number}")).collect();
    let gateway = shop(&users.iter().map(String::as_str).collect::<Vec<_>>(), "100ms", "");
    gateway.await_status("all", |status| (status["overdue"]["count"] == 12).then_some(()));

    let reason = gateway.status()["health"]["reasons"][0].as_str().unwrap().to_owned();
    assert!(reason.starts_with("12 devices are overdue.") && reason.ends_with(" and 2 more."), "{reason}");
    assert_eq!(reason.matches("freezer-").count(), 10);
    let clients = gateway.run(&["clients"]).output;
    assert!(users.iter().all(|user| clients.contains(user)), "{clients}");
}

#[test]
fn a_message_over_stomp_counts() {
    let gateway = shop(&["freezer-1", "panel"], "1h", "");
    let mut panel = login("panel").open(gateway.address()).unwrap();
    panel.subscribe("alive/#", 1).unwrap();

    let mut freezer = Stomp::with(
        gateway.stomp_address(),
        "CONNECT\naccept-version:1.2\nhost:h\nlogin:freezer-1\npasscode:secret\n\n\0",
    );
    freezer.send("SEND\ndestination:/topic/freezer-1/temp\n\n-18\0");
    let state = panel.message().unwrap();
    assert_eq!((state.topic.as_str(), state.text().as_str(), state.qos), ("alive/freezer-1", "1", 1));
}

#[test]
fn a_reload_expects_a_new_user_and_forgets_a_deleted_one() {
    let gateway = shop(&["freezer-1", "panel"], "100ms", "");
    let mut panel = login("panel").open(gateway.address()).unwrap();
    panel.subscribe("alive/#", 1).unwrap();
    let mut next_state = || panel.message().map(|state| format!("{} {}", state.topic, state.text())).unwrap();
    assert_eq!(next_state(), "alive/freezer-1 0");

    write_users(&gateway, &["freezer-2", "panel"]);
    assert!(gateway.run(&["reload"]).status.success());
    assert_eq!([next_state(), next_state()], ["alive/freezer-1 ", "alive/freezer-2 0"]);
    await_overdue(&gateway, &["freezer-2"]);

    let passwords = gateway.folder().join("passwords").display().to_string();
    assert!(run_program(&["passwd", "-D", &passwords, "freezer-2"], gateway.folder()).status.success());
    let reload = gateway.run(&["reload"]).output;
    assert!(unwrapped(&reload).contains("\"freezer-*\" matches nobody"), "{reload}");
    await_overdue(&gateway, &[]);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_jump_of_the_date_makes_no_device_overdue() {
    let gateway = shop(&["freezer-1"], "1h", "");
    gateway.shift_date(crate::harness::DAY_SECS);
    gateway.await_line(&["the system date jumped"]);
    assert!(gateway.run(&["reload"]).status.success());
    assert!(overdue(&gateway).is_empty());
}

#[test]
#[ignore = "slow"]
fn two_thousand_healthy_devices_raise_nothing_through_a_restart() {
    const WITHIN: Duration = Duration::from_secs(20);
    let ids: Vec<String> = (0..2000).map(|number| format!("d{number}")).collect();
    let config = format!(
        "[limits]\nconnections_max = 2100\n\
         [[expect]]\nclient = {ids:?}\nwithin = '{}s'\nstate_topic = 'alive/%c'",
        WITHIN.as_secs()
    );
    let mut gateway = GatewayOptions::new().config(&config).start();
    let connect = |gateway: &Gateway| -> Vec<Client> {
        ids.iter()
            .map(|id| Login::fresh(Version::V311, id).keep_alive(0).open(gateway.address()).unwrap())
            .collect()
    };
    let publish = |devices: &mut [Client]| {
        for device in devices.iter_mut() {
            device.send(&Message::new("reading", "1", 0)).unwrap();
        }
        for device in devices {
            device.ping().unwrap();
        }
    };
    publish(&mut connect(&gateway));
    let watcher = Login::persistent(Version::V5, "watcher");
    let mut first_session = watcher.open(gateway.address()).unwrap();
    let only_news = crate::harness::Filter::new("alive/#", 1).retain_handling(2);
    first_session.subscribe_all(None, &[only_news]).unwrap();

    gateway.kill();
    gateway.restart();
    let mut watcher = watcher.open(gateway.address()).unwrap();
    let end = crate::harness::Deadline::after(WITHIN + WITHIN / 4);
    let mut devices = connect(&gateway);
    while !end.is_over() {
        publish(&mut devices);
        assert_eq!(watcher.message_within(Duration::from_secs(1)).unwrap().map(|state| state.topic), None);
    }

    let status = gateway.status();
    assert_eq!((&status["overdue"]["count"], &status["health"]["state"]), (&0.into(), &"ready".into()));
    assert!(status["retained"]["messages"].as_u64() >= Some(2000));
    assert!(!gateway.log().contains("overdue"));
}
