//! The advised `exclude` works from `conf.d`.

use super::*;
use crate::harness::{Message, Proxy};

#[test]
fn the_line_that_status_advises_for_an_unread_topic_leaves_it_out_and_spares_the_backlog() {
    const TOPIC: &str = "room 1/50%h";
    let central = Site::new(OPEN);
    let _central = central.run();
    let uplink = Proxy::to(central.address).unwrap();
    let bridge =
        format!("connection dc\naddress {}\nnotifications false\nrestart_timeout 1\n", uplink.address());
    let site = Site::new(&format!("{OPEN}{bridge}topic # out 1 \"\" site/\n"));
    let _gateway = site.run();
    let mut device = site.client("device");
    let mut publish = |text: &str| device.publish(&Message::new(TOPIC, text, 1)).unwrap();
    publish("unread");
    let line = eventually("the advice", PATIENCE, || {
        let output = site.command("status").output;
        let line = output
            .lines()
            .find_map(|line| Some(line[line.find("exclude = ")?..=line.rfind(']')?].to_owned()));
        assert!(line.is_none() || output.contains("conf.d"), "{output}");
        line.ok_or(output)
    });
    let mut reader = central.client("reader");
    reader.subscribe("site/#", 1).unwrap();

    uplink.cut();
    publish("before");
    fs::create_dir(site.path("conf.d")).unwrap();
    site.write("conf.d/exclude.toml", &format!("[[bridge]]\nname = \"dc\"\n{line}\n"));
    assert!(site.command("reload").status.success());
    publish("excluded");
    uplink.mend();
    assert_eq!(reader.message().unwrap().text(), "before");

    fs::remove_file(site.path("conf.d/exclude.toml")).unwrap();
    assert!(site.command("reload").status.success());
    publish("after");
    assert!(reader.messages_until("after").unwrap().iter().all(|message| message.text() == "before"));
}
